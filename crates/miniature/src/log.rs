//! The latest requests that one router has had for a sample of a pool's keys, in fixed memory.

use std::collections::{HashMap, VecDeque};

use crate::counts::Count;
use crate::request::{Excerpt, Request, thin_out};

/// Older requests say little about today's traffic.
const AGE_MAX_MILLIS: u32 = 3_600_000;
/// The smallest sample has one key in 16 million.
pub(crate) const LEVEL_MAX: u32 = 24;
/// A key is hot once it has this many of the requests of a stretch. Its further ones would hit in any layout, and would
/// only push others out of the log.
const HOT_REQUESTS: u8 = 16;
const STRETCH_REQUESTS: usize = 1024;
/// A log keeps this many counts of all gets. Older ones cover longer times.
const COUNTS_MAX: usize = 512;
/// A miniature needs this many keys, and this many for each server. More would shorten the time that a log covers.
const KEYS_MIN: f64 = 1000.0;
const KEYS_PER_SERVER_MIN: f64 = 150.0;

/// The highest level at which the miniature of `servers` that hold `keys` is large enough.
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a small logarithm, saturating"
)]
pub fn level_for(keys: f64, servers: usize) -> u32 {
    let wanted = KEYS_MIN.max(KEYS_PER_SERVER_MIN * servers as f64);
    ((keys / wanted).log2() as u32).min(LEVEL_MAX)
}

/// The requests for one key in 2 to the power of its *level*, oldest first. A full log goes up a level while the
/// miniature stays large enough, and otherwise drops its oldest requests.
#[derive(Debug)]
pub struct Log {
    requests: VecDeque<Request>,
    requests_max: usize,
    level: u32,
    /// The highest level at which the miniature is large enough.
    level_max: u32,
    /// The gets since the last request that was kept.
    gets: u32,
    /// The requests of each key in this stretch, and of all keys.
    stretch: HashMap<u32, u8>,
    stretch_requests: usize,
    counts: Vec<Count>,
}

impl Log {
    /// An empty log that begins with all keys. Each of its requests takes 20 bytes.
    #[must_use]
    pub fn new(requests_max: usize) -> Self {
        Self {
            requests: VecDeque::new(),
            requests_max,
            level: 0,
            level_max: 0,
            gets: 0,
            stretch: HashMap::new(),
            stretch_requests: 0,
            counts: Vec::new(),
        }
    }

    #[must_use]
    pub const fn level(&self) -> u32 {
        self.level
    }

    /// Goes up to `level`, if the log is below it.
    pub fn raise_to(&mut self, level: u32) {
        let level = level.min(LEVEL_MAX);
        if level > self.level {
            self.level = level;
            let mut requests = Vec::from(std::mem::take(&mut self.requests));
            let left_over = thin_out(&mut requests, |request| request.is_in(level));
            self.gets = self.gets.saturating_add(left_over);
            self.requests = requests.into();
        }
    }

    /// Begins again at `level`. A log cannot go down otherwise, because it lacks the past of the further keys.
    pub fn restart_at(&mut self, level: u32) {
        *self = Self {
            level,
            ..Self::new(self.requests_max)
        };
    }

    /// Adds the sampled requests of a short time, in which clients have read `gets` keys in all. `level_max` is the
    /// result of [`level_for`].
    pub fn add(&mut self, requests: &[Request], gets: u64, level_max: u32) {
        self.level_max = level_max;
        let mut gets = u32::try_from(gets).unwrap_or(u32::MAX);
        let mut sampled_gets = requests.iter().filter(|request| request.kind.is_get()).count();
        for request in requests {
            if request.kind.is_get() {
                let share = gets / u32::try_from(sampled_gets).unwrap_or(u32::MAX);
                self.gets = self.gets.saturating_add(share);
                gets -= share;
                sampled_gets -= 1;
            }
            if self.requests.len() >= self.requests_max && self.level < level_max {
                self.raise_to(self.level + 1);
            }
            if request.is_in(self.level) && !self.is_hot(request.key) {
                self.push(*request);
            }
        }
        self.gets = self.gets.saturating_add(gets);
    }

