//! Lets the coordinator choose the members that vote. [`choose_voters`] has the rule.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::{Health, Sitting};
use decisions::membership::{Candidate, Fitness, choose_voters};
use tokio::time::sleep;
use tracing::debug;

use super::identity::POOL;
use super::membership::Membership;
use crate::progress_log::progress;
use crate::role::Role;
use crate::shared::Shared;

const USUAL: Duration = Duration::from_secs(1);
/// The pause between the steps of a change, and between two looks of a stopping voter.
const BUSY: Duration = Duration::from_millis(50);
/// A change gets this many quick attempts, because a new voter must first learn of the coordinator.
const QUICK_ATTEMPTS: u32 = 10;

fn candidate(name: &str, fitness: Fitness) -> Candidate {
    let name = name.to_owned();
    Candidate { name, fitness }
}

impl Shared {
    /// The zone of each server that the pool has, or is about to have.
    fn zones(&self) -> Option<BTreeMap<String, String>> {
        let view = Arc::clone(&self.proxy.cluster.as_ref()?.view.lock());
        let record = &view.rings.get(POOL)?.record;
        let zone = |name: &String| record.spread.zones.get(name).unwrap_or(name).clone();
        Some(
            record
                .new
                .iter()
                .map(|server| (server.name.clone(), zone(&server.name)))
                .collect(),
        )
    }

    /// Whether this member is the coordinator, and fewer voters answer it than its pool should have.
    pub fn lacks_voters(&self) -> bool {
        let role = self.role.as_ref().filter(|role| {
            let me = role.report();
            me.is_coordinator() && me.presence.is_some()
        });
        let (Some(role), Some(pool)) = (role, self.zones()) else {
            return false;
        };
        let all = Vec::from_iter(pool.keys().map(|name| candidate(name, Fitness::Spare)));
        let fit = role.office().map_or(1, |office| match office.voters() {
            (sitting, true) => sitting.iter().filter(|one| one.health != Health::Gone).count(),
            (_, false) => 0,
        });
        fit < choose_voters(&pool, &all).len()
    }
}

impl Membership {
    pub(super) async fn keep_voters(&self, role: &Role) -> Infallible {
        let mut attempts = 0;
        loop {
            attempts = match self.review_voters(role).await {
                Some(()) => attempts + 1,
                None => 0,
            };
            let pause = self.shared.next_beat(USUAL);
            match role.office() {
                _ if (1..QUICK_ATTEMPTS).contains(&attempts) => sleep(BUSY).await,
                Some(office) => tokio::select! {
                    biased;
                    () = office.await_news() => {}
                    () = pause => {}
                },
                None => pause.await,
            }
        }
    }

    /// Returns `None` unless it has tried to change the voters. It asks the other members only if one could be needed.
    async fn review_voters(&self, role: &Role) -> Option<()> {
        let me = role.report();
        let pool = self
            .shared
            .zones()
            .filter(|_| me.is_coordinator() && !self.is_stopping.load(Ordering::Relaxed))?;
        let office = role.office();
        let (sitting, is_settled) = office
            .as_ref()
            .map_or((Vec::new(), true), |office| office.voters());
        let fitness = |one: &Sitting| match one.health {
            Health::Leader => Fitness::Leader,
            Health::Fit => Fitness::Voter,
            Health::Gone => Fitness::Gone,
        };
        let mut voters = Vec::from_iter(sitting.iter().map(|one| candidate(&one.voter.name, fitness(one))));
        if office.is_none() {
            voters.push(candidate(me.presence.as_ref()?.voter_name(), Fitness::Leader));
        }
        let choose = |spares: &mut dyn Iterator<Item = &str>| {
            let spares = spares.map(|name| candidate(name, Fitness::Spare));
            let chosen = choose_voters(&pool, &Vec::from_iter(voters.iter().cloned().chain(spares)));
            let is_lone_group = office.is_some() && chosen.len() == 1 && pool.len() < 3;
            (!is_settled || is_lone_group || chosen.iter().copied().ne(0..voters.len())).then_some(chosen)
        };
        choose(&mut pool.keys().map(String::as_str))?;

        let survey = self.survey(me.routers.clone()).await;
        let spares = survey.proven().filter_map(|(.., report)| {
            let presence = report.presence.as_ref().filter(|presence| presence.may_lead)?;
            let is_kin = report.claim.as_ref()?.is_of_cluster(me.claim.as_ref()?);
            is_kin.then_some((presence.voter_name(), presence.member.admin.clone()))
        });
        let spares = Vec::from_iter(spares);
        let chosen = choose(&mut spares.iter().map(|(name, _)| *name))?;
        let kept = chosen.iter().filter_map(|place| sitting.get(*place));
        let kept = Vec::from_iter(kept.filter(|one| one.health != Health::Leader).map(|one| one.id));
        let new = chosen
            .iter()
            .filter_map(|place| spares.get(place.checked_sub(voters.len())?));
        let new = Vec::from_iter(new.map(|(_, address)| address.clone()));
        match role.appoint(&kept, &new).await {
            Err(why) => debug!(why, "the voters stay as they are"),
            Ok(()) if office.is_none() => {}
            Ok(()) => {
                let now = role.report().voting.map(|own| own.voters).unwrap_or_default();
                let voters = Vec::from_iter(now).join(",");
                progress!(
                    self.shared.is_founding();
                    event = "voters_changed",
                    voters, "the members that elect the coordinator have changed"
                );
            }
        }
        Some(())
    }

    /// Waits until a spare member has this one's vote. Returns at once if the pool has no such member.
    pub(super) async fn give_up_vote(&self, role: &Role) {
        let Some(node) = role.node() else { return };
        node.announce_stop();
        let has_spare = || {
            let (_, voters) = node.voters();
            let is_spare = |name: &String| voters.values().all(|voter| voter != name);
            voters.contains_key(&node.id())
                && self.shared.zones().is_some_and(|pool| pool.keys().any(is_spare))
        };
        while has_spare() {
            sleep(BUSY).await;
        }
    }
}
