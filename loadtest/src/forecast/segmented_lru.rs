//! What stock memcached evicts: the rules of its segmented LRU (`items.c`: `do_item_bump`, `lru_pull_tail`,
//! `lru_maintainer_juggle`), for one slab class with all of the memory.
//!
//! ```text
//! stored ─▶ HOT ──read twice──▶ WARM ◀──read──┐
//!            └──────too old, too many──▶ COLD ─┴─▶ evicted
//! ```

use ahash::AHashMap;

/// Fractions of the memory that `Hot` and `Warm` may use before their oldest items move to `Cold`.
const LIMITS: [f64; 2] = [0.2, 0.4];
/// Age limits of `Hot` and `Warm`, as multiples of the age of the oldest item in `Cold`.
const AGES: [f64; 2] = [0.2, 2.0];
/// Maximum items examined per queue in one maintenance pass.
const JUGGLED_MAX: usize = 500;
const NONE: u32 = u32::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Queue {
    Hot,
    Warm,
    Cold,
}

#[derive(Debug, Clone, Copy)]
struct Item {
    key: u64,
    weight: u32,
    expires: f64,
    touched: f64,
    queue: Queue,
    /// `fetched` is set by the item's first read, and `active` by a further read, as in memcached.
    fetched: bool,
    active: bool,
    newer: u32,
    older: u32,
}

#[derive(Debug, Clone, Copy)]
struct Ends {
    newest: u32,
    oldest: u32,
    weight: u64,
}

/// A model of memcached's segmented LRU for one server. Item weights may be in any unit, and times are in
/// seconds.
#[derive(Debug)]
pub(crate) struct SegmentedLru {
    capacity: u64,
    places: AHashMap<u64, u32>,
    items: Vec<Item>,
    free: Vec<u32>,
    queues: [Ends; 3],
}

impl SegmentedLru {
    pub(crate) fn new(capacity: u64) -> Self {
        Self {
            capacity,
            places: AHashMap::new(),
            items: Vec::new(),
            free: Vec::new(),
            queues: [Ends {
                newest: NONE,
                oldest: NONE,
                weight: 0,
            }; 3],
        }
    }

    pub(crate) fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Reads a key and returns whether it was a hit.
    pub(crate) fn get(&mut self, key: u64, now: f64) -> bool {
        let Some(&place) = self.places.get(&key) else {
            return false;
        };
        let item = &mut self.items[place as usize];
        if item.expires <= now {
            self.remove(place);
            return false;
        }
        if !item.fetched {
            item.fetched = true;
        } else if !item.active {
            item.touched = now;
            if item.queue == Queue::Cold {
                self.put_first(place, Queue::Warm);
            } else {
                item.active = true;
            }
        }
        true
    }

    /// Whether a key's item has been read. `None` if there is none.
    pub(crate) fn was_read(&self, key: u64, now: f64) -> Option<bool> {
        let item = &self.items[*self.places.get(&key)? as usize];
        (item.expires > now).then_some(item.fetched)
    }

    pub(crate) fn set(&mut self, key: u64, weight: u32, expires: f64, now: f64) {
        self.delete(key);
        while self.weight() + u64::from(weight) > self.capacity {
            let oldest = [Queue::Cold, Queue::Hot, Queue::Warm]
                .into_iter()
                .map(|queue| self.queues[queue as usize].oldest)
                .find(|oldest| *oldest != NONE);
            let Some(oldest) = oldest else { return };
            self.remove(oldest);
        }
        let item = Item {
            key,
            weight,
            expires,
            touched: now,
            queue: Queue::Hot,
            fetched: false,
            active: false,
            newer: NONE,
            older: NONE,
        };
        let place = if let Some(place) = self.free.pop() {
            self.items[place as usize] = item;
            place
        } else {
            self.items.push(item);
            u32::try_from(self.items.len() - 1).expect("a simulation holds fewer items")
        };
        self.places.insert(key, place);
        self.link(place);
        self.juggle(now);
    }

