//! With `serve_stale`, while one client fills a missing key, other clients get its previous value. A value
//! that was deleted through the router is never served.

use std::cell::Cell;
use std::time::Duration;

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually::eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(30);

const IN_A_HANDLE: &str = r#"{"pools": {"A": {"servers": ["SERVER"]}},
    "route": {"type": "LeaseRoute", "target": "PoolRoute|A", "serve_stale": "1h"}}"#;
/// Sets `serve_stale` on a pool that reads and writes reach through two different routes.
const IN_A_POOL: &str = r#"{"pools": {"A": {"servers": ["SERVER"], "serve_stale": "1h"}},
    "route": {"type": "OperationSelectorRoute", "default_policy": "PoolRoute|A", "operation_policies": {"get": "PoolRoute|A"}}}"#;
const REPLICATED: &str =
    r#"{"pools": {"A": {"servers": ["SERVER"], "serve_stale": "1h"}}, "route": "ReplicatedPoolRoute|A"}"#;

struct Cluster {
    server: Process,
    router: Process,
    keys: Cell<u32>,
    _directory: TempDir,
}

impl Cluster {
    /// One cluster for each place where `serve_stale` can be configured.
    fn each() -> impl Iterator<Item = Self> {
        [None, Some(IN_A_HANDLE), Some(IN_A_POOL), Some(REPLICATED)]
            .into_iter()
            .map(Self::start)
    }

    fn start(config: Option<&str>) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let address = server.addr().to_string();
        let router = match config {
            None => Process::start(
                Program::Router,
                &["--sharded", &address, "-t", "2", "--serve-stale", "1h"],
            ),
            Some(config) => {
                let config = config.replace("SERVER", &address);
                Process::start_router(directory.path(), &config, &["-t", "2", "--enable-flush-cmd"])
            }
        };
        Self {
            server,
            router,
            keys: Cell::new(0),
            _directory: directory,
        }
    }

    fn client(&self) -> Client {
        Client::connect(self.router.addr())
    }

    /// A new key with the value `old`, which a client has read.
    fn popular_key(&self) -> String {
        let key = format!("key{}", self.keys.replace(self.keys.get() + 1));
        let mut client = self.client();
        client.set(&key, "old");
        assert_eq!(client.get(&key).as_deref(), Some(&b"old"[..]));
        key
    }

    /// Deletes an item directly on the server, to simulate an eviction.
    fn lose(&self, key: &str) {
        Client::connect(self.server.addr()).ask(&format!("delete {key}"));
    }

    /// Lets one client miss the key, then returns the value that a second client gets.
    fn second_read(&self, key: &str) -> Option<Vec<u8>> {
        let [mut first, mut second] = [(); 2].map(|()| self.client());
        assert_eq!(first.get(key), None, "somebody has to fill {key}");
        second.get(key)
    }

    /// Returns a key for which a client has just been served the stale value. It retries, because on a busy
    /// machine the first client's lease may expire too early.
    fn stale_key(&self) -> String {
        eventually(TIMEOUT, "the last value", || {
            let key = self.popular_key();
            self.lose(&key);
            match self.second_read(&key) {
                Some(value) if value == b"old" => Ok(key),
                other => Err(format!("{other:?}")),
            }
        })
    }
}

#[test]
fn others_get_the_last_value_until_the_key_is_filled() {
    for cluster in Cluster::each() {
        let key = cluster.stale_key();
        let metrics = scrape::metrics(cluster.router.admin());
        assert!(scrape::sum(&metrics, "router_stale_hits_total", &[]) >= 1.0);
        cluster.client().set(&key, "new");
        assert_eq!(cluster.client().get(&key).as_deref(), Some(&b"new"[..]));
    }
}

#[test]
fn a_value_that_was_deleted_through_the_router_does_not_come_back() {
    for cluster in Cluster::each() {
        cluster.stale_key();
        for ends in [
            "delete KEY",
            // The router answers `mn` at once, so only a later reply of the server shows that this delete has run.
            "delete KEY noreply\r\ndelete other",
            "md KEY",
            "md KEY q",
            "touch KEY -1",
            "gat -1 KEY",
            "gat -1 other KEY",
            "mg KEY T-1",
            "mg KEY T-1 N30",
            "set KEY 0 -1 1\r\nx",
            "ms KEY 1 T-1\r\nx",
            "flush_all",
            "flush_all 1",
        ] {
            let key = cluster.popular_key();
            let mut client = cluster.client();
            client.send(format!("{}\r\nmn\r\n", ends.replace("KEY", &key)));
            while !client.read_line().starts_with("MN") {}
            if ends == "flush_all 1" {
                // Read the item once more before the delayed flush takes effect.
                client.get(&key);
            }
            cluster.lose(&key);
            assert_eq!(cluster.second_read(&key), None, "{ends}");
        }
    }
}

#[test]
fn last_values_outlive_a_change_of_servers() {
    let cluster = Cluster::start(None);
    let keys: Vec<String> = (0..200).map(|_| cluster.popular_key()).collect();
    let empty = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let change = format!(
        r#"{{"servers": ["{}"], "how": "cold", "force": true}}"#,
        empty.addr()
    );
    let (status, answer) = scrape::post(cluster.router.admin(), "/topology", &change);
    assert_eq!(status, 200, "{answer}");
    assert!(keys.iter().any(|key| cluster.second_read(key).is_some()));
}

#[test]
fn a_route_whose_deletes_would_not_be_seen_is_refused() {
    for route in [
        r#""AllSyncRoute|Pool|A""#,
        r#"{"type": "SaltedFailoverRoute", "pool": "A"}"#,
        r#"{"type": "RandomPlacementRoute", "pool": "A"}"#,
    ] {
        for (time, is_refused) in [("30s", true), ("0s", false)] {
            let config = format!(
                r#"{{"pools": {{"A": {{"servers": ["127.0.0.1:1"], "serve_stale": "{time}"}}}}, "route": {route}}}"#
            );
            let (code, _, error) = run_to_end(Program::Router, &["--check-config", "-c", &config]);
            assert_eq!(code != Some(0), is_refused, "{config}: {error}");
            assert_eq!(error.contains("LeaseRoute"), is_refused, "{error}");
        }
    }
}
