//! What one change of servers cost, cold and warm: the figures and the sentences of `loadtest resize`.

use serde::Serialize;

use super::{change, terminal_chart};
use crate::measure::outcome::{Outcome, ratio};
use crate::number::{count, percent};

/// What the change of a run cost. Hit rates are fractions from 0 to 1.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(crate) struct Cost {
    /// The hits that the same requests have without the change, minus those with it. At least 0.
    pub(crate) hits_lost: u64,
    /// The same difference, if more memory has raised the number of hits.
    pub(crate) hits_gained: u64,
    pub(crate) hit_rate_before: Option<f64>,
    pub(crate) lowest_hit_rate: Option<f64>,
    pub(crate) hit_rate_after: Option<f64>,
    /// The hit rates with and without the change, if they still differ at the end.
    pub(crate) hit_rate_at_end: Option<f64>,
    pub(crate) hit_rate_at_end_unchanged: Option<f64>,
    /// The reads after the change. All counts refer to them.
    pub(crate) reads_after: u64,
    pub(crate) keys_moved: Option<f64>,
    pub(crate) database_reads_after: u64,
    pub(crate) failed_requests: u64,
    pub(crate) wrong_values: u64,
    pub(crate) outdated_values: u64,
}

impl Cost {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "counts, saturating at 0"
    )]
    pub(crate) fn of(outcome: &Outcome) -> Self {
        let (run, after) = (&outcome.measured.run.totals, outcome.measured.measured_totals());
        let event = outcome.measured.events.first();
        let balance = match change::is_unmeasured(outcome) {
            true => terminal_chart::lost(outcome) as f64,
            false => change::lost_hits(outcome),
        };
        let lasting = change::lasting(outcome);
        Self {
            hits_lost: balance as u64,
            hits_gained: -balance as u64,
            hit_rate_before: event.and_then(|event| event.baseline),
            lowest_hit_rate: event.and_then(|event| event.after.minimum).or(after.hit_rate()),
            hit_rate_after: after.hit_rate(),
            hit_rate_at_end: lasting.map(|[with, _]| with),
            hit_rate_at_end_unchanged: lasting.map(|[_, without]| without),
            reads_after: after.gets,
            keys_moved: event.and_then(|event| event.remapped),
            database_reads_after: after.backend_reads,
            failed_requests: run.failed(),
            wrong_values: run.mismatches,
            outdated_values: run.stale_reads,
        }
    }

    /// `span` says which time the figure covers, and may be empty.
    fn balance(&self, span: &str) -> String {
        let balance = match (self.hits_lost, self.hits_gained) {
            (0, 0) => "loses no hits".to_owned(),
            (0, gained) => format!("gains {} hits", count(gained)),
            (1, _) => "loses 1 hit".to_owned(),
            (lost, _) => format!("loses {} hits", count(lost)),
        };
        balance + span
    }
}

/// Says what a cold change costs with each hash.
pub(crate) fn of_hashes(cold: &[(String, Cost)], span: &str) -> String {
    let of_hash = |(hash, cost): &(String, Cost)| {
        format!(
            "With {hash}, {} of the keys move, and the cache {}.",
            percent(cost.keys_moved),
            cost.balance(span)
        )
    };
    let all: Vec<String> = cold.iter().map(of_hash).collect();
    format!("Cold, keys move without their values. {}", all.join(" "))
}

/// The answer in a few sentences, the main one first. Each element is a paragraph.
pub(crate) fn sentences(from: u64, to: u64, [cold, warm]: [&Cost; 2], span: &str) -> Vec<String> {
    let mut out = vec![
        format!(
            "From {from} to {to} {}:",
            if to == 1 { "server" } else { "servers" }
        ),
        format!(
            "Cold, where keys move without their values, the cache {}.",
            cold.balance(span)
        ),
        format!(
            "Warm, where Hearth's router copies the items, it {}.",
            warm.balance(if warm.hits_lost + warm.hits_gained > 0 {
                span
            } else {
                ""
            })
        ),
        format!(
            "The hit rate was {} before. Its lowest after the change was {} cold, and {} warm.",
            percent(warm.hit_rate_before),
            percent(cold.lowest_hit_rate),
            percent(warm.lowest_hit_rate)
        ),
    ];
    let more = cold
        .database_reads_after
        .saturating_sub(warm.database_reads_after);
    let more = ratio(more, warm.database_reads_after).filter(|more| *more >= 0.005);
    out.push(format!(
        "In the {} reads after the change, the database got {} reads cold, and {} warm{}.",
        count(warm.reads_after),
        count(cold.database_reads_after),
        count(warm.database_reads_after),
        more.map_or_else(String::new, |more| match more {
            ..1.0 => format!(": cold has {:.0} % more", more * 100.0),
            _ => format!(": cold has {} as many", change::times_words(1.0 + more)),
        })
    ));
    if let (Some(with), Some(without)) = (warm.hit_rate_at_end, warm.hit_rate_at_end_unchanged) {
        let why = match with < without {
            true => "The remaining servers lack memory, and copying cannot help that.",
            false => "The new memory raises the hit rate for good.",
        };
        out.push(format!(
            "{why} At the end it was {}, instead of {} without the change.",
            percent(Some(with)),
            percent(Some(without))
        ));
    }
    if cold.failed_requests + warm.failed_requests > 0 {
        out.push(format!(
            "Requests failed: {} cold, and {} warm.",
            count(cold.failed_requests),
            count(warm.failed_requests)
        ));
    }
    out
}
