//! Finds out whether at least half of the servers answer a member, which its read lease needs. In a minority, it closes
//! its gate.
//!
//! The polls for pending deletes usually show that, at no further cost. If they do not, the member opens a connection to
//! each server. The kernel accepts that for a slow or paused server too, and it needs no credentials.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use admin_api::member::{Code, Problem};
use decisions::membership::{Quorum, Reach, has_half};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use invalidation::{Majority, READ_LEASE};
use placement::transition::{ResizeRecord, addresses};
use servers::clock;
use tokio::time::timeout;
use tracing::{info, warn};

use super::membership::Membership;
use crate::role::Force;

const TICK: Duration = Duration::from_millis(250);
/// The same while requests wait for the first result.
const START_TICK: Duration = Duration::from_millis(20);
/// Older polls leave too little of the read lease, so the member then probes the servers.
const POLLS_COUNT_FOR: Duration = Duration::from_millis(400);

impl Membership {
    /// The servers that accept a connection, and do not refuse the token. It stops waiting once those are half.
    async fn probe(&self, ring: &ResizeRecord) -> BTreeSet<String> {
        let all = &addresses(&ring.old) | &addresses(&ring.new);
        let probes = all
            .into_iter()
            .map(|address| async move { self.surveyor.reach_server(&address).await.map(|()| address) });
        let mut probes = FuturesUnordered::from_iter(probes);
        let mut answered = BTreeSet::new();
        while let Some(probed) = probes.next().await {
            answered.extend(probed.ok());
            if has_half(ring, &answered) {
                break;
            }
        }
        answered
    }

    pub(super) async fn watch_quorum(&self) -> Infallible {
        let shared = &self.shared;
        let mut quorum = Quorum::default();
        let mut progress = shared.change.progress.subscribe();
        loop {
            let ring = if shared.proxy.settings.needs_half {
                self.ring()
            } else {
                None
            };
            let Some(ring) = ring else {
                let _ = timeout(TICK * 4, progress.changed()).await;
                continue;
            };
            let majority = self.check_quorum(&ring, &mut quorum).await;
            let reach = quorum.reach();
            shared
                .proxy
                .invalidations
                .set_majority(if reach == Reach::Minority {
                    Majority::Lost
                } else {
                    majority
                });
            if *shared.reach.borrow() != reach && shared.reach.send_replace(reach) == Reach::Minority {
                info!(event = "minority_ended", "this member serves again");
            }
            shared
                .next_beat(if reach == Reach::Unknown { START_TICK } else { TICK })
                .await;
        }
    }

    async fn check_quorum(&self, ring: &ResizeRecord, quorum: &mut Quorum) -> Majority {
        if host::without(host::Rule::MinoritiesStop) {
            quorum.on_enough();
            return Majority::NotNeeded;
        }
        let polled = self.shared.proxy.invalidations.polled_servers();
        let answering = polled
            .iter()
            .filter(|(_, answers)| **answers)
            .map(|(address, _)| address.clone());
        let answering = BTreeSet::from_iter(answering);
        let began = clock::now();
        // In a large pool, only a few servers are polled.
        let is_quiet = answering.len() == polled.len() && !polled.is_empty() && !self.lacks_a_router();
        let is_excused = self.alone_with.lock().is_some();
        let answered_since = self.shared.proxy.invalidations.half_answered_since();
        let are_recent = answered_since.is_some_and(|since| began < since + POLLS_COUNT_FOR);
        if quorum.reach() == Reach::Enough
            && !is_excused
            && are_recent
            && (has_half(ring, &answering) || is_quiet)
        {
            quorum.on_enough();
            return Majority::Needed(None);
        }
        let answered = self.probe(ring).await;
        let is_enough = has_half(ring, &answered);
        {
            let mut alone_with = self.alone_with.lock();
            alone_with.take_if(|alone_with| is_enough || !answered.is_subset(alone_with));
            if alone_with.is_some() {
                quorum.on_enough();
                return Majority::NotNeeded;
            }
        }
        if !is_enough {
            quorum.on_too_few(began, self.pauses.awake_since(), clock::now());
            return Majority::Needed(None);
        }
        if quorum.reach() != Reach::Minority || self.has_caught_up(&answered).await {
            quorum.on_enough();
        }
        Majority::Needed(Some(began + READ_LEASE))
    }

    fn lacks_a_router(&self) -> bool {
        let view = self
            .shared
            .proxy
            .cluster
            .as_ref()
            .map(|cluster| std::sync::Arc::clone(&cluster.view.lock()));
        self.shared.lacks_coordinator()
            || view.is_some_and(|view| view.routers().any(|router| !view.is_alive(router)))
    }

    /// Whether the member has read the others' pending deletes from the servers that have `answered`, and follows the
    /// newest coordinator.
    async fn has_caught_up(&self, answered: &BTreeSet<String>) -> bool {
        let polled = self.shared.proxy.invalidations.polled_servers();
        let Some(role) = &self.shared.role else {
            return false;
        };
        if answered.iter().any(|address| polled.get(address) == Some(&false)) {
            return false;
        }
        let survey = self.survey(role.report().routers).await;
        let mine = role.report().claim;
        let mut claims = survey.proven().filter_map(|(.., report)| report.claim.as_ref());
        mine.is_some_and(|mine| claims.all(|theirs| !theirs.is_of_cluster(&mine) || *theirs <= mine))
    }

    /// Returns whether the member is in a minority. With `force`, it then serves until another server answers.
    pub async fn excuse_minority(&self, force: Force) -> bool {
        let Some(ring) = self.ring() else {
            return false;
        };
        if !self.shared.proxy.settings.needs_half {
            return false;
        }
        let answered = self.probe(&ring).await;
        let is_minority = !has_half(&ring, &answered);
        if is_minority && force == Force::Yes {
            warn!("an operator's order: this member serves in a minority, until another server answers");
            *self.alone_with.lock() = Some(answered);
        }
        is_minority
    }

    pub(super) fn minority_problem(&self) -> Option<Problem> {
        let name = self.own().name;
        if self.alone_with.lock().is_some() {
            return Some(Problem::new(
                Code::ServesAlone,
                format!(
                    "the machine {name} serves in a minority by an operator's order, so reads are stale if the others run beyond a partition"
                ),
                "Bring the other machines back, or run `hearth remove` for them.",
            ));
        }
        (*self.shared.reach.borrow() == Reach::Minority).then(|| {
            Problem::new(
                Code::InMinority,
                format!("fewer than half of the servers answer the machine {name}, so its gets miss and its writes fail"),
                format!("Repair its network, or start the other machines. If you know that they are off, run `hearth promote` on {name}, which then serves alone."),
            )
        })
    }
}
