//! Samples the counters every ten seconds for the dashboard's charts.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use miss_reason::{ByReason, Causes, Finding, Reason, Tally, add_causes, sentence};
use parking_lot::{Mutex, MutexGuard};
use service::amount;
use service::history::{self, Counted, History, Kind, Measure, Point, Subject, Tone};
use tracing::warn;

use crate::counters::Totals;
use crate::latency::{Sampled, quantile, sampled};
use crate::miss_reasons::{cause, reason};
use crate::node::Node;

/// Seconds between saves of the dashboard history. A crash loses at most this much history.
const SAVE_SECONDS: u64 = 600;
/// The sentence about the main reason for misses covers this long.
const RECENT_SECONDS: u64 = 60;
/// For this long after its start, a node allows for items from before.
const YOUNG_SECONDS: u64 = 3600;
/// Number of eviction age samples kept: one hour's worth.
const AGES_MAX: usize = 360;

/// Records the node's history for the dashboard charts.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The `--persist` directory, where the history is saved.
    directory: Option<PathBuf>,
    recorded: Mutex<Recorded>,
}

#[derive(Debug, Default)]
pub(crate) struct Recorded {
    pub(crate) history: History,
    /// Idle times of evicted items, in seconds.
    pub(crate) ages: VecDeque<u64>,
    /// The misses since the start, by reason.
    pub(crate) misses: Tally<Reason>,
    /// The workers' counts of findings that `misses` includes.
    findings: [u64; Finding::ALL.len()],
    causes: Causes,
    /// Whether the node is known to have had items before its start. It has no notes about them.
    has_past: bool,
    /// The sums of the last minute, oldest first.
    recent: VecDeque<Sums>,
    before: Option<Before>,
    saved_at: u64,
}

/// The gets and misses from the start up to a time.
#[derive(Debug, Default, Clone)]
struct Sums {
    at: u64,
    gets: u64,
    misses: ByReason,
    causes: Causes,
}

/// The counters at the previous sample.
#[derive(Debug, Clone, Copy)]
struct Before {
    at: u64,
    totals: Totals,
    evicted: u64,
    /// The `flush_all` commands that were not refused.
    flushes: u64,
    latency: Sampled,
    limit_bytes: u64,
    misses: ByReason,
    deletes_by_prefix: u64,
}

fn counted(totals: &Totals) -> Counted {
    let t = totals;
    Counted {
        requests: t.get_hits
            + t.get_misses
            + t.cmd_set
            + t.cmd_touch
            + t.delete_hits
            + t.delete_misses
            + t.incr_hits
            + t.incr_misses
            + t.decr_hits
            + t.decr_misses,
        hits: t.get_hits,
        misses: t.get_misses,
        errors: t.protocol_errors + t.store_too_large + t.store_no_memory,
    }
}

impl Recorder {
    /// Continues the history saved in the `--persist` directory, if any.
    pub(crate) fn new(node: &Node) -> Self {
        let directory = node
            .directory
            .as_ref()
            .map(|directory| directory.path().to_owned());
        let now = node.now().0;
        let loaded = directory.as_deref().map(history::load).transpose();
        let loaded = loaded.unwrap_or_else(|error| {
            warn!(%error, "cannot read the file `history` in the --persist directory: the charts start empty");
            None
        });
        let loaded = loaded.flatten();
        let verb = if loaded.is_some() { "Restarted" } else { "Started" };
        let on_flash = node.flash.as_ref().map_or(0, |flash| flash.figures().items);
        let text = match (node.store.counters().items, on_flash) {
            (0, 0) => format!("{verb} without items"),
            (items, 0) => format!("{verb} with {items} items"),
            (0, on_flash) => format!("{verb} with {on_flash} items on flash"),
            (items, on_flash) => format!("{verb} with {items} items in memory and {on_flash} on flash"),
        };
        let has_past = loaded.is_some() || node.store.counters().items + on_flash > 0;
        let mut history = loaded.unwrap_or_default();
        history.mark(now, Tone::Plain, text);
        Self {
            directory,
            recorded: Mutex::new(Recorded {
                history,
                has_past,
                saved_at: now,
                ..Recorded::default()
            }),
        }
    }

    pub(crate) fn read(&self) -> MutexGuard<'_, Recorded> {
        self.recorded.lock()
    }

    /// Takes a sample of the counters and saves the history when each is due. Called every second.
    pub(crate) fn tick(&self, node: &Node) {
        let now = node.now().0;
        let mut recorded = self.recorded.lock();
        if !recorded.history.is_due(now) {
            return;
        }
        recorded.explain_misses(node);
        let store = node.store.counters();
        let current = Before {
            at: now,
            totals: node.totals(),
            evicted: store.evicted,
            flushes: if node.config.flush_enabled {
                node.totals().cmd_flush
            } else {
                0
            },
            latency: sampled(node.workers.iter().map(|worker| &worker.latency)),
            limit_bytes: node.memory_limit_bytes.load(Ordering::Relaxed),
            misses: recorded.misses(),
            deletes_by_prefix: node.miss_reasons.deletes_by_prefix(),
        };
        recorded.recent.retain(|sums| now <= sums.at + RECENT_SECONDS);
        let sums = recorded.sums(node);
        recorded.recent.push_back(sums);
        #[expect(clippy::cast_precision_loss, reason = "an estimate")]
        let (used, items, limit) = (
            store.used_bytes as f64,
            store.item_bytes as f64,
            current.limit_bytes as f64,
        );
        let capacity = items * limit / used.max(1.0);
        let old = recorded.before.map(|before| before.totals).unwrap_or_default();
        let hits = current.totals.get_hits - old.get_hits;
        let gets = hits + current.totals.get_misses - old.get_misses;
        node.reuse.refresh(now, capacity, gets, hits);
        if let Some(before) = recorded.before {
            recorded.take(&before, &current, used, store.last_evicted_idle_seconds);
        }
        recorded.before = Some(current);
        let is_saved = now < recorded.saved_at + SAVE_SECONDS;
        drop(recorded);
        if !is_saved {
            self.save(node);
        }
    }

    /// Saves the history for the next start.
    pub(crate) fn save(&self, node: &Node) {
        let now = node.now().0;
        let mut recorded = self.recorded.lock();
        recorded.saved_at = now;
        if let Some(directory) = &self.directory
            && let Err(error) = history::save(directory, &recorded.history)
        {
            warn!(%error, "cannot write the file `history` in the --persist directory: the next start loses the charts");
        }
    }
}

