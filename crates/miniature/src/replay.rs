//! Replays a trace in the present layout and in others, and says how far each difference can be trusted.

use eviction::READS_MAX;

use crate::cluster::{Cluster, Layout};
use crate::counts::STANDARD_ERRORS;
use crate::estimate::{Doubt, Estimate, Shift};
use crate::is_drawn;
use crate::log::LEVEL_MAX;
use crate::loops::{misses_of_loops, regular_keys};
use crate::request::{Excerpt, Kind};
use crate::server::{NEVER, footprint};
use crate::trace::{PARTS, Step, Trace};

/// The most keys that a miniature of the present servers holds.
const HELD_KEYS_MAX: f64 = 16_000.0;
/// A loop leaves a layout without a forecast if its evicted keys take this share of all gets.
const LOOP_SHARE_MAX: f64 = 0.03;
/// If the keys of a larger share of the misses are new to the trace, a wide range is blamed on a scan.
const SCAN_SHARE_MIN: f64 = 0.9;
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
    /// The misses of all keys in each part of the trace.
    misses_by_part: [f64; PARTS],
    /// The hits of each key that only one server could have answered.
    lone_hits: Vec<u32>,
    /// The hits of items from before the trace, at their first get.
    inherited_hits: f64,
    /// The misses of those that the layout is assumed not to have kept, before they could earn their place again.
    assumed_misses: f64,
    /// The misses that a settled cache might avoid: at a key's first step, and later. Each counts by the share of the
    /// memory that the replay has not yet turned over.
    unseen_misses: f64,
    unsettled_misses: f64,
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
    /// The misses of each key that no memory avoids.
    unavoidable: Vec<u32>,
    regular: Vec<Option<bool>>,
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

fn begins_empty(trace: &Trace) -> bool {
    let first_steps = &trace.steps[..trace.measured_from.min(FIRST_STEPS)];
    hit_rate(first_steps) <= hit_rate(trace.measured()) / 2.0
}

