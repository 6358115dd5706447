//! The clients that miss when one key expires in a sample. That key stands for itself alone, so it is simulated at its
//! full rate beside the sample, and its counts are added without a factor.

use super::{Prepared, prepare_for, simulated};
use crate::drive::lookaside::Lookaside;
use crate::measure::caveat::Caveat;
use crate::measure::outcome::{Figures, Recovery, Remedy, Totals};
use crate::measure::remedy::RemedyKind;
use crate::measure::result::RunResult;
use crate::model::scale::Purpose;
use crate::model::site::CLOSED_LOOP_RATE;
use crate::scenario::{Fill, Length, Phase, PhaseKind, Scenario, Workload};
use crate::workload::long_run::{Rates, Traffic};

const REQUESTS_MAX: f64 = 500_000.0;
/// A herd leaves the other keys alone if it needs less than this share of a limit.
const HARMLESS: f64 = 0.5;

#[derive(Debug, Clone)]
pub(super) struct Herd {
    /// The number of its event in the run.
    event: usize,
    /// A site that has only this key, and starts without its item.
    alone: Scenario,
    /// All reads of the site in a second.
    site_reads: f64,
}

impl Herd {
    #[expect(clippy::cast_possible_truncation, reason = "clamped")]
    pub(super) fn new(
        sample: &Scenario,
        prepared: &Prepared,
        clients: &Lookaside,
        rank: u64,
        event: usize,
    ) -> Self {
        let workload = &sample.workload;
        let rate = clients
            .rate()
            .map_or(CLOSED_LOOP_RATE, |rate| rate * prepared.one_in());
        let reads = rate * workload.mix.get * workload.multiget as f64;
        let traffic = Traffic::new(
            &prepared.site_bands,
            Rates {
                reads,
                ..Rates::default()
            },
            workload.lone_get,
            workload.multiget,
        );
        let mut ranks = 0;
        let group = traffic.groups.iter().find(|group| {
            ranks += group.keys;
            ranks >= rank
        });
        let mut alone = sample.clone();
        alone.workload = Workload {
            keys: 1,
            fill: workload.fill,
            on_error: workload.on_error,
            ..Workload::default()
        };
        alone.load.rate = group.map_or(0.0, |group| group.rates.reads).max(0.1);
        alone.backend = clients.backend();
        alone.seed = sample.seed.wrapping_add(event as u64);
        alone.events.clear();
        let requests =
            (2.0 * alone.backend.timeout.0.as_secs_f64() * alone.load.rate).clamp(10.0, REQUESTS_MAX);
        alone.phases = vec![Phase {
            name: "herd".to_owned(),
            kind: PhaseKind::Measure,
            length: Length::Requests(requests as u64),
        }];
        Self {
            event,
            alone,
            site_reads: reads.max(1.0),
        }
    }

    fn totals(&self) -> Option<Totals> {
        let prepared = prepare_for(&self.alone, Purpose::OneIn(1.0)).ok()?;
        Some(
            simulated(&self.alone, &prepared, Vec::new())
                .ok()?
                .0
                .measured
                .run
                .totals,
        )
    }

    fn is_harmless(&self, herd: &Totals) -> bool {
        let backend = &self.alone.backend;
        let limits = [
            backend.capacity * backend.timeout.0.as_secs_f64(),
            backend.queue as f64,
            self.alone.load.max_in_flight as f64,
        ];
        let fits = |limit: &f64| *limit == 0.0 || (herd.backend_reads as f64) < HARMLESS * limit;
        herd.hits > 0 && herd.failed() == 0 && limits.iter().all(fits)
    }

