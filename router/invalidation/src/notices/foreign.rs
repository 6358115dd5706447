//! The pending deletes that another router has announced for one server, and which of them are applied. This
//! module does no I/O.
//!
//! The first delete of a key lets clients use it again, so a second one could remove a new lock. This router therefore
//! applies the other's deletes only if that one fails to.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::keys::scope::Pattern;
use crate::notices::statement::{LateWrites, Notice, Report};

/// How long a router that claims to reach the server may make no progress, before others do its work. It is shorter
/// than [`STALLED_AFTER`](super::outgoing::STALLED_AFTER), so that the server is not blocked as a whole meanwhile.
pub(crate) const HELP_AFTER: Duration = Duration::from_millis(750);

#[derive(Debug, Default)]
pub(crate) struct Foreign {
    pub notice: Notice,
    /// The announced deletes that any router has applied.
    pub done: Report,
    /// The announced deletes that this router has applied.
    pub did: Report,
    /// When the server first answered this router after each of the late writes.
    server_answered_at: BTreeMap<u64, Instant>,
    /// When it first answered since one of the pending deletes was last applied.
    stuck_since: Option<Instant>,
}

impl Foreign {
    /// Stores the other router's newer announcement. Returns whether it adds a flush or a delete by pattern.
    pub(crate) fn update(&mut self, notice: Notice) -> bool {
        let is_listed = |id: &u64| notice.late.contains_key(id) || notice.matching.contains_key(id);
        self.done.ids.retain(is_listed);
        self.did.ids.retain(is_listed);
        self.server_answered_at.retain(|id, _| is_listed(id));
        let covers_more = notice.is_of_all() && !self.notice.is_of_all()
            || notice
                .matching
                .keys()
                .any(|id| !self.notice.matching.contains_key(id));
        if notice.first != self.notice.first || !self.has_keys() {
            self.stuck_since = None;
        }
        self.notice = notice;
        covers_more
    }

    pub(crate) const fn has_keys(&self) -> bool {
        self.notice.upto > self.done.upto
    }

    /// Whether there are keys that this router may have to delete.
    pub(crate) fn may_need_help(&self) -> bool {
        self.has_keys() && !(self.notice.is_of_all() && self.notice.reaches)
    }

    /// When to delete them. `None` until the server has answered.
    pub(crate) fn help_at(&self, now: Instant) -> Option<Instant> {
        // The next notice leaves out the keys that are done.
        let repeats_keys = self.notice.first.is_some_and(|first| first <= self.done.upto);
        match (self.notice.reaches || repeats_keys) && !host::without(host::Rule::OwnerDeletesFirst) {
            true => Some(self.stuck_since? + HELP_AFTER),
            false => Some(now),
        }
    }

    /// The late writes that may still arrive, with their ids and when the server has answered since.
    pub(crate) fn late(&self) -> impl Iterator<Item = (u64, &LateWrites, Option<Instant>)> {
        let open = self
            .notice
            .late
            .iter()
            .filter(|(id, _)| !self.done.ids.contains(id));
        open.map(|(id, writes)| (*id, writes, self.server_answered_at.get(id).copied()))
    }

    /// Whether the wait before a fence starts when the server next answers.
    pub(crate) fn awaits_answer(&self) -> bool {
        self.late()
            .any(|(_, writes, answered_at)| writes.connection.is_some() && answered_at.is_none())
    }

    pub(crate) fn note_answer(&mut self, now: Instant) {
        self.stuck_since.get_or_insert(now);
        for id in self.notice.late.keys() {
            self.server_answered_at.entry(*id).or_insert(now);
        }
    }

    pub(crate) fn matching(&self) -> impl Iterator<Item = (u64, &Vec<Pattern>)> {
        let open = self
            .notice
            .matching
            .iter()
            .filter(|(id, _)| !self.done.ids.contains(id));
        open.map(|(id, patterns)| (*id, patterns))
    }

    /// Whether the other router's announcement blocks all reads from the server.
    pub(crate) fn closes(&self) -> bool {
        self.notice.whole || self.has_keys() && self.notice.is_of_all()
    }

    pub(crate) fn deletes(&self, key: &[u8]) -> bool {
        self.has_keys() && self.notice.keys.contains(key)
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.late().any(|(_, writes, _)| writes.is_hold)
    }

    pub(crate) fn holds(&self, key: &[u8]) -> bool {
        self.late()
            .any(|(_, writes, _)| writes.is_hold && writes.have(key))
    }

    /// Whether the announcement blocks `key`, apart from its patterns.
    pub(crate) fn forbids(&self, key: &[u8]) -> bool {
        self.closes() || self.deletes(key) || self.late().any(|(_, writes, _)| writes.have(key))
    }

    pub(crate) fn forbids_any(&self) -> bool {
        self.notice.whole
            || self.has_keys()
            || self.late().next().is_some()
            || self.matching().next().is_some()
    }

    /// Records that this router has applied some of the other router's pending deletes.
    pub(crate) fn carried_out(&mut self, report: &Report) {
        self.done.add(report);
        self.did.add(report);
        self.stuck_since.take_if(|_| report.upto > 0);
    }
}
