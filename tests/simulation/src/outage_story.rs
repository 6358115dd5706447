//! Runs a plan for an outage among members. It may cost no session, lock or increment, and cause no stale read, unless
//! the plan's standard excuses that.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use futures_util::future::join_all;
use host::simulation::{Dice, Link, Setup, elapsed};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::client::DALLI_TIMEOUT;
use super::idle_sessions::IdleSessions;
use super::member_plan::{Join, Victim};
use super::member_site::Site;
use super::outage_plan::{Outage, OutagePlan, Standard};
use super::plan::End;
use super::runner::Runner;
use super::story::Verdict;
use super::trace::PRINT;
use super::users::{Limit, Users};

/// So many clients share the machines, but each machine has at least one.
const CLIENTS: usize = 9;
/// How long the clients work before the outage, and after it.
const CALM: Duration = Duration::from_millis(1500);
/// Gets wait for the end of a cut of this length.
const BRIDGED_MAX: Duration = Duration::from_millis(1500);
/// A machine whose clocks have stood still cannot know that its lease has ended, so it may be stale for so long.
const UNAWARE_MAX: Duration = Duration::from_millis(600);

/// Returns what a plan breaks, and how many harms each limit has excused.
pub(super) fn run(
    plan: &OutagePlan,
    without: Option<String>,
    prints_traffic: bool,
) -> (Verdict, BTreeMap<Limit, u64>) {
    let setup = Setup {
        seed: plan.seed,
        latency_max_ms: plan.latency_max_ms,
        without,
        trace: prints_traffic.then_some(PRINT),
    };
    let (sender, excuses) = channel();
    let verdict = Runner::tell(setup, tell(plan.clone(), sender));
    (verdict, excuses.try_recv().unwrap_or_default())
}

/// Sends to `excuses` how many harms the limits of the design have excused.
async fn tell(plan: OutagePlan, excuses: Sender<BTreeMap<Limit, u64>>) -> Verdict {
    let mut dice = Dice(!plan.seed);
    let site = Site::new(Join::Addresses, plan.stages, &mut dice);
    (site.world.stages.seem_full).set(super::stages::seem_full_in(plan.seed));
    if matches!(plan.outage, Outage::Suspension { .. } | Outage::Revert { .. }) {
        (0..plan.members).for_each(|address| site.machine(address).use_own_clocks());
    }
    if site.found(plan.members).await {
        let mut all = site.addresses();
        let victim = match plan.victim {
            Victim::Coordinator => all.iter().position(|address| site.leads(*address)).unwrap_or(0),
            Victim::Other(place) => place,
        };
        all.rotate_left(victim);
        let idle = match plan.standard {
            Standard::Documented => None,
            Standard::Strict => Some(IdleSessions::store(&site.world, &all, &mut dice).await),
        };
        let mut revert = None;
        if let Outage::Revert { .. } = plan.outage {
            sleep(CALM).await;
            revert = Some(site.take_snapshot(all[0]));
            site.await_sync().await;
        }
        let users = Users::new(&site.world, all[0], &plan);
        let clients = (0..CLIENTS.max(all.len())).map(|number| {
            let router = all[number % all.len()];
            spawn_local(Rc::clone(&users).work(number, router, Dice(dice.roll())))
        });
        let mut clients = Vec::from_iter(clients);
        clients.push(spawn_local(Rc::clone(&users).read(Dice(dice.roll()))));
        sleep(CALM).await;
        if plan.members == 2 && plan.standard == Standard::Documented {
            users.lack_majority.set(true);
            site.excused.borrow_mut().push(elapsed()..Duration::MAX);
        }
        tracing::info!("begins: {:?} of router {}", plan.outage, all[0]);
        if let Some(idle) = &idle {
            idle.write_within(first_phase(plan.outage));
            users
                .forbids_timeouts
                .set(matches!(plan.outage, Outage::Crash { .. }));
        }
        happen(&site, &users, plan.outage, &all).await;
        if let Some(revert) = revert {
            excuse_unaware_reads(&site);
            revert();
        }
        tracing::info!("ends");
        sleep(2 * CALM).await;
        users.are_working.set(false);
        join_all(clients).await;
        if site.await_sync().await {
            users.expect_all(all[dice.below(all.len())]).await;
            if let Some(idle) = &idle {
                idle.expect_saved().await;
            }
        }
        site.world.is_over.set(true);
        excuses.send(users.excuses.take()).expect("the test waits");
    }
    site.verdict()
}

