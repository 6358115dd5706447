//! Slow servers, pauses and large values cost clients time, and no hits.

use std::rc::Rc;
use std::time::Duration;

use host::Rule;
use host::simulation::{Dice, Link, elapsed};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use super::capacity::{Limit, PAGE};
use super::faults::Faults;
use super::operator::Operator;
use super::plan::{Cluster, Directory, End, Extra, Plan, Process, Way};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without, set_links};
use super::talk::Talk;
use super::world::World;

async fn store_pages(world: &World, count: usize, len_bytes: usize) -> Talk {
    let mut talk = Talk::with(world, 0).await;
    let stores =
        (0..count).map(|page| format!("set {PAGE}{page} 0 0 {len_bytes}~{}~", "x".repeat(len_bytes)));
    assert_eq!(
        talk.ask(&String::from_iter(stores), count).await.0,
        vec!["STORED"; count]
    );
    talk
}

/// Limits each server's link to 100 kB a second.
fn throttle(world: &World) {
    for server in &world.servers {
        server.capacity.limit.set(Limit::Link(Duration::from_micros(10)));
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_that_answers_after_most_of_the_timeout_loses_no_hit() {
    for (delay_ms, pause_ms) in [(500, 2000), (800, 2000), (300, 1), (600, 1)] {
        in_cluster(cluster(1, 1), async move |world| {
            store_pages(&world, 30, 1).await;
            (0..3).for_each(|server| set_links(&world, server, Link::Slow(Duration::from_millis(delay_ms))));
            let mut clients = JoinSet::new();
            for number in 0..if pause_ms > 1 { 6 } else { 1500 } {
                sleep(Duration::from_millis(pause_ms)).await;
                let world = world.clone();
                clients.spawn_local(async move {
                    Talk::with(&world, 0)
                        .await
                        .ask(&format!("get {PAGE}{}~", number % 30), 1)
                        .await
                        .0
                });
            }
            let misses = clients
                .join_all()
                .await
                .iter()
                .filter(|reply| reply.len() == 1)
                .count();
            assert_eq!(
                misses, 0,
                "replies after {delay_ms} ms, a get every {pause_ms} ms"
            );
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn gets_that_arrive_while_the_router_is_paused_hit() {
    let misses = |rule, cluster: Cluster, pause| {
        in_cluster_without(rule, cluster, async move |world| {
            let mut talk = store_pages(&world, 10, 1).await;
            let faults = Faults::new(&world);
            spawn_local(async move { faults.pause(Process::Router(0), pause).await });
            sleep(pause / 2).await;
            let gets = String::from_iter((0..10).map(|page| format!("get {PAGE}{page}~")));
            (30 - talk.ask(&gets, 10).await.0.len()) / 2
        })
    };
    for (cluster, pause) in [
        (cluster(1, 2), SECOND),
        (cluster(2, 1), 2 * SECOND),
        (cluster(2, 2), 3 * SECOND),
    ] {
        assert_eq!(misses(None, cluster, pause), 0, "{cluster:?}");
    }
    assert!(misses(Some(Rule::PausesAreExcused), cluster(1, 2), SECOND) > 0);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_on_a_busy_machine_loses_no_hit_while_a_server_is_silent() {
    for (runs_ms, waits_ms) in [(5, 40), (10, 60), (30, 70), (60, 90)] {
        let misses = in_cluster(cluster(2, 2), async move |world| {
            let mut talk = store_pages(&world, 10, 1).await;
            set_links(&world, 0, Link::Holds);
            let starved = world.clone();
            spawn_local(async move {
                let machine = starved.machine(Process::Router(0));
                loop {
                    machine.pause();
                    sleep(Duration::from_millis(waits_ms)).await;
                    machine.resume();
                    sleep(Duration::from_millis(runs_ms)).await;
                }
            });
            let mut misses = 0;
            for page in (0..10).cycle().take(1500) {
                misses += usize::from(talk.ask(&format!("get {PAGE}{page}~"), 1).await.0.len() == 1);
                sleep(Duration::from_millis(7)).await;
            }
            misses
        });
        assert_eq!(misses, 0, "it runs for {runs_ms} ms, and waits for {waits_ms} ms");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_reply_that_takes_several_timeouts_to_arrive_is_delivered() {
    for replicas in [1, 2] {
        in_cluster(cluster(1, replicas), async |world| {
            let mut talk = store_pages(&world, 100, 10_000).await;
            throttle(&world);
            let keys = String::from_iter((0..100).map(|page| format!(" {PAGE}{page}")));
            for _ in 0..2 {
                let (reply, took) = talk.ask(&format!("get{keys}~"), 1).await;
                assert!(
                    reply.len() == 201 && took > 2 * SECOND,
                    "{} lines in {took:?}",
                    reply.len()
                );
            }
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_client_that_asks_for_too_much_leaves_the_others_their_hits() {
    in_cluster(cluster(1, 1), async |world| {
        let mut talk = store_pages(&world, 30, 2000).await;
        throttle(&world);
        let mut greedy = Talk::with(&world, 0).await;
        spawn_local(async move {
            for count in [100, 2000].into_iter().cycle() {
                let gets = (0..count).map(|page| format!("get {PAGE}{}~", page % 30));
                greedy.ask(&String::from_iter(gets), count).await;
            }
        });
        sleep(3 * SECOND).await;
        for page in 0..30 {
            let (reply, took) = talk.ask(&format!("get {PAGE}{page}~"), 1).await;
            assert!(
                reply.len() == 3 && took < SECOND / 3,
                "{} lines in {took:?}",
                reply.len()
            );
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn clients_that_give_up_sooner_than_the_router_still_get_what_the_servers_send() {
    in_cluster(cluster(1, 1), async |world| {
        store_pages(&world, 90, 2000).await;
        throttle(&world);
        let mut clients = JoinSet::new();
        for number in 0..2400 {
            sleep(Duration::from_millis(3)).await;
            let world = world.clone();
            clients.spawn_local(async move {
                let mut talk = Talk::with(&world, 0).await;
                let get = format!("get {PAGE}{}~", number % 90);
                let reply = tokio::time::timeout(SECOND / 3, talk.ask(&get, 1)).await;
                reply.is_ok_and(|(reply, _)| reply.len() == 3)
            });
        }
        let hits = clients
            .join_all()
            .await
            .into_iter()
            .filter(|is_hit| *is_hit)
            .count();
        let sent: u64 = world
            .servers
            .iter()
            .map(|server| server.capacity.pages.get())
            .sum();
        assert!(hits > 800 && hits as u64 > sent * 3 / 4, "{hits} hits of {sent}");
    });
}

/// A worker of a web site. It reads five pages at once, and stores those that it does not get. Returns its hits.
async fn read_and_store_pages(world: Rc<World>, worker: usize, until: Duration) -> usize {
    let router = worker % world.cluster.routers;
    let mut talk = Talk::with(&world, router).await;
    let mut dice = Dice(worker as u64);
    let mut hits = 0;
    while elapsed() < until {
        let first = dice.below(295);
        let keys = Vec::from_iter((first..first + 5).map(|page| format!("{PAGE}{page}")));
        let get = format!("get {}~", keys.join(" "));
        let reply = talk.ask_within(SECOND, &get, (&world, router)).await;
        for key in keys {
            if reply.iter().any(|line| line.split(' ').nth(1) == Some(&key)) {
                hits += 1;
            } else {
                sleep(Duration::from_millis(15)).await;
                let set = format!("set {key} 0 0 2000~{}~", "x".repeat(2000));
                talk.ask_within(SECOND, &set, (&world, router)).await;
            }
        }
    }
    hits
}

#[test]
#[ignore = "slow without optimisation"]
fn clients_that_store_all_keys_of_a_timed_out_multiget_leave_room_for_hits() {
    const PAGES_A_SECOND: u32 = 200;
    const SECONDS: u32 = 10;
    for cluster in [cluster(1, 1), cluster(1, 2), cluster(2, 2)] {
        let hits: usize = in_cluster(cluster, async move |world| {
            store_pages(&world, 300, 2000).await;
            let page_time = SECOND / PAGES_A_SECOND;
            for server in &world.servers {
                server.capacity.limit.set(Limit::Processor(page_time));
                server.capacity.stored_byte.set(page_time / 2000);
            }
            let until = elapsed() + SECONDS * SECOND;
            let mut workers = JoinSet::new();
            for worker in 0..180 {
                workers.spawn_local(read_and_store_pages(Rc::clone(&world), worker, until));
                sleep(Duration::from_millis(5)).await;
            }
            workers.join_all().await.into_iter().sum()
        });
        let capacity = (3 * PAGES_A_SECOND * SECONDS) as usize;
        assert!(hits > capacity * 2 / 3, "{hits} hits of {capacity}, {cluster:?}");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn the_first_write_to_replicas_succeeds_although_a_server_was_slow_when_the_router_started() {
    let staging = Cluster {
        stages: true,
        ..cluster(2, 2)
    };
    in_cluster(staging, async |world| {
        let faults = Faults::new(&world);
        let slow = Link::Slow(Duration::from_millis(200));
        (0..3).for_each(|server| set_links(&world, server, slow));
        let restart = (End::Kill, Directory::Empty);
        faults.restart(Process::Router(0), restart, SECOND, Dice(0)).await;
        sleep(3 * SECOND).await;
        (0..3).for_each(|server| set_links(&world, server, Link::Open));
        sleep(5 * SECOND).await;
        let prepared = || world.stages.counts.get().prepared;
        let before = prepared();
        let mut talk = Talk::with(&world, 0).await;
        for page in 0..10 {
            assert_eq!(
                talk.ask(&format!("set {PAGE}{page} 0 0 1~x~"), 1).await.0,
                ["STORED"]
            );
        }
        assert_eq!(prepared() - before, 20, "each write is staged at both replicas");
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn stores_of_unchanged_values_whose_clients_give_up_on_a_slow_link_lose_no_item() {
    let hits = in_cluster(cluster(2, 2), async move |world| {
        let mut talk = store_pages(&world, 300, 2000).await;
        for server in &world.servers {
            server.capacity.limit.set(Limit::Link(Duration::from_micros(33)));
        }
        let until = elapsed() + 15 * SECOND;
        let mut workers = JoinSet::new();
        for worker in 0..36 {
            workers.spawn_local(read_and_store_pages(Rc::clone(&world), worker, until));
            sleep(Duration::from_millis(25)).await;
        }
        workers.join_all().await;
        sleep(60 * SECOND).await;
        let mut hits = 0;
        for page in 0..300 {
            hits += usize::from(talk.ask(&format!("get {PAGE}{page}~"), 1).await.0.len() > 1);
        }
        hits
    });
    assert_eq!(hits, 300);
}

/// Lets `count` clients send a request each within two seconds. Returns the lines of their replies, and the longest wait.
async fn crowd(
    world: &Rc<World>,
    count: usize,
    request: impl Fn(usize) -> String,
) -> (Vec<String>, Duration) {
    let mut clients = JoinSet::new();
    for number in 0..count {
        let mut talk = Talk::with(world, 0).await;
        let request = request(number);
        clients.spawn_local(async move {
            talk.ask(&request, 0).await;
            // Some clients close their sending side, and still read.
            if number % 5 == 0 {
                talk.shut_down().await;
            }
            talk.ask("", 1).await
        });
        sleep(2 * SECOND / u32::try_from(count).unwrap()).await;
    }
    let (lines, waits): (Vec<_>, Vec<_>) = clients.join_all().await.into_iter().unzip();
    (lines.concat(), waits.into_iter().max().unwrap())
}

#[test]
#[ignore = "slow without optimisation"]
fn reads_of_each_kind_wait_for_many_timeouts_and_hit() {
    let failover = Cluster {
        extra: Extra::Failover,
        ..cluster(1, 1)
    };
    for cluster in [cluster(1, 1), cluster(2, 2), failover] {
        for (verb, keys, flags) in [("get", 1, ""), ("gets", 1, ""), ("get", 10, ""), ("mg", 1, " s")] {
            in_cluster(cluster, async move |world| {
                store_pages(&world, 90, 10_000).await;
                throttle(&world);
                let request = |number: usize| match verb {
                    // Values fill the links, and these requests wait behind them.
                    "mg" if !number.is_multiple_of(4) => format!("get {PAGE}{}~", number % 90),
                    _ => {
                        let keys = (0..keys).map(|key| format!(" {PAGE}{}", (number + key) % 90));
                        format!("{verb}{}{flags}~", String::from_iter(keys))
                    }
                };
                let (lines, longest) = crowd(&world, 1500 / keys, request).await;
                let is_hit = |line: &&String| line.starts_with("VALUE") || line.starts_with("HD");
                let hits = lines.iter().filter(is_hit).count();
                assert!(
                    hits == 1500 && longest > 30 * SECOND,
                    "{verb} of {keys}: {hits} hits within {longest:?}, {cluster:?}"
                );
            });
        }
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn sessions_that_are_saved_during_a_spike_stay() {
    for cluster in [cluster(1, 1), cluster(2, 2)] {
        in_cluster(cluster, async move |world| {
            store_pages(&world, 90, 10_000).await;
            let mut users = JoinSet::new();
            for user in 0..20 {
                let mut talk = Talk::with(&world, user % cluster.routers).await;
                let visit = format!("get user:{user}~");
                let save = format!("set user:{user} 0 0 2~in~");
                talk.ask(&save, 1).await;
                users.spawn_local(async move {
                    for _ in 0..10 {
                        sleep(SECOND / 4).await;
                        assert_eq!(talk.ask(&visit, 1).await.0.len(), 3, "{visit} {cluster:?}");
                        assert_eq!(talk.ask(&save, 1).await.0, ["STORED"], "{cluster:?}");
                    }
                });
            }
            throttle(&world);
            crowd(&world, 400, |number| format!("get {PAGE}{}~", number % 90)).await;
            users.join_all().await;
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn gets_of_clients_that_leave_are_dropped_and_a_client_that_stays_is_served() {
    for (replicas, keys, pause_ms) in [(1, 1, 4), (2, 1, 4), (1, 40, 50), (2, 40, 50)] {
        in_cluster(cluster(1, replicas), async move |world| {
            let mut talk = store_pages(&world, 90, 2000).await;
            throttle(&world);
            let leaving = Rc::clone(&world);
            let spike = spawn_local(async move {
                for number in 0..8000 / pause_ms {
                    let mut talk = Talk::with(&leaving, 0).await;
                    let keys = (0..keys).map(|key| format!(" {PAGE}{}", (number + key) % 90));
                    let get = format!("get{}~", String::from_iter(keys));
                    spawn_local(async move { tokio::time::timeout(SECOND / 2, talk.ask(&get, 1)).await });
                    sleep(Duration::from_millis(pause_ms)).await;
                }
            });
            sleep(5 * SECOND).await;
            while !spike.is_finished() {
                let (reply, took) = talk.ask(&format!("get {PAGE}0~"), 1).await;
                assert!(
                    reply.len() == 3 && took < 3 * SECOND,
                    "{replicas}, {keys}: {} lines in {took:?}",
                    reply.len()
                );
            }
            sleep(SECOND).await;
            let (reply, took) = talk
                .ask(&format!("get {PAGE}0 {PAGE}1 {PAGE}2 {PAGE}3~"), 1)
                .await;
            assert!(
                reply.len() == 9 && took < SECOND / 5,
                "{replicas}, {keys}: {took:?} after the spike"
            );
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn waiting_gets_fail_one_timeout_after_their_server_has_become_silent() {
    in_cluster(cluster(1, 1), async |world| {
        store_pages(&world, 90, 10_000).await;
        throttle(&world);
        let silent = Rc::clone(&world);
        spawn_local(async move {
            sleep(4 * SECOND).await;
            (0..3).for_each(|server| set_links(&silent, server, Link::Holds));
        });
        let (_, longest) = crowd(&world, 600, |number| format!("get {PAGE}{}~", number % 90)).await;
        assert!(longest < 5 * SECOND + SECOND / 5, "{longest:?}");
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_change_over_a_slow_link_copies_every_item_and_leaves_the_clients_their_hits() {
    for gets_a_second in [0, 3] {
        in_cluster(cluster(1, 1), async move |world| {
            let mut talk = store_pages(&world, 300, 10_000).await;
            throttle(&world);
            let plan = Plan {
                events: Vec::new(),
                cluster: world.cluster,
                ..Plan::draw(0)
            };
            let operator = Operator::new(&world, &plan);
            operator
                .request(0, world.list(Some(0)), Way::Api, Duration::ZERO, Dice(0))
                .await;
            let mut clients = JoinSet::new();
            let mut dice = Dice(0);
            for _ in 0..20 * 3 * gets_a_second {
                sleep(SECOND / (3 * gets_a_second)).await;
                let world = world.clone();
                let get = format!("get {PAGE}{}~", dice.below(100));
                clients.spawn_local(async move { Talk::with(&world, 0).await.ask(&get, 1).await.0.len() });
            }
            sleep(60 * SECOND).await;
            let mut replies = clients.join_all().await;
            assert_eq!(world.running(0).unwrap().servers().len(), 2);
            for page in 0..300 {
                replies.push(talk.ask(&format!("get {PAGE}{page}~"), 1).await.0.len());
            }
            let misses = replies.iter().filter(|lines| **lines == 1).count();
            assert_eq!(misses, 0, "with {gets_a_second} gets a second for each server");
        });
    }
}
