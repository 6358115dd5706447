//! Reads a trace that has one JSON object in each line. Its fields are the columns, and an object may lack some.

use std::io::{BufRead, Read as _};

use csv::ByteRecord;
use serde_json::{Map, Value};

use super::Problem;
use super::cells::{Cells, SAMPLE_ROWS_MAX};
use super::columns::Columns;
use super::requests::Requests;

const LINE_BYTES_MAX: u64 = 1 << 20;
/// The first lines are examined together, until they have this size.
const SAMPLE_BYTES: u64 = 1 << 20;
/// Fields with further names are ignored.
const NAMES_MAX: usize = 256;
/// Fields with longer names are ignored, because each line is searched for every name.
const NAME_BYTES_MAX: usize = 256;

/// Whether a text begins with an object, or with a list of them. A key such as `{user}:7` is neither.
pub(super) fn is_json(start: &[u8]) -> bool {
    let mut signs = start.iter().filter(|byte| !byte.is_ascii_whitespace()).peekable();
    signs.next_if_eq(&&b'[');
    signs.take(2).eq(b"{\"")
}

/// Parses the lines into `requests`, stopping at `limit` requests. Returns how the fields were read.
pub(super) fn read(
    source: impl BufRead,
    limit: u64,
    requests: &mut Requests,
) -> Result<Option<String>, Problem> {
    let mut lines = Lines {
        source,
        line: 0,
        read_bytes: 0,
        names: Vec::new(),
    };
    let mut numbers = Vec::new();
    let mut sample = Vec::new();
    while sample.len() < SAMPLE_ROWS_MAX
        && lines.read_bytes < SAMPLE_BYTES
        && let Some(row) = lines.next_row()?
    {
        numbers.push(lines.line);
        sample.push(row);
    }
    let columns = lines.columns().map_err(Problem::File)?;
    let mut cells = Cells::new(columns, b',', &sample);
    let mut named = lines.names.len();
    let mut sample = numbers.into_iter().zip(sample);
    while requests.len() < limit {
        let (line, mut row) = match sample.next() {
            Some(sampled) => sampled,
            None => match lines.next_row()? {
                Some(row) => (lines.line, row),
                None => break,
            },
        };
        let at = |what| Problem::Row { line, what };
        if lines.names.len() > named {
            named = lines.names.len();
            cells.go_on_with(lines.columns().map_err(at)?);
        }
        row.extend(std::iter::repeat_n("", named - row.len()));
        cells.push(&row, requests, limit).map_err(at)?;
    }
    cells.finish(requests)
}

struct Lines<R> {
    source: R,
    /// The number of the last line, counted from 1.
    line: u64,
    read_bytes: u64,
    /// The names of all fields so far. A row has its cells in this order.
    names: Vec<String>,
}

impl<R: BufRead> Lines<R> {
    fn columns(&self) -> Result<Columns, String> {
        Columns::from_heading(&Vec::from_iter(self.names.iter().map(String::as_str)))
    }

    fn next_row(&mut self) -> Result<Option<ByteRecord>, Problem> {
        let Some(object) = self.next_object()? else {
            return Ok(None);
        };
        for name in object.keys() {
            if self.names.len() < NAMES_MAX && name.len() <= NAME_BYTES_MAX && !self.names.contains(name) {
                self.names.push(name.clone());
            }
        }
        let mut row = ByteRecord::new();
        for name in &self.names {
            match object.get(name) {
                None | Some(Value::Null) => row.push_field(b""),
                Some(Value::String(text)) => row.push_field(text.as_bytes()),
                Some(other) => row.push_field(other.to_string().as_bytes()),
            }
        }
        Ok(Some(row))
    }

    fn next_object(&mut self) -> Result<Option<Map<String, Value>>, Problem> {
        let mut text = Vec::new();
        while text.trim_ascii().is_empty() {
            text.clear();
            let len_bytes = self
                .source
                .by_ref()
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut text)?;
            if len_bytes == 0 {
                return Ok(None);
            }
            self.line += 1;
            self.read_bytes += len_bytes as u64;
        }
        serde_json::from_slice(&text).map(Some).map_err(|error| Problem::Row {
            line: self.line,
            what: format!(
                "expected one JSON object of up to 1 MiB in each line, but this one is wrong at column {}. `jq -c '.[]'` converts a list",
                error.column()
            ),
        })
    }
}
