//! Replays a trace in the present layout and in others, and says how far each difference can be trusted.

use eviction::READS_MAX;

use crate::cluster::{Cluster, Layout};
use crate::is_drawn;
use crate::log::LEVEL_MAX;
use crate::request::{Excerpt, Kind};
use crate::server::{NEVER, footprint};
use crate::trace::{Step, Trace};

/// The most keys that a miniature of the present servers holds.
const HELD_KEYS_MAX: f64 = 16_000.0;
/// The range has this many standard errors on each side, for a confidence of 95 %.
const STANDARD_ERRORS: f64 = 2.0;
/// An event that a sample does not show can still be expected this often in it, at the same confidence (rule of three).
const UNSEEN_EVENTS: f64 = 3.0;
/// A trace begins with an empty cache if this many first steps hit at most half as often as the measured ones.
const FIRST_STEPS: usize = 100;

/// The pool as it is.
#[derive(Debug, Clone, PartialEq)]
pub struct Present {
    pub layout: Layout,
    /// What all servers hold, measured like [`Layout::capacities_bytes`].
    pub held_bytes: f64,
    pub held_items: f64,
    /// More memory brings back only evicted items.
    pub has_evicted: bool,
}

/// The change of the hit rate in another layout, and by how much the true one can be lower or higher.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Shift {
    pub change: f64,
    pub below: f64,
    pub above: f64,
}

impl Shift {
    /// The lower of two changes, neither of which is known exactly.
    fn min(self, other: Self) -> Self {
        let change = self.change.min(other.change);
        let lowest = (self.change - self.below).min(other.change - other.below);
        let highest = (self.change + self.above).min(other.change + other.above);
        Self {
            change,
            below: change - lowest,
            above: highest - change,
        }
    }
}

/// Which servers are up during the measured gets of a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Up {
    All,
    AllButFirst,
}

/// The measured gets of one replay.
#[derive(Debug)]
struct Outcome {
    /// The misses of each key.
    misses: Vec<u32>,
    /// The hits of each key that only one server could have answered.
    lone_hits: Vec<u32>,
    /// The hits of items from before the trace, at their first get.
    inherited_hits: f64,
    /// The misses of those that the layout is assumed not to have kept, before they could earn their place again.
    assumed_misses: f64,
}

impl Outcome {
    fn all_misses(&self) -> f64 {
        self.misses.iter().sum::<u32>().into()
    }
}

/// A trace with its outcome in the present layout.
#[derive(Debug)]
pub struct Replay {
    trace: Trace,
    present: Present,
    /// The number and the size of the items from before the trace that it never reads.
    unread: (u32, u32),
    today: Outcome,
    crowding_today: f64,
}

fn is_inherited(step: &Step) -> bool {
    step.is_first && step.kind == Kind::Hit
}

fn expires(step: &Step) -> u32 {
    match step.ttl_seconds {
        0 => NEVER,
        seconds => step.seconds + u32::from(seconds),
    }
}

/// The sum of what each key contributes, and the margin for the chance by which the keys were sampled.
fn sum_and_margin(by_key: impl Iterator<Item = f64>) -> (f64, f64) {
    let (sum, squares) = by_key.fold((0.0, 0.0), |(sum, squares), one| (sum + one, squares + one * one));
    (sum, (STANDARD_ERRORS * f64::sqrt(squares)).max(UNSEEN_EVENTS))
}

/// The share of these steps' gets that were hits for the clients.
fn hit_rate(steps: &[Step]) -> f64 {
    let hits = steps.iter().filter(|step| step.kind == Kind::Hit).count();
    let gets = steps.iter().filter(|step| step.kind.is_get()).count();
    hits as f64 / gets.max(1) as f64
}

/// Unless a trace begins with an empty cache, it shows only those old items that clients read again. The others take
/// memory too. Returns their number and their mean size.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "limited, saturating"
)]
fn unread_items(trace: &Trace, present: &Present, scale: f64) -> (u32, u32) {
    let first_steps = &trace.steps[..trace.measured_from.min(FIRST_STEPS)];
    if hit_rate(first_steps) <= hit_rate(trace.measured()) / 2.0 {
        return (0, 0);
    }
    // Servers with room have kept all new keys beside the old ones.
    let is_shown =
        |step: &&Step| is_inherited(step) || step.is_first && step.bytes > 0 && !present.has_evicted;
    let shown = trace.steps.iter().filter(is_shown);
    let shown_bytes: f64 = shown.map(|step| f64::from(footprint(step.bytes))).sum();
    let held_bytes = scale * present.held_bytes / present.layout.replicas as f64;
    let each = (present.held_bytes / present.held_items.max(1.0)).max(footprint(1).into());
    let items = ((held_bytes - shown_bytes) / each).min(HELD_KEYS_MAX);
    (items as u32, each as u32 - footprint(0))
}

