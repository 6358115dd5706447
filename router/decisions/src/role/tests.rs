//! The rules of the role, as tables. Routers are named by one letter, which is also their id and their address.

use std::collections::BTreeMap;
use std::time::Duration;

use coordination::own::table::Table;
use coordination::records::{PoolRecord, View};
use coordination::store::{Record, Snapshot};
use coordination::{Origin, Term, line_of};
use placement::Weight;
use placement::transition::{ResizeRecord, Server};

use super::*;
use Standing::{Alone, Coordinator, Follower, Stranded};

const PREFIX: &str = "/hearth/c/";

/// The claim of `router` in the cluster that was founded at `founded`.
fn claim(founded: u64, number: u64, router: &str) -> Claim {
    let origin = Origin {
        unix_ms: founded,
        id: founded.to_string(),
    };
    let mut claim = founding(&report(router, None, Stranded), origin);
    claim.term.number = number;
    claim
}

pub(crate) fn report(router: &str, claim: Option<Claim>, standing: Standing) -> Report {
    Report {
        presence: None,
        voting: None,
        cluster: "c".to_owned(),
        router: router.to_owned(),
        name: router.to_owned(),
        address: Some(router.to_owned()),
        has_records: claim.is_some(),
        is_established: is_established(claim.as_ref(), standing, 100_000),
        claim,
        standing,
        servers: ["s1".to_owned()].into(),
        routers: ["x".to_owned()].into(),
    }
}

/// A router with `own`, whose directory has the store if the claim is its own.
fn own(report: Report) -> Own {
    let held = report.claim.clone().filter(|claim| claim.router == report.router);
    Own {
        via: match &report.claim {
            Some(claim) if held.is_none() => claim.address.clone(),
            _ => None,
        },
        held,
        may_found: true,
        order: None,
        silence: Duration::ZERO,
        leads_since_unix_ms: report.is_coordinator().then_some(50_000),
        report,
    }
}

fn heard(reports: impl IntoIterator<Item = Report>) -> Heard {
    let answer = |report: Report| Answer {
        via: report.address.clone().unwrap_or_default(),
        is_named: false,
        report,
    };
    Heard {
        answers: reports.into_iter().map(answer).collect(),
        is_complete: true,
        ..Heard::default()
    }
}

fn with<T>(mut value: T, edit: impl FnOnce(&mut T)) -> T {
    edit(&mut value);
    value
}

