//! A change of servers keeps what was stored, and succeeds only when it is done.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use serde_json::Value;
use tests::{cluster::server_list, scrape};

use super::{Router, hits, keys, node, store};

#[test]
#[ignore = "slow"]
fn a_copy_that_a_limit_ends_is_a_failure_that_counts_the_items() {
    let servers = [node(), node()];
    let list = format!("a={},b={}", servers[0].addr(), servers[1].addr());
    let router = Router::start(&[
        "--sharded",
        &list,
        "--migration-rate",
        "100",
        "--migration-timeout",
        "2s",
    ]);
    store(&mut router.client(), &keys("k", 20_000));
    let (code, said) = router.hearth("remove b --yes");
    assert!(
        code == 1 && said.contains("items were left") && !said.contains("switch off"),
        "{code}: {said}"
    );
    // The failure belongs to that change alone.
    assert_eq!(router.hearth("wait").0, 0);
    assert_eq!(router.hearth(&format!("add a={} --yes", servers[0].addr())).0, 0);
}

#[test]
#[ignore = "slow"]
fn a_set_that_was_answered_stored_is_kept_through_changes() {
    let servers = [node(), node()];
    let spare = node();
    let router = Router::start(&["--sharded", &server_list(&servers)]);
    let is_over = AtomicBool::new(false);
    let codes = thread::scope(|scope| {
        for user in 0..4 {
            let mut client = router.client();
            let is_over = &is_over;
            scope.spawn(move || {
                for page in (0_u32..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    let key = format!("session:{user}:{}", page % 10);
                    let value = page.to_string();
                    if client.try_set(&key, 0, value.as_bytes()).expect("a reply") == "STORED" {
                        assert_eq!(client.get(&key), Some(value.into_bytes()), "{key}");
                    }
                }
            });
        }
        let commands = [
            format!("add c={} --yes", spare.addr()),
            "remove c --yes".to_owned(),
        ];
        let codes = Vec::from_iter(
            commands
                .iter()
                .cycle()
                .take(4)
                .map(|words| router.hearth(words).0),
        );
        is_over.store(true, Ordering::Relaxed);
        codes
    });
    assert_eq!(codes, [0; 4]);
}

#[test]
fn adding_a_listed_server_applies_its_weight_and_its_zone() {
    let servers = [node(), node()];
    let (a, b) = (servers[0].addr(), servers[1].addr());
    let router = Router::start(&["--sharded", &format!("a={a},b={b}")]);
    let all = keys("k", 500);
    store(&mut router.client(), &all);
    let (code, said) = router.hearth(&format!("add b={b}@west --weight 3 --yes"));
    assert_eq!(code, 0, "{said}");
    let topology: Value =
        serde_json::from_str(&scrape::get(router.process.admin(), "/topology").1).expect("JSON");
    let server = &topology["pools"][0]["servers"][1];
    assert!(server["weight"] == 3.0 && server["zone"] == "west", "{server}");
    assert_eq!(hits(&mut router.client(), &all), all.len());
}

#[test]
fn a_refused_list_is_no_broken_file() {
    let server = node();
    let router = Router::before(server.addr(), &[]);
    let (status, body) = scrape::post(
        router.process.admin(),
        "/topology",
        r#"{"servers": ["a=127.0.0.1:112110"]}"#,
    );
    assert!(status == 400 && body.contains(r#""code": "invalid""#), "{body}");
    assert_eq!(
        scrape::sum(
            &scrape::metrics(router.process.admin()),
            "router_config_rejected",
            &[]
        ),
        0.0
    );
    let (code, said) = router.hearth("status");
    assert!(
        code == 0 && said.contains("LATENCY") && said.contains("EVICTED"),
        "{said}"
    );
}
