//! The report of a run: text for the terminal, a page, `run.json`, and files for a CI job. All are made from an `Outcome` alone.

mod advice;
mod answers;
mod artefacts;
pub(crate) mod calculated;
mod card;
pub(crate) mod change;
mod ci;
pub(crate) mod cold_warm;
pub mod compare;
mod expectations;
mod former;
mod notes;
pub mod page;
mod spans;
pub mod table;
pub(crate) mod terminal_chart;
mod tiles;
mod verdict;

pub use self::artefacts::{ArtefactError, Artefacts, read, write};
pub use self::card::text as end_card;
#[expect(deprecated, reason = "keeps the former path")]
pub use self::former::headline;
pub use self::verdict::Verdict;

/// The chart for a terminal, under its name of earlier releases.
#[doc(hidden)]
pub mod kept {
    pub use super::terminal_chart::{lost, points, text};
}
