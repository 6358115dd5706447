//! Deprecated items of [`super`], for programs that were written for an earlier release.

use super::answers;
use crate::measure::outcome::Outcome;

/// The first sentence of the report of a run.
#[deprecated(note = "use `report::end_card`, which contains this sentence")]
#[must_use]
pub fn headline(outcome: &Outcome) -> String {
    answers::headline(outcome)
}
