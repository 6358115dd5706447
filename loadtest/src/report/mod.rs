//! The report of a run: text for the terminal, a page, `run.json`, and files for a CI job. All are made from its result alone.

mod advice;
mod answers;
mod artefacts;
pub(crate) mod card;
pub(crate) mod change;
mod ci;
pub(crate) mod cold_warm;
pub(crate) mod compare;
mod expectations;
mod notes;
mod overload;
pub(crate) mod page;
mod schema_1;
mod sentences;
mod spans;
pub(crate) mod survival;
pub(crate) mod table;
pub(crate) mod terminal_chart;
mod tiles;
mod verdict;
mod workloads;

pub(crate) use self::artefacts::read;
pub(crate) use self::artefacts::{ArtefactError, Artefacts, write};
pub(crate) use self::verdict::Verdict;
