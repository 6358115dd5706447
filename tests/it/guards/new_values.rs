//! New values work at once after a delete by prefix, while memcached has yet to list its keys.

use std::time::Duration;

use tests::{
    client::Client,
    eventually,
    fault::{Fault, FaultProxy},
    process::{Process, Program},
    scrape,
};

use super::{Router, available, frame, hits, keys, read_frame, store};

const TIMEOUT: Duration = Duration::from_secs(60);
const BINARY_ADD: u8 = 2;

/// Two routers in front of two memcached, whose key lists wait.
struct Stalled {
    routers: [Router; 2],
    proxies: [FaultProxy; 2],
    servers: [Process; 2],
}

impl Stalled {
    /// Stores `old`, and then deletes the prefix `shop:`.
    fn after_delete(program: Program, layout: &str, old: &[String]) -> Self {
        let servers = [(); 2].map(|()| Process::start(program, &["-t", "1"]));
        let proxies = servers.each_ref().map(|server| FaultProxy::start(server.addr()));
        let list = format!("a={},b={}", proxies[0].addr(), proxies[1].addr());
        let first = Router::start(&[layout, &list, "--coordinator", "own"]);
        let coordinator = format!("http://{}", first.process.admin());
        let routers = [
            Router::start(&[layout, &list, "--coordinator", &coordinator]),
            first,
        ];
        for router in &routers {
            until_well(router);
        }
        store(&mut routers[0].client(), old);
        assert_eq!(hits(&mut routers[1].client(), old), old.len());
        proxies.iter().for_each(|proxy| proxy.set(Fault::StallKeyLists));
        let stalled = Self {
            routers,
            proxies,
            servers,
        };
        stalled.delete();
        stalled
    }

    /// Deletes the prefix, and waits until new values work on both servers. A busy machine can delay that.
    fn delete(&self) {
        let (status, body) = scrape::post(
            self.routers[0].process.admin(),
            "/keys/delete",
            r#"{"prefix": "shop:"}"#,
        );
        assert_eq!(status, 200, "{body}");
        for router in &self.routers {
            eventually(TIMEOUT, "keys can be added", || {
                let mut client = router.client();
                let add = |key: &String| client.ask(&format!("add {key} 0 0 1\r\nv"));
                let mut replies = keys("shop:probe:", 20)
                    .iter()
                    .map(add)
                    .collect::<Vec<_>>()
                    .into_iter();
                replies
                    .find(|reply| !reply.ends_with("STORED"))
                    .map_or(Ok(()), Err)
            });
        }
    }

    /// Lets the servers list their keys, and waits until they have deleted `old`.
    fn finish(&self, old: &[String]) {
        self.proxies.iter().for_each(|proxy| proxy.set(Fault::None));
        eventually(TIMEOUT, "the old values are gone", || {
            let left = self
                .servers
                .each_ref()
                .map(|server| hits(&mut Client::connect(server.addr()), old));
            let pending = scrape::get(self.routers[0].process.admin(), "/metrics").1;
            let mut depths = pending
                .lines()
                .filter(|line| line.starts_with("router_invalidations_pending{"));
            (left == [0, 0] && depths.all(|line| line.ends_with(" 0")))
                .then_some(())
                .ok_or(format!("{left:?} are left"))
        });
    }
}

fn until_well(router: &Router) {
    eventually(TIMEOUT, "the router is well", || match router.hearth("status") {
        (0, _) => Ok(()),
        (_, said) => Err(said),
    });
}

fn each_cluster(check: impl Fn(Program, &str)) {
    for program in [Program::Memcached, Program::CurrentMemcached] {
        if available(program) {
            check(program, "--sharded");
            check(program, "--replicated");
        }
    }
}

#[test]
#[ignore = "slow"]
fn locks_and_counters_work_at_all_routers_and_outlast_the_delete() {
    each_cluster(|program, layout| {
        let (old, untouched) = (keys("shop:old:", 20), keys("shop:untouched:", 20));
        let cluster = Stalled::after_delete(program, layout, &[&old[..], &untouched].concat());
        let [mut one, mut other] = cluster.routers.each_ref().map(Router::client);
        for key in &old {
            assert_eq!(
                one.ask(&format!("append {key} 0 0 1\r\n1")),
                "NOT_STORED",
                "{layout}"
            );
            assert_eq!(other.ask(&format!("add {key} 0 0 1\r\n1")), "STORED", "{layout}");
            assert_eq!(
                one.ask(&format!("add {key} 0 0 1\r\n7")),
                "NOT_STORED",
                "{layout}"
            );
            assert_eq!(one.ask(&format!("incr {key} 1")), "2", "{layout}");
        }
        let fresh = keys("shop:fresh:", 20);
        store(&mut one, &fresh);
        assert_eq!(hits(&mut other, &fresh), fresh.len(), "{layout}");
        let mut binary = cluster.routers[1].client();
        binary.send(frame(BINARY_ADD, &[0; 8], b"shop:with a blank", b"v"));
        assert_eq!(read_frame(&mut binary).0, 0, "{layout}");

        cluster.finish(&untouched);
        assert_eq!(hits(&mut other, &fresh), fresh.len(), "{layout}");
        for key in &old {
            assert_eq!(other.get(key).as_deref(), Some(&b"2"[..]), "{layout}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_second_delete_removes_the_values_that_came_after_the_first() {
    each_cluster(|program, layout| {
        let (read, unread) = (keys("shop:read:", 20), keys("shop:unread:", 20));
        let cluster = Stalled::after_delete(program, layout, &read);
        store(&mut cluster.routers[1].client(), &[&read[..], &unread].concat());
        cluster.delete();
        for router in &cluster.routers {
            assert_eq!(hits(&mut router.client(), &read), 0, "{layout}");
        }
        cluster.finish(&unread);
    });
}
