//! The commands that the router sends by itself work on memcached 1.6.10 to 1.6.17.

use std::time::Duration;

use tests::{
    client::Client,
    eventually,
    old_memcached::{OldMemcached, Release},
    process::Program,
    scrape,
};

use super::{Router, available, hits, keys, node, store};

const TIMEOUT: Duration = Duration::from_secs(60);

fn each_release(check: impl Fn(Release) + Sync) {
    if available(Program::Memcached) {
        std::thread::scope(|scope| {
            scope.spawn(|| check(Release::NoBareGet));
            check(Release::NoConditionalDelete);
        });
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_delete_by_prefix_and_a_flush_of_own_keys_end() {
    each_release(|release| {
        let server = OldMemcached::start(release);
        let router = Router::before(server.addr(), &["--own-keys", "shop:"]);
        let mut client = router.client();
        let old = keys("shop:", 40);
        for is_flush in [false, true] {
            store(&mut client, &old);
            assert_eq!(hits(&mut client, &old), old.len(), "{release:?}");
            if is_flush {
                assert_eq!(client.ask("flush_all"), "OK");
            } else {
                let (status, body) =
                    scrape::post(router.process.admin(), "/keys/delete", r#"{"prefix": "shop:"}"#);
                assert_eq!(status, 200, "{body}");
            }
            eventually(TIMEOUT, "the delete ends", || {
                assert_eq!(hits(&mut client, &old[..5]), 0, "{release:?}");
                let metrics = scrape::metrics(router.process.admin());
                let pending = scrape::sum(&metrics, "router_invalidations_pending", &[]);
                let left = hits(&mut Client::connect(server.addr()), &old);
                (pending == 0.0 && left == 0)
                    .then_some(())
                    .ok_or(format!("{release:?}: {left} are left"))
            });
        }
        assert_eq!(client.ask("add shop:1 0 0 1\r\nv"), "STORED");
    });
}

#[test]
#[ignore = "needs memcached"]
fn an_empty_server_without_key_lists_is_replaced_without_a_wait() {
    each_release(|release| {
        let old = OldMemcached::start_with(release, &["-X"]);
        let new = node();
        let router = Router::before(old.addr(), &["--coordinator", "own"]);
        eventually(TIMEOUT, "the router is well", || match router.hearth("status") {
            (0, _) => Ok(()),
            (_, said) => Err(said),
        });
        // The routers write this item by themselves, after a while.
        Client::connect(old.addr()).set("hearth.routers", "");
        let (code, said) = router.hearth(&format!("replace a={} --yes --within 10m", new.addr()));
        assert_eq!(code, 0, "{release:?}: {said}");
        assert!(!said.contains("waiting for reads"), "{release:?}: {said}");
    });
}

#[test]
#[ignore = "needs memcached"]
fn a_gat_of_many_keys_is_answered() {
    each_release(|release| {
        let server = OldMemcached::start(release);
        let router = Router::before(server.addr(), &[]);
        let mut client = router.client();
        let all = keys(&"k".repeat(100), 15);
        store(&mut client, &all);
        let values = String::from_iter(all.iter().map(|key| format!("VALUE {key} 0 1\r\nv\r\n")));
        client.exchange(format!("gat 100 {}\r\n", all.join(" ")), values + "END\r\n");
    });
}

#[test]
#[ignore = "needs memcached"]
fn a_stale_item_keeps_its_right_to_a_refill() {
    each_release(|release| {
        let old = OldMemcached::start(release);
        let new = node();
        let router = Router::before(old.addr(), &[]);
        let mut client = router.client();
        let all = keys("page:", 30);
        store(&mut client, &all);
        for key in &all {
            let unique = client.ask(&format!("mg {key} c")).replace("HD c", "C");
            assert_eq!(client.ask(&format!("md {key} I C1234567")), "EX", "{release:?}");
            assert_eq!(client.ask(&format!("md {key} I {unique}")), "HD", "{release:?}");
        }
        // The copy reads each item, and so takes the right to refill it.
        let (code, said) = router.hearth(&format!("replace a={} --yes", new.addr()));
        assert_eq!(code, 0, "{said}");
        let mut direct = Client::connect(old.addr());
        for key in &all {
            let reply = direct.ask(&format!("mg {key} s"));
            assert!(reply == "EN" || reply.ends_with('W'), "{release:?}: {reply}");
        }
    });
}
