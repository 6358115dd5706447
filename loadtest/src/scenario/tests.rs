//! Tests of scenario validation and its error messages.

use std::time::Duration;

use super::{
    Action, Fill, Length, Mode, NodeRef, Nodes, Offset, Overrides, Popularity, Size, Time, builtin,
    from_text, load,
};
use crate::workload::sizes::Distribution;

const PHASE: &str = "[[phase]]\nname = \"p\"\nkind = \"measure\"\nduration = \"10s\"\n";

fn checked(text: &str, overrides: &Overrides) -> super::Scenario {
    from_text("t.toml", &format!("name = \"t\"\n{text}\n{PHASE}"), overrides)
        .unwrap_or_else(|diagnostic| panic!("{diagnostic}"))
}

fn with(set: &[&str]) -> Overrides {
    Overrides {
        set: set.iter().map(|text| (*text).to_owned()).collect(),
        allow_destructive: true,
        allow_writes: true,
        ..Overrides::default()
    }
}

#[test]
fn every_built_in_is_valid_and_the_same_when_written_out() {
    assert_eq!(builtin::names().len(), 19);
    for name in builtin::names() {
        let scenario =
            load(&format!("builtin:{name}"), &Overrides::default()).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(scenario.name, name);
        let again = from_text("again.toml", &scenario.toml, &Overrides::default())
            .unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(again, scenario, "{name}");
    }
}

#[test]
fn every_preset_is_valid_and_the_scenario_overrides_it() {
    let names = include_str!("../../presets.toml")
        .lines()
        .filter_map(|line| line.strip_prefix('[')?.strip_suffix(']'));
    let names: Vec<&str> = names.collect();
    assert!(names.len() >= 20, "{names:?}");
    for name in names {
        checked(&format!("[workload]\npreset = \"{name}\""), &Overrides::default());
    }
    let own = checked(
        "[workload]\npreset = \"fb-etc\"\nkeys = 777\nmix = { get = 1.0 }\npopularity = { dist = \"uniform\" }",
        &Overrides::default(),
    );
    assert_eq!((own.workload.keys, own.workload.mix.set), (777, 0.0));
    assert_eq!(own.workload.popularity, Popularity::Uniform {});
}

#[test]
fn a_built_in_is_extended_with_a_trace_or_by_a_cluster_that_runs() {
    let text = "name = \"mine\"\nextends = \"builtin:resize\"\n[workload]\npopularity = { dist = \"trace\", file = \"mine.csv\", speed = 2.0 }\n";
    let scenario = from_text("t.toml", text, &Overrides::default()).unwrap();
    assert!(matches!(&scenario.workload.popularity, Popularity::Trace { file, .. } if file == "mine.csv"));
    assert_eq!((scenario.events.len(), scenario.phases.len()), (2, 4));

    let text = "name = \"mine\"\nextends = \"builtin:resize\"\n[cluster]\nmode = \"attach\"\nnodes = [\"a=127.0.0.1:1\", \"b=127.0.0.1:2\"]\n\
                spares = [\"node5=127.0.0.1:3\"]\nrouter = \"127.0.0.1:4\"\nadmin = \"127.0.0.1:5\"\n";
    let scenario = from_text("t.toml", text, &with(&[])).unwrap();
    assert_eq!(scenario.cluster.mode, Mode::Attach);
    assert_eq!(scenario.own_prefix(), Some("loadtest:"));
    let predicted = |scenario: &super::Scenario| {
        let thresholds = scenario.thresholds.iter();
        thresholds
            .filter(|threshold| threshold.expr.contains("predicted"))
            .count()
    };
    let built_in = load("builtin:resize", &Overrides::default()).unwrap();
    assert!(predicted(&built_in) > 0 && predicted(&scenario) == 0);
    let exec = format!("{text}[[event]]\nat = \"steady+1s\"\ndo = \"exec\"\ncmd = \"true\"\n");
    let told = from_text("t.toml", &exec, &Overrides::default())
        .unwrap_err()
        .to_string();
    assert!(
        told.contains("`exec`") && told.contains("--allow-destructive --allow-writes"),
        "{told}"
    );
    for (overrides, says) in [
        (Overrides::default(), "--allow-destructive --allow-writes"),
        (
            Overrides {
                allow_destructive: true,
                ..Overrides::default()
            },
            "--allow-writes",
        ),
    ] {
        let told = from_text("t.toml", text, &overrides).unwrap_err().to_string();
        assert!(told.contains(says), "{told}");
    }
}

