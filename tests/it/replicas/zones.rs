//! Gets stay in the router's zone while it can answer them. A lost zone costs no write and no key.

use rustix::process::Signal;
use tests::{client::Client, eventually, fault::Fault, process::Program};

use super::{
    keys::{Keys, text},
    pool::{Plan, Pool, TIMEOUT},
    with_memcached,
};

/// One value is larger than all other traffic during a few gets.
const VALUE_BYTES: usize = 10_000;

#[derive(Clone, Copy, Debug)]
enum Read {
    Get,
    Multiget,
    MetaGet,
    Gets,
    MetaGetWithUnique,
}

impl Read {
    const ALL: [Self; 5] = [
        Self::Get,
        Self::Multiget,
        Self::MetaGet,
        Self::Gets,
        Self::MetaGetWithUnique,
    ];

    #[track_caller]
    fn assert_hits(self, client: &mut Client, keys: &Keys) {
        for name in &keys.names {
            let value = match self {
                Self::Multiget => return keys.assert_hits(client, "in a multiget"),
                Self::Get => client.get(name),
                Self::MetaGet => client.try_meta_get(name).expect("a reply").expect("no error"),
                Self::Gets => {
                    assert!(client.ask(&format!("gets {name}")).starts_with("VALUE"), "{name}");
                    let value = client.read_line();
                    client.expect("END\r\n");
                    Some(value.into_bytes())
                }
                Self::MetaGetWithUnique => {
                    assert!(
                        client.ask(&format!("mg {name} c f v")).starts_with("VA"),
                        "{name}"
                    );
                    Some(client.read_line().into_bytes())
                }
            };
            assert!(value.map(text) == Some(keys.value(name)), "{self:?} {name}");
        }
    }
}

fn large_keys(prefix: &str) -> Keys {
    Keys::new(prefix, 12).with_suffix(&"x".repeat(VALUE_BYTES))
}

/// Runs `action`, and returns how many values' worth of bytes the router exchanged in its zone, and with others.
fn values_moved(pool: &Pool, router: usize, action: impl FnOnce()) -> [f64; 2] {
    let names = [
        "router_pool_same_zone_bytes_total",
        "router_pool_cross_zone_bytes_total",
    ];
    let before = names.map(|name| pool.metric(router, name));
    action();
    [0, 1].map(|place| (pool.metric(router, names[place]) - before[place]) / VALUE_BYTES as f64)
}

fn reads_stay_in_the_zone(pool: &Pool) {
    let keys = large_keys("near");
    keys.store(&mut pool.client(0));
    for router in 0..pool.routers.len() {
        let near = pool.near(router).into_iter();
        let held: usize = near
            .map(|place| keys.count(&mut pool.servers[place].client()))
            .sum();
        assert_eq!(held, keys.names.len(), "each zone has one copy");
        let mut client = pool.client(router);
        for read in Read::ALL {
            // On a busy machine, some gets are late and go to another zone as well.
            eventually(TIMEOUT, "no value crosses zones", || {
                match values_moved(pool, router, || read.assert_hits(&mut client, &keys)) {
                    [same, cross] if same >= held as f64 && cross < 1.0 => Ok(()),
                    moved => Err(format!("{read:?} at router {router}: {moved:?}")),
                }
            });
        }
    }
}

fn a_local_miss_is_answered_and_repaired(pool: &Pool) {
    for (router, read) in (0..pool.routers.len()).cycle().zip(Read::ALL) {
        let keys = large_keys(&format!("evicted{read:?}"));
        let mut client = pool.client(router);
        keys.store(&mut client);
        for place in pool.near(router) {
            let mut server = pool.servers[place].client();
            keys.names
                .iter()
                .for_each(|name| drop(server.ask(&format!("delete {name}"))));
        }
        let [_, cross] = values_moved(pool, router, || read.assert_hits(&mut client, &keys));
        assert!(cross >= keys.names.len() as f64, "{read:?}: {cross}");
        // A get whose miss comes late repairs nothing, so the client keeps reading.
        eventually(TIMEOUT, "the zone has its copy again", || {
            read.assert_hits(&mut client, &keys);
            keys.have_replicas(pool, 3)
                .map_err(|error| format!("{read:?}: {error:.200}"))
        });
    }
}

