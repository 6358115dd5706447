//! Gets the servers ready for another configuration, so that none of them returns an old value. A server that cannot be cleaned gets
//! no requests until it has been.

use std::collections::BTreeSet;
use std::sync::Arc;

use servers::server::Address;
use tracing::warn;

use super::{ApplyError, ChangeError, ControlPlane};
use crate::old_values::{Renames, Safety};
use crate::route::tree::Config;
use crate::upstream::connection::AdminState;

impl ControlPlane {
    /// Has servers that are to own other keys forget what they had of these.
    pub(super) fn prepare(&self, config: &Config, safety: Safety) -> Result<(), ApplyError> {
        let old = self.shared.config.load_full();
        let renames = Renames::between(&old, config);
        let old_values = &self.shared.old_values;
        self.expect_nothing_pending(&renames, safety)?;
        if let Some(loss) = renames
            .applied(&old)
            .alarming_loss(config)
            .filter(|_| safety == Safety::Checked)
        {
            return Err(ApplyError::alarming(loss));
        }
        let absent = old_values
            .prepare(&old, config, safety, &self.shared.settings.tls)
            .map_err(|error| self.failed(ChangeError::Cleaning(error)))?;
        if safety == Safety::Checked && !absent.is_empty() {
            let names = Vec::from_iter(absent).join(", ");
            return Err(ApplyError::not_yet(format!(
                "{names} does not answer: it joins the pool when it does. Until then its keys stay on the other servers"
            )));
        }
        self.withhold(old_values.lost(config));
        Ok(())
    }

    /// Whether no server has missed a delete that gets another address by `renames`: what is pending for it is kept under the
    /// address that it has now.
    fn expect_nothing_pending(&self, renames: &Renames, safety: Safety) -> Result<(), ApplyError> {
        if renames.is_empty() {
            return Ok(());
        }
        let is_behind = |address: &Address| {
            let pending = self.shared.pending();
            let mut pending = pending.iter().filter(|status| status.replica.address == *address);
            pending.any(|status| status.depth > 0 || status.everything)
        };
        let behind: Vec<_> = renames.iter().filter(|(from, _)| is_behind(from)).collect();
        let Some((from, to)) = behind.first() else {
            return Ok(());
        };
        if safety == Safety::Forced {
            let config = self.shared.config.load();
            let servers = config
                .servers()
                .filter(|(_, server)| behind.iter().any(|(from, _)| **from == server.address));
            self.shared
                .old_values
                .lose(servers.map(|(_, server)| Arc::clone(server)).collect());
            return Ok(());
        }
        Err(ApplyError::not_yet(format!(
            "{from} and {to} are the same server: the new name is used when the server has its pending deletes"
        )))
    }

    /// Has nobody ask these servers anything, and those asked again that were withheld before.
    pub(super) fn withhold(&self, lost: BTreeSet<String>) {
        let mut withheld = self.withheld.lock();
        for server in withheld.extract_if(.., |server| !lost.contains(server)) {
            self.shared.drained.lock().remove(&server);
            self.workers.order(&server, AdminState::Undrain);
        }
        for server in lost {
            // What an operator has taken out of use stays so.
            if self.shared.drained.lock().insert(server.clone()) {
                warn!(
                    server,
                    "cannot reach a server: it gets no requests until it has been emptied"
                );
                self.workers.order(&server, AdminState::Drain);
                withheld.insert(server);
            }
        }
    }

    /// Whether there is anything to clean.
    pub(crate) fn is_untidy(&self) -> bool {
        self.shared.old_values.is_due() || !self.withheld.lock().is_empty()
    }

    /// Cleans servers that no change waits for, and those that nobody may ask before.
    pub(crate) fn tidy(&self) {
        // An error: it is tried again.
        let config = self.shared.config.load_full();
        let changes = self.changing.lock().is_some();
        let _ = self
            .shared
            .old_values
            .tidy(&config, changes, &self.shared.settings.tls);
        let _one_at_a_time = self.changing.lock();
        self.withhold(self.shared.old_values.lost(&self.shared.config.load_full()));
    }

    /// The names of the servers that nobody may ask until they have been emptied.
    pub(crate) fn withheld(&self) -> BTreeSet<String> {
        self.withheld.lock().clone()
    }
}