#[test]
fn each_event_of_a_machine_leads_to_its_step() {
    let (a1, b2, c2) = (claim(1, 1, "a"), claim(1, 2, "b"), claim(1, 2, "c"));
    let (young, established) = (claim(99_000, 1, "n"), claim(2, 1, "n"));
    let at = |router, claim: &Claim, standing| report(router, Some(claim.clone()), standing);
    let follow = |claim: &Claim| {
        let (claim, via) = (claim.clone(), claim.address.clone());
        Some(Step::Follow { claim, via })
    };
    let resume = |claim: &Claim| Some(Step::Resume(claim.clone()));
    let empty = |address: &str| {
        own(with(report("new", None, Stranded), |report| {
            report.address = Some(address.to_owned())
        }))
    };
    let copy = || {
        with(own(at("copy", &a1, Stranded)), |own| {
            own.held = Some(a1.clone());
            own.via = None;
        })
    };
    let posted = |claim: &Claim| with(heard([]), |heard| heard.posted.push(claim.clone()));
    let elsewhere = |report| {
        with(report, |report: &mut Report| {
            report.servers = ["other".to_owned()].into()
        })
    };
    let ordered = |own, order| with(own, |own: &mut Own| own.order = Some(order));
    let named = |report| with(heard([report]), |heard| heard.answers[0].is_named = true);
    let unfinished = |heard| with(heard, |heard: &mut Heard| heard.is_complete = false);
    let first = || own(at("a", &a1, Stranded));
    let silent = |own, seconds| with(own, |own: &mut Own| own.silence = Duration::from_secs(seconds));
    let resumed = a1.resumed(&report("copy", None, Stranded), true);
    let [presumed, presumed_earlier] = [60_000, 40_000].map(|unix_ms| {
        with(resumed.clone(), |changed| {
            changed.presumed_unix_ms = Some(unix_ms)
        })
    });
    #[rustfmt::skip]
    let table = [
        ("the first start", empty("a"), heard([]), Some(Step::Found)),
        ("not before all have had their time", empty("a"), unfinished(heard([])), None),
        ("only `own` founds", with(empty("a"), |own| own.may_found = false), heard([]), None),
        ("the item of a cluster that has ended", empty("a"), posted(&b2), Some(Step::Found)),
        ("reinstalled", empty("a"), heard([at("b", &a1, Stranded)]), resume(&a1)),
        ("reinstalled after a takeover", empty("a"), heard([at("c", &b2, Follower)]), follow(&b2)),
        ("a new machine while the coordinator is down", empty("d"), heard([at("b", &a1, Stranded)]), follow(&a1)),
        ("a retired router's address in another cluster", empty("d"), heard([elsewhere(at("b", &a1, Follower))]), Some(Step::Found)),
        ("a reboot", first(), heard([at("b", &a1, Follower)]), resume(&a1)),
        ("a reboot without a network", first(), heard([]), resume(&a1)),
        ("it asks before it serves", first(), unfinished(heard([])), None),
        ("repaired", first(), unfinished(heard([at("c", &b2, Follower)])), follow(&b2)),
        ("repaired, and only a server answers", first(), posted(&b2), follow(&b2)),
        ("the end of a partition", own(at("a", &a1, Alone)), posted(&b2), follow(&b2)),
        ("an outdated item", own(at("b", &b2, Coordinator)), posted(&a1), None),
        ("two promotions: the loser", own(at("b", &b2, Alone)), heard([at("c", &c2, Alone)]), follow(&c2)),
        ("two promotions: the winner", own(at("c", &c2, Alone)), heard([at("b", &b2, Alone)]), None),
        ("a lost reply to a hand-over", own(at("b", &a1, Stranded)), heard([at("a", &b2, Stranded)]), resume(&b2)),
        ("a follower waits for an operator", own(at("b", &a1, Stranded)), heard([at("c", &a1, Stranded)]), None),
        ("a clone of the coordinator", copy(), heard([at("a", &a1, Coordinator)]), follow(&a1)),
        ("a clone that reaches only a follower", copy(), heard([at("b", &a1, Follower)]), follow(&a1)),
        ("a clone without a network", copy(), heard([]), follow(&a1)),
        ("a new address", copy(), heard([at("b", &a1, Stranded)]), resume(&a1)),
        ("a new address, and no other router", with(copy(), |own| own.report.routers.clear()), heard([]), resume(&a1)),
        ("a new address, and nine seconds of silence", silent(copy(), 9), heard([]), follow(&a1)),
        ("a new address, and ten", silent(copy(), 10), heard([]), Some(Step::Presume(a1.clone()))),
        ("the original answers at last", silent(copy(), 10), heard([at("a", &a1, Coordinator)]), follow(&a1)),
        ("a server knows of a takeover", silent(copy(), 10), posted(&b2), follow(&b2)),
        ("no follower presumes", silent(own(at("b", &a1, Stranded)), 10), heard([]), None),
        ("the original meets its clone", own(at("a", &a1, Alone)), posted(&presumed), Some(Step::Outbid(presumed.clone()))),
        ("its follower stays", own(at("b", &a1, Follower)), heard([at("copy", &presumed, Alone)]), None),
        ("a follower finds the moved one", own(at("b", &a1, Stranded)), posted(&presumed), follow(&presumed)),
        ("the original has booted since", own(at("a", &a1, Alone)), posted(&presumed_earlier), follow(&presumed_earlier)),
        ("the copy had a witness", own(at("a", &a1, Alone)), posted(&resumed), follow(&resumed)),
        ("the clone does not outbid", own(at("copy", &presumed, Alone)), heard([at("a", &a1, Coordinator)]), None),
        ("`own` is new", ordered(own(at("b", &a1, Stranded)), Order::Lead), heard([]), Some(Step::Promote)),
        ("the address is new", ordered(own(at("b", &a1, Follower)), Order::Follow), named(elsewhere(at("n", &young, Alone))), follow(&young)),
        ("the address has another cluster", own(at("b", &a1, Stranded)), named(elsewhere(at("n", &young, Alone))), None),
        ("a founder meets an older cluster", own(at("n", &young, Coordinator)), heard([at("a", &a1, Alone)]), follow(&a1)),
        ("the older one stays", own(at("a", &a1, Alone)), heard([at("n", &young, Coordinator)]), None),
        ("a follower goes with its coordinator", own(at("m", &young, Stranded)), heard([at("n", &a1, Stranded)]), follow(&a1)),
        ("a forgotten machine boots", own(at("a", &a1, Alone)), heard([at("n", &established, Coordinator)]), follow(&established)),
        ("the running cluster stays", own(at("n", &established, Coordinator)), heard([at("a", &a1, Alone)]), None),
        ("two running clusters", own(at("a", &a1, Coordinator)), heard([at("n", &established, Coordinator)]), None),
    ];
    for (event, own, heard, expected) in table {
        assert_eq!(step(&own, &heard), expected, "{event}");
    }
    let two = heard([at("n", &established, Coordinator)]);
    assert_eq!(rival(&at("a", &a1, Coordinator), &two), Some(&established));
    assert_eq!(rival(&elsewhere(at("a", &a1, Coordinator)), &two), None);
}

