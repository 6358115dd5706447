//! Runs a plan for `hearth serve` under load. After `hearth init`, the operator only runs `hearth remove`, and waits for
//! the replicas to be in sync before the next event, as the manual says.

use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, DiskState, elapsed};
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::client::{Client, Write};
use super::member_plan::{Happening, MemberEvent, MemberPlan, Victim};
use super::member_site::{Host, NOTICE_MAX, SYNC_MAX, Site};
use super::plan::End;
use super::story::{Verdict, eventually};
use super::world::Broken;
use control::role::Force;

/// After a partition into equal halves, both have applied each other's pending deletes within this time.
const HEALING_MAX: Duration = Duration::from_secs(4);
/// A majority has a new coordinator within this time, also after some split votes.
const ELECTION_MAX: Duration = Duration::from_secs(8);
const ROWS: usize = 12;
const SESSIONS: usize = 24;

pub(super) async fn tell(plan: MemberPlan) -> Verdict {
    let mut dice = Dice(!plan.seed);
    let site = Site::new(plan.join, plan.stages, &mut dice);
    (site.world.stages.seem_full).set(super::stages::seem_full_in(plan.seed));
    let world = &site.world;
    if site.found(plan.members).await {
        for _ in 0..3 {
            spawn_local(Rc::clone(&site).work(Dice(dice.roll())));
        }
        site.store_sessions().await;
        let group = || site.coordinator()?.claim?.group;
        let founded = group();
        for event in &plan.events {
            tracing::info!("begins: {event:?}");
            let keeps_items = site.happen(*event).await;
            tracing::info!("ends: {event:?}");
            if !site.await_sync().await {
                break;
            }
            if group().is_some_and(|group| Some(group) != founded) {
                world.fail(
                    Broken::TwoCoordinators,
                    format!("a member has taken over without an election after {event:?}"),
                );
            }
            match keeps_items {
                true => site.expect_sessions(event).await,
                false => site.store_sessions().await,
            }
        }
        world.is_over.set(true);
    }
    site.verdict()
}

fn keys(kind: &str, count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|number| format!("{kind}:{number}")))
}

impl Site {
    /// Reads, sets and deletes a few keys through any machine.
    async fn work(self: Rc<Self>, mut dice: Dice) {
        let rows = keys("row", ROWS);
        while !self.world.is_over.get() {
            let addresses = self.addresses();
            let address = addresses.get(dice.below(addresses.len().max(1))).copied();
            let mut client = Client::new(&self.world, address.unwrap_or(0));
            for _ in 0..4 {
                let key = &rows[dice.below(ROWS)];
                match dice.below(6) {
                    0 | 1 => drop(client.write(Write::Set, key).await),
                    2 => drop(client.write(Write::Delete, key).await),
                    _ => drop(client.get("get", &rows).await),
                }
                sleep(dice.millis_up_to(400)).await;
            }
        }
    }

    pub(super) async fn store_sessions(&self) {
        let store = async || {
            let mut client = Client::new(&self.world, self.addresses()[0]);
            for key in keys("session", SESSIONS) {
                if client.write(Write::Set, &key).await != Some(true) {
                    return Some(format!("{key} is not stored"));
                }
            }
            None
        };
        eventually(&self.world, Broken::NoRecovery, NOTICE_MAX, store).await;
    }

    pub(super) async fn expect_sessions(&self, event: impl std::fmt::Debug) {
        for (address, name) in self.present() {
            let finds_all = async || {
                let found = Client::new(&self.world, address)
                    .get("get", &keys("session", SESSIONS))
                    .await;
                let found = found.map_or(0, |found| found.len());
                (found < SESSIONS)
                    .then(|| format!("{name} finds {found} of {SESSIONS} sessions after {event:?}"))
            };
            eventually(&self.world, Broken::LostItem, NOTICE_MAX, finds_all).await;
        }
    }

    async fn expect_coordinator(&self, majority: &[usize]) {
        let has_one = async || {
            (!majority.iter().any(|member| self.leads(*member)))
                .then(|| "the majority has no coordinator".to_owned())
        };
        eventually(&self.world, Broken::NoRecovery, ELECTION_MAX, has_one).await;
    }

