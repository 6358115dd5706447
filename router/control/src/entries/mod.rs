//! The entry of each server in the cluster's record, and what this router must write there. This module does no I/O
//! and reads no clock.
//!
//! ```text
//! settings   how the operator wrote the server, in each pool      written before the list that needs them
//! machine    the IP addresses in use for its host name            written before a router uses them
//! contents   the id and generation that were accepted last        written after a router has checked them
//! ```
//! Each part has a version, and the higher one counts. So a router writes back what a coordinator has lost. A version
//! is at least the Unix time in milliseconds, so that it also grows across the removal of an entry.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use coordination::store::{Record, Revision};
use invalidation::Accepted;
use serde::{Deserialize, Serialize};
use servers::server::unpinned;

use proxy::route::config::definition::{KnownSettings, Settings};

/// The entries by address.
pub(super) type Table = BTreeMap<String, Entry>;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    settings: BTreeMap<String, Versioned<Settings>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    machine: Option<Versioned<Machine>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    contents: Option<Accepted>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Versioned<T> {
    version: u64,
    #[serde(flatten)]
    value: T,
}

impl<T> Versioned<T> {
    fn after(before: Option<&Self>, value: T, unix_ms: u64) -> Self {
        let version = unix_ms.max(before.map_or(0, |before| before.version) + 1);
        Self { version, value }
    }

    fn is_newer_than(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| self.version > other.version)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Machine {
    pub ips: Vec<IpAddr>,
    /// Whether a router that comes from another machine must empty this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unclean: bool,
}

/// What a router wants the record to have, beside what it already knows.
#[derive(Debug, Default)]
pub(super) struct News {
    /// The addresses that pools have, or are going to have. Other entries are not written.
    pub listed: BTreeSet<String>,
    pub machines: BTreeMap<String, Machine>,
    pub contents: BTreeMap<String, Accepted>,
    /// Whether this router leads. Only the leader has read all lists, so only it removes entries.
    pub leads: bool,
    pub unix_ms: u64,
}

#[derive(Debug, PartialEq)]
pub(super) struct Write {
    pub expected: Revision,
    pub table: Table,
    /// Whether the router's next step may depend on it.
    pub is_urgent: bool,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    record: Option<Arc<Record>>,
    stored: Table,
    /// The newest settings and machines that this router knows. The ledger has the contents.
    known: Table,
}

impl Entries {
    /// `machines` come from a state file without entries.
    pub(super) fn restored(mut known: Table, machines: &BTreeMap<String, Vec<IpAddr>>) -> Self {
        for (address, ips) in machines.iter().filter(|(_, ips)| !ips.is_empty()) {
            let value = Machine {
                ips: ips.clone(),
                is_unclean: false,
            };
            let entry = known.entry(address.clone()).or_default();
            entry.machine.get_or_insert(Versioned { version: 0, value });
        }
        Self {
            known,
            ..Self::default()
        }
    }

    pub(super) const fn known(&self) -> &Table {
        &self.known
    }

    /// Takes the stored record. Returns whether it has changed. A damaged one counts as empty, and is written again.
    pub(super) fn learn(&mut self, record: Option<Arc<Record>>) -> bool {
        if record == self.record {
            return false;
        }
        let parsed = record
            .as_ref()
            .and_then(|record| serde_json::from_str(&record.value).ok());
        self.stored = parsed.unwrap_or_default();
        self.record = record;
        for (address, stored) in &self.stored {
            let known = self.known.entry(address.clone()).or_default();
            for (pool, settings) in &stored.settings {
                if !known
                    .settings
                    .get(pool)
                    .is_some_and(|own| own.is_newer_than(Some(settings)))
                {
                    known.settings.insert(pool.clone(), settings.clone());
                }
            }
            if !(known.machine.as_ref()).is_some_and(|own| own.is_newer_than(stored.machine.as_ref())) {
                known.machine.clone_from(&stored.machine);
            }
        }
        self.known.retain(|_, entry| *entry != Entry::default());
        true
    }

    /// Forgets what neither the record nor a list has.
    pub(super) fn keep(&mut self, listed: &BTreeSet<String>) {
        self.known.retain(|address, entry| {
            let stored = self.stored.get(address);
            entry
                .machine
                .take_if(|_| !listed.contains(address) && stored.is_none_or(|entry| entry.machine.is_none()));
            listed.contains(address) || stored.is_some()
        });
    }

