//! Command-line flags that override settings of a scenario.

use std::sync::Arc;

use crate::document::diagnostic::{Diagnostic, Origin, Source};
use crate::document::tree::{self, Node, Value};

pub(super) type Result<T> = std::result::Result<T, Diagnostic>;

/// Flags of every command that takes a scenario.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Overrides {
    /// Change a setting of the scenario. Repeat it for several settings. Example: --set load.rate=5000
    #[arg(long = "set", value_name = "PATH=VALUE")]
    pub set: Vec<String>,
    /// Seed of the random numbers. The same seed repeats a run. Example: --seed 7
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(..=i64::MAX as u64))]
    pub seed: Option<u64>,
    /// Make the run longer or shorter by this factor. It changes phases, request counts and times to live. Example: --time-scale 0.5
    #[arg(long, value_name = "FACTOR", value_parser = factor)]
    pub time_scale: Option<f64>,
    /// Add a threshold. Repeat it for several. Example: --threshold 'hit_rate >= 60%'
    #[arg(long, value_name = "EXPR")]
    pub threshold: Vec<String>,
    /// Ignore the thresholds of the scenario
    #[arg(long)]
    pub no_thresholds: bool,
    /// Allow servers on other machines
    #[arg(long)]
    pub allow_remote: bool,
    /// Allow writes to a cluster that loadtest did not start. All keys begin with `loadtest:`
    #[arg(long)]
    pub allow_writes: bool,
    /// Allow events that flush or change a cluster that loadtest did not start, and `exec` events, which run a shell command
    #[arg(long)]
    pub allow_destructive: bool,
}

fn factor(text: &str) -> std::result::Result<f64, String> {
    let factor = crate::quantity::share(text).filter(|factor| *factor > 0.0 && *factor <= 100.0);
    factor.ok_or_else(|| "expected a number above 0 and up to 100".to_owned())
}

/// Creates a `Source` for a text that scenario values are read from.
pub(super) fn source(name: &str, text: &str, has_lines: bool) -> Arc<Source> {
    Arc::new(Source {
        name: name.to_owned(),
        text: text.to_owned(),
        has_lines,
    })
}

/// The source location of a value given by a command-line flag.
pub(super) fn flag_origin(flag: &str, text: &str) -> Origin {
    Origin {
        source: source(flag, text, false),
        span: 0..text.len(),
    }
}

/// Sets the value at a path in the scenario's TOML tree.
pub(super) fn put(root: &mut Node, path: &[&str], value: Value, origin: &Origin) -> Result<()> {
    let path: Vec<_> = path
        .iter()
        .map(|key| ((*key).to_owned(), origin.clone()))
        .collect();
    let origin = origin.clone();
    tree::set(root, &path, Node { origin, value })
}

/// Applies `--set` and its shorthand flags to the scenario's TOML tree.
pub(super) fn change(root: &mut Node, overrides: &Overrides) -> Result<()> {
    for text in &overrides.set {
        let whole = flag_origin("--set", text);
        let Some((path, _)) = text
            .split_once('=')
            .filter(|(path, _)| !path.split('.').any(str::is_empty))
        else {
            return Err(Diagnostic::new(
                &whole,
                "the setting has no value",
                "expected PATH=VALUE, like load.rate=5000",
            ));
        };
        let value = tree::parse_value(&whole.source, path.len() + 1..text.len())?;
        let path: Vec<_> = path
            .split('.')
            .map(|key| (key.trim().to_owned(), whole.clone()))
            .collect();
        if path.len() > 2 && path[1].0 == "ttl" {
            spell_out_ttl(root);
        }
        tree::set(root, &path, value)?;
        if let [(list, _), (phase, _), (length, _)] = &path[..]
            && list == "phase"
        {
            drop_other_lengths(root, phase, length);
        }
    }
    if let Some(seed) = overrides.seed {
        put(
            root,
            &["seed"],
            Value::Integer(i64::try_from(seed).unwrap_or(i64::MAX)),
            &flag_origin("--seed", &seed.to_string()),
        )?;
    }
    if let Some(factor) = overrides.time_scale {
        put(
            root,
            &["time_scale"],
            Value::Float(factor),
            &flag_origin("--time-scale", &factor.to_string()),
        )?;
    }
    if overrides.no_thresholds {
        root.take("threshold");
    }
    Ok(())
}

/// A phase has one length, so a flag that sets a length replaces the one of the file. `phase` is a name or a number.
fn drop_other_lengths(root: &mut Node, phase: &str, length: &str) {
    let others: &[&str] = match length {
        "duration" => &["requests", "until", "max"],
        "requests" => &["duration", "until", "max"],
        "until" => &["duration", "requests"],
        _ => return,
    };
    let phases = root.get_mut("phase").map(Node::items_mut).unwrap_or_default();
    for (number, entry) in phases.iter_mut().enumerate() {
        if phase.parse() == Ok(number) || entry.get("name").and_then(Node::text) == Some(phase) {
            others.iter().for_each(|other| drop(entry.take(other)));
        }
    }
}

/// Turns `ttl = "5m"` into `ttl = { base = "5m" }`, so that a flag can add a key.
fn spell_out_ttl(root: &mut Node) {
    let ttl = root
        .get_mut("workload")
        .and_then(|workload| workload.get_mut("ttl"));
    if let Some(ttl) = ttl.filter(|ttl| ttl.text().is_some()) {
        let base = std::mem::replace(&mut ttl.value, Value::Table(Vec::new()));
        ttl.put("base", base);
    }
}
