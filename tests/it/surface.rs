//! Checks that all flags, routes, metrics and settings of the last release, as saved in `tests/surface/`,
//! still exist. Additions pass, and removals fail.

use std::{collections::BTreeSet, fs, io::Read as _, path::Path, time::Duration};

use serde_json::Value;
use tests::{
    eventually, ports,
    process::{Process, Program, run_to_end},
    scrape,
};

const DEADLINE: Duration = Duration::from_secs(60);
/// A flag that no program knows. A test adds it when it checks for another flag, so that the program ends
/// with a usage error instead of starting.
const UNKNOWN: &str = "--no-such-flag";

/// Reads a file, by its path from `tests/`.
fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"))
}

/// The lines of a saved file that begin with `program`, without that word.
fn saved(file: &str, program: &str) -> Vec<String> {
    let text = read(format!("surface/{file}"));
    let prefix = format!("{program} ");
    let lines = text.lines().filter_map(|line| line.strip_prefix(&prefix));
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{file} has no line for {program}");
    lines
}

#[track_caller]
fn assert_kept(saved: impl IntoIterator<Item = String>, exists: impl Fn(&str) -> bool) {
    let removed: Vec<String> = saved.into_iter().filter(|entry| !exists(entry)).collect();
    assert!(removed.is_empty(), "removed since the last release: {removed:#?}");
}

/// Whether the program recognises `[SUBCOMMAND] FLAG`.
pub(crate) fn has_flag(program: Program, line: &str) -> bool {
    let mut words: Vec<&str> = line.split(' ').collect();
    let rejected = format!("unexpected argument '{}'", words.last().expect("a flag"));
    words.extend([UNKNOWN; 4]);
    let (_, _, errors) = run_to_end(program, &words);
    !errors.contains(&rejected) && !errors.contains("unrecognized subcommand")
}

#[track_caller]
fn assert_flags_kept(program: Program, name: &str) {
    assert!(
        !has_flag(program, "--removed"),
        "the probe misses an unknown flag"
    );
    assert_kept(saved("flags.txt", name), |line| has_flag(program, line));
}

#[test]
fn the_node_keeps_its_flags() {
    assert_flags_kept(Program::CacheNode, "cache-node");
}

#[test]
#[ignore = "slow"]
fn the_router_keeps_its_flags() {
    assert_flags_kept(Program::Router, "router");
}

#[test]
#[ignore = "slow"]
fn loadtest_keeps_its_subcommands_and_flags() {
    assert!(!has_flag(Program::Loadtest, "removed --help"));
    assert!(!has_flag(Program::Loadtest, "run --removed"));
    assert_flags_kept(Program::Loadtest, "loadtest");
    for server in ["cache-node", "router"] {
        assert_eq!(run_to_end(Program::Loadtest, &[server, "--help"]).0, Some(0));
    }
}

#[test]
#[ignore = "slow"]
fn serve_and_init_keep_their_flags() {
    assert!(!has_flag(Program::Hearth, "serve --removed"));
    assert_flags_kept(Program::Hearth, "hearth");
}

/// Whether the server has the route `METHOD PATH`. The reply to `OPTIONS` lists the methods, and changes nothing.
fn has_route(server: &Process, line: &str) -> bool {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let mut stream = scrape::ask(server.admin(), "OPTIONS", path, "", "").expect("a connection");
    let mut reply = String::new();
    stream.read_to_string(&mut reply).expect("a reply");
    let mut headers = reply.lines().take_while(|line| !line.is_empty());
    headers.any(|header| header.to_lowercase().starts_with("allow:") && header.contains(method))
}

#[test]
fn the_admin_ports_keep_their_routes() {
    let node = Process::start(Program::CacheNode, &[]);
    let state = tempfile::tempdir().expect("a folder");
    let (address, state) = (node.addr().to_string(), state.path().display().to_string());
    let args = ["--sharded", &address, "--coordinator", "own", "--state", &state];
    let router = Process::start(Program::Router, &args);
    for (server, name) in [(&node, "cache-node"), (&router, "router")] {
        assert!(!has_route(server, "GET /removed") && !has_route(server, "POST /healthz"));
        assert_kept(saved("routes.txt", name), |line| has_route(server, line));
    }
}