#[test]
fn sizes_that_no_server_stores_are_refused_and_a_long_tail_is_not() {
    for (set, is_refused) in [
        ("workload.value_size=5000000000", true),
        ("workload.value_size=2000000", true),
        ("workload.value_size=uniform:1,2000000", true),
        ("workload.key_size=251", true),
        ("workload.value_size=1048576", false),
        ("workload.value_size=lognormal:100000,1", false),
        ("workload.key_size=250", false),
    ] {
        let told = load("builtin:smoke", &with(&[set]))
            .err()
            .map(|mistake| mistake.message);
        assert_eq!(
            told.as_ref().map(|told| told.contains("too large")),
            is_refused.then_some(true),
            "{set}: {told:?}"
        );
    }
}

#[test]
fn flags_change_what_the_file_says() {
    let mut overrides = with(&[
        "cluster.nodes=7",
        "workload.fill=none",
        "phase.p.duration=20s",
        "load.rate=50",
    ]);
    overrides.time_scale = Some(0.5);
    overrides.threshold = vec!["p.gets > 1".to_owned()];
    let text = "[[event]]\nat = \"p+4s\"\ndo = \"stop_node\"\ndown = \"1s\"\n[workload]\nvalue_size = \"uniform:1,9\"\nttl = { base = \"10s\" }";
    let scenario = checked(text, &overrides);
    assert_eq!(scenario.cluster.nodes, Nodes::Started(7));
    assert_eq!(scenario.workload.fill, Fill::None);
    assert_eq!(
        scenario.workload.value_size,
        Size(Distribution::Uniform { min: 1.0, max: 9.0 })
    );
    assert_eq!(scenario.phases[0].length, Length::Time(Duration::from_secs(10)));
    assert_eq!(
        scenario.workload.ttl.unwrap().base,
        Some(Time(Duration::from_secs(5)))
    );
    assert_eq!(scenario.thresholds.len(), 1);
    let event = &scenario.events[0];
    assert_eq!(
        (event.phase, event.offset),
        (Some(0), Offset::Time(Duration::from_secs(2)))
    );
    assert!(matches!(
        &event.action,
        Action::StopNode {
            zone: None,
            node: NodeRef::Last,
            warm: false,
            ..
        }
    ));
}