fn popular_keys_return_to_zones_without_readers(pool: &Pool) {
    let keys = Keys::new("popular", 12);
    let mut client = pool.client(0);
    keys.store(&mut client);
    for place in pool.near(1).into_iter().chain(pool.near(2)) {
        let mut server = pool.servers[place].client();
        for name in &keys.names {
            server.ask(&format!("delete {name}"));
        }
    }
    eventually(TIMEOUT, "all zones have their copies again", || {
        (0..20).for_each(|_| Read::Multiget.assert_hits(&mut client, &keys));
        keys.have_replicas(pool, 3)
    });
}

/// The router would wait longer for the frozen servers than the test's client waits for a reply.
fn a_frozen_zone_is_passed_over(pool: &Pool) {
    let keys = Keys::new("frozen", 12);
    let mut client = pool.client(0);
    keys.store(&mut client);
    // The first `mg` on a connection to a server waits for that server.
    Read::MetaGet.assert_hits(&mut client, &keys);
    let near = Vec::from_iter(pool.near(0).into_iter().map(|place| &pool.servers[place].process));
    near.iter().for_each(|server| server.freeze());
    for read in [Read::MetaGet, Read::Get, Read::Multiget] {
        read.assert_hits(&mut client, &keys);
    }
    near.iter().for_each(|server| server.signal(Signal::CONT));
}

fn check_reads(program: Program) {
    let plan = Plan {
        server_timeout: "60s",
        has_coordinator: false,
        ..Plan::three_zones(program)
    };
    let pool = plan.start();
    reads_stay_in_the_zone(&pool);
    a_local_miss_is_answered_and_repaired(&pool);
    popular_keys_return_to_zones_without_readers(&pool);
    a_frozen_zone_is_passed_over(&pool);
}

#[test]
#[ignore = "slow"]
fn gets_leave_their_zone_only_if_its_nodes_miss_or_are_frozen() {
    check_reads(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn gets_leave_their_zone_only_if_its_memcached_miss_or_are_frozen() {
    with_memcached(check_reads);
}

/// Cuts off the servers of the second router's zone. One of them keeps its items, and the other restarts.
fn lose_a_zone(program: Program) {
    let plan = Plan {
        routers: 2,
        has_links: true,
        ..Plan::three_zones(program)
    };
    let mut pool = plan.start();
    let [idle, changed, deleted, added] =
        ["idle", "changed", "deleted", "added"].map(|name| Keys::new(name, 30));
    let mut clients = [pool.client(0), pool.client(1)];
    for keys in [&idle, &changed, &deleted] {
        keys.store(&mut clients[0]);
    }
    let lost = pool.near(1);
    lost.iter()
        .for_each(|place| pool.servers[*place].fault(Fault::Cut));
    let changed = changed.with_suffix("/new");
    changed.store(&mut clients[0]);
    added.store(&mut clients[1]);
    let deletes: String = deleted
        .names
        .iter()
        .map(|name| format!("delete {name}\r\n"))
        .collect();
    clients[0].exchange(deletes, "DELETED\r\n".repeat(deleted.names.len()));
    let mut check = |when: &str| {
        for client in &mut clients {
            changed.assert_hits(client, when);
            deleted.assert_misses(client, when);
        }
    };
    check("without the zone");
    pool.await_loss();
    pool.servers[lost[0]].restart();
    lost.iter()
        .for_each(|place| pool.servers[*place].fault(Fault::None));
    check("as the zone returns");
    for keys in [&idle, &added, &changed] {
        keys.await_replicas(&pool, 3);
    }
    pool.await_steady(3);
    assert_eq!(deleted.have_replicas(&pool, 0), Ok(()));
    check("with the zone");
}

#[test]
#[ignore = "slow"]
fn writes_succeed_without_a_zone_and_its_nodes_catch_up() {
    lose_a_zone(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn writes_succeed_without_a_zone_and_its_memcached_catch_up() {
    with_memcached(lose_a_zone);
}