#[test]
fn only_a_changed_option_is_an_order_and_no_return_beats_a_promotion() {
    let one = ["a".to_owned()];
    let two = ["a".to_owned(), "b".to_owned()];
    for (before, now, named, expected) in [
        (None, "own", &[][..], None),
        (Some("own"), "own", &[], None),
        (Some("http://a"), "own", &[], Some(Order::Lead)),
        (Some("own"), "http://a", &one, Some(Order::Follow)),
        (Some("http://a"), "http://a,b", &two, None),
    ] {
        assert_eq!(Order::of(before, now, named), expected, "{before:?} {now}");
    }
    let first = claim(1, 1, "a");
    let [a, b, z] = ["a", "b", "z"].map(|name| report(name, None, Stranded));
    assert_eq!(first.resumed(&a, true), first);
    assert!(first < first.resumed(&a, false) && first < first.resumed(&z, true));
    assert!(first.resumed(&z, true).resumed(&z, false) < first.promoted(&b));
}

#[test]
fn a_promotion_is_a_hand_over_if_it_can_be_and_waits_for_earlier_releases() {
    let a1 = claim(1, 1, "a");
    let at = |router, standing| report(router, Some(a1.clone()), standing);
    let earlier = |address: &str| {
        with(heard([]), |heard| {
            heard.without_role.push((address.to_owned(), false))
        })
    };
    let obstacle = Some(Obstacle::EarlierRelease("x".to_owned()));
    for (me, heard, expected) in [
        (at("a", Coordinator), heard([]), (Promotion::Unchanged, None)),
        (
            at("b", Follower),
            heard([at("a", Coordinator)]),
            (Promotion::HandOver("a".to_owned()), None),
        ),
        (
            at("b", Stranded),
            heard([at("c", Follower)]),
            (Promotion::TakeOver, None),
        ),
        (at("b", Stranded), earlier("x"), (Promotion::TakeOver, obstacle)),
        (
            at("b", Stranded),
            earlier("a stranger"),
            (Promotion::TakeOver, None),
        ),
        (report("b", None, Stranded), heard([]), (Promotion::Found, None)),
    ] {
        assert_eq!(promotion(&me, &heard), expected, "{me:?}");
    }
    let other = Obstacle::OtherCluster("d".to_owned());
    for (cluster, protocol, expected) in [
        ("c", 11, None),
        ("c", 10, Some(Obstacle::EarlierRelease("r".to_owned()))),
        ("d", 11, Some(other)),
    ] {
        let all = snapshot(1, &with_router(&format!("/hearth/{cluster}/"), protocol));
        assert_eq!(hand_over_obstacle(&all, PREFIX), expected);
    }
}

