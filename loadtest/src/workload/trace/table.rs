//! Parses text traces: CSV as programs, spreadsheets and people write it. Detects the header row, the field
//! separator and whether numbers have a decimal comma.

use std::cell::Cell;
use std::io::{self, BufRead, Read};
use std::rc::Rc;

use csv::{ByteRecord, Reader, ReaderBuilder};

use super::columns::{Column, Columns};
use super::date;
use super::requests::{Request, Requests};
use super::{Line, Op, Problem, VALUE_LEN_MAX, operation};
use crate::text::{peek, utf8};

/// Number of leading bytes searched for the header row. Titles and empty rows may precede it.
const START: usize = 1 << 16;
const ROWS_ABOVE_MAX: usize = 20;
const SEPARATORS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// Maximum row length. A longer row indicates an unclosed quote.
const ROW_BYTES_MAX: usize = 1 << 20;
/// The most requests that one row may stand for.
const TIMES_MAX: u64 = 1_000_000;
/// The value length used if a trace has no size column.
const VALUE_LEN: u32 = 200;

/// The detected dialect of a CSV trace: separator, columns, line endings and number format.
#[derive(Debug)]
struct Form {
    separator: u8,
    columns: Columns,
    /// The record number of the first data row, after the header.
    first: u64,
    ends: LineEnds,
    heading_row: Option<ByteRecord>,
    comma: Comma,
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
    let (record, line) = (record_of(row), row.position().map_or(1, csv::Position::line));
    match ends {
        LineEnds::One => line,
        LineEnds::Two => line + u64::from(record > 0),
        LineEnds::Old => record + 1,
    }
}

/// Whether a comma in a number is a decimal or a thousands separator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comma {
    Decimal,
    Thousands,
    /// The trace does not show whether a comma is a decimal or a thousands separator, so a number like `1,234`
    /// is ambiguous.
    Unclear,
}

