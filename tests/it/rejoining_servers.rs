//! No stale values appear when a server leaves a pool and returns, or when a server is added and removed
//! again.

use std::{collections::BTreeSet, time::Duration};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::{Cluster, Layout},
    eventually, files,
    process::{DEFAULT_TIMEOUTS, Process, Program},
    scrape,
};

/// A long timeout, because a resize may have to wait for requests from before the previous resize.
const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const KEYS: usize = 600;

/// How the router gets its new server list: by `POST /topology` or from the configuration file.
#[derive(Clone, Copy, Debug)]
enum By {
    Post,
    File,
}

struct Pool {
    servers: Vec<Process>,
    router: Process,
    by: By,
    directory: TempDir,
}

impl Pool {
    /// Starts `count` servers and a router that uses the first three.
    fn start(program: Program, count: usize, by: By) -> Self {
        let servers: Vec<Process> = (0..count)
            .map(|_| Process::start(program, &["-m", "64", "-t", "1"]))
            .collect();
        let directory = TempDir::new().expect("a scratch folder");
        let config = config(&list(&servers, &[0, 1, 2]));
        let args = [&DEFAULT_TIMEOUTS[..], &["--config-poll", "50ms", "-t", "2"]].concat();
        let router = Process::start_router(directory.path(), &config, &args);
        Self {
            servers,
            router,
            by,
            directory,
        }
    }

