//! Turns the rows of a text trace into requests. The first rows show how it writes numbers, dates and commands.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::Range;

use csv::ByteRecord;
use protocol::Exptime;

use super::columns::{Column, Columns};
use super::date::{self, DAY_SECONDS, DateError, Dates};
use super::requests::{Request, Requests, SECONDS_MAX};
use super::units::Unit;
use super::{Op, Problem, VALUE_LEN_MAX, operation};

/// How many rows are examined before the first one is read.
pub(super) const SAMPLE_ROWS_MAX: usize = 1_000;
/// How databases, web servers and data frames export an empty cell.
const NULLS: [&str; 8] = ["null", "\\n", "-", "nil", "none", "nan", "na", "n/a"];
/// The years 2000 to 2099 as spreadsheets count them, in days since 1900.
const SERIAL_DAYS: Range<f64> = 36_526.0..73_051.0;
/// Such numbers are days if, as seconds, they would mean more rows per second than this.
const LOGGED_ROWS_PER_SECOND_MAX: f64 = 50_000.0;
/// The most requests that one row may stand for.
const TIMES_MAX: u64 = 1_000_000;
/// The value length used if a trace has no size column.
const VALUE_LEN: u32 = 200;

/// Whether a comma in a number is a decimal or a thousands separator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Comma {
    Decimal,
    Thousands,
    /// The trace does not show whether a comma is a decimal or a thousands separator, so a number like `1,234`
    /// is ambiguous.
    Unclear,
}

/// Reads the rows below one heading.
#[derive(Debug)]
pub(super) struct Cells {
    pub(super) columns: Columns,
    separator: u8,
    comma: Comma,
    dates: Cell<Dates>,
    /// The column that is taken for commands only as long as all its values are commands.
    guessed_commands: Option<usize>,
    /// What the user must know beyond the meaning of each column.
    remarks: Vec<String>,
    /// Whether all times so far could also be a spreadsheet's dates.
    may_be_serial_days: bool,
    has_fraction: bool,
    has_size: bool,
}

/// The cell at `position`, which is empty if the row lacks it or it says `NULL`.
fn cell(row: &ByteRecord, position: usize) -> &[u8] {
    let cell = row.get(position).unwrap_or_default().trim_ascii();
    if NULLS
        .iter()
        .any(|null| cell.eq_ignore_ascii_case(null.as_bytes()))
    {
        return b"";
    }
    cell
}

fn is_no_command(cell: &[u8]) -> bool {
    !cell.is_empty() && operation(cell).is_none()
}

impl Cells {
    pub(super) fn new(columns: Columns, separator: u8, sample: &[ByteRecord]) -> Self {
        let mut cells = Self {
            columns,
            separator,
            comma: Comma::Unclear,
            dates: Cell::default(),
            guessed_commands: None,
            remarks: Vec::new(),
            may_be_serial_days: false,
            has_fraction: false,
            has_size: false,
        };
        cells.comma = cells.comma_of(sample);
        cells.examine_dates(sample);
        cells.examine_serial_days(sample);
        cells.examine_commands(sample);
        cells
    }

    /// Continues below another heading. Its numbers and dates are written as those before.
    pub(super) fn go_on_with(&mut self, mut columns: Columns) {
        if columns.time_name == self.columns.time_name {
            columns.set_time_unit(self.columns.time_unit());
        }
        if let Some(position) = columns.position(Column::Date)
            && !self.columns.has(Column::Date)
        {
            columns.assign(position, None);
        }
        let guessed = self
            .guessed_commands
            .map(|position| self.columns.name_at(position));
        let is_same = |position: &usize| {
            guessed
                .as_ref()
                .is_some_and(|name| name.eq_ignore_ascii_case(&columns.name_at(*position)))
        };
        self.guessed_commands = columns.maybe_commands().into_iter().find(is_same);
        if let Some(position) = self.guessed_commands {
            columns.assign(position, Some(Column::Op));
        }
        self.columns = columns;
    }