#[test]
fn the_item_on_the_servers_keeps_the_highest_term_and_settles() {
    let (a1, b2) = (claim(1, 1, "a"), claim(1, 2, "b"));
    let (old, new) = (
        report("a", Some(a1), Alone),
        report("b", Some(b2.clone()), Coordinator),
    );
    let stale = post(&old, None).unwrap();
    let current = post(&new, Some(&stale)).unwrap();
    assert_eq!(current.claim, b2);
    assert_eq!(
        (post(&old, Some(&current)), post(&new, Some(&current))),
        (None, None)
    );
    let moved = report("moved", Some(b2), Stranded);
    let joined = post(&moved, Some(&current)).unwrap();
    assert!(joined.routers.contains("moved") && joined.routers.contains("b"));
    assert_eq!(
        (post(&moved, Some(&joined)), post(&new, Some(&joined))),
        (None, None)
    );
}

fn servers(names: &str) -> Vec<Server> {
    let server = |name: char| Server {
        name: name.to_string(),
        address: format!("{name}:1"),
        weight: Weight::ONE,
    };
    names.chars().map(server).collect()
}

fn ring(epoch: u64, names: &str, wanted_unix_ms: u64) -> PoolRecord {
    let ring = ResizeRecord::first(epoch, "h".to_owned(), servers(names), String::new());
    with(PoolRecord::from(ring), |record| {
        record.wanted_unix_ms = wanted_unix_ms
    })
}

fn with_router(prefix: &str, protocol: u32) -> Vec<(String, String)> {
    let router = format!(
        r#"{{"name":"r","knows":{protocol},"session":7,"heard":1,"confirmed":1,"on_partition":"serve"}}"#
    );
    vec![
        (format!("{prefix}alive/7"), "\"r\"".to_owned()),
        (format!("{prefix}reader/r"), "{}".to_owned()),
        (format!("{prefix}router/r"), router),
    ]
}

fn snapshot(revision: u64, records: &[(String, String)]) -> Snapshot {
    let records = records
        .iter()
        .cloned()
        .map(|(key, value)| Record { key, value, revision });
    Snapshot {
        revision,
        records: records.collect(),
    }
}

