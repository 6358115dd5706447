//! A key that is in use is in use on all its replicas, so full servers evict none of them.

use tests::{
    client::Client,
    eventually,
    fault::Fault,
    process::{Process, Program},
};

use super::{
    pool::{Layout, Plan, Pool, Server, TIMEOUT},
    with_memcached,
};

const VALUE: [u8; 3000] = [b'v'; 3000];

/// Two small servers that both own each key.
fn pair(program: Program) -> Pool {
    Plan {
        server_args: &["-m", "8"],
        ..Plan::new(program, Layout::Replicas(2), 2)
    }
    .start()
}

/// Stores items that nobody reads on each server, until it has evicted a thousand more.
fn crawl(pool: &Pool, name: &str) {
    for server in &pool.servers {
        let mut client = server.client();
        let until = client.stat("evictions") + 1000;
        for batch in 0.. {
            (0..100).for_each(|number| client.set(&format!("{name}:{batch}:{number}"), VALUE));
            if client.stat("evictions") >= until {
                break;
            }
        }
    }
}

fn store_sessions(client: &mut Client, group: usize) -> Vec<String> {
    let sessions = Vec::from_iter((0..20).map(|number| format!("session:{group}:{number}")));
    sessions.iter().for_each(|key| client.set(key, VALUE));
    sessions
}

/// Whether the server has all `keys`, and each was read there. This is no read.
fn has_read(server: &Server, keys: &[String]) -> bool {
    let mut client = server.client();
    keys.iter()
        .all(|key| client.ask(&format!("mg {key} h u")) == "HD h1")
}

fn await_read(server: &Server, keys: &[String]) {
    eventually(TIMEOUT, "the copies are protected", || {
        match has_read(server, keys) {
            true => Ok(()),
            false => Err("not all were read".to_owned()),
        }
    });
}

/// Stores groups of sessions and passes them to `visit`, until all replicas of one group have been read. The router needs a
/// moment to see that the servers are full.
fn protected_sessions(
    pool: &Pool,
    mut client: Client,
    mut visit: impl FnMut(&mut Client, &str),
) -> Vec<String> {
    let mut groups = Vec::new();
    eventually(TIMEOUT, "all replicas of a group of sessions are read", || {
        let sessions = store_sessions(&mut client, groups.len());
        sessions.iter().for_each(|key| visit(&mut client, key));
        groups.push(sessions);
        let mut latest = groups.iter().rev().take(50);
        let found = latest.find(|group| pool.servers.iter().all(|server| has_read(server, group)));
        found
            .cloned()
            .ok_or_else(|| format!("none of {} groups", groups.len()))
    })
}

#[test]
#[ignore = "needs memcached"]
fn one_hit_on_a_full_pool_reaches_all_replicas() {
    let check = |program| {
        let pool = pair(program);
        crawl(&pool, "page");
        protected_sessions(&pool, pool.client(0), |client, key| drop(client.get(key)));
    };
    check(Program::CacheNode);
    with_memcached(check);
}

#[test]
#[ignore = "slow"]
fn a_router_without_an_admin_address_protects_the_replicas_too() {
    let pool = pair(Program::CacheNode);
    crawl(&pool, "page");
    let servers = Vec::from_iter(pool.servers.iter().map(Server::listed)).join(",");
    let args = [
        "-l",
        "127.0.0.1",
        "-p",
        "0",
        "--sharded",
        &servers,
        "--copies",
        "2",
    ];
    let router = Process::try_start(Program::Router, &args).unwrap();
    protected_sessions(&pool, Client::connect(router.addr()), |client, key| {
        drop(client.get(key))
    });
}

#[test]
#[ignore = "slow"]
fn a_hit_on_a_full_pool_repairs_an_evicted_replica() {
    let pool = pair(Program::CacheNode);
    crawl(&pool, "page");
    let mut second = pool.servers[1].client();
    protected_sessions(&pool, pool.client(0), |client, key| {
        second.ask(&format!("delete {key}"));
        client.get(key);
    });
}

#[test]
#[ignore = "slow"]
fn a_refilled_server_keeps_the_sessions_that_are_saved_after_each_read() {
    let mut pool = pair(Program::CacheNode);
    let mut client = pool.client(0);
    let sessions = store_sessions(&mut client, 0);
    for key in &sessions {
        assert!(pool.servers[0].client().get(key).is_some());
        client.set(key, VALUE);
    }
    pool.servers[1].restart();
    await_read(&pool.servers[1], &sessions);
    pool.await_steady(2);
    crawl(&pool, "page");
    for server in &pool.servers {
        let mut client = server.client();
        assert!(
            sessions.iter().all(|key| client.get(key).is_some()),
            "{}",
            server.name
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_server_that_has_missed_the_saves_of_sessions_gets_them_back_as_in_use() {
    let pool = Plan {
        has_links: true,
        ..Plan::new(Program::CacheNode, Layout::Replicas(2), 2)
    }
    .start();
    let mut client = pool.client(0);
    let sessions = store_sessions(&mut client, 0);
    pool.servers[1].fault(Fault::Cut);
    for key in &sessions {
        assert!(pool.servers[0].client().get(key).is_some());
        eventually(TIMEOUT, "the session is saved", || {
            match client.try_set(key, 0, &VALUE) {
                Ok(reply) if reply == "STORED" => Ok(()),
                reply => Err(format!("{reply:?}")),
            }
        });
    }
    pool.servers[1].fault(Fault::None);
    await_read(&pool.servers[1], &sessions);
}
