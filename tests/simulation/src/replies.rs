//! Replies that depend on a certain order of requests, or on a certain setting, which seeds seldom choose.

use std::time::Duration;

use host::Rule;
use host::simulation::{Dice, Link, elapsed};
use placement::transition::Phase;
use tokio::time::sleep;

use super::operator::Operator;
use super::plan::{Cluster, ErrorReply, Extra, Plan, Process, Way};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without, set_links};
use super::talk::Talk;

#[test]
#[ignore = "slow without optimisation"]
fn a_pipelined_read_never_sees_the_write_behind_it() {
    in_cluster(cluster(1, 2), async |world| {
        // The get of a late server is repeated at another one, when the set could have arrived there.
        set_links(&world, 1, Link::Slow(Duration::from_millis(15)));
        let mut talk = Talk::with(&world, 0).await;
        for (number, read) in (0..60).zip(["get", "gets"].into_iter().cycle()) {
            let key = format!("order:{number}");
            let requests = format!("{read} {key}~set {key} 0 0 1~1~{read} {key}~set {key} 0 0 1~2~");
            let (mut lines, _) = talk.ask(&requests, 4).await;
            lines.retain(|line| !line.starts_with("VALUE"));
            assert_eq!(lines, ["END", "STORED", "1", "END", "STORED"], "{read} {key}");
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn requests_that_wait_for_each_other_get_an_error_at_the_deadline() {
    let replies = |rule| {
        let with_rules = Cluster {
            extra: Extra::RowsAndRateLimit,
            ..cluster(1, 2)
        };
        in_cluster_without(rule, with_rules, async |world| {
            let mut talk = Talk::with(&world, 0).await;
            let requests = "get row:901~delete row:901~get row:901 row:902~set row:901 0 0 1~x~";
            let (lines, _) = talk.ask(requests, 4).await;
            let (after, took) = Talk::with(&world, 0).await.ask("incr row:901 1~", 1).await;
            assert!(
                !after[0].contains("SERVER_ERROR") && took < SECOND,
                "{after:?} after {took:?}"
            );
            lines
        })
    };
    assert_eq!(replies(None), ["END", "NOT_FOUND", "END", "STORED"]);
    let stuck = replies(Some(Rule::WritesWaitAtTheRoot));
    assert!(
        stuck.iter().any(|line| line.starts_with("SERVER_ERROR")),
        "{stuck:?}"
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn no_get_finds_an_item_that_a_write_has_missed_at_the_gutter_during_a_change() {
    let found = |without: Option<Rule>| {
        let with_gutter = Cluster {
            extra: Extra::Failover,
            servers: 4,
            ..cluster(1, 1)
        };
        in_cluster_without(without, with_gutter, async |world| {
            let mut talk = Talk::with(&world, 0).await;
            let sets = String::from_iter((0..40).map(|key| format!("set moved:{key} 0 0 1~x~")));
            talk.ask(&sets, 40).await;
            // The items stay at the slow server that leaves, and one of their new servers fails.
            set_links(&world, 0, Link::Slow(Duration::from_millis(100)));
            let plan = Plan {
                events: Vec::new(),
                cluster: world.cluster,
                ..Plan::draw(0)
            };
            let operator = Operator::new(&world, &plan);
            let change = operator.request(0, world.list(Some(0)), Way::File, Duration::ZERO, Dice(0));
            let writes = async {
                while world.running(0).unwrap().shared.change.progress.borrow().phase != Phase::Pull {
                    assert!(elapsed() < 60 * SECOND, "the change must begin");
                    sleep(Duration::from_millis(1)).await;
                }
                world.machine(Process::Server(1)).kill();
                sleep(Duration::from_millis(10)).await;
                let requests = (0..40).map(|key| format!("prepend moved:{key} 0 0 1~y~get moved:{key}~"));
                talk.ask(&String::from_iter(requests), 80).await.0
            };
            let (lines, ()) = tokio::join!(biased; writes, change);
            let is_wrong = |pair: &&[String]| pair[0] == "NOT_STORED" && pair[1].starts_with("VALUE");
            lines.windows(2).filter(is_wrong).count()
        })
    };
    assert_eq!(found(None), 0);
    assert!(found(Some(Rule::FailoverTrustsOnlySets)) > 0);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_write_deletes_what_another_router_has_left_in_the_gutter() {
    let stale = |without: Option<Rule>| {
        let with_gutter = Cluster {
            extra: Extra::Failover,
            ..cluster(2, 1)
        };
        in_cluster_without(without, with_gutter, async |world| {
            let sets =
                |value: &str| String::from_iter((0..40).map(|key| format!("set page:{key} 0 0 3~{value}~")));
            let gets = String::from_iter((0..40).map(|key| format!("get page:{key}~")));
            let count = |lines: Vec<String>| lines.iter().filter(|line| *line == "old").count();
            (world.routers[0].machine).set_link(world.machine(Process::Server(0)), Link::Refuses);
            sleep(SECOND).await;
            let mut talk = Talk::with(&world, 0).await;
            talk.ask(&sets("old"), 40).await;
            assert_eq!(count(talk.ask(&gets, 40).await.0), 40);
            Talk::with(&world, 1).await.ask(&sets("new"), 40).await;
            count(talk.ask(&gets, 40).await.0)
        })
    };
    assert_eq!(stale(None), 0);
    assert!(stale(Some(Rule::FailoversAreMarked)) > 0);
}

#[test]
#[ignore = "slow without optimisation"]
fn no_value_returns_after_a_failed_write_was_answered_as_a_miss() {
    let returning = |rule, replicas| {
        let hiding = Cluster {
            hides_errors: true,
            ..cluster(2, replicas)
        };
        in_cluster_without(rule, hiding, async |world| {
            let writes = [
                "incr K 1~",
                "decr K 1~",
                "cas K 0 0 1 1~x~",
                "append K 0 0 1~x~",
                "replace K 0 0 1~x~",
                "touch K 0~",
                "ma K~",
                "ms K 1 MP~x~",
            ];
            let mut talk = Talk::with(&world, 0).await;
            let mut returning = 0;
            for key in 0..writes.len() {
                assert_eq!(talk.ask(&format!("set k{key} 0 0 1~5~"), 1).await.0, ["STORED"]);
            }
            (0..3).for_each(|server| set_links(&world, server, Link::Refuses));
            sleep(3 * SECOND).await;
            for (key, write) in writes.iter().enumerate() {
                let (reply, _) = talk.ask(&write.replace('K', &format!("k{key}")), 1).await;
                assert!(
                    ["NOT_FOUND", "NOT_STORED", "NF", "NS"].contains(&&*reply[0]),
                    "{write}: {reply:?}"
                );
            }
            (0..3).for_each(|server| set_links(&world, server, Link::Open));
            sleep(20 * SECOND).await;
            for key in 0..writes.len() {
                returning += usize::from(talk.ask(&format!("get k{key}~"), 1).await.0 != ["END"]);
            }
            returning
        })
    };
    assert_eq!([1, 2].map(|replicas| returning(None, replicas)), [0, 0]);
    assert!(returning(Some(Rule::HiddenErrorsDelete), 1) > 0);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_long_gat_stops_when_its_client_has_gone() {
    in_cluster(cluster(1, 1), async |world| {
        (0..3).for_each(|server| set_links(&world, server, Link::Slow(Duration::from_millis(4))));
        let mut talk = Talk::with(&world, 0).await;
        let stores = format!("set k 0 0 1000~{}~set last 0 0 1~x~", "x".repeat(1000));
        assert_eq!(talk.ask(&stores, 2).await.0, ["STORED"; 2]);
        Talk::with(&world, 0)
            .await
            .ask(&format!("gat 900{} last~", " k".repeat(20_000)), 0)
            .await;
        sleep(10 * SECOND).await;
        assert_eq!(talk.ask("mg last t~", 1).await.0, ["HD t-1"]);
        assert_ne!(talk.ask("mg k t~", 1).await.0, ["HD t-1"]);
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn no_value_returns_from_a_server_that_has_answered_writes_with_errors() {
    use ErrorReply::{ClientError, ClientErrorForWrites, Error, ErrorForWrites, Unauthenticated};
    const KEYS: usize = 30;
    // Returns how many old values are read, and how many of the keys that nobody has written.
    let found = |without: Option<Rule>, replicas, reply| {
        in_cluster_without(without, cluster(2, replicas), async move |world| {
            let ask = async |router, request: &str| {
                let mut replies = Vec::new();
                for key in 0..KEYS {
                    let request = request.replace('#', &key.to_string());
                    replies.extend(Talk::with(&world, router).await.ask(&request, 1).await.0);
                }
                replies
            };
            for kind in ["set", "ms", "delete", "md", "kept"] {
                assert_eq!(ask(0, &format!("ms {kind}# 1 F1~x~")).await, ["HD"; KEYS]);
            }
            let server = world.servers[0].process.borrow().clone();
            server.answer_with(Some(reply));
            for write in [
                "delete delete#~",
                "set set# 2 0 1~y~",
                "ms ms# 1 F2~y~",
                "md md#~",
            ] {
                ask(0, write).await;
            }
            server.answer_with(None);
            sleep(10 * SECOND).await;
            let mut found = [0; 2];
            for kind in ["set", "ms", "delete", "md", "kept"] {
                let replies = ask(1, &format!("mg {kind}# f~")).await;
                found[usize::from(kind == "kept")] +=
                    replies.iter().filter(|reply| *reply == "HD f1").count();
            }
            found
        })
    };
    for replicas in [1, 2] {
        for reply in [
            Unauthenticated,
            Error,
            ClientError,
            ErrorForWrites,
            ClientErrorForWrites,
        ] {
            assert_eq!(
                found(None, replicas, reply),
                [0, KEYS],
                "{reply:?}, {replicas} replicas"
            );
        }
        let [old, _] = found(Some(Rule::ErrorsAreNoConfirmations), replicas, ClientError);
        assert!(old > 0, "{replicas} replicas");
    }
}
