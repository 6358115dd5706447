//! Amounts of misses by reason.

use std::collections::HashMap;
use std::ops::{AddAssign, Index, IndexMut};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::reason::Reason;

/// A number or a rate of misses for each reason. In JSON, it is an object with the reasons' names.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ByReason([f64; Reason::COUNT]);

impl ByReason {
    /// Calls `amount` for each reason.
    pub fn from_fn(amount: impl FnMut(Reason) -> f64) -> Self {
        Self(Reason::ALL.map(amount))
    }

    /// Each reason with its amount.
    pub fn iter(&self) -> impl Iterator<Item = (Reason, f64)> + use<> {
        Reason::ALL.into_iter().zip(self.0)
    }

    /// The sum of all amounts.
    #[must_use]
    pub fn total(&self) -> f64 {
        self.0.iter().sum()
    }

    /// Each amount multiplied by `factor`.
    #[must_use]
    pub fn times(&self, factor: f64) -> Self {
        Self(self.0.map(|amount| amount * factor))
    }

    /// The reason with the most misses, and its share from 0 to 1. `None` without misses.
    #[must_use]
    pub fn main(&self) -> Option<(Reason, f64)> {
        let (reason, most) = self.iter().max_by(|one, other| one.1.total_cmp(&other.1))?;
        (most > 0.0).then(|| (reason, most / self.total()))
    }
}

impl Index<Reason> for ByReason {
    type Output = f64;

    fn index(&self, reason: Reason) -> &f64 {
        &self.0[reason as usize]
    }
}

impl IndexMut<Reason> for ByReason {
    fn index_mut(&mut self, reason: Reason) -> &mut f64 {
        &mut self.0[reason as usize]
    }
}

impl AddAssign for ByReason {
    fn add_assign(&mut self, other: Self) {
        other.iter().for_each(|(reason, amount)| self[reason] += amount);
    }
}

impl Serialize for ByReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for ByReason {
    /// The reasons of a later release count as unknown.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut read = Self::default();
        for (name, amount) in HashMap::<String, f64>::deserialize(deserializer)? {
            let reason = Reason::ALL.into_iter().find(|reason| reason.name() == name);
            read[reason.unwrap_or(Reason::Unknown)] += amount;
        }
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{ByReason, Reason};

    #[test]
    fn amounts_survive_json_and_those_of_new_reasons_stay_in_the_sum() {
        let read: ByReason = from_value(json!({"node_cold": 3, "unknown": 1, "new": 2})).unwrap();
        assert_eq!((read[Reason::NodeCold], read[Reason::Unknown]), (3.0, 3.0));
        assert_eq!(from_value::<ByReason>(json!(read)).unwrap(), read);
    }
}
