//! Judges the contents of a server by those that the cluster has accepted last. This module does no I/O.
//!
//! The accepted contents are part of the server's entry in the cluster's record. A router has a copy, changes it when
//! it sees a restart, and writes it back. So it needs no coordinator to judge, and need not see each restart itself.
//!
//! ```text
//!               accepts other contents             another router has written first
//! recorded ─────────────────────────────▶ new ────────────────────────────────────▶ disputed
//!     ▲                                    │ ▲                                          │
//!     └─────────── the record has them ────┘ └───────── the server was asked again ─────┘
//! ```

use std::time::Instant;

use serde::{Deserialize, Serialize};
use servers::{START_ERROR_SECONDS, is_same_start};

use crate::pending::contents::{Identity, Sighting, has_restarted};

/// How many earlier origins of items an entry remembers.
const EARLIER_MAX: usize = 3;
/// How many of the processes that saved its contents a `cache-node` remembers.
const SAVERS_MAX: usize = 16;
/// A server with at most this many items may have only those in which routers keep their own state.
const ROUTERS_ITEMS_MAX: u64 = 4;

/// The contents of a server that its cluster has accepted last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accepted {
    pub(crate) identity: Identity,
    /// When a router last saw this identity, in Unix seconds by its clock.
    seen_unix: u64,
    /// Whether the server has returned from a snapshot before. Other snapshots with this contents id may then have a
    /// higher generation, and yet older items.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_forked: bool,
    /// Whether they were accepted only because nothing else was known.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_presumed: bool,
    /// Other origins of items that belong to the cluster, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier: Vec<Identity>,
    /// Unknown contents that answer at the address now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stranger: Option<Identity>,
    /// Grows with each write to the record. 0 before the first.
    #[serde(default)]
    version: u64,
    /// Like `seen_unix`, if this process saw them.
    #[serde(skip)]
    seen_at: Option<Instant>,
}

/// What to do with the contents that a server has now. If two entries disagree, the later variant counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    /// They may be another application's, so they are neither used nor emptied.
    Unknown,
    Continued,
    /// They are the cluster's own, and may have missed deletes. They are emptied.
    Older,
}

/// The circumstances of a probe of a server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Probe {
    pub asked_at: Instant,
    pub now: Instant,
    pub now_unix: u64,
    /// Whether the cluster has used items of this origin, at any address.
    pub was_met: bool,
}

impl Accepted {
    /// The contents of a machine that has taken the place of the one with `former`, as a new version.
    #[must_use]
    pub fn in_place_of(mut self, former: Option<&Self>, unix_ms: u64) -> Self {
        if let Some(former) = former {
            former.origins().for_each(|origin| self.remember(origin));
        }
        self.is_presumed = false;
        self.version = unix_ms.max(self.version.max(former.map_or(0, |former| former.version)) + 1);
        self
    }

    pub(crate) fn origins(&self) -> impl Iterator<Item = &Identity> {
        self.earlier.iter().chain([&self.identity])
    }

    fn remember(&mut self, origin: &Identity) {
        if !self.origins().any(|known| known.has_origin_of(origin)) {
            self.earlier
                .drain(..self.earlier.len().saturating_sub(EARLIER_MAX - 1));
            self.earlier.push(origin.clone());
        }
    }

    fn is_same(&self, identity: &Identity) -> bool {
        !has_restarted(&self.identity, identity)
    }

    /// Whether these contents were accepted after those of `other`, which knows nothing of them.
    fn follows(&self, other: &Self) -> bool {
        self.earlier.iter().any(|earlier| other.is_same(earlier))
            && !other.origins().any(|origin| origin.has_origin_of(&self.identity))
    }

    /// Whether the server's restored items were all stored after a router last saw the accepted contents. That happens
    /// if the server restarts twice between two probes: first empty, then with saved items.
    fn are_older_than(&self, seen: &Sighting, probe: Probe) -> bool {
        seen.age.is_some_and(|age| match self.seen_at {
            Some(seen_at) => age < probe.asked_at.saturating_duration_since(seen_at),
            None => age.as_secs() + 1 < probe.now_unix.saturating_sub(self.seen_unix),
        })
    }

