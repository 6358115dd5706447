//! The report of a run: text for the terminal, a page, `run.json`, and files for a CI job. All are made from an `Outcome` alone.

mod advice;
mod answers;
mod artefacts;
mod card;
mod ci;
pub(crate) mod cold_warm;
pub mod compare;
mod costs;
mod expectations;
mod former;
pub mod kept;
mod large;
mod notes;
pub(crate) mod outlook;
pub mod page;
mod spans;
pub mod table;
mod verdict;

pub use self::artefacts::{ArtefactError, Artefacts, read, write};
pub use self::card::text as end_card;
#[expect(deprecated, reason = "keeps the former path")]
pub use self::former::headline;
pub use self::verdict::Verdict;
