//! The words for a database that got more reads than it can answer. Every report begins with them.

use service::number::{count, whole};

use crate::measure::result::{Load, RunResult};

/// `None` if the database has kept up.
pub(super) fn sentence(outcome: &RunResult) -> Option<String> {
    let database = outcome.facts.database.as_ref()?;
    let reads = whole(database.peak_reads);
    let capacity = whole(database.peak_capacity);
    let excess = match database.peak_reads > database.peak_capacity {
        true => format!("{reads} reads in one second, and its capacity is {capacity}"),
        false => format!("bursts above its capacity of {capacity} reads a second"),
    };
    match database.load {
        Load::Within => None,
        Load::Queued => Some(format!("The database fell behind: it got {excess}.")),
        Load::Overloaded => Some(format!(
            "The database was overloaded: it got {excess}. {} of its reads failed.",
            count(outcome.measured.run.totals.backend_failed)
        )),
    }
}

/// Whether reads have failed because the database could not keep up.
pub(super) fn has_failed_reads(outcome: &RunResult) -> bool {
    let database = outcome.facts.database.as_ref();
    database.is_some_and(|database| database.load == Load::Overloaded)
}
