//! Adds to a finished recording what a run learns only later: the events of others, and the reasons for misses.

use super::{Epoch, Recorder, STEP, point};
use crate::measure::causes::Loss;
use crate::measure::miss_reason::Reason;
use crate::measure::outcome::ratio;
use crate::workload::arrival::Nanos;

/// A measurement period that was begun in hindsight.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Split {
    /// Its number. The later periods have moved up by one.
    pub(crate) epoch: usize,
    pub(crate) first_get: u64,
    pub(crate) baseline: Option<f64>,
}

impl Recorder {
    /// Gives a reason to a miss that was recorded without one.
    pub(crate) fn explain(&mut self, loss: &Loss, reason: Reason) {
        let (epoch, step) = self.place_of(loss.get);
        let step = self.epochs[epoch]
            .steps
            .get_mut(step)
            .map(|step| &mut step.reasons);
        let row = self
            .series
            .partition_point(|row| row.t <= loss.ended)
            .saturating_sub(1);
        let row = self.series.get_mut(row).map(|row| &mut row.misses_by_reason);
        let phase = self
            .phases
            .iter_mut()
            .rfind(|open| open.span.start_seconds <= loss.ended);
        let spans = phase
            .into_iter()
            .chain([&mut self.run])
            .map(|open| &mut open.span.totals.misses_by_reason);
        spans
            .chain(step)
            .chain(row)
            .for_each(|reasons| reasons.count(reason));
    }

    /// The period and the step of a get.
    fn place_of(&self, get: u64) -> (usize, usize) {
        let epoch = self
            .epochs
            .iter()
            .rposition(|epoch| epoch.base <= get)
            .unwrap_or(0);
        let step = (get - self.epochs[epoch].base) / STEP;
        (epoch, usize::try_from(step).unwrap_or(usize::MAX))
    }

    /// About the number of the first get at this time.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a part of a count"
    )]
    pub(crate) fn get_at(&self, seconds: f64) -> u64 {
        let rows = &self.series[..self.series.partition_point(|row| row.t <= seconds)];
        rows.last().map_or(0, |row| {
            let share = ((seconds - row.t) / row.seconds).min(1.0);
            row.first_get + (share * (row.hits + row.misses) as f64) as u64
        })
    }

    /// Begins a period with the step that holds this get. Returns `None` if the get is in the first window after
    /// an event.
    pub(crate) fn split(&mut self, get: u64, at: Nanos) -> Option<Split> {
        let (epoch, step) = self.place_of(get);
        let step = step.min(self.epochs[epoch].steps.len().checked_sub(1)?);
        if step < if epoch == 0 { 1 } else { self.window_steps } {
            return None;
        }
        let earlier = &mut self.epochs[epoch];
        let later = Epoch {
            base: earlier.base + step as u64 * STEP,
            at,
            steps: earlier.steps.split_off(step),
        };
        let recent = point(&earlier.steps[step - step.div_ceil(3)..]);
        let first_get = later.base;
        self.epochs.insert(epoch + 1, later);
        Some(Split {
            epoch: epoch + 1,
            first_get,
            baseline: ratio(recent.hits, recent.hits + recent.misses),
        })
    }

    /// The hit rate of a whole period.
    pub(crate) fn hit_rate_of(&self, epoch: usize) -> Option<f64> {
        let all = point(&self.epochs[epoch].steps);
        ratio(all.hits, all.hits + all.misses)
    }
}
