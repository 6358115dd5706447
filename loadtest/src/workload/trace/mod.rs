//! Reads traces to replay, plain or compressed. Text tables in our, Twitter's, Meta's and libCacheSim's
//! formats are handled by `table.rs`, JSON Lines by `json_lines.rs`, and libCacheSim's binary formats by `binary.rs`.
//!
//! Each request has a time (relative to the first request), a valid memcached key, a size, an operation and a
//! TTL in seconds (0 means no expiry). The operation is `get`, `set`, `delete` or a related memcached
//! command, and defaults to `get`.

mod archive;
mod binary;
mod cells;
mod columns;
mod date;
mod json_lines;
mod pipe;
mod requests;
mod rounds;
mod table;
mod units;

use std::borrow::Cow;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use self::requests::Requests;
use super::keyspace::KeySpace;
use crate::text::why;

/// The Twitter trace that is built into the program. Its licence is next to it in `loadtest/traces`.
const TWITTER_C52: &[u8] = include_bytes!("../../../traces/twitter_cluster52_1m.csv.gz");
const TWITTER_C52_NAME: &str = "twitter_cluster52_1m.csv.gz";

/// Maximum number of rows read from a trace file. Each takes 20 bytes of memory.
pub(crate) const ROWS_MAX: u64 = 100_000_000;

/// The largest value that any memcached stores. A text trace with a larger size is refused.
const VALUE_LEN_MAX: u32 = 1 << 30;

/// The operation of a trace row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    /// A look-aside read.
    Get,
    /// Any storage command, such as `set`, `add` or `incr`.
    Set,
    Delete,
}

/// The header line of our own CSV trace format.
pub(crate) const HEADER: &str = "time_s,key,size,op,ttl\n";

/// Appends a row in our own CSV trace format. `size` covers both key and value.
pub(crate) fn write_row(
    out: &mut String,
    at_ms: u64,
    key: &str,
    size: u64,
    op: Op,
    ttl_seconds: Option<u32>,
) {
    let op = match op {
        Op::Get => "get",
        Op::Set => "set",
        Op::Delete => "delete",
    };
    let ttl = ttl_seconds.map_or(String::new(), |ttl| ttl.to_string());
    let key: Cow<'_, str> = match key.contains([',', '"']) {
        true => format!("\"{}\"", key.replace('"', "\"\"")).into(),
        false => key.into(),
    };
    let _ = writeln!(
        out,
        "{}.{:03},{key},{size},{op},{ttl}",
        at_ms / 1000,
        at_ms % 1000
    );
}

/// One request of a trace, with its time, key, value length, operation and TTL.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Row {
    /// Milliseconds from the start of the trace.
    pub at_ms: u32,
    /// The key's number. Keys are numbered in order of first appearance.
    pub key: u32,
    pub value_len: u32,
    pub op: Op,
    /// The TTL in seconds, or `None` if the trace does not give one.
    pub ttl_seconds: Option<u32>,
}

