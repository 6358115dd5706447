//! Checks that every link in the manual has a target, that every page is in the summary of its book, and that
//! the router accepts every example configuration.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tests::process::Program;

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// All Markdown files under `folder`.
pub(crate) fn pages(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            pages(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
}

/// Removes code blocks from a page, because brackets in code are not links.
fn prose(text: &str) -> String {
    let mut is_code = false;
    let lines = text.lines().filter(|line| {
        let fence = line.trim_start().starts_with("```");
        is_code ^= fence;
        !is_code && !fence
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// The anchor that GitHub and mdbook give a heading.
fn anchor(heading: &str) -> String {
    let kept = |letter: &char| letter.is_alphanumeric() || " -_".contains(*letter);
    let text: String = heading
        .trim_start_matches('#')
        .trim()
        .chars()
        .filter(kept)
        .collect();
    text.to_lowercase().replace(' ', "-")
}

#[test]
fn every_link_of_the_manual_leads_to_a_page_and_a_heading() {
    let mut all: Vec<PathBuf> = [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "SECURITY.md",
        "CHANGELOG.md",
        "tests/CONFORMANCE.md",
        "tests/UNTESTED.md",
        "tests/stored/README.md",
    ]
    .iter()
    .map(|name| root().join(name))
    .collect();
    pages(&root().join("docs"), &mut all);
    pages(&root().join("ops/runbook"), &mut all);
    all.push(root().join("ops/README.md"));
    let mut wrong = Vec::new();
    let mut seen = 0;
    for page in &all {
        let text = prose(&fs::read_to_string(page).expect("a page"));
        for link in text.split("](").skip(1) {
            let Some((link, _)) = link.split_once(')') else {
                continue;
            };
            if link.starts_with("http") || link.starts_with("mailto:") {
                continue;
            }
            seen += 1;
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => page.clone(),
                path => page.parent().expect("a folder").join(path),
            };
            let Ok(text) = fs::read_to_string(&target) else {
                if !target.exists() {
                    wrong.push(format!("{}: {link}", page.display()));
                }
                continue;
            };
            let headings = text.lines().filter(|line| line.starts_with('#')).map(anchor);
            if !heading.is_empty() && !headings.into_iter().any(|found| found == heading) {
                wrong.push(format!("{}: no heading for {link}", page.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(seen > 100, "{seen} links");
}

#[test]
fn every_page_is_in_the_summary_of_its_book() {
    let docs = root().join("docs");
    let summary = |path: &str| fs::read_to_string(docs.join(path)).expect("the summary");
    let manual = summary("SUMMARY.md");
    let contributors = summary("contributors/SUMMARY.md");
    let is_listed = |name: &str| match name.split_once('/') {
        Some(("contributors", page)) => contributors.contains(&format!("]({page})")),
        Some(("how-it-works" | "decisions" | "model", _)) => contributors.contains(&format!("](../{name})")),
        _ => manual.contains(&format!("]({name})")),
    };
    let mut all = Vec::new();
    pages(&docs, &mut all);
    let names = all
        .iter()
        .filter_map(|page| page.strip_prefix(&docs).ok()?.to_str());
    let missing: Vec<&str> = names
        .filter(|name| !name.ends_with("SUMMARY.md"))
        .filter(|name| !is_listed(name))
        .collect();
    assert!(missing.is_empty(), "not in its SUMMARY.md: {missing:?}");
}

/// Validates a configuration with `router --check-config`, which opens no connections.
fn check(config: &str) -> Result<(), String> {
    let router = Program::Router.locate().expect("a router");
    let args = ["--check-config", "-c", config];
    let output = Command::new(router).args(args).output().expect("it starts");
    match output.status.success() {
        true => Ok(()),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

fn page_of_handles() -> String {
    fs::read_to_string(root().join("docs/reference/route-handles.md")).expect("the page")
}

/// The example of each route handle. They use the pools `A` and `B`.
pub(crate) fn route_examples() -> Vec<String> {
    let example = |row: &str| {
        let cell = row.trim_end_matches(" |").rsplit(" | ").next().expect("a cell");
        cell.trim_matches('`').replace("\\|", "|")
    };
    let text = page_of_handles();
    Vec::from_iter(text.lines().filter(|line| line.starts_with("| `")).map(example))
}

#[test]
fn each_route_handle_has_an_example_that_the_router_accepts() {
    let (text, examples) = (page_of_handles(), route_examples());
    let schema = fs::read_to_string(root().join("ops/config/router.schema.json")).expect("the schema");
    for route in &examples {
        let config = format!(
            r#"{{"pools": {{"A": {{"servers": ["127.0.0.1:1", "127.0.0.1:2"]}}, "B": {{"servers": ["127.0.0.1:3"]}}}}, "route": {route}}}"#
        );
        check(&config).unwrap_or_else(|why| panic!("{route}: {why}"));
    }
    assert!(examples.len() > 40, "{examples:?}");
    let names = schema.split('"').filter(|word| word.ends_with("Route"));
    for name in names {
        assert!(text.contains(&format!("`{name}`")), "{name} is not on the page");
    }
}

#[test]
fn each_configuration_of_the_manual_is_accepted() {
    let mut all = Vec::new();
    pages(&root().join("docs"), &mut all);
    pages(&root().join("ops/runbook"), &mut all);
    let mut configurations = 0;
    for page in all {
        let text = fs::read_to_string(&page).expect("a page");
        for block in text.split("```json\n").skip(1) {
            let config = block.split("```").next().expect("a block");
            check(config).unwrap_or_else(|why| panic!("{}: {why}\n{config}", page.display()));
            configurations += 1;
        }
    }
    assert!(configurations > 1, "{configurations} configurations");
}

/// All files under `folder`, without those that links lead to.
fn files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory)
        .expect("a folder")
        .map(|entry| entry.expect("an entry"))
    {
        match entry.file_type().expect("a type") {
            kind if kind.is_dir() => files(&entry.path(), found),
            kind if kind.is_file() => found.push(entry.path()),
            _link => {}
        }
    }
}

/// The packages install only `hearth`.
#[test]
fn pages_alerts_runbooks_and_messages_advise_no_program_but_hearth() {
    let (mut all, mut wrong) = (Vec::new(), Vec::new());
    for directory in "ops/grafana ops/prometheus ops/runbook ops/config router/admin/src router/src/args cache-node/src/admin cache-node/src/config crates/charts router/config-file/src crates/miss-reason crates/operator".split(' ') {
        files(&root().join(directory), &mut all);
    }
    let commands = [
        "router -",
        "cache-node -",
        "loadtest run",
        "loadtest forecast",
        "loadtest record",
        "loadtest resize",
    ];
    for file in all {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let shipped = text.lines().take_while(|line| *line != "mod tests {");
        for line in shipped.filter(|line| !line.trim_start().starts_with("//")) {
            let mut places = commands.iter().flat_map(|command| line.match_indices(command));
            if places.any(|(at, _)| {
                !["hearth ", "-", "mc"]
                    .iter()
                    .any(|word| line[..at].ends_with(word))
            }) {
                wrong.push(format!("{}: {line}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
