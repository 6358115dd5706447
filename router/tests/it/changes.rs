//! Tests that `POST /changes` answers 200 only if no client can read the old values.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::{Client, eventually, fake_server, http, metric, node, router};

const KEYS: usize = 100;

struct Following {
    router: router::embedded::Handle,
    admin: SocketAddr,
    directory: tempfile::TempDir,
}

impl Following {
    fn start(server: SocketAddr, route: &Value) -> Self {
        Self::with(server, route, true)
    }

    fn with(server: SocketAddr, route: &Value, has_state: bool) -> Self {
        let directory = tempfile::tempdir().expect("a folder");
        let path = |name| directory.path().join(name).to_str().expect("a path").to_owned();
        let (config, rules, state) = (path("router.json"), path("rules.toml"), path("state"));
        let routes = json!({"pools": {"A": {"servers": [server]}}, "route": route});
        std::fs::write(&config, routes.to_string()).expect("written");
        let rule = "repeat_after = '0s'\n[[rule]]\ntable = 'users'\nkeys = ['user:{id}']";
        std::fs::write(&rules, rule).expect("written");
        let mut options = vec!["-c", &config, "--invalidation-rules", &rules];
        if has_state {
            options.extend(["--state", &state]);
        }
        let router = router(&options);
        Self {
            admin: router.admin_addr().expect("an admin address"),
            router,
            directory,
        }
    }

    /// Sends the changes until the router accepts them, as Debezium does.
    fn post(&self, changes: &Value) {
        eventually("200", || {
            match http(self.admin, "POST", "/changes", &changes.to_string()) {
                (200, _) => Ok(()),
                (_, why) => Err(why),
            }
        });
    }
}

fn deleted_rows(ids: impl Iterator<Item = usize>) -> Value {
    ids.map(|id| json!({"op": "d", "source": {"table": "users"}, "before": {"id": id}}))
        .collect()
}

#[test]
fn no_route_hides_a_key_from_the_delete_of_its_row_or_table() {
    let pool = json!("PoolRoute|A");
    for route in [
        json!({"type": "RateLimitRoute", "target": pool, "rates": {"deletes_rate": 1}}),
        json!({"type": "ModifyKeyRoute", "target": pool, "ensure_key_prefix": "app:", "set_key_suffix": ":2"}),
        json!({"type": "NearCacheRoute", "target": pool, "admit": "all", "ttl_ms": 60_000}),
    ] {
        let server = node(0);
        let following = Following::start(server.addr(), &route);
        let mut client = Client::of(following.router.addr());
        for changes in [
            deleted_rows(0..KEYS),
            json!({"op": "t", "source": {"table": "users"}}),
        ] {
            let keys = || (0..KEYS).map(|id| format!("user:{id}"));
            for key in keys().chain(["order:1".to_owned()]) {
                assert_eq!(client.set(&key, b"old"), "STORED");
                assert!(client.get(&key).is_some());
            }
            following.post(&changes);
            assert_eq!(keys().find(|key| client.get(key).is_some()), None, "{route}");
            assert!(client.get("order:1").is_some(), "{route}");
        }
    }
}

#[test]
fn deletes_for_a_server_that_is_down_rest_in_the_ledger() {
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    let following = Following::start(nobody.expect("a port"), &json!("PoolRoute|A"));
    following.post(&deleted_rows((0..KEYS).map(|id| id % 10)));
    eventually("the outbox is empty", || {
        let waiting = metric(following.admin, "router_database_deletes_waiting");
        (waiting < 1.0).then_some(()).ok_or_else(|| waiting.to_string())
    });
    assert!(metric(following.admin, "router_spool_bytes") > 0.0);
}

#[test]
fn a_refused_delete_counts_as_done_only_if_it_is_saved_as_pending() {
    let refusing = fake_server(|stream| {
        std::thread::spawn(move || {
            for _request in BufReader::new(&stream).lines().map_while(Result::ok) {
                let _ = (&stream).write_all(b"CLIENT_ERROR unauthenticated\r\n");
            }
        });
    });
    let saving = Following::start(refusing, &json!("PoolRoute|A"));
    saving.post(&deleted_rows(0..1));
    assert!(metric(saving.admin, "router_spool_bytes") > 0.0);

    let following = Following::with(refusing, &json!("PoolRoute|A"), false);
    let (status, _) = http(
        following.admin,
        "POST",
        "/changes",
        &deleted_rows(0..1).to_string(),
    );
    assert_eq!(status, 503);
    assert!(metric(following.admin, "router_database_deletes_total") < 1.0);
    assert!(metric(following.admin, "router_database_deletes_failed_total") > 1.0);
}

#[test]
#[ignore = "waits until the request times out"]
fn a_delete_that_cannot_be_saved_fails_the_request() {
    let following = Following::start(fake_server(drop), &json!("PoolRoute|A"));
    // Not even root can write below a file.
    let state = following.directory.path().join("state");
    std::fs::rename(&state, state.with_extension("away")).expect("renamed");
    std::fs::write(&state, "").expect("written");
    let changes = deleted_rows(0..1).to_string();
    let (status, why) = http(following.admin, "POST", "/changes", &changes);
    assert_eq!(status, 503, "{why}");
}