    /// Whether the server cannot have restored an item that was deleted since these contents were accepted.
    fn are_continued_by(&self, seen: &Sighting, probe: Probe) -> bool {
        let started_unix = probe.now_unix.saturating_sub(seen.uptime_seconds);
        let began_empty_since = !seen.is_restored && started_unix + START_ERROR_SECONDS >= self.seen_unix;
        match (&self.identity, &seen.identity) {
            (before, now) if before == now => true,
            (
                Identity::Node { id, generation, run },
                Identity::Node {
                    id: same,
                    generation: now,
                    ..
                },
            ) if id == same => {
                // Each process adds two generations. A stored stamp file can lack the list of its savers.
                let is_list_cut =
                    seen.savers.len() < SAVERS_MAX && *now > generation + 2 * seen.savers.len() as u64;
                now > generation && (seen.savers.contains(run) || is_list_cut && !self.has_forked)
            }
            (Identity::Memcached { started, .. }, Identity::Memcached { started: now, .. }) => {
                is_same_start(*started, *now) || began_empty_since
            }
            (_, Identity::Memcached { .. }) => began_empty_since,
            (_, Identity::Node { .. }) => {
                !probe.was_met && (began_empty_since || self.are_older_than(seen, probe))
            }
        }
    }

    fn judge(&self, seen: &Sighting, mut probe: Probe) -> Verdict {
        probe.was_met |= self.origins().any(|origin| origin.has_origin_of(&seen.identity));
        let is_empty = !seen.is_restored && seen.items <= ROUTERS_ITEMS_MAX;
        if self.are_continued_by(seen, probe) {
            Verdict::Continued
        } else if probe.was_met || is_empty || host::without(host::Rule::StrangersAreLeftAlone) {
            Verdict::Older
        } else {
            Verdict::Unknown
        }
    }

    /// Whether restarts that other routers have checked may explain the contents. Routers of earlier releases have not
    /// recorded what they checked.
    fn may_lead_to(&self, seen: &Sighting) -> bool {
        match (&self.identity, &seen.identity) {
            (
                Identity::Node { id, generation, .. },
                Identity::Node {
                    id: same,
                    generation: now,
                    ..
                },
            ) if id == same => now > generation,
            _ => self.version == 0,
        }
    }
}

/// What a router has changed in its copy since the record had it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Edit {
    #[default]
    None,
    Stranger,
    Identity,
}

/// A router's copy of the accepted contents of one server.
#[derive(Debug, Default)]
pub(crate) struct Acceptance {
    own: Option<Accepted>,
    edit: Edit,
    /// The record's contents, while only the server can show whether they are newer than `own`.
    rival: Option<Accepted>,
    /// Whether the server must not be read until it was asked again.
    is_disputed: bool,
    /// Whether this router was stopped, and has not read the record since.
    was_away: bool,
    /// When other contents were last learned from the record.
    learned_at: Option<Instant>,
}

impl Acceptance {
    pub(crate) fn restored(own: Option<Accepted>, edit: Edit, was_away: bool) -> Self {
        Self {
            own,
            edit,
            was_away,
            ..Self::default()
        }
    }

    pub(crate) const fn own(&self) -> Option<&Accepted> {
        self.own.as_ref()
    }

    pub(crate) const fn edit(&self) -> Edit {
        self.edit
    }

    pub(crate) const fn is_disputed(&self) -> bool {
        self.is_disputed
    }

    /// The contents that this router has accepted only because it knew no others, and that no record has yet.
    pub(crate) fn presumed(&self) -> Option<&Identity> {
        let own = self
            .own
            .as_ref()
            .filter(|own| own.is_presumed && own.version == 0);
        own.map(|own| &own.identity)
    }

    pub(crate) fn has_origin(&self, identity: &Identity) -> bool {
        let mut origins = self.own.iter().chain(&self.rival).flat_map(Accepted::origins);
        origins.any(|origin| origin.has_origin_of(identity))
    }

