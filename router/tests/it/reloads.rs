//! Tests that a reload of the configuration does not forget requests that are on their way.

use std::io::{BufRead as _, BufReader, Write as _};
use std::sync::{Arc, Mutex, mpsc};

use serde_json::{Value, json};

use crate::support::{Client, eventually, fake_server, http, metric, node, router};

struct Reloading {
    router: router::embedded::Handle,
    directory: tempfile::TempDir,
    pools: Value,
}

impl Reloading {
    fn start(pools: Value, route: &Value) -> Self {
        let directory = tempfile::tempdir().expect("a folder");
        let file = directory.path().join("router.json");
        std::fs::write(&file, json!({"pools": pools, "route": route}).to_string()).expect("written");
        let file = file.to_str().expect("a path");
        let router = router(&["-c", file, "--server-timeout", "60s", "--disable-reload-configs"]);
        Self {
            router,
            directory,
            pools,
        }
    }

    fn admin(&self) -> std::net::SocketAddr {
        self.router.admin_addr().expect("an admin address")
    }

    fn reload(&self, route: &Value) {
        let config = json!({"pools": self.pools, "route": route});
        std::fs::write(self.directory.path().join("router.json"), config.to_string()).expect("written");
        assert_eq!(http(self.admin(), "POST", "/reload", "").0, 200);
    }
}

#[test]
fn a_near_cache_keeps_no_value_that_a_write_of_the_former_configuration_replaces() {
    let plain = json!({"type": "OperationSelectorRoute", "default_policy": "PoolRoute|A",
                       "operation_policies": {"set": "PoolRoute|Slow"}});
    let near = json!({"type": "NearCacheRoute", "target": plain, "ttl_ms": 60_000, "admit": "all"});
    for before in [&near, &plain] {
        let server = node(0);
        let mut direct = Client::of(server.addr());
        direct.set("k", b"old");
        // The test takes the write from this server, and applies it when it wants.
        let (sender, writes) = mpsc::channel();
        let sender = Arc::new(Mutex::new(sender));
        let slow = fake_server(move |stream| {
            let sender = Arc::clone(&sender);
            std::thread::spawn(move || {
                let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
                while let Some(line) = lines.find(|line| line == "new" || line == "stats") {
                    match &*line {
                        "new" => drop(sender.lock().expect("a lock").send(stream.try_clone())),
                        _ => drop((&stream).write_all(b"END\r\n")),
                    }
                }
            });
        });
        let pools = json!({"A": {"servers": [server.addr()]}, "Slow": {"servers": [slow]}});
        let reloading = Reloading::start(pools, before);
        let [mut writer, mut reader] = [(); 2].map(|()| Client::of(reloading.router.addr()));
        writer.send(b"set k 0 0 3\r\nnew\r\n");
        let mut write = writes.recv().expect("the write arrives").expect("a socket");
        reloading.reload(&near);
        assert_eq!(reader.get("k").as_deref(), Some(&b"old"[..]));
        direct.set("k", b"new");
        write.write_all(b"STORED\r\n").expect("sent");
        assert_eq!(writer.line(), "STORED");
        eventually("the near cache works again", || {
            assert_eq!(reader.get("k").as_deref(), Some(&b"new"[..]));
            let hits = metric(reloading.admin(), "router_near_cache_hits_total");
            (hits > 0.0).then_some(()).ok_or_else(|| "no hit".to_owned())
        });
    }
}

#[test]
fn a_miss_from_before_a_reload_still_stops_a_late_set() {
    let server = node(0);
    let route = json!({"type": "LeaseRoute", "target": "PoolRoute|A"});
    let reloading = Reloading::start(json!({"A": {"servers": [server.addr()]}}), &route);
    let [mut filler, mut deleter] = [(); 2].map(|()| Client::of(reloading.router.addr()));
    assert_eq!(filler.get("k"), None);
    reloading.reload(&route);
    assert!(matches!(&*deleter.ask("delete k"), "NOT_FOUND" | "DELETED"));
    assert_eq!(filler.set("k", b"old"), "STORED");
    assert_eq!(Client::of(server.addr()).get("k"), None);
}