#[test]
fn the_newest_records_are_those_of_the_highest_term_whatever_their_epoch() {
    let [first, second, founded] =
        [claim(1, 1, "a"), claim(1, 2, "b"), claim(9, 1, "n")].map(|claim| claim.term);
    let saved = |line: &Term, ring: PoolRecord| Holdings {
        line: Some(line.clone()),
        followed: BTreeMap::from([("p".to_owned(), ring)]),
        ..Holdings::default()
    };
    let read = |line: &Term, revision, ring: PoolRecord| {
        let mut records = with_router(PREFIX, 9);
        records.push((
            format!("{PREFIX}coordinator/line"),
            serde_json::to_string(line).unwrap(),
        ));
        records.push((format!("{PREFIX}ring/p"), serde_json::to_string(&ring).unwrap()));
        Holdings {
            snapshot: snapshot(revision, &records),
            read_in: Some(line.clone()),
            ..saved(line, ring)
        }
    };
    let whole = |held| {
        with(held, |holdings: &mut Holdings| {
            holdings.table = Some(Table::new(1))
        })
    };
    for (all, expected) in [
        (
            vec![
                read(&first, 5, ring(9, "ab", 0)),
                read(&first, 6, ring(10, "abc", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                read(&first, 99, ring(50, "ab", 0)),
                read(&second, 6, ring(10, "abc", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                read(&first, 5, ring(9, "ab", 0)),
                saved(&first, ring(13, "abc", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                read(&second, 5, ring(9, "abc", 0)),
                saved(&first, ring(50, "ab", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                whole(read(&founded, 99, ring(999, "ab", 0))),
                saved(&first, ring(9, "abc", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                whole(read(&first, 5, ring(9, "ab", 0))),
                read(&first, 6, ring(13, "abc", 0)),
            ],
            Some("abc"),
        ),
        (
            vec![
                whole(read(&first, 6, ring(9, "ab", 0))),
                read(&first, 6, ring(9, "ab", 0)),
            ],
            None,
        ),
    ] {
        let newest = Newest::of(&all, Some(&first.origin), PREFIX);
        let Some(names) = expected else {
            assert!(matches!(newest, Newest::Whole(_)));
            continue;
        };
        let begun = claim(1, 3, "c").term;
        let found = newest
            .begin_line(&begun, PREFIX, 1, host::clock::now())
            .read(PREFIX);
        let view = View::read(PREFIX, &found).unwrap();
        assert_eq!(view.rings["p"].record.new, servers(names), "{all:?}");
        assert!(view.rings["p"].record.is_distrusted() && view.routers().all(|router| view.is_alive(router)));
        assert_eq!((view.routers.len(), line_of(PREFIX, &found)), (1, Some(begun)));
        assert!(found.records.iter().all(|record| !record.key.contains("reader")));
    }
}

#[test]
fn only_keys_that_two_lines_have_placed_differently_are_stale() {
    use Served::{InClusterOf, InThisCluster, Never};
    let fence = |from: PoolRecord, names| {
        let ring = from
            .fence("h".to_owned(), servers(names), String::new())
            .distrusted();
        with(from.with(ring), |record| record.wanted_unix_ms += 1)
    };
    for (what, was, now, served, expected) in [
        (
            "no resize on either side",
            ring(10, "ab", 5),
            ring(17, "ab", 5),
            InThisCluster,
            None,
        ),
        (
            "the loser has the higher epoch",
            ring(30, "ab", 5),
            ring(11, "ab", 5),
            InThisCluster,
            None,
        ),
        (
            "a resize had just begun",
            ring(10, "ab", 5),
            fence(ring(10, "ab", 5), "abc"),
            InThisCluster,
            None,
        ),
        (
            "a founder with the same list",
            ring(9999, "ab", 0),
            ring(30, "ab", 5),
            InClusterOf(9),
            None,
        ),
        (
            "a founder with another list",
            ring(9999, "a", 0),
            ring(30, "ab", 5),
            InClusterOf(9),
            Some(Stale::Moved),
        ),
        (
            "it was switched off",
            ring(10, "ab", 5),
            ring(40, "b", 8),
            Never,
            None,
        ),
        (
            "the winner has resized",
            ring(10, "ab", 5),
            ring(16, "b", 8),
            InThisCluster,
            Some(Stale::Moved),
        ),
        (
            "both have, to the same epoch",
            ring(15, "a", 7),
            ring(15, "b", 8),
            InThisCluster,
            Some(Stale::Moved),
        ),
        (
            "the loser has, before a restart",
            ring(14, "a", 7),
            ring(11, "ab", 5),
            Never,
            Some(Stale::Moved),
        ),
        (
            "there and back",
            ring(10, "ab", 5),
            ring(19, "ab", 8),
            InThisCluster,
            Some(Stale::All),
        ),
    ] {
        assert_eq!(stale_keys(&was, &now, served), expected, "{what}");
    }
}
