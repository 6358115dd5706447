//! Prepares a recording for a forecast: its requests, its keys, and groups of similar keys ("kinds").

use std::collections::{BTreeMap, BTreeSet};

use super::cache::chunk;
use super::gaps::Gaps;
use crate::record::replicas::Layout;
use crate::record::{Found, Seen};
use crate::workload::seed::mix;
use crate::workload::trace::{Op, Row, Trace};

/// Length of a key in a recording, in bytes. An item's size is this plus its recorded value length.
const NAME_LEN: u32 = 16;
/// Keys with the same prefix and a similar size are modeled as a separate group if together they have at
/// least this many requests.
const KIND_ROWS_MIN: usize = 5_000;
/// The odds that a key is requested again are measured for keys with up to this many requests. Above that,
/// they are assumed to grow in proportion to the request count.
const COUNTS: usize = 4;
/// If clients set a group's keys but refill less than this fraction of those that missed, the group is
/// simulated without a store after a miss.
const FILLED_MIN: f64 = 0.05;

/// The fractions of a fleet's keys and gets that a recording holds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Share {
    pub keys: f64,
    pub gets: f64,
}

/// One key of the recording.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Key {
    /// The indexes of this key's first and last request in the recording.
    pub(crate) first: u32,
    pub(super) last: u32,
    pub(super) requests: u32,
    /// Whether the key's first recorded request was a hit. `None` if the recording does not say.
    pub(crate) was_there: Option<bool>,
    pub(crate) ttl: Option<u32>,
    /// Whether a client stores the key after a miss.
    pub(crate) is_filled: bool,
    pub(super) kind: usize,
}

/// One request of the recording.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) key: u32,
    /// Bytes of key and value.
    pub(super) size: u32,
    pub(super) op: Op,
    pub(super) has_missed: bool,
}

/// Keys that behave alike. They have one prefix and a similar size.
#[derive(Debug, Clone)]
pub(super) struct Kind {
    pub(super) gaps: Gaps,
    /// The fraction of all recorded requests that go to this group of keys.
    pub(super) share: f64,
    /// The odds that a key is requested again after 1, 2, 3, … requests.
    odds: [f64; COUNTS],
}

impl Kind {
    /// The odds that a key with this many requests gets one more. They grow with the requests if some keys are more
    /// popular than others. They fall if each key is used a fixed number of times.
    pub(super) fn odds_of_more(&self, requests: u32) -> f64 {
        let known = (requests as usize).clamp(1, COUNTS);
        self.odds[known - 1] * f64::from(requests) / known as f64
    }
}

/// Computes the odds that a key is requested again after 1, 2, 3, … requests, from each key's request count.
fn odds(requests: impl Iterator<Item = u32>) -> [f64; COUNTS] {
    let mut keys = [0.0; COUNTS + 1];
    requests.for_each(|requests| keys[(requests as usize).clamp(1, COUNTS + 1) - 1] += 1.0);
    // Add small pseudo-counts, so that the odds are never zero or infinite.
    std::array::from_fn(|at| (keys[at + 1..].iter().sum::<f64>() + at as f64 + 1.0) / (keys[at] + 1.0))
}

/// The requests that a fleet receives.
#[derive(Debug, Clone)]
pub(crate) struct Traffic {
    /// Fraction of the requests that are sets. `deletes` is the fraction of deletes, and the rest are gets.
    pub sets: f64,
    pub deletes: f64,
    /// Requests per second to the whole fleet.
    pub rate: f64,
    /// The length of the recording.
    pub seconds: f64,
    pub(super) share: Share,
    pub(super) requests: Vec<Request>,
    pub(super) keys: Vec<Key>,
    pub(super) kinds: Vec<Kind>,
    /// The longest time between requests for one key that the recording can measure, counted in requests.
    pub(super) observed: f64,
    /// The servers that a request can go to, and where its client is.
    pub(crate) replicas: usize,
    pub(crate) layout: Layout,
}

