//! Events, such as a server failure, that are marked on the time axis of the charts.

use serde::Serialize;

/// The maximum number of events in a history.
pub(crate) const MARKS_MAX: usize = 256;
/// The maximum length of an event's text, in bytes.
pub(crate) const TEXT_LEN_MAX: usize = 200;
/// After an event has occurred `REPEATS_MAX` times within this many seconds, further repeats are only
/// counted. That is for a server that flaps, so the limit is above the restarts of an operator who tries out a setting.
pub(crate) const REPEAT_SECONDS: u64 = 600;
pub(crate) const REPEATS_MAX: usize = 10;

/// The severity of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Tone {
    /// A neutral event, such as a new configuration.
    Plain,
    /// A recovery, such as a server that responds again.
    Good,
    /// A warning, such as an invalid configuration.
    Warn,
    /// A failure, such as a server that does not respond.
    Bad,
}

impl Tone {
    pub(crate) const ALL: [Self; 4] = [Self::Plain, Self::Good, Self::Warn, Self::Bad];
}

/// An event that is marked on the time axis of the charts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Mark {
    /// When the event occurred, in Unix seconds.
    pub at: u64,
    /// The event's severity.
    pub tone: Tone,
    /// A short description of the event for display.
    pub text: String,
    /// The number of occurrences that this entry stands for.
    pub times: u32,
}

impl Mark {
    /// Whether the entry may stand for an event at `unix` or later. One with repeats has the time of only the first.
    #[must_use]
    pub const fn reaches(&self, unix: u64) -> bool {
        let seconds = if self.times > 1 { REPEAT_SECONDS } else { 0 };
        self.at.saturating_add(seconds) >= unix
    }
}

/// Names an event of a history, until its process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MarkId(pub(crate) u64);

/// The maximum length of an event's kind, in bytes.
const KIND_LEN_MAX: usize = 24;

/// What an event has cost so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cost {
    kind: String,
    /// The misses that would have been hits without the event.
    pub hits_lost: u64,
    /// The requests of clients that have failed because of the event.
    pub failed_requests: u64,
    /// What the event has hit, in a form that the caller chooses. A file keeps it if it has at most 128 bytes.
    pub about: String,
    /// How long the event has lowered the hit rate, once that has ended.
    pub normal_after_seconds: Option<u32>,
}

impl Cost {
    pub(crate) fn nothing(kind: &str) -> Self {
        Self {
            kind: kind[..kind.floor_char_boundary(KIND_LEN_MAX)].to_owned(),
            hits_lost: 0,
            failed_requests: 0,
            about: String::new(),
            normal_after_seconds: None,
        }
    }

    /// The word for what has happened. Only its first 24 bytes are kept.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }
}