    /// Notes that clients have had `gets` of all keys since the last call, and `misses` among them.
    #[expect(clippy::cast_possible_truncation, reason = "the clock wraps around")]
    pub fn count(&mut self, gets: u64, misses: u64, now_millis: u64) {
        if self.counts.len() == COUNTS_MAX {
            let newer = self.counts.split_off(COUNTS_MAX / 2);
            let pairs = self.counts.as_chunks().0.iter().map(|[first, second]| Count {
                millis: second.millis,
                gets: first.gets.saturating_add(second.gets),
                misses: first.misses.saturating_add(second.misses),
            });
            self.counts = pairs.chain(newer).collect();
        }
        self.counts.push(Count {
            millis: now_millis as u32,
            gets: u32::try_from(gets).unwrap_or(u32::MAX),
            misses: u32::try_from(misses).unwrap_or(u32::MAX),
        });
    }

    /// Counts a request of `key`.
    fn is_hot(&mut self, key: u32) -> bool {
        if self.stretch_requests == STRETCH_REQUESTS {
            self.stretch.clear();
            self.stretch_requests = 0;
        }
        self.stretch_requests += 1;
        let requests = self.stretch.entry(key).or_default();
        *requests = requests.saturating_add(1);
        *requests > HOT_REQUESTS
    }

    fn push(&mut self, request: Request) {
        if self.requests.len() >= self.requests_max {
            self.requests.pop_front();
        }
        // By doubling, the ring would outgrow its limit, and in time use all of that memory.
        self.requests
            .reserve_exact(self.requests_max.saturating_sub(self.requests.len()));
        let gets = std::mem::take(&mut self.gets);
        self.requests.push_back(Request { gets, ..request });
    }

    /// Drops the requests that are too old. Call it at least once a day, because their clock wraps around.
    #[expect(clippy::cast_possible_truncation, reason = "the clock wraps around")]
    pub fn expire(&mut self, now_millis: u64) {
        let is_old = |request: &mut Request| age(request.millis, now_millis as u32) > AGE_MAX_MILLIS;
        while self.requests.pop_front_if(is_old).is_some() {}
        self.counts
            .retain(|count| age(count.millis, now_millis as u32) <= AGE_MAX_MILLIS);
    }

    /// At most `requests_max` requests: of a smaller sample while the miniature stays large enough, and then the newest.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "the clock wraps around, and the level is small"
    )]
    pub fn excerpt(&self, requests_max: usize, now_millis: u64) -> Excerpt {
        let count_at = |level| {
            self.requests
                .iter()
                .filter(|request| request.is_in(level))
                .count()
        };
        let fitting = (self.level..self.level_max).find(|level| count_at(*level) <= requests_max);
        let level = fitting.unwrap_or(self.level.max(self.level_max));
        let mut requests = Vec::from_iter(self.requests.iter().map(|request| Request {
            millis: age(request.millis, now_millis as u32),
            ..*request
        }));
        thin_out(&mut requests, |request| request.is_in(level));
        let skipped = requests.len().saturating_sub(requests_max);
        requests.drain(..skipped);
        requests.shrink_to_fit();
        // The log of a router that has just started is short, but must not shorten those of the others.
        let is_cut = skipped > 0 || self.requests.len() >= self.requests_max;
        Excerpt {
            level: level as u8,
            reach_millis: match requests.first() {
                Some(oldest) if is_cut => oldest.millis,
                _ => u32::MAX,
            },
            requests,
            counts: Vec::from_iter(self.counts.iter().map(|count| Count {
                millis: age(count.millis, now_millis as u32),
                ..*count
            })),
        }
    }
}

/// A worker can read the clock after the caller, so a request can be a moment ahead.
fn age(millis: u32, now_millis: u32) -> u32 {
    now_millis
        .wrapping_sub(millis)
        .cast_signed()
        .max(0)
        .cast_unsigned()
}
