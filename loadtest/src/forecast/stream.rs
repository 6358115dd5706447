//! Builds a long request stream for a simulation by replaying a short recording in many "rounds".
//!
//! Each round repeats the recorded requests, so bursts, loops, sizes and TTLs stay as they were. The
//! recording does not show how long a key was idle before its first request. So each round draws a random
//! idle time for each recorded key, and maps it to a simulated key (an "identity") that has been idle that
//! long. An infinite idle time creates a new key. Popular keys map to identities that were popular, because
//! servers keep such items.
//!
//! ```text
//! recording   a b a c d b
//! round 1     1 2 1 3 4 2
//! round 2     2 1 2 5 3 1      a takes over 2, b takes over 1, c is new, d takes over 3
//! ```

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rand::RngExt as _;
use rand_distr::Exp1;

use super::gaps::Survival;
use super::traffic::{Key, Traffic};
use crate::workload::seed::{Random, mix, stream};
use crate::workload::trace::Op;

/// Each replay of the recording is divided into this many time slots. A key's first and last use are rounded
/// to a slot.
const MOMENTS: f64 = 64.0;
/// Maximum number of gets simulated from a quick burst of gets for one key. The rest would hit anyway.
const CLOSE_GETS_MAX: u8 = 4;

/// Distributions of how long keys stay idle between requests, one for each group of similar keys.
#[derive(Debug, Clone)]
pub(super) struct Rests {
    pub(super) kinds: Vec<Survival>,
    /// The longest idle time of any cached item, if the servers do not evict. A key whose first recorded
    /// request hit was idle at most this long, and one that missed is new.
    pub(super) longest: Option<f64>,
}

impl Rests {
    /// Draws at random how long a key was idle before its first recorded request. `None` means never used
    /// before.
    fn draw(&self, key: &Key, random: &mut Random) -> Option<f64> {
        let curve = &self.kinds[key.kind];
        let first = f64::from(key.first);
        let drawn = random.random::<f64>();
        let most = curve.at(first);
        match (self.longest, key.was_there) {
            (Some(_), Some(false)) => None,
            (Some(longest), Some(true)) => {
                let least = curve.at(longest);
                let gap = if most > least {
                    curve.time_of(least + drawn * (most - least))
                } else {
                    None
                };
                Some(gap.unwrap_or(first + drawn * (longest - first)))
            }
            _ => curve.time_of(drawn * most),
        }
    }
}

/// How the set of recorded keys is scaled up or down to the number of keys that a simulation needs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    /// The number of simulated keys per recorded key. More than 1 if the recording holds too few keys.
    replicas: u32,
    /// The recorded keys are split into this many subsets, and each replay of the recording uses the next
    /// one.
    parts: u32,
}

impl Sample {
    /// Chooses the scaling that simulates about `multiple` times as many keys as were recorded.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "saturating"
    )]
    pub(super) fn of(multiple: f64) -> Self {
        Self {
            replicas: (multiple.round() as u32).clamp(1, 256),
            parts: ((1.0 / multiple) as u32).clamp(1, 1 << 16),
        }
    }

    pub(super) fn multiple(self) -> f64 {
        f64::from(self.replicas) / f64::from(self.parts)
    }
}

/// One simulated request: the recorded request with index `row`, applied to the simulated key `identity`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) identity: u32,
    pub(super) row: u32,
}

/// The requests of a simulation.
#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) sample: Sample,
    pub(super) rounds: Vec<Vec<Step>>,
    /// The number of different keys.
    pub(super) identities: u32,
    /// The share of the fleet's keys that the stream holds.
    pub(super) kept: f64,
}

/// One subset of the recorded keys in a [`Sample`], with the indexes of their recorded requests.
#[derive(Debug, Clone, Default)]
struct Part {
    keys: Vec<u32>,
    rows: Vec<u32>,
}

