//! Traces to replay, plain or compressed: ours, Twitter's and Meta's as tables of text (`columns.rs`), libCacheSim's also as binary
//! records (`binary.rs`).
//!
//! A request has a time (from the first one on), a key (any text a memcached key may be), a size, an op (one of `get set delete` and
//! their memcached relatives; a get where there is none) and a TTL in seconds (0: never).

mod archive;
mod binary;
mod columns;
mod requests;
mod table;

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use self::requests::{Disorder, Requests};
use super::keyspace::KeySpace;
use crate::text::why;

/// The packaged trace; its licence lies beside it in `loadtest/traces`.
const TWITTER_C52: &[u8] = include_bytes!("../../../traces/twitter_cluster52_1m.csv.gz");
const TWITTER_C52_NAME: &str = "twitter_cluster52_1m.csv.gz";

/// Most rows read from one file: 20 bytes each are kept in memory.
pub const ROWS_MAX: u64 = 100_000_000;

/// What a row does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    /// A look-aside read.
    Get,
    /// A write, whatever its verb was.
    Set,
    Delete,
}

/// The first line of a trace of ours.
pub const HEADER: &str = "time_s,key,size,op,ttl\n";

/// Adds a row of ours; `size` is that of key and value.
pub fn write_row(out: &mut String, at_ms: u64, key: &str, size: u64, op: Op, ttl_seconds: Option<u32>) {
    let op = match op {
        Op::Get => "get",
        Op::Set => "set",
        Op::Delete => "delete",
    };
    let ttl = ttl_seconds.map_or(String::new(), |ttl| ttl.to_string());
    let _ = writeln!(
        out,
        "{}.{:03},{key},{size},{op},{ttl}",
        at_ms / 1000,
        at_ms % 1000
    );
}

/// One request.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Row {
    /// Milliseconds from the start of the trace.
    pub at_ms: u32,
    /// Number of the key, in order of first appearance.
    pub key: u32,
    pub value_len: u32,
    pub op: Op,
    /// Seconds; `None` where the trace says nothing.
    pub ttl_seconds: Option<u32>,
}

/// A whole trace in memory.
#[derive(Debug, Clone)]
pub struct Trace {
    /// For people: the file's name.
    pub name: String,
    pub rows: Vec<Row>,
    /// The distinct keys; each with the value length of its first row.
    pub keys: KeySpace,
}

/// What is wrong with a trace: `traces/a.csv.gz:17: …`.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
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
    #[deprecated(note = "a file that cannot be opened is reported as `TraceError::File`")]
    #[error("{file}: cannot be read")]
    Open { file: String, source: io::Error },
    #[deprecated(note = "a failed read is reported as `TraceError::File` or `TraceError::Damaged`")]
    #[error("{file}:{line}: cannot be read")]
    Read {
        file: String,
        line: u64,
        source: io::Error,
    },
}

/// The same before it is known which file it is about.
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
    /// The packaged trace, at most `limit` rows of it.
    pub fn twitter_c52(limit: Option<u64>) -> Result<Self, TraceError> {
        read(TWITTER_C52_NAME, TWITTER_C52, limit)
    }

    /// From memory, called `name` in messages.
    pub fn of(name: &str, text: &[u8]) -> Result<Self, TraceError> {
        read(name, text, None)
    }

    /// The packaged trace by its name, or a file: what it is and how it is compressed is told by its first bytes.
    pub fn open(path: &Path, limit: Option<u64>) -> Result<Self, TraceError> {
        if path == Path::new("builtin:twitter-c52") {
            return Self::twitter_c52(limit);
        }
        let file = path.display().to_string();
        match File::open(path) {
            Ok(opened) => read(&file, opened, limit),
            Err(error) => Err(TraceError::File {
                why: why(&error),
                file,
            }),
        }
    }

    /// Every row `times` times, one after the other, under its key with `:0`, `:1`, … behind it: as many requests over as many keys, as
    /// popular and as far apart as they were.
    pub fn amplified(self, times: u32) -> Result<Self, TraceError> {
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
        let (mut bytes, mut ends, mut value_lens) = (Vec::new(), Vec::new(), Vec::new());
        let mut scratch = Vec::new();
        for key in 0..self.keys.len() {
            let text = self.keys.text(key, &mut scratch);
            for copy in 0..times {
                let start = bytes.len();
                bytes.extend_from_slice(text);
                bytes.extend_from_slice(format!(":{copy}").as_bytes());
                let end = u32::try_from(bytes.len())
                    .ok()
                    .filter(|_| bytes.len() - start <= 250);
                ends.push(end.ok_or_else(|| fail("its keys become too long".to_owned()))?);
                value_lens.push(self.keys.value_len(key));
            }
        }
        let copies = |row: &Row| {
            let row = *row;
            (0..times).map(move |copy| Row {
                key: row.key * times + copy,
                ..row
            })
        };
        Ok(Self {
            rows: self.rows.iter().flat_map(copies).collect(),
            keys: KeySpace::listed(bytes, ends, value_lens),
            name: self.name,
        })
    }
}

fn read(file: &str, source: impl Read, limit: Option<u64>) -> Result<Trace, TraceError> {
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
                    table::read(text, is_plain, limit, &mut requests)
                }
                None => Ok(()),
            }
        });
    let file = file.to_owned();
    match done {
        Ok(()) => {}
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
    let what = match requests.disorder() {
        None => return Ok(requests.into_trace(&file)),
        Some((Disorder::Reversed, line)) => (
            line,
            "the rows are in reverse order: this one is earlier than the one before it",
        ),
        Some((Disorder::Mixed, line)) => (
            line,
            "the rows are not in the order of their times; this one is earlier than the one before it",
        ),
    };
    Err(TraceError::Row {
        file,
        line: what.0,
        what: format!("{}. Sort them by time, the earliest first", what.1),
    })
}

/// What an operation is, by the names of memcached's commands and of Meta's.
fn operation(name: &[u8]) -> Option<Op> {
    match &name.to_ascii_lowercase()[..] {
        b"get" | b"gets" | b"gat" | b"gats" | b"mg" | b"get_lease" | b"read" | b"touch" => Some(Op::Get),
        b"set" | b"add" | b"replace" | b"cas" | b"append" | b"prepend" | b"incr" | b"decr" | b"ms"
        | b"set_lease" | b"write" | b"update" => Some(Op::Set),
        b"delete" | b"md" | b"remove" => Some(Op::Delete),
        _ => None,
    }
}

/// The beginning of a text, for messages.
fn clip(text: &str) -> String {
    text.chars().take(40).collect()
}

#[cfg(test)]
mod tests;
