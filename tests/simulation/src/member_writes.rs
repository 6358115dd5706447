//! Three members on their defaults count, order and expire as one server does, also for clients that give up.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use host::Rule;
use host::simulation::{self, Dice, Link, Setup, elapsed};
use tokio::time::{sleep, timeout};

use super::cache_server::CacheServer;
use super::member_plan::Join;
use super::member_site::{Host, Site};
use super::plan::End;
use super::script::SECOND;
use super::talk::Talk;

const MS: Duration = Duration::from_millis(1);
const KEYS: usize = 24;
/// The default timeout of memjs.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(500);

fn among_members<T: 'static>(without: Option<Rule>, script: impl AsyncFnOnce(Rc<Site>) -> T + 'static) -> T {
    let setup = Setup {
        seed: 0,
        latency_max_ms: 1,
        without: without.map(|rule| format!("{rule:?}")),
        trace: super::trace::if_asked(),
    };
    simulation::run(setup, async move {
        let site = Site::new(Join::Addresses, true, &mut Dice(0));
        assert!(site.found(3).await, "{:?}", site.world.broken.borrow());
        // Writes are staged once no server has had pending deletes for 10 s.
        sleep(12 * SECOND).await;
        script(site).await
    })
}

fn of_key(request: &str, key: usize) -> String {
    request.replace("KEY", &format!("k{key}"))
}

/// Sends `request` for each key on a connection of its own, and returns the value or the last line of each reply.
async fn ask_all(site: &Site, member: usize, request: &str) -> Vec<String> {
    let ask = async |key| {
        let mut talk = Talk::with(&site.world, member).await;
        let (mut lines, _) = talk.ask(&of_key(request, key), 1).await;
        lines.swap_remove(lines.len().saturating_sub(2))
    };
    join_all((0..KEYS).map(ask)).await
}

/// Sends `request` for each key, and closes each connection after `waited`.
async fn send_and_leave(site: &Site, member: usize, request: &str, waited: Duration) {
    let send = async |key| {
        let mut talk = Talk::with(&site.world, member).await;
        for part in request.split('|') {
            talk.ask(&of_key(part, key), 0).await;
            sleep(5 * MS).await;
        }
        sleep(waited).await;
    };
    join_all((0..KEYS).map(send)).await;
}

async fn pause(site: &Site, member: usize, lasts: Duration) {
    site.machine(member).pause();
    sleep(lasts).await;
    site.machine(member).resume();
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Stop(End),
    Pause(Duration),
}

impl Fault {
    /// Strikes the third member, just before the clients begin.
    async fn happen(self, site: &Site) {
        sleep(2 * MS).await;
        match self {
            Self::Stop(end) => drop(site.stop(2, end).await),
            Self::Pause(lasts) => pause(site, 2, lasts).await,
        }
    }
}

/// A client sends `pipelined` increments of each key during the fault, and again after each timeout. Returns the counters.
async fn counters_after(site: &Site, fault: Fault, pipelined: usize) -> Vec<String> {
    assert_eq!(ask_all(site, 1, "set KEY 0 0 1~0~").await, ["STORED"; KEYS]);
    let count = async |key| {
        sleep(5 * MS).await;
        let mut unanswered = pipelined;
        while unanswered > 0 {
            let mut talk = Talk::with(&site.world, 1).await;
            talk.ask(&of_key(&"incr KEY 1~".repeat(unanswered), key), 0).await;
            while unanswered > 0 && timeout(CLIENT_TIMEOUT, talk.ask("", 1)).await.is_ok() {
                unanswered -= 1;
            }
        }
    };
    tokio::join!(biased; fault.happen(site), join_all((0..KEYS).map(count)));
    sleep(5 * SECOND).await;
    ask_all(site, 0, "get KEY~").await
}

