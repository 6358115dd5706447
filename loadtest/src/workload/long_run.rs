//! Calculates what a cache holds in the long run, for keys that are requested independently of each other.
//!
//! Each key alternates between being absent, until a set or a fill stores it, and being present, until its item
//! expires or is written again. Full servers are taken to evict the items that nobody has requested for some time,
//! the *idle limit* (Che, Tung and Wang, IEEE JSAC 2002). That is exact enough to plan a warm start, in which the
//! real store then decides.

use rand::RngExt as _;

use super::popularity::Band;
use super::seed::Random;

/// The seconds that stand for "never" in a time to live or an idle limit: about 30 years.
pub(crate) const NEVER: f64 = 1e9;
/// After a change, the hit rate is *back* once the extra misses are at most this share of the usual ones.
pub(crate) const BACK: f64 = 0.1;

/// Requests per second, of one key or of all.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) reads: f64,
    pub(crate) sets: f64,
    pub(crate) deletes: f64,
}

impl Rates {
    pub(crate) fn writes(self) -> f64 {
        self.sets + self.deletes
    }

    pub(crate) fn all(self) -> f64 {
        self.reads + self.writes()
    }
}

/// Keys of equal popularity, and the requests of each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Group {
    pub(crate) keys: u64,
    pub(crate) rates: Rates,
}

/// A time to live, and its share of the stores.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Life {
    pub(crate) seconds: f64,
    pub(crate) share: f64,
}

/// The requests of a site.
#[derive(Debug, Clone)]
pub(crate) struct Traffic {
    /// The most popular keys come first.
    pub(crate) groups: Vec<Group>,
    /// The reads per second of keys that never come again.
    pub(crate) lone_reads: f64,
    /// Whether clients store a key after a miss.
    pub(crate) fills: bool,
    pub(crate) lives: Vec<Life>,
}

/// The integral of `exp(-rate * t)` from 0 to `seconds`.
fn decayed(rate: f64, seconds: f64) -> f64 {
    match rate > 0.0 {
        true => -(-rate * seconds).exp_m1() / rate,
        false => seconds,
    }
}

/// Draws the seconds until the next of some requests that come at this rate.
pub(crate) fn pause(rate: f64, random: &mut Random) -> f64 {
    match rate > 0.0 {
        true => -(-random.random::<f64>()).ln_1p() / rate,
        false => f64::INFINITY,
    }
}

impl Traffic {
    /// Spreads `rates` over the keys. Each get asks for `multiget` different keys, and `lone` is the share of the
    /// reads whose key never comes again. Clients fill their misses, and no item expires.
    pub(crate) fn new(bands: &[Band], rates: Rates, lone: f64, multiget: u64) -> Self {
        let gets = rates.reads / multiget as f64;
        // A multiget draws keys until it has enough different ones, so a popular key gets less than its share.
        let read = |share: f64, draws: f64| match multiget {
            1 => (1.0 - lone) * share,
            _ => -(-draws * (1.0 - lone) * share).exp_m1(),
        };
        let different = |draws: f64| {
            let of_band = |band: &Band| band.keys as f64 * read(band.share_of_key(), draws);
            bands.iter().map(of_band).sum::<f64>() + draws * lone
        };
        let draws = match multiget {
            1 => 1.0,
            _ => solve(1.0, 1e6, |draws| different(draws) >= multiget as f64),
        };
        let group = |band: &Band| Group {
            keys: band.keys,
            rates: Rates {
                reads: gets * read(band.share_of_key(), draws),
                sets: rates.sets * band.share_of_key(),
                deletes: rates.deletes * band.share_of_key(),
            },
        };
        Self {
            groups: bands.iter().map(group).collect(),
            lone_reads: gets * draws * lone,
            fills: true,
            lives: vec![Life {
                seconds: NEVER,
                share: 1.0,
            }],
        }
    }

    fn sum(&self, of_key: impl Fn(Rates) -> f64) -> f64 {
        let of_group = |group: &Group| group.keys as f64 * of_key(group.rates);
        self.groups.iter().map(of_group).sum()
    }

    /// All reads per second.
    pub(crate) fn reads(&self) -> f64 {
        self.sum(|rates| rates.reads) + self.lone_reads
    }

    /// The stores per second of an absent key.
    pub(crate) fn refills(&self, rates: Rates) -> f64 {
        rates.sets + if self.fills { rates.reads } else { 0.0 }
    }

    /// The mean seconds that an item spends at an age above `age`, before it expires or is written again.
    pub(crate) fn life_beyond(&self, rates: Rates, age: f64) -> f64 {
        let of_life = |life: &Life| life.share * decayed(rates.writes(), (life.seconds - age).max(0.0));
        (-rates.writes() * age).exp() * self.lives.iter().map(of_life).sum::<f64>()
    }

    /// The chance that a key is present, if nothing is evicted.
    pub(crate) fn presence(&self, rates: Rates) -> f64 {
        let life = self.life_beyond(rates, 0.0);
        let refills = self.refills(rates);
        refills * life / (1.0 + (refills - rates.sets) * life)
    }

    /// The chance that a key is present, and has had no request for `seconds`.
    pub(crate) fn idle(&self, rates: Rates, seconds: f64) -> f64 {
        let older = self.life_beyond(rates, seconds) / self.life_beyond(rates, 0.0);
        self.presence(rates) * older * (-rates.reads * seconds).exp()
    }

