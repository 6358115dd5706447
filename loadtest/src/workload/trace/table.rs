//! Parses text traces: CSV as programs, spreadsheets and people write it. Detects the header row and the field
//! separator.

use std::cell::Cell;
use std::io::{self, BufRead, Read};
use std::rc::Rc;

use csv::{ByteRecord, Reader, ReaderBuilder};

use super::cells::{Cells, SAMPLE_ROWS_MAX};
use super::columns::{Column, Columns};
use super::requests::Requests;
use super::{Line, Problem, date, json_lines};
use crate::text::{peek, utf8};

/// Number of leading bytes searched for the header row. Titles and empty rows may precede it.
const START: usize = 1 << 16;
const ROWS_ABOVE_MAX: usize = 20;
const SEPARATORS: [u8; 4] = *b",;\t|";
/// Maximum row length. A longer row indicates an unclosed quote.
const ROW_BYTES_MAX: usize = 1 << 20;
/// The detected dialect of a CSV trace: separator, columns and line endings.
#[derive(Debug)]
struct Form {
    separator: u8,
    cells: Cells,
    /// The record number of the first data row, after the header.
    first: u64,
    ends: LineEnds,
    heading_row: Option<ByteRecord>,
    quotes: Quotes,
}

/// The meaning of a `"` at the start of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quotes {
    Enclose,
    /// Twitter's files quote nothing, so the character belongs to a key.
    AreText,
}

/// The line ending style, needed to correct line numbers. With `\r\n`, the CSV reader counts a line only when
/// it reads the next record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LineEnds {
    /// Unix line endings (`\n`).
    One,
    /// Windows line endings (`\r\n`).
    Two,
    /// Classic Mac line endings (`\r`), which the CSV reader does not count as lines.
    Old,
}

impl LineEnds {
    fn of(start: &[u8]) -> Self {
        match start.iter().position(|byte| matches!(byte, b'\r' | b'\n')) {
            Some(end) if start[end] == b'\r' && start.get(end + 1) == Some(&b'\n') => Self::Two,
            Some(end) if start[end] == b'\r' => Self::Old,
            _ => Self::One,
        }
    }
}

fn record_of(row: &ByteRecord) -> u64 {
    row.position().map_or(0, csv::Position::record)
}

/// Returns a row's line number in the file, counted from 1.
fn line_of(row: &ByteRecord, ends: LineEnds) -> u64 {
    let record = record_of(row);
    let line = row.position().map_or(1, csv::Position::line);
    match ends {
        LineEnds::One => line,
        LineEnds::Two => line + u64::from(record > 0),
        LineEnds::Old => record + 1,
    }
}

