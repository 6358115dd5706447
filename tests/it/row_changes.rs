//! `POST /changes` accepts Debezium events and deletes the cache keys of the changed rows.

use std::{fs, time::Duration};

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const RULES: &str = r#"
[[rule]]
table = "public.users"
keys = ["user:{id}", "mail:{mail}"]
"#;

fn event(op: &str, before: &str, after: &str) -> String {
    format!(
        r#"{{"op": "{op}", "before": {before}, "after": {after}, "source": {{"db": "shop", "schema": "public", "table": "users"}}}}"#
    )
}

/// Writes a rules file into the directory and returns its path.
fn rules(directory: &TempDir, text: &str) -> String {
    let path = directory.path().join("rules.toml");
    fs::write(&path, text).expect("written");
    path.to_str().expect("a plain path").to_owned()
}

fn store(client: &mut Client, keys: &[&str]) {
    for key in keys {
        client.exchange(format!("set {key} 0 0 3\r\nold\r\n"), "STORED\r\n");
    }
}

#[test]
fn the_keys_of_a_changed_row_are_deleted_and_others_stay() {
    let directory = TempDir::new().expect("a scratch folder");
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let servers = nodes.each_ref().map(|node| node.addr().to_string()).join(",");
    let rules = rules(&directory, RULES);
    for layout in ["--sharded", "--replicated"] {
        let router = Process::start(
            Program::Router,
            &[layout, &servers, "--invalidation-rules", &rules],
        );
        let mut client = Client::connect(router.addr());
        let post = |body: &str| scrape::post(router.admin(), "/changes", body);

        store(&mut client, &["user:7", "mail:a@x", "mail:b@x", "user:8"]);
        let update = event("u", r#"{"id": 7, "mail": "a@x"}"#, r#"{"id": 7, "mail": "b@x"}"#);
        assert_eq!(post(&update).0, 200);
        for (key, value) in [
            ("user:7", None),
            ("mail:a@x", None),
            ("mail:b@x", None),
            ("user:8", Some("old")),
        ] {
            assert_eq!(
                client.get(key),
                value.map(|value| value.as_bytes().to_vec()),
                "{layout} {key}"
            );
        }

        // Post a batch that includes a tombstone (`null`) and an event wrapped in a schema envelope.
        store(&mut client, &["user:9", "user:10"]);
        let rows = [9, 10].map(|id| event("d", &format!(r#"{{"id": {id}, "mail": null}}"#), "null"));
        let body = format!(
            r#"[{}, null, {{"schema": {{}}, "payload": {}}}]"#,
            rows[0], rows[1]
        );
        assert_eq!(post(&body).0, 200);
        assert_eq!(
            [client.get("user:9"), client.get("user:10")],
            [None, None],
            "{layout}"
        );

        store(&mut client, &["user:1", "user:2", "other:1"]);
        assert_eq!(
            post(&event("t", "null", "null")),
            (200, "{\n  \"changes\": 1\n}\n".to_owned())
        );
        assert_eq!(
            [client.get("user:1"), client.get("user:2")],
            [None, None],
            "{layout}"
        );
        assert!(
            client.get("other:1").is_some(),
            "{layout}: only rows of the table are gone"
        );

        let (status, why) = post(r#"{"op": "c", "after": {"id": 7}}"#);
        assert_eq!(status, 400, "{why}");
    }
}

#[test]
#[ignore = "slow"]
fn changes_wait_for_a_server_that_is_down_or_are_stored() {
    let directory = TempDir::new().expect("a scratch folder");
    let rules = rules(&directory, RULES);
    let state = directory.path().join("state");
    let change = event("c", "null", r#"{"id": 7, "mail": null}"#);
    let config = |port: u16| format!("127.0.0.1:{port}");
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let port = node.addr().port();
    drop(node);

    let servers = config(port);
    let args = ["--sharded", &servers, "--invalidation-rules", &rules];
    let router = Process::start(Program::Router, &args);
    let (status, why) = scrape::post(router.admin(), "/changes", &change);
    assert_eq!(status, 503, "nothing would delete the key after a restart: {why}");
    drop(router);

    let args = [&args[..], &["--state", state.to_str().expect("a plain path")]].concat();
    let mut router = Process::start(Program::Router, &args);
    let (status, why) = scrape::post(router.admin(), "/changes", &change);
    assert_eq!(status, 200, "{why}");
    router.kill();
    drop(router);

    // Restart the server and store the stale value on it.
    let port = port.to_string();
    let node = Process::try_start(Program::CacheNode, &["-t", "1", "-l", "127.0.0.1", "-p", &port]);
    let node = node.expect("the port is free");
    let mut direct = Client::connect(node.addr());
    store(&mut direct, &["user:7"]);
    let _router = Process::start(Program::Router, &args);
    eventually(TIMEOUT, "the stored delete reaches the server", || {
        direct
            .get("user:7")
            .map_or(Ok(()), |_| Err("still there".to_owned()))
    });
}

#[test]
fn mistakes_in_rules_are_named_and_corrected_while_the_router_runs() {
    let directory = TempDir::new().expect("a scratch folder");
    let path = rules(&directory, &RULES.replace("{mail}", "{mial}"));
    let (code, _, why) = run_to_end(
        Program::Router,
        &[
            "--invalidation-rules",
            &path,
            "--row-keys",
            "public.users",
            "id=7,mail=a@x",
        ],
    );
    assert_eq!(code, Some(2));
    assert!(why.contains("\"mial\"") && why.contains("`mail`"), "{why}");

    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = node.addr().to_string();
    let args = [
        "--sharded",
        &servers,
        "--invalidation-rules",
        &path,
        "--config-poll",
        "10ms",
    ];
    let router = Process::start(Program::Router, &args);
    let mut client = Client::connect(router.addr());
    store(&mut client, &["user:7"]);
    let change = event("c", "null", r#"{"id": 7, "mail": "a@x"}"#);
    let (status, why) = scrape::post(router.admin(), "/changes", &change);
    assert!(status == 400 && why.contains("`mail`"), "{status} {why}");
    assert_eq!(client.get("user:7"), None, "the other keys are deleted");

    rules(&directory, RULES);
    eventually(
        TIMEOUT,
        "the router reads the rules again",
        || match scrape::post(router.admin(), "/changes", &change) {
            (200, _) => Ok(()),
            (_, why) => Err(why),
        },
    );
    let (code, keys, why) = run_to_end(
        Program::Router,
        &[
            "--invalidation-rules",
            &path,
            "--row-keys",
            "public.users",
            r#"{"id": 7, "mail": "a@x"}"#,
        ],
    );
    assert_eq!((code, keys.as_str()), (Some(0), "mail:a@x\nuser:7\n"), "{why}");

    let none = Process::start(Program::Router, &["--sharded", &servers]);
    assert_eq!(scrape::post(none.admin(), "/changes", &change).0, 409);
}

#[test]
fn an_update_without_old_values_gets_a_warning_and_a_large_list_needs_little_memory() {
    let directory = TempDir::new().expect("a scratch folder");
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = node.addr().to_string();
    let rules = rules(&directory, RULES);
    let router = Process::start(
        Program::Router,
        &["--sharded", &servers, "--invalidation-rules", &rules],
    );
    let update = event("u", "null", r#"{"id": 7, "mail": "b@x"}"#);
    let (status, reply) = scrape::post(router.admin(), "/changes", &update);
    assert!(
        status == 200 && reply.contains("REPLICA IDENTITY FULL"),
        "{reply}"
    );
    let metrics = scrape::metrics(router.admin());
    assert!(scrape::sum(&metrics, "router_database_rule_problems_total", &[]) > 0.0);

    // Parsed as a whole, this body takes over 70 MiB.
    let numbers = format!(r#"{{"ddl": [{}0]}}"#, "0,".repeat(1000));
    let before = router.memory("VmHWM");
    let body = format!("[{}]", vec![numbers; 1000].join(","));
    assert_eq!(scrape::post(router.admin(), "/changes", &body).0, 200);
    let grown = router.memory("VmHWM") - before;
    assert!(grown < 24 << 20, "{grown} bytes");
}
