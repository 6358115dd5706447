//! Gives the [entries of the servers](crate::entries) to the rest of the router, and collects its news for
//! them.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordination::records::ENTRIES;
use coordination::store::{Record, Swap};
use decisions::Action;
use servers::server::Address;

use super::state::Driver;
use crate::entries::News;
use proxy::route::config::definition::{Definition, Settings};

impl Driver {
    pub(super) fn learn_entries(&mut self, record: Option<Arc<Record>>) {
        let keeps_names = self.keeps_names();
        let entries = &mut self.entries;
        let before = entries.known().clone();
        let is_new = entries.learn(record);
        // A router that has just started, or is behind, may still be connecting to what its own DNS has said.
        let machines = keeps_names.then(|| entries.machines());
        self.shared
            .proxy
            .invalidations
            .set_machines(machines.unwrap_or_default());
        if is_new {
            self.shared.proxy.invalidations.set_recorded(entries.contents());
        }
        if before != *entries.known() {
            self.builder.settings = entries.settings();
            self.file.is_unsaved = true;
        }
    }

    /// Notes how `definition` writes the servers of a pool. If none has settings of its own, the record needs none.
    pub(super) fn note_settings(&mut self, pool: &str, definition: &Definition) {
        let written = definition.settings(pool);
        let own = self.own.config.definition.settings(pool);
        let has_some = written
            .iter()
            .chain(&own)
            .any(|(_, settings)| *settings != Settings::default());
        let is_known = self.builder.settings.keys().any(|(of, _)| of == pool);
        if self.deployment.has_peers && (has_some || is_known) {
            for (address, settings) in written {
                self.entries.write_as(pool, &address, settings, self.seen.unix_ms);
            }
            self.builder.settings = self.entries.settings();
            self.note_leaving(pool, &self.shared.proxy.config.load_full().definition, definition);
        }
    }

    /// Notes the settings of the servers that `before` has and `after` lacks, unless they are known. Routers need them
    /// until the items have moved.
    pub(super) fn note_leaving(&mut self, pool: &str, before: &Definition, after: &Definition) {
        let staying = BTreeSet::from_iter(after.settings(pool).into_iter().map(|(address, _)| address));
        for (address, settings) in before.settings(pool) {
            let is_known = self
                .builder
                .settings
                .contains_key(&(pool.to_owned(), address.clone()));
            if !is_known && !staying.contains(&address) && settings != Settings::default() {
                // The lowest version, so that anything in the record counts more.
                self.entries.write_as(pool, &address, settings, 0);
            }
        }
        self.builder.settings = self.entries.settings();
    }

    /// Chooses between the `action` of the crate `decisions` and a write of the entries. Settings and machines come
    /// first, because a list must not be stored or followed without them.
    pub(super) fn with_entries(&mut self, action: Option<Action>) -> Option<Action> {
        let settings = &self.place.settings;
        let unix_ms = self.seen.unix_ms;
        let mut known = self.seen.followed.iter();
        let is_behind = known.any(|(pool, own)| {
            self.view
                .rings
                .get(pool)
                .is_none_or(|ring| ring.record.epoch < own.epoch)
        });
        if !self.view.routers.contains_key(&settings.id) || is_behind && action.is_some() {
            return action;
        }
        let serves = !self.seen.is_joining();
        let news = News {
            listed: self.facts().listed_addresses(),
            machines: self.hosts.inquiry.proposals(&self.facts()),
            contents: if serves {
                self.shared.proxy.invalidations.unrecorded(unix_ms)
            } else {
                Default::default()
            },
            leads: serves && !is_behind && !self.view.is_partial && self.view.leader() == Some(&settings.id),
            unix_ms,
        };
        if serves && !is_behind {
            self.entries.keep(&news.listed);
        }
        match self.entries.next_write(news) {
            Some(write) if write.is_urgent || action.is_none() => Some(Action::Write(Swap {
                key: format!("{}{ENTRIES}", settings.prefix),
                expected: write.expected,
                value: Some(serde_json::to_string(&write.table).expect("all keys of its maps are text")),
                session: None,
            })),
            _ => action,
        }
    }

    /// Lets the routers empty the servers with unknown items. A confirmation that a waiting change needs is not meant
    /// for them, and neither is one for a server that leaves.
    pub(super) fn adopt_strangers(&self) {
        let delays = &self.shared.change.progress.borrow().delays;
        if delays.iter().any(|delay| delay.needs_force) || self.seen.offer.is_some() {
            return;
        }
        for address in self.shared.proxy.invalidations.strangers() {
            if !self.is_removed(&address) {
                self.shared
                    .proxy
                    .invalidations
                    .adopt_stranger(&Address::written(&address));
            }
        }
    }
}
