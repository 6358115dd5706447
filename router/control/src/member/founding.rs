//! `hearth init`: founds a cluster, unless a machine of `--join` may have one.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::member::{Founded, Problem, Stage};
use decisions::membership::Refusal;
use servers::clock;
use tracing::info;

use super::membership::Membership;
use crate::role::Force;

/// How long the other machines may take to start. A script runs `hearth init` right after it has started them.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before the next attempt is random up to this, so that one of two rivals gets ahead.
const PAUSE_MAX: Duration = Duration::from_millis(500);

impl Membership {
    /// The caller must not drop the future.
    pub async fn found(&self, force: Force) -> Result<Founded, String> {
        let _exclusive = self.founding.lock().await;
        let until = clock::now() + START_TIMEOUT;
        loop {
            // Of two members that try at once, at least one sees the other's announcement or cluster, because each
            // announces before it asks.
            self.presence.send_modify(|own| own.member.is_founding = true);
            let attempt = self.attempt(force).await;
            self.presence.send_modify(|own| own.member.is_founding = false);
            return Err(match attempt {
                Ok(founded) => return Ok(founded),
                Err(Refusal::Final(why)) => why,
                Err(_) if clock::now() < until => {
                    tokio::time::sleep(PAUSE_MAX.mul_f64(host::random::unit())).await;
                    continue;
                }
                Err(Refusal::Rival(name)) => {
                    format!("`hearth init` also runs at {name}: run it on one machine only")
                }
                Err(Refusal::Problems(problems)) => {
                    let text = |Problem { what, cure, .. }: &Problem| format!("{what}. {cure}");
                    format!(
                        "no cluster was founded, because {} If no cluster exists anywhere, --force founds one without these machines",
                        Vec::from_iter(problems.iter().map(text)).join(" Also, ")
                    )
                }
            });
        }
    }

    async fn attempt(&self, force: Force) -> Result<Founded, Refusal> {
        let survey = self.survey(BTreeSet::new()).await;
        let mut own = self.own();
        let role = self.shared.role.as_ref();
        if role.is_some_and(|role| role.coordinator().is_some()) {
            own.stage = Stage::Joined;
        }
        match survey.check_founding(&own) {
            Err(Refusal::Problems(_)) if force == Force::Yes && !decisions::membership::is_unproven(&own) => {
            }
            checked => checked?,
        }
        if let Some(role) = role {
            (role.promote(Force::Yes).await).map_err(|error| Refusal::Final(error.to_string()))?;
        }
        self.presence.send_modify(|own| own.member.stage = Stage::Joined);
        info!(
            event = "cluster_founded",
            "an operator's order: this machine has founded a cluster"
        );
        let servers = [&own].into_iter().chain(survey.partners());
        let servers =
            BTreeSet::from_iter(servers.filter_map(|member| Some(member.server.as_ref()?.name.clone())));
        Ok(Founded {
            servers: servers.into_iter().collect(),
        })
    }
}
