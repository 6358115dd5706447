//! What the statistics of one server show over time: restarts, flushes, evictions, and writes of other clients.

use miss_reason::Tick;

use control::observer::Figures;

/// The stores or deletes per second that the routers' own items can cause.
const OWN_ITEMS_PER_SECOND: u64 = 3;
/// The items that routers keep on a server for themselves.
const OWN_ITEMS: u64 = 4;
/// How long another client's last store leaves this router's notes in doubt.
const SHARED_SECONDS: u32 = 3600;
/// How long the items that a server had before this router met it count as unknown.
const UNSEEN_SECONDS: u32 = 86_400;

/// The stores and deletes that this router's workers have had a server carry out.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Own {
    pub stores: u64,
    pub deletes: u64,
}

/// One answer of a server, with this router's counts around it.
#[derive(Debug, Clone, Default)]
pub(super) struct Sighting {
    pub figures: Figures,
    pub at: Tick,
    /// The least that the figures include, and the most.
    pub own: [Own; 2],
    /// Whether the router copies or deletes items in the background, which its workers do not count.
    pub is_busy: bool,
}

/// What has happened at a server between two answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    RestartedEmpty,
    RestartedWithItems,
    Flushed,
}

/// When each way to lose an item was last seen at a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Signs {
    pub evicted: Option<Tick>,
    pub expired: Option<Tick>,
    pub deleted_by_others: Option<Tick>,
    pub stored_by_others: Option<Tick>,
    /// When its memory limit was lowered.
    pub shrunk: Option<Tick>,
    /// When the server was first seen, if it had items by then.
    pub had_items: Option<Tick>,
    /// Whether the server has a sample of its own, and tells what it knows.
    pub has_sample: bool,
    /// Whether its last answer showed no more items than routers keep for themselves.
    pub is_empty: bool,
}

impl Signs {
    /// Whether other routers or clients store at the server.
    pub(super) fn is_shared(&self, now: Tick) -> bool {
        self.stored_by_others >= Some(now.minus(SHARED_SECONDS))
    }

    /// Whether the server may have items whose stores this router has not seen.
    pub(super) fn has_unseen(&self, now: Tick) -> bool {
        self.is_shared(now) || self.had_items >= Some(now.minus(UNSEEN_SECONDS))
    }

    /// Adds the signs of another copy of a key.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            evicted: self.evicted.max(other.evicted),
            expired: self.expired.max(other.expired),
            deleted_by_others: self.deleted_by_others.max(other.deleted_by_others),
            stored_by_others: self.stored_by_others.max(other.stored_by_others),
            shrunk: self.shrunk.max(other.shrunk),
            had_items: self.had_items.max(other.had_items),
            has_sample: self.has_sample && other.has_sample,
            is_empty: self.is_empty && other.is_empty,
        }
    }
}

/// Compares each answer of a server with the one before.
#[derive(Debug, Default)]
pub(super) struct Witness {
    last: Option<Sighting>,
    pub signs: Signs,
    /// The memory limit that the last answer has shown, if it has changed without a restart.
    pub new_limit_bytes: Option<u64>,
}

/// How a server has come back from a restart.
pub(super) fn restarted(new: &Figures) -> Change {
    // A warm restart of memcached keeps its uptime. Its items are then more than it has stored.
    let has_items = match new.process.contents_id {
        Some(_) => new.process.is_restored,
        None => new.items > new.stores,
    };
    if has_items {
        Change::RestartedWithItems
    } else {
        Change::RestartedEmpty
    }
}

impl Witness {
    /// When the server last answered.
    pub(super) fn seen_at(&self) -> Option<Tick> {
        self.last.as_ref().map(|last| last.at)
    }

