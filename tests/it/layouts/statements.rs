//! The router says which promises its routes and options keep.

use serde_json::json;
use tests::process::{Process, Program, run_to_end};

use super::{Site, json_of, reasons};

/// Returns the standard output of `--check-config`, and its lines about Fresh and Warm.
fn checked(route: &str, options: &str) -> (String, [String; 2]) {
    let name = if route.contains("aliases") {
        "routes"
    } else {
        "route"
    };
    let pools = r#"{"A": {"servers": ["127.0.0.1:1", "127.0.0.1:2"]}, "B": {"servers": ["127.0.0.1:3"]}}"#;
    let config = format!(r#"{{"pools": {pools}, "{name}": {route}}}"#);
    let mut args = vec!["--check-config", "-c", &config];
    args.extend(options.split_whitespace());
    let (code, output, errors) = run_to_end(Program::Router, &args);
    assert_eq!(code, Some(0), "{errors}");
    let line = |start| errors.lines().find(|line| line.starts_with(start));
    let lines = ["fresh: ", "warm: "].map(|start| line(start).expect(&errors).to_owned());
    (output, lines)
}

#[test]
fn check_config_names_each_promise_with_the_place_and_the_remedy() {
    let directory = tempfile::tempdir().expect("a scratch folder");
    let state = format!("--state {}", directory.path().join("state").display());
    let plain = r#""PoolRoute|A""#;
    let state = state.as_str();
    let near = r#"{"type": "NearCacheRoute", "target": "PoolRoute|A", "ttl_ms": 1000}"#;
    let warm_up = r#"{"type": "LoggingRoute", "target": {"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B"}}"#;
    let in_cluster = format!("{state} --coordinator own --admin 127.0.0.1:4");
    let only = |op: &str| {
        json!({"type": "OperationSelectorRoute", "default_policy": "PoolRoute|A",
            "operation_policies": {op: {"type": "AllSyncRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}}})
        .to_string()
    };
    let gutter = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#;
    let regions = |own: &str, other: &str| {
        format!(
            r#"[{{"aliases": ["/././"], "route": {own}}}, {{"aliases": ["/other/region/"], "route": {other}}}]"#
        )
    };
    let cases = [
        (
            r#""AllSyncRoute|Pool|A""#,
            state,
            [r#""ReplicatedPoolRoute|A""#, "yes"],
        ),
        (
            &only("set"),
            state,
            ["Writes that do not overlap are safe", "yes"],
        ),
        (&only("delete"), state, ["yes", "yes"]),
        (&regions(gutter, plain), state, ["/other/region/", "yes"]),
        (&regions(near, plain), state, ["/other/region/", "yes"]),
        (&regions(gutter, gutter), state, ["yes", "yes"]),
        (&regions(plain, r#""PoolRoute|B""#), state, ["yes", "yes"]),
        (plain, state, ["yes", "yes"]),
        (plain, "--asynclog-disable", ["no state directory", "yes"]),
        (
            plain,
            &format!("{state} --migration-timeout 0s"),
            ["yes", "--migration-timeout"],
        ),
        (near, state, ["yes", "yes"]),
        (near, &in_cluster, ["NearCacheRoute at route", "yes"]),
        (warm_up, state, ["WarmUpRoute at route.target", "yes"]),
        (r#""RandomRoute|Pool|A""#, state, ["RandomRoute", "pools.A"]),
    ];
    for (route, options, expected) in cases {
        let (output, lines) = checked(route, options);
        assert!(!output.contains("fresh:"), "{output}");
        for (line, part) in lines.iter().zip(expected) {
            let is_right = match part {
                "yes" => line.ends_with(": yes"),
                _ => [": no, because ", part, "Instead, "]
                    .iter()
                    .all(|words| line.contains(words)),
            };
            assert!(is_right, "{route} {options}: {line}");
        }
    }
}

#[test]
fn status_and_a_dry_run_show_each_promise_that_is_not_kept() {
    let mut site = Site::start(&json!("RandomRoute|Pool|A"), &[]);
    assert_eq!(site.unkept(), ["fresh", "warm"]);
    let dry_run = format!("add a2={} --pool A --dry-run", site.spare());
    for words in ["status", &dry_run] {
        let (_, said) = crate::operator::hearth(&site.routers[1], words);
        for promise in [
            "fresh: no, because the RandomRoute at route",
            "warm: no, because pools.A",
        ] {
            assert!(said.contains(promise), "{words}: {said}");
        }
    }
    let listed = &json_of(&site.routers[0], "/topology")["pools"][0]["servers"];
    assert_eq!(listed.as_array().map(Vec::len), Some(2));
}

#[test]
fn a_pool_does_not_change_at_one_router_while_it_waits_for_its_record() {
    let mut site = Site::start(&json!("PoolRoute|A"), &[]);
    let file = site.directory.path().join("second.json");
    let config = std::fs::read_to_string(&file).expect("the file");
    let uses_both = r#"{"type": "FailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#;
    tests::files::replace(&file, config.replace(r#""PoolRoute|A""#, uses_both));
    tests::eventually(super::TIMEOUT, "the routes wait for the first router", || {
        let change = json_of(&site.routers[1], "/change");
        let waits = change["delays"][0]["code"] == "configuration_differs";
        waits.then_some(()).ok_or(change.to_string())
    });
    let request = json!({"pool": "B", "servers": [format!("b1={}", site.spare())]}).to_string();
    let (status, said) = tests::scrape::post(site.routers[1].admin(), "/servers/add", &request);
    assert!(
        status == 503 && said.contains("cannot change yet"),
        "{status} {said}"
    );
}

/// Starts a third router on the servers of `site`, and returns it when it says `fresh: no` for this reason.
fn third_router(site: &Site, route: &str, options: &[&str], why: &str) -> Process {
    let config = std::fs::read_to_string(site.directory.path().join("first.json")).expect("the file");
    let config = config.replace("PoolRoute|A", route);
    let state = site.directory.path().join("third").display().to_string();
    let args = ["-t", "1", "-c", &config, "--state", &state];
    let third = Process::start(Program::Router, &[&args, options].concat());
    for router in [&site.routers[0], &third] {
        tests::eventually(super::TIMEOUT, "the router says no", || {
            match &reasons(router)[..] {
                [(promise, said)] if promise == "fresh" && said.contains(why) => Ok(()),
                said => Err(format!("{said:?}")),
            }
        });
    }
    third
}

#[test]
fn routers_without_a_common_coordinator_say_no_as_a_note() {
    let looks_often = ["--rollout-time", "2s"];
    let site = Site::start(&json!("PoolRoute|A"), &looks_often);
    let third = third_router(&site, "PoolRoute|A", &looks_often, "without a common coordinator");
    tests::eventually(super::TIMEOUT, "status has the note, and no problem", || {
        let (code, said) = crate::operator::hearth(&third, "status");
        (code == 0 && said.contains("fresh: no, because the router"))
            .then_some(())
            .ok_or(said)
    });
}

#[test]
fn routers_with_different_routes_say_no() {
    let site = Site::start(&json!("PoolRoute|A"), &[]);
    let coordinator = format!("http://{}", site.routers[0].admin());
    third_router(
        &site,
        "PoolRoute|B",
        &["--coordinator", &coordinator],
        "different routes",
    );
}
