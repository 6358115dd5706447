//! Tests of the gate's rules, and of its invariants under random input.

use super::gate::{Decision, Gate, Missed, Outcome, Settings};
use super::simulation::Random;
use super::{Limit, Micros, Request};

const MS: Micros = 1000;

fn gate<T>() -> Gate<T> {
    Gate::new(Settings {
        refuses: true,
        ..Settings::default()
    })
}

fn miss(gate: &mut Gate<&'static str>, now: Micros, keys: &[u64], who: &'static str) -> Decision {
    gate.missed(now, Missed { keys, client: None }, || (who, 0))
}

/// A gate that has learned that clients store their misses and that the database takes 5 ms.
fn learned() -> Gate<&'static str> {
    let mut gate = gate();
    for key in 1000..1032 {
        let now = key * 10 * MS;
        assert_eq!(miss(&mut gate, now, &[key], "before"), Decision::Miss);
        gate.stored(now + 5 * MS, key);
    }
    gate
}

const START: Micros = 20_000 * MS;

/// A gate that has just seen the answers of the database slow down to 400 ms.
fn slow() -> Gate<&'static str> {
    slowed(learned())
}

fn slowed(mut gate: Gate<&'static str>) -> Gate<&'static str> {
    for key in 0..20 {
        assert_eq!(
            miss(&mut gate, START - 900 * MS, &[2000 + key], "late"),
            Decision::Miss
        );
    }
    for key in 0..20 {
        gate.stored(START - 500 * MS + key * 10 * MS, 2000 + key);
    }
    assert!(gate.is_slow());
    gate
}

fn ask(gate: &mut Gate<&'static str>, now: Micros, request: Request<'_>) -> Decision {
    gate.ask(now, request, || ("asks", 0))
}

fn on(connection: u64, keys: &[u64]) -> Request<'_> {
    Request {
        connection: Some(connection),
        ..Request::new(keys)
    }
}

/// Starts reads of keys 1, 2, … until the limit is reached.
fn fill_up(gate: &mut Gate<&'static str>) -> u64 {
    let limit = gate.figures().limit.expect("it is known") as u64;
    for key in 1..=limit {
        assert_eq!(miss(gate, START, &[key], "first"), Decision::Miss);
    }
    limit
}

#[test]
fn one_client_reads_a_key_and_the_others_get_its_value() {
    let mut gate = learned();
    assert_eq!(miss(&mut gate, START, &[1], "one"), Decision::Miss);
    assert_eq!(miss(&mut gate, START, &[1], "two"), Decision::Wait);
    assert_eq!(miss(&mut gate, START, &[2], "other key"), Decision::Miss);
    assert!(gate.is_awaited(1) && !gate.is_awaited(2));
    gate.stored(START + 5 * MS, 1);
    assert_eq!(gate.decided().collect::<Vec<_>>(), [("two", Outcome::Stored)]);
}

#[test]
fn each_read_of_a_key_whose_server_does_not_answer_counts() {
    let mut gate = slow();
    let limit = gate.figures().limit.expect("it is known");
    for _ in 0..limit {
        assert_eq!(gate.unanswered(START, 1, None, || ("first", 0)), Decision::Miss);
    }
    for who in ["next", "last"] {
        assert_eq!(gate.unanswered(START, 1, None, || (who, 0)), Decision::Wait);
    }
    gate.stored(START + 5 * MS, 1);
    let decided: Vec<_> = gate.decided().collect();
    assert_eq!(
        decided,
        [("next", Outcome::Miss)],
        "nothing was stored that it could read"
    );
    for _ in 0..=limit {
        gate.stored(START + 6 * MS, 1);
    }
    assert_eq!(gate.figures().in_flight, 0);
}

#[test]
fn a_client_that_disappears_holds_up_the_others_for_a_few_response_times() {
    let mut gate = learned();
    assert_eq!(miss(&mut gate, START, &[1], "disappears"), Decision::Miss);
    assert_eq!(miss(&mut gate, START, &[1], "next"), Decision::Wait);
    assert_eq!(gate.next_wakeup(), Some(START + 20 * MS));
    gate.on_time(START + 20 * MS);
    assert_eq!(gate.decided().collect::<Vec<_>>(), [("next", Outcome::Miss)]);
}

