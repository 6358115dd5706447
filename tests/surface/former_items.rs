//! The deprecated items of releases before the saved one still work.

use std::{error::Error as _, io, process::ExitCode, time::Duration};

use cache_node::config::{Invocation, KeyFormat, parse_bytes, parse_duration};
use cluster::HashKind;
use loadtest::command::explain::{self, ExplainArgs};
use loadtest::measure::outcome::Outcome;
use loadtest::report::{headline, page, table};
use loadtest::workload::trace::TraceError;
use mapped::MappedFile;

#[test]
fn the_former_page_shows_the_headline_and_every_run() {
    let outcome = Outcome::default();
    let runs = ["first-run", "second-run"].map(|name| page::Run::new(name, &outcome));
    let html = page::of_runs(&runs, None);
    for text in ["first-run", "second-run", &headline(&outcome)] {
        assert!(!text.is_empty() && html.contains(text), "{text}");
    }
    let table = page::Table::from(table::Table {
        columns: vec!["run".to_owned()],
        rows: Vec::new(),
    });
    assert_eq!(table.columns, ["run"]);
}

#[test]
fn explain_reads_its_former_field() {
    let explain = |metric: &str| {
        ExitCode::from(explain::main(&ExplainArgs {
            metric: Some(metric.to_owned()),
            ..ExplainArgs::default()
        }))
    };
    assert_eq!(explain("hit_rate.min"), ExitCode::SUCCESS);
    assert_ne!(explain("no_such_metric"), ExitCode::SUCCESS);
}

#[test]
fn the_former_trace_errors_name_their_file_and_cause() {
    let (file, source) = (|| "a.csv".to_owned(), || io::Error::other("cause"));
    let open = TraceError::Open {
        file: file(),
        source: source(),
    };
    let read = TraceError::Read {
        file: file(),
        line: 1,
        source: source(),
    };
    for error in [open, read] {
        assert!(error.to_string().contains("a.csv") && error.source().is_some());
    }
}

#[test]
fn the_former_items_of_the_configuration_work() {
    let _ = (Invocation::Checked, KeyFormat::Pem, KeyFormat::Der);
    assert_eq!(parse_bytes("2KiB", false), Ok(2048));
    assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
    assert!(HashKind::NAMES.iter().copied().eq(HashKind::names()));
}

#[test]
fn a_mapped_file_is_created_and_opened_by_its_path() -> io::Result<()> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("memory");
    MappedFile::create(&path)?.finish(8)?;
    assert_eq!(MappedFile::open(&path)?.len_bytes()?, 8);
    assert_eq!(MappedFile::create(&path)?.len_bytes()?, 0);
    Ok(())
}