    /// The items of keys that never come again, on servers with this idle limit.
    pub(crate) fn lone_items(&self, idle_limit: f64) -> f64 {
        let life = |age| self.life_beyond(Rates::default(), age);
        f64::from(self.fills) * self.lone_reads * (life(0.0) - life(idle_limit))
    }

    /// All items on servers with this idle limit.
    pub(crate) fn items(&self, idle_limit: f64) -> f64 {
        self.sum(|rates| self.presence(rates) - self.idle(rates, idle_limit)) + self.lone_items(idle_limit)
    }

    /// The idle limit of servers that have room for this many items.
    pub(crate) fn idle_limit(&self, room: f64) -> f64 {
        solve(1e-3, NEVER, |limit| self.items(limit) > room)
    }

    /// The share of the reads that miss on servers with this idle limit.
    pub(crate) fn miss_rate(&self, idle_limit: f64) -> f64 {
        let absent = |rates| 1.0 - self.presence(rates) + self.idle(rates, idle_limit);
        (self.sum(|rates| rates.reads * absent(rates)) + self.lone_reads) / self.reads()
    }

    /// Draws the time to live of a store.
    pub(crate) fn draw_life(&self, random: &mut Random) -> f64 {
        self.pick_life(|life| life.share, random)
    }

    /// Draws the seconds that the item of a present key has left. A long life is met more often than a short one.
    pub(crate) fn draw_life_left(&self, rates: Rates, random: &mut Random) -> f64 {
        let writes = rates.writes();
        let life = self.pick_life(|life| life.share * decayed(writes, life.seconds), random);
        if life >= NEVER {
            return f64::INFINITY;
        }
        let lived = random.random::<f64>() * decayed(writes, life);
        let age = if writes > 0.0 {
            -(-writes * lived).ln_1p() / writes
        } else {
            lived
        };
        (life - age).max(0.0)
    }

    fn pick_life(&self, weight: impl Fn(&Life) -> f64, random: &mut Random) -> f64 {
        let seconds = match &self.lives[..] {
            [only] => only.seconds,
            lives => {
                let mut left = random.random::<f64>() * lives.iter().map(&weight).sum::<f64>();
                let drawn = lives.iter().find(|life| {
                    left -= weight(life);
                    left < 0.0
                });
                drawn.or(lives.last()).map_or(NEVER, |life| life.seconds)
            }
        };
        if seconds >= NEVER { f64::INFINITY } else { seconds }
    }
}

/// Finds the least number from `low` to `high` that `is_enough`, by bisection on a logarithmic scale. Returns `high`
/// if there is none. `low` must be positive.
pub(crate) fn solve(mut low: f64, mut high: f64, is_enough: impl Fn(f64) -> bool) -> f64 {
    const PRECISION: f64 = 1.0001;
    while high > low * PRECISION {
        let middle = (low * high).sqrt();
        *(if is_enough(middle) { &mut high } else { &mut low }) = middle;
    }
    high
}

#[cfg(test)]
mod tests {
    use super::{Life, NEVER, Rates, Traffic};
    use crate::workload::popularity::Popularity;
    use crate::workload::seed::stream;

    /// 1,000 equally popular keys that live for 10 s. The rates are those of one key.
    fn uniform(reads: f64, sets: f64, deletes: f64) -> Traffic {
        let [reads, sets, deletes] = [reads, sets, deletes].map(|rate| rate * 1e3);
        let rates = Rates { reads, sets, deletes };
        Traffic {
            lives: vec![Life {
                seconds: 10.0,
                share: 1.0,
            }],
            ..Traffic::new(&Popularity::uniform(1_000, 1).bands(), rates, 0.0, 1)
        }
    }

    #[test]
    fn a_key_is_missed_once_in_each_life_or_after_each_delete() {
        for (traffic, misses) in [
            (uniform(0.3, 0.0, 0.0), 1.0 / 4.0),
            (uniform(90.0, 0.0, 10.0), 0.1),
            (uniform(50.0, 40.0, 10.0), 0.1),
        ] {
            assert!((traffic.miss_rate(NEVER) - misses).abs() < 1e-6, "{traffic:?}");
            assert!((traffic.items(NEVER) - 1e3 * (1.0 - misses)).abs() < 1e-3);
        }
    }

    #[test]
    fn full_servers_hit_as_often_as_they_have_room_for_equally_popular_keys() {
        let traffic = uniform(0.3, 0.0, 0.0);
        assert_eq!(traffic.idle_limit(800.0), NEVER);
        assert!((traffic.miss_rate(traffic.idle_limit(200.0)) - 0.8).abs() < 1e-3);
    }

    #[test]
    fn the_lives_that_items_have_left_are_even_unless_keys_are_written() {
        let mut random = stream(1, "test", 0);
        for (sets, mean) in [(0.0, 5.0), (2.0, 9.5)] {
            let traffic = uniform(1.0, sets, 0.0);
            let left = (0..10_000).map(|_| traffic.draw_life_left(traffic.groups[0].rates, &mut random));
            assert!((left.sum::<f64>() / 1e4 - mean).abs() < 0.1, "{sets}");
        }
    }

    #[test]
    fn a_multiget_reads_no_key_twice() {
        let rates = Rates {
            reads: 50.0,
            ..Rates::default()
        };
        let traffic = Traffic::new(&Popularity::zipf(1_000, 1.2, 1).unwrap().bands(), rates, 0.0, 50);
        assert!(traffic.groups[0].rates.reads <= 1.0 && (traffic.reads() - 50.0).abs() < 0.1);
    }
}
