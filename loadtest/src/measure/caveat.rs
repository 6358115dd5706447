//! The caveats that change how a report is read. `run.json` stores a caveat as its sentences, so each kind is known
//! by its first words.

use super::outcome::Outcome;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caveat {
    /// The run ended in the middle of the first wave of expiry, or before it.
    CutShort,
    /// Before any change, a replay had another hit rate than its recording.
    UnlikeRecording,
    /// The simulation takes a server without a network for one that refuses requests at once.
    NoTimeouts,
    /// The simulation ignores a slow network.
    NoDelay,
    /// The cache was not warm when the measurement began. The caveat's last sentences name the cure.
    StillFilling,
    /// The run had only a part of the keys. The number after the first words says which.
    Sample,
}

impl Caveat {
    const fn first_words(self) -> &'static str {
        match self {
            Self::CutShort => "The run ended before all items had expired",
            Self::UnlikeRecording => "The replay differs from your recording",
            Self::NoTimeouts => "The simulation leaves out the timeouts",
            Self::NoDelay => "The simulation leaves out the delay",
            Self::StillFilling => "The cache was still filling",
            Self::Sample => "The run is a sample of 1 in ",
        }
    }

    /// The caveat's text. `rest` continues its first sentence.
    pub(crate) fn with(self, rest: &str) -> String {
        format!("{}{rest}", self.first_words())
    }

    pub(crate) fn begins(self, text: &str) -> bool {
        text.starts_with(self.first_words())
    }

    /// The text of this caveat, if the run has it.
    pub(crate) fn of(self, outcome: &Outcome) -> Option<&str> {
        let mut caveats = outcome.caveats.iter().map(String::as_str);
        caveats.find(|caveat| self.begins(caveat))
    }
}