    /// Changes the pool to these servers, and returns once the router uses them.
    #[track_caller]
    fn change(&self, to: &[usize]) {
        let list = list(&self.servers, to);
        match self.by {
            By::Post => {
                // Force the change, so that it applies even if many servers are removed or some are down.
                let body = format!(r#"{{"servers": [{list}], "force": true}}"#);
                let (status, answer) = scrape::post(self.router.admin(), "/topology", &body);
                // Status 202 means that the change is queued, because the previous one is not finished.
                assert!([200, 202].contains(&status), "{answer}");
            }
            By::File => {
                files::replace(&self.directory.path().join("router.json"), config(&list));
            }
        }
        eventually(TIMEOUT, "the router uses the new list", || {
            let names: BTreeSet<String> = to.iter().map(|server| format!("n{server}")).collect();
            let used = used(&self.router);
            if used == names {
                Ok(())
            } else {
                Err(format!("{used:?}"))
            }
        });
    }
}

pub(crate) fn list(servers: &[Process], picked: &[usize]) -> String {
    let one = |index: &usize| format!(r#""n{index}={}""#, servers[*index].addr());
    picked.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn config(servers: &str) -> String {
    format!(
        r#"{{"pools": {{"main": {{"servers": [{servers}], "hash": "rendezvous"}}}}, "route": "PoolRoute|main"}}"#
    )
}

pub(crate) fn used(router: &Process) -> BTreeSet<String> {
    let (_, told) = scrape::get(router.admin(), "/topology");
    let told: Value = serde_json::from_str(&told).expect("an answer in JSON");
    let servers = told.pointer("/pools/0/servers").and_then(Value::as_array);
    let names = servers
        .into_iter()
        .flatten()
        .filter_map(|server| server["name"].as_str());
    names.map(str::to_owned).collect()
}

/// Succeeds once the last resize is finished and no server holds keys that it does not own.
fn are_clean(router: &Process) -> Result<(), String> {
    let (_, told) = scrape::get(router.admin(), "/change");
    let change: Value = serde_json::from_str(&told).expect("an answer in JSON");
    if change["phase"] == "steady" && change["unclean"] == 0 {
        Ok(())
    } else {
        Err(told)
    }
}

fn key(index: usize) -> String {
    format!("key-{index}")
}

/// Deletes every third key and sets the others to `value`.
pub(crate) fn write(client: &mut Client, value: &str) {
    for index in 0..KEYS {
        if index % 3 == 0 {
            let reply = client.ask(&format!("delete {}", key(index)));
            assert!(["DELETED", "NOT_FOUND"].contains(&reply.as_str()), "{reply}");
        } else {
            client.set(&key(index), value);
        }
    }
}

/// Checks that no key has a value older than the last [`write`]. Returns the number of hits.
#[track_caller]
pub(crate) fn read(client: &mut Client, value: &str, when: &str) -> usize {
    let found: Vec<(usize, Vec<u8>)> = (0..KEYS)
        .filter_map(|index| Some((index, client.get(&key(index))?)))
        .collect();
    let stale = found
        .iter()
        .filter(|(index, found)| index % 3 == 0 || found != value.as_bytes())
        .count();
    assert_eq!(stale, 0, "old values of {KEYS} keys {when}");
    found.len()
}

fn check(program: Program, by: By) {
    if let (true, Err(reason)) = (program.is_stock(), program.locate()) {
        return crate::skipped("servers that return", &reason);
    }
    let pool = Pool::start(program, 4, by);
    let mut client = Client::connect(pool.router.addr());
    for index in 0..KEYS {
        client.set(&key(index), "first");
    }
    // One server leaves and returns twice. The second time, the other servers also hold stale values.
    for round in ["second", "third"] {
        pool.change(&[0, 1]);
        write(&mut client, round);
        pool.change(&[0, 1, 2]);
        let found = read(&mut client, round, "after a server has returned");
        assert!(found > KEYS / 4, "{found}: the others keep what is theirs");
        write(&mut client, &format!("{round}, all there"));
    }
    // Add a fourth server and remove it again.
    pool.change(&[0, 1, 2, 3]);
    write(&mut client, "fourth");
    pool.change(&[0, 1, 2]);
    let found = read(&mut client, "fourth", "after a server was taken out again");
    assert!(found > KEYS / 3, "{found}: the others keep what is theirs");
    let metrics = scrape::metrics(pool.router.admin());
    assert!(scrape::sum(&metrics, "router_servers_cleaned_total", &[]) >= 4.0);
}

#[test]
#[ignore = "slow"]
fn no_old_value_returns_with_a_cache_node() {
    check(Program::CacheNode, By::Post);
    check(Program::CacheNode, By::File);
}

#[test]
#[ignore = "needs memcached"]
fn no_old_value_returns_with_a_memcached() {
    check(Program::Memcached, By::Post);
    check(Program::Memcached, By::File);
}

#[test]
#[ignore = "slow"]
fn a_server_that_cannot_be_emptied_is_not_read_until_it_was() {
    let pool = Pool::start(Program::CacheNode, 3, By::Post);
    let mut client = Client::connect(pool.router.addr());
    for index in 0..KEYS {
        client.set(&key(index), "first");
    }
    let mut direct = Client::connect(pool.servers[2].addr());
    let its_own = (0..KEYS).find(|index| index % 3 > 0 && direct.get(&key(*index)).is_some());
    let its_own = key(its_own.expect("it has a share"));
    pool.change(&[0, 1]);
    write(&mut client, "second");
    pool.servers[2].freeze();
    pool.change(&[0, 1, 2]);
    read(
        &mut client,
        "second",
        "while the server that returned stands still",
    );
    pool.servers[2].signal(Signal::CONT);
    eventually(TIMEOUT, "it is asked again", || {
        read(&mut client, "second", "when the server goes on");
        match client.try_set(&its_own, 0, b"second") {
            Ok(reply) if reply == "STORED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    read(&mut client, "second", "after it has been emptied");
}

#[test]
#[ignore = "slow"]
fn a_router_that_starts_with_other_servers_brings_nothing_old_back() {
    let servers: Vec<Process> = (0..4)
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect();
    let directory = TempDir::new().expect("a scratch folder");
    let state = directory.path().join("state").display().to_string();
    // Each call starts a router with the same state directory, and kills it at the end.
    let check = |picked: &[usize], found: &str, written: &str| {
        let list = list(&servers, picked).replace([' ', '"'], "");
        let router = Process::start(Program::Router, &["--sharded", &list, "--state", &state]);
        let mut client = Client::connect(router.addr());
        read(&mut client, found, &format!("with {picked:?}"));
        write(&mut client, written);
    };
    check(&[0, 1, 2], "nothing yet", "first");
    check(&[0, 1], "first", "second");
    check(&[0, 1, 2], "second", "third");
    check(&[0, 1, 2, 3], "third", "fourth");
    check(&[0, 1, 2], "fourth", "fifth");
    check(&[0, 1, 2], "fifth", "sixth");
}

#[test]
#[ignore = "slow"]
fn a_returning_replica_holds_no_stale_values() {
    let cluster = Cluster::routed(Layout::Replicated, Program::CacheNode, 3, &["-t", "2"]);
    let mut client = cluster.client();
    let change = |replicas: &[usize]| {
        let body = format!(r#"{{"servers": [{}]}}"#, list(&cluster.servers, replicas));
        let (status, answer) = scrape::post(cluster.router().admin(), "/topology", &body);
        assert_eq!(status, 200, "{answer}");
    };
    write(&mut client, "first");
    change(&[0, 1]);
    write(&mut client, "second");
    change(&[0, 1, 2]);
    read(&mut client, "second", "after a replica has returned");
    let left: Vec<usize> = (0..KEYS)
        .filter(|index| {
            cluster
                .server_client(2)
                .get(&key(*index))
                .is_some_and(|value| value != b"second")
        })
        .collect();
    assert!(left.is_empty(), "old values on the replica: {left:?}");
}

#[test]
#[ignore = "needs memcached"]
fn old_owners_delete_only_the_keys_that_moved_to_a_new_server() {
    for program in [Program::CacheNode, Program::Memcached] {
        if let (true, Err(reason)) = (program.is_stock(), program.locate()) {
            return crate::skipped("servers that forget", &reason);
        }
        let pool = Pool::start(program, 4, By::Post);
        let mut client = Client::connect(pool.router.addr());
        for index in 0..KEYS {
            client.set(&key(index), "v");
        }
        let mut direct: Vec<Client> = pool
            .servers
            .iter()
            .map(|server| Client::connect(server.addr()))
            .collect();
        // Store keys directly on one server, as another application that does not use the router would.
        let theirs: Vec<String> = (0..30).map(|index| format!("theirs-{index}")).collect();
        theirs.iter().for_each(|key| direct[0].set(key, "v"));
        let (others, _shared): (Vec<&String>, Vec<_>) =
            theirs.iter().partition(|key| client.get(key).is_none());
        pool.change(&[0, 1, 2, 3]);
        eventually(TIMEOUT, "the others have forgotten", || are_clean(&pool.router));
        let has = |client: &mut Client| {
            (0..KEYS)
                .filter(|index| client.get(&key(*index)).is_some())
                .count()
        };
        let found = has(&mut client);
        assert_eq!(found, KEYS, "the new one has what it took");
        assert_eq!(
            direct.iter_mut().map(has).sum::<usize>(),
            found,
            "nobody has what nobody reads"
        );
        assert!(
            others.iter().all(|key| direct[0].get(key).is_some()),
            "what is not ours stays"
        );
    }
}

#[test]
fn items_on_a_new_server_are_reported_and_flushed_with_force() {
    let pool = Pool::start(Program::CacheNode, 5, By::Post);
    let add = |servers: &[usize], more: &str| {
        let last = *servers.last().expect("a server");
        let mut direct = Client::connect(pool.servers[last].addr());
        direct.set("theirs", "v");
        let body = format!(r#"{{"servers": [{}]{more}}}"#, list(&pool.servers, servers));
        let (status, answer) = scrape::post(pool.router.admin(), "/topology", &body);
        assert_eq!(status, 200, "{answer}");
        let told: Value = serde_json::from_str(&answer).expect("an answer in JSON");
        (told["notes"].to_string(), direct.get("theirs").is_some())
    };
    let (notes, kept) = add(&[0, 1, 2, 3], "");
    assert!(kept && notes.contains("n3 has 1 items"), "{kept}, {notes}");
    let (notes, kept) = add(&[0, 1, 2, 3, 4], r#", "force": true"#);
    assert!(!kept && notes == "[]", "{kept}, {notes}");
}

/// While memcached lists its keys for a slow reader, it can keep items locked. The router must request the
/// listing in a way that does not block clients.
#[test]
#[ignore = "needs memcached"]
fn clients_are_served_during_a_long_key_listing() {
    const MANY: usize = 400_000;
    if let Err(reason) = Program::Memcached.locate() {
        return crate::skipped("a long list", &reason);
    }
    let pool = Pool::start(Program::Memcached, 4, By::Post);
    let mut direct = Client::connect(pool.servers[0].addr());
    let sets: String = (0..MANY)
        .map(|index| format!("set {} 0 0 1 noreply\r\nv\r\n", key(index)))
        .collect();
    let mut filling = Client::connect(pool.router.addr());
    filling.send(sets);
    filling.ask("version");
    let mut all: Vec<Client> = pool
        .servers
        .iter()
        .map(|server| Client::connect(server.addr()))
        .collect();
    eventually(TIMEOUT, "all of them are there", || {
        match all
            .iter_mut()
            .map(|server| server.stat("curr_items"))
            .sum::<u64>()
        {
            items if items >= MANY as u64 => Ok(()),
            items => Err(format!("{items}")),
        }
    });
    let before = direct.stat("curr_items");
    pool.change(&[0, 1, 2, 3]);
    let mut client = Client::connect(pool.router.addr());
    // Allow extra time, because a quarter of the items must be copied before the cleanup.
    eventually(TIMEOUT * 4, "the servers are clean", || {
        write(&mut client, "v");
        are_clean(&pool.router)
    });
    // The server's share of the keys fell from a third to a quarter, so about a twelfth of all keys must be
    // gone from it.
    let gone = before - direct.stat("curr_items");
    assert!(
        (MANY as u64 / 15..MANY as u64 / 9).contains(&gone),
        "{gone} of {before}"
    );
}
