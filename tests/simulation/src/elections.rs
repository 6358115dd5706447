//! Members elect their coordinator, and keep the records that it has acknowledged.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use control::role::Force;
use coordination::store::{Swap, Swapped};
use host::simulation::{Dice, DiskState, Link, Setup, elapsed};
use tokio::time::sleep;

use super::member_plan::Join;
use super::member_site::Site;
use super::plan::End;
use super::router::Running;
use super::runner::Runner;
use super::story::eventually;
use super::world::Broken;

const SECOND: Duration = Duration::from_secs(1);
/// It is outside the cluster's prefix, so a takeover by force would not keep it.
const RECORDS: &str = "/test/";

/// Runs `story` on a cluster that is in sync. Returns the fingerprint of the run.
fn run(seed: u64, members: usize, story: impl AsyncFnOnce(&Site) + 'static) -> u64 {
    let setup = Setup {
        seed,
        latency_max_ms: 3,
        trace: super::trace::if_asked().filter(|_| std::env::var("TRACE").is_ok_and(|what| what != "logs")),
        ..Setup::default()
    };
    let told = async move {
        let site = Site::new(Join::Addresses, true, &mut Dice(seed));
        if site.found(members).await {
            story(&site).await;
            site.await_sync().await;
        }
        site.world.is_over.set(true);
        site.verdict()
    };
    let verdict = match super::trace::if_asked() {
        Some(sink) => super::trace::with_logs(sink, || Runner::tell(setup, told)),
        None => Runner::tell(setup, told),
    };
    assert!(verdict.broken.is_empty(), "seed {seed}: {:#?}", verdict.broken);
    verdict.fingerprint
}

impl Site {
    /// The running members, with the coordinator first and the other voters next.
    fn by_rank(&self) -> Vec<usize> {
        let voters = self.voters();
        let mut all = self.present();
        all.sort_by_key(|(address, name)| (!self.leads(*address), !voters.contains(name)));
        all.into_iter().map(|(address, _)| address).collect()
    }

    fn voters(&self) -> BTreeSet<String> {
        let voting = self.coordinator().and_then(|report| report.voting);
        voting.map_or_default(|own| own.voters)
    }

    fn node(&self, address: usize) -> Option<u64> {
        Some(self.report(address)?.voting?.node)
    }

    /// Returns whether the member at `at` has got a new record acknowledged.
    async fn writes(&self, at: usize, name: &str) -> bool {
        let swap = Swap {
            key: format!("{RECORDS}{name}"),
            expected: 0,
            value: Some("1".to_owned()),
            session: None,
        };
        let write = async |running: Rc<Running>| running.shared.role.as_ref()?.store().swap(swap).await.ok();
        matches!(self.world.ask(at, write).await.flatten(), Some(Swapped::Done(_)))
    }

    async fn records(&self, at: usize) -> Option<String> {
        let read =
            async |running: Rc<Running>| running.shared.role.as_ref()?.store().read(RECORDS).await.ok();
        let records = self.world.ask(at, read).await??.records;
        Some(Vec::from_iter(records.iter().map(|record| &record.key[RECORDS.len()..])).join(" "))
    }

    async fn expect_records(&self, at: usize, expected: &str, within: Duration) {
        let differs = async || {
            let found = self.records(at).await;
            (found.as_deref() != Some(expected))
                .then(|| format!("the records are {found:?}, not {expected:?}"))
        };
        eventually(&self.world, Broken::NoRecovery, within, differs).await;
    }

    async fn promote(&self, at: usize, force: Force) {
        let promote = async move |running: Rc<Running>| {
            let role = running.shared.role.clone().expect("a role");
            role.promote(force)
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        };
        assert_eq!(self.world.ask(at, promote).await, Some(Ok(())));
        assert!(self.leads(at));
    }
}

async fn lose_coordinator(site: &Site) {
    let all = site.by_rank();
    assert!(site.writes(all[1], "a").await);
    let host = site.stop(all[0], End::PowerFailure).await;
    site.expect_records(all[2], "a", 5 * SECOND).await;
    assert!(site.writes(all[2], "b").await);
    site.boot(all[0], host);
    site.await_sync().await;
    site.expect_records(all[0], "a b", SECOND).await;
}

#[test]
fn a_coordinator_that_loses_its_power_is_replaced_in_seconds_and_the_seed_repeats() {
    assert_eq!(run(1, 3, lose_coordinator), run(1, 3, lose_coordinator));
}

#[test]
fn a_coordinator_that_is_cut_off_acknowledges_nothing() {
    // In the second case it sends, and gets no replies.
    for (seed, there) in [(2, Link::Holds), (3, Link::Open)] {
        run(seed, 3, async move |site| {
            let all = site.by_rank();
            let meanwhile = async {
                assert!(!site.writes(all[0], "a").await);
                sleep(5 * SECOND).await;
                assert_eq!(site.records(all[0]).await, None);
                assert!(site.writes(all[1], "b").await);
            };
            site.cut((&all[..1], &all[1..]), (there, Link::Holds), meanwhile)
                .await;
            site.await_sync().await;
            assert!(
                site.records(all[0])
                    .await
                    .is_some_and(|records| records.ends_with('b'))
            );
        });
    }
}