impl Replay {
    /// Takes the excerpts of all routers. `None` if they have no gets to measure.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a small logarithm, saturating"
    )]
    pub fn new(excerpts: Vec<Excerpt>, present: Present) -> Option<Self> {
        let held_keys = present.held_items / present.layout.replicas as f64;
        let level_min = ((held_keys / HELD_KEYS_MAX).log2().ceil() as u32).min(LEVEL_MAX);
        let trace = Trace::new(excerpts, level_min);
        if trace.measured_gets < 1.0 {
            return None;
        }
        let unread = unread_items(&trace, &present, scale(&trace));
        let today = run(&trace, &present, unread, &present.layout, Up::All);
        let mut replay = Self {
            trace,
            present,
            unread,
            today,
            crowding_today: 0.0,
        };
        replay.crowding_today = replay.crowding(&replay.present.layout, &replay.today);
        Some(replay)
    }

    /// By chance, a sample has more or fewer keys than its share, which acts like less or more memory. Returns the further
    /// misses of `layout` at the edge of that chance.
    fn crowding(&self, layout: &Layout, outcome: &Outcome) -> f64 {
        if self.trace.level == 0 {
            return 0.0;
        }
        let each = self.present.held_bytes / self.present.held_items.max(1.0);
        let keys = scale(&self.trace) * layout.room_bytes() / each.max(1.0);
        let factor = (1.0 + STANDARD_ERRORS / keys.sqrt()).recip();
        let crowded = Layout {
            capacities_bytes: layout
                .capacities_bytes
                .iter()
                .map(|bytes| bytes * factor)
                .collect(),
            ..*layout
        };
        run(&self.trace, &self.present, self.unread, &crowded, Up::All).all_misses() - outcome.all_misses()
    }

    /// The number of requests that each layout replays.
    #[must_use]
    pub const fn steps(&self) -> usize {
        self.trace.steps.len()
    }

    /// The share of all gets for which one sampled get stands.
    fn weight(&self) -> f64 {
        1.0 / scale(&self.trace) / self.trace.measured_gets
    }

    fn count(&self, wanted: impl Fn(&Step) -> bool) -> f64 {
        self.trace.measured().iter().filter(|step| wanted(step)).count() as f64
    }

    /// By how many misses the replay of the present layout differs from what the clients got.
    fn error(&self) -> f64 {
        if !self.present.has_evicted {
            return 0.0;
        }
        let real = self.count(|step| matches!(step.kind, Kind::Miss | Kind::Vanished));
        (real - self.today.all_misses()).abs()
    }

    /// The hits that `then` has more than the present layout, and their margin.
    fn gain(&self, then: &Outcome) -> (f64, f64) {
        let by_key = self.today.misses.iter().zip(&then.misses);
        sum_and_margin(by_key.map(|(today, then)| f64::from(*today) - f64::from(*then)))
    }

    /// What `layout` changes once the cache has settled.
    #[must_use]
    pub fn with(&self, layout: &Layout) -> Shift {
        let growth = layout.room_bytes() / self.present.layout.room_bytes();
        if *layout == self.present.layout || growth >= 1.0 && !self.present.has_evicted {
            return Shift::default();
        }
        let then = run(&self.trace, &self.present, self.unread, layout, Up::All);
        let (gained, chance) = self.gain(&then);
        let crowding = self.crowding(layout, &then) - self.crowding_today;
        let margin = chance.hypot(crowding).hypot(self.error());
        // The trace does not show when a key was last used before its first step, so that get can go either way.
        let (change, below, above) = if growth > 1.0 {
            let evicted = self.count(|step| step.is_first && step.kind == Kind::Vanished);
            // The rule of thumb that misses fall with the square root of a cache's size.
            let saved = evicted * (1.0 - growth.sqrt().recip());
            let change = gained.max(0.0) + saved;
            (change, (margin + saved).min(change), margin + evicted - saved)
        } else {
            let at_risk =
                match self.present.held_bytes / self.present.layout.replicas as f64 > layout.room_bytes() {
                    true => then.inherited_hits,
                    false => 0.0,
                };
            let change = gained.min(0.0);
            (
                change,
                margin + at_risk,
                (margin + then.assumed_misses).min(-change),
            )
        };
        Shift {
            change: change * self.weight(),
            below: below * self.weight(),
            above: above * self.weight(),
        }
    }

    /// What the loss of one server changes, if keys have several replicas: in the first moment, or while it stays down if
    /// that is worse.
    #[must_use]
    pub fn without_one_server(&self) -> Shift {
        if !self.present.has_evicted {
            return Shift::default();
        }
        // The server takes along the items that the others have evicted.
        let servers = self.present.layout.capacities_bytes.len() as f64;
        let (lone, chance) = sum_and_margin(self.today.lone_hits.iter().copied().map(f64::from));
        // The replay has given all replicas to the items from before the trace.
        let doubtful = self.today.inherited_hits;
        let at_first = self.loss(lone, chance, doubtful, self.weight() / servers);
        // The others then store those items again, and evict others for them.
        let layout = &self.present.layout;
        let then = run(&self.trace, &self.present, self.unread, layout, Up::AllButFirst);
        let (gained, chance) = self.gain(&then);
        let later = self.loss((-gained).max(0.0), chance, 0.0, self.weight());
        at_first.min(later)
    }

    /// A loss of `hits`, give or take `chance`, and of up to `doubtful` more. Each has the share `weight` of all gets.
    fn loss(&self, hits: f64, chance: f64, doubtful: f64, weight: f64) -> Shift {
        let margin = chance.hypot(self.error());
        Shift {
            change: -hits * weight,
            below: (margin + doubtful) * weight,
            above: margin.min(hits) * weight,
        }
    }
}