#[test]
fn a_mistake_is_told_with_its_place_and_what_would_be_right() {
    for (text, says) in [
        (
            "[cluster]\nhahs = \"ketama\"",
            &["t.toml:3", "`hahs`", "did you mean `hash`"][..],
        ),
        ("[cluster]\nhash = \"ketma\"", &["t.toml:3", "ketama"]),
        ("[cluster]\nnodes = 65", &["t.toml:3", "1 to 64"]),
        ("[cluster]\nreplicated = true", &["router = {}"]),
        ("[cluster]\ncopies = 2", &["router = {}"]),
        ("[cluster]\nrouter = {}\ncopies = 5", &["more copies than nodes"]),
        ("[cluster]\nrouter = { thread = 1 }", &["`thread`", "threads"]),
        ("[load]\ntimeout = 5", &["t.toml:3", "with its unit"]),
        ("[load]\nrate = 0", &["t.toml:3", "1 to 1000000"]),
        (
            "[workload]\npopularity = { dist = \"zip\" }",
            &["t.toml:3", "zipf"],
        ),
        ("[workload]\npopularity = { alpha = 1 }", &["t.toml:3", "dist"]),
        ("[workload]\nmix = { get = 0.5 }", &["t.toml:3", "= 1"]),
        (
            "[[event]]\nat = \"p+1s\"\ndo = \"add_nod\"",
            &["t.toml:4", "add_node"],
        ),
        (
            "[[event]]\nat = \"p+1s\"\ndo = \"stop_node\"\nnod = \"a\"",
            &["t.toml:5", "`nod`", "node"],
        ),
        (
            "[[event]]\nat = \"q+1s\"\ndo = \"flush\"",
            &["t.toml:3", "no phase `q`"],
        ),
        (
            "[[event]]\nat = \"p+11s\"\ndo = \"flush\"",
            &["t.toml:3", "after the end"],
        ),
        (
            "[[event]]\nat = \"p+1s\"\ndo = { add_node = {} }",
            &["t.toml:4", "expected text in quotes, found a table"],
        ),
        (
            "[[event]]\nat = \"p+1s\"\ndo = \"remove_node\"\nnode = \"nod2\"",
            &["t.toml:5", "no node is called `nod2`", "did you mean `node2`?"],
        ),
        (
            "[[event]]\nat = \"p\"\ndo = \"exec\"\ncmd = \"true\"",
            &["--allow-destructive"],
        ),
        (
            "[[threshold]]\nexpr = \"p.hit_rat > 0.5\"",
            &["t.toml:3", "hit_rate"],
        ),
        (
            "[[event]]\nat = \"p\"\ndo = \"remove_node\"\ncount = 4",
            &["remove 4 of 4 servers"],
        ),
        ("colour = 1", &["t.toml:2", "`colour`"]),
        ("extends = \"builtin:resise\"", &["t.toml:2", "resize"]),
    ] {
        let told = from_text(
            "t.toml",
            &format!("name = \"t\"\n{text}\n{PHASE}"),
            &Overrides::default(),
        );
        let told = told.map(drop).expect_err(text).to_string();
        for says in says {
            assert!(told.contains(says), "{text}: no {says:?} in\n{told}");
        }
    }
    for (set, says) in [
        ("load.rate", "PATH=VALUE"),
        ("load.rate=x", "--set"),
        ("phase.q.duration=1s", "`q`"),
    ] {
        let told = from_text("t.toml", &format!("name = \"t\"\n{PHASE}"), &with(&[set]))
            .unwrap_err()
            .to_string();
        assert!(told.contains(says), "{set}: {told}");
    }
}

/// A scenario that uses nearly every section and key, each on a line of its own.
const EVERYTHING: &str = r#"name = "t"
description = "d"
seed = 1
time_scale = 1.0
[cluster]
mode = "managed"
nodes = 4
node = { memory = "64MiB", threads = 1, args = ["-v"] }
router = { processes = 1, threads = 1, args = ["-v"], warm = true }
hash = "ketama"
replicated = false
on_node_down = "miss"
[workload]
keys = 1000
popularity = { dist = "zipf", alpha = 0.9 }
key_size = 16
value_size = "uniform:1,9"
mix = { get = 0.5, set = 0.3, delete = 0.2 }
multiget = 1
lone_get = 0.1
ttl = { base = "5m", jitter = 0.1 }
fill = "lookaside"
[load]
mode = "open"
rate = 50
arrival = "poisson"
pipeline = 1
connections = 4
timeout = "1s"
max_in_flight = 100
retries = 1
[backend]
capacity = 10
latency = "fixed:5ms"
queue = 5
timeout = "1s"
fail = 0.1
[[phase]]
name = "p"
kind = "measure"
duration = "10s"
[[event]]
at = "p+1s"
do = "stop_node"
node = "node2"
down = "1s"
warm = false
[[event]]
at = "p+2s"
do = "load"
rate = 70
over = "1s"
[[threshold]]
expr = "errors == 0"
why = "w"
"#;

