//! Tests that `resize` and `hearth add` count the peak memory of a migration.

use serde_json::Value;
use tests::client::Client;
use tests::cluster::server_list;
use tests::process::{Process, Program, run_to_end};

use crate::operator::hearth;

#[test]
#[ignore = "slow"]
fn full_servers_that_exchange_keys_evict_no_more_than_was_announced() {
    for (hash, evicts) in [("modulo", true), ("rendezvous", false)] {
        let servers = Vec::from_iter((0..5).map(|_| Process::start(Program::CacheNode, &["-m", "4"])));
        let router = Process::start(
            Program::Router,
            &["--sharded", &server_list(&servers[..4]), "--hash", hash],
        );
        tests::settle(&router);
        let mut client = Client::connect(router.addr());
        (0..4_500).for_each(|number| client.set(&format!("page:{number:011}"), [b'v'; 4_000]));
        let items = || -> u64 {
            servers
                .iter()
                .map(|server| Client::connect(server.addr()).stat("curr_items"))
                .sum()
        };
        let before = items();

        let line = format!(
            "resize --from 4 --to 5 --items {before} --rate 500 --hit-rate 85% -m 4 --evictions 75 --hash {hash} --no-run --json"
        );
        let (_, json, _) = run_to_end(Program::Loadtest, &Vec::from_iter(line.split(' ')));
        let answer: Value = serde_json::from_str(&json).expect("JSON");
        let limit = answer["calculated"]["items_evicted"].as_f64().expect("a share");
        let (code, said) = hearth(&router, &format!("add {}", servers[4].addr()));
        assert_eq!(code, 0, "{said}");
        for fact in ["NOT have room", "4 servers need up to", "evicted"] {
            assert_eq!(said.contains(fact), evicts, "{hash}, {fact}: {said}");
        }
        let keys = Vec::from_iter((0..4_500).map(|number| format!("page:{number:011}")));
        let after = keys.iter().filter(|key| client.get(key).is_some()).count();
        let lost = 1.0 - after as f64 / before as f64;
        assert!(
            lost <= limit + 0.02 && (lost > 0.1) == evicts,
            "{hash}: {lost}, limit {limit}"
        );
    }
}
