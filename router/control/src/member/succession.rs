//! Moves the coordinator's role and a vote from a member that stops, and the role from voters that cannot elect anybody.

use std::sync::atomic::Ordering;
use std::time::Duration;

use decisions::membership::{Survey, outlook};
use decisions::role::{Report, Standing};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use servers::clock;
use tokio::time::timeout;
use tracing::info;

use super::membership::Membership;
use super::neighbours::Surveyor;
use crate::role::{PromoteError, Role};

/// How long a stopping coordinator looks for a successor, and a stopping voter too. It serves its clients meanwhile.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

impl Membership {
    /// Begins a stop. A coordinator gives its role to the first member that answers and takes it.
    pub async fn hand_over(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.presence.send_modify(|own| own.may_lead = false);
        let Some(role) = &self.shared.role else { return };
        let Surveyor {
            seal,
            routers,
            neighbours,
        } = &self.surveyor;
        let offer = async {
            // A hand-over to this member may just be ending.
            let me = role.settled_report().await;
            let mut answers = FuturesUnordered::new();
            if me.standing == Standing::Coordinator {
                for address in &me.routers {
                    answers.push(async move { (routers.ask(address, None).await, address) });
                }
            }
            while let Some((answer, address)) = answers.next().await {
                let report = answer.ok().and_then(|signed| seal.open::<Report>(&signed));
                let may_lead = report.is_some_and(|report| {
                    report.claim == me.claim && report.presence.is_some_and(|presence| presence.may_lead)
                });
                if may_lead && neighbours.hand_over(address).await {
                    return info!(
                        event = "role_handed_over",
                        address, "another member has taken the coordinator's role before this one stops"
                    );
                }
            }
        };
        let _nobody_takes_it = timeout(HAND_OVER_MAX, offer).await;
        let _no_spare_runs = timeout(HAND_OVER_MAX, self.give_up_vote(role)).await;
    }

    /// Publishes how long the coordinator has been silent, and takes the role if the majority's order picks this member.
    pub(super) async fn consider_takeover(&self, role: &Role, survey: &Survey) -> Result<(), PromoteError> {
        let since = role
            .heard_at()
            .into_iter()
            .fold(self.pauses.awake_since(), Ord::max);
        let unheard_ms = u64::try_from(clock::since(since).as_millis()).unwrap_or(u64::MAX);
        self.presence.send_modify(|own| own.unheard_ms = unheard_ms);
        let me = role.report();
        let others = Vec::from_iter(survey.proven().map(|(.., report)| report));
        let (Some(ring), Some(silent)) = (self.ring(), &me.claim) else {
            return Ok(());
        };
        let outlook = outlook(&me, &others, &ring);
        self.presence
            .send_modify(|own| own.has_majority = outlook.has_majority);
        match outlook.takes_over
            && !self.has_earlier_release()
            && !host::without(host::Rule::MajoritiesTakeOver)
        {
            true => role.replace(silent).await,
            false => Ok(()),
        }
    }
}
