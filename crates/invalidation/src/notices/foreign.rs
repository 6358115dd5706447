//! The pending deletes that another router has announced for one server, and which of them are applied. This
//! module does no I/O.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::keys::scope::Pattern;
use crate::notices::statement::{LateWrites, Notice, Report};

#[derive(Debug, Default)]
pub(crate) struct Foreign {
    pub notice: Notice,
    /// The announced deletes that any router has applied.
    pub done: Report,
    /// The announced deletes that this router has applied.
    pub did: Report,
    /// When this router first saw each of the late writes.
    late_since: BTreeMap<u64, Instant>,
}

impl Foreign {
    /// Stores the other router's newer announcement. Returns whether it adds a flush or a delete by pattern.
    pub(crate) fn update(&mut self, notice: Notice, now: Instant) -> bool {
        let is_listed = |id: &u64| notice.late.contains_key(id) || notice.matching.contains_key(id);
        self.done.ids.retain(is_listed);
        self.did.ids.retain(is_listed);
        self.late_since.retain(|id, _| is_listed(id));
        for id in notice.late.keys() {
            self.late_since.entry(*id).or_insert(now);
        }
        let covers_more = notice.is_of_all() && !self.notice.is_of_all()
            || notice
                .matching
                .keys()
                .any(|id| !self.notice.matching.contains_key(id));
        self.notice = notice;
        covers_more
    }

    pub(crate) const fn has_keys(&self) -> bool {
        self.notice.upto > self.done.upto
    }

    /// The late writes that may still arrive, with their ids and when they were first seen.
    pub(crate) fn late(&self) -> impl Iterator<Item = (u64, &LateWrites, Instant)> {
        let open = self
            .notice
            .late
            .iter()
            .filter(|(id, _)| !self.done.ids.contains(id));
        open.filter_map(|(id, writes)| Some((*id, writes, *self.late_since.get(id)?)))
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

    /// Whether the announcement blocks `key`, apart from its patterns.
    pub(crate) fn forbids(&self, key: &[u8]) -> bool {
        self.closes()
            || self.has_keys() && self.notice.keys.contains(key)
            || self.late().any(|(_, writes, _)| writes.have(key))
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
    }
}
