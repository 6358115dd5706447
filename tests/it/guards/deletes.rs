//! A delete removes the keys that were asked for, all of them and no others.

use std::time::Duration;

use serde_json::Value;
use tests::{
    client::Client,
    eventually,
    fault::{Fault, FaultProxy},
    process::{Process, Program},
    scrape,
};

use super::{Router, hits, keys, node, store};

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs memcached"]
fn with_own_keys_a_server_without_key_lists_is_never_emptied() {
    if !super::available(Program::Memcached) {
        return;
    }
    let server = Process::start(Program::Memcached, &["-X", "-t", "1"]);
    let router = Router::before(server.addr(), &["--own-keys", "shop:"]);
    let mut direct = Client::connect(server.addr());
    let others = keys("billing:", 50);
    let own = keys("shop:", 50);
    store(&mut direct, &others);
    store(&mut router.client(), &own);
    let (code, said) = router.hearth("delete --prefix shop: --yes");
    assert!(code == 1 && said.contains("stay misses"), "{code}: {said}");
    eventually(TIMEOUT, "the status has the cure", || {
        match router.hearth("status") {
            (1, said) if said.contains("/invalidations/discard") => Ok(()),
            (_, said) => Err(said),
        }
    });
    assert_eq!(
        (hits(&mut router.client(), &own), hits(&mut direct, &others)),
        (0, 50)
    );
    assert_eq!(direct.stat("cmd_flush"), 0);
}

#[test]
fn with_own_keys_flush_all_deletes_only_those_keys() {
    let server = node();
    let router = Router::before(server.addr(), &["--own-keys", "shop:,cart:"]);
    let mut direct = Client::connect(server.addr());
    let mut client = router.client();
    let others = keys("billing:", 50);
    let own = [keys("shop:", 50), keys("cart:", 50)].concat();
    store(&mut direct, &others);
    store(&mut client, &own);
    assert!(client.ask("flush_all 5").starts_with("SERVER_ERROR"));
    assert_eq!(client.ask("flush_all"), "OK");
    assert_eq!(hits(&mut client, &own), 0);
    eventually(TIMEOUT, "the server has deleted them", || {
        match hits(&mut direct, &own) {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        }
    });
    assert_eq!((hits(&mut direct, &others), direct.stat("cmd_flush")), (50, 0));
}

#[test]
fn with_own_keys_flush_all_covers_a_write_that_is_still_on_its_way() {
    let server = node();
    let slow = tests::relay::relay(server.addr(), |_, text| {
        if text.contains("set shop:late") {
            std::thread::park_timeout(Duration::from_millis(400));
        }
        true
    });
    let router = Router::before(slow, &["--own-keys", "shop:", "--server-timeout", "10s"]);
    router.client().exchange(
        "set shop:late 0 0 1\r\nx\r\nflush_all\r\nget shop:late\r\n",
        "STORED\r\nOK\r\nEND\r\n",
    );
}

