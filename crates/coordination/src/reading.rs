//! Which records a router reads. In a small cluster it reads all of them whenever something has changed. In a large one that
//! would be too much for any store: 1,000 routers would read 1,000 records each, for each of the 1,000 that say something. There,
//! only the router that changes servers for all reads everything. The others read the servers of each pool when these have
//! changed, and look now and then whether that router is still there.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::records::{Seen, Unreadable, View};
use super::store::{Revision, Snapshot, Swap};

/// So many routers read everything.
pub const SMALL_MAX: usize = 50;
/// After so long every router reads everything once: operators ask it for the others.
const EVERYTHING_AFTER: Duration = Duration::from_secs(30);

/// What may have changed since the records were last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum News {
    Nothing,
    /// Whether the router that changes servers for all is alive.
    Leader,
    /// The servers of a pool, too.
    Rings,
    Anything,
}

#[derive(Debug)]
pub struct Reading {
    prefix: String,
    /// This router.
    id: String,
    small_max: usize,
    news: News,
    view: Arc<View>,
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
            read_everything: None,
        }
    }

    /// Something may have changed.
    pub fn hear(&mut self, news: News) {
        self.news = self.news.max(news);
    }

    /// This router has made a change. What it says of itself changes nothing else.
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
        self.hear(News::Anything);
    }

    /// What to read next: the beginning of keys, and what that may have news of. Nothing: [`Self::view`] is good enough.
    pub fn next(&self, now: Instant) -> Option<(News, String)> {
        let is_recent = self
            .read_everything
            .is_some_and(|read| now.saturating_duration_since(read) < EVERYTHING_AFTER);
        let is_large = self.view.routers.len() > self.small_max;
        let leader = self.view.leader().filter(|leader| *leader != self.id);
        let leader = leader.and_then(|leader| self.view.routers.get(leader));
        let (news, key) = match (self.news, leader.filter(|_| is_recent && is_large)) {
            (News::Anything, _) | (_, None) => (News::Anything, String::new()),
            (News::Nothing, Some(_)) => return None,
            (News::Leader, Some(leader)) => (News::Leader, format!("alive/{}", leader.record.session.0)),
            (News::Rings, Some(_)) => (News::Rings, "ring/".to_owned()),
        };
        Some((news, self.prefix.clone() + &key))
    }

    /// Takes note of what was `found` where [`Self::next`] said, at the time `now`. False: there is more to read.
    pub fn learn(&mut self, news: News, found: &Snapshot, now: Instant) -> Result<bool, Unreadable> {
        if news == News::Anything {
            self.view = Arc::new(View::read(&self.prefix, found)?);
            self.read_everything = Some(now);
            self.news = News::Nothing;
            return Ok(true);
        }
        // Another router leads now, or the store has lost what it had.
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

    /// The records, as far as they are known.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view)
    }
}