    /// Returns whether the manual promises that all items stay.
    async fn happen(&self, MemberEvent { what, victim, lasts }: MemberEvent) -> bool {
        let mut all = self.addresses();

        let first = match victim {
            Victim::Coordinator => all.iter().position(|member| self.leads(*member)).unwrap_or(0),
            Victim::Other(place) => place % all.len(),
        };
        all.rotate_left(first);
        let one = &all[..1];
        let reboots = |host: &mut Host| host.items = None;
        match what {
            Happening::Join(count) => {
                let others = self.present();
                (0..count)
                    .for_each(|_| self.boot(self.new_address(), self.new_host(self.new_name(), &others)));
            }
            Happening::Retire if all.len() <= 3 => {}
            Happening::Retire => {
                let name = self.running.borrow()[&all[0]].0.name.clone();
                let is_used = async || {
                    let (name, entry) = (name.clone(), format!("{name}="));
                    self.world
                        .ask(all[1], async move |running| running.control.leave(name).await)
                        .await;
                    let running = self.world.running(all[0])?;
                    (running
                        .servers()
                        .iter()
                        .any(|server| server.starts_with(&entry))
                        .then_some(entry))
                    .or_else(|| running.unrest())
                };
                eventually(&self.world, Broken::NoRest, SYNC_MAX, is_used).await;
                // The command hands the role on.
                let promote = async |running: Rc<super::router::Running>| {
                    running.shared.role.clone()?.promote(Force::No).await.ok()
                };
                self.world.ask(all[1], promote).await;
                self.retired.replace(Some(self.stop(all[0], End::Orderly).await));
                self.set_name(&name, None);
            }
            Happening::Restart => {
                let host = self.stop(all[0], End::Orderly).await;
                if !all[1..].iter().any(|member| self.leads(*member)) {
                    self.world.fail(
                        Broken::NoService,
                        "the coordinator has stopped without a hand-over",
                    );
                }
                sleep(lasts).await;
                self.boot(all[0], host);
            }
            Happening::RestartAll => self.restart((&all, &all), End::Orderly, lasts, |_| {}).await,
            Happening::Reboot(end) => self.restart((one, one), end, lasts, reboots).await,
            Happening::PowerFailure => {
                self.restart((&all, &all), End::PowerFailure, lasts, reboots)
                    .await
            }
            Happening::Reinstall => {
                let others = self.present();
                self.restart((one, one), End::PowerFailure, lasts, |host| {
                    *host = self.new_host(host.name.clone(), &others)
                })
                .await;
            }
            Happening::Clone => {
                let disk = self
                    .retired
                    .take()
                    .map_or_else(|| self.machine(all[0]).disk_image(), |host| host.disk);
                self.boot(
                    self.new_address(),
                    Host {
                        disk,
                        ..self.new_host(self.new_name(), &self.present())
                    },
                );
            }
            Happening::NewAddress => {
                self.restart((one, &[self.new_address()]), End::Orderly, lasts, |_| {})
                    .await
            }
            Happening::Exchange(count) | Happening::Shift(count) => {
                let from = &all[..count.min(all.len())];
                let last = if what == Happening::Shift(count) {
                    self.new_address()
                } else {
                    from[0]
                };
                self.restart(
                    (from, &[&from[1..], &[last]].concat()),
                    End::Orderly,
                    lasts,
                    |_| {},
                )
                .await;
            }
            Happening::Pause => {
                self.world.routers[all[0]].frozen_until.set(elapsed() + lasts);
                self.machine(all[0]).pause();
                sleep(lasts).await;
                self.machine(all[0]).resume();
            }
            Happening::Partition(count, there, back) => {
                let (minority, majority) = all.split_at(count.min(all.len() / 2));
                let is_even = minority.len() == majority.len();
                if is_even {
                    self.excused
                        .borrow_mut()
                        .push(elapsed()..elapsed() + lasts + HEALING_MAX);
                }
                let voters = self
                    .coordinator()
                    .and_then(|own| own.voting)
                    .map_or_default(|own| own.voters);
                let votes = |member: &&usize| voters.contains(&self.running.borrow()[*member].0.name);
                let has_most_votes = 2 * majority.iter().filter(votes).count() > voters.len();
                let meanwhile = async {
                    sleep(lasts).await;
                    if has_most_votes && lasts >= ELECTION_MAX {
                        self.expect_coordinator(majority).await;
                    }
                };
                self.cut((minority, majority), (there, back), meanwhile).await;
            }
            Happening::BrokenLink(there, back) => {
                let had_role = self.leads(all[0]);
                self.cut((one, &all[1..2]), (there, back), sleep(lasts)).await;
                if had_role != self.leads(all[0]) {
                    self.world
                        .fail(Broken::TwoCoordinators, "one broken link has moved the role");
                }
            }
            Happening::RebootInOutage => {
                let host = self.stop(all[0], End::PowerFailure).await;
                self.expect_coordinator(&all[1..]).await;
                self.restart((&all[1..2], &all[1..2]), End::Orderly, lasts, reboots)
                    .await;
                sleep(lasts).await;
                self.boot(all[0], host);
            }
            Happening::FullDisk => {
                self.machine(all[0]).set_disk_state(DiskState::Full);
                self.restart((one, one), End::Orderly, lasts / 4, |_| {}).await;
                sleep(lasts).await;
                self.machine(all[0]).set_disk_state(DiskState::Fine);
            }
        }
        !matches!(
            what,
            Happening::PowerFailure
                | Happening::RebootInOutage
                | Happening::Exchange(_)
                | Happening::Shift(_)
        )
    }
}