#[test]
fn a_key_that_the_database_does_not_have_is_not_limited() {
    let mut gate = learned();
    for round in 0..2 {
        assert_eq!(
            miss(&mut gate, START + round * 200 * MS, &[1], "reads"),
            Decision::Miss
        );
        // Key 2 is stored, which shows that the database is up.
        assert_eq!(
            miss(&mut gate, START + round * 200 * MS, &[2], "reads"),
            Decision::Miss
        );
        gate.stored(START + round * 200 * MS + 5 * MS, 2);
        gate.on_time(START + round * 200 * MS + 100 * MS);
    }
    let in_flight = gate.figures().in_flight;
    for _ in 0..100 {
        assert_eq!(miss(&mut gate, START + 500 * MS, &[1], "reads"), Decision::Miss);
    }
    assert_eq!(gate.figures().in_flight, in_flight);
}

#[test]
fn a_key_whose_reads_timed_out_before_the_database_was_shown_slow_is_limited() {
    let mut gate = learned();
    for before in [2000 * MS, 1500 * MS] {
        assert_eq!(miss(&mut gate, START - before, &[7777], "lost"), Decision::Miss);
    }
    let mut gate = slowed(gate);
    fill_up(&mut gate);
    assert_eq!(miss(&mut gate, START, &[7777], "again"), Decision::Wait);
}

#[test]
fn a_client_does_not_wait_for_its_own_miss() {
    for mut gate in [learned(), slow()] {
        assert_eq!(ask(&mut gate, START, on(7, &[901, 902])), Decision::Miss);
        while !gate.is_full() {
            assert_eq!(gate.unanswered(START, 1, None, || ("other", 0)), Decision::Miss);
        }
        for keys in [&[901][..], &[902], &[901, 902]] {
            assert_eq!(ask(&mut gate, START + MS, on(7, keys)), Decision::Miss);
        }
        assert_eq!(ask(&mut gate, START + MS, on(8, &[901])), Decision::Wait);
    }
}

#[test]
fn the_parts_of_a_request_are_one_read_and_wait_together() {
    let mut gate = slow();
    let part = |keys| Request {
        part_of: Some(1),
        ..on(7, keys)
    };
    let limit = fill_up(&mut gate);
    assert_eq!(ask(&mut gate, START, part(&[901, 902])), Decision::Wait);
    assert_eq!(ask(&mut gate, START, part(&[903])), Decision::Wait);
    gate.stored(START + MS, 1);
    assert_eq!(gate.decided().count(), 2);
    assert_eq!(ask(&mut gate, START + 2 * MS, part(&[904])), Decision::Miss);
    let figures = gate.figures();
    assert_eq!((figures.in_flight as u64, figures.waited), (limit, 1));
}

#[test]
fn a_request_with_hits_is_never_refused() {
    let mut gate = slow();
    fill_up(&mut gate);
    let request = Request {
        may_refuse: false,
        ..on(7, &[901, 902])
    };
    assert_eq!(ask(&mut gate, START, request), Decision::Wait);
    gate.on_time(START + 200 * MS);
    assert_eq!(gate.decided().collect::<Vec<_>>(), [("asks", Outcome::Miss)]);
}

#[test]
fn a_pause_that_delays_all_reads_once_is_no_queue() {
    let mut gate = learned();
    for key in 0..40 {
        assert_eq!(miss(&mut gate, START, &[key], "paused"), Decision::Miss);
    }
    for key in 0..40 {
        gate.stored(START + 1500 * MS + key, key);
        assert!(!gate.is_slow());
    }
}