#[test]
#[ignore = "slow"]
fn too_many_prefixes_are_refused_and_empty_no_server() {
    let server = node();
    let proxy = FaultProxy::start(server.addr());
    let router = Router::before(proxy.addr(), &[]);
    let kept = keys("user:", 50);
    store(&mut router.client(), &kept);
    proxy.set(Fault::Cut);
    let delete = |number: usize| {
        let body = format!(r#"{{"prefix": "{number:0200}"}}"#);
        scrape::post(router.process.admin(), "/keys/delete", &body)
    };
    let refusal = (0..200).map(delete).find(|(status, _)| *status != 200);
    assert!(
        refusal
            .as_ref()
            .is_some_and(|(_, why)| why.contains("nothing was deleted")),
        "{refusal:?}"
    );
    proxy.set(Fault::None);
    eventually(TIMEOUT, "the other keys are there", || {
        match hits(&mut router.client(), &kept) {
            50 => Ok(()),
            found => Err(format!("{found} hits")),
        }
    });
    assert_eq!(Client::connect(server.addr()).stat("cmd_flush"), 0);
}

#[test]
fn yes_skips_the_question_and_not_the_warnings() {
    let server = node();
    let router = Router::before(server.addr(), &[]);
    router.client().set("shop:1", "v");
    let (code, said) = router.hearth("delete --prefix Shop: --yes");
    assert!(
        code == 0 && said.contains("Warning: No key has this prefix"),
        "{said}"
    );
}

#[test]
fn a_key_of_hearth_top_can_be_pasted() {
    let server = node();
    let router = Router::before(server.addr(), &[]);
    let mut client = router.client();
    for key in ["café:menu".as_bytes(), br"App\Models\x41:1", b"bytes\xff\x01:*"] {
        let get = [b"get ", key, b"\r\n"].concat();
        client.exchange([b"set ", key, b" 0 0 1\r\nv\r\n"].concat(), "STORED\r\n");
        let shown = eventually(TIMEOUT, "the key is popular", || {
            client.exchange(
                get.repeat(500),
                [b"VALUE ", key, b" 0 1\r\nv\r\nEND\r\n"].concat().repeat(500),
            );
            let said = router.hearth("top --once").1;
            let found = said
                .split(' ')
                .find(|word| word.as_bytes().starts_with(&key[..3]) && !word.ends_with(':'));
            found.map(str::to_owned).ok_or(said)
        });
        assert!(
            router.hearth(&format!("key {shown}")).1.contains(" hit "),
            "{shown}"
        );
        assert_eq!(router.hearth(&format!("delete --prefix {shown} --yes")).0, 0);
        client.exchange(&get, "END\r\n");
    }
    let top: Value = serde_json::from_str(&scrape::get(router.process.admin(), "/cluster").1).expect("JSON");
    assert!(top["traffic"]["keys"].to_string().contains("café:menu"), "{top}");
}

#[test]
#[ignore = "needs memcached"]
fn a_prefix_delete_waits_for_the_items_that_memcached_is_sending() {
    if !super::available(Program::Memcached) {
        return;
    }
    let server = Process::start(Program::Memcached, &["-m", "256", "-t", "1"]);
    let router = Router::before(server.addr(), &[]);
    let mut direct = Client::connect(server.addr());
    let pages = keys("shop:", 4);
    for key in &pages {
        router.client().set(key, vec![b'x'; 500_000]);
    }
    // The reply is larger than the buffers of any socket, and each of its keys is also near its end.
    let mut slow = Client::connect(server.addr());
    assert!(
        slow.ask(&format!("get {}", vec![pages.join(" "); 50].join(" ")))
            .starts_with("VALUE")
    );
    let (status, said) = scrape::post(router.process.admin(), "/keys/delete", r#"{"prefix": "shop:"}"#);
    assert_eq!(status, 200, "{said}");
    eventually(TIMEOUT, "the router names the client", || {
        match router.process.stderr() {
            log if log.contains("slow to read") => Ok(()),
            log => Err(log),
        }
    });
    assert_eq!(hits(&mut router.client(), &pages), 0);
    drop(slow);
    eventually(TIMEOUT, "the items are deleted", || {
        match hits(&mut direct, &pages) {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        }
    });
}

#[test]
#[ignore = "needs memcached"]
fn items_that_memcached_has_just_served_are_deleted_and_copied_too() {
    if !super::available(Program::Memcached) {
        return;
    }
    let servers = [(); 2].map(|()| Process::start(Program::Memcached, &["-t", "1"]));
    let [deleting, copying] = [0, 1].map(|index: usize| Router::before(servers[index].addr(), &[]));
    let successor = node();
    let pages = keys("shop:", 200);
    for router in [&deleting, &copying] {
        store(&mut router.client(), &pages);
        assert_eq!(hits(&mut router.client(), &pages), 200);
    }
    // The thread that moves items after their second read sleeps longer and longer while it has no work.
    tests::clock::pause(Duration::from_secs(8));
    assert_eq!(hits(&mut deleting.client(), &pages), 200);
    let (status, said) = scrape::post(deleting.process.admin(), "/keys/delete", r#"{"prefix": "shop:"}"#);
    assert_eq!(status, 200, "{said}");
    assert_eq!(hits(&mut copying.client(), &pages), 200);
    let (code, said) = copying.hearth(&format!("replace a={} --yes", successor.addr()));
    assert_eq!(code, 0, "{said}");
    let copied = hits(&mut Client::connect(successor.addr()), &pages);
    assert!(copied >= 180, "{copied} of 200 are copied");
    // A read here would hide the items from the list again.
    eventually(TIMEOUT, "the items are deleted", || {
        let deletes = Client::connect(servers[0].addr()).stat("delete_hits");
        (deletes >= 200).then_some(()).ok_or(format!("{deletes} deletes"))
    });
}