#[test]
fn error_messages_do_not_mention_rust_types() {
    const OWN_WORDS: [&str; 16] = [
        "struct",
        "variant",
        "enum",
        "i64",
        "u32",
        "u64",
        "f64",
        "usize",
        "bool",
        "visitor",
        "sequence",
        "map",
        "newtype",
        "deserial",
        "unit value",
        "Option",
    ];
    let told = |text: &str| {
        from_text("t.toml", text, &Overrides::default())
            .map(drop)
            .map_err(|mistake| mistake.to_string())
    };
    assert_eq!(told(EVERYTHING), Ok(()));
    let mut refused = 0;
    for (number, line) in EVERYTHING.lines().enumerate() {
        let Some((key, _)) = line.split_once(" = ") else {
            continue;
        };
        let replaced = |by: &str| {
            let lines = EVERYTHING.lines().enumerate();
            let lines = lines.map(|(at, line)| if at == number { by } else { line });
            lines.collect::<Vec<_>>().join("\n")
        };
        let inner = line
            .split_once("{ ")
            .map_or("", |(_, inner)| inner.trim_end_matches(" }"));
        let inner = inner
            .split(", ")
            .filter_map(|field| field.split_once(" = "))
            .map(|(field, _)| field);
        let in_table = inner.flat_map(|field| {
            let others: Vec<&str> = line
                .split_once("{ ")
                .map_or("", |(_, inner)| inner.trim_end_matches(" }"))
                .split(", ")
                .filter(|other| !other.starts_with(field))
                .collect();
            ["true", "-5", "\"12 parsecs\"", "[[]]", "{ a = 1 }"].map(|value| {
                format!(
                    "{key} = {{ {} }}",
                    [&others[..], &[&format!("{field} = {value}")]]
                        .concat()
                        .join(", ")
                )
            })
        });
        let whole = [
            "true",
            "-5",
            "0.5",
            "\"12 parsecs\"",
            "[[]]",
            "{ a = 1 }",
            "1979-05-27",
        ]
        .map(|value| format!("{key} = {value}"));
        let typo = format!("{key}x{}", &line[key.len()..]);
        for by in whole.into_iter().chain(in_table).chain([typo]) {
            let Err(told) = told(&replaced(&by)) else { continue };
            refused += 1;
            let own = OWN_WORDS.iter().find(|word| told.contains(*word));
            assert_eq!(own, None, "{by}:\n{told}");
            assert!(told.starts_with("t.toml:"), "{by}:\n{told}");
            let expected = told.lines().last().unwrap().trim_start_matches([' ', '|', '^']);
            assert!(
                expected.len() > 10,
                "{by}: nothing is said of what would be right:\n{told}"
            );
        }
    }
    assert!(refused > 200, "{refused}");
}

#[test]
fn values_are_taken_as_people_write_them() {
    let same = |written: &str, plain: &str| {
        let scenario = checked(written, &Overrides::default());
        let plain = checked(plain, &Overrides::default());
        assert_eq!(
            (&scenario.workload, &scenario.load, &scenario.cluster),
            (&plain.workload, &plain.load, &plain.cluster),
            "{written}"
        );
    };
    same("[workload]\nkeys = \"100k\"", "[workload]\nkeys = 100000");
    same("[workload]\nkeys = 1e5", "[workload]\nkeys = 100000");
    same("[workload]\nttl = \"5m\"", "[workload]\nttl = { base = \"5m\" }");
    same(
        "[workload]\npopularity = \"uniform\"",
        "[workload]\npopularity = { dist = \"uniform\" }",
    );
    same("[load]\nrate = \"250\"", "[load]\nrate = 250");
    same("[cluster]\nnodes = \"3\"", "[cluster]\nnodes = 3");
    same(
        "[cluster]\nnode = { args = \"-v\" }",
        "[cluster]\nnode = { args = [\"-v\"] }",
    );
    let once = "name = \"t\"\n[phase]\nname = \"p\"\nkind = \"measure\"\nduration = \"1s\"\n";
    assert_eq!(
        from_text("t.toml", once, &Overrides::default())
            .unwrap()
            .phases
            .len(),
        1
    );
}

#[test]
fn a_restart_is_a_stop_that_lasts_a_second() {
    let action = |event: &str| {
        let text = format!("[[event]]\nat = \"p\"\n{event}");
        checked(&text, &Overrides::default()).events.remove(0).action
    };
    assert_eq!(
        action("do = 'restart_node'"),
        action("do = 'stop_node'\ndown = '1s'")
    );
    assert_eq!(
        action("do = 'restart_node'\ndown = '3s'"),
        action("do = 'stop_node'\ndown = '3s'")
    );
}

