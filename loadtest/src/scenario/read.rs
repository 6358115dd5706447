//! Loads a `Scenario` from a file or `builtin:NAME`, and resolves its `extends` chain and presets.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::overrides::{Overrides, Result, change, flag_origin, put, source};
use super::{Bucket, Scenario, builtin, checked, unused};
use crate::document::diagnostic::{Diagnostic, Origin, Source, one_of};
use crate::document::tree::{self, Entry, Node, Value};
use crate::{program, text};

/// Maximum size of a scenario file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum depth of `extends`. A deeper chain is treated as a loop.
const EXTENDS_MAX: usize = 8;
const PRESETS: &str = include_str!("../../presets.toml");

/// Reads, merges and validates a scenario for a real run. Fails if a required `--allow-…` flag is missing.
pub(crate) fn load(name: &str, overrides: &Overrides) -> Result<Scenario> {
    permitted(check_only(name, overrides)?)
}

/// Like `load`, but lists missing permissions in `needs` instead of failing. Used for `check` and dry runs.
pub(crate) fn check_only(name: &str, overrides: &Overrides) -> Result<Scenario> {
    let source = open(name)?;
    check(read_merged(&source, &directory_of(name), 0)?, overrides)
}

fn permitted(scenario: Scenario) -> Result<Scenario> {
    let Some(first) = scenario.needs.first() else {
        return Ok(scenario);
    };
    let flags: Vec<&str> = scenario.needs.iter().map(|need| need.flag).collect();
    let only_reads = match flags[..] {
        ["--allow-writes"] if first.place.source.has_lines => {
            ". To read only, use mix = { get = 1.0 } and fill = \"none\" in [workload]"
        }
        _ => "",
    };
    let expected = format!("add {} to allow this{only_reads}", flags.join(" "));
    Err(Diagnostic::new(&first.place, first.why.clone(), expected))
}

/// Loads and validates a scenario from a string. Error messages call it `name`.
pub(crate) fn from_text(name: &str, text: &str, overrides: &Overrides) -> Result<Scenario> {
    let root = read_merged(&source(name, text, true), Path::new(""), 0)?;
    permitted(check(root, overrides)?)
}

/// Reads the scenario text for `builtin:NAME` or a file path.
fn open(name: &str) -> Result<Arc<Source>> {
    let refuse = |why: String, hint: String| Err(Diagnostic::new(&flag_origin("scenario", name), why, hint));
    if let Some(wanted) = name.strip_prefix("builtin:") {
        return match builtin::text(wanted) {
            Some(text) => Ok(source(name, text, true)),
            None => refuse(
                format!("no built-in scenario `{wanted}`"),
                one_of(wanted, &builtin::names()),
            ),
        };
    }
    let hint = if builtin::text(name).is_some() {
        format!("did you mean `builtin:{name}`?")
    } else {
        format!(
            "expected a scenario file, or builtin:NAME (see `{} list`)",
            program::name()
        )
    };
    match text::read(Path::new(name), FILE_BYTES_MAX) {
        Ok(text) => Ok(source(name, &text, true)),
        Err(why) => refuse(why, hint),
    }
}

fn directory_of(name: &str) -> PathBuf {
    let directory = if name.starts_with("builtin:") {
        None
    } else {
        Path::new(name).parent()
    };
    directory.map_or_else(PathBuf::new, Path::to_path_buf)
}

/// Parses a scenario and merges it over the one that it extends. Its paths are relative to `directory`.
fn read_merged(source: &Arc<Source>, directory: &Path, depth: usize) -> Result<Node> {
    let mut node = tree::parse(source)?;
    let trace = node
        .get("workload")
        .and_then(|workload| workload.get("popularity"));
    if let Some(path) = trace
        .and_then(|trace| trace.get("file")?.text())
        .filter(|path| !path.starts_with("builtin:"))
    {
        let path = Value::String(directory.join(path).to_string_lossy().into_owned());
        let keys = ["workload", "popularity", "file"];
        put(
            &mut node,
            &keys,
            path,
            &Origin {
                source: source.clone(),
                span: 0..0,
            },
        )?;
    }
    let Some(Entry { node: extends, .. }) = node.take("extends") else {
        return Ok(node);
    };
    let refuse = |message: &str, expected: &str| Err(Diagnostic::new(&extends.origin, message, expected));
    let Some(name) = extends.text() else {
        return refuse(
            "`extends` must name a scenario",
            "expected \"builtin:resize\", or a file",
        );
    };
    if depth == EXTENDS_MAX {
        return refuse("these scenarios extend each other in a circle", "");
    }
    let name = if name.starts_with("builtin:") {
        name.to_owned()
    } else {
        directory.join(name).to_string_lossy().into_owned()
    };
    // If the base scenario cannot be opened, report the error at this file's `extends` value.
    let below = open(&name)
        .map_err(|diagnostic| Diagnostic::new(&extends.origin, diagnostic.message, diagnostic.expected))?;
    let mut below = read_merged(&below, &directory_of(&name), depth + 1)?;
    // If this file sets another cluster mode, discard the inherited `[cluster]` settings.
    let mode = |node: &Node| {
        node.get("cluster")
            .and_then(|cluster| cluster.get("mode"))
            .map(|mode| mode.value.clone())
    };
    if mode(&node).is_some() && mode(&node) != mode(&below) {
        below.take("cluster");
    }
    Ok(tree::merge(below, node))
}

