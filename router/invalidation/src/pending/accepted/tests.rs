use super::Verdict::{Continued, Older, Unknown};
use super::{Acceptance, Accepted, Probe, Verdict};
use crate::pending::contents::{Identity, Sighting};

/// A node whose run is named after its generation. From the second one on, its items are restored.
fn node(id: &str, generation: u64, uptime_seconds: u64) -> Sighting {
    Sighting {
        identity: Identity::Node {
            id: id.to_owned(),
            generation,
            run: generation.to_string(),
        },
        is_restored: generation > 1,
        savers: Vec::from_iter((1..generation).rev().take(16).map(|run| run.to_string())),
        uptime_seconds,
        age: None,
        items: 1000,
    }
}

fn memcached(pid: u64, started: u64) -> Sighting {
    Sighting {
        identity: Identity::Memcached { pid, started },
        ..node("", 1, 1100 - started)
    }
}

fn see_at(router: &mut Acceptance, seen: &Sighting, now_unix: u64) -> Option<Verdict> {
    let now = servers::clock::now();
    let probe = Probe {
        asked_at: now,
        now,
        now_unix,
        was_met: false,
    };
    let verdict = router.judge(seen, probe);
    router.note(seen, verdict, probe);
    verdict
}

fn see(router: &mut Acceptance, seen: &Sighting) -> Option<Verdict> {
    see_at(router, seen, 1100)
}

/// A router that has seen `first`, and the record that it has written.
fn after(first: &Sighting) -> (Acceptance, Option<Accepted>) {
    let mut router = Acceptance::default();
    let mut record = None;
    see_at(&mut router, first, 1000);
    exchange(&mut router, &mut record);
    (router, record)
}

fn exchange(router: &mut Acceptance, record: &mut Option<Accepted>) {
    router.learn(record.as_ref(), servers::clock::now());
    *record = router.to_record(record.as_ref(), 0).or(record.take());
    router.learn(record.as_ref(), servers::clock::now());
}

#[test]
fn only_the_cluster_s_own_older_contents_are_emptied() {
    let a = node("a", 5, 800);
    let m = memcached(7, 500);
    let empty = Sighting {
        items: 1,
        ..memcached(9, 200)
    };
    for (what, before, now, expected) in [
        ("the same process", &a, node("a", 5, 900), Continued),
        ("warm restarts", &a, node("a", 7, 1), Continued),
        ("a snapshot", &a, node("a", 3, 1), Older),
        ("an empty start", &a, node("b", 1, 50), Continued),
        ("another drive", &a, node("b", 9, 1), Unknown),
        ("a server that ran beside it", &a, node("b", 1, 900), Unknown),
        ("the same memcached", &m, memcached(7, 501), Continued),
        ("memcached -e", &m, memcached(8, 500), Continued),
        ("a new memcached", &m, memcached(7, 1090), Continued),
        ("another memcached", &m, memcached(9, 200), Unknown),
        ("a standby without items", &m, empty, Older),
        ("a node with items in its place", &m, node("a", 5, 1), Unknown),
    ] {
        assert_eq!(see(&mut after(before).0, &now), Some(expected), "{what}");
    }
}

/// A node with the contents `a` that the processes `savers` have saved.
fn saved_by(savers: &[&str], generation: u64) -> Sighting {
    Sighting {
        savers: Vec::from_iter(savers.iter().map(|run| (*run).to_owned())),
        ..node("a", generation, 1)
    }
}

#[test]
fn a_snapshot_is_noticed_after_any_number_of_unseen_restarts() {
    for (savers, generation, expected) in [
        (&["x", "5", "3", "1"][..], 9, Continued),
        (&["y", "x", "1"], 7, Older),
        (&["z", "y", "x", "1"], 9, Older),
        (&["x"; 16], 99, Older),
        // Nodes of earlier releases name only the last process.
        (&["x"], 7, Older),
        (&["x"], 9, Continued),
    ] {
        let verdict = see(&mut after(&node("a", 5, 1)).0, &saved_by(savers, generation));
        assert_eq!(verdict, Some(expected), "{savers:?}");
    }
}

#[test]
fn after_a_snapshot_only_the_items_that_the_last_process_saved_are_trusted() {
    for (saver, generation, expected) in [("3", 5, Continued), ("x", 9, Older)] {
        let (mut router, _) = after(&node("a", 5, 1));
        assert_eq!(see(&mut router, &node("a", 3, 1)), Some(Older));
        assert_eq!(see(&mut router, &saved_by(&[saver], generation)), Some(expected));
    }
}

#[test]
fn a_router_judges_by_what_another_one_has_seen() {
    for (missed, now, expected) in [
        (node("b", 1, 50), node("b", 2, 1), Continued),
        (node("a", 8, 50), node("a", 7, 1), Older),
    ] {
        let (mut busy, mut record) = after(&node("a", 5, 1));
        let mut idle = Acceptance::default();
        exchange(&mut idle, &mut record);
        see(&mut busy, &missed);
        exchange(&mut busy, &mut record);
        exchange(&mut idle, &mut record);
        assert_eq!(see(&mut idle, &now), Some(expected));
    }
}

#[test]
fn a_router_that_has_met_a_stranger_before_it_read_the_record_yields() {
    let (_, mut record) = after(&node("a", 5, 1));
    let mut router = Acceptance::default();
    let stranger = node("b", 9, 1);
    assert_eq!(see(&mut router, &stranger), None);
    exchange(&mut router, &mut record);
    assert!(router.is_disputed());
    assert_eq!(see(&mut router, &stranger), Some(Unknown));
    assert!(router.is_disputed() && router.has_stranger());
}

#[test]
fn a_stranger_is_emptied_once_any_router_has_adopted_it() {
    let (mut router, mut record) = after(&node("a", 5, 1));
    let stranger = node("b", 9, 1);
    assert_eq!(see(&mut router, &stranger), Some(Unknown));
    exchange(&mut router, &mut record);
    let mut other = Acceptance::default();
    exchange(&mut other, &mut record);
    other.adopt_stranger();
    exchange(&mut other, &mut record);
    exchange(&mut router, &mut record);
    assert_eq!(see(&mut router, &stranger), Some(Older));
    assert!(!router.has_stranger());
}

#[test]
fn a_record_from_a_backup_gets_the_newer_contents_back() {
    let (mut router, mut record) = after(&node("a", 5, 1));
    let mut backup = record.clone();
    see(&mut router, &node("a", 6, 1));
    exchange(&mut router, &mut record);
    exchange(&mut router, &mut backup);
    assert_eq!(backup, record);
}

#[test]
fn a_late_record_of_an_earlier_restart_disputes_nothing() {
    let (mut router, record) = after(&node("a", 5, 1));
    see(&mut router, &node("b", 1, 1));
    let mut late = router.to_record(record.as_ref(), 0);
    let last = node("c", 1, 0);
    assert_eq!(see(&mut router, &last), Some(Continued));
    exchange(&mut router, &mut late);
    assert!(!router.is_disputed());
    assert_eq!(late.unwrap().identity, last.identity);
}