    fn add_to(&self, figures: &mut Figures, herd: &Totals) -> Option<()> {
        let misses = herd.misses as f64;
        let reads = herd.backend_reads as f64;
        let lowered = |rate: f64| (rate - misses / self.site_reads).max(0.0);
        let phase = &figures.events.get(self.event)?.phase;
        for span in figures
            .phases
            .iter_mut()
            .filter(|span| span.name == *phase)
            .chain([&mut figures.run])
        {
            let totals = &mut span.totals;
            let usual = totals.backend_reads as f64 / (span.end_seconds - span.start_seconds).max(1.0);
            span.backend_peak = span.backend_peak.map(|peak| peak.max((usual + reads).round()));
            span.hit_rate_min = span
                .hit_rate_min
                .zip(totals.hit_rate())
                .map(|(least, mean)| least.min(lowered(mean)));
            totals.hits = totals.hits.saturating_sub(herd.misses);
            totals.misses += herd.misses;
            totals.misses_by_reason.expired += herd.misses;
            totals.backend_reads += herd.backend_reads;
            totals.fills += herd.fills;
        }
        // An event that overlaps an earlier one shares its price.
        let event = figures.events[..=self.event]
            .iter_mut()
            .rfind(|event| event.after.minimum.is_some())?;
        event.first_1k = None;
        event.first_5k = None;
        event.first_20k = None;
        let after = &mut event.after;
        after.minimum = after.minimum.map(lowered);
        after.reads_max = after.reads_max.map(|share| share + reads / self.site_reads);
        *after.extra_reads.get_or_insert(0.0) += reads;
        *after.excess_misses.get_or_insert(0.0) += misses;
        // The sample has not seen the herd, which ends before its clients time out.
        if let Recovery::After { seconds, .. } = &mut after.recovery {
            *seconds = seconds.max(
                self.alone
                    .backend
                    .timeout
                    .0
                    .as_secs_f64()
                    .min(misses / self.alone.load.rate),
            );
        }
        if after.extra_reads_within == Recovery::Unknown {
            after.extra_reads_within = after.recovery;
        }
        let effect = after.effect.as_mut()?;
        effect.lost += misses;
        effect.passing += misses;
        Some(())
    }
}

/// Adds the herds to a result that has been scaled back.
pub(super) fn add(herds: &[Herd], result: &mut RunResult) {
    let mut needless_reads = 0;
    for herd in herds {
        let totals = herd.totals().unwrap_or_default();
        if !herd.is_harmless(&totals) && result.caveat(Caveat::Unsure).is_none() {
            result.add_caveats([Caveat::Unsure.with(", because the misses of one key hold up the others.")]);
        }
        let outcome = &mut result.outcome;
        for figures in outcome.predicted.iter_mut().chain([&mut outcome.measured]) {
            herd.add_to(figures, &totals);
        }
        let at = outcome
            .measured
            .events
            .get(herd.event)
            .map_or(0.0, |event| event.at_seconds);
        for rows in [&mut outcome.series, &mut outcome.windows] {
            if let Some(row) = rows.iter_mut().rfind(|row| row.t <= at) {
                row.hits = row.hits.saturating_sub(totals.misses);
                row.misses += totals.misses;
                row.misses_by_reason.expired += totals.misses;
                row.backend_reads += totals.backend_reads;
            }
        }
        if herd.alone.workload.fill == Fill::Lookaside {
            let mut leased = herd.clone();
            leased.alone.workload.fill = Fill::Lease;
            needless_reads += totals
                .backend_reads
                .saturating_sub(leased.totals().unwrap_or(totals).backend_reads);
        }
    }
    let before = result.measured.measured_totals().backend_reads;
    if result.remedies.is_some()
        && needless_reads as f64 > 0.01 * result.measured.misses_during_changes()
        && !result.facts.remedies.contains(&RemedyKind::Leases)
    {
        let remedy = Remedy {
            advice: RemedyKind::Leases.advice().to_owned(),
            is_of_peak: false,
            before: before as f64,
            after: before.saturating_sub(needless_reads) as f64,
        };
        result.add_remedies([(RemedyKind::Leases, remedy)]);
    }
    result.add_caveats(
        (!herds.is_empty())
            .then(|| "A single key that expires is simulated apart, with all its reads.".to_owned()),
    );
}
