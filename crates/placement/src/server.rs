//! The properties of a server that affect key placement: its name and weight.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A weight outside `0..=1_000_000`, or not a number.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("weight {given} is not a number from 0 to 1000000")]
pub struct WeightError {
    /// The invalid weight.
    pub given: f64,
}

/// A server's relative share of the keys. The default is 1. A server with weight 0 owns no keys.
///
/// The weight must be an integer for schemes that count points (ketama, twemproxy) and a probability for
/// `WeightedCh3`. Rendezvous accepts any positive number.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Weight(f64);

impl Weight {
    /// The default weight.
    pub const ONE: Self = Self(1.0);
    /// The maximum weight. It is large enough for memory sizes in MiB, and small enough that a server's point
    /// count fits in 32 bits.
    pub const MAX: Self = Self(1_000_000.0);

    /// A weight from 0 to [`Weight::MAX`].
    pub fn new(weight: f64) -> Result<Self, WeightError> {
        if (0.0..=Self::MAX.0).contains(&weight) {
            // Adding +0.0 turns -0.0 into 0.0, so that equal weights have equal bits (the checksum reads bits).
            Ok(Self(weight + 0.0))
        } else {
            Err(WeightError { given: weight })
        }
    }

    /// The weight as a float.
    pub const fn get(self) -> f64 {
        self.0
    }

    /// The weight as an integer, or `None` if it has a fractional part.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a weight is from 0 to a million"
    )]
    pub fn whole(self) -> Option<u32> {
        (self.0.fract() == 0.0).then_some(self.0 as u32)
    }
}

impl Default for Weight {
    fn default() -> Self {
        Self::ONE
    }
}

impl TryFrom<f64> for Weight {
    type Error = WeightError;

    fn try_from(weight: f64) -> Result<Self, WeightError> {
        Self::new(weight)
    }
}

impl TryFrom<u32> for Weight {
    type Error = WeightError;

    fn try_from(weight: u32) -> Result<Self, WeightError> {
        Self::new(f64::from(weight))
    }
}

impl From<Weight> for f64 {
    fn from(weight: Weight) -> Self {
        weight.0
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A server for key placement. It is identified by its name: keys follow the name, not the address or the
/// position.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Server {
    /// The server's name, unique in its topology. For a server configured as plain `HOST:PORT`, that text is
    /// the name.
    pub name: String,
    /// The server's share of the keys, relative to the other servers.
    #[serde(default)]
    pub weight: Weight,
}

impl Server {
    /// A server of weight 1.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            weight: Weight::ONE,
        }
    }

    /// A server of the given weight.
    pub fn weighted(name: impl Into<String>, weight: Weight) -> Self {
        Self {
            name: name.into(),
            weight,
        }
    }
}
