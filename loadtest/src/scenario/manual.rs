//! Checks the manual's reference against the types: it names each setting and each event, with the right default.

use super::{Overrides, Scenario, from_text};

const PAGE: &str = include_str!("../../../docs/reference/scenarios.md");
const BASE: &str = r#"name = "t"
cluster = { zones = 1 }
workload = { popularity = { dist = "zipf" } }
phase = [{ name = "p", kind = "measure", duration = "10s" }]
threshold = [{ expr = "errors == 0" }]"#;
const SEARCH: [&str; 2] = [
    "search={ limit = \"5ms\", from = 1, to = 9 }",
    "phase.0.kind=search",
];
/// Each table of a scenario, with the settings that make it exist.
const TABLES: [(&str, &[&str]); 16] = [
    ("", &[]),
    ("cluster.", &[]),
    ("cluster.node.", &[]),
    ("cluster.router.", &["cluster.router={}"]),
    ("workload.", &[]),
    ("workload.popularity.", &[]),
    (
        "workload.popularity.",
        &["workload.popularity={ dist = \"latest\" }"],
    ),
    (
        "workload.popularity.",
        &["workload.popularity={ dist = \"histogram\", buckets = [\"9:1\"] }"],
    ),
    (
        "workload.popularity.",
        &["workload.popularity={ dist = \"trace\", file = \"t.csv\" }"],
    ),
    ("workload.ttl.", &["workload.ttl=5m"]),
    ("load.", &[]),
    ("backend.", &[]),
    ("search.", &SEARCH),
    ("phase.", &[]),
    ("threshold.", &[]),
    ("workload.mix.", &[]),
];

/// Reads the base scenario with these settings. The parts that only repeat its text are cleared.
fn read(set: &[&str], more: &str) -> Result<Scenario, String> {
    let more = more
        .replace("phase.", "phase.0.")
        .replace("threshold.", "threshold.0.");
    let set = set.iter().map(|text| (*text).to_owned()).chain([more]);
    let overrides = Overrides {
        set: set.filter(|text| !text.is_empty()).collect(),
        allow_destructive: true,
        ..Overrides::default()
    };
    let mut scenario = from_text("t.toml", BASE, &overrides).map_err(|mistake| mistake.to_string())?;
    (scenario.toml, scenario.without_effect) = Default::default();
    scenario.events.iter_mut().for_each(|event| event.text.clear());
    Ok(scenario)
}

/// The words that the program offers in place of an unknown one.
fn offered(set: &[&str], wrong: &str) -> Vec<String> {
    let told = read(set, wrong).expect_err(wrong);
    let (_, list) = told.rsplit_once("expected one of: ").expect(&told);
    list.split(", ").map(|word| word.trim().to_owned()).collect()
}

/// The second cell of the row that names `word` in its first.
fn second_cell(word: &str, from: &str) -> Option<&'static str> {
    let rows = PAGE[PAGE.find(from)?..]
        .lines()
        .map(|row| Vec::from_iter(row.split(" | ")));
    let mut rows = rows.filter(|cells| cells.len() == 3 && cells[0].contains(&format!("`{word}`")));
    rows.next().map(|cells| cells[1])
}

#[test]
fn each_setting_is_in_the_manual_with_its_default() {
    for (table, set) in TABLES {
        for key in offered(set, &format!("{table}zzzzzz=1")) {
            let path = format!("{table}{key}");
            let is_table = TABLES.iter().any(|(table, _)| *table == format!("{path}."))
                || matches!(path.as_str(), "event" | "workloads");
            match second_cell(&path, "## Settings") {
                // The sections have headings, and events have the same names.
                _ if is_table && table.is_empty() => {}
                None if table == "workload.mix." => assert!(PAGE.contains(&format!("`{key}`")), "{path}"),
                None => assert!(is_table, "{path} is not in the manual"),
                Some("none" | "required") => {}
                Some(default) => {
                    let written = read(set, &format!("{path}={}", default.trim_matches('`')));
                    assert_eq!(written, Ok(read(set, "").unwrap()), "{path}");
                }
            }
        }
    }
}

#[test]
fn each_event_is_in_the_manual_with_its_arguments_and_their_defaults() {
    let routed = ["cluster.router={}"];
    for action in offered(&routed, r#"event=[{ at = "p", do = "zzzzzz" }]"#) {
        let required = match action.as_str() {
            "load" => ", rate = 5",
            "backend" => ", fail = 0.5",
            "set_hash" => ", hash = \"jump\"",
            "exec" => ", cmd = \"true\"",
            "mark" => ", text = \"a\"",
            _ => "",
        };
        let event = |more: &str| format!(r#"event=[{{ at = "p", do = "{action}"{required}{more} }}]"#);
        let cell = second_cell(&action, "### `[[event]]`").expect(&action);
        let arguments = Vec::from_iter(cell.split(", ").map(|argument| argument.trim_matches('`')));
        for key in offered(&routed, &event(", zzzzzz = 1")) {
            let is_named = |argument: &&str| argument.split(' ').next() == Some(&key);
            assert!(
                arguments.iter().any(is_named),
                "{action}: {key} is not in the manual"
            );
        }
        for default in arguments.iter().filter(|argument| argument.contains('=')) {
            let written = read(&routed, &event(&format!(", {default}")));
            assert_eq!(
                written,
                Ok(read(&routed, &event("")).unwrap()),
                "{action}: {default}"
            );
        }
    }
}

#[test]
fn a_mistyped_count_is_named() {
    let event = r#"event=[{ at = "p", do = "remove_node", cuont = 2 }]"#;
    let told = read(&["cluster.router={}"], event).unwrap_err();
    assert!(told.contains("did you mean `count`?"), "{told}");
}

#[test]
fn members_have_two_replicas_and_refuse_what_they_cannot_do() {
    assert_eq!(second_cell("cluster.members", "## Settings"), Some("`false`"));
    assert_eq!(read(&["cluster.members=false"], ""), read(&[], ""));
    let members = ["cluster.members=true"];
    let cluster = read(&members, "").unwrap().cluster;
    assert!(cluster.has_members() && cluster.copies == 2);
    for (setting, named) in [
        ("cluster.hash=ketama", "`hash`"),
        ("cluster.mode=embedded", "`mode`"),
        ("cluster.membres=true", "did you mean `members`?"),
        (r#"event=[{ at = "p", do = "network" }]"#, "run apart"),
    ] {
        let told = read(&members, setting).unwrap_err();
        assert!(told.contains(named), "{told}");
    }
}
