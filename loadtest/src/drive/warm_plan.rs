//! Decides the requests that bring a cache into the state that its traffic has in the long run.
//!
//! The first round draws that state for each key: whether it is present, and how long its item has left. That is all
//! if the servers have room. What full servers keep depends on their own eviction, which needs to see the traffic. So
//! further rounds lead from the past up to the start of the run. Each sums up the requests of a key in its time, and
//! sends only those that change what a server keeps. Times are seconds from the start of the run, so the past is
//! negative.

use rand::RngExt as _;

use crate::workload::long_run::{NEVER, Rates, Traffic, pause};
use crate::workload::popularity::Popularity;
use crate::workload::seed::Random;

/// Full servers get this many rounds for each idle limit, and this many in all. With half as many, a cache-node
/// has up to a point fewer hits than in the long run.
const ROUNDS_PER_IDLE_LIMIT: f64 = 2.0;
const ROUNDS: u32 = 24;
/// If a round lasts this many lives of an item, the state of its key at the end does not depend on the one before.
const LIVES_MAX: f64 = 8.0;

/// What a warm start needs to know. It is the same for a real cluster and for its simulation.
#[derive(Debug)]
pub(crate) struct Plan {
    traffic: Traffic,
    /// For each key, its place in the groups of `traffic`.
    groups: Vec<u32>,
    chances: Vec<Chances>,
    /// `None` if the servers have room for all keys that are read again.
    idle_limit: Option<f64>,
}

/// What holds for each key of a group.
#[derive(Debug, Clone, Copy)]
struct Chances {
    present: f64,
    /// The key would be present, but was evicted.
    evicted: f64,
    /// An absent key was deleted, and has not expired.
    deleted: f64,
    /// The key has no request in a round.
    quiet: f64,
    /// The key's item changes many times in a round.
    is_restless: bool,
}

/// The state of a key, if nothing is evicted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum State {
    Unknown,
    Deleted,
    /// The item expires at this time, which may have passed.
    Until(f64),
}

impl State {
    pub(crate) fn is_present(self, at: f64) -> bool {
        matches!(self, Self::Until(end) if end > at)
    }
}

/// What a round sends for a key, in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Requests {
    pub(crate) delete: bool,
    pub(crate) store: bool,
    /// The number of reads. The second one matters only if the first one misses.
    pub(crate) reads: u8,
}

impl Plan {
    pub(crate) fn new(traffic: Traffic, popularity: &Popularity, idle_limit: Option<f64>) -> Self {
        let mut groups = vec![0; usize::try_from(popularity.keys()).expect("keys are counted in 32 bits")];
        let of_ranks = (0..).zip(&traffic.groups);
        let of_ranks = of_ranks.flat_map(|(place, group)| (0..group.keys).map(move |_| place));
        for (rank, place) in (0..).zip(of_ranks) {
            groups[usize::try_from(popularity.key_of_rank(rank)).expect("below the length")] = place;
        }
        let round = idle_limit.unwrap_or(0.0) / ROUNDS_PER_IDLE_LIMIT;
        let chances = traffic.groups.iter().map(|group| {
            let life = traffic.life_beyond(group.rates, 0.0);
            Chances {
                present: traffic.presence(group.rates),
                evicted: traffic.idle(group.rates, idle_limit.unwrap_or(NEVER)),
                deleted: group.rates.deletes * life / (1.0 - group.rates.sets * life).max(1e-12),
                quiet: (-group.rates.all() * round).exp(),
                is_restless: round > LIVES_MAX * life,
            }
        });
        Self {
            chances: chances.collect(),
            traffic,
            groups,
            idle_limit,
        }
    }

    /// The number of keys, apart from those that never come again.
    pub(crate) fn keys(&self) -> u32 {
        u32::try_from(self.groups.len()).expect("keys are counted in 32 bits")
    }

    /// The number of rounds, with the first one.
    pub(crate) fn rounds(&self) -> u32 {
        self.idle_limit.map_or(1, |_| 1 + ROUNDS)
    }

    fn round_seconds(&self) -> f64 {
        self.idle_limit.unwrap_or(0.0) / ROUNDS_PER_IDLE_LIMIT
    }

