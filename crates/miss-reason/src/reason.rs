//! The reasons for a miss, and the choice among several.

use serde::{Deserialize, Serialize};

/// Why a read missed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The key was not stored, as far back as the evidence reaches.
    Compulsory,
    /// The item's time to live has ended.
    Expired,
    /// The item's server needed the memory.
    Evicted,
    /// The item was deleted: by its key, by prefix, by a flush or for a changed row.
    Invalidated,
    /// The item's server has lost it in a restart, or was emptied.
    NodeCold,
    /// The key has moved to another server without its value.
    Remapped,
    /// The key's server did not answer in time, or may not be read.
    Unavailable,
    /// There is no evidence for another reason.
    #[serde(other)]
    Unknown,
}

impl Reason {
    /// The number of reasons.
    pub const COUNT: usize = 8;

    /// All reasons. Files of chart history store them in this order.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Compulsory,
        Self::Expired,
        Self::Evicted,
        Self::Invalidated,
        Self::NodeCold,
        Self::Remapped,
        Self::Unavailable,
        Self::Unknown,
    ];

    /// The name in metrics and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Compulsory => "compulsory",
            Self::Expired => "expired",
            Self::Evicted => "evicted",
            Self::Invalidated => "invalidated",
            Self::NodeCold => "node_cold",
            Self::Remapped => "remapped",
            Self::Unavailable => "unavailable",
            Self::Unknown => "unknown",
        }
    }

    /// A few plain words, for a legend or a table.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Compulsory => "not stored yet",
            Self::Expired => "expired",
            Self::Evicted => "evicted for memory",
            Self::Invalidated => "deleted or flushed",
            Self::NodeCold => "lost in a restart",
            Self::Remapped => "moved cold",
            Self::Unavailable => "server unavailable",
            Self::Unknown => "unknown",
        }
    }
}

/// The reasons for which there is evidence in one miss.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Evidence(u8);

impl Evidence {
    /// No evidence for any reason.
    pub const NONE: Self = Self(0);

    /// Adds `reason` if it `holds`.
    #[must_use]
    pub const fn with(self, reason: Reason, holds: bool) -> Self {
        Self(self.0 | (holds as u8) << reason as u8)
    }

    /// Whether there is evidence for `reason`.
    #[must_use]
    pub const fn has(self, reason: Reason) -> bool {
        self.0 & 1 << reason as u8 != 0
    }
}

/// A server that does not answer hides all else. Then come the reasons that would have caused the miss on a perfect
/// cluster, so that a fault is blamed only for the hits that it has cost.
const PRECEDENCE: [Reason; 7] = [
    Reason::Unavailable,
    Reason::Compulsory,
    Reason::Invalidated,
    Reason::Expired,
    Reason::Remapped,
    Reason::NodeCold,
    Reason::Evicted,
];

/// Chooses the reason of a miss. Of several, the first in this order counts: unavailable, compulsory, invalidated,
/// expired, remapped, node cold, evicted.
#[must_use]
pub fn classify(evidence: Evidence) -> Reason {
    let first = PRECEDENCE.into_iter().find(|reason| evidence.has(*reason));
    first.unwrap_or(Reason::Unknown)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{Evidence, PRECEDENCE, Reason, classify};

    #[test]
    fn each_reason_wins_over_the_later_ones_and_none_is_guessed() {
        let mut evidence = Evidence::NONE.with(Reason::Evicted, false);
        assert_eq!(classify(evidence), Reason::Unknown);
        for reason in PRECEDENCE.into_iter().rev() {
            evidence = evidence.with(reason, true);
            assert_eq!(classify(evidence), reason);
        }
    }

    #[test]
    fn json_has_the_names_of_the_metrics_and_a_new_name_reads_as_unknown() {
        for (place, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!((json!(reason), reason as usize), (json!(reason.name()), place));
        }
        assert_eq!(from_value::<Reason>(json!("new")).unwrap(), Reason::Unknown);
    }
}
