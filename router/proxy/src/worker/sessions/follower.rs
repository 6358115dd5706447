//! Notes each write in the sample of keys, and chooses the gets that are followed to find out why they miss.

use std::sync::Arc;

use miss_reason::{Cover, Futile, KeyHash, Note, State, Tick};
use protocol::meta::SetMode;
use protocol::{Exptime, StoreVerb};
use servers::clock::{self, Micros};

use crate::counters::misses::{Get, Miss, MissLog};
use crate::counters::{Registry, WorkerCounters};
use crate::wire::request::KeyRequest;

/// A busy worker follows one get in this many.
const EVERY: u32 = 16;
/// Hits explain nothing. After this many gets without a miss, a worker follows an eighth as many.
const QUIET_GETS: u32 = 2048;
const QUIET_PART: u32 = 8;
/// Of a small sample, few gets are for one of its keys. A worker then hashes up to one key in this many to find them.
const HASH_EVERY: u32 = 4;
/// A worker follows all gets up to this rate and this burst, so that light traffic gets exact figures.
const ALL_PER_TICK: u32 = 512 / Tick::PER_SECOND;
const ALL_BURST: u32 = 1024;

/// What is to be done with the reply to a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Followed {
    Get(Get),
    /// The note of an `add`, which holds if the server stores it.
    Add(KeyHash, Note),
    /// A get of a key that is sampled for forecasts.
    Tapped,
}

impl Followed {
    /// Whether it is one of the few gets that a worker follows beyond one in [`EVERY`].
    pub(crate) fn is_of_light_traffic(&self) -> bool {
        matches!(self, Self::Get(get) if get.weight < f64::from(EVERY))
    }
}

/// What a client has got for a followed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// A hit, or a store that was carried out.
    Done,
    Miss,
    /// A miss in place of an error.
    Unanswered,
    /// An error, or a store that was refused.
    Other,
}

/// One worker's part in finding the reasons for misses.
#[derive(Debug)]
pub(crate) struct Follower {
    registry: Arc<Registry>,
    counters: Arc<WorkerCounters>,
    /// The start of the worker's clock on that of the process.
    began_micros: u64,
    /// The time of the last request that needed it, and until when on the worker's clock it holds.
    tick: (Tick, Micros),
    /// The gets to let pass before the next one is hashed, and how many that one stands for.
    until_next: u32,
    stride: u32,
    /// How many gets a followed one should stand for.
    every: u32,
    random: u32,
    /// The worker's count of misses at the last request, and the gets since that has changed.
    misses: u64,
    quiet_gets: u32,
    /// How many more gets are all followed, as of `credited`.
    credit: u32,
    credited: Tick,
}

/// When an item with this exptime expires.
#[inline(always)]
fn expiry(exptime: Exptime, now: Tick) -> Tick {
    match u32::try_from(exptime.0) {
        Ok(0) => Tick::NEVER,
        Ok(seconds) if exptime.0 <= Exptime::RELATIVE_MAX => now.plus(seconds),
        _ => absolute_expiry(exptime, now),
    }
}

#[cold]
fn absolute_expiry(exptime: Exptime, now: Tick) -> Tick {
    let seconds = u64::try_from(exptime.0)
        .unwrap_or(0)
        .saturating_sub(clock::unix().as_secs());
    now.plus(u32::try_from(seconds).unwrap_or(u32::MAX))
}

#[inline(always)]
fn stored(exptime: Exptime, at: Tick) -> Note {
    let state = match Futile::is_past_date(exptime.0) {
        true => State::Futile(Futile::PastDate),
        false => State::Stored {
            expires: expiry(exptime, at),
        },
    };
    Note { at, state }
}

impl Follower {
    pub(crate) fn new(registry: &Arc<Registry>, counters: &Arc<WorkerCounters>) -> Self {
        Self {
            registry: Arc::clone(registry),
            counters: Arc::clone(counters),
            began_micros: clock::micros(),
            tick: (Tick::START, Micros(0)),
            until_next: 0,
            stride: 1,
            every: 1,
            random: 0x9E37_79B9,
            misses: 0,
            quiet_gets: 0,
            credit: ALL_BURST,
            credited: Tick::START,
        }
    }