    pub(crate) fn has_stranger(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.stranger.is_some())
    }

    /// Whether a reply to a question from `asked_at` can be older than what the record says.
    pub(crate) fn may_overtake(&self, asked_at: Instant) -> bool {
        self.learned_at.is_some_and(|at| asked_at < at)
    }

    /// Takes what the record has. Returns whether that was news.
    pub(crate) fn learn(&mut self, stored: Option<&Accepted>, now: Instant) -> bool {
        let known = self
            .rival
            .as_ref()
            .or(self.own.as_ref())
            .map_or(0, |known| known.version);
        if host::without(host::Rule::RoutersShareContents) {
            return false;
        }
        let Some(stored) = stored else {
            return false;
        };
        self.was_away &= stored.version < known;
        if stored.version <= known {
            return false;
        }
        let mut stored = stored.clone();
        match &self.own {
            Some(own) if own.is_same(&stored.identity) => {
                stored.has_forked |= own.has_forked;
                stored.seen_unix = stored.seen_unix.max(own.seen_unix);
                stored.seen_at = own.seen_at;
            }
            // A slow coordinator has only now recorded a process whose end this router has seen.
            Some(own) if self.edit == Edit::Identity && self.rival.is_none() && own.follows(&stored) => {
                self.own = Some(Accepted {
                    version: stored.version,
                    ..own.clone()
                });
                return true;
            }
            Some(own) => {
                self.learned_at = Some(now);
                let is_new = self.edit == Edit::Identity;
                self.is_disputed |= is_new || stored.is_presumed;
                if !(is_new && own.is_presumed) && (is_new || stored.is_presumed) {
                    self.rival = Some(stored);
                    return true;
                }
            }
            None => self.learned_at = Some(now),
        }
        self.own = Some(stored);
        self.edit = Edit::None;
        self.rival = None;
        true
    }

    /// What must be written to a record that has `stored`, if anything.
    pub(crate) fn to_record(&self, stored: Option<&Accepted>, unix_ms: u64) -> Option<Accepted> {
        if self.is_disputed {
            return None;
        }
        let own = self.own.as_ref()?;
        let stored = stored.map_or(0, |stored| stored.version);
        let version = match self.edit {
            _ if stored > own.version => return None,
            Edit::None if own.version > 0 => (stored < own.version).then_some(own.version)?,
            _ => unix_ms.max(own.version + 1),
        };
        Some(Accepted {
            version,
            seen_at: None,
            ..own.clone()
        })
    }

    /// `None` if nothing is known that the contents could be judged by.
    pub(crate) fn judge(&self, seen: &Sighting, probe: Probe) -> Option<Verdict> {
        let own = self.own.as_ref()?;
        let verdict = self
            .rival
            .iter()
            .chain([own])
            .map(|known| known.judge(seen, probe))
            .max()?;
        let is_excused = self.was_away && own.may_lead_to(seen);
        (verdict == Verdict::Continued || !is_excused).then_some(verdict)
    }

    /// Notes a probe of the server, and its verdict.
    pub(crate) fn note(&mut self, seen: &Sighting, verdict: Option<Verdict>, probe: Probe) {
        let mut before = self.own.take();
        if let Some(rival) = self.rival.take() {
            let is_rival_s = rival.is_same(&seen.identity) || verdict == Some(Verdict::Unknown);
            before = match before.filter(|own| !is_rival_s && own.is_same(&seen.identity)) {
                Some(own) => {
                    self.edit = Edit::Identity;
                    Some(Accepted {
                        version: rival.version,
                        ..own
                    })
                }
                None => {
                    self.edit = Edit::None;
                    Some(rival)
                }
            };
        }
        let stranger = (verdict == Some(Verdict::Unknown)).then(|| seen.identity.clone());
        let had_stranger = before.as_ref().is_some_and(|before| before.stranger.is_some());
        if self.edit == Edit::None && had_stranger != stranger.is_some() {
            self.edit = Edit::Stranger;
        }
        if stranger.is_some() {
            self.own = before.map(|before| Accepted { stranger, ..before });
            return;
        }
        let is_new = before
            .as_ref()
            .is_none_or(|before| !before.is_same(&seen.identity));
        let has_snapshots = !seen.savers.is_empty();
        let mut accepted = Accepted {
            identity: seen.identity.clone(),
            seen_unix: probe.now_unix,
            has_forked: verdict == Some(Verdict::Older) && has_snapshots,
            is_presumed: verdict.is_none(),
            earlier: Vec::new(),
            stranger: None,
            version: 0,
            seen_at: Some(probe.now),
        };
        if let Some(before) = before {
            accepted.has_forked |= before.has_forked && (!is_new || has_snapshots);
            accepted.is_presumed |= before.is_presumed && (!is_new || self.edit == Edit::Identity);
            accepted.version = before.version;
            before.origins().for_each(|origin| accepted.remember(origin));
        }
        if is_new {
            self.edit = Edit::Identity;
        }
        self.own = Some(accepted);
        self.is_disputed = false;
        self.was_away = false;
    }

    /// Declares the unknown contents to be the cluster's own, so that the next probe empties them.
    pub(crate) fn adopt_stranger(&mut self) {
        if let Some(own) = &mut self.own
            && let Some(stranger) = own.stranger.clone()
        {
            own.remember(&stranger);
            if self.edit == Edit::None {
                self.edit = Edit::Stranger;
            }
        }
    }
}

#[cfg(test)]
mod tests;