/// Runs 40 workers that miss new keys for 40 s. `database` gets the start of a read and returns its end.
/// Returns the most reads in progress in the last 15 s, and the time of the last refusal.
fn forty_workers(mut database: impl FnMut(Micros) -> Micros) -> (usize, Micros) {
    let mut gate = gate();
    let mut reads = Vec::new();
    let (mut idle, mut key, mut most, mut refused_at) = (40, 0, 0, 0);
    for now in (0..40_000 * MS).step_by(5000) {
        for (key, _) in reads.extract_if(.., |(_, end)| *end <= now) {
            gate.stored(START + now, key);
            idle += 1;
        }
        gate.on_time(START + now);
        for _ in 0..std::mem::take(&mut idle) {
            key += 1;
            if gate.ask(START + now, Request::new(&[key]), || (key, 0)) == Decision::Miss {
                reads.push((key, database(now)));
            }
        }
        for (key, outcome) in gate.decided() {
            match outcome {
                Outcome::Refused => {
                    idle += 1;
                    refused_at = now;
                }
                _ => reads.push((key, database(now))),
            }
        }
        most = if now < 25_000 * MS {
            0
        } else {
            most.max(reads.len())
        };
    }
    (most, refused_at)
}

#[test]
fn a_gate_that_starts_during_an_overload_finds_the_queue() {
    // The database begins a read every `gap`, and needs twice as long for it.
    for (gap, queue) in [
        (125 * MS, 0),
        (125 * MS, 5000 * MS),
        (25 * MS, 0),
        (40 * MS, 1600 * MS),
    ] {
        let mut free_at = queue;
        let (most, _) = forty_workers(|now| {
            free_at = free_at.max(now) + gap;
            free_at + gap
        });
        assert!(most <= 20, "{gap} and {queue}: {most} reads");
    }
}

#[test]
fn a_gate_that_starts_with_an_idle_database_tries_a_limit_only_if_it_is_very_slow() {
    for (took, refused_until) in [(20 * MS, 0), (1000 * MS, 0), (1500 * MS, 12_000 * MS)] {
        let mut random = Random(took);
        let (most, refused_at) = forty_workers(|now| now + took + random.next() % (took / 10));
        assert!(
            most == 40 && refused_at <= refused_until,
            "{took}: {most}, {refused_at}"
        );
    }
}

#[test]
fn a_client_that_asks_again_no_longer_reads_what_it_missed_before() {
    let mut gate = learned();
    for key in 1..500 {
        let request = Missed {
            keys: &[key],
            client: Some(7),
        };
        assert_eq!(
            gate.missed(START, request, || ("never stores", 0)),
            Decision::Miss
        );
        assert_eq!(gate.figures().in_flight, 1);
    }
}

#[test]
fn nobody_waits_for_a_value_that_is_older_than_a_delete() {
    let mut gate = gate();
    assert_eq!(miss(&mut gate, START, &[1], "reads"), Decision::Miss);
    gate.deleted(1);
    assert_eq!(miss(&mut gate, START, &[1], "after the delete"), Decision::Miss);
}

#[test]
fn a_request_for_many_keys_waits_once_and_is_decided_as_a_whole() {
    let mut gate = learned();
    fill_up(&mut gate);
    let many: Vec<u64> = (100..160).collect();
    assert_eq!(miss(&mut gate, START, &many, "many"), Decision::Wait);
    gate.stored(START + 5 * MS, 1);
    assert_eq!(gate.decided().collect::<Vec<_>>(), [("many", Outcome::Miss)]);
}

#[test]
fn the_most_important_is_next_and_then_the_newest_once_there_are_too_many() {
    let mut gate = slow();
    fill_up(&mut gate);
    for (key, who, level) in [
        (100, "old", 1),
        (101, "unimportant", 0),
        (102, "new", 1),
        (103, "newest", 1),
    ] {
        let request = Missed {
            keys: &[key],
            client: None,
        };
        let now = START + (key - 100) * MS;
        assert_eq!(gate.missed(now, request, || (who, level)), Decision::Wait);
    }
    let mut next = |key, now| {
        gate.stored(now, key);
        gate.decided().map(|(who, _)| who).collect::<Vec<_>>()
    };
    assert_eq!(next(1, START + 5 * MS), ["old"]);
    let all: Vec<_> = (2..5).flat_map(|key| next(key, START + 110 * MS)).collect();
    assert_eq!(all, ["newest", "new", "unimportant"]);
}