/// The share of the keys that a trace has.
fn scale(trace: &Trace) -> f64 {
    (-f64::from(trace.level)).exp2()
}

#[expect(clippy::cast_possible_truncation, reason = "keys are limited")]
fn run(
    trace: &Trace,
    present: &Present,
    (unread, unread_bytes): (u32, u32),
    layout: &Layout,
    up: Up,
) -> Outcome {
    let mut cluster = Cluster::new(layout, scale(trace), trace.keys + unread as usize);
    // Smaller servers would have had a part of the old items. The unread ones are the first to be evicted.
    let kept = layout.room_bytes() * present.layout.replicas as f64 / present.held_bytes.max(1.0);
    let unread = (0..unread).map(|number| (trace.keys as u32 + number, unread_bytes));
    let inherited = trace.steps.iter().filter(|step| is_inherited(step));
    let mut doubtful_gets = vec![0; trace.keys];
    for (key, bytes) in unread.chain(inherited.map(|step| (step.key, step.bytes))) {
        if is_drawn(!u64::from(key), kept) {
            cluster.inherit(key, bytes);
        } else if let Some(gets) = doubtful_gets.get_mut(key as usize) {
            *gets = READS_MAX;
        }
    }
    let mut outcome = Outcome {
        misses: vec![0; trace.keys],
        lone_hits: vec![0; trace.keys],
        inherited_hits: 0.0,
        assumed_misses: 0.0,
    };
    for (place, step) in trace.steps.iter().enumerate() {
        cluster.advance(step.seconds);
        if up == Up::AllButFirst && place == trace.measured_from {
            cluster.stop_one();
        }
        match step.kind {
            Kind::Store => cluster.store(step.key, step.bytes, expires(step)),
            Kind::Touch => cluster.touch(step.key, expires(step)),
            Kind::Delete => cluster.delete(step.key),
            Kind::Hit | Kind::Miss | Kind::Vanished => {
                let is_lone = cluster.holders(step.key) == 1;
                let is_hit = cluster.get(step.key);
                if !is_hit && step.bytes > 0 {
                    cluster.store(step.key, step.bytes, expires(step));
                }
                let doubtful = &mut doubtful_gets[step.key as usize];
                let is_doubtful = *doubtful > 0;
                *doubtful = doubtful.saturating_sub(1);
                if place >= trace.measured_from {
                    outcome.misses[step.key as usize] += u32::from(!is_hit);
                    outcome.lone_hits[step.key as usize] += u32::from(is_hit && is_lone);
                    outcome.inherited_hits += f64::from(is_hit && is_inherited(step));
                    outcome.assumed_misses += f64::from(!is_hit && is_doubtful);
                }
            }
        }
    }
    outcome
}
