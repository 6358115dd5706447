//! The states of [`Serving`], seen through its gate.

use std::time::Duration;

use coordination::records::OnPartition;

use super::Cluster;
use crate::Mode;
use crate::serving::{Event, Gate, Others, Serving};

#[derive(Clone, Copy)]
enum Step {
    Session,
    NoSession,
    Happens(Event),
    OtherIsAhead,
    SignsVanish,
    Wait(u64),
}

/// Takes a router with saved records through `steps`. It decides after each, and once a second while it waits.
fn serves_after(on_partition: OnPartition, steps: &[Step]) -> bool {
    let mut cluster = Cluster::of(1, Mode::Cluster, "a b");
    let mut now = cluster.now;
    let mut router = cluster.routers.remove(0);
    let (session, _) = router.seen.session.take().unwrap();
    router.settings.on_partition = on_partition;
    let mut serving = Serving::new(Mode::Cluster, now);
    serving.on(Event::GotRecords, now);
    let mut others = Others {
        are_known: true,
        ..Others::default()
    };
    for step in steps {
        match step {
            Step::Session => router.seen.session = Some((session, now + Duration::from_secs(5))),
            Step::NoSession => router.seen.session = None,
            Step::Happens(event) => drop(serving.on(*event, now)),
            Step::OtherIsAhead => others.one_is_ahead = true,
            Step::SignsVanish => others.one_is_ahead = false,
            Step::Wait(seconds) => (0..*seconds).for_each(|_| {
                now += Duration::from_secs(1);
                serving.decide(&router.settings, &router.seen, others, now);
            }),
        }
        serving.decide(&router.settings, &router.seen, others, now);
    }
    matches!(serving.gate(), Gate::OpenUntil(until) if now < until)
}

#[test]
fn a_router_serves_only_while_its_records_can_be_the_newest() {
    use Step::{Happens, NoSession, OtherIsAhead, Session, SignsVanish, Wait};
    let (lost, works) = (Happens(Event::NetworkLost), Happens(Event::NetworkWorks));
    let rows: [(&str, &[Step], bool); 10] = [
        (
            "it was outdated a moment ago",
            &[OtherIsAhead, Wait(9), SignsVanish],
            false,
        ),
        ("it has just started", &[Wait(2)], false),
        ("it has checked the servers", &[Wait(3)], true),
        (
            "its coordinator answers",
            &[Happens(Event::StoreAnswered), Wait(3)],
            false,
        ),
        ("its coordinator is away", &[Session, NoSession, Wait(600)], true),
        (
            "another router is ahead",
            &[Session, NoSession, OtherIsAhead],
            false,
        ),
        ("a short outage", &[Session, NoSession, lost, Wait(29)], true),
        ("a long outage", &[Session, NoSession, lost, Wait(31)], false),
        ("just after an outage", &[Session, NoSession, lost, works], false),
        ("later", &[Session, NoSession, lost, works, Wait(3)], true),
    ];
    for (what, steps, serves) in rows {
        assert_eq!(serves_after(OnPartition::Serve, steps), serves, "{what}");
        assert!(!serves_after(OnPartition::Miss, steps), "{what}");
    }
    assert!(serves_after(OnPartition::Miss, &[Session]));
}