#[test]
#[ignore = "slow without optimisation"]
fn an_increment_that_its_client_sends_again_counts_once() {
    let faults = [
        Fault::Stop(End::Kill),
        Fault::Stop(End::PowerFailure),
        Fault::Pause(700 * MS),
        Fault::Pause(3200 * MS),
    ];
    for fault in faults {
        for pipelined in [1, 3] {
            let counters = |without| {
                among_members(without, async move |site| {
                    counters_after(&site, fault, pipelined).await
                })
            };
            let once = vec![pipelined.to_string(); KEYS];
            assert_eq!(counters(None), once, "{fault:?}");
            assert_ne!(counters(Some(Rule::GivenUpCommandsAreDropped)), once, "{fault:?}");
        }
    }
}

/// The holders release their locks during the fault, and once more after a timeout, as Dalli and memjs do. A rival at
/// `member` takes each lock as soon as it can. Returns how many of the rivals' locks are gone afterwards.
async fn locks_freed_after(site: &Site, fault: Fault, member: usize) -> usize {
    assert_eq!(ask_all(site, 1, "add KEY 0 0 1~a~").await, ["STORED"; KEYS]);
    let release = async |key| {
        sleep(5 * MS).await;
        for _attempt in 0..2 {
            let mut talk = Talk::with(&site.world, 1).await;
            if (timeout(CLIENT_TIMEOUT, talk.ask(&of_key("delete KEY~", key), 1)).await).is_ok() {
                break;
            }
            drop(talk);
            sleep(200 * MS).await;
        }
    };
    let take = async |key| {
        let mut talk = Talk::with(&site.world, member).await;
        while talk.ask(&of_key("add KEY 0 0 1~b~", key), 1).await.0 != ["STORED"] {
            sleep(10 * MS).await;
        }
    };
    let clients = join_all((0..KEYS).map(async |key| tokio::join!(biased; release(key), take(key))));
    tokio::join!(biased; fault.happen(site), clients);
    sleep(5 * SECOND).await;
    let holders = ask_all(site, 0, "get KEY~").await;
    holders.iter().filter(|holder| *holder != "b").count()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_that_its_client_sends_again_leaves_the_next_holders_lock() {
    // The first pause ends between the client's timeout and its second delete.
    let faults = [
        Fault::Pause(600 * MS),
        Fault::Pause(800 * MS),
        Fault::Pause(3200 * MS),
        Fault::Stop(End::Kill),
        Fault::Stop(End::PowerFailure),
    ];
    let mut freed_without = 0;
    for fault in faults {
        for member in [0, 1] {
            let freed = |without| {
                among_members(without, async move |site| {
                    locks_freed_after(&site, fault, member).await
                })
            };
            assert_eq!(freed(None), 0, "{fault:?}, {member}");
            freed_without += freed(Some(Rule::GivenUpCommandsAreDropped));
        }
    }
    assert!(freed_without > KEYS, "{freed_without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_that_was_given_up_stands_in_for_no_delete_of_a_later_value() {
    // `|` separates connections.
    for later in [
        "set KEY 0 0 1~7~|delete KEY~",
        "add KEY 0 0 1 noreply~7~|delete KEY~",
        "add KEY 0 0 1~7~delete KEY~",
    ] {
        among_members(None, async move |site| {
            ask_all(&site, 1, "set KEY 0 0 1~0~").await;
            let writes = async {
                send_and_leave(&site, 1, "delete KEY~", CLIENT_TIMEOUT).await;
                let send = async |(place, requests): (usize, &str)| {
                    sleep(u32::try_from(place).unwrap() * 50 * MS).await;
                    send_and_leave(&site, 1, requests, 3 * SECOND).await;
                };
                join_all(later.split('|').enumerate().map(send)).await;
            };
            tokio::join!(biased; pause(&site, 2, 700 * MS), writes);
            assert_eq!(ask_all(&site, 0, "get KEY~").await, ["END"; KEYS], "{later}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_that_is_not_sent_again_delays_the_next_write_only_briefly() {
    among_members(None, async |site| {
        ask_all(&site, 1, "set KEY 0 0 1~0~").await;
        let leave = send_and_leave(&site, 1, "delete KEY~", CLIENT_TIMEOUT);
        tokio::join!(biased; pause(&site, 2, 550 * MS), leave);
        let resumed = elapsed();
        sleep(50 * MS).await;
        assert_eq!(ask_all(&site, 1, "add KEY 0 0 1~1~").await, ["STORED"; KEYS]);
        assert!(elapsed() < resumed + 350 * MS, "{:?}", elapsed() - resumed);
        assert_eq!(ask_all(&site, 1, "delete KEY~").await, ["DELETED"; KEYS]);
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_client_that_leaves_loses_no_invalidation_and_no_write_that_wants_no_reply() {
    for (request, waited_ms, stall_ms, value) in [
        ("set KEY 0 0 1~7~", 500, 700, "7"),
        ("delete KEY~", 500, 700, "END"),
        ("incr KEY 1 noreply~", 500, 700, "1"),
        ("ma KEY q~", 500, 700, "1"),
        ("incr KEY 1~", 0, 150, "1"),
    ] {
        among_members(None, async move |site| {
            ask_all(&site, 1, "set KEY 0 0 1~0~").await;
            let leave = send_and_leave(&site, 1, request, waited_ms * MS);
            tokio::join!(biased; pause(&site, 2, stall_ms * MS), leave);
            sleep(SECOND).await;
            assert_eq!(ask_all(&site, 0, "get KEY~").await, [value; KEYS], "{request}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_write_behind_another_one_of_its_connection_undoes_no_later_write() {
    let undone = |without, earlier: &'static str| {
        among_members(without, async move |site| {
            let writes = async {
                send_and_leave(&site, 0, earlier, Duration::ZERO).await;
                sleep(100 * MS).await;
                ask_all(&site, 0, "delete KEY~").await
            };
            let ((), replies) = tokio::join!(biased; pause(&site, 2, 800 * MS), writes);
            assert!(
                !replies.iter().any(|reply| reply.contains("ERROR")),
                "{replies:?}"
            );
            sleep(SECOND).await;
            let values = ask_all(&site, 1, "get KEY~").await;
            values.iter().filter(|value| *value != "END").count()
        })
    };
    // `|` separates packets, so the last write of the second line is still in the socket when the client is paused.
    for earlier in [
        "delete KEY noreply~set KEY 0 0 3 noreply~old~",
        "set KEYx 0 0 1 noreply~1~|incr KEYx 1 noreply~|set KEY 0 0 3 noreply~old~",
        "delete KEY~get KEY~set KEY 0 0 3~old~",
    ] {
        assert_eq!(undone(None, earlier), 0, "{earlier}");
        assert!(
            undone(Some(Rule::UnparsedWritesKeepTheirOrder), earlier) > 0,
            "{earlier}"
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn pipelines_that_write_one_key_through_a_stall_all_succeed() {
    among_members(None, async |site| {
        let write = async |_| {
            let mut talk = Talk::with(&site.world, 0).await;
            talk.ask(&"set KEY 0 0 1~x~".repeat(100).replace("KEY", "hot"), 100)
                .await
        };
        let stalls = async {
            pause(&site, 1, 300 * MS).await;
            pause(&site, 2, 300 * MS).await;
        };
        let ((), replies) = tokio::join!(biased; stalls, join_all((0..20).map(write)));
        for (lines, took) in replies {
            assert_eq!(lines, ["STORED"; 100]);
            assert!(took < 3 * SECOND, "{took:?}");
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_member_that_was_cut_off_carries_out_only_the_deletes_whose_error_no_client_got() {
    let values_after = |without, deletes: &'static str, waited| {
        among_members(without, async move |site| {
            ask_all(&site, 2, "set KEY 0 0 3~old~").await;
            let meanwhile = async {
                send_and_leave(&site, 2, deletes, waited).await;
                sleep(8 * SECOND).await;
                assert_eq!(ask_all(&site, 0, "set KEY 0 0 3~new~").await, ["STORED"; KEYS]);
            };
            site.cut((&[2], &[0, 1]), (Link::Holds, Link::Holds), meanwhile)
                .await;
            assert!(site.await_sync().await);
            sleep(3 * SECOND).await;
            ask_all(&site, 1, "get KEY~").await
        })
    };
    for waited in [CLIENT_TIMEOUT, 6 * SECOND] {
        assert_eq!(values_after(None, "delete KEY~", waited), ["new"; KEYS]);
    }
    let without = Some(Rule::CutOffWritesAreForgotten);
    assert_eq!(
        values_after(without, "delete KEY~", CLIENT_TIMEOUT),
        ["END"; KEYS]
    );
    for owed in ["delete KEY noreply~", "delete KEY noreply~delete KEY~"] {
        assert_eq!(values_after(None, owed, CLIENT_TIMEOUT), ["END"; KEYS], "{owed}");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn an_item_that_all_members_change_expires_after_its_ttl() {
    const TTL: u32 = 20;
    // Servers count whole seconds.
    const ERROR_MAX: Duration = Duration::from_millis(1100);
    let worst_error = |without, change: &'static str| {
        among_members(without, async move |site| {
            for (member, ahead_ms) in [0, 330, 660].into_iter().enumerate() {
                site.machine(member).set_clock_ahead((200 + ahead_ms) * MS);
            }
            sleep(2 * SECOND).await;
            ask_all(&site, 0, &format!("add KEY 0 {TTL} 1~0~")).await;
            let began = elapsed();
            let lifetime = async |client: usize| {
                let mut talk = Talk::with(&site.world, client % 3).await;
                let request = of_key(change, client / 3);
                while elapsed() < began + 2 * TTL * SECOND
                    && !talk.ask(&request, 1).await.0[0].starts_with("NOT_")
                {
                    sleep(20 * MS).await;
                }
                (elapsed() - began).abs_diff(TTL * SECOND)
            };
            join_all((0..12).map(lifetime)).await.into_iter().max().unwrap()
        })
    };
    for change in ["incr KEY 1~", "append KEY 0 0 1~x~"] {
        let error = worst_error(None, change);
        assert!(error < ERROR_MAX, "{change}: {error:?}");
    }
    assert!(worst_error(Some(Rule::ReplicasKeepTheirExpiry), "incr KEY 1~") > ERROR_MAX);
}

#[test]
#[ignore = "slow without optimisation"]
fn no_write_fails_when_a_slow_member_is_set_aside() {
    among_members(None, async |site| {
        ask_all(&site, 0, "set KEY 0 0 1~0~").await;
        let ends = elapsed() + 5 * SECOND;
        let count = async |key| {
            let mut talk = Talk::with(&site.world, 0).await;
            let mut counted = 0;
            while elapsed() < ends {
                counted += 1;
                let (reply, _) = talk.ask(&of_key("incr KEY 1~", key), 1).await;
                assert_eq!(reply, [counted.to_string()]);
                sleep(20 * MS).await;
            }
        };
        let slow = Link::Slow(40 * MS);
        let meanwhile = async {
            join_all((0..KEYS).map(count)).await;
            assert!(site.world.sets_aside(0));
        };
        site.cut((&[2], &[0, 1]), (slow, slow), meanwhile).await;
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn the_simulation_detects_second_lock_holders_after_a_link_has_broken_while_idle() {
    among_members(None, async |site| {
        let meanwhile = async {
            sleep(12 * SECOND).await;
            let first = ask_all(&site, 1, "add KEY 0 0 1~x~").await;
            sleep(3 * SECOND).await;
            let second = ask_all(&site, 2, "add KEY 0 0 1~y~").await;
            let is_twice = |(first, second): (&String, &String)| first == "STORED" && second == "STORED";
            assert!(first.iter().zip(&second).any(is_twice), "{first:?} {second:?}");
        };
        site.cut((&[1], &[2]), (Link::Holds, Link::Holds), meanwhile)
            .await;
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn only_full_servers_get_keep_alives() {
    among_members(None, async |site| {
        for is_full in [false, true] {
            site.world.stages.seem_full.set(is_full);
            sleep(3 * SECOND).await;
            ask_all(&site, 0, "set KEY 0 0 1~0~").await;
            ask_all(&site, 0, "get KEY~").await;
            sleep(2 * SECOND).await;
            assert_eq!(site.world.stages.counts.get().keep_alives > 0, is_full);
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn multigets_send_few_keep_alives_unless_the_servers_are_full() {
    const ROUNDS: usize = 50;
    among_members(None, async |site| {
        let hits = || -> usize {
            let of_server = |(_, server): &(Host, CacheServer)| {
                let stats = server.ask("stats\r\n");
                let mut lines = str::from_utf8(&stats).unwrap().lines();
                let count = lines.find_map(|line| line.strip_prefix("STAT get_hits "));
                count.unwrap().parse::<usize>().unwrap()
            };
            site.running.borrow().values().map(of_server).sum()
        };
        ask_all(&site, 0, "set KEY 0 0 1~0~").await;
        let multiget = format!(
            "get{}~",
            String::from_iter((0..KEYS).map(|key| of_key(" KEY", key)))
        );
        let mut talk = Talk::with(&site.world, 0).await;
        for is_full in [false, true] {
            site.world.stages.seem_full.set(is_full);
            // The first reads of an item cause keep-alives of their own.
            talk.ask(&multiget, 1).await;
            sleep(5 * SECOND).await;
            let before = hits();
            for _ in 0..ROUNDS {
                assert_eq!(talk.ask(&multiget, 1).await.0.len(), 2 * KEYS + 1);
            }
            sleep(20 * MS).await;
            let more = hits() - before - ROUNDS * KEYS;
            assert_eq!(more > ROUNDS, is_full, "{more} further reads");
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn cas_works_at_any_member_with_32_bits_of_the_unique() {
    among_members(None, async |site| {
        ask_all(&site, 0, "set KEY 0 0 1~0~").await;
        for (reader, writer) in [(0, 0), (1, 1), (2, 2), (0, 1), (2, 0)] {
            let mut reads = Talk::with(&site.world, reader).await;
            let mut writes = Talk::with(&site.world, writer).await;
            for key in 0..KEYS {
                let (lines, _) = reads.ask(&of_key("gets KEY~", key), 1).await;
                let unique: u32 = lines[0].rsplit(' ').next().unwrap().parse().expect("32 bits");
                let cas = of_key(&format!("cas KEY 0 0 1 {unique}~1~"), key);
                assert_eq!(writes.ask(&cas.repeat(2), 2).await.0, ["STORED", "EXISTS"]);
            }
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn keys_with_healthy_replicas_stay_staged_while_a_member_is_down() {
    // The first member is the coordinator.
    for victim in [0, 2] {
        for end in [End::Orderly, End::Kill, End::PowerFailure] {
            among_members(None, async move |site| {
                ask_all(&site, 1, "set KEY 0 0 1~0~").await;
                site.stop(victim, end).await;
                // These times lie before and after the end of its session, a takeover, and the removal of its record.
                for (round, seconds) in [3, 5, 12, 60].into_iter().enumerate() {
                    sleep(seconds * SECOND).await;
                    let before = site.world.stages.counts.get().prepared;
                    let counters = ask_all(&site, 1, "incr KEY 1~").await;
                    assert_eq!(counters, vec![(round + 1).to_string(); KEYS]);
                    // A third of the keys has no replica there, and each of their writes is prepared twice.
                    let staged = (site.world.stages.counts.get().prepared - before) / 2;
                    assert!(staged >= KEYS as u64 / 6, "{victim} {end:?} {round}: {staged}");
                }
            });
        }
    }
}
