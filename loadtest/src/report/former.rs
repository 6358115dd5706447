//! Items of [`super`] that take an [`Outcome`], for programs that were written for an earlier release.

use super::answers;
use super::card;
use crate::former::sentences;
use crate::measure::outcome::Outcome;

/// The first sentence of the report of a run.
#[deprecated(note = "use `report::end_card`, which contains this sentence")]
#[must_use]
pub fn headline(outcome: &Outcome) -> String {
    answers::headline(&sentences::read(outcome))
}

/// Formats the terminal summary of a run, without the line with the HTML report's path.
#[must_use]
pub fn end_card(outcome: &Outcome) -> String {
    card::text(&sentences::read(outcome))
}

/// The chart for a terminal, under its former name.
#[doc(hidden)]
pub mod kept {
    use super::{Outcome, sentences};
    use crate::report::terminal_chart::chart;
    pub use crate::report::terminal_chart::{lost, points};

    /// Draws the hit rate chart in 80 columns, with `usual` as a thin line and `ours` as a thick one.
    #[must_use]
    pub fn text(usual: (&str, &Outcome), ours: (&str, &Outcome)) -> String {
        chart(
            &[(usual.0, &sentences::read(usual.1))],
            (ours.0, &sentences::read(ours.1)),
        )
    }
}