/// Parses a text trace into `requests`, stopping at `limit` requests. Returns how its columns were read, if they have
/// names.
pub(super) fn read(
    source: impl BufRead,
    is_plain: bool,
    limit: u64,
    requests: &mut Requests,
    observe: &mut dyn FnMut(Line<'_>),
) -> Result<Option<String>, Problem> {
    let (start, source) = peek(utf8(source)?, START)?;
    if json_lines::is_json(&start) {
        return json_lines::read(source, limit, requests);
    }
    let is_whole = start.len() < START;
    let mut form = Form::of(&start, is_whole, is_plain)?;
    let left = Rc::new(Cell::new(ROW_BYTES_MAX));
    let guarded = Guarded {
        source,
        left: Rc::clone(&left),
    };
    let mut reader = reader(form.separator, form.quotes, guarded);
    let mut row = ByteRecord::new();
    form.heading_row
        .iter()
        .for_each(|heading| observe(Line::Heading(heading)));
    while requests.len() < limit {
        left.set(ROW_BYTES_MAX);
        match reader.read_byte_record(&mut row) {
            Ok(true) => {}
            Ok(false) => break,
            Err(error) => return Err(error.into()),
        }
        let line = line_of(&row, form.ends);
        if record_of(&row) < form.first || row.iter().all(|field| field.trim_ascii().is_empty()) {
            continue;
        }
        if is_comment(&row, &form.cells.columns) {
            observe(Line::Comment(row[0].trim_ascii()));
            continue;
        }
        // Concatenated files repeat the header row, perhaps with other columns.
        if form.heading_row.as_ref().is_some_and(|heading| *heading == row) {
            continue;
        }
        if let Some(joined) = form.with_whole_key(&row) {
            row = joined;
        }
        if let Some(columns) = form.next_heading(&row) {
            observe(Line::Heading(&row));
            form.cells.go_on_with(columns);
            form.heading_row = Some(row.clone());
            continue;
        }
        observe(Line::Request(&row));
        let pushed = form.cells.push(&row, requests, limit);
        pushed.map_err(|what| Problem::Row { line, what })?;
    }
    form.cells.finish(requests)
}

fn is_comment(row: &ByteRecord, columns: &Columns) -> bool {
    // A spreadsheet fills a comment's row with empty cells.
    let is_alone = row.len() > 1 && row.iter().skip(1).all(|field| field.trim_ascii().is_empty());
    row[0].trim_ascii_start().starts_with(b"#") && (row.len() < columns.count || is_alone)
}

/// Whether a row below a heading with these `columns` is a heading too.
fn is_heading(row: &ByteRecord, columns: &Columns) -> bool {
    // A request has digits in its time, which spares it the slow search for names.
    let time = columns
        .position(Column::Time)
        .or_else(|| columns.position(Column::Times));
    let time = time.and_then(|position| row.get(position)).unwrap_or_default();
    !time.iter().any(u8::is_ascii_digit) && heading_in(row).is_some()
}

fn heading_in(row: &ByteRecord) -> Option<Columns> {
    Columns::from_heading(&texts(row)?).ok()
}

fn reader<R: Read>(separator: u8, quotes: Quotes, source: R) -> Reader<R> {
    ReaderBuilder::new()
        .delimiter(separator)
        .quoting(quotes == Quotes::Enclose)
        .has_headers(false)
        .flexible(true)
        .from_reader(source)
}

/// A reader that fails when one row exceeds `ROW_BYTES_MAX`.
struct Guarded<R> {
    source: R,
    left: Rc<Cell<usize>>,
}

impl<R: Read> Read for Guarded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        match self.left.get().checked_sub(read) {
            Some(left) => self.left.set(left),
            None => {
                return Err(io::Error::new(
                    io::ErrorKind::FileTooLarge,
                    "a quote is opened and not closed",
                ));
            }
        }
        Ok(read)
    }
}

fn texts(row: &ByteRecord) -> Option<Vec<&str>> {
    // A header row must be text and must not start with a digit.
    let first = row.iter().find(|field| !field.trim_ascii().is_empty())?;
    if first.trim_ascii_start().first().is_none_or(u8::is_ascii_digit) {
        return None;
    }
    row.iter().map(|field| str::from_utf8(field).ok()).collect()
}

impl Form {
    fn of(start: &[u8], is_whole: bool, is_plain: bool) -> Result<Self, Problem> {
        // The sample may end in the middle of a line, so drop that partial line.
        let end = if is_whole {
            start.len()
        } else {
            start
                .iter()
                .rposition(|byte| *byte == b'\n')
                .unwrap_or(start.len())
        };
        let rows = |separator: u8| {
            let mut reader = reader(separator, Quotes::Enclose, &start[..end]);
            let rows = std::iter::from_fn(move || {
                let mut row = ByteRecord::new();
                reader.read_byte_record(&mut row).ok()?.then_some(row)
            });
            rows.filter(|row| row.iter().any(|field| !field.trim_ascii().is_empty()))
        };
        let ends = LineEnds::of(start);
        let mut best: Option<(ByteRecord, u8, Columns)> = None;
        for separator in SEPARATORS {
            for row in rows(separator).take(ROWS_ABOVE_MAX) {
                if let Some(columns) = heading_in(&row) {
                    if best
                        .as_ref()
                        .is_none_or(|(earlier, ..)| record_of(&row) < record_of(earlier))
                    {
                        best = Some((row, separator, columns));
                    }
                    break;
                }
            }
        }
        let line = start
            .trim_ascii_start()
            .split(|byte| matches!(byte, b'\r' | b'\n'))
            .next();
        let line = String::from_utf8_lossy(line.unwrap_or_default());
        let unquoted = Columns::without_heading(&Vec::from_iter(line.split(',')));
        let mut quotes = Quotes::Enclose;
        let (heading_row, separator, columns) = match (best, unquoted) {
            (Some((row, separator, columns)), _) => (Some(row), separator, columns),
            (None, Some(columns)) => {
                quotes = Quotes::AreText;
                (None, b',', columns)
            }
            (None, None) => {
                let (separator, columns) = Self::without_heading(&rows, is_plain, ends)?;
                (None, separator, columns)
            }
        };
        let first = heading_row.as_ref().map_or(0, |row| record_of(row) + 1);
        let is_request = |row: &ByteRecord| record_of(row) >= first && !is_comment(row, &columns);
        let below = rows(separator).filter(is_request).take(SAMPLE_ROWS_MAX);
        let sample = Vec::from_iter(below.take_while(|row| !is_heading(row, &columns)));
        Ok(Self {
            separator,
            cells: Cells::new(columns, separator, &sample),
            first,
            ends,
            heading_row,
            quotes,
        })
    }