impl Recorded {
    /// Gives a reason to each miss since the last call.
    pub(crate) fn explain_misses(&mut self, node: &Node) {
        let total = node.totals().get_misses;
        let evicted = node.store.counters().evicted;
        let mut weights = BTreeMap::new();
        let mut causes = Causes::new();
        let is_young = node.uptime() < YOUNG_SECONDS && !node.miss_reasons.is_restored();
        for (finding, before) in Finding::ALL.into_iter().zip(&mut self.findings) {
            let workers = node.workers.iter();
            let count = workers
                .map(|worker| worker.counters.findings[finding as usize].get())
                .sum();
            #[expect(clippy::cast_precision_loss, reason = "an estimate")]
            let weight = (count - std::mem::replace(before, count)) as f64;
            let finding = match finding {
                Finding::Nothing if is_young && self.has_past => Finding::Unknown,
                finding => finding,
            };
            *weights.entry(reason(finding, evicted)).or_default() += weight;
            causes.extend(cause(finding, is_young).map(|cause| (cause.name().to_owned(), weight)));
        }
        add_causes(&mut self.causes, &causes, self.misses.divide(total, &weights));
    }

    #[expect(clippy::cast_precision_loss, reason = "for rates and shares")]
    fn misses(&self) -> ByReason {
        let mut misses = ByReason::default();
        self.misses
            .iter()
            .for_each(|(reason, count)| misses[*reason] = count as f64);
        misses
    }

    fn sums(&self, node: &Node) -> Sums {
        let totals = node.totals();
        Sums {
            at: node.now().0,
            gets: totals.get_hits + totals.get_misses,
            misses: self.misses(),
            causes: self.causes.clone(),
        }
    }

    /// The sentence about the misses of about the last minute.
    #[expect(clippy::cast_precision_loss, reason = "rates")]
    pub(crate) fn sentence(&self, node: &Node) -> Option<String> {
        let now = self.sums(node);
        let before = self.recent.front().cloned().unwrap_or_default();
        let part = 1.0 / now.at.saturating_sub(before.at).clamp(1, RECENT_SECONDS) as f64;
        let misses = ByReason::from_fn(|reason| (now.misses[reason] - before.misses[reason]) * part);
        let mut causes = Causes::new();
        add_causes(&mut causes, &now.causes, part);
        add_causes(&mut causes, &before.causes, -part);
        sentence(
            &misses,
            &causes,
            now.gets.saturating_sub(before.gets) as f64 * part,
        )
    }

    fn take(&mut self, before: &Before, now: &Before, used_bytes: f64, idle_seconds: u64) {
        #[expect(clippy::cast_precision_loss, reason = "a rate")]
        let seconds = now.at.saturating_sub(before.at).max(1) as f64;
        let evicted = now.evicted.saturating_sub(before.evicted);
        #[expect(clippy::cast_precision_loss, reason = "a rate")]
        let evictions = evicted as f64 / seconds;
        let latency = |share| quantile(&now.latency, &before.latency, share).unwrap_or(f64::NAN);
        let point: Point = counted(&now.totals)
            .rates(&counted(&before.totals), seconds)
            .with(Measure::Evictions, evictions)
            .with(Measure::Memory, used_bytes)
            .with(Measure::Median, latency(0.5))
            .with(Measure::Slow, latency(0.99));
        self.history
            .record(now.at, [(Subject::new(Kind::All, ""), point)]);
        let reasons = ByReason::from_fn(|reason| (now.misses[reason] - before.misses[reason]) / seconds);
        self.history.record_reasons(reasons);
        if evicted > 0 {
            self.ages.truncate(AGES_MAX - 1);
            self.ages.push_front(idle_seconds);
        }
        let mut mark = |happened: bool, tone, text: &str| {
            if happened {
                self.history.mark(now.at, tone, text);
            }
        };
        mark(
            now.flushes > before.flushes,
            Tone::Warn,
            "A client emptied the server (flush_all)",
        );
        mark(
            now.deletes_by_prefix > before.deletes_by_prefix,
            Tone::Warn,
            "A router deleted keys by prefix",
        );
        let limit = format!("New memory limit: {}", amount::bytes_text(now.limit_bytes));
        mark(now.limit_bytes != before.limit_bytes, Tone::Plain, &limit);
        let refused = |totals: &Totals| totals.connections_rejected + totals.listen_disabled;
        mark(
            refused(&now.totals) > refused(&before.totals),
            Tone::Bad,
            "Too many clients: new ones had to wait or were refused",
        );
        mark(
            now.totals.store_no_memory > before.totals.store_no_memory,
            Tone::Bad,
            "Items were refused because the memory was full",
        );
    }
}
