//! Merges the requests of all routers into steps that can be replayed in any layout.
//!
//! The requests depend on the present layout: a client stores a key because its get has missed. Such a store becomes
//! part of its get, and the replay makes it wherever the get misses.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet};

use crate::counts::{Counts, Reads};
use crate::request::{Excerpt, Kind, Request, thin_out};

/// The most keys of a trace. Older requests are left out, which limits the memory of a replay.
const KEYS_MAX: usize = 24_000;
/// A store that follows a miss of its key within this time fills the cache.
const FILL_MILLIS: u32 = 10_000;

/// The measured steps are compared in this many parts.
pub(crate) const PARTS: usize = 4;

/// One request. Keys are numbered from 0.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Step {
    pub key: u32,
    pub kind: Kind,
    /// Whether this is the key's first step, so that its past is unknown.
    pub is_first: bool,
    pub seconds: u32,
    /// The item that a store writes, or that the client writes if this get misses. 0 bytes mean that it writes none.
    pub bytes: u32,
    pub ttl_seconds: u16,
}

#[derive(Debug)]
pub(crate) struct Trace {
    pub level: u32,
    pub keys: usize,
    pub steps: Vec<Step>,
    /// The first step that counts. The earlier ones warm the miniature up.
    pub measured_from: usize,
    /// The gets of all keys, sampled or not, from that step on.
    pub measured_gets: f64,
    /// The first step of each part of the measured ones, and its gets of all keys.
    pub parts: [(usize, f64); PARTS],
    /// What the clients have counted in the time of the measured steps.
    pub reads: Reads,
}

/// What the steps so far show of a key.
#[derive(Debug, Clone, Copy, Default)]
struct Known {
    number: u32,
    bytes: u32,
    ttl_seconds: u16,
    /// The step and the age of its last get, if that has missed and no store has followed.
    open_miss: Option<(u32, u32)>,
}

/// Merges lists that are each in the order of `rank`, highest first. Sorting would take twice their memory again.
fn merged<'r, L, R>(
    lists: impl Iterator<Item = L>,
    rank: fn(&Request) -> R,
) -> impl Iterator<Item = &'r Request>
where
    L: Iterator<Item = &'r Request>,
    R: Ord,
{
    let mut lists = Vec::from_iter(lists.map(Iterator::peekable));
    let mut heads = BinaryHeap::new();
    for (number, list) in lists.iter_mut().enumerate() {
        heads.extend(list.peek().map(|request| (rank(request), number)));
    }
    std::iter::from_fn(move || {
        let (_, number) = heads.pop()?;
        let request = lists[number].next();
        heads.extend(lists[number].peek().map(|next| (rank(next), number)));
        request
    })
}

/// Keeps the requests of the sample `level`, for the time that all excerpts cover and in which there are at most
/// [`KEYS_MAX`] keys. Returns about how many keys those have.
fn trim(excerpts: &mut [Excerpt], level: u32) -> usize {
    let reach = excerpts.iter().map(|excerpt| excerpt.reach_millis).min();
    for Excerpt { requests, .. } in &mut *excerpts {
        requests.retain(|request| Some(request.millis) <= reach);
        let left_over = thin_out(requests, |request| request.is_in(level));
        if let Some(last) = requests.last_mut() {
            last.gets = last.gets.saturating_add(left_over);
        }
    }
    let mut keys = HashSet::new();
    let newest_first = excerpts.iter().map(|excerpt| excerpt.requests.iter().rev());
    let too_old_millis = merged(newest_first, |request| Reverse(request.millis))
        .find(|request| keys.insert(request.key) && keys.len() > KEYS_MAX)
        .map(|request| request.millis);
    if let Some(too_old_millis) = too_old_millis {
        for excerpt in excerpts {
            excerpt.requests.retain(|request| request.millis < too_old_millis);
        }
    }
    keys.len()
}

impl Trace {
    /// The sample is that of the smallest excerpt, or of `level_min`.
    #[expect(clippy::cast_possible_truncation, reason = "keys and steps are limited")]
    pub(crate) fn new(mut excerpts: Vec<Excerpt>, level_min: u32) -> Self {
        let levels = excerpts.iter().map(|excerpt| u32::from(excerpt.level));
        let level = levels.fold(level_min, u32::max);
        let keys = trim(&mut excerpts, level);
        let count: usize = excerpts.iter().map(|excerpt| excerpt.requests.len()).sum();
        let requests = || {
            let oldest_first = excerpts.iter().map(|excerpt| excerpt.requests.iter());
            merged(oldest_first, |request| request.millis)
        };
        let age_of = |place: usize| requests().nth(place).map_or(0, |request| request.millis);
        let oldest = age_of(0);
        let counts = Counts::new(excerpts.iter().flat_map(|excerpt| &excerpt.counts).copied());
        let measured_millis = counts.steady_millis(age_of(count / 2));
        let older = requests().take_while(|request| request.millis > measured_millis);
        let warm_up = older.count().max(count / 2);
        let mut known: HashMap<u32, Known> = HashMap::with_capacity(keys);
        let mut steps: Vec<Step> = Vec::with_capacity(count);
        let mut parts = [(usize::MAX, 0.0); PARTS];
        for (place, request) in requests().enumerate() {
            if let Some(measured) = place.checked_sub(warm_up) {
                let (first, gets) = &mut parts[measured * PARTS / (count - warm_up)];
                *first = steps.len().min(*first);
                *gets += f64::from(request.gets);
            }
            let number = known.len() as u32;
            let key = known.entry(request.key).or_insert(Known {
                number,
                ..Known::default()
            });
            let mut step = Step {
                key: key.number,
                kind: request.kind,
                is_first: key.number == number,
                seconds: oldest.saturating_sub(request.millis) / 1000,
                bytes: request.bytes,
                ttl_seconds: request.ttl_seconds,
            };
            let open_miss = key.open_miss.take();
            match request.kind {
                Kind::Hit => {
                    // The size of a store is exact, and that of a hit includes the reply's framing.
                    if key.bytes == 0 {
                        key.bytes = request.bytes;
                    }
                    step.bytes = key.bytes;
                    step.ttl_seconds = key.ttl_seconds;
                }
                Kind::Miss | Kind::Vanished => {
                    step.bytes = 0;
                    key.open_miss = Some((steps.len() as u32, request.millis));
                }
                Kind::Store => {
                    key.bytes = request.bytes;
                    key.ttl_seconds = request.ttl_seconds;
                    if let Some((miss, millis)) = open_miss
                        && millis.saturating_sub(request.millis) <= FILL_MILLIS
                    {
                        let miss = &mut steps[miss as usize];
                        miss.bytes = request.bytes;
                        miss.ttl_seconds = request.ttl_seconds;
                        continue;
                    }
                }
                Kind::Touch | Kind::Delete => {}
            }
            steps.push(step);
        }
        Self {
            level,
            keys: known.len(),
            measured_from: parts[0].0.min(steps.len()),
            measured_gets: parts.iter().map(|(_, gets)| gets).sum(),
            steps,
            parts,
            reads: counts.within(measured_millis),
        }
    }

    pub(crate) fn measured(&self) -> &[Step] {
        &self.steps[self.measured_from..]
    }
}