    /// The columns of a further log, if this row is its header.
    fn next_heading(&self, row: &ByteRecord) -> Option<Columns> {
        if self.heading_row.is_none() || !is_heading(row, &self.cells.columns) {
            return None;
        }
        heading_in(row)
    }

    /// Detects the headerless formats: Twitter's, or one key per line.
    fn without_heading<I: Iterator<Item = ByteRecord>>(
        rows: &impl Fn(u8) -> I,
        is_plain: bool,
        ends: LineEnds,
    ) -> Result<(u8, Columns), Problem> {
        let first = SEPARATORS.map(|separator| (separator, rows(separator).next()));
        let all = |row: &ByteRecord| {
            row.iter()
                .map(|field| String::from_utf8_lossy(field).into_owned())
                .collect::<Vec<_>>()
        };
        for (separator, row) in &first {
            let fields = row.as_ref().map(all).unwrap_or_default();
            let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
            if let Some(columns) = Columns::without_heading(&fields) {
                return Ok((*separator, columns));
            }
        }
        let widest = first
            .into_iter()
            .filter_map(|(separator, row)| Some((separator, row?)));
        let Some((separator, row)) = widest.rev().max_by_key(|(_, row)| row.len()) else {
            return Err(Problem::Empty);
        };
        // A few keys may contain a separator.
        let widths = Vec::from_iter(rows(separator).take(ROWS_ABOVE_MAX).map(|row| row.len()));
        if is_plain && 2 * widths.iter().filter(|width| **width == 1).count() > widths.len() {
            return Ok((separator, Columns::keys_only()));
        }
        let line = line_of(&row, ends);
        let fields = all(&row);
        let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
        let time = fields[0].trim();
        let what = if time.parse::<f64>().is_ok() || date::is_date(time) {
            "the columns have no heading; write one above them, like time_s,key,size".to_owned()
        } else {
            Columns::from_heading(&fields).err().unwrap_or_default()
        };
        Err(Problem::Row { line, what })
    }

    /// Joins the fields of a key that contains the separator without quotes. Returns `None` if the row is good as it
    /// is, if this does not mend it, or if the separator may belong to a number beside the key.
    fn with_whole_key(&self, row: &ByteRecord) -> Option<ByteRecord> {
        let width = self
            .heading_row
            .as_ref()
            .map_or(self.cells.columns.count, ByteRecord::len);
        let surplus = row.len().checked_sub(width).filter(|surplus| *surplus > 0)?;
        let first = self.cells.columns.position(Column::Key)?;
        let last = first + surplus;
        let is_number = |at: usize| row[at].trim_ascii().iter().all(u8::is_ascii_digit);
        let follows_time =
            first.checked_sub(1).and_then(|at| self.cells.columns.at(at)) == Some(Column::Time);
        // In Meta's and Twitter's files, the size of the key follows, and times are whole seconds.
        let precedes_size = matches!(
            self.cells.columns.at(first + 1),
            Some(Column::Size | Column::ValueSize)
        );
        let is_unclear = precedes_size && (is_number(last) || (follows_time && is_number(first)));
        if is_unclear || self.cells.request(row).is_ok() {
            return None;
        }
        let fields = Vec::from_iter(row);
        let key = fields[first..=last].join(&self.separator);
        let joined = ByteRecord::from([&fields[..first], &[&key[..]], &fields[last + 1..]].concat());
        self.cells.request(&joined).is_ok().then_some(joined)
    }
}
