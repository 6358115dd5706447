//! What a recording says of a get.

/// Who decides whether a get of a replay misses, and whether the client then stores the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Fate {
    /// The servers decide, and a miss is filled.
    #[default]
    Open,
    /// The servers decide, but the recorded clients would not fill a miss.
    Unfilled,
    /// The get misses, whatever the servers hold.
    Missed,
    MissedAndFilled,
}

impl Fate {
    pub(super) fn is_miss(self) -> bool {
        matches!(self, Self::Missed | Self::MissedAndFilled)
    }

    pub(super) fn stays_unfilled(self) -> bool {
        matches!(self, Self::Unfilled | Self::Missed)
    }
}