    /// The time at which a round ends.
    pub(crate) fn end_of(&self, round: u32) -> f64 {
        -f64::from(self.rounds() - 1 - round) * self.round_seconds()
    }

    /// The keys that never come again which a round stores. They matter only where they push other items out.
    pub(crate) fn lone_stores(&self, round: u32) -> f64 {
        self.idle_limit.map_or(0.0, |limit| {
            self.traffic
                .lone_items(if round == 0 { limit } else { self.round_seconds() })
        })
    }

    /// Draws when an item expires that was stored at some time in this round. `None` if it is gone by the round's end.
    pub(crate) fn draw_end(&self, round: u32, random: &mut Random) -> Option<f64> {
        let left = self.traffic.draw_life(random) - random.random::<f64>() * self.round_seconds();
        (left > 0.0).then(|| self.end_of(round) + left)
    }

    /// Like [`Plan::draw_end`], for a key that never comes again. Nobody can delete its item later, so it is left out
    /// if it would expire before the start and before its eviction.
    pub(crate) fn draw_lone_end(&self, round: u32, random: &mut Random) -> Option<f64> {
        let evicted = self.end_of(round) + self.idle_limit? - self.round_seconds();
        self.draw_end(round, random).filter(|end| *end > evicted.min(0.0))
    }

    /// Moves a key to the end of a round.
    pub(crate) fn advance(&self, round: u32, key: u32, state: &mut State, random: &mut Random) -> Requests {
        let group = self.groups[key as usize] as usize;
        let rates = self.traffic.groups[group].rates;
        let chances = self.chances[group];
        let end = self.end_of(round);
        let draw = random.random::<f64>();
        let start = end - self.round_seconds();
        let was_present = state.is_present(start);
        if round == 0 || chances.is_restless {
            *state = match draw {
                _ if self.traffic.refills(rates) == 0.0 => State::Unknown,
                draw if draw < chances.present => {
                    State::Until(end + self.traffic.draw_life_left(rates, random))
                }
                _ if random.random::<f64>() < chances.deleted => State::Deleted,
                _ => State::Until(f64::NEG_INFINITY),
            };
            let store = state.is_present(end) && draw >= chances.evicted;
            let is_read = store && random.random::<f64>() < -(-rates.reads * self.round_seconds()).exp_m1();
            return Requests {
                delete: was_present && !store,
                store,
                reads: is_read.into(),
            };
        }
        if draw <= chances.quiet {
            return Requests {
                delete: was_present && !state.is_present(end),
                ..Requests::default()
            };
        }
        let mut requests = self.follow(rates, start - draw.ln() / rates.all(), end, state, random);
        requests.delete = was_present && (requests.delete || !state.is_present(end));
        requests
    }

    /// Follows a key from its request at the time `at` until `end`.
    fn follow(
        &self,
        rates: Rates,
        mut at: f64,
        end: f64,
        state: &mut State,
        random: &mut Random,
    ) -> Requests {
        let mut requests = Requests::default();
        let mut reads = rates.reads;
        loop {
            let kind = random.random::<f64>() * (reads + rates.writes());
            let is_present = state.is_present(at);
            requests.delete |= !is_present;
            if kind < rates.deletes {
                *state = State::Deleted;
            } else if kind < rates.writes() || (self.traffic.fills && !is_present) {
                *state = State::Until(at + self.traffic.draw_life(random));
                requests.store = true;
                requests.reads = 0;
            } else if is_present {
                requests.reads += 1;
            }
            // Further reads change nothing while the item lasts, and a popular key has very many.
            let skips_until = match *state {
                State::Until(until) if until > at && requests.reads >= 2 => until,
                _ if !self.traffic.fills && !state.is_present(at) => end,
                _ => at,
            };
            let written = at + pause(rates.writes(), random);
            (at, reads) = match written < skips_until {
                true => (written, 0.0),
                false => (skips_until + pause(rates.all(), random), rates.reads),
            };
            if at >= end {
                return match state.is_present(end) {
                    true => requests,
                    false => Requests::default(),
                };
            }
        }
    }
}