impl Traffic {
    /// Summarizes a trace, or returns `None` if it is too short. `seen` says whether each request hit, and may be empty.
    /// `deletes` is the share of logged gets that were deletes, which old servers log alike.
    #[must_use]
    pub(crate) fn seen(trace: &Trace, seen: &[Seen], deletes: f64, share: Share) -> Option<Self> {
        let rows = &trace.rows;
        let request = |(at, row): (usize, &Row)| Request {
            key: row.key,
            size: row.value_len.saturating_add(NAME_LEN),
            op: match row.op {
                Op::Get if (mix(at as u64) as f64) < deletes * u64::MAX as f64 => Op::Delete,
                op => op,
            },
            has_missed: seen.get(at).is_some_and(|seen| seen.found != Found::Hit),
        };
        let requests: Vec<Request> = rows.iter().enumerate().map(request).collect();
        let all = Gaps::of((0..).zip(rows.iter().map(|row| row.key)), rows.len())?;
        let share_of = |op| requests.iter().filter(|one| one.op == op).count() as f64 / rows.len() as f64;
        let seconds = f64::from(rows.last()?.at_ms.saturating_sub(rows.first()?.at_ms).max(1)) / 1e3;
        let (keys, groups) = habits(trace, seen);
        let kinds = kinds(&keys, groups, rows, &all);
        let traffic = Self {
            sets: share_of(Op::Set),
            deletes: share_of(Op::Delete),
            rate: rows.len() as f64 / seconds / share.gets,
            seconds,
            share,
            observed: all.observed(),
            replicas: 1,
            layout: Layout::Apart,
            requests,
            keys,
            kinds,
        };
        (traffic.gets_per_second() >= 1.0 / seconds).then_some(traffic)
    }

    /// Gets per second to the whole fleet.
    #[must_use]
    pub(crate) fn gets_per_second(&self) -> f64 {
        self.rate * (1.0 - self.sets - self.deletes)
    }

    /// The time to live in seconds that at least half of the requests do not exceed, if their items expire.
    pub(super) fn usual_ttl(&self) -> Option<f64> {
        let ttl = |request: &Request| self.keys[request.key as usize].ttl.unwrap_or(u32::MAX);
        let mut ttls: Vec<u32> = self.requests.iter().map(ttl).collect();
        let (_, median, _) = ttls.select_nth_unstable(self.requests.len() / 2);
        (*median < u32::MAX).then(|| f64::from(*median))
    }

    /// Whether clients store items of memcached's smallest chunk size.
    #[must_use]
    pub(crate) fn has_tiny_items(&self) -> bool {
        self.chunk_sizes().contains(&chunk(0))
    }

    /// The chunk sizes in which memcached stores the clients' items, in bytes.
    #[must_use]
    pub(crate) fn chunk_sizes(&self) -> BTreeSet<u32> {
        let is_stored =
            |request: &&Request| request.op != Op::Delete && self.keys[request.key as usize].is_filled;
        let stored = self.requests.iter().filter(is_stored);
        stored.map(|request| chunk(request.size)).collect()
    }

    /// The number of recorded requests. The forecast measures time in requests, so this is also the duration.
    pub(super) fn length(&self) -> f64 {
        self.requests.len() as f64
    }
}

/// Observations about a recorded key that are needed only to derive its group, TTL and refill behavior.
#[derive(Debug, Clone, Copy, Default)]
struct Facts {
    size: u32,
    group: u8,
    /// The TTL with which the key was last stored. 0 means that it never expires.
    ttl: Option<u32>,
    /// Seconds from the start of the recording to the key's last request. If no store was recorded, its TTL
    /// is assumed to be longer.
    lived: u32,
    was_hit: bool,
    was_set: bool,
    was_filled: bool,
    was_unfilled: bool,
}

impl Facts {
    /// Whether the key only ever missed, and no client stored it.
    fn is_absent(&self) -> bool {
        self.was_unfilled && !(self.was_hit || self.was_set || self.was_filled)
    }
}

fn keys(trace: &Trace, seen: &[Seen]) -> (Vec<Key>, Vec<Facts>) {
    let mut keys = vec![Key::default(); trace.keys.len() as usize];
    let mut all = vec![Facts::default(); keys.len()];
    for (at, row) in (0_u32..).zip(&trace.rows) {
        let key = &mut keys[row.key as usize];
        let facts = &mut all[row.key as usize];
        let seen = seen.get(at as usize);
        if key.requests == 0 {
            key.first = at;
            key.was_there = seen.map(|seen| seen.found == Found::Hit);
            facts.size = row.value_len;
            facts.group = seen.map_or(0, |seen| seen.group);
        }
        key.last = at;
        key.requests += 1;
        facts.ttl = row.ttl_seconds.or(facts.ttl);
        facts.lived = row.at_ms / 1000;
        match (row.op, seen.map(|seen| seen.found)) {
            (Op::Set, _) => facts.was_set = true,
            (Op::Get, Some(Found::Hit)) => facts.was_hit = true,
            (Op::Get, Some(Found::Filled)) => facts.was_filled = true,
            (Op::Get, Some(Found::Miss)) => facts.was_unfilled = true,
            (Op::Get, None) | (Op::Delete, _) => {}
        }
    }
    (keys, all)
}

