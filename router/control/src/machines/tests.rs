//! Each row is a way in which two routers could use different machines, or an old value could return.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::records::{DesiredState, OnPartition, PoolRecord, Router, Seen, View};
use coordination::store::{Record, SessionId};
use decisions::{Job, Mode, Observed, Outcome, Pool, Settings};
use placement::Weight;
use placement::transition::{ResizeRecord, Server};
use serde_json::json;

use super::facts::Dns;
use super::{CAUSE, Candidate, Comparison, Effect, Facts, InUse, Inquiry, NewAddresses};
use crate::entries::Entries;
use crate::layout::Layout;
use proxy::route::tree::Config;

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

fn servers(addresses: &str) -> Vec<Server> {
    let server = |address: &str| Server {
        name: address[..1].to_owned(),
        address: address.to_owned(),
        weight: Weight::ONE,
    };
    addresses.split(' ').map(server).collect()
}

fn seen<T>(record: T) -> Seen<T> {
    Seen { revision: 1, record }
}

/// The last bytes of the IP addresses of the hosts `a` and `b`.
impl Dns for [u8; 2] {
    fn ips(&self, host: &str) -> Vec<IpAddr> {
        vec![ip(self[usize::from(host == "b")])]
    }
}

/// The leading router of a cluster whose pool has `a:1` on machine 1 and `b:1` on machine 2.
struct Scene {
    settings: Settings,
    view: View,
    seen: Observed,
    layout: Layout,
    entries: Entries,
    dns: [u8; 2],
    is_reachable: bool,
}

impl Scene {
    fn new() -> (Self, InUse) {
        let mut scene = Self {
            settings: Settings {
                mode: Mode::Cluster,
                id: "first-1".to_owned(),
                router: "first".to_owned(),
                name: "first".to_owned(),
                addresses: Default::default(),
                prefix: String::new(),
                first_epoch: 1,
                on_partition: OnPartition::Serve,
                lost_router_after: Duration::ZERO,
                copy_timeout: Duration::ZERO,
                rollout_time: Duration::ZERO,
            },
            view: View::default(),
            seen: Observed::default(),
            layout: Layout::default(),
            entries: Entries::default(),
            dns: [1, 2],
            is_reachable: true,
        };
        let pool = Pool {
            hash: String::new(),
            servers: Vec::new(),
            spread: Default::default(),
            is_discovered: false,
        };
        scene.layout.pools.insert("main".to_owned(), pool);
        scene.add_router("first-1", None);
        scene.set_record(ResizeRecord::first(
            1,
            String::new(),
            servers("a:1 b:1"),
            String::new(),
        ));
        scene.set_entries([1, 2], false);
        let mut in_use = InUse::default();
        scene.follow(&mut in_use);
        (scene, in_use)
    }

    fn add_router(&mut self, id: &str, machine_of_a: Option<u8>) {
        let written = json!({"name": id, "session": 7, "heard": 1, "confirmed": 1, "on_partition": "serve"});
        let mut router: Router = serde_json::from_value(written).unwrap();
        machine_of_a
            .into_iter()
            .for_each(|last| router.add_machine("a:1", ip(last)));
        self.view.alive.insert(SessionId(7));
        self.view.routers.insert(id.to_owned(), seen(router));
    }

    fn set_record(&mut self, ring: ResizeRecord) {
        let record = PoolRecord::from(ring);
        self.view.rings.insert("main".to_owned(), seen(record.clone()));
        self.seen.followed.insert("main".to_owned(), record);
    }

    fn set_entries(&mut self, [a, b]: [u8; 2], is_unclean: bool) {
        let entry = |last| json!({"machine": {"version": 1, "ips": [ip(last)], "is_unclean": is_unclean}});
        let key = String::new();
        let value = json!({"a:1": entry(a), "b:1": entry(b)}).to_string();
        self.entries.learn(Some(Arc::new(Record {
            key,
            value,
            revision: 1,
        })));
    }

    fn store_desired_state(&mut self, addresses: &str, from: &str) {
        let desired = DesiredState::nothing_but(servers(addresses), from);
        self.view.wants.insert("main".to_owned(), seen(desired));
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            settings: &self.settings,
            view: &self.view,
            seen: &self.seen,
            layout: &self.layout,
            entries: &self.entries,
            dns: Arc::new(self.dns),
            keeps_names: true,
            is_reachable: self.is_reachable,
            has_session: true,
        }
    }

    /// Follows the entries, and lets all requests end.
    fn follow(&self, in_use: &mut InUse) -> Vec<Effect> {
        let effects = in_use.follow(&self.facts(), &self.seen.followed);
        in_use.publish(&self.entries);
        effects
    }

    /// The switches and replacements when each comparison has `found` the same, `after` the answers have changed.
    fn decide(&self, in_use: &InUse, found: Comparison, after: Duration) -> (Vec<String>, Vec<NewAddresses>) {
        let config = json!({"pools": {"main": {"servers": ["a:1", "b:1"]}}, "route": "PoolRoute|main"});
        let config = Config::for_tests(config).unwrap();
        let servers = config
            .servers()
            .map(|(_, server)| (server.name.clone(), Arc::clone(server)));
        let facts = self.facts();
        let mut inquiry = Inquiry::default();
        let now: Instant = servers::clock::now();
        inquiry.raise(&facts, in_use, now);
        for address in Vec::from_iter(inquiry.addresses().cloned()) {
            inquiry.learn((address.clone(), facts.answer_for(&address), found), now);
        }
        let (_, replacements) = inquiry.answer(&facts, in_use, &servers.collect(), now + after);
        (inquiry.proposals(&facts).into_keys().collect(), replacements)
    }
}

