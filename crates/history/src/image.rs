//! Encodes a history of metrics as bytes, in version 2 of the file format. All numbers are little-endian.
//!
//! ```text
//! "hearth history\n"   u32 format   3 × u64 newest step of each level
//! u32 subjects         each: u8 kind, u8 length of the name, name, u64 newest step, 984 steps × 8 × u16
//! u32 events           each: u64 time, u8 tone, u32 times, u8 length of the text, text
//! u8 1 with reasons    then: u64 newest step, 984 steps × 8 × u16
//! for each event       u8 1 with a cost, then: u8 length of the kind, kind, u64 hits lost, u32 seconds until normal
//! for each cost        u64 failed requests, u8 length of what it has hit, that
//! u32 CRC-32 of everything before
//! ```
//!
//! Version 1 has neither reasons nor costs. Earlier releases write version 2 without the lines for each cost, and ignore
//! them, so a rollback keeps the charts.

use crate::marks::{Cost, MARKS_MAX, Mark, TEXT_LEN_MAX, Tone};
use crate::series::{Kind, Series, Step, Subject};
use crate::{History, SUBJECTS_MAX};

const MAGIC: &[u8] = b"hearth history\n";
const FORMAT: u32 = 2;
/// Stands for the seconds of an event that still lowers the hit rate.
const NOT_NORMAL: u32 = u32::MAX;
/// With this limit on [`Cost::about`], the largest history fits into a file.
const ABOUT_LEN_MAX: usize = 128;

/// The error for a history file that is corrupt or has an unknown format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Damaged;

impl std::fmt::Display for Damaged {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the file is damaged, or a newer release wrote it")
    }
}

impl std::error::Error for Damaged {}

/// Appends a string with a one-byte length prefix.
fn put_text(out: &mut Vec<u8>, text: &str) {
    let text = &text.as_bytes()[..text.len().min(usize::from(u8::MAX))];
    out.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(text);
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_le_bytes());
}

pub(crate) fn put_steps<S>(out: &mut Vec<u8>, series: &Series<S>) {
    out.extend_from_slice(&series.newest.to_le_bytes());
    let numbers = series.cells.iter().flatten();
    numbers.for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
}

/// The bytes before a final checksum that is right.
pub(crate) fn checked(bytes: &[u8]) -> Result<&[u8], Damaged> {
    let (content, checksum) = bytes.split_last_chunk().ok_or(Damaged)?;
    let is_whole = crc32fast::hash(content) == u32::from_le_bytes(*checksum);
    is_whole.then_some(content).ok_or(Damaged)
}

