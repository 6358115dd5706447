use serde_json::{from_value, json};

use super::{EventLog, ServerStats, Stats};
use crate::measure::event::clause;

const ALL: &str = "A client emptied all servers (flush_all)";
const ONE: &str = "A client emptied b (flush_all)";

/// What a source answers.
#[derive(Debug, Clone, Copy)]
enum Answer {
    /// The count of flushes of a server, or of the router.
    Flushes(Option<&'static str>, u32),
    /// The routers' events: second, text and kind.
    Events(&'static [(u32, &'static str, &'static str)]),
    /// The line of the server b in `stats servers`.
    Server(&'static str),
}
use Answer::{Events, Flushes, Server};

/// The event log after these answers, each with its second.
fn after(answers: &[(u32, Answer)]) -> EventLog {
    let mut event_log = EventLog::default();
    let first = [
        Flushes(None, 0),
        Flushes(Some("a"), 0),
        Flushes(Some("b"), 0),
        Events(&[]),
    ];
    for &(second, answer) in first.map(|answer| (0, answer)).iter().chain(answers) {
        let now = f64::from(second);
        match answer {
            Flushes(server, count) => {
                let stats = [("cmd_flush", count), ("uptime", second)];
                let stats = stats.map(|(name, number)| (name, number.to_string()));
                event_log.stats(server, &ServerStats::of(stats), now);
            }
            Events(events) => {
                let events = events.iter().map(|(at, text, kind)| {
                    json!({"at": 1000 + at, "text": text, "times": 1, "price": {"kind": kind}})
                });
                let misses = json!({"now_unix": 1000 + second, "events": Vec::from_iter(events)});
                event_log.misses(from_value(misses).unwrap(), now);
            }
            Server(line) => event_log.servers(&Stats::from([("b".to_owned(), line.to_owned())]), now),
        }
    }
    event_log
}

fn told(answers: &[(u32, Answer)]) -> Vec<String> {
    let notices = after(answers).observations.notices;
    notices
        .iter()
        .map(|notice| clause(notice.action, &notice.label))
        .collect()
}

#[test]
fn an_event_is_told_once_and_in_the_same_words_whichever_source_is_first() {
    let mut answers = [
        Flushes(None, 1),
        Flushes(Some("a"), 1),
        Flushes(Some("b"), 1),
        Events(&[(20, ALL, "flush")]),
    ];
    for _ in 0..answers.len() {
        answers.rotate_left(1);
        assert_eq!(
            told(&answers.map(|answer| (21, answer))),
            ["all servers were emptied"],
            "{answers:?}"
        );
    }
    assert_eq!(
        told(&[(21, Events(&[(20, ALL, "flush")]))]),
        ["all servers were emptied"]
    );
    assert_eq!(
        told(&[(21, Events(&[(20, ONE, "flush")])), (27, Flushes(Some("b"), 1))]),
        ["b was emptied"]
    );
}

#[test]
fn two_events_within_seconds_are_both_told() {
    let answers = [
        (19, Events(&[(18, ONE, "flush")])),
        (22, Flushes(None, 1)),
        (23, Events(&[(18, ONE, "flush"), (22, ALL, "flush")])),
        (26, Flushes(None, 2)),
    ];
    let all = "all servers were emptied";
    assert_eq!(told(&answers), ["b was emptied", all, all]);
}

#[test]
fn an_event_of_another_router_is_not_new_when_its_time_shifts_or_it_returns() {
    let answers = [
        (
            20,
            Events(&[(19, "The keys user:* were deleted", "delete_by_prefix")]),
        ),
        (
            21,
            Events(&[(20, "The keys user:* were deleted", "delete_by_prefix")]),
        ),
        (22, Events(&[])),
        (
            23,
            Events(&[(19, "The keys user:* were deleted", "delete_by_prefix")]),
        ),
    ];
    assert_eq!(told(&answers), ["the keys user:* were deleted"]);
}

#[test]
fn a_restart_that_is_reported_after_the_return_belongs_to_the_outage() {
    let answers = [
        (0, Server("up; found:1")),
        (5, Server("tko; found:9 tko:1")),
        (7, Server("up; found:12 tko:1")),
        (9, Events(&[(9, "b restarted empty", "restart")])),
    ];
    assert_eq!(
        told(&answers),
        ["b stopped answering", "b is back", "b restarted empty"]
    );
    let notices = after(&answers).observations.notices;
    assert!(notices[2].at < notices[0].until, "{notices:?}");
}

#[test]
fn a_server_that_has_never_worked_in_the_run_was_down_from_the_start() {
    let down = ["b was down from the start"];
    assert_eq!(told(&[(0, Server("tko; found:7"))]), down);
    assert_eq!(
        told(&[(0, Server("up; found:7")), (2, Server("up; found:7 timeout:2"))]),
        down
    );
    let mut event_log = EventLog::default();
    event_log.server_health("b", true, 1.0);
    let notice = &event_log.observations.notices[0];
    assert_eq!(clause(notice.action, &notice.label), down[0]);
}
