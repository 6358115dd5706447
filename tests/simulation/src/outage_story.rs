//! Runs a plan for a short outage of one member. Of three or more machines, it may cost no session, lock or increment,
//! and cause no stale read.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use futures_util::future::join_all;
use host::simulation::{Dice, Link, elapsed};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::member_plan::{Join, Victim};
use super::member_site::Site;
use super::outage_plan::{Outage, OutagePlan};
use super::plan::End;
use super::story::Verdict;
use super::users::{Limit, Users};

/// So many clients share the machines, but each machine has at least one.
const CLIENTS: usize = 9;
/// How long the clients work before the outage, and after it.
const CALM: Duration = Duration::from_millis(1500);
/// Gets wait for the end of a cut of this length.
const BRIDGED_MAX: Duration = Duration::from_millis(1500);

/// Sends to `excuses` how many harms the limits of the design have excused.
pub(super) async fn tell(plan: OutagePlan, excuses: Sender<BTreeMap<Limit, u64>>) -> Verdict {
    let mut dice = Dice(!plan.seed);
    let site = Site::new(Join::Addresses, plan.stages, &mut dice);
    (site.world.stages.seem_full).set(super::stages::seem_full_in(plan.seed));
    if site.found(plan.members).await {
        let mut all = site.addresses();
        let victim = match plan.victim {
            Victim::Coordinator => all.iter().position(|address| site.leads(*address)).unwrap_or(0),
            Victim::Other(place) => place,
        };
        all.rotate_left(victim);
        let users = Users::new(&site.world, all[0]);
        let clients = (0..CLIENTS.max(all.len())).map(|number| {
            let router = all[number % all.len()];
            spawn_local(Rc::clone(&users).work(number, router, Dice(dice.roll())))
        });
        let mut clients = Vec::from_iter(clients);
        clients.push(spawn_local(Rc::clone(&users).read(Dice(dice.roll()))));
        sleep(CALM).await;
        if plan.members == 2 {
            users.lack_majority.set(true);
            site.excused.borrow_mut().push(elapsed()..Duration::MAX);
        }
        tracing::info!("begins: {:?} of router {}", plan.outage, all[0]);
        happen(&site, &users, plan.outage, &all).await;
        tracing::info!("ends");
        sleep(2 * CALM).await;
        users.are_working.set(false);
        join_all(clients).await;
        if site.await_sync().await {
            users.expect_all(all[dice.below(all.len())]).await;
        }
        excuses.send(users.excuses.take()).expect("the test waits");
    }
    site.verdict()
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
                users.excuse_paused_writes();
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
    }
}