/// A cursor that reads fields from the front of a byte slice.
pub(crate) struct Fields<'b>(pub(crate) &'b [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], Damaged> {
        let (field, rest) = self.0.split_first_chunk().ok_or(Damaged)?;
        self.0 = rest;
        Ok(*field)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Damaged> {
        self.take().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, Damaged> {
        self.take().map(u64::from_le_bytes)
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> Result<T, Damaged> {
        let [number] = self.take()?;
        all.get(usize::from(number)).copied().ok_or(Damaged)
    }

    fn count(&mut self, most: usize) -> Result<usize, Damaged> {
        let count = usize::try_from(self.u32()?).map_err(|_too_many| Damaged)?;
        if count <= most { Ok(count) } else { Err(Damaged) }
    }

    /// Reads a part that only version 2 can have.
    fn optional<T>(
        &mut self,
        format: u32,
        read: impl FnOnce(&mut Self) -> Result<T, Damaged>,
    ) -> Result<Option<T>, Damaged> {
        let is_there = format >= 2 && self.one_of(&[false, true])?;
        is_there.then(|| read(self)).transpose()
    }

    pub(crate) fn steps<S: Step>(&mut self, subject: Subject) -> Result<Series<S>, Damaged> {
        let mut series = Series::new(subject);
        series.newest = self.u64()?;
        for number in series.cells.iter_mut().flatten() {
            *number = self.take().map(u16::from_le_bytes)?;
        }
        Ok(series)
    }

    fn cost(&mut self) -> Result<Cost, Damaged> {
        let mut cost = Cost::nothing(&self.text()?);
        cost.hits_lost = self.u64()?;
        cost.normal_after_seconds = Some(self.u32()?).filter(|seconds| *seconds != NOT_NORMAL);
        Ok(cost)
    }

    fn text(&mut self) -> Result<String, Damaged> {
        let [length] = self.take()?;
        let (text, rest) = self.0.split_at_checked(usize::from(length)).ok_or(Damaged)?;
        self.0 = rest;
        String::from_utf8(text.to_vec()).map_err(|_no_text| Damaged)
    }
}

impl History {
    /// Serializes the history for saving to a file.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&FORMAT.to_le_bytes());
        self.last
            .iter()
            .for_each(|last| out.extend_from_slice(&last.to_le_bytes()));
        put_count(&mut out, self.series.len());
        for series in &self.series {
            let kind = Kind::ALL.iter().position(|kind| *kind == series.subject.kind);
            out.push(u8::try_from(kind.unwrap_or_default()).unwrap_or_default());
            put_text(&mut out, &series.subject.name);
            put_steps(&mut out, series);
        }
        put_count(&mut out, self.marks.len());
        for mark in &self.marks {
            out.extend_from_slice(&mark.at.to_le_bytes());
            let tone = Tone::ALL.iter().position(|tone| *tone == mark.tone);
            out.push(u8::try_from(tone.unwrap_or_default()).unwrap_or_default());
            out.extend_from_slice(&mark.times.to_le_bytes());
            put_text(&mut out, &mark.text);
        }
        out.push(self.reasons.is_some().into());
        self.reasons
            .iter()
            .for_each(|reasons| put_steps(&mut out, reasons));
        for cost in &self.costs {
            out.push(cost.is_some().into());
            if let Some(cost) = cost {
                put_text(&mut out, cost.kind());
                out.extend_from_slice(&cost.hits_lost.to_le_bytes());
                out.extend_from_slice(&cost.normal_after_seconds.unwrap_or(NOT_NORMAL).to_le_bytes());
            }
        }
        for cost in self.costs.iter().flatten() {
            out.extend_from_slice(&cost.failed_requests.to_le_bytes());
            let fits = cost.about.len() <= ABOUT_LEN_MAX;
            put_text(&mut out, if fits { &cost.about } else { "" });
        }
        let checksum = crc32fast::hash(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Parses the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// Fails if the bytes have another format, or are truncated or corrupt.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Damaged> {
        let mut fields = Fields(checked(bytes)?.strip_prefix(MAGIC).ok_or(Damaged)?);
        let format = fields.u32()?;
        if !(1..=FORMAT).contains(&format) {
            return Err(Damaged);
        }
        let mut history = Self::default();
        for last in &mut history.last {
            *last = fields.u64()?;
        }
        for _ in 0..fields.count(SUBJECTS_MAX)? {
            let kind = fields.one_of(&Kind::ALL)?;
            let subject = Subject::new(kind, &fields.text()?);
            history.series.push(fields.steps(subject)?);
        }
        for _ in 0..fields.count(MARKS_MAX)? {
            let at = fields.u64()?;
            let tone = fields.one_of(&Tone::ALL)?;
            let times = fields.u32()?;
            let mut text = fields.text()?;
            text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
            history.marks.push_back(Mark {
                at,
                tone,
                text,
                times,
            });
        }
        history.reasons = fields.optional(format, |fields| fields.steps(Subject::new(Kind::All, "")))?;
        for _ in 0..history.marks.len() {
            history.costs.push_back(fields.optional(format, Fields::cost)?);
        }
        if !fields.0.is_empty() {
            for cost in history.costs.iter_mut().flatten() {
                cost.failed_requests = fields.u64()?;
                cost.about = fields.text()?;
            }
        }
        Ok(history)
    }
}
