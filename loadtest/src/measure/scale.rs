//! Turns the outcome of a sample into that of its whole site.

use super::outcome::{EventSummary, Figures, MissCounts, Outcome, Recovery, Span};

#[derive(Clone, Copy)]
struct Factor(f64);

impl Factor {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "counts")]
    fn counts<'a>(self, counts: impl IntoIterator<Item = &'a mut u64>) {
        for count in counts {
            *count = (*count as f64 * self.0).round() as u64;
        }
    }

    fn amounts<'a>(self, amounts: impl IntoIterator<Item = &'a mut f64>) {
        amounts.into_iter().for_each(|amount| *amount *= self.0);
    }

    fn reasons(self, of: &mut MissCounts) {
        self.counts([&mut of.compulsory, &mut of.invalidated, &mut of.expired]);
        self.counts([&mut of.node_cold, &mut of.remapped, &mut of.evicted]);
    }

    /// Wrong and outdated values stay as they were read.
    fn span(self, span: &mut Span) {
        let of = &mut span.totals;
        self.counts([
            &mut of.offered,
            &mut of.done,
            &mut of.gets,
            &mut of.hits,
            &mut of.misses,
        ]);
        self.counts([&mut of.sets, &mut of.deletes, &mut of.fills]);
        self.counts([&mut of.backend_reads, &mut of.backend_failed]);
        // A failure must not be rounded away.
        for failed in [
            &mut of.fill_errors,
            &mut of.errors,
            &mut of.timeouts,
            &mut of.dropped,
        ] {
            let least = (*failed).min(1);
            self.counts([&mut *failed]);
            *failed = least.max(*failed);
        }
        self.reasons(&mut of.misses_by_reason);
        self.amounts(&mut span.backend_peak);
    }

    fn event(self, event: &mut EventSummary) {
        self.counts([&mut event.at_get]);
        let after = &mut event.after;
        self.amounts(after.excess_misses.iter_mut().chain(&mut after.extra_reads));
        for recovery in [
            &mut after.recovery,
            &mut after.recovery_95,
            &mut after.extra_reads_within,
        ] {
            if let Recovery::After { gets, .. } = recovery {
                self.counts([gets]);
            }
        }
        if let Some(effect) = &mut after.effect {
            self.amounts([&mut effect.lost, &mut effect.spared, &mut effect.passing]);
        }
    }

    fn figures(self, figures: &mut Figures) {
        let spans = figures.phases.iter_mut().chain([&mut figures.run]);
        spans.for_each(|span| self.span(span));
        figures.events.iter_mut().for_each(|event| self.event(event));
        self.counts(&mut figures.miss_limit);
    }
}

impl Outcome {
    /// Multiplies the counts by `factor`, and the size of each item by `size_factor`.
    pub(crate) fn scale(&mut self, factor: f64, size_factor: f64) {
        let by = Factor(factor);
        let others = self.predicted.iter_mut().chain(&mut self.protected);
        others
            .chain([&mut self.measured])
            .for_each(|figures| by.figures(figures));
        for remedy in self.remedies.iter_mut().flatten() {
            by.amounts([&mut remedy.before, &mut remedy.after]);
        }
        for row in self.series.iter_mut().chain(&mut self.windows) {
            by.counts([&mut row.first_get, &mut row.offered, &mut row.done]);
            by.counts([&mut row.hits, &mut row.misses, &mut row.failed]);
            by.counts([&mut row.backend_reads, &mut row.backend_queue]);
            by.reasons(&mut row.misses_by_reason);
        }
        for row in &mut self.nodes {
            by.counts([&mut row.gets, &mut row.hits, &mut row.evictions, &mut row.items]);
            Factor(factor * size_factor).counts([&mut row.bytes]);
            // These belong to the processes of the sample.
            (row.rss_bytes, row.cpu_seconds) = (None, None);
        }
    }
}