/// Loads histogram buckets from a file of `KEYS,SHARE` lines, with an optional header.
fn read_buckets(root: &mut Node) -> Result<()> {
    const LINES_MAX: usize = 10_000;
    let popularity = root
        .get_mut("workload")
        .and_then(|workload| workload.get_mut("popularity"));
    let Some(popularity) =
        popularity.filter(|popularity| popularity.get("dist").and_then(Node::text) == Some("histogram"))
    else {
        return Ok(());
    };
    let Some(Entry { node: file, .. }) = popularity.take("file") else {
        return Ok(());
    };
    let refuse = |message: String| {
        let expected = "expected a file with lines of KEYS,SHARE, like 1000,0.7";
        Err(Diagnostic::new(&file.origin, message, expected))
    };
    let name = file.text().unwrap_or_default();
    let text = match text::read(Path::new(name), FILE_BYTES_MAX) {
        Ok(text) => text,
        Err(why) => return refuse(format!("{name}: {why}")),
    };
    let mut buckets = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim().replace('"', "");
        let is_heading = buckets.is_empty() && !line.starts_with(|first: char| first.is_ascii_digit());
        if line.is_empty() || line.starts_with('#') || is_heading {
            continue;
        }
        if line.parse::<Bucket>().is_err() || buckets.len() == LINES_MAX {
            return refuse(format!("{name}:{number}: `{line}` cannot be read"));
        }
        buckets.push(Node {
            origin: file.origin.clone(),
            value: Value::String(line.replace(if line.contains([':', ';']) { ';' } else { ',' }, ":")),
        });
    }
    popularity.put("buckets", Value::Array(buckets));
    Ok(())
}

/// Turns a single `[phase]`, `[event]` or `[threshold]` table into a list with one item.
fn list_sections(root: &mut Node) {
    for key in ["phase", "event", "threshold"] {
        if let Some(section) = root.get_mut(key)
            && matches!(section.value, Value::Table(_))
        {
            section.value = Value::Array(vec![section.clone()]);
        }
    }
}

/// `restart_node` is short for `stop_node` with `down = "1s"`.
fn spell_out_restarts(root: &mut Node) {
    for event in root.get_mut("event").map(Node::items_mut).unwrap_or_default() {
        if event.get("do").and_then(Node::text) != Some("restart_node") {
            continue;
        }
        if event.get("down").is_none() {
            event.put("down", Value::String("1s".to_owned()));
        }
        event.put("do", Value::String("stop_node".to_owned()));
    }
}

/// A `mix` of TTLs replaces `base`, which may be inherited. Returns the entry for the list of settings without effect.
fn drop_ttl_base(root: &mut Node) -> Option<String> {
    let ttl = root.get_mut("workload")?.get_mut("ttl")?;
    if ttl.get("mix")?.items().is_empty() {
        return None;
    }
    ttl.take("base")?;
    Some("workload.ttl.base (beside `mix`)".to_owned())
}

/// Applies a preset's defaults to `[workload]`. A `mix` or `ttl` in the scenario replaces the preset's
/// completely, because a partial merge would be inconsistent.
fn fill_in_preset(root: &mut Node) -> Result<()> {
    let Some(mut own) = root.take("workload") else {
        return Ok(());
    };
    if let Some(Entry { node: preset, .. }) = own.node.take("preset") {
        let mut all =
            tree::parse(&source("presets.toml", PRESETS, true)).expect("presets.toml is checked by a test");
        let name = preset.text().unwrap_or_default();
        let Some(Entry { node: mut base, .. }) = all.take(name) else {
            let Value::Table(entries) = &all.value else {
                unreachable!("a file is a table")
            };
            let names: Vec<&str> = entries.iter().map(|entry| entry.key.as_str()).collect();
            return Err(Diagnostic::new(
                &preset.origin,
                format!("unknown preset `{name}`"),
                one_of(name, &names),
            ));
        };
        for whole in ["mix", "ttl"] {
            if own.node.get(whole).is_some() {
                base.take(whole);
            }
        }
        own.node = tree::merge(base, own.node);
    }
    if let Value::Table(entries) = &mut root.value {
        entries.push(own);
    }
    Ok(())
}

/// Validates the scenario. If a `--set` lacks the start of its path, the error names the whole path.
fn check(root: Node, overrides: &Overrides) -> Result<Scenario> {
    const TABLES: [&str; 7] = [
        "cluster",
        "cluster.router",
        "cluster.node",
        "workload",
        "workload.popularity",
        "load",
        "backend",
    ];
    let unknown_setting = |mistake: &Diagnostic| {
        let source = &mistake.origin.source;
        (mistake.message.starts_with("unknown key") && !source.has_lines).then(|| source.text.clone())
    };
    validate(root.clone(), overrides).map_err(|mut mistake| {
        let Some(typed) = unknown_setting(&mistake) else {
            return mistake;
        };
        let exists = |setting: &String| {
            let set = vec![setting.clone()];
            let tried = validate(
                root.clone(),
                &Overrides {
                    set,
                    ..Overrides::default()
                },
            );
            tried.is_ok()
        };
        let settings = TABLES.iter().map(|table| format!("{table}.{}", typed.trim()));
        let paths = settings
            .filter(exists)
            .filter_map(|setting| Some(format!("`{}`", setting.split_once('=')?.0.trim())));
        let paths = Vec::from_iter(paths);
        if !paths.is_empty() {
            mistake.expected = format!("did you mean {}?", paths.join(" or "));
        }
        mistake
    })
}

/// Applies flag overrides and fills in presets, and then validates the scenario.
fn validate(mut root: Node, overrides: &Overrides) -> Result<Scenario> {
    list_sections(&mut root);
    change(&mut root, overrides)?;
    spell_out_restarts(&mut root);
    let mut without_effect = Vec::from_iter(drop_ttl_base(&mut root));
    read_buckets(&mut root)?;
    fill_in_preset(&mut root)?;
    let scenario = checked::scenario(&root, overrides)?;
    without_effect.extend(unused::settings(&root, &scenario));
    Ok(Scenario {
        without_effect,
        ..scenario
    })
}