/// Parses a text trace into `requests`, stopping at `limit` requests.
pub(super) fn read(
    source: impl BufRead,
    is_plain: bool,
    limit: u64,
    requests: &mut Requests,
    observe: &mut dyn FnMut(Line<'_>),
) -> Result<(), Problem> {
    let (start, source) = peek(utf8(source)?, START)?;
    let is_whole = start.len() < START;
    let form = Form::of(&start, is_whole, is_plain)?;
    let left = Rc::new(Cell::new(ROW_BYTES_MAX));
    let guarded = Guarded {
        source,
        left: Rc::clone(&left),
    };
    let mut reader = reader(form.separator, form.quotes, guarded);
    requests.marks_misses = form.columns.has(Column::ValueSize);
    let mut row = ByteRecord::new();
    form.heading_row
        .iter()
        .for_each(|heading| observe(Line::Heading(heading)));
    while requests.len() < limit {
        left.set(ROW_BYTES_MAX);
        match reader.read_byte_record(&mut row) {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
        let line = line_of(&row, form.ends);
        if record_of(&row) < form.first || row.iter().all(|field| field.trim_ascii().is_empty()) {
            continue;
        }
        // A spreadsheet fills a comment's row with empty cells.
        let is_alone = row.len() > 1 && row.iter().skip(1).all(|field| field.trim_ascii().is_empty());
        let is_comment =
            row[0].trim_ascii_start().starts_with(b"#") && (row.len() < form.columns.count || is_alone);
        if is_comment {
            observe(Line::Comment(row[0].trim_ascii()));
        }
        // Concatenated files repeat the header row.
        let is_heading_again = form.heading_row.as_ref().is_some_and(|heading| *heading == row);
        if is_comment || is_heading_again {
            continue;
        }
        if let Some(joined) = form.with_whole_key(&row) {
            row = joined;
        }
        observe(Line::Request(&row));
        let at = |what| Problem::Row { line, what };
        let (request, times) = form.request(&row).map_err(at)?;
        let times = times.min(limit - requests.len());
        requests.push(&request, times, line).map_err(at)?;
    }
    Ok(())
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
                let columns = texts(&row).and_then(|fields| Columns::from_heading(&fields).ok());
                if let Some(columns) = columns {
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
        let mut form = Self {
            separator,
            columns,
            first,
            ends,
            heading_row,
            comma: Comma::Unclear,
            quotes,
        };
        let below = rows(separator).filter(|row| record_of(row) >= first);
        form.comma = form.comma_of(below.take(1_000));
        Ok(form)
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
        let what = if time.parse::<f64>().is_ok() || date::unix_seconds(time).is_some() {
            "the columns have no heading; write one above them, like time_s,key,size".to_owned()
        } else {
            Columns::from_heading(&fields).err().unwrap_or_default()
        };
        Err(Problem::Row { line, what })
    }

    /// Decides from the time column whether commas are decimal or thousands separators. The first unambiguous
    /// number decides.
    fn comma_of(&self, rows: impl Iterator<Item = ByteRecord>) -> Comma {
        let mut has_comma = false;
        for row in rows {
            let times = (0..row.len()).filter(|position| self.columns.at(*position) == Some(Column::Time));
            for field in times.filter_map(|position| str::from_utf8(&row[position]).ok()) {
                let field = field.trim();
                let Some((whole, rest)) = field.split_once(',') else {
                    continue;
                };
                has_comma = true;
                if rest.contains(',') || rest.contains('.') {
                    return Comma::Thousands;
                }
                if rest.len() != 3 || whole.is_empty() || whole == "0" || whole.len() > 3 {
                    return Comma::Decimal;
                }
            }
        }
        // Spreadsheets separate fields with semicolons in locales that use a decimal comma.
        if has_comma && self.separator == b';' {
            Comma::Decimal
        } else {
            Comma::Unclear
        }
    }

    /// Joins the fields of a key that contains the separator without quotes. Returns `None` if the row is good as it
    /// is, if this does not mend it, or if the separator may belong to a number beside the key.
    fn with_whole_key(&self, row: &ByteRecord) -> Option<ByteRecord> {
        let width = self
            .heading_row
            .as_ref()
            .map_or(self.columns.count, ByteRecord::len);
        let surplus = row.len().checked_sub(width).filter(|surplus| *surplus > 0)?;
        let first = self.columns.position(Column::Key)?;
        let last = first + surplus;
        let is_number = |at: usize| row[at].trim_ascii().iter().all(u8::is_ascii_digit);
        let follows_time = first.checked_sub(1).and_then(|at| self.columns.at(at)) == Some(Column::Time);
        // In Meta's and Twitter's files, the size of the key follows, and times are whole seconds.
        let precedes_size = matches!(self.columns.at(first + 1), Some(Column::Size | Column::ValueSize));
        let is_unclear = precedes_size && (is_number(last) || (follows_time && is_number(first)));
        if is_unclear || self.request(row).is_ok() {
            return None;
        }
        let fields = Vec::from_iter(row);
        let key = fields[first..=last].join(&self.separator);
        let joined = ByteRecord::from([&fields[..first], &[&key[..]], &fields[last + 1..]].concat());
        self.request(&joined).is_ok().then_some(joined)
    }

    /// Parses a row into its request and its repeat count.
    fn request<'r>(&self, row: &'r ByteRecord) -> Result<(Request<'r>, u64), String> {
        let columns = &self.columns;
        let mut fields = [&b""[..]; Column::COUNT];
        for (position, field) in row.iter().enumerate() {
            if let Some(column) = columns.at(position) {
                fields[column as usize] = field.trim_ascii();
            }
        }
        // Spreadsheets leave out empty cells at the end of a row, or add some.
        let extra = row
            .iter()
            .skip(columns.count)
            .any(|field| !field.trim_ascii().is_empty());
        let lacks = (row.len()..columns.count)
            .any(|position| matches!(columns.at(position), Some(column) if !matches!(column, Column::Op | Column::Ttl)));
        if extra || lacks {
            let hint = if extra {
                ". Put a key or a number with a comma in quotes"
            } else {
                ""
            };
            return Err(format!(
                "{} fields, expected {} as in the heading{hint}",
                row.len(),
                columns.count
            ));
        }
        let field = |column: Column| fields[column as usize];
        let key = field(Column::Key);
        let seconds = match field(Column::Time) {
            b"" if !columns.has(Column::Time) => 0.0,
            time => match str::from_utf8(time).ok().and_then(date::unix_seconds) {
                Some(seconds) => seconds,
                None => self.seconds(time)? * columns.time_unit,
            },
        };
        let op = match field(Column::Op) {
            b"" => Op::Get,
            op => operation(op).ok_or_else(|| {
                format!(
                    "op {:?} is unknown; expected get, set or delete",
                    super::clip(&String::from_utf8_lossy(op))
                )
            })?,
        };
        let (value_len, is_measured) = if columns.has(Column::ValueSize) {
            let size = self.whole(field(Column::ValueSize), "the value's size", "bytes such as 200")?;
            (size, size > 0)
        } else if columns.has(Column::Size) {
            // If the size is less than the key's length, treat the value as empty.
            let size = self.whole(field(Column::Size), "size", "bytes of key and value such as 216")?;
            let value_len = size.saturating_sub(key.len() as u64);
            (value_len, value_len > 0 || (size > 0 && columns.is_ours))
        } else {
            (VALUE_LEN.into(), true)
        };
        let times = match field(Column::Times) {
            b"" => 1,
            times => self.whole(times, "op_count", "how often, such as 1")?,
        };
        if value_len > VALUE_LEN_MAX.into() {
            return Err(format!(
                "a value of {value_len} bytes is more than any server stores; expected at most 1 GiB"
            ));
        }
        if times > TIMES_MAX {
            return Err(format!(
                "op_count {times} is too large; expected at most {TIMES_MAX}"
            ));
        }
        let ttl = match field(Column::Ttl) {
            b"" => None,
            ttl => Some(self.whole(ttl, "ttl", "seconds such as 300, 0 for never")?),
        };
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX - 1);
        let request = Request {
            seconds,
            key,
            // Missed gets and deletes carry no value size.
            value_len: Some(narrow(value_len)).filter(|_| op == Op::Set || (op == Op::Get && is_measured)),
            op,
            // Other trace formats write 0 for a get because it has no TTL, not because the item never
            // expires.
            ttl: ttl
                .map(narrow)
                .filter(|ttl| *ttl > 0 || op == Op::Set || (op == Op::Get && columns.is_ours)),
        };
        Ok((request, times))
    }

    fn seconds(&self, field: &[u8]) -> Result<f64, String> {
        let name = &self.columns.time_name;
        let text = without_blanks(field);
        // Several dots must be thousands separators.
        let text = if text.matches('.').count() > 1 {
            text.replace('.', "")
        } else {
            text
        };
        let number = match (text.contains(','), self.comma) {
            (true, Comma::Unclear) => {
                return Err(format!(
                    "{name} {:?} can be read in two ways. Write it with a decimal point and without commas",
                    super::clip(&text)
                ));
            }
            (true, Comma::Decimal) => text.replace('.', "").replace(',', "."),
            (true, Comma::Thousands) => text.replace(',', ""),
            (false, _) => text,
        };
        let seconds = number
            .parse::<f64>()
            .ok()
            .filter(|seconds| seconds.is_finite() && *seconds >= 0.0);
        seconds.map(since_1970).ok_or_else(|| {
            format!(
                "{name} {:?} is no time; expected seconds such as 12.5, or a date such as 2026-11-30T09:00:00Z",
                super::clip(&String::from_utf8_lossy(field))
            )
        })
    }

    /// Parses an integer, including spreadsheet forms such as `1,200`, `200.0` or `2E+02`.
    fn whole(&self, field: &[u8], name: &str, expected: &str) -> Result<u64, String> {
        let text = without_blanks(field);
        if let Ok(number) = text.parse() {
            return Ok(number);
        }
        let is_grouped = |by: char| {
            let mut groups = text.split(by);
            let first = groups.next().is_some_and(|group| (1..=3).contains(&group.len()));
            let rest: Vec<&str> = groups.collect();
            first && !rest.is_empty() && rest.iter().all(|group| group.len() == 3)
        };
        let text = match () {
            () if is_grouped(',') => text.replace(',', ""),
            () if is_grouped('.') && self.separator == b';' => text.replace('.', ""),
            () if self.separator == b';' => text.replace(',', "."),
            () => text,
        };
        let number = text
            .parse::<f64>()
            .ok()
            .filter(|number| number.fract() == 0.0 && (0.0..9e15).contains(number));
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "whole, positive and below 2^53"
        )]
        number.map(|number| number as u64).ok_or_else(|| {
            format!(
                "{name} {:?} is no number; expected {expected}",
                super::clip(&String::from_utf8_lossy(field))
            )
        })
    }
}

/// Removes the spaces and apostrophes that spreadsheets use as thousands separators.
fn without_blanks(field: &[u8]) -> String {
    let text = String::from_utf8_lossy(field);
    text.replace([' ', '\u{a0}', '\u{202f}', '\''], "")
}

/// Converts a timestamp to seconds. Very large values are taken as Unix time in milliseconds, microseconds or
/// nanoseconds.
fn since_1970(time: f64) -> f64 {
    match time {
        time if time >= 1e17 => time / 1e9,
        time if time >= 1e14 => time / 1e6,
        time if time >= 1e11 => time / 1e3,
        time => time,
    }
}
