//! Follows the token file. A member uses the former key beside the new one, until all members have announced the new one.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use admin_api::member::{Code, Problem, Stage};
use decisions::membership::{Rotation, rotation};
use tracing::info;

use super::membership::Membership;
use crate::role::Role;

impl Membership {
    /// Announces the key of the token file, and ends a rotation if it can.
    pub(super) async fn follow_token(&self, role: &Role) -> Option<Problem> {
        let token = self.token()?;
        let own = self.own();
        if let Err(why) = token.secret() {
            return Some(Problem::new(
                Code::TokenDiffers,
                format!(
                    "the machine {} keeps its last token, and could not start again: {why}",
                    own.name
                ),
                "Give it the cluster's token with `hearth token --set`.",
            ));
        }
        let keyring = token.keyring();
        let keys = keyring.keys();
        let current = keys.first()?;
        self.presence
            .send_modify(|own| own.key = Some(current.id().to_owned()));
        if keys.len() == 1 {
            return None;
        }
        // Until it has joined, the former token was only a mistake.
        if own.stage == Stage::Waiting {
            keyring.forget_former(current, BTreeSet::new());
            return None;
        }
        let needed = self.addresses_in_use(role)?;
        let survey = self.survey(role.report().routers).await;
        let others = survey.proven().filter_map(|(.., report)| report.presence.clone());
        let members = Vec::from_iter([self.presence.borrow().clone()].into_iter().chain(others));
        match rotation(current.id(), &needed, &members) {
            Rotation::Complete(mut staying) => {
                // Members on one machine connect from another address than their own.
                let neighbours = &self.surveyor.neighbours;
                staying.extend(Vec::from_iter(
                    staying.iter().filter_map(|ip| neighbours.source(*ip)),
                ));
                keyring.forget_former(current, staying);
                info!(
                    event = "token_rotated",
                    "all members have the new token, so the former one is refused"
                );
                None
            }
            Rotation::Awaits(machines) => {
                let machines = BTreeSet::from_iter(machines.into_iter().map(|machine| self.name_of(machine)));
                Some(Problem::new(
                    Code::TokenRotating,
                    format!(
                        "the machine {} has a new admin token, and accepts the former one until the new one has reached {}",
                        own.name,
                        Vec::from_iter(machines).join(" and ")
                    ),
                    "Copy one token to all machines that stay, with `hearth token | ssh MACHINE hearth token --set`. \
                     Stop a machine that you have retired, and run `hearth remove` for a dead one.",
                ))
            }
        }
    }

    /// The name of the pool's server at a `machine` that is given by its IP address.
    fn name_of(&self, machine: String) -> String {
        let is_there =
            |address: &str| (address.parse()).is_ok_and(|at: SocketAddr| at.ip().to_string() == machine);
        let mut servers = self.ring().into_iter().flat_map(|ring| ring.new);
        servers
            .find(|server| is_there(&server.address))
            .map_or(machine, |server| server.name)
    }

    /// The addresses of all servers, and of the routers that run. `None` unless the records are current.
    fn addresses_in_use(&self, role: &Role) -> Option<BTreeSet<String>> {
        let ring = self.ring()?;
        let view = std::sync::Arc::clone(&self.shared.proxy.cluster.as_ref()?.view.lock());
        if !role.report().is_in_touch() || !view.routers.contains_key(&self.shared.control_settings.id) {
            return None;
        }
        let servers = ring
            .old
            .iter()
            .chain(&ring.new)
            .map(|server| server.address.clone());
        let routers = view.routers().filter(|router| view.is_alive(router));
        let routers = routers.filter_map(|router| Some(router.addresses.admin?.to_string()));
        Some(servers.chain(routers).collect())
    }
}
