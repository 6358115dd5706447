//! Derives a run's verdict from its thresholds, the load generator's timing and the correctness of values.
//! The verdict determines the exit code and the report's status.

use crate::exit::Exit;
use crate::measure::outcome::{Outcome, ThresholdEnd, ThresholdResult};

/// The overall result of a run. The variants are ordered from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A signal stopped the run, so the results cover only the load until then.
    Interrupted,
    /// One of the scenario's events failed to execute.
    Broken,
    /// A hit returned a value that was never stored under its key. This fails the run regardless of
    /// thresholds.
    WrongValues,
    /// More requests failed than succeeded, so the hit rate is meaningless.
    Unanswered,
    /// At least one threshold failed.
    Failed,
    /// Some thresholds were not judged, because the machine was too busy or the run was simulated. All others passed.
    Void,
    Passed,
}

fn with_end(outcome: &Outcome, end: ThresholdEnd) -> impl Iterator<Item = &ThresholdResult> {
    outcome
        .thresholds
        .iter()
        .filter(move |threshold| threshold.end == end)
}

impl Verdict {
    #[must_use]
    pub(crate) fn of(outcome: &Outcome) -> Self {
        let totals = &outcome.measured.run.totals;
        // Blame failed requests on the test machine if it was too busy and most requests succeed in the
        // simulation.
        let simulated = outcome.predicted.as_ref().map(|figures| figures.run.totals);
        let is_starved =
            outcome.generator.was_starved && simulated.is_some_and(|run| run.failed() <= run.done);
        match () {
            () if outcome.interrupted => Self::Interrupted,
            () if outcome.measured.events.iter().any(|event| event.error.is_some()) => Self::Broken,
            () if totals.mismatches > 0 => Self::WrongValues,
            () if totals.failed() > totals.done && !is_starved => Self::Unanswered,
            () if with_end(outcome, ThresholdEnd::Failed).next().is_some() => Self::Failed,
            () if totals.failed() > totals.done => Self::Void,
            () if with_end(outcome, ThresholdEnd::Void).next().is_some() => Self::Void,
            () => Self::Passed,
        }
    }

    /// Returns the verdict as a status label for the HTML report.
    #[must_use]
    pub(crate) fn state(self) -> &'static str {
        match self {
            Self::Interrupted => "Interrupted",
            Self::Broken => "Stopped by an error",
            Self::WrongValues | Self::Unanswered | Self::Failed => "Failed",
            Self::Void => "Not everything was judged",
            Self::Passed => "Passed",
        }
    }

    /// Returns the verdict as a single word for the terminal, which scripts may match on.
    #[must_use]
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Interrupted => "INTERRUPTED",
            Self::Broken => "ERROR",
            Self::WrongValues | Self::Unanswered | Self::Failed => "FAIL",
            Self::Void => "INVALID",
            Self::Passed => "PASS",
        }
    }

    #[must_use]
    pub(crate) fn exit(self) -> Exit {
        match self {
            Self::Interrupted => Exit::Interrupted,
            Self::Broken => Exit::RunError,
            Self::WrongValues | Self::Unanswered | Self::Failed => Exit::ThresholdFailed,
            Self::Void => Exit::Invalid,
            Self::Passed => Exit::Pass,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict;
    use crate::measure::outcome::{EventSummary, Outcome, ThresholdEnd, ThresholdResult};

    fn threshold(end: ThresholdEnd) -> ThresholdResult {
        ThresholdResult {
            end,
            why: "a fifth of the keys".to_owned(),
            ..ThresholdResult::default()
        }
    }

    #[test]
    fn the_worst_news_decides() {
        let mut outcome = Outcome::default();
        let is = |outcome: &Outcome, verdict: Verdict, code: u8| {
            assert_eq!((Verdict::of(outcome), verdict.exit().code()), (verdict, code));
        };
        is(&outcome, Verdict::Passed, 0);
        outcome.generator.late = Some("90 ms".to_owned());
        is(&outcome, Verdict::Passed, 0);
        outcome.thresholds = vec![threshold(ThresholdEnd::Held), threshold(ThresholdEnd::Void)];
        is(&outcome, Verdict::Void, 3);
        outcome.thresholds.push(threshold(ThresholdEnd::Failed));
        is(&outcome, Verdict::Failed, 99);
        (
            outcome.measured.run.totals.done,
            outcome.measured.run.totals.timeouts,
        ) = (40, 41);
        is(&outcome, Verdict::Unanswered, 99);
        outcome.measured.run.totals.mismatches = 1;
        is(&outcome, Verdict::WrongValues, 99);
        outcome.measured.events.push(EventSummary {
            error: Some("node5 did not start".to_owned()),
            ..EventSummary::default()
        });
        is(&outcome, Verdict::Broken, 1);
        outcome.interrupted = true;
        is(&outcome, Verdict::Interrupted, 130);
    }
}