/// Groups the keys by prefix and size, and returns the number of groups. Group 0 collects the keys of all groups
/// with too few requests.
fn group(keys: &mut [Key], facts: &[Facts]) -> usize {
    let class = |facts: &Facts| match facts.is_absent() {
        true => None,
        false => Some((facts.group, facts.size.saturating_add(NAME_LEN).ilog(8))),
    };
    let mut classes = BTreeMap::new();
    for (key, facts) in keys.iter().zip(facts) {
        *classes.entry(class(facts)).or_insert(0) += key.requests as usize;
    }
    classes.retain(|_, requests| *requests >= KIND_ROWS_MIN);
    let numbers: BTreeMap<_, usize> = classes.into_keys().zip(1..).collect();
    for (key, facts) in keys.iter_mut().zip(facts) {
        key.kind = numbers.get(&class(facts)).copied().unwrap_or(0);
    }
    numbers.len() + 1
}

/// Finds out how clients treat each key of a trace. Also returns the number of groups of similar keys.
pub(crate) fn habits(trace: &Trace, seen: &[Seen]) -> (Vec<Key>, usize) {
    let (mut keys, facts) = keys(trace, seen);
    let groups = group(&mut keys, &facts);
    borrow_ttls(&mut keys, &facts);
    decide_fills(&mut keys, &facts, groups);
    (keys, groups)
}

fn kinds(keys: &[Key], groups: usize, rows: &[Row], all: &Gaps) -> Vec<Kind> {
    let mut touches = vec![Vec::new(); groups];
    for (at, row) in rows.iter().enumerate() {
        touches[keys[row.key as usize].kind].push((at, row.key));
    }
    let kind = |(number, touches): (usize, Vec<(usize, u32)>)| Kind {
        odds: odds(
            keys.iter()
                .filter(|key| key.kind == number)
                .map(|key| key.requests),
        ),
        share: touches.len() as f64 / rows.len() as f64,
        gaps: Gaps::of(touches.into_iter(), rows.len()).unwrap_or_else(|| all.clone()),
    };
    touches.into_iter().enumerate().map(kind).collect()
}

/// Sets each key's TTL. A key with no recorded store borrows a TTL from its group, choosing one that outlasts
/// the key's last recorded request.
fn borrow_ttls(keys: &mut [Key], facts: &[Facts]) {
    let forever = |ttl: u32| if ttl == 0 { u32::MAX } else { ttl };
    let mut known: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
    for (key, facts) in keys.iter().zip(facts) {
        known.entry(key.kind).or_default().extend(facts.ttl.map(forever));
    }
    known.values_mut().for_each(|ttls| ttls.sort_unstable());
    for (number, (key, facts)) in keys.iter_mut().zip(facts).enumerate() {
        let ttl = facts.ttl.map(forever).or_else(|| {
            let known = &known[&key.kind];
            let longer = &known[known.partition_point(|ttl| *ttl <= facts.lived)..];
            longer
                .get(number.wrapping_mul(7_919) % longer.len().max(1))
                .copied()
        });
        key.ttl = ttl.filter(|ttl| *ttl < u32::MAX);
    }
}

/// Decides for each key whether clients store it after a miss. A key that never missed follows the other keys
/// of its group.
fn decide_fills(keys: &mut [Key], facts: &[Facts], kinds: usize) {
    // For each key group: how many keys were stored after a miss, how many missed, and whether any was set.
    let mut counts = vec![(0.0, 0.0, false); kinds];
    for (key, facts) in keys.iter().zip(facts) {
        let (filled, missed, is_set) = &mut counts[key.kind];
        *filled += f64::from(facts.was_filled);
        *missed += f64::from(facts.was_filled || facts.was_unfilled);
        *is_set |= facts.was_set;
    }
    for (key, facts) in keys.iter_mut().zip(facts) {
        let (filled, missed, is_set) = counts[key.kind];
        let is_only_set = is_set && filled < FILLED_MIN * missed;
        key.is_filled = facts.was_filled || !(facts.is_absent() || is_only_set);
    }
}
