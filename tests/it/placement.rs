//! Keys that clients have placed stay where they are, and `--verify-placement` says whether they will.

use tests::{
    client::Client,
    cluster::{Cluster, Layout, server_list},
    fleet::{Agreement, Fleet, Plan},
    process::{Process, Program, run_to_end},
};

use crate::operator::hearth;

fn keys(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("wiki:{number}|#|v")))
}

fn store(router: &Process, keys: &[String]) {
    let mut client = Client::connect(router.addr());
    keys.iter().for_each(|key| client.set(key, "v"));
}

/// Whether `--verify-placement` succeeds, and what it says.
fn verify(servers: &[Process], hash: &str, keys: &[String]) -> (bool, String) {
    let servers = server_list(servers);
    let mut args = vec!["--sharded", &servers, "--verify-placement", hash];
    args.extend(keys.iter().map(String::as_str));
    let (code, said, complaint) = run_to_end(Program::Router, &args);
    (code == Some(0), said + &complaint)
}

#[test]
fn listed_keys_show_a_wrong_hash_whatever_key_is_named() {
    let cluster = Cluster::routed(
        Layout::Sharded,
        Program::CacheNode,
        2,
        &["--hash", "dalli+whole-key"],
    );
    store(cluster.router(), &keys(100));
    let (is_right, said) = verify(&cluster.servers, "dalli+whole-key", &[]);
    assert!(
        is_right && said.contains("100 of 100 keys. That is enough"),
        "{said}"
    );
    let (is_right, said) = verify(&cluster.servers, "dalli", &[]);
    assert!(!is_right && said.contains("dalli+whole-key"), "{said}");
    for key in keys(4) {
        let (is_right, said) = verify(&cluster.servers, "mediawiki", &[key]);
        assert!(!is_right, "{said}");
    }
    let (is_right, said) = verify(&cluster.servers, "dalli", &["never-stored".to_owned()]);
    assert!(!is_right && said.contains("no server has"), "{said}");
}

#[test]
#[ignore = "needs memcached"]
fn without_key_lists_few_keys_do_not_exclude_chance() {
    if crate::lacks("memcached") {
        return;
    }
    let servers = [(); 2].map(|()| Process::start(Program::Memcached, &["-X", "-t", "1"]));
    let router = Process::start(
        Program::Router,
        &["--sharded", &server_list(&servers), "--hash", "mediawiki"],
    );
    store(&router, &keys(20));
    for (named, is_right, fact) in [
        (0, false, "no key to check"),
        (1, true, "at least 20 keys"),
        (19, true, "NOT enough"),
        (20, true, "That is enough"),
    ] {
        let found = verify(&servers, "mediawiki", &keys(named));
        assert!(
            found.0 == is_right && found.1.contains(fact),
            "{named}: {found:?}"
        );
    }
}

#[test]
fn whole_keys_stay_whole_over_a_change_of_servers() {
    for (routers, agreement) in [(1, Agreement::None), (2, Agreement::First)] {
        let args = ["--hash", "ketama+whole-key"];
        let plan = Plan {
            layout: Layout::Sharded,
            server: Program::CacheNode,
            server_args: Vec::new(),
            servers: 3,
            routers,
            agreement,
            args: args.map(str::to_owned).into(),
        };
        let fleet = Fleet::start(plan, &[0, 1]);
        crate::operator::is_well(&fleet);
        let routers = Vec::from_iter(fleet.running());
        let keys = Vec::from_iter((0..100).map(|number| format!("same|#|{number}")));
        store(routers[0], &keys);
        let (code, said) = hearth(routers[0], &format!("add {}", fleet.listed(&[2])[0]));
        assert_eq!(code, 0, "{said}");
        for router in routers {
            let mut client = Client::connect(router.addr());
            assert!(keys.iter().all(|key| client.get(key).is_some()));
        }
        let mut new = Client::behind_router(fleet.server(2).addr());
        let moved = keys.iter().filter(|key| new.get(key).is_some()).count();
        assert!((5..80).contains(&moved), "{moved}");
    }
}