    pub(super) fn observe(&mut self, new: Sighting) -> Option<Change> {
        let now = Some(new.at);
        let signs = &mut self.signs;
        signs.has_sample = new.figures.sample_level.is_some();
        signs.is_empty = new.figures.items <= OWN_ITEMS;
        let Some(last) = self.last.replace(new.clone()) else {
            signs.evicted = if new.figures.evictions > 0 { now } else { None };
            let has_unseen = new.figures.items > new.own[1].stores + OWN_ITEMS_PER_SECOND;
            signs.had_items = if has_unseen && !new.is_busy { now } else { None };
            return None;
        };
        let has_restarted = new.figures.process.has_restarted_since(&last.figures.process);
        let restart = has_restarted.then(|| restarted(&new.figures));
        let has_new_limit = !has_restarted && new.figures.limit_bytes != last.figures.limit_bytes;
        self.new_limit_bytes = has_new_limit.then_some(new.figures.limit_bytes);
        // A restart or `stats reset` lets a counter begin again.
        let gained = |of: fn(&Figures) -> u64| {
            let gained = of(&new.figures).checked_sub(of(&last.figures));
            match gained {
                Some(gained) if restart.is_none() => gained,
                _ => of(&new.figures),
            }
        };
        let seconds = u64::from(new.at.0.saturating_sub(last.at.0).div_ceil(Tick::PER_SECOND));
        let are_foreign = |all: u64, own: fn(&Own) -> u64| {
            let foreign = all.saturating_sub(own(&new.own[1]).saturating_sub(own(&last.own[0])));
            foreign > (OWN_ITEMS_PER_SECOND * seconds.max(1)).max(all / 50) && !new.is_busy && !last.is_busy
        };
        let news = [
            (&mut signs.evicted, gained(|figures| figures.evictions) > 0),
            (
                &mut signs.shrunk,
                restart.is_none() && new.figures.limit_bytes < last.figures.limit_bytes,
            ),
            (&mut signs.expired, gained(|figures| figures.expirations) > 0),
            (
                &mut signs.stored_by_others,
                are_foreign(gained(|figures| figures.stores), |own| own.stores),
            ),
            (
                &mut signs.deleted_by_others,
                are_foreign(gained(|figures| figures.deletes), |own| own.deletes),
            ),
        ];
        for (sign, _) in news.into_iter().filter(|(_, is_seen)| *is_seen) {
            *sign = now;
        }
        restart.or((gained(|figures| figures.flushes) > 0).then_some(Change::Flushed))
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Figures, Own, Sighting, Signs, Tick, Witness};

    /// What a witness makes of two answers, one second apart. This router has stored 1,000 items in between.
    fn after(change: impl Fn(&mut Sighting)) -> (Option<Change>, Signs) {
        let mut sighting = Sighting {
            at: Tick::START,
            ..Sighting::default()
        };
        let process = &mut sighting.figures.process;
        (process.pid, process.time, process.uptime_seconds) = (Some(1), Some(1000), Some(100));
        sighting.figures.flushes = 7;
        let mut witness = Witness::default();
        assert_eq!(witness.observe(sighting.clone()), None);
        sighting.at = Tick::START.plus(1);
        sighting.figures.stores = 1000;
        sighting.own = [Own {
            stores: 1000,
            deletes: 0,
        }; 2];
        change(&mut sighting);
        (witness.observe(sighting), witness.signs)
    }

    #[test]
    fn a_restart_or_a_flush_is_told_from_a_reset_of_the_counters() {
        let change = |edit: fn(&mut Figures)| after(|sighting| edit(&mut sighting.figures)).0;
        assert_eq!(change(|_| {}), None);
        assert_eq!(change(|figures| figures.flushes = 0), None);
        assert_eq!(change(|figures| figures.flushes = 8), Some(Change::Flushed));
        assert_eq!(
            change(|figures| figures.process.uptime_seconds = Some(99)),
            Some(Change::RestartedEmpty)
        );
        let warm = change(|figures| {
            figures.process.pid = Some(2);
            figures.items = 5000;
        });
        assert_eq!(warm, Some(Change::RestartedWithItems));
    }

    #[test]
    fn only_stores_beyond_those_of_this_router_show_another_writer() {
        let is_shared = |stores, is_busy| {
            let (_, signs) = after(|sighting| {
                sighting.figures.stores = stores;
                sighting.is_busy = is_busy;
            });
            signs.is_shared(Tick::START)
        };
        assert_eq!(
            [
                is_shared(1002, false),
                is_shared(1500, false),
                is_shared(1500, true)
            ],
            [false, true, false]
        );
    }
}