#[test]
fn a_mix_of_ttls_replaces_the_base() {
    let scenario = checked(
        "[workload]\nttl = \"5m\"",
        &with(&["workload.ttl.mix=[\"1h:1\"]"]),
    );
    assert_eq!(scenario.workload.ttl.unwrap().base, None);
    assert!(scenario.without_effect.concat().starts_with("workload.ttl.base"));
}

#[test]
fn the_number_of_replicas_is_called_copies() {
    let text = format!("name = \"t\"\n{PHASE}");
    let told = from_text("t.toml", &text, &with(&["cluster.replicas=2"])).unwrap_err();
    assert!(told.to_string().contains("`copies`"), "{told}");
}

#[test]
fn a_check_names_the_permissions_that_a_run_needs() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("staging.toml");
    let text = "name = \"staging\"\nextends = \"builtin:resize\"\n[cluster]\nmode = \"attach\"\nnodes = [\"a=10.0.0.1:11211\", \"b=10.0.0.2:11211\"]\n\
                spares = [\"c=10.0.0.3:11211\"]\nrouter = \"10.0.0.9:11211\"\nadmin = \"10.0.0.9:9311\"\n";
    std::fs::write(&file, text).unwrap();
    let name = file.to_str().unwrap();
    let scenario = super::check_only(name, &Overrides::default()).unwrap_or_else(|error| panic!("{error}"));
    let flags: Vec<&str> = scenario.needs.iter().map(|need| need.flag).collect();
    assert_eq!(flags, ["--allow-remote", "--allow-destructive", "--allow-writes"]);
    let told = load(name, &Overrides::default()).unwrap_err().to_string();
    assert!(
        told.contains("--allow-remote --allow-destructive --allow-writes"),
        "{told}"
    );
}

#[test]
fn jitter_is_spelled_as_in_the_option_and_zero_is_kept() {
    for (written, share) in [
        ("0", 0.0),
        ("0.0", 0.0),
        ("0%", 0.0),
        ("10%", 0.1),
        ("\"2.5 %\"", 0.025),
    ] {
        let set = with(&[&format!("workload.ttl.jitter={written}")]);
        let ttl = checked("[workload]\nttl = \"5m\"", &set).workload.ttl;
        assert_eq!(ttl.unwrap().jitter, Some(share), "{written}");
    }
    let text = format!("name = \"t\"\n[workload]\nttl = {{ base = \"5m\", jitter = 10 }}\n{PHASE}");
    let told = from_text("t.toml", &text, &Overrides::default()).unwrap_err();
    assert!(told.to_string().contains("10%"), "{told}");
}

#[test]
fn a_setting_without_effect_is_named_unless_it_is_inherited() {
    let trace = "[workload]\npopularity = { dist = \"trace\", file = \"t.csv\" }";
    for (text, named) in [
        (format!("{trace}\nkeys = 5"), Some("workload.keys")),
        (
            "[load]\nmode = \"closed\"\nrate = 5".to_owned(),
            Some("load.rate"),
        ),
        ("[load]\npipeline = 5".to_owned(), Some("load.pipeline")),
        (
            "[cluster]\nspares = [\"c=127.0.0.1:1\"]".to_owned(),
            Some("cluster.spares"),
        ),
        (
            format!("extends = \"builtin:smoke\"\nevent = []\nthreshold = []\n{trace}"),
            None,
        ),
    ] {
        let found = checked(&text, &Overrides::default()).without_effect;
        let paths = Vec::from_iter(found.iter().filter_map(|one| one.split(' ').next()));
        assert_eq!(paths, Vec::from_iter(named), "{text}");
    }
}

proptest::proptest! {
    #[test]
    fn no_input_causes_a_panic(text in "(name|\\[cluster\\]|nodes|\\[\\[phase\\]\\]|do|=|\"|1|a|\\{|\\}|\\[|\\]|,|\n| ){0,40}") {
        let _ = from_text("any.toml", &text, &Overrides::default());
    }
}
