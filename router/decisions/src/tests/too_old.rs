//! Nothing changes while a router of 0.5.0 or older runs.

use coordination::store::{SESSION_TTL, SessionId, Swap};
use serde_json::json;

use super::{Cluster, PREFIX};
use crate::Mode;

const DELAY: &str = "the router old runs 0.5.0 or older";

/// Registers a router of 0.5.0 that confirms everything, does not lead, and ends after [`SESSION_TTL`].
fn add_old_router(cluster: &mut Cluster) {
    let session = SessionId(1);
    cluster.store.open_session(session, SESSION_TTL, cluster.now);
    let record = json!({"name": "old", "knows": 10, "session": session, "heard": u64::MAX, "confirmed": u64::MAX,
        "on_partition": "miss"});
    for (key, session) in [("alive/1", Some(session)), ("router/z-1", None)] {
        let swap = Swap {
            key: format!("{PREFIX}{key}"),
            expected: 0,
            value: Some(record.to_string()),
            session,
        };
        cluster.store.swap(swap).unwrap();
    }
}

#[test]
fn a_request_is_not_stored_until_the_old_router_has_ended() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    add_old_router(&mut cluster);
    cluster.desired(1, "a b c", |_| {});
    cluster.run(4);
    assert!(cluster.waits_for(DELAY, false) && cluster.view().wants.is_empty());
    cluster.run(4);
    assert_eq!(cluster.ring(), "steady: a b c");
}

#[test]
fn a_stored_request_does_not_begin_until_the_old_router_has_ended() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.desired(1, "a b c", |_| {});
    cluster.step(1);
    assert!(!cluster.view().wants.is_empty());
    add_old_router(&mut cluster);
    cluster.run(4);
    assert!(cluster.waits_for(DELAY, false));
    assert_eq!(cluster.ring(), "steady: a b");
    cluster.run(4);
    assert_eq!(cluster.ring(), "steady: a b c");
}

#[test]
fn routes_do_not_switch_until_the_old_router_has_ended() {
    let mut cluster = Cluster::of(1, Mode::Cluster, "a b");
    add_old_router(&mut cluster);
    cluster.offer_other_routes(0);
    cluster.run(4);
    assert!(cluster.waits_for(DELAY, false) && cluster.routers[0].seen.offer.is_some());
    cluster.run(4);
    assert!(cluster.routers[0].seen.offer.is_none());
}
