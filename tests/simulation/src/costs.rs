//! What clients wait for, measured in virtual time: round trips, and writes beside a copy that is dead or slow.

use std::time::Duration;

use host::simulation::{Link, elapsed};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use super::plan::{Cluster, Extra};
use super::script::{SECOND, cluster, in_cluster, set_links};
use super::talk::Talk;

const ROUND_TRIP: Duration = Duration::from_millis(4);

impl Talk {
    /// Sets thirty keys to `value` again and again for `time`. Returns the time of the slowest set.
    async fn write_for(&mut self, time: Duration, value: char) -> Duration {
        let until = elapsed() + time;
        let mut slowest = Duration::ZERO;
        for key in (0..30).cycle().take_while(|_| elapsed() < until) {
            let (reply, took) = self.ask(&format!("set session:{key} 0 0 1~{value}~"), 1).await;
            assert_eq!(reply, ["STORED"]);
            slowest = slowest.max(took);
            sleep(Duration::from_millis(10)).await;
        }
        slowest
    }

    async fn expect_all(&mut self, value: &str) {
        for key in 0..30 {
            let (reply, _) = self.ask(&format!("get session:{key}~"), 1).await;
            assert_eq!(reply.get(1).map(String::as_str), Some(value), "session:{key}");
        }
    }
}

/// The round trips of each kind of request for a key that begins with `prefix`.
fn round_trips(cluster: Cluster, prefix: &'static str) -> String {
    in_cluster(cluster, async move |world| {
        (0..3).for_each(|server| set_links(&world, server, Link::Slow(ROUND_TRIP)));
        let mut talk = Talk::with(&world, 0).await;
        let mut least = Vec::new();
        for number in 901..910 {
            let key = format!("{prefix}{number}");
            let keys = String::from_iter((0..50).map(|more| format!(" {key}{more:02}")));
            let requests = [
                ("miss", format!("get {key}~"), 1),
                ("set", format!("set {key} 0 600 1~1~"), 1),
                ("hit", format!("get {key}~"), 1),
                ("incr", format!("incr {key} 1~"), 1),
                ("20 incr", format!("incr {key} 1~").repeat(20), 20),
                ("delete", format!("delete {key}~"), 1),
                ("add", format!("add {key} 0 600 1~1~"), 1),
                ("50 misses", format!("get{keys}~"), 1),
            ];
            least.resize(requests.len(), ("", u128::MAX));
            for ((name, request, replies), least) in requests.into_iter().zip(&mut least) {
                let (lines, took) = talk.ask(&request, replies).await;
                assert!(lines.iter().all(|line| !line.contains("ERROR")), "{lines:?}");
                *least = (name, least.1.min(took.as_micros() / ROUND_TRIP.as_micros()));
            }
        }
        Vec::from_iter(least.iter().map(|(name, trips)| format!("{name} {trips}"))).join(", ")
    })
}