#[test]
fn a_timed_out_wait_ends_with_the_configured_outcome() {
    for (mut gate, refuses, outcome) in [
        (slow(), true, Outcome::Refused),
        (slow(), false, Outcome::Miss),
        (learned(), true, Outcome::Miss),
    ] {
        gate.set(Settings {
            refuses,
            wait_us: 10 * MS,
            waiting_max: 2,
        });
        fill_up(&mut gate);
        for who in ["one", "two", "three"] {
            assert_eq!(
                miss(&mut gate, START, &[who.len() as u64 + 500], who),
                Decision::Wait
            );
        }
        let decided: Vec<_> = gate.decided().collect();
        assert_eq!(decided, [("one", outcome)], "only two may wait");
        gate.on_time(START + 10 * MS);
        assert_eq!(gate.decided().count(), 2);
    }
}

#[test]
fn every_waiting_client_gets_one_decision_in_time() {
    for seed in 0..40 {
        let mut random = Random(seed);
        let settings = Settings {
            wait_us: 50 * MS,
            refuses: seed % 2 == 0,
            waiting_max: 20,
        };
        let mut gate: Gate<(usize, Micros)> = Gate::new(settings);
        let mut now = START;
        let mut waits = 0;
        let mut found = vec![0; 4000];
        for step in 0..4000 {
            now += random.next() % (2 * MS);
            let keys: Vec<u64> = (0..=random.next() % 3).map(|_| random.next() % 50).collect();
            match random.next() % 4 {
                0 | 1 => {
                    let client = Some(random.next() % 5).filter(|client| *client > 0);
                    let request = Request {
                        connection: client,
                        is_in_turn: !random.next().is_multiple_of(3),
                        part_of: client.filter(|_| random.next() % 3 > 1),
                        is_storable: !random.next().is_multiple_of(9),
                        may_wait: !random.next().is_multiple_of(9),
                        ..Request::new(&keys)
                    };
                    let decision = gate.ask(now, request, || ((step, now), step % 9));
                    waits += usize::from(decision == Decision::Wait);
                }
                2 => gate.stored(now, keys[0]),
                _ => gate.deleted(keys[0]),
            }
            // A real caller calls `on_time` at the gate's wakeup times.
            gate.on_time(now);
            for ((number, since), _) in gate.decided() {
                found[number] += 1;
                assert!(now <= since + settings.wait_us + 2 * MS, "seed {seed}");
            }
            let figures = gate.figures();
            assert!(
                figures.waiting <= settings.waiting_max,
                "seed {seed}: {figures:?}"
            );
        }
        gate.on_time(now + settings.wait_us);
        gate.decided().for_each(|((number, _), _)| found[number] += 1);
        gate.on_time(now + 60_000 * MS);
        assert_eq!(gate.figures().in_flight, 0, "seed {seed}");
        assert!(found.iter().all(|times| *times <= 1), "seed {seed}");
        assert_eq!(found.iter().sum::<usize>(), waits, "seed {seed}");
    }
}

#[test]
fn the_limit_stays_in_its_bounds_whatever_responses_come() {
    for seed in 0..40 {
        let mut random = Random(seed);
        let mut limit = Limit::default();
        let mut now = START;
        for _ in 0..5000 {
            now += random.next() % (20 * MS);
            let took = random.next() % (1 << (random.next() % 24));
            let in_flight = usize::try_from(random.next() % 100).expect("small");
            match random.next() % 50 {
                0 => limit.unanswered(now),
                1 => limit.not_answered(took),
                _ => limit.answered(now - took, now, in_flight),
            }
            assert!((1..=10_000).contains(&limit.get()), "seed {seed}: {limit:?}");
        }
    }
}
