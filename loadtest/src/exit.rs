//! Exit codes, the same for every command.

use std::process::ExitCode;

/// A command's exit status, ordered from best to worst. Scripts rely on the numeric codes, so they must not
/// change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Exit {
    /// All thresholds passed (exit code 0).
    Pass,
    /// Some thresholds were not judged, because the machine was too busy or the run was simulated. All others passed (3).
    Invalid,
    /// A threshold failed (exit code 99, as in k6).
    ThresholdFailed,
    /// The command line or scenario is invalid, and nothing was started (exit code 2).
    BadInput,
    /// The run itself failed, for example because a process did not start or a disk was full (exit code 1).
    RunError,
    /// SIGINT or SIGTERM stopped the run, and the results so far were written (exit code 130).
    Interrupted,
}

impl Exit {
    pub(crate) const ALL: [Self; 6] = [
        Self::Pass,
        Self::RunError,
        Self::BadInput,
        Self::Invalid,
        Self::ThresholdFailed,
        Self::Interrupted,
    ];

    /// Returns a human-readable explanation of the exit code.
    #[must_use]
    pub(crate) fn meaning(self) -> &'static str {
        match self {
            Self::Pass => "every threshold held",
            Self::RunError => "the run itself failed: a process did not start, or a disk was full",
            Self::BadInput => "the command line, the scenario or the trace is wrong; nothing was started",
            Self::Invalid => {
                "the machine was too busy to judge some thresholds, or a simulation cannot; all others held"
            }
            Self::ThresholdFailed => "a threshold did not hold, or a hit returned a wrong value",
            Self::Interrupted => "the run was interrupted; what was measured until then was written",
        }
    }

    #[must_use]
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::RunError => 1,
            Self::BadInput => 2,
            Self::Invalid => 3,
            Self::ThresholdFailed => 99,
            Self::Interrupted => 130,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
