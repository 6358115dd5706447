//! `loadtest report`: regenerates a run's report from its `run.json`. It does not need the cluster.

use std::path::PathBuf;

use super::output::{self, Content};
use super::refuse;
use crate::exit::Exit;
use crate::report::{card, page, read, write};

/// The arguments of `loadtest report`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ReportArgs {
    /// Directory of the run, or its run.json
    #[arg(value_name = "RUN")]
    pub run: PathBuf,
    /// File for the report. Example: --out page.html [default: report.html in the run's directory]
    #[arg(short, long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// Regenerates the HTML report and prints the run's summary. Exits with 0 if that worked, whatever the run's
/// verdict was.
#[must_use]
pub(crate) fn main(args: &ReportArgs) -> Exit {
    let outcome = match read(&args.run) {
        Ok(outcome) => outcome,
        Err(error) => return refuse(&error, Exit::BadInput),
    };
    let directory = if args.run.is_dir() {
        args.run.clone()
    } else {
        args.run.with_file_name("")
    };
    let path = args.out.clone().unwrap_or_else(|| directory.join("report.html"));
    if let Err(exit) = output::check("--out", &path, Content::Page, &[&args.run]) {
        return exit;
    }
    match write(&path, &page::report(&outcome)) {
        Ok(()) => super::print(&format!("{}report: {}\n", card::text(&outcome), path.display())),
        Err(error) => refuse(&error, Exit::RunError),
    }
}