/// A line of a text trace, for readers that know more columns than a replay needs.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Line<'a> {
    Heading(&'a csv::ByteRecord),
    Comment(&'a [u8]),
    Request(&'a csv::ByteRecord),
    /// After the last line: which column was taken for what, as sentences for the user.
    Columns(&'a str),
    /// After the last line: the requests were sorted by time, and these are their positions in the file.
    Sorted(&'a [u32]),
}

/// A whole trace in memory.
#[derive(Debug, Clone)]
pub(crate) struct Trace {
    /// The trace's file name, for display.
    pub name: String,
    pub rows: Vec<Row>,
    /// The distinct keys; each with the value length of its first row.
    pub keys: KeySpace,
}

/// For each row of a trace, whether it is a get that missed. It is empty unless the trace marks its misses with a value
/// size of 0, as those of Twitter and Meta do.
pub(crate) type Missed = Vec<bool>;

/// An error in reading a trace. Its message names the file and, where known, the line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TraceError {
    #[error("{file}: {why}")]
    File { file: String, why: String },
    #[error(
        "{file}: the archive is damaged or incomplete after {rows} rows ({why}); copy or download it again"
    )]
    Damaged { file: String, rows: u64, why: String },
    #[error("{file}:{line}: {what}")]
    Row { file: String, line: u64, what: String },
    #[error("{file}: no rows")]
    Empty { file: String },
}

/// A `TraceError` without the file name.
#[derive(Debug)]
enum Problem {
    Io(io::Error),
    File(String),
    Row { line: u64, what: String },
    Empty,
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<csv::Error> for Problem {
    fn from(error: csv::Error) -> Self {
        match error.into_kind() {
            csv::ErrorKind::Io(error) => Self::Io(error),
            other => Self::File(format!("{other:?}")),
        }
    }
}

impl Trace {
    /// Loads the built-in Twitter trace, up to `limit` rows.
    pub(crate) fn twitter_c52(limit: Option<u64>) -> Result<Self, TraceError> {
        read(TWITTER_C52_NAME, TWITTER_C52, limit)
    }

    /// Parses a trace from memory. Error messages call it `name`.
    pub(crate) fn of(name: &str, text: &[u8]) -> Result<Self, TraceError> {
        read(name, text, None)
    }

    #[cfg(test)]
    pub(crate) fn open(path: &Path, limit: Option<u64>) -> Result<Self, TraceError> {
        Self::open_observed(path, limit, &mut |_| {}).map(|(trace, _)| trace)
    }

    /// Loads a trace file, or the built-in trace by its name. The format and compression are detected from
    /// the first bytes. Also returns the misses, and shows each line of a text file to `observe`.
    pub(crate) fn open_observed(
        path: &Path,
        limit: Option<u64>,
        observe: &mut dyn FnMut(Line<'_>),
    ) -> Result<(Self, Missed), TraceError> {
        if path == Path::new("builtin:twitter-c52") {
            return Ok((Self::twitter_c52(limit)?, Missed::new()));
        }
        let file = path.display().to_string();
        let opened: io::Result<Box<dyn Read>> = match pipe::is_pipe(path) {
            true => pipe::open(path).map(|pipe| Box::new(pipe) as _),
            false => File::open(path).map(|file| Box::new(file) as _),
        };
        match opened {
            Ok(opened) => read_observed(&file, opened, limit, observe),
            Err(error) => Err(TraceError::File {
                why: why(&error),
                file,
            }),
        }
    }

    /// Repeats every row `times` times, with the key suffixes `:0`, `:1`, …. This multiplies requests and
    /// keys but preserves popularity and timing.
    pub(crate) fn amplified(self, times: u32) -> Result<Self, TraceError> {
        if times <= 1 {
            return Ok(self);
        }
        let fail = |why: String| TraceError::File {
            file: self.name.clone(),
            why: format!("cannot be amplified: {why}"),
        };
        let rows = self.rows.len() as u64 * u64::from(times);
        if rows > ROWS_MAX {
            return Err(fail(format!("{rows} rows, more than {ROWS_MAX}")));
        }
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        let mut value_lens = Vec::new();
        let mut scratch = Vec::new();
        for key in 0..self.keys.len() {
            let text = self.keys.text(key, &mut scratch);
            for copy in 0..times {
                let start = bytes.len();
                bytes.extend_from_slice(text);
                bytes.extend_from_slice(format!(":{copy}").as_bytes());
                let end = if bytes.len() - start <= 250 {
                    u32::try_from(bytes.len()).ok()
                } else {
                    None
                };
                ends.push(end.ok_or_else(|| fail("its keys become too long".to_owned()))?);
                value_lens.push(self.keys.value_len(key));
            }
        }
        let replicas = |row: &Row| {
            let row = *row;
            (0..times).map(move |copy| Row {
                key: row.key * times + copy,
                ..row
            })
        };
        Ok(Self {
            rows: self.rows.iter().flat_map(replicas).collect(),
            keys: KeySpace::listed(bytes, ends, value_lens),
            name: self.name,
        })
    }
}

fn read(file: &str, source: impl Read, limit: Option<u64>) -> Result<Trace, TraceError> {
    read_observed(file, source, limit, &mut |_| {}).map(|(trace, _)| trace)
}

fn read_observed(
    file: &str,
    source: impl Read,
    limit: Option<u64>,
    observe: &mut dyn FnMut(Line<'_>),
) -> Result<(Trace, Missed), TraceError> {
    let limit = limit.unwrap_or(ROWS_MAX).min(ROWS_MAX);
    let mut requests = Requests::default();
    let mut is_packed = false;
    let done = archive::unpacked(source)
        .map_err(Problem::Io)
        .and_then(|(source, packed)| {
            is_packed = packed;
            match binary::read(file, source, limit, &mut requests)? {
                Some(text) => {
                    let is_plain = Path::new(file.trim_end_matches(".gz").trim_end_matches(".zst"))
                        .extension()
                        .is_some_and(|extension| extension.eq_ignore_ascii_case("txt"));
                    // The name of a pipe says nothing.
                    let is_plain = is_plain || pipe::is_pipe(Path::new(file));
                    table::read(text, is_plain, limit, &mut requests, observe)
                }
                None => Ok(None),
            }
        });
    let file = file.to_owned();
    match done {
        Ok(Some(columns)) => observe(Line::Columns(&columns)),
        Ok(None) => {}
        Err(Problem::Row { line, what }) => return Err(TraceError::Row { file, line, what }),
        Err(Problem::File(why)) => return Err(TraceError::File { file, why }),
        Err(Problem::Empty) => return Err(TraceError::Empty { file }),
        Err(Problem::Io(error)) => {
            let is_packed = is_packed || error.kind() == io::ErrorKind::InvalidData;
            let is_known = matches!(
                error.kind(),
                io::ErrorKind::Unsupported | io::ErrorKind::FileTooLarge
            );
            return Err(if is_packed && !is_known {
                let why = why(&error);
                TraceError::Damaged {
                    file,
                    rows: requests.len(),
                    why,
                }
            } else {
                TraceError::File {
                    file,
                    why: why(&error),
                }
            });
        }
    }
    if requests.len() == 0 {
        return Err(TraceError::Empty { file });
    }
    if let Some(order) = requests.sort() {
        observe(Line::Sorted(&order));
    }
    Ok(requests.into_trace(&file))
}

/// Maps a command name of memcached or of Meta's traces to a get, set or delete.
fn operation(name: &[u8]) -> Option<Op> {
    match &name.to_ascii_lowercase()[..] {
        b"get" | b"gets" | b"gat" | b"gats" | b"mg" | b"get_lease" | b"read" | b"touch" => Some(Op::Get),
        b"set" | b"add" | b"replace" | b"cas" | b"append" | b"prepend" | b"incr" | b"decr" | b"ms"
        | b"set_lease" | b"write" | b"update" => Some(Op::Set),
        b"delete" | b"del" | b"md" | b"remove" => Some(Op::Delete),
        _ => None,
    }
}

/// Truncates text to 40 characters for an error message.
fn clip(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
mod tests;
