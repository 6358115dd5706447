//! What a reader must know about a run, beside its figures.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
    /// The run had only a part of the keys.
    Sample,
    /// Something has happened in a sample that may go otherwise at the whole site.
    Unsure,
    /// A warm migration has evicted items in the simulation.
    MigrationEvicts,
    /// A simulation has only the scenario's main workload.
    NoWorkloads,
    /// A remark that is only shown.
    #[serde(other)]
    Other,
}

impl Caveat {
    /// A stored run without kinds has only these words, so they must not change.
    pub(crate) const fn first_words(self) -> &'static str {
        match self {
            Self::CutShort => "The run ended before all items had expired",
            Self::UnlikeRecording => "The replay differs from your recording",
            Self::NoTimeouts => "The simulation leaves out the timeouts",
            Self::NoDelay => "The simulation leaves out the delay",
            Self::StillFilling => "The cache was still filling",
            Self::Sample => "The run is a sample of 1 in ",
            Self::Unsure => "A sample cannot know these figures",
            Self::MigrationEvicts => "In the simulation, the migration evicts ",
            Self::NoWorkloads => "The simulation leaves out the named workloads",
            Self::Other => "",
        }
    }

    /// The caveat's text. `rest` continues its first sentence.
    pub(crate) fn with(self, rest: &str) -> Remark {
        Remark {
            kind: self,
            text: format!("{}{rest}", self.first_words()),
        }
    }
}

/// A caveat with its sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remark {
    pub(crate) kind: Caveat,
    pub(crate) text: String,
}

impl From<String> for Remark {
    fn from(text: String) -> Self {
        Self {
            kind: Caveat::Other,
            text,
        }
    }
}