#[test]
fn a_member_keeps_its_routes() {
    let state = tempfile::tempdir().expect("a folder");
    let [clients, admin, server] = [(); 3].map(|()| ports::unused());
    let addresses = format!("-l 127.0.0.1 -p {clients} --advertise 127.0.0.1:{admin}");
    let line = format!("serve -m 16 --persist off {addresses} --server-args=-p{server} --state");
    let mut args = Vec::from_iter(line.split(' '));
    args.push(state.path().to_str().expect("a plain path"));
    let member = Process::start(Program::Hearth, &args);
    assert!(!has_route(&member, "POST /member"));
    assert_kept(saved("routes.txt", "hearth"), |line| has_route(&member, line));
}

/// `METRIC` for each metric of the server, and `METRIC LABEL` for each of its labels.
fn metrics(server: &Process) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for sample in scrape::metrics(server.admin()).keys() {
        let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
        let labels = labels.split("\",").filter_map(|label| label.split_once('='));
        found.extend(labels.map(|(label, _)| format!("{name} {label}")));
        found.insert(name.to_owned());
    }
    found
}

#[test]
fn the_servers_keep_their_metrics_and_labels() {
    let node = Process::start(Program::CacheNode, &[]);
    let router = Process::start(Program::Router, &["--sharded", &node.addr().to_string()]);
    for (server, name) in [(&node, "cache-node"), (&router, "router")] {
        let mut missing = saved("metrics.txt", name);
        eventually(DEADLINE, "all saved metrics exist", || {
            let found = metrics(server);
            missing.retain(|line| !found.contains(line));
            missing
                .is_empty()
                .then_some(())
                .ok_or(format!("removed: {missing:?}"))
        });
    }
}

#[test]
fn loadtest_keeps_its_metrics() {
    assert_kept(saved("metrics.txt", "loadtest"), |name| {
        run_to_end(Program::Loadtest, &["explain", name]).0 == Some(0)
    });
}

/// Adds the path of each setting, type and allowed word in a JSON Schema. The order of alternatives does not matter.
fn schema_paths(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    let handle = schema["properties"]["type"]["const"].as_str();
    let path = handle.map_or_else(|| path.to_owned(), |handle| format!("{path}({handle})"));
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        match keyword.as_str() {
            "properties" | "$defs" => {
                for (name, inner) in value.as_object().into_iter().flatten() {
                    let path = format!("{path}/{name}");
                    schema_paths(inner, &path, found);
                    found.insert(path);
                }
            }
            "anyOf" | "oneOf" | "allOf" => values.iter().for_each(|inner| schema_paths(inner, &path, found)),
            "items" | "additionalProperties" => schema_paths(value, &format!("{path}/*"), found),
            "enum" | "const" => found.extend(values.iter().map(|word| format!("{path} = {word}"))),
            "type" => found.extend(values.iter().map(|kind| format!("{path}: {kind}"))),
            _ => {}
        }
    }
}

#[test]
fn the_configuration_schema_keeps_its_settings() {
    let (_, schema, _) = run_to_end(Program::Router, &["--schema"]);
    let [before, now] = [read("surface/schema.json"), schema].map(|text| {
        let mut found = BTreeSet::new();
        schema_paths(&serde_json::from_str(&text).expect("JSON"), "", &mut found);
        found
    });
    assert!(before.contains("/pool/servers"), "{before:#?}");
    assert_kept(before, |path| now.contains(path));
}

/// The dotted path of each key in a `values.yaml`, which is indented by two spaces per level.
fn chart_values(text: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut path = Vec::new();
    let settings = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    for (key, _) in settings.filter_map(|line| line.split_once(':')) {
        path.truncate((key.len() - key.trim_start().len()) / 2);
        path.push(key.trim_start());
        found.insert(path.join("."));
    }
    found
}

#[test]
fn the_chart_keeps_its_values() {
    let now = chart_values(&read("../ops/helm/hearth/values.yaml"));
    assert!(now.contains("router.service.port"), "{now:#?}");
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("surface/values");
    for file in fs::read_dir(directory).expect("the saved values") {
        let before = chart_values(&read(file.expect("a file").path()));
        assert_kept(before, |path| now.contains(path));
    }
}