/// For how long the machines that run can miss each other's writes.
fn first_phase(outage: Outage) -> Duration {
    match outage {
        Outage::LastToStop => CALM,
        Outage::Cut { lasts, .. }
        | Outage::Pause { lasts, .. }
        | Outage::Crash { lasts, .. }
        | Outage::BrokenLink { lasts, .. }
        | Outage::Halves { lasts, .. }
        | Outage::TwoStall { lasts }
        | Outage::Suspension { lasts }
        | Outage::Revert { after: lasts } => lasts,
    }
}

/// Call this when a machine's clocks go on. It includes the gets that have waited for that machine.
fn excuse_unaware_reads(site: &Site) {
    let period = elapsed() - DALLI_TIMEOUT..elapsed() + UNAWARE_MAX;
    site.excused.borrow_mut().push(period);
}

/// The first of `all` is the victim.
async fn happen(site: &Site, users: &Users, outage: Outage, all: &[usize]) {
    let (one, others) = all.split_at(1);
    let victim = one[0];
    match outage {
        Outage::Cut {
            links,
            lasts,
            gap,
            times,
        } => {
            users.may_victim_miss.set(lasts > BRIDGED_MAX || times > 1);
            for _ in 0..times {
                users.cut_ends_at.set(elapsed() + lasts);
                site.cut((one, others), links, sleep(lasts)).await;
                sleep(gap).await;
            }
        }
        Outage::Pause { lasts, network_late } => {
            let pause = async {
                site.world.routers[victim].frozen_until.set(elapsed() + lasts);
                if !site.world.stages.is_on {
                    users.excuse_paused_writes();
                }
                site.machine(victim).pause();
                sleep(lasts).await;
                site.machine(victim).resume();
                sleep(network_late).await;
            };
            site.cut((one, others), (Link::Holds, Link::Holds), pause).await;
        }
        Outage::Crash { end, lasts } => {
            site.restart((one, one), end, lasts, |host| host.items = None)
                .await;
        }
        Outage::LastToStop => {
            users.lack_majority.set(true);
            let hosts = join_all(others.iter().map(|other| site.stop(*other, End::Orderly))).await;
            sleep(CALM).await;
            let last = site.stop(victim, End::Orderly).await;
            for (host, address) in hosts.into_iter().zip(others) {
                site.boot(*address, host);
            }
            sleep(6 * CALM).await;
            site.boot(victim, last);
        }
        Outage::BrokenLink { links, lasts } => site.cut((one, &others[..1]), links, sleep(lasts)).await,
        Outage::Halves { links, lasts } => site.cut(all.split_at(all.len() / 2), links, sleep(lasts)).await,
        Outage::TwoStall { lasts } => {
            for address in &all[..2] {
                site.world.routers[*address].frozen_until.set(elapsed() + lasts);
                site.machine(*address).pause();
            }
            sleep(lasts).await;
            all[..2]
                .iter()
                .for_each(|address| site.machine(*address).resume());
        }
        Outage::Suspension { lasts } => {
            site.world.routers[victim].frozen_until.set(elapsed() + lasts);
            site.machine(victim).suspend();
            site.cut((one, others), (Link::Holds, Link::Holds), sleep(lasts))
                .await;
            excuse_unaware_reads(site);
            site.machine(victim).resume();
        }
        Outage::Revert { after } => sleep(after).await,
    }
}