/// An edit of the scene, and what is expected then.
type Row<T> = (&'static str, fn(&mut Scene), T);

#[test]
fn a_router_takes_the_next_machine_only_when_all_have_left_the_former_one() {
    let rows: [Row<bool>; 6] = [
        ("it is alone", |_| {}, true),
        (
            "another router has left",
            |scene| scene.add_router("second-1", Some(3)),
            true,
        ),
        (
            "another router has not left",
            |scene| scene.add_router("second-1", Some(1)),
            false,
        ),
        (
            "its own former process has not left",
            |scene| scene.add_router("first-0", Some(1)),
            true,
        ),
        (
            "the coordinator is away",
            |scene| scene.is_reachable = false,
            false,
        ),
        (
            "an unknown router serves",
            |scene| scene.seen.out_of_touch.extend(["third".to_owned()]),
            false,
        ),
    ];
    for (situation, edit, switches) in rows {
        let (mut scene, mut in_use) = Scene::new();
        scene.set_entries([3, 2], false);
        edit(&mut scene);
        assert_eq!(
            scene.follow(&mut in_use),
            [Effect::EndJobs, Effect::Rebuild],
            "{situation}"
        );
        assert!(
            in_use.is_waiting() && in_use.published()["a:1"] == ip(3),
            "{situation}"
        );
        scene.follow(&mut in_use);
        let expected = Vec::from_iter(switches.then(|| ip(3)));
        assert_eq!(in_use.machines()["a:1"], expected, "{situation}");
        assert_eq!(in_use.left()["a:1"], [ip(1)]);
    }
}

#[test]
fn a_router_that_starts_uses_no_machine_beside_another_routers() {
    for (of_other, expected) in [(1, vec![ip(1)]), (3, Vec::new())] {
        let mut scene = Scene::new().0;
        let mut in_use = InUse::default();
        scene.add_router("second-1", Some(of_other));
        scene.follow(&mut in_use);
        assert_eq!(in_use.machines()["a:1"], expected);
    }
}

#[test]
fn no_item_and_no_late_write_outlasts_a_switch_unseen() {
    let late = |from: &str, to: &str| Effect::PassLateWrites {
        from: from.to_owned(),
        to: to.to_owned(),
    };
    let empty = |address: &str| Effect::Empty(address.to_owned());
    for (situation, entries, is_unclean, expected) in [
        ("the machine is clean", &[[3, 2]][..], false, vec![]),
        ("the machine was left before", &[[3, 2]], true, vec![empty("a:1")]),
        (
            "the names swap",
            &[[2, 1]],
            false,
            vec![late("a:1", "b:1"), late("b:1", "a:1")],
        ),
        (
            "they share a machine for a while",
            &[[2, 2], [2, 3]],
            false,
            vec![late("b:1", "a:1"), empty("a:1")],
        ),
    ] {
        let (mut scene, mut in_use) = Scene::new();
        let mut effects = Vec::new();
        for machines in entries {
            scene.set_entries(*machines, is_unclean);
            effects.extend([(); 2].iter().flat_map(|()| scene.follow(&mut in_use)));
        }
        effects.retain(|effect| matches!(effect, Effect::Empty(_) | Effect::PassLateWrites { .. }));
        assert_eq!(effects, expected, "{situation}");
    }
}

#[test]
fn the_name_of_a_leaving_server_is_still_followed() {
    let (mut scene, mut in_use) = Scene::new();
    scene.set_record(scene.seen.followed["main"].fence(String::new(), servers("b:1"), String::new()));
    scene.set_entries([3, 2], false);
    scene.follow(&mut in_use);
    assert!(
        scene
            .follow(&mut in_use)
            .contains(&Effect::Moved("a:1".to_owned(), ip(3)))
    );
}

#[test]
fn a_switch_begins_only_if_the_routers_can_make_it_together() {
    let rows: [Row<[&[&str]; 2]>; 4] = [
        ("one name moves", |scene| scene.dns = [3, 2], [&["a:1"], &["a:1"]]),
        (
            "two names swap",
            |scene| scene.dns = [2, 1],
            [&["a:1", "b:1"], &["a:1", "b:1"]],
        ),
        (
            "only one of them is seen yet",
            |scene| scene.dns = [2, 2],
            [&[], &["a:1"]],
        ),
        (
            "a router is out of touch",
            |scene| {
                scene.dns = [3, 2];
                scene.seen.out_of_touch.insert("second-1".to_owned());
            },
            [&[], &[]],
        ),
    ];
    let gone = Comparison {
        old_runs: false,
        new: Candidate::Empty,
    };
    for (situation, edit, expected) in rows {
        let (mut scene, in_use) = Scene::new();
        edit(&mut scene);
        let switches = [0, 10].map(|after| scene.decide(&in_use, gone, Duration::from_secs(after)).0);
        assert_eq!(switches, expected, "{situation}");
    }
}

#[test]
fn a_running_machine_is_replaced_by_a_change_where_one_is_possible() {
    let rows: [Row<(usize, usize)>; 4] = [
        ("the pool is idle", |_| {}, (0, 1)),
        (
            "another change waits",
            |scene| scene.store_desired_state("a:1", "file"),
            (0, 0),
        ),
        (
            "an operator has aborted it",
            |scene| scene.store_desired_state("a:1 b:1", decisions::requests::ABORT),
            (0, 0),
        ),
        (
            "the pool has no record",
            |scene| scene.layout.pools.clear(),
            (1, 0),
        ),
    ];
    let runs = Comparison {
        old_runs: true,
        new: Candidate::Own,
    };
    for (situation, edit, expected) in rows {
        let (mut scene, in_use) = Scene::new();
        scene.dns = [3, 2];
        edit(&mut scene);
        let (switches, replacements) = scene.decide(&in_use, runs, Duration::from_secs(10));
        assert_eq!((switches.len(), replacements.len()), expected, "{situation}");
        assert!(
            replacements
                .iter()
                .all(|change| change.empties && change.new["a:1"] == "a/10.0.0.3:1")
        );
    }
}

#[test]
fn only_a_replacement_by_an_outdated_answer_is_withdrawn() {
    for (answer, cause, waited_ms, has_failed, is_withdrawn) in [
        (1, CAUSE, 10_000, true, true),
        (3, CAUSE, 10_000, true, false),
        (1, "file", 10_000, true, false),
        (1, CAUSE, 9_000, true, false),
        (1, CAUSE, 10_000, false, false),
    ] {
        let (mut scene, _) = Scene::new();
        scene.store_desired_state("a/10.0.0.3:1 b:1", cause);
        scene.dns = [answer, 2];
        scene.seen.unix_ms = waited_ms;
        let probe = Job::Probe {
            pool: "main".to_owned(),
            address: "a/10.0.0.3:1".to_owned(),
        };
        let failure = (Outcome::Failed(String::new()), servers::clock::now());
        scene.seen.outcomes.extend(has_failed.then_some((probe, failure)));
        assert_eq!(
            super::withdrawals(&scene.facts()).len(),
            usize::from(is_withdrawn)
        );
    }
}

#[test]
fn a_request_that_meets_a_rename_means_the_same_machine() {
    let (pinned, plain) = ("a/10.0.0.3:1 b:1", "a:1 b:1");
    for (in_force, machine, wanted, expected) in [
        (pinned, 3, plain, Some((plain, 1))),
        (pinned, 1, plain, None),
        (pinned, 3, "b:1", None),
        (plain, 3, pinned, Some((plain, 0))),
        (plain, 1, pinned, None),
    ] {
        let (mut scene, _) = Scene::new();
        scene.set_record(ResizeRecord::first(
            2,
            String::new(),
            servers(in_force),
            String::new(),
        ));
        scene.set_entries([machine, 2], false);
        scene.store_desired_state(wanted, "file");
        let facts = scene.facts();
        let written = BTreeSet::new();
        let amended = super::amended(&facts, &super::renames(&facts, &written)[0], &written);
        let amended = amended.map(|desired| (desired.servers, BTreeMap::len(&desired.renames)));
        let expected = expected.map(|(addresses, renames)| (servers(addresses), renames));
        assert_eq!(amended, expected, "{in_force} to {wanted}, entry {machine}");
    }
}

#[test]
fn a_machine_gets_its_plain_address_in_each_pool_that_has_it() {
    let (mut scene, _) = Scene::new();
    let spare = ResizeRecord::first(2, String::new(), servers("a/10.0.0.3:1"), String::new());
    scene.seen.followed.insert("spare".to_owned(), spare.into());
    for (machine, renamed) in [(1, 0), (3, 1)] {
        scene.set_entries([machine, 2], false);
        let renames = super::renames(&scene.facts(), &BTreeSet::new());
        assert_eq!(renames[1].new.len(), renamed, "entry {machine}");
    }
}
