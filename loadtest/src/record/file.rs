//! Reads a trace file together with what `record` adds to it: the servers, and the result of each request.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use super::about::About;
use super::replicas::{Layout, Replicas};
use super::{Found, HEADER, Seen};
use crate::workload::trace::{Line, Op, Trace, TraceError};

/// The most bytes of a recording's comments that are read. They describe its servers.
const COMMENT_BYTES_MAX: usize = 16 << 20;
/// A set fills a miss if it follows within this time. Published traces count whole seconds.
const FILL_MS_MAX: u32 = 2_000;

/// A trace, which may be a recording.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) trace: Trace,
    pub(crate) about: Option<About>,
    pub(crate) replicas: Replicas,
    pub(crate) layout: Layout,
    /// One entry for each row. Empty for a trace that does not say which gets missed.
    pub(crate) seen: Vec<Seen>,
    /// Whether the trace marks its misses with a size of 0. It does not say why they missed, so they stay misses.
    pub(crate) keeps_misses: bool,
}

/// The result of each request of a trace that marks its misses. A miss was filled if the next request of its key is
/// a hit, or a set that follows at once.
fn seen_of(trace: &Trace, missed: &[bool]) -> Vec<Seen> {
    // For each key: the earliest time of a miss that its next request shows to be filled.
    let mut filled_from_ms = vec![None; trace.keys.len() as usize];
    let rows = trace.rows.iter().zip(missed).rev();
    let seen = rows.map(|(row, is_miss)| {
        let from_ms = &mut filled_from_ms[row.key as usize];
        let found;
        (found, *from_ms) = match (row.op, is_miss) {
            (Op::Get, false) => (Found::Hit, Some(0)),
            (Op::Get, true) if from_ms.is_some_and(|from_ms| row.at_ms >= from_ms) => (Found::Filled, None),
            (Op::Set, _) => (Found::Miss, Some(row.at_ms.saturating_sub(FILL_MS_MAX))),
            (Op::Get | Op::Delete, _) => (Found::Miss, None),
        };
        Seen { found, group: 0 }
    });
    let mut seen = Vec::from_iter(seen);
    seen.reverse();
    seen
}

/// Whether a sample has no more keys than it can have by chance. The servers had at most one key for each get.
fn fits_its_share(trace: &Trace, about: &About) -> bool {
    let mut is_read = vec![false; trace.keys.len() as usize];
    trace
        .rows
        .iter()
        .for_each(|row| is_read[row.key as usize] |= row.op == Op::Get);
    let expected = about.keep * about.sum(|server| server.gets + server.hidden_deletes);
    about.keep >= 1.0 || is_read.iter().filter(|is_read| **is_read).count() as f64 <= 10.0 * expected + 100.0
}

/// Prints a line unless it was also the last one, because a command reads its trace once for each run.
fn print_once(line: String) {
    static LAST: Mutex<String> = Mutex::new(String::new());
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if *last != line {
        eprintln!("{line}");
        *last = line;
    }
}

impl Recorded {
    /// Reads up to `limit` requests.
    pub(crate) fn open(file: &Path, limit: Option<u64>) -> Result<Self, TraceError> {
        let mut comments = HEADER.to_owned();
        let mut columns = None;
        let mut seen = Vec::new();
        let text = |field: &[u8]| String::from_utf8_lossy(field.trim_ascii()).to_lowercase();
        let mut is_own_format = false;
        let mut observe = |line: Line<'_>| match line {
            Line::Heading(names) => {
                let column = |name: &str| names.iter().position(|field| text(field) == name);
                columns = column("status").map(|status| (status, column("group")));
                is_own_format = names
                    .iter()
                    .all(|name| HEADER.trim_end().split(',').any(|own| own == text(name)));
            }
            Line::Comment(comment) if comments.len() < COMMENT_BYTES_MAX => {
                comments += &format!("{}\n", String::from_utf8_lossy(comment));
            }
            Line::Comment(_) => {}
            Line::Request(row) => seen.extend(columns.and_then(|(status, group)| {
                let group = group.map_or(Some(&b"0"[..]), |group| row.get(group))?;
                Seen::read(&format!("{},{}", text(row.get(status)?), text(group)))
            })),
            Line::Columns(_) if is_own_format => {}
            Line::Columns(columns) => print_once(format!("{}: {columns}", file.display())),
            Line::Sorted(order) if order.len() == seen.len() => {
                seen = order.iter().map(|position| seen[*position as usize]).collect();
            }
            Line::Sorted(_) => {}
        };
        let (trace, missed) = Trace::open_observed(file, limit, &mut observe)?;
        let wrong = |why: String| TraceError::File {
            file: file.display().to_string(),
            why,
        };
        let about = About::read(&comments).map_err(|line| wrong(format!("line {line} is damaged")))?;
        if let Some(about) = about.as_ref().filter(|about| !fits_its_share(&trace, about)) {
            return Err(wrong(format!(
                "line 2 says keep={}, but the file has far more than that share of the servers' keys",
                about.keep
            )));
        }
        if seen.len() != trace.rows.len() {
            // In the traces of other programs, a column `status` may mean something else.
            if matches!(columns, Some((_, Some(_)))) && (about.is_some() || !seen.is_empty()) {
                return Err(wrong("some rows have no `status` or no `group`".to_owned()));
            }
            seen.clear();
        }
        let keeps_misses = seen.is_empty() && !missed.is_empty();
        if keeps_misses {
            seen = seen_of(&trace, &missed);
        }
        let replicas = Replicas::read(&comments).ok_or_else(|| wrong("line 2 is damaged".to_owned()))?;
        Ok(Self {
            trace,
            about,
            replicas,
            layout: Layout::read(&comments),
            seen,
            keeps_misses,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{About, Found, HEADER, Recorded};
    use crate::record::about::Server;

    #[test]
    fn each_request_keeps_its_result_when_the_rows_are_sorted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{HEADER}2,a,50,get,,hit,0\n1,b,50,get,,miss,0\n")).unwrap();
        let seen = Recorded::open(file.path(), None).unwrap().seen;
        assert!(seen.iter().map(|seen| seen.found).eq([Found::Miss, Found::Hit]));
    }

    #[test]
    fn a_share_of_the_keys_that_the_rows_contradict_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let rows: String = (0..1_000)
            .map(|key| format!("0.000,key{key},50,get,,hit,0\n"))
            .collect();
        for (keep, is_possible) in [(1.0, true), (0.1, true), (0.000_000_1, false)] {
            let server = Server {
                is_recorded: true,
                memory: 1e6,
                gets: 10_000.0,
                ..Server::default()
            };
            let about = About {
                servers: vec![server],
                hash: None,
                keep,
            };
            std::fs::write(&file, about.added_to(&format!("{HEADER}{rows}"))).unwrap();
            assert_eq!(Recorded::open(file.path(), None).is_ok(), is_possible, "{keep}");
        }
    }
}