#[test]
fn all_records_outlast_a_power_failure_after_which_the_coordinator_stays_off() {
    run(4, 3, async |site| {
        let all = site.by_rank();
        assert!(site.writes(all[0], "a").await);
        let mut hosts = Vec::new();
        for member in &all {
            hosts.push((*member, site.stop(*member, End::PowerFailure).await));
        }
        let (coordinator, host) = hosts.remove(0);
        hosts
            .into_iter()
            .for_each(|(member, host)| site.boot(member, host));
        site.expect_records(all[1], "a", 8 * SECOND).await;
        site.boot(coordinator, host);
    });
}

#[test]
fn a_spare_member_gets_the_vote_of_one_that_stops_or_stays_silent() {
    for (seed, end, after) in [
        (5, End::Orderly, Duration::ZERO),
        (6, End::PowerFailure, 14 * SECOND),
    ] {
        run(seed, 4, async move |site| {
            let all = site.by_rank();
            let first = site.stop(all[1], end).await;
            sleep(after + SECOND / 4).await;
            assert!(site.writes(all[0], "a").await);
            let second = site.stop(all[0], End::PowerFailure).await;
            site.expect_records(all[3], "a", 5 * SECOND).await;
            site.boot(all[1], first);
            site.boot(all[0], second);
        });
    }
}

#[test]
fn a_restored_voter_gets_a_new_id_and_a_moved_one_keeps_its_own() {
    run(7, 3, async |site| {
        let all = site.by_rank();
        let (backup, before) = (site.machine(all[1]).disk_image(), site.node(all[1]));
        assert!(site.writes(all[0], "a").await);
        sleep(SECOND).await;
        let restore = |host: &mut super::member_site::Host| host.disk = backup.clone();
        site.restart((&all[1..2], &all[1..2]), End::Kill, SECOND, restore)
            .await;
        site.await_sync().await;
        let restored = site.node(all[1]);
        assert!(restored.is_some() && restored != before);

        let moved = site.new_address();
        site.restart((&all[1..2], &[moved]), End::Orderly, SECOND, |_| {})
            .await;
        site.await_sync().await;
        assert_eq!(site.node(moved), restored);
        site.expect_records(moved, "a", SECOND).await;
    });
}

#[test]
fn a_member_takes_over_if_most_voters_have_lost_their_logs() {
    run(8, 3, async |site| {
        let all = site.by_rank();
        let others = site.present();
        let reinstall =
            |host: &mut super::member_site::Host| *host = site.new_host(host.name.clone(), &others);
        site.restart((&all[..2], &all[..2]), End::PowerFailure, SECOND, reinstall)
            .await;
    });
}

#[test]
fn a_voter_with_a_full_disk_leaves_the_role_to_another() {
    run(9, 3, async |site| {
        let all = site.by_rank();
        site.machine(all[0]).set_disk_state(DiskState::Full);
        site.writes(all[0], "a").await;
        sleep(5 * SECOND).await;
        assert!(site.writes(all[0], "b").await && !site.leads(all[0]));
        site.machine(all[0]).set_disk_state(DiskState::Fine);
    });
}

#[test]
fn slow_disks_on_all_machines_cost_no_session() {
    // No election succeeds with the slower ones.
    for (seed, sync) in [(12, SECOND / 4), (13, 3 * SECOND)] {
        run(seed, 3, async move |site| {
            let all = site.by_rank();
            site.store_sessions().await;
            let set = |state| {
                all.iter()
                    .for_each(|member| site.machine(*member).set_disk_state(state))
            };
            set(DiskState::Slow(sync));
            let is_acknowledged = site.writes(all[0], "a").await;
            for _ in 0..8 {
                sleep(5 * SECOND).await;
                site.expect_sessions(sync).await;
            }
            set(DiskState::Fine);
            site.await_sync().await;
            site.expect_sessions(sync).await;
            if sync < SECOND {
                assert!(is_acknowledged && site.leads(all[0]));
            }
        });
    }
}

#[test]
fn a_promotion_moves_the_role_to_any_member_and_by_force_to_a_sole_survivor() {
    run(10, 4, async |site| {
        let all = site.by_rank();
        assert!(site.writes(all[0], "a").await);
        for member in [all[1], all[3]] {
            let began = elapsed();
            site.promote(member, Force::No).await;
            site.expect_records(member, "a", SECOND).await;
            assert!(elapsed() < began + SECOND);
            site.await_sync().await;
        }
        let mut hosts = Vec::new();
        for member in &all[..3] {
            hosts.push((*member, site.stop(*member, End::Kill).await));
        }
        sleep(3 * SECOND).await;
        assert!(!site.writes(all[3], "b").await);
        site.promote(all[3], Force::Yes).await;
        assert!(site.writes(all[3], "c").await);
        hosts
            .into_iter()
            .for_each(|(member, host)| site.boot(member, host));
        site.await_sync().await;
        site.expect_records(all[0], "c", SECOND).await;
    });
}

#[test]
fn the_records_return_to_one_file_when_two_members_are_left() {
    run(11, 3, async |site| {
        let all = site.by_rank();
        assert!(site.writes(all[0], "a").await);
        let name = site.running.borrow()[&all[2]].0.name.clone();
        let leave = async move |running: Rc<Running>| running.control.leave(name).await;
        site.world.ask(all[0], leave).await;
        sleep(10 * SECOND).await;
        site.stop(all[2], End::Orderly).await;
        site.await_sync().await;
        let other = site.stop(all[1], End::Kill).await;
        site.restart((&all[..1], &all[..1]), End::Kill, SECOND, |_| {})
            .await;
        site.expect_records(all[0], "a", 5 * SECOND).await;
        site.boot(all[1], other);
    });
}