    pub(super) fn machine(&self, address: &str) -> Option<&Machine> {
        Some(&self.known.get(address)?.machine.as_ref()?.value)
    }

    pub(super) fn machines(&self) -> BTreeMap<String, Vec<IpAddr>> {
        let ips = |address: &String| Some((address.clone(), self.machine(address)?.ips.clone()));
        self.known.keys().filter_map(ips).collect()
    }

    pub(super) fn contents(&self) -> BTreeMap<String, Accepted> {
        let stored = self.stored.iter();
        stored
            .filter_map(|(address, entry)| Some((address.clone(), entry.contents.clone()?)))
            .collect()
    }

    pub(super) fn settings(&self) -> KnownSettings {
        if host::without(host::Rule::SettingsTravel) {
            return KnownSettings::new();
        }
        let mut all = KnownSettings::new();
        for (address, entry) in &self.known {
            for (pool, settings) in &entry.settings {
                all.insert((pool.clone(), address.clone()), settings.value.clone());
            }
        }
        all
    }

    /// Notes how an operator has written a server.
    pub(super) fn write_as(&mut self, pool: &str, address: &str, settings: Settings, unix_ms: u64) {
        let before = self.known.get(address).and_then(|entry| entry.settings.get(pool));
        if before.is_none_or(|before| before.value != settings) {
            let next = Versioned::after(before, settings, unix_ms);
            let entry = self.known.entry(address.to_owned()).or_default();
            entry.settings.insert(pool.to_owned(), next);
        }
    }

    /// The next write to the record, if it lacks something.
    pub(super) fn next_write(&self, news: News) -> Option<Write> {
        let mut edits = BTreeMap::new();
        let stored = |address: &String| self.stored.get(address).cloned().unwrap_or_default();
        for (address, known) in self
            .known
            .iter()
            .filter(|(address, _)| news.listed.contains(*address))
        {
            let there = self.stored.get(address);
            for (pool, settings) in &known.settings {
                if settings.is_newer_than(there.and_then(|there| there.settings.get(pool))) {
                    let entry = edits.entry(address.clone()).or_insert_with(|| stored(address));
                    entry.settings.insert(pool.clone(), settings.clone());
                }
            }
            let there = there.and_then(|there| there.machine.as_ref());
            if known.machine.as_ref().is_some_and(|own| own.is_newer_than(there)) {
                let entry = edits.entry(address.clone()).or_insert_with(|| stored(address));
                entry.machine.clone_from(&known.machine);
            }
        }
        for (address, machine) in news
            .machines
            .into_iter()
            .filter(|(address, _)| news.listed.contains(address))
        {
            if self
                .machine(&address)
                .is_some_and(|known| known.ips == machine.ips)
            {
                continue;
            }
            let entry = edits.entry(address.clone()).or_insert_with(|| stored(&address));
            // The machine brings the contents that it has under its former address.
            let is_it = |(plain, ip): (String, IpAddr)| plain == address && machine.ips == [ip];
            let mut pinned = self
                .stored
                .iter()
                .filter(|(other, _)| news.listed.contains(*other));
            if let Some((_, pinned)) = pinned.find(|(other, _)| unpinned(other).is_some_and(is_it)) {
                let former = entry.contents.take();
                entry.contents = (pinned.contents.clone())
                    .map(|contents| contents.in_place_of(former.as_ref(), news.unix_ms));
            }
            entry.machine = Some(Versioned::after(entry.machine.as_ref(), machine, news.unix_ms));
        }
        let is_urgent = !edits.is_empty();
        for (address, contents) in news
            .contents
            .into_iter()
            .filter(|(address, _)| news.listed.contains(address))
        {
            edits
                .entry(address.clone())
                .or_insert_with(|| stored(&address))
                .contents = Some(contents);
        }
        // Settings alone cause no removal. Their list may still be on its way.
        let is_gone = |address: &String| news.leads && !news.listed.contains(address);
        let has_state = |entry: &Entry| entry.machine.is_some() || entry.contents.is_some();
        if edits.is_empty()
            && !self
                .stored
                .iter()
                .any(|(address, entry)| is_gone(address) && has_state(entry))
        {
            return None;
        }
        let mut table = self.stored.clone();
        table.extend(edits);
        table.retain(|address, _| !is_gone(address));
        let expected = self.record.as_ref().map_or(0, |record| record.revision);
        Some(Write {
            expected,
            table,
            is_urgent,
        })
    }
}

#[cfg(test)]
mod tests;
