//! Reads a trace file together with what `record` adds to it: the servers, and the result of each request.

use std::path::Path;

use super::about::About;
use super::{HEADER, Seen};
use crate::workload::trace::{Line, Trace, TraceError};

/// The most bytes of a recording's comments that are read. They describe its servers.
const COMMENT_BYTES_MAX: usize = 16 << 20;

/// A trace, which may be a recording.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) trace: Trace,
    pub(crate) about: Option<About>,
    /// One entry for each row. Empty for a trace from another program or an older release.
    pub(crate) seen: Vec<Seen>,
}

impl Recorded {
    /// Reads up to `limit` requests.
    pub(crate) fn open(file: &Path, limit: Option<u64>) -> Result<Self, TraceError> {
        let (mut comments, mut columns, mut seen) = (HEADER.to_owned(), None, Vec::new());
        let text = |field: &[u8]| String::from_utf8_lossy(field.trim_ascii()).to_lowercase();
        let mut observe = |line: Line<'_>| match line {
            Line::Heading(names) => {
                let column = |name: &str| names.iter().position(|field| text(field) == name);
                columns = column("status").map(|status| (status, column("group")));
            }
            Line::Comment(comment) if comments.len() < COMMENT_BYTES_MAX => {
                comments += &format!("{}\n", String::from_utf8_lossy(comment));
            }
            Line::Comment(_) => {}
            Line::Request(row) => seen.extend(columns.and_then(|(status, group)| {
                let group = group.map_or(Some(&b"0"[..]), |group| row.get(group))?;
                Seen::read(&format!("{},{}", text(row.get(status)?), text(group)))
            })),
        };
        let trace = Trace::open_observed(file, limit, &mut observe)?;
        let wrong = |why: String| TraceError::File {
            file: file.display().to_string(),
            why,
        };
        let about = About::read(&comments).map_err(|line| wrong(format!("line {line} is damaged")))?;
        if seen.len() != trace.rows.len() {
            // In the traces of other programs, a column `status` may mean something else.
            if matches!(columns, Some((_, Some(_)))) && (about.is_some() || !seen.is_empty()) {
                return Err(wrong("some rows have no `status` or no `group`".to_owned()));
            }
            seen.clear();
        }
        Ok(Self { trace, about, seen })
    }
}