#[test]
#[ignore = "slow without optimisation"]
fn requests_take_the_round_trips_that_the_manual_names() {
    let with_rules = |cluster| Cluster {
        extra: Extra::Rows,
        ..cluster
    };
    let found = [
        round_trips(cluster(1, 1), "plain:"),
        round_trips(cluster(1, 2), "plain:"),
        round_trips(with_rules(cluster(1, 1)), "row:"),
        round_trips(with_rules(cluster(1, 2)), "row:"),
    ];
    let expected = [
        "miss 1, set 1, hit 1, incr 1, 20 incr 1, delete 1, add 1, 50 misses 1",
        "miss 2, set 3, hit 1, incr 4, 20 incr 8, delete 3, add 4, 50 misses 2",
        "miss 2, set 3, hit 1, incr 1, 20 incr 1, delete 2, add 2, 50 misses 2",
        "miss 3, set 5, hit 1, incr 4, 20 incr 8, delete 4, add 5, 50 misses 3",
    ];
    assert_eq!(found, expected);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_lock_that_was_just_released_is_taken_in_four_round_trips_at_any_router() {
    in_cluster(cluster(2, 2), async |world| {
        (0..3).for_each(|server| set_links(&world, server, Link::Slow(ROUND_TRIP)));
        let mut talks = [Talk::with(&world, 0).await, Talk::with(&world, 1).await];
        for (number, router) in [0, 1, 0, 0, 1, 1, 0].into_iter().enumerate() {
            let (reply, took) = talks[router].ask("add lock 0 60 1~1~", 1).await;
            assert_eq!(reply, ["STORED"]);
            // The first write of a connection also asks for the server's version.
            assert!(number < 2 || took < 5 * ROUND_TRIP, "add {number}: {took:?}");
            assert_eq!(
                talks[1 - router].ask("add lock 0 60 1~2~", 1).await.0,
                ["NOT_STORED"]
            );
            assert_eq!(talks[router].ask("delete lock~", 1).await.0, ["DELETED"]);
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn one_of_several_routers_gets_a_lock_and_none_waits_for_a_placeholder() {
    in_cluster(cluster(3, 2), async |world| {
        (0..3).for_each(|server| set_links(&world, server, Link::Slow(ROUND_TRIP)));
        for lock in 0..24 {
            let mut clients = JoinSet::new();
            for router in 0..3 {
                let mut talk = Talk::with(&world, router).await;
                // The later ones arrive in each step of the first.
                let delay = ROUND_TRIP / 8 * lock * u32::try_from(router).unwrap();
                clients.spawn_local(async move {
                    sleep(delay).await;
                    talk.ask(&format!("add lock:{lock} 0 60 1~1~"), 1).await
                });
            }
            let mut results = clients.join_all().await;
            results.sort();
            let replies = Vec::from_iter(results.iter().map(|(reply, _)| &reply[0]));
            assert_eq!(replies, ["NOT_STORED", "NOT_STORED", "STORED"], "{lock}");
            assert!(
                results.iter().all(|(_, took)| *took < 25 * ROUND_TRIP),
                "{results:?}"
            );
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn writes_are_quick_again_within_three_seconds_when_a_copy_is_dead_or_slow() {
    let delays = [30, 150, 600].map(|millis| Link::Slow(Duration::from_millis(millis)));
    for (routers, link) in [1, 2].into_iter().flat_map(|routers| {
        let links = delays.into_iter().chain([Link::Refuses]);
        links.map(move |link| (routers, link))
    }) {
        in_cluster(cluster(routers, 2), async move |world| {
            (0..3).for_each(|server| set_links(&world, server, Link::Slow(ROUND_TRIP / 4)));
            let mut talk = Talk::with(&world, 0).await;
            let usual = talk.write_for(2 * SECOND, '1').await;
            set_links(&world, 1, link);
            // Three pings of a very slow server take longer.
            talk.write_for(if link == delays[2] { 5 } else { 3 } * SECOND, '2')
                .await;
            let slowest = talk.write_for(8 * SECOND, '3').await;
            assert!(slowest <= 2 * usual, "{routers} routers, {link:?}: {slowest:?}");
            let mut other = Talk::with(&world, routers - 1).await;
            other.expect_all("3").await;

            set_links(&world, 1, Link::Open);
            sleep(8 * SECOND).await;
            set_links(&world, 0, Link::Refuses);
            other.expect_all("3").await;
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_copy_that_comes_and_goes_stops_delaying_writes() {
    for away in [Link::Holds, Link::Refuses] {
        in_cluster(cluster(2, 2), async move |world| {
            let mut talk = Talk::with(&world, 0).await;
            talk.write_for(2 * SECOND, '1').await;
            spawn_local(async move {
                for link in [away, Link::Open].into_iter().cycle() {
                    set_links(&world, 1, link);
                    sleep(SECOND / 2).await;
                }
            });
            talk.write_for(5 * SECOND, '2').await;
            let slowest = talk.write_for(8 * SECOND, '3').await;
            // A write may wait for the coordinator and its disk, but not for the server.
            assert!(slowest < Duration::from_millis(20), "{away:?}: {slowest:?}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_slow_copy_is_read_again_as_soon_as_another_one_fails() {
    in_cluster(cluster(1, 2), async |world| {
        let mut talk = Talk::with(&world, 0).await;
        talk.write_for(2 * SECOND, '1').await;
        set_links(&world, 1, Link::Slow(Duration::from_millis(30)));
        while !world.sets_aside(0) {
            assert!(elapsed() < 60 * SECOND);
            talk.ask(&format!("set other:{} 0 0 1~x~", elapsed().as_millis()), 1)
                .await;
            sleep(Duration::from_millis(10)).await;
        }
        set_links(&world, 0, Link::Refuses);
        talk.expect_all("1").await;
        assert!(!world.sets_aside(0));
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn no_copy_is_set_aside_while_several_are_slow() {
    in_cluster(cluster(1, 3), async |world| {
        let mut talk = Talk::with(&world, 0).await;
        talk.write_for(2 * SECOND, '1').await;
        (0..2).for_each(|server| set_links(&world, server, Link::Slow(Duration::from_millis(50))));
        for _ in 0..6 {
            talk.write_for(SECOND, '2').await;
            assert!(!world.sets_aside(0));
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn busy_counters_survive_the_death_of_any_server() {
    for dying in 0..3 {
        in_cluster(cluster(2, 2), async move |world| {
            (0..3).for_each(|server| set_links(&world, server, Link::Slow(ROUND_TRIP / 4)));
            let mut talk = Talk::with(&world, 0).await;
            for counter in 0..8 {
                talk.ask(&format!("set counter:{counter} 0 0 1~0~"), 1).await;
            }
            let mut clients = JoinSet::new();
            for client in 0..24 {
                let mut talk = Talk::with(&world, client % 2).await;
                clients.spawn_local(async move {
                    for _ in 0..40 {
                        let (reply, _) = talk.ask(&format!("incr counter:{} 1~", client / 3), 1).await;
                        assert_ne!(reply, ["NOT_FOUND"]);
                    }
                });
            }
            sleep(Duration::from_millis(100)).await;
            set_links(&world, dying, Link::Refuses);
            clients.join_all().await;
            for counter in 0..8 {
                let (reply, _) = talk.ask(&format!("get counter:{counter}~"), 1).await;
                // Only the increments in flight at the death may be missing.
                assert!((114..=120).contains(&reply[1].parse().unwrap()), "{reply:?}");
            }
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn routers_that_reach_their_coordinator_take_deletes_while_all_servers_are_down() {
    in_cluster(cluster(2, 1), async |world| {
        (0..3).for_each(|server| set_links(&world, server, Link::Refuses));
        let mut talk = Talk::with(&world, 0).await;
        for key in 0..10 {
            sleep(SECOND).await;
            assert_eq!(
                talk.ask(&format!("delete k{key}~"), 1).await.0,
                ["NOT_FOUND"],
                "{key}"
            );
        }
    });
}