/// Unless a trace begins with an empty cache, it shows only those old items that clients read again. The others take
/// memory too. Returns their number and their mean size.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "limited, saturating"
)]
fn unread_items(trace: &Trace, present: &Present, scale: f64) -> (u32, u32) {
    if begins_empty(trace) {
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
        if trace.measured_gets < 1.0 || trace.reads.gets < 1.0 {
            return None;
        }
        let unread = unread_items(&trace, &present, scale(&trace));
        let today = run(&trace, &present, unread, &present.layout, Up::All);
        let unlimited = Layout {
            capacities_bytes: vec![f64::MAX],
            replicas: 1,
            has_local_reads: false,
        };
        let mut replay = Self {
            unavoidable: run(&trace, &present, (0, 0), &unlimited, Up::All).misses,
            regular: regular_keys(&trace),
            trace,
            present,
            unread,
            today,
            crowding_today: 0.0,
        };
        let crowded = replay.crowded(&replay.present.layout);
        replay.crowding_today =
            crowded.map_or(0.0, |crowded| crowded.all_misses() - replay.today.all_misses());
        Some(replay)
    }

    /// By chance, a sample has more or fewer keys than its share, which acts like less or more memory. Returns the outcome
    /// of `layout` at the edge of that chance, or `None` if the trace has all keys.
    fn crowded(&self, layout: &Layout) -> Option<Outcome> {
        if self.trace.level == 0 {
            return None;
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
        Some(run(&self.trace, &self.present, self.unread, &crowded, Up::All))
    }

    /// The hit rate that the clients have counted in the measured time, with this change.
    #[must_use]
    pub fn estimate(&self, shift: Shift) -> Estimate {
        shift.added_to(self.trace.reads)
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

    /// How far the gain of `then` differs among the parts of the trace, and how much higher it is in the last
    /// part than in the first. Both are scaled to the hits of the whole.
    fn drift(&self, then: &Outcome) -> (f64, f64) {
        let parts = (0..PARTS).filter(|part| self.trace.parts[*part].1 > 0.0);
        let gains = Vec::from_iter(parts.map(|part| {
            let gained = self.today.misses_by_part[part] - then.misses_by_part[part];
            gained * self.trace.measured_gets / self.trace.parts[part].1
        }));
        let (mean, _) = self.gain(then);
        let spread = gains.iter().map(|gain| (gain - mean).abs()).fold(0.0, f64::max);
        let trend = gains.last().zip(gains.first()).map(|(last, first)| last - first);
        (spread, trend.unwrap_or(0.0))
    }

    /// The misses of each key that more memory would avoid.
    fn evicted(&self, outcome: &Outcome) -> impl Iterator<Item = f64> {
        let by_key = outcome.misses.iter().zip(&self.unavoidable);
        by_key.map(|(misses, unavoidable)| f64::from(misses.saturating_sub(*unavoidable)))
    }

    /// Whether nearly all misses are of keys that the trace has not had before.
    fn is_mostly_new(&self) -> bool {
        let is_miss = |step: &Step| matches!(step.kind, Kind::Miss | Kind::Vanished);
        self.count(|step| is_miss(step) && step.is_first) > SCAN_SHARE_MIN * self.count(is_miss)
    }

    /// Whether clients loop over more keys than a layout with this outcome holds.
    fn has_loop(&self, outcome: &Outcome) -> bool {
        misses_of_loops(&self.regular, self.evicted(outcome)) * self.weight() > LOOP_SHARE_MAX
    }

    /// What `layout` changes once the cache has settled.
    #[must_use]
    pub fn with(&self, layout: &Layout) -> Shift {
        let growth = layout.room_bytes() / self.present.layout.room_bytes();
        if *layout == self.present.layout || growth >= 1.0 && !self.present.has_evicted {
            return Shift::default();
        }
        let then = run(&self.trace, &self.present, self.unread, layout, Up::All);
        let crowded = self.crowded(layout);
        let crowding = crowded.as_ref().map_or(0.0, |crowded| {
            crowded.all_misses() - then.all_misses() - self.crowding_today
        });
        let (gained, chance) = self.gain(&then);
        let (spread, trend) = self.drift(&then);
        let margin = chance.max(spread).hypot(crowding).hypot(self.error());
        // The trace does not show when a key was last used before its first step, so that get can go either way.
        let (change, below, above, unseen) = if growth > 1.0 {
            let evicted = self.count(|step| step.is_first && step.kind == Kind::Vanished);
            let unseen = then.unseen_misses.max(evicted);
            // The rule of thumb that misses fall with the square root of a cache's size.
            let saved = unseen * (1.0 - growth.sqrt().recip());
            let change = gained.max(0.0) + saved;
            // Servers also learn over several turnovers which items to keep, and their replicas drift apart.
            let unsettled = then.unsettled_misses.min(self.evicted(&then).sum());
            let above = margin + (unseen - saved).max(unsettled);
            (change, (margin + saved).min(change), above, unseen)
        } else {
            let at_risk =
                match self.present.held_bytes / self.present.layout.replicas as f64 > layout.room_bytes() {
                    true => then.inherited_hits,
                    false => 0.0,
                };
            let change = gained.min(0.0);
            let above = (margin + then.assumed_misses).min(-change);
            (change, margin + at_risk, above, 0.0)
        };
        let doubt = if self.has_loop(&then) || crowded.is_some_and(|crowded| self.has_loop(&crowded)) {
            Doubt::Loop
        } else if unseen > margin && self.is_mostly_new() {
            Doubt::Scan
        } else if spread > STANDARD_ERRORS * chance && spread > (below + above) / 4.0 {
            Doubt::Unsettled
        } else {
            Doubt::ShortLog
        };
        // A miniature that has not settled goes on in the direction of its trend.
        let unsettled = trend.abs() - STANDARD_ERRORS * chance;
        let unsettled = unsettled.max(0.0).copysign(trend);
        Shift {
            change: change * self.weight(),
            below: (below + (-unsettled).max(0.0)) * self.weight(),
            above: (above + unsettled.max(0.0)) * self.weight(),
            doubt,
            has_more_room: growth > 1.0,
        }
    }

    /// What the loss of one server changes, if keys have several replicas: in the first moment, or while it stays down if
    /// that is worse.
    #[must_use]
    pub fn without_one_server(&self) -> Shift {
        if !self.present.has_evicted {
            return Shift::default();
        }
        let layout = &self.present.layout;
        // The server takes along the items that the others have evicted.
        let servers = layout.capacities_bytes.len() as f64;
        let (lone, chance) = sum_and_margin(self.today.lone_hits.iter().copied().map(f64::from));
        // The replay has given all replicas to the items from before the trace.
        let doubtful = self.today.inherited_hits;
        let at_first = self.loss(lone, chance, doubtful, self.weight() / servers);
        // The others then store those items again, and evict others for them.
        let then = run(&self.trace, &self.present, self.unread, layout, Up::AllButFirst);
        let (gained, chance) = self.gain(&then);
        let (spread, _) = self.drift(&then);
        let later = self.loss((-gained).max(0.0), chance.max(spread), 0.0, self.weight());
        let worse = at_first.min(later);
        Shift {
            doubt: if self.has_loop(&then) {
                Doubt::Loop
            } else {
                worse.doubt
            },
            ..worse
        }
    }

    /// A loss of `hits`, give or take `chance`, and of up to `doubtful` more. Each has the share `weight` of all gets.
    fn loss(&self, hits: f64, chance: f64, doubtful: f64, weight: f64) -> Shift {
        let margin = chance.hypot(self.error());
        Shift {
            change: -hits * weight,
            below: (margin + doubtful) * weight,
            above: margin.min(hits) * weight,
            ..Shift::default()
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
        misses_by_part: [0.0; PARTS],
        lone_hits: vec![0; trace.keys],
        inherited_hits: 0.0,
        assumed_misses: 0.0,
        unseen_misses: 0.0,
        unsettled_misses: 0.0,
    };
    // How often the memory was filled with items that had missed, and with those that had missed again.
    let room_bytes = scale(trace) * layout.room_bytes();
    let mut turnovers = if begins_empty(trace) { f64::INFINITY } else { 0.0 };
    let mut repeat_turnovers = 0.0_f64;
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
                    let turnover = f64::from(footprint(step.bytes)) / room_bytes;
                    turnovers += turnover;
                    repeat_turnovers += if step.is_first { 0.0 } else { turnover };
                    match (place >= trace.measured_from, step.is_first) {
                        (true, true) => outcome.unseen_misses += (-turnovers).exp(),
                        (true, false) => outcome.unsettled_misses += (-repeat_turnovers).exp(),
                        (false, _) => {}
                    }
                }
                let doubtful = &mut doubtful_gets[step.key as usize];
                let is_doubtful = *doubtful > 0;
                *doubtful = doubtful.saturating_sub(1);
                if place >= trace.measured_from {
                    outcome.misses[step.key as usize] += u32::from(!is_hit);
                    let part = trace.parts.iter().rposition(|(first, _)| *first <= place);
                    outcome.misses_by_part[part.unwrap_or(0)] += f64::from(!is_hit);
                    outcome.lone_hits[step.key as usize] += u32::from(is_hit && is_lone);
                    outcome.inherited_hits += f64::from(is_hit && is_inherited(step));
                    outcome.assumed_misses += f64::from(!is_hit && is_doubtful);
                }
            }
        }
    }
    outcome
}
