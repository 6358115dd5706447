//! Changes that nobody has written into a configuration: discovery finds other servers, a server asks to leave, or one is ejected.
//! Each only says what it wants. The change itself is made as any other.

use std::sync::Arc;

use discovery::membership_damping::Standing;
use discovery::table::DiscoveredServer;
use servers::clock;
use servers::health::ServerState;
use servers::health::eject::Ejected;

use super::participant::LEAVE_MAX;
use super::{ChangeError, ControlPlane, KeyMigration, Order};
use crate::old_values::Safety;

impl ControlPlane {
    /// Takes the configuration into use anew because what its names stand for has changed.
    pub(crate) fn names_changed(&self) {
        self.announce_pools();
        let mut changing = self.changing.lock();
        let definition = || self.shared.config.load().definition.clone();
        // What is wrong has been told. It has been checked before: only too many or too few servers for a hash can be.
        if let Ok(config) = self.in_turn(&mut changing, definition, None, KeyMigration::Copy)
            && !config.has_the_servers_of(&self.shared.config.load())
        {
            let _ = self.use_or_postpone(&mut changing, &config, Order::by("discovery"));
        }
    }

    /// Has a server leave its pools.
    pub(crate) fn leave(&self, server: &str) -> Result<(), ChangeError> {
        self.leaving
            .lock()
            .insert(server.to_owned(), clock::now() + LEAVE_MAX);
        let mut changing = self.changing.lock();
        while changing.is_some() {
            self.expect_no_end()?;
            self.wait_for_steady(&mut changing);
        }
        self.adopt_stable_lists();
        drop(changing);
        // Where it is listed, it is taken out of the list.
        let definition = self
            .shared
            .config
            .load()
            .definition
            .clone()
            .without_server(server);
        let order = Order {
            is_for_now: true,
            ..Order::by("POST /servers/leave")
        };
        self.apply(definition, order).map(drop)
    }

    /// Takes the servers into use that DNS and other sources name, as far as that is to be believed. Not while servers are being
    /// changed: each phase goes by the same.
    pub(crate) fn adopt_discovered(&self) {
        if self
            .changing
            .try_lock()
            .is_some_and(|changing| changing.is_none())
        {
            self.adopt_stable_lists();
        }
    }

    fn adopt_stable_lists(&self) {
        let now = clock::now();
        self.leaving.lock().retain(|_, until| now < *until);
        let is_leaving = |name: &str| {
            let is_drained =
                self.shared.drained.lock().contains(name) && !self.withheld.lock().contains(name);
            is_drained || self.leaving.lock().contains_key(name)
        };
        let standing = |member: &DiscoveredServer| match self.shared.registry.state(&member.name) {
            _ if is_leaving(&member.name) => Standing::Leaves,
            ServerState::New | ServerState::Up => Standing::Answers,
            ServerState::Closed | ServerState::SoftTko | ServerState::HardTko => Standing::Silent,
        };
        self.shared
            .names
            .adopt_stable_lists(standing, self.shared.settings.replace_after);
    }

    /// Takes the configuration into use anew because servers have left rings or come back.
    pub(crate) fn ejected(&self, ejected: Ejected) {
        let changing = self.changing.lock();
        let ejected = Arc::new(ejected);
        let old = self.shared.config.load_full();
        match self.check(&old.definition, &ejected, changing.as_ref()) {
            Ok(config) => {
                // Why not has been told.
                let _ = self.switch(&Arc::new(config), Safety::Checked);
            }
            Err(error) => {
                self.failed(error);
            }
        }
        self.shared.ejected.store(ejected);
    }
}