    fn cell_of<'r>(&self, row: &'r ByteRecord, column: Column) -> &'r [u8] {
        self.columns
            .position(column)
            .map_or(b"", |position| cell(row, position))
    }

    fn examine_dates(&mut self, sample: &[ByteRecord]) {
        let has_clock = |row| date::is_clock(&String::from_utf8_lossy(self.cell_of(row, Column::Time)));
        if let Some(position) = self.columns.position(Column::Date)
            && !sample.iter().any(has_clock)
        {
            self.columns.assign(position, None);
        }
        let mut dates = Dates::default();
        for row in sample {
            dates.learn(&self.with_date(self.cell_of(row, Column::Time), self.cell_of(row, Column::Date)));
        }
        self.dates.set(dates);
    }

    /// A spreadsheet exports an unformatted date as a number of days, which looks like seconds.
    fn examine_serial_days(&mut self, sample: &[ByteRecord]) {
        let numbers = sample
            .iter()
            .map(|row| self.number(self.cell_of(row, Column::Time)).ok());
        let times = Vec::from_iter(numbers.flatten());
        self.may_be_serial_days = self.columns.time_unit() == Unit::Unstated
            && !times.is_empty()
            && times.iter().all(|time| SERIAL_DAYS.contains(time));
        let span =
            times.iter().copied().fold(f64::MIN, f64::max) - times.iter().copied().fold(f64::MAX, f64::min);
        let is_too_dense = span > 0.0 && times.len() as f64 / span > LOGGED_ROWS_PER_SECOND_MAX;
        let is_called_date = self.columns.time_name.to_lowercase().contains("date");
        if self.may_be_serial_days && (is_too_dense || is_called_date) {
            self.may_be_serial_days = false;
            self.columns.set_time_unit(Unit::Of(DAY_SECONDS));
            self.remarks.push("Takes the times for a spreadsheet's dates, in days. If they are seconds, call that column time_s.".to_owned());
        }
    }

    fn examine_commands(&mut self, sample: &[ByteRecord]) {
        // A row with more cells has a separator in its key, unless it only ends with empty ones.
        let is_aligned = |row: &&ByteRecord| row.len() <= self.columns.count || self.request(row).is_ok();
        let rows = Vec::from_iter(sample.iter().filter(is_aligned));
        for position in self.columns.maybe_commands() {
            let mut values = rows.iter().map(|row| cell(row, position));
            if let Some(other) = values.clone().find(|value| is_no_command(value)) {
                self.note_no_command(position, other);
            } else if values.any(|value| !value.is_empty()) {
                self.columns.assign(position, Some(Column::Op));
                self.guessed_commands = Some(position);
                return;
            }
        }
    }

    fn note_no_command(&mut self, position: usize, value: &[u8]) {
        let value = super::clip(&String::from_utf8_lossy(value));
        let name = self.columns.name_at(position);
        self.remarks
            .push(format!("{name:?} has {value:?}, which is no cache command."));
    }

    /// Adds the requests of a row, up to `limit` in all.
    pub(super) fn push(
        &mut self,
        row: &ByteRecord,
        requests: &mut Requests,
        limit: u64,
    ) -> Result<(), String> {
        if let Some(position) = self.guessed_commands
            && is_no_command(cell(row, position))
        {
            self.guessed_commands = None;
            self.columns.assign(position, None);
            self.note_no_command(position, cell(row, position));
            requests.forget_commands();
        }
        let (request, times) = self.request(row)?;
        self.may_be_serial_days &= SERIAL_DAYS.contains(&request.seconds);
        self.has_fraction |= request.seconds.fract() != 0.0;
        self.has_size = self.has_size || request.value_len.is_some() || !self.size_in(row).is_empty();
        requests.marks_misses = self.columns.has(Column::ValueSize);
        requests.push(&request, times.min(limit - requests.len()))
    }

    fn size_in<'r>(&self, row: &'r ByteRecord) -> &'r [u8] {
        let column = if self.columns.has(Column::ValueSize) {
            Column::ValueSize
        } else {
            Column::Size
        };
        self.cell_of(row, column)
    }

    /// Checks what only all rows together can show. Returns how they were read, for the user.
    pub(super) fn finish(&self, requests: &Requests) -> Result<Option<String>, Problem> {
        if requests.len() == 0 {
            return Err(Problem::Empty);
        }
        let span = requests.span_seconds();
        if self.may_be_serial_days && self.has_fraction && span > 0.0 && span * DAY_SECONDS <= SECONDS_MAX {
            return Err(Problem::File(format!(
                "{} may be seconds, or a spreadsheet's dates in days. Call that column time_s or time_days",
                self.columns.time_name
            )));
        }
        if !self.has_size {
            return Err(Problem::File(
                "no row has a size; expected bytes such as 216".to_owned(),
            ));
        }
        let Some(mut text) = self.columns.describe() else {
            return Ok(None);
        };
        for remark in &self.remarks {
            text = format!("{text} {remark}");
        }
        Ok(Some(text))
    }

    /// Decides from the time column whether commas are decimal or thousands separators. The first unambiguous
    /// number decides.
    fn comma_of(&self, rows: &[ByteRecord]) -> Comma {
        let mut has_comma = false;
        for row in rows {
            let times = (0..row.len()).filter(|position| self.columns.at(*position) == Some(Column::Time));
            for field in times.filter_map(|position| str::from_utf8(&row[position]).ok()) {
                let field = field.trim();
                if field.contains(':') {
                    continue;
                }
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

    /// Parses a row into its request and its repeat count.
    pub(super) fn request<'r>(&self, row: &'r ByteRecord) -> Result<(Request<'r>, u64), String> {
        let columns = &self.columns;
        let mut fields = [&b""[..]; Column::COUNT];
        for (position, field) in row.iter().enumerate() {
            match columns.at(position) {
                Some(column @ (Column::Time | Column::Key)) => fields[column as usize] = field.trim_ascii(),
                Some(column) => fields[column as usize] = cell(row, position),
                None => {}
            }
        }
        // Spreadsheets leave out empty cells at the end of a row, or add some.
        let extra = row
            .iter()
            .skip(columns.count)
            .any(|field| !field.trim_ascii().is_empty());
        let lacks = (row.len()..columns.count)
            .any(|position| matches!(columns.at(position), Some(column) if !matches!(column, Column::Op | Column::Ttl | Column::KeySize)));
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
        let amount =
            |column, name, expected| self.amount(field(column), columns.unit(column)?, name, expected);
        let key = field(Column::Key);
        let seconds = match columns.has(Column::Time) {
            true => self.seconds(field(Column::Time), field(Column::Date))?,
            false => 0.0,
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
        let has_size_column = columns.has(Column::Size) || columns.has(Column::ValueSize);
        let lacks_size = has_size_column && self.size_in(row).is_empty();
        let (value_len, is_measured) = if lacks_size {
            (0, false)
        } else if columns.has(Column::ValueSize) {
            let size = amount(Column::ValueSize, "the value's size", "bytes such as 200")?;
            let key_len = match field(Column::KeySize) {
                b"" => 0,
                _ => amount(Column::KeySize, "the key's size", "bytes such as 16")?,
            };
            // The value gets the bytes that a stand-in for the key lacks, so that the item has its real size.
            let lacking = key_len.saturating_sub(key.len() as u64);
            (size.saturating_add(lacking), size > 0)
        } else if columns.has(Column::Size) {
            // If the size is less than the key's length, treat the value as empty.
            let size = amount(Column::Size, "size", "bytes of key and value such as 216")?;
            let value_len = size.saturating_sub(key.len() as u64);
            (value_len, value_len > 0 || (size > 0 && columns.is_ours))
        } else {
            (VALUE_LEN.into(), true)
        };
        let times = match field(Column::Times) {
            b"" => 1,
            times => self.amount(times, None, "op_count", "how often, such as 1")?,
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
            _ => {
                let stated = amount(Column::Ttl, "ttl", "seconds such as 300, 0 for never")?;
                Some(self.ttl_seconds(stated, seconds)?)
            }
        };
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX - 1);
        let request = Request {
            seconds,
            key,
            // Missed gets and deletes carry no value size.
            value_len: if (op == Op::Set && !lacks_size) || (op == Op::Get && is_measured) {
                Some(narrow(value_len))
            } else {
                None
            },
            op,
            // Other trace formats write 0 for a get because it has no TTL, not because the item never
            // expires.
            ttl: ttl
                .map(narrow)
                .filter(|ttl| *ttl > 0 || op == Op::Set || (op == Op::Get && columns.is_ours)),
        };
        Ok((request, times))
    }

    /// The TTL of a request at the time `seconds`, whose row says `stated`.
    fn ttl_seconds(&self, stated: u64, seconds: f64) -> Result<u64, String> {
        if !self.columns.has_exptime || stated <= Exptime::RELATIVE_MAX.unsigned_abs() {
            return Ok(stated);
        }
        // Smaller times may count from the start of the log, and a spreadsheet's days count from 1900.
        if seconds <= SECONDS_MAX || self.columns.time_unit() == Unit::Of(DAY_SECONDS) {
            return Err(format!(
                "exptime {stated} is a Unix time, but the time of its row is none. Export the times as dates, or call \
                 the column `ttl` if it holds seconds"
            ));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the whole seconds of a positive time"
        )]
        let now = seconds as u64;
        // An item whose time has passed gets the shortest TTL, because 0 means never.
        Ok(stated.saturating_sub(now).max(1))
    }

    /// Puts the date of its own column in front of a time of day.
    fn with_date<'t>(&self, time: &'t [u8], date: &[u8]) -> Cow<'t, str> {
        let time = String::from_utf8_lossy(time);
        match self.columns.has(Column::Date) {
            true => format!("{} {time}", String::from_utf8_lossy(date)).into(),
            false => time,
        }
    }

    fn seconds(&self, time: &[u8], date: &[u8]) -> Result<f64, String> {
        let text = self.with_date(time, date);
        let mut dates = self.dates.get();
        let seconds = dates.seconds(&text);
        self.dates.set(dates);
        let problem = match seconds {
            Ok(seconds) => return Ok(seconds),
            Err(DateError::Ambiguous) => {
                "may begin with the day or with the month. Write dates as 2026-11-30"
            }
            Err(DateError::NoDate) if date::is_clock(&text) => {
                "has no date. Add it there, or in a column `date`"
            }
            Err(DateError::NoDate) => {
                let number = self.number(text.as_bytes())?;
                return Ok(match self.columns.unit(Column::Time)? {
                    Some(unit) if unit != 1.0 => number * unit,
                    _ => since_1970(number),
                });
            }
        };
        Err(format!(
            "{} {:?} {problem}",
            self.columns.time_name,
            super::clip(&text)
        ))
    }

    /// Parses a time that is a number.
    fn number(&self, field: &[u8]) -> Result<f64, String> {
        let name = &self.columns.time_name;
        let text = without_blanks(field);
        // Several dots must be thousands separators, unless they are those of a date.
        let is_grouped = text
            .split('.')
            .skip(1)
            .all(|group| group.find(',').unwrap_or(group.len()) == 3);
        let text = if text.matches('.').count() > 1 && is_grouped {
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
        seconds.ok_or_else(|| {
            format!(
                "{name} {:?} is no time; expected seconds such as 12.5, or a date such as 2026-11-30T09:00:00Z",
                super::clip(&String::from_utf8_lossy(field))
            )
        })
    }

    /// Parses a number of `unit`s, including spreadsheet forms such as `1,200`, `200.0` or `2E+02`, and rounds up to
    /// whole bytes or seconds. Only a number in another unit than those may have a fraction.
    fn amount(&self, field: &[u8], unit: Option<f64>, name: &str, expected: &str) -> Result<u64, String> {
        let text = without_blanks(field);
        let unit = unit.filter(|unit| *unit != 1.0);
        if unit.is_none()
            && let Ok(number) = text.parse()
        {
            return Ok(number);
        }
        let is_grouped = |by: char| {
            let mut groups = text.split(by);
            let first = groups.next().is_some_and(|group| (1..=3).contains(&group.len()));
            let rest: Vec<&str> = groups.collect();
            first && !rest.is_empty() && rest.iter().all(|group| group.len() == 3)
        };
        // `1,500` KiB may be 1.5 KiB, unless the file separates its fields with commas.
        let is_unclear =
            (self.separator != b',' && is_grouped(',')) || (self.separator == b';' && is_grouped('.'));
        if is_unclear && unit.is_some_and(|unit| unit > 1.0) {
            return Err(format!(
                "{name} {:?} can be read in two ways. Export it in bytes or seconds",
                super::clip(&text)
            ));
        }
        let text = match () {
            () if is_grouped(',') => text.replace(',', ""),
            () if is_grouped('.') && self.separator == b';' => text.replace('.', ""),
            () if self.separator == b';' => text.replace(',', "."),
            () => text,
        };
        let number = text
            .parse::<f64>()
            .ok()
            .filter(|number| *number >= 0.0 && (unit.is_some() || number.fract() == 0.0))
            .map(|number| match unit {
                // A thousandth has no exact float, but a thousand has.
                Some(unit) if unit < 1.0 => number / unit.recip().round(),
                Some(unit) => number * unit,
                None => number,
            })
            .map(f64::ceil)
            .filter(|number| *number < 9e15);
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
