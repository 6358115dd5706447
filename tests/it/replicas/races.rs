//! Clients of three routers, each in another zone, use the same keys at the same time.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
};

use tests::{client::Client, eventually, process::Program};

use super::{
    keys::{Keys, text},
    pool::{Plan, Pool, TIMEOUT},
    with_memcached,
};

const RACED_KEYS: usize = 200;
const COUNTS_PER_ROUTER: usize = 100;
const LOCKS_PER_ROUTER: usize = 30;

/// Runs `work` for each router at once, and returns the results.
fn at_each_router<T: Send>(pool: &Pool, work: impl Fn(&mut Client) -> T + Sync) -> Vec<T> {
    thread::scope(|threads| {
        let clients = Vec::from_iter((0..pool.routers.len()).map(|router| pool.client(router)));
        let work = &work;
        let spawn = |mut client| threads.spawn(move || work(&mut client));
        let running = Vec::from_iter(clients.into_iter().map(spawn));
        running
            .into_iter()
            .map(|thread| thread.join().expect("no panic"))
            .collect()
    })
}

/// Sends `command` for each key to all routers before it reads a reply. Each router stores its own number.
/// Returns the keys, and for each one the numbers that were stored.
fn race(pool: &Pool, command: &str) -> (Keys, Vec<Vec<String>>) {
    let keys = Keys::new(command, RACED_KEYS);
    let mut clients = Vec::from_iter((0..pool.routers.len()).map(|router| pool.client(router)));
    let race = |name: &String| {
        for (router, client) in clients.iter_mut().enumerate() {
            client.send(format!("{command} {name} 0 0 1\r\n{router}\r\n"));
        }
        let stored = |(router, client): (usize, &mut Client)| match client.read_line().as_str() {
            "STORED" => Some(router.to_string()),
            "NOT_STORED" => None,
            other => panic!("{command} {name}: {other}"),
        };
        clients.iter_mut().enumerate().filter_map(stored).collect()
    };
    let winners = keys.names.iter().map(race).collect();
    (keys, winners)
}

/// Waits until each key has three equal replicas, and returns their values. No client reads them meanwhile.
#[track_caller]
fn await_equal_replicas(pool: &Pool, keys: &Keys) -> Vec<String> {
    eventually(TIMEOUT, "each key has three equal copies", || {
        let all = keys.replicas(pool);
        let is_wrong =
            |replicas: &&Vec<String>| replicas.len() != 3 || replicas.iter().any(|copy| *copy != replicas[0]);
        match Vec::from_iter(all.iter().filter(is_wrong)) {
            wrong if wrong.is_empty() => Ok(all.iter().map(|replicas| replicas[0].clone()).collect()),
            wrong => Err(format!("{} keys like {}: {wrong:?}", wrong.len(), keys.names[0])),
        }
    })
}

fn raced_adds_have_one_winner(pool: &Pool) {
    let (keys, winners) = race(pool, "add");
    assert!(winners.iter().all(|winners| winners.len() == 1), "{winners:?}");
    assert_eq!(await_equal_replicas(pool, &keys), winners.concat());
}

fn raced_sets_leave_equal_replicas(pool: &Pool) {
    let (keys, _) = race(pool, "set");
    let values = at_each_router(pool, |client| keys.read(client));
    assert!(values[0].iter().all(Option::is_some), "{:?}", values[0]);
    assert!(values.iter().all(|seen| *seen == values[0]), "{values:?}");
    await_equal_replicas(pool, &keys);
}

fn no_count_is_lost(pool: &Pool) {
    pool.client(0).set("counter", "1000");
    let count =
        |client: &mut Client| Vec::from_iter((0..COUNTS_PER_ROUTER).map(|_| client.ask("incr counter 1")));
    let mut counts = at_each_router(pool, count).concat();
    counts.sort();
    let expected = Vec::from_iter((1001..).take(counts.len()).map(|count: usize| count.to_string()));
    assert_eq!(counts, expected);
    for value in at_each_router(pool, |client| client.get("counter").map(text)) {
        assert_eq!(value.as_ref(), expected.last());
    }
}

fn a_lock_has_one_holder(pool: &Pool) {
    let holders = AtomicUsize::new(0);
    at_each_router(pool, |client| {
        for _ in 0..LOCKS_PER_ROUTER {
            eventually(TIMEOUT, "the lock is free", || {
                // Several tries without a pause make it likely that one meets the holder's delete.
                let mut replies = (0..20).map(|_| client.ask("add lock 0 0 1\r\nx"));
                let reply = replies.find(|reply| reply != "NOT_STORED");
                reply
                    .map(|reply| assert_eq!(reply, "STORED"))
                    .ok_or_else(|| "it is held".to_owned())
            });
            let others = holders.fetch_add(1, SeqCst);
            let held = client.get("lock").map(text);
            holders.fetch_sub(1, SeqCst);
            let released = client.ask("delete lock");
            assert_eq!(others, 0, "the lock has two holders");
            assert_eq!((held.as_deref(), released.as_str()), (Some("x"), "DELETED"));
        }
    });
}

fn check(program: Program) {
    let plan = Plan {
        has_coordinator: false,
        ..Plan::three_zones(program)
    };
    let pool = plan.start();
    raced_adds_have_one_winner(&pool);
    raced_sets_leave_equal_replicas(&pool);
    no_count_is_lost(&pool);
    a_lock_has_one_holder(&pool);
}

#[test]
#[ignore = "slow"]
fn raced_commands_have_one_order_on_nodes() {
    check(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn raced_commands_have_one_order_on_memcached() {
    with_memcached(check);
}