    #[inline(always)]
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// `None` unless the router has an admin address, where the reasons are shown.
    #[inline(always)]
    fn log(&self) -> Option<&MissLog> {
        self.registry.misses.get()
    }

    #[inline(always)]
    fn tick(&mut self, now: Micros) -> Tick {
        if now >= self.tick.1 {
            self.advance(now);
        }
        self.tick.0
    }

    #[cold]
    fn advance(&mut self, now: Micros) {
        let micros = self.began_micros + now.0;
        self.tick = (
            Tick::from_micros(micros),
            Micros(now.0 + Tick::MICROS - micros % Tick::MICROS),
        );
    }

    /// Counts a get without a touch. Returns false if it must go to [`Self::request`].
    #[inline(always)]
    pub(crate) fn lets_get_pass(&mut self) -> bool {
        let passes = self.until_next > 0;
        if passes {
            self.until_next -= 1;
        }
        passes
    }

    /// Handles the most frequent requests. Returns false if one must go to [`Self::request`].
    #[inline(always)]
    pub(crate) fn lets_pass(&mut self, request: &KeyRequest<'_>, key: &[u8], now: Micros) -> bool {
        match request {
            KeyRequest::Get { touch: None, .. } => self.lets_get_pass(),
            KeyRequest::Store(store) if matches!(store.verb, StoreVerb::Set) => {
                let at = self.tick(now);
                if let Some(MissLog { sample, .. }) = self.log() {
                    sample.write(KeyHash::of(key), stored(store.exptime, at));
                }
                true
            }
            _ => false,
        }
    }

    /// Looks at a request before it is routed. Returns what to do with its reply, if anything.
    #[inline]
    pub(crate) fn request(&mut self, request: &KeyRequest<'_>, key: &[u8], now: Micros) -> Option<Followed> {
        match request {
            KeyRequest::Get { touch: None, .. } => self.choose(key, now),
            request => self.other_request(request, key, now),
        }
    }

    #[inline(never)]
    fn other_request(&mut self, request: &KeyRequest<'_>, key: &[u8], now: Micros) -> Option<Followed> {
        let at = self.tick(now);
        let sample = &self.log()?.sample;
        let (mode, exptime) = match request {
            KeyRequest::Store(store) => match store.verb {
                StoreVerb::Set => (SetMode::Set, Some(store.exptime)),
                StoreVerb::Add => (SetMode::Add, Some(store.exptime)),
                StoreVerb::Replace | StoreVerb::Cas(_) => (SetMode::Replace, Some(store.exptime)),
                StoreVerb::Append | StoreVerb::Prepend => return None,
            },
            KeyRequest::MetaSet(set) => match set.mode {
                SetMode::Append | SetMode::Prepend => return None,
                mode => (mode, Some(set.exptime)),
            },
            KeyRequest::MetaDelete(delete) if delete.invalidate => (SetMode::Replace, delete.exptime),
            KeyRequest::Delete(_) | KeyRequest::MetaDelete(_) => {
                sample.delete(KeyHash::of(key), at);
                return None;
            }
            KeyRequest::Touch(touch) => (SetMode::Replace, Some(touch.exptime)),
            KeyRequest::Get { touch, .. } => (SetMode::Replace, *touch),
            KeyRequest::MetaGet(get) => (SetMode::Replace, get.touch),
            KeyRequest::Arith(_) | KeyRequest::MetaArith(_) | KeyRequest::MetaDebug(_) => return None,
        };
        let is_get = matches!(request, KeyRequest::Get { .. } | KeyRequest::MetaGet(_));
        // The get keeps the note from before its own touch.
        let followed = (is_get && !self.lets_get_pass())
            .then(|| self.choose(key, now))
            .flatten();
        let (Some(exptime), Some(MissLog { sample, .. })) = (exptime, self.log()) else {
            return followed;
        };
        let hash = KeyHash::of(key);
        let note = stored(exptime, at);
        let old = || sample.read(hash).filter(|old| old.has_item(at));
        match mode {
            SetMode::Add if old().is_some() && !request.noreply() => return Some(Followed::Add(hash, note)),
            // The item may be gone, so this write does not show that it was there until now.
            SetMode::Replace => {
                if let Some(Note { at, .. }) = old() {
                    sample.update(hash, Note { at, ..note });
                }
            }
            _ => sample.write(hash, note),
        }
        followed
    }