    pub(crate) fn delete(&mut self, key: u64) {
        if let Some(&place) = self.places.get(&key) {
            self.remove(place);
        }
    }

    fn weight(&self) -> u64 {
        self.queues.iter().map(|queue| queue.weight).sum()
    }

    /// Emulates the LRU maintainer thread. Active items move to `Warm`, and items beyond the size or age
    /// limits move to `Cold`.
    fn juggle(&mut self, now: f64) {
        let age = |lru: &Self, place: u32| now - lru.items[place as usize].touched;
        let cold = self.queues[Queue::Cold as usize].oldest;
        let cold_age = if cold == NONE { 0.0 } else { age(self, cold) };
        for queue in [Queue::Hot, Queue::Warm] {
            let limit = self.weight() as f64 * LIMITS[queue as usize];
            for _ in 0..JUGGLED_MAX {
                let Ends { oldest, weight, .. } = self.queues[queue as usize];
                if oldest == NONE {
                    break;
                }
                if std::mem::take(&mut self.items[oldest as usize].active) {
                    self.put_first(oldest, Queue::Warm);
                } else if weight as f64 > limit || age(self, oldest) > cold_age * AGES[queue as usize] {
                    self.put_first(oldest, Queue::Cold);
                } else {
                    break;
                }
            }
        }
    }

    fn put_first(&mut self, place: u32, queue: Queue) {
        self.unlink(place);
        self.items[place as usize].queue = queue;
        self.link(place);
    }

    fn remove(&mut self, place: u32) {
        self.unlink(place);
        self.places.remove(&self.items[place as usize].key);
        self.free.push(place);
    }

    /// Inserts the item at the head (newest end) of its queue.
    fn link(&mut self, place: u32) {
        let item = &mut self.items[place as usize];
        let ends = &mut self.queues[item.queue as usize];
        ends.weight += u64::from(item.weight);
        item.newer = NONE;
        item.older = ends.newest;
        let older = std::mem::replace(&mut ends.newest, place);
        match older {
            NONE => ends.oldest = place,
            older => self.items[older as usize].newer = place,
        }
    }

    fn unlink(&mut self, place: u32) {
        let Item {
            newer,
            older,
            queue,
            weight,
            ..
        } = self.items[place as usize];
        let ends = &mut self.queues[queue as usize];
        ends.weight -= u64::from(weight);
        match newer {
            NONE => ends.newest = older,
            newer => self.items[newer as usize].older = older,
        }
        match older {
            NONE => self.queues[queue as usize].oldest = newer,
            older => self.items[older as usize].newer = newer,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SegmentedLru;

    #[test]
    fn items_read_twice_outlive_a_flood() {
        let mut lru = SegmentedLru::new(100);
        for key in 0..10 {
            lru.set(key, 1, f64::INFINITY, 0.0);
            assert!(lru.get(key, 0.0) && lru.get(key, 0.0));
        }
        // Each of the ten hot keys is read again after every 40 new items.
        for (step, now) in (0..4_000_u32).map(|step| (u64::from(step), f64::from(step) / 100.0)) {
            lru.set(1_000 + step, 1, f64::INFINITY, now);
            assert!(step % 4 != 0 || lru.get(step / 4 % 10, now), "{step}");
        }
        assert!(!lru.get(1_000, 60.0));
        assert_eq!(lru.weight(), 100);
    }

    #[test]
    fn what_expired_or_was_deleted_is_gone() {
        let mut lru = SegmentedLru::new(10);
        lru.set(1, 3, 5.0, 0.0);
        lru.set(2, 3, f64::INFINITY, 0.0);
        assert!(lru.get(1, 4.9) && !lru.get(1, 5.0));
        lru.delete(2);
        assert!(!lru.get(2, 5.0));
        assert_eq!(lru.weight(), 0);
    }
}