/// A simulated key's request count, and the replay of the recording in which it first appeared.
#[derive(Debug, Clone, Copy)]
struct Use {
    requests: u32,
    born: usize,
}

/// The idle simulated keys, which a later replay of the recording can reuse.
struct Resting {
    /// Idle simulated keys with their priority, by key group and time slot of last use. The last is reused
    /// first.
    kinds: Vec<BTreeMap<i64, Vec<(f64, u32)>>>,
    uses: Vec<Use>,
}

impl Resting {
    /// Removes and returns the idle key of group `kind` whose last use is nearest to the time slot `moment`.
    fn take(&mut self, kind: usize, moment: i64) -> Option<u32> {
        let moments = &mut self.kinds[kind];
        let around = [
            moments.range(..=moment).next_back(),
            moments.range(moment..).next(),
        ];
        let around = around.into_iter().flatten().map(|(at, _)| *at);
        let nearest = around.min_by_key(|at| at.abs_diff(moment))?;
        let waiting = moments.get_mut(&nearest)?;
        let (_, identity) = waiting.pop()?;
        if waiting.is_empty() {
            moments.remove(&nearest);
        }
        Some(identity)
    }

    fn create(&mut self, born: usize) -> u32 {
        self.uses.push(Use { requests: 0, born });
        u32::try_from(self.uses.len() - 1).expect("a stream has a limited length")
    }
}

impl Stream {
    /// Builds a stream that replays the recording `rounds` times. Gets of one key within `close` requests
    /// count as a burst, of which only the first few are simulated.
    pub(super) fn new(traffic: &Traffic, rests: &Rests, sample: Sample, rounds: usize, close: f64) -> Self {
        let parts = parts(traffic, sample, close);
        let replicas = sample.replicas as usize;
        let mut random = stream(1, "forecast", 0);
        let mut resting = Resting {
            kinds: vec![BTreeMap::new(); traffic.kinds.len()],
            uses: Vec::new(),
        };
        let mut identities = vec![0; traffic.keys.len() * replicas];
        let rounds = (0..rounds).map(|round| {
            let part = &parts[round % parts.len()];
            let places = part.keys.iter().map(|key| *key as usize * replicas);
            let places: Vec<usize> = places.flat_map(|first| first..first + replicas).collect();
            let round = Round {
                traffic,
                number: round,
                replicas,
                places: &places,
            };
            round.begin(rests, &mut resting, &mut identities, &mut random);
            round.end(&mut resting, &identities, &mut random);
            let steps = part.rows.iter().flat_map(|&row| {
                let first = traffic.requests[row as usize].key as usize * replicas;
                let of_key = identities[first..first + replicas].iter();
                of_key.map(move |&identity| Step { identity, row })
            });
            steps.collect()
        });
        Self {
            sample,
            rounds: rounds.collect(),
            identities: u32::try_from(resting.uses.len()).unwrap_or(u32::MAX),
            kept: traffic.share.keys * sample.multiple(),
        }
    }
}

/// Splits the recorded keys and their requests into `sample.parts` subsets. Drops the later gets of a burst
/// for one key, which would hit anyway.
fn parts(traffic: &Traffic, sample: Sample, close: f64) -> Vec<Part> {
    let mut parts = vec![Part::default(); sample.parts as usize];
    let part_of = |key: u32| usize::try_from(mix(u64::from(key)) % u64::from(sample.parts)).unwrap_or(0);
    // For each key: the index of the request that began its current burst of gets, and the burst's length.
    let mut runs = vec![(0, 0_u8); traffic.keys.len()];
    for (row, request) in (0_u32..).zip(&traffic.requests) {
        let key = &traffic.keys[request.key as usize];
        let part = &mut parts[part_of(request.key)];
        if key.first == row {
            part.keys.push(request.key);
        }
        let (began, gets) = &mut runs[request.key as usize];
        let is_plain_hit = request.op == Op::Get && !request.has_missed && key.is_filled;
        if !is_plain_hit || f64::from(row - *began) > close {
            *began = row;
            *gets = 0;
        }
        *gets = gets.saturating_add(1);
        if *gets <= CLOSE_GETS_MAX {
            part.rows.push(row);
        }
    }
    parts
}