    /// Hashes a key, and decides whether to follow its get and how many to let pass after it.
    #[inline(never)]
    fn choose(&mut self, key: &[u8], now: Micros) -> Option<Followed> {
        let at = self.tick(now);
        let Some(MissLog { sample, .. }) = self.registry.misses.get() else {
            self.until_next = u32::MAX;
            return None;
        };
        // Marsaglia's xorshift. Fixed gaps could match a period of the client's requests.
        self.random ^= self.random << 13;
        self.random ^= self.random >> 17;
        self.random ^= self.random << 5;
        let hash = KeyHash::of(key);
        let is_sampled = self.random & (self.every / self.stride - 1) == 0;
        let weight = match sample.cover(hash) {
            Cover::Whole if is_sampled => Some(f64::from(self.every)),
            Cover::OneIn(keys) => Some(f64::from(self.stride) * f64::from(keys)),
            Cover::Whole | Cover::Outside => None,
        };
        if is_sampled {
            sample.count_read(hash);
        }
        if at > self.credited {
            let earned = (at.0 - self.credited.0).saturating_mul(ALL_PER_TICK);
            self.credit = self.credit.saturating_add(earned).min(ALL_BURST);
            self.credited = at;
        }
        let misses = self.counters.get_misses.get();
        self.quiet_gets = match std::mem::replace(&mut self.misses, misses) == misses {
            true => self.quiet_gets.saturating_add(self.stride),
            false => 0,
        };
        let part = if self.quiet_gets < QUIET_GETS {
            1
        } else {
            QUIET_PART
        };
        let (every, hash_every) = match self.credit.checked_sub(part) {
            Some(credit) => {
                self.credit = credit;
                (part, part)
            }
            None => (part * EVERY, part * HASH_EVERY),
        };
        self.every = every;
        self.stride = (every >> sample.level()).max(hash_every);
        self.until_next = ((self.random >> 16) * (2 * self.stride - 1)) >> 16;
        let weight = weight?;
        let note = sample.read(hash);
        Some(Followed::Get(Get {
            hash,
            at,
            note,
            weight,
        }))
    }

    /// Notes the reply to a followed request.
    pub(crate) fn replied(&self, followed: Followed, key: Box<[u8]>, outcome: Outcome) {
        let Some(log) = self.registry.misses.get() else {
            return;
        };
        match (followed, outcome) {
            (Followed::Add(hash, note), Outcome::Done) => log.sample.write(hash, note),
            (Followed::Get(get), Outcome::Done) => log.hit(&get),
            (Followed::Get(get), Outcome::Miss | Outcome::Unanswered) => {
                let is_unanswered = outcome == Outcome::Unanswered;
                log.miss(Miss {
                    key,
                    get,
                    is_unanswered,
                });
            }
            (Followed::Add(..) | Followed::Tapped, _) | (Followed::Get(_), Outcome::Other) => {}
        }
    }

    /// Notes a value that the router has refused for its size.
    pub(crate) fn too_large(&self, key: &[u8]) {
        if let Some(log) = self.log() {
            log.refused(key, Futile::TooLarge);
        }
    }

    /// Returns a function that notes a client's `flush_all`, once the servers have accepted it.
    pub(crate) fn flush(&mut self, delay: Option<Exptime>, now: Micros) -> Box<dyn Fn()> {
        let now = self.tick(now);
        let delay = delay.filter(|delay| delay.0 > 0);
        let registry = Arc::clone(&self.registry);
        let due = delay.map_or(now, |delay| expiry(delay, now));
        Box::new(move || registry.misses.get().into_iter().for_each(|log| log.flush(due)))
    }
}
