//! Decisions about a pool with replicas.

use placement::Spread;

use super::Cluster;
use crate::{Copies, Mode};

/// Two routers, whose pool has changed from one copy to two.
fn with_two_replicas(servers: &str) -> Cluster {
    let mut cluster = Cluster::of(2, Mode::Cluster, servers);
    let spread = Spread {
        copies: 2,
        ..Spread::default()
    };
    cluster.desired(0, servers, |desired| desired.spread = Some(spread));
    cluster.run(3);
    assert_eq!(replicas(&cluster), (2, 2), "{:?}", cluster.story);
    cluster.story.clear();
    cluster
}

/// Returns how many complete copies of its keys the test pool has, and how many it should have.
fn replicas(cluster: &Cluster) -> (usize, usize) {
    let replicas = Copies::of(&cluster.view().rings["main"].record, |_| true);
    (replicas.full, replicas.wanted)
}

#[test]
fn a_restarted_server_is_refilled_once_for_all_routers() {
    let mut cluster = with_two_replicas("a b c");
    cluster.restarts.insert("b".to_owned(), 1);
    cluster.run(5);
    assert_eq!(cluster.story, ["fill from a", "fill from c"]);
    assert_eq!(replicas(&cluster), (2, 2));
}

#[test]
fn a_server_is_not_full_while_a_source_of_its_keys_is_silent() {
    let mut cluster = with_two_replicas("a b c");
    cluster.silent.insert("c".to_owned());
    cluster.run(2);
    assert_eq!(replicas(&cluster), (1, 2));
    cluster.restarts.insert("b".to_owned(), 1);
    cluster.run(5);
    assert_eq!(replicas(&cluster), (0, 2));
    cluster.silent.clear();
    cluster.run(5);
    assert_eq!((replicas(&cluster), cluster.count("fill from c")), ((2, 2), 1));
}

#[test]
fn a_full_server_stays_until_another_one_has_its_items() {
    let mut cluster = with_two_replicas("a b");
    cluster.restarts.insert("b".to_owned(), 1);
    cluster.desired(0, "b c", |_| {});
    cluster.run(5);
    let place = |event: &str| cluster.story.iter().position(|told| told == event);
    let (copied, left) = (place("copy a"), place("settle: a b -> b c"));
    assert!(copied.is_some() && copied < left, "{:?}", cluster.story);
    assert_eq!(
        (cluster.ring().as_str(), replicas(&cluster)),
        ("steady: b c", (2, 2))
    );
}

#[test]
fn copies_are_not_lowered_while_a_server_is_down() {
    let mut cluster = with_two_replicas("a b");
    cluster.silent.insert("b".to_owned());
    cluster.run(2);
    cluster.desired(0, "a b", |desired| desired.spread = Some(Spread::default()));
    cluster.run(1900);
    assert!(
        cluster.waits_for("only in-sync replica", false),
        "{:?}",
        cluster.story
    );
    cluster.silent.clear();
    cluster.run(10);
    assert_eq!(cluster.ring(), "steady: a b");
}
