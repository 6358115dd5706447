//! Decides which records a router reads. In a small cluster, it reads all of them after every change. That
//! would overload the store in a large cluster: 1,000 routers would each read 1,000 records for each of 1,000
//! updates. There, only the leader, which drives server changes, reads everything. The others read the pools'
//! servers when these change, and check periodically that the leader is alive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::records::{ENTRIES, Seen, Unreadable, View};
use super::store::{Record, Revision, Snapshot, Swap};
use super::term::{Term, line_of};

/// In clusters of up to this many routers, every router reads all records.
pub const SMALL_MAX: usize = 50;
/// Every router reads all records at this interval, so that it can report on the other routers.
const EVERYTHING_AFTER: Duration = Duration::from_secs(30);

/// Which records of the coordination store may have changed since they were last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum News {
    Nothing,
    /// The leader may have died.
    Leader,
    /// A pool's server list may have changed, and the leader may have died.
    Rings,
    Anything,
}

#[derive(Debug)]
pub struct Reading {
    prefix: String,
    /// This router's ID.
    id: String,
    small_max: usize,
    news: News,
    view: Arc<View>,
    entries: Option<Arc<Record>>,
    line: Option<Term>,
    read_everything: Option<Instant>,
}

impl Reading {
    pub fn new(prefix: String, id: String, small_max: usize) -> Self {
        Self {
            prefix,
            id,
            small_max,
            news: News::Anything,
            view: Arc::default(),
            entries: None,
            line: None,
            read_everything: None,
        }
    }

    /// Notes that records in the coordination store may have changed, so that they are read again.
    pub fn note_change(&mut self, news: News) {
        self.news = self.news.max(news);
    }

    /// Records a write by this router. A write to its own records updates the view without another read.
    pub fn wrote(&mut self, swap: &Swap, revision: Revision) {
        let key = swap
            .key
            .strip_prefix(&self.prefix)
            .and_then(|key| key.split_once('/'));
        let view = Arc::make_mut(&mut self.view);
        match (key, &swap.value, swap.session) {
            (Some(("alive", _)), Some(_), Some(session)) => {
                view.alive.insert(session);
                return;
            }
            (Some(("router", id)), Some(value), _) if *id == self.id => {
                if let Ok(record) = serde_json::from_str(value) {
                    view.routers.insert(self.id.clone(), Seen { revision, record });
                    return;
                }
            }
            _ => {}
        }
        self.note_change(News::Anything);
    }

    /// The key prefix to read next from the store, and the kind of change that this read covers. `None` if
    /// [`Self::view`] is recent enough.
    pub fn next(&self, now: Instant) -> Option<(News, String)> {
        let is_recent = self
            .read_everything
            .is_some_and(|read| now.saturating_duration_since(read) < EVERYTHING_AFTER);
        let is_large = self.view.routers.len() > self.small_max;
        let leader = self.view.leader().filter(|leader| *leader != self.id);
        let leader = leader.and_then(|leader| self.view.routers.get(leader));
        let leader = if is_recent && is_large { leader } else { None };
        let (news, key) = match (self.news, leader) {
            (News::Anything, _) | (_, None) => (News::Anything, String::new()),
            (News::Nothing, Some(_)) => return None,
            (News::Leader, Some(leader)) => (News::Leader, format!("alive/{}", leader.record.session.0)),
            (News::Rings, Some(_)) => (News::Rings, "ring/".to_owned()),
        };
        Some((news, self.prefix.clone() + &key))
    }

    /// Merges the records `found` under the prefix from [`Self::next`]. Returns false if another read is
    /// needed.
    pub fn learn(&mut self, news: News, found: &Snapshot, now: Instant) -> Result<bool, Unreadable> {
        if news == News::Anything {
            self.view = Arc::new(View::read(&self.prefix, found)?);
            self.learn_entries(found);
            self.line = line_of(&self.prefix, found);
            self.read_everything = Some(now);
            self.news = News::Nothing;
            return Ok(true);
        }
        // Another router has become leader, or the store has lost its data, so all records must be read
        // again.
        if found.records.is_empty() || found.revision < self.view.revision {
            self.news = News::Anything;
            return Ok(false);
        }
        self.news = News::Nothing;
        if news == News::Rings {
            let known = View::read(&self.prefix, found)?;
            let view = Arc::make_mut(&mut self.view);
            view.rings = known.rings;
            view.revision = known.revision;
            view.is_partial = true;
        }
        Ok(true)
    }

    pub(crate) fn entries_key(&self) -> String {
        format!("{}{ENTRIES}", self.prefix)
    }

    /// Takes the record of the servers' entries from a read that covers it.
    pub(crate) fn learn_entries(&mut self, found: &Snapshot) {
        let key = self.entries_key();
        let record = found.records.iter().find(|record| record.key == key);
        if record != self.entries.as_deref() {
            self.entries = record.cloned().map(Arc::new);
        }
    }

    pub(crate) fn line(&self) -> Option<Term> {
        self.line.clone()
    }

    pub(crate) fn entries(&self) -> Option<Arc<Record>> {
        self.entries.clone()
    }

    /// Returns the cluster's records as they were last read. The view may be partial.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }
}