/// One replay of the recording. Each entry of `places` stands for one copy of a recorded key.
struct Round<'a> {
    traffic: &'a Traffic,
    number: usize,
    replicas: usize,
    places: &'a [usize],
}

impl Round<'_> {
    fn key(&self, place: usize) -> &Key {
        &self.traffic.keys[place / self.replicas]
    }

    /// Converts a request's index in this replay to a time slot of the whole simulation. A negative index
    /// lies in an earlier replay.
    #[expect(clippy::cast_possible_truncation, reason = "saturating")]
    fn moment(&self, row: f64) -> i64 {
        ((self.number as f64 + row / self.traffic.length()) * MOMENTS).floor() as i64
    }

    /// Maps each copy of a recorded key to a simulated key for this replay: an idle one or a new one.
    fn begin(&self, rests: &Rests, resting: &mut Resting, identities: &mut [u32], random: &mut Random) {
        // Among keys first requested in the same time slot, the more popular ones tend to get the shorter
        // idle times. Idle times are exponential, as between independent requests. With less spread, the same
        // keys would always return soonest, and a simulated cache-node would hit more often than a real one.
        let mut together: BTreeMap<_, (Vec<_>, Vec<f64>)> = BTreeMap::new();
        for &place in self.places {
            let key = self.key(place);
            let known = rests.longest.and(key.was_there);
            let (places, gaps) = together
                .entry((self.moment(f64::from(key.first)), key.kind, known))
                .or_default();
            let odds = self.traffic.kinds[key.kind].odds_of_more(key.requests);
            places.push((random.sample::<f64, _>(Exp1) / odds, place));
            gaps.push(rests.draw(key, random).unwrap_or(f64::INFINITY));
        }
        let mut rested = Vec::with_capacity(self.places.len());
        for (mut places, mut gaps) in together.into_values() {
            places.sort_unstable_by(|one, other| f64::total_cmp(&one.0, &other.0));
            gaps.sort_unstable_by(f64::total_cmp);
            rested.extend(places.into_iter().map(|(_, place)| place).zip(gaps));
        }
        rested.sort_by_cached_key(|(place, _)| Reverse(self.key(*place).requests));
        for (place, gap) in rested {
            let key = self.key(place);
            let last_use = self.moment(f64::from(key.first) - gap);
            let earlier = (last_use >= 0).then(|| resting.take(key.kind, last_use));
            identities[place] = earlier.flatten().unwrap_or_else(|| resting.create(self.number));
        }
    }

    /// Marks the simulated keys of this replay as idle. Those likely to be requested again tend to be reused
    /// first.
    fn end(&self, resting: &mut Resting, identities: &[u32], random: &mut Random) {
        for &place in self.places {
            let key = self.key(place);
            let identity = identities[place];
            let used = &mut resting.uses[identity as usize];
            used.requests = used.requests.saturating_add(key.requests);
            let odds = self.traffic.kinds[key.kind].odds_of_more(used.requests);
            let rate = odds / ((self.number - used.born) as f64 + 1.0).sqrt();
            // Randomize a key's priority for reuse less if it has had many requests, as its rate is better
            // known.
            let chance = random
                .sample::<f64, _>(Exp1)
                .powf(f64::from(used.requests).sqrt().recip());
            let waiting = resting.kinds[key.kind].entry(self.moment(f64::from(key.last)));
            waiting.or_default().push((rate / chance, identity));
        }
        let first = self.moment(0.0);
        for moments in &mut resting.kinds {
            for (_, waiting) in moments.range_mut(first..) {
                waiting.sort_unstable_by(|one, other| one.0.total_cmp(&other.0));
            }
        }
    }
}
