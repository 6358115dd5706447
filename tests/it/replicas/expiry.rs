//! All replicas of an item expire together, although `cache-node` shortens each time to live at random.

use tests::{client::Client, clock::unix_seconds, eventually, process::Program};

use super::{
    keys::{Keys, cas_unique},
    pool::{Layout, Plan, Pool, TIMEOUT},
    with_memcached,
};

/// The node's jitter takes up to 200,000 s off this time to live.
const TTL_SECONDS: i64 = 2_000_000;
/// The servers are asked one after another, on a busy machine.
const TOLERANCE_SECONDS: i64 = 60;

/// Requests that end with an item, and the number of lines in their last reply.
const STORIES: [(&[&str], usize); 10] = [
    (&["set KEY 0 TTL 1\r\n1"], 1),
    (&["add KEY 0 TTL 1\r\n1"], 1),
    (&["ms KEY 1 TTTL\r\n1"], 1),
    (&["ma KEY NTTL J1"], 1),
    (&["set KEY 0 0 1\r\n1", "replace KEY 0 TTL 1\r\n1"], 1),
    (&["set KEY 0 0 1\r\n1", "cas KEY 0 TTL 1 UNIQUE\r\n1"], 1),
    (&["set KEY 0 0 1\r\n1", "touch KEY TTL"], 1),
    (&["set KEY 0 0 1\r\n1", "gat TTL KEY"], 3),
    (&["set KEY 0 TTL 1\r\n1", "append KEY 0 0 1\r\n1"], 1),
    (&["set KEY 0 TTL 1\r\n1", "incr KEY 1"], 1),
];

fn play(client: &mut Client, key: &str, (requests, lines): (&[&str], usize)) {
    for request in requests {
        let mut request = request
            .replace("KEY", key)
            .replace("TTL", &TTL_SECONDS.to_string());
        if request.contains("UNIQUE") {
            request = request.replace("UNIQUE", &cas_unique(client, key));
        }
        client.ask(&request);
    }
    (1..lines).for_each(|_| drop(client.read_line()));
}

/// Checks that all servers agree on the time to live of each key, and returns the shortest one.
#[track_caller]
fn assert_equal_ttls(pool: &Pool, keys: &Keys, what: &[&str]) -> i64 {
    let mut servers = Vec::from_iter(pool.servers.iter().map(|server| server.client()));
    let mut shortest = i64::MAX;
    for key in &keys.names {
        let ttl = |server: &mut Client| {
            let reply = server.ask(&format!("mg {key} t"));
            let ttl = reply.strip_prefix("HD t").and_then(|ttl| ttl.parse::<i64>().ok());
            ttl.unwrap_or_else(|| panic!("{what:?}: {reply}"))
        };
        let ttls = Vec::from_iter(servers.iter_mut().map(ttl));
        let is_near = |ttl: &i64| *ttl > TTL_SECONDS / 2 && (ttl - ttls[0]).abs() <= TOLERANCE_SECONDS;
        assert!(ttls.iter().all(is_near), "{what:?}: {ttls:?}");
        shortest = shortest.min(ttls[0]);
    }
    shortest
}

#[test]
fn all_replicas_have_the_same_time_to_live_also_after_a_refill() {
    let mut pool = Plan::new(Program::CacheNode, Layout::Replicas(3), 3).start();
    let mut client = pool.client(0);
    let all = Vec::from_iter((0..STORIES.len()).map(|story| Keys::new(&format!("story{story}"), 10)));
    for (keys, story) in all.iter().zip(STORIES) {
        keys.names.iter().for_each(|key| play(&mut client, key, story));
        assert_equal_ttls(&pool, keys, story.0);
    }
    let shortest = assert_equal_ttls(&pool, &all[0], STORIES[0].0);
    assert!(
        shortest < TTL_SECONDS - 10 * TOLERANCE_SECONDS,
        "the jitter is lost"
    );
    pool.servers[0].process.kill();
    pool.await_loss();
    pool.servers[0].restart();
    pool.await_steady(3);
    for (keys, story) in all.iter().zip(STORIES) {
        assert_equal_ttls(&pool, keys, story.0);
    }
}

#[test]
fn all_replicas_share_the_jitter_of_a_unix_time_also_after_a_repair() {
    let plan = Plan {
        server_args: &["--ttl-jitter-absolute"],
        ..Plan::new(Program::CacheNode, Layout::Replicas(3), 3)
    };
    let pool = plan.start();
    let (mut client, mut first) = (pool.client(0), pool.servers[0].client());
    // The second time to live is too long for a relative exptime.
    for seconds in [TTL_SECONDS, 10 * TTL_SECONDS] {
        let keys = Keys::new(&format!("for{seconds}"), 20);
        let end = unix_seconds().cast_signed() + seconds;
        for key in &keys.names {
            assert_eq!(client.ask(&format!("set {key} 0 {end} 1\r\n1")), "STORED");
        }
        let shortest = assert_equal_ttls(&pool, &keys, &["set"]);
        assert!(shortest < seconds - 10 * TOLERANCE_SECONDS, "no jitter");
        for key in &keys.names {
            first.ask(&format!("delete {key}"));
            client.ask(&format!("incr {key} 1"));
            eventually(TIMEOUT, "the copy is back", || {
                match first.ask(&format!("mg {key} s")) {
                    reply if reply == "HD s1" => Ok(()),
                    reply => Err(format!("{reply}, {:?}", client.get(key))),
                }
            });
        }
        assert_equal_ttls(&pool, &keys, &["repair"]);
    }
}

/// The replicas are evicted in turn, so that the gets keep repairing them. No repair may prolong the item's life.
fn a_hot_key_expires(program: Program) {
    let pool = Plan::new(program, Layout::Replicas(3), 3).start();
    let mut servers = Vec::from_iter(pool.servers.iter().map(|server| server.client()));
    let mut client = pool.client(0);
    let mut evictions = 0;
    assert_eq!(client.ask("set hot 0 4 1\r\nx"), "STORED");
    eventually(TIMEOUT, "the key expires", || {
        if servers.iter_mut().all(|server| server.ask("mg hot s") == "HD s1") {
            servers[evictions % 3].ask("delete hot");
            evictions += 1;
        }
        match (0..10).filter_map(|_| client.get("hot")).count() {
            0 => Ok(()),
            _ => Err(format!("it is a hit after {evictions} evictions")),
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_hot_key_expires_on_nodes_although_gets_repair_it() {
    a_hot_key_expires(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn a_hot_key_expires_on_memcached_although_gets_repair_it() {
    with_memcached(a_hot_key_expires);
}
