//! Builds a `Trace` from parsed requests. It numbers the keys, sorts the requests by time, and
//! fills in missing sizes and TTLs from the key's other requests.

use ahash::AHashMap;

use super::{Missed, Op, Row, Trace};
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::mix;

/// Maximum duration of a trace in seconds, so that its times in milliseconds fit in 32 bits.
pub(super) const SECONDS_MAX: f64 = 4_000_000.0;
/// Marks a value size that the trace does not give.
const UNKNOWN: u32 = u32::MAX;

/// A request as parsed from a trace file, before its key is numbered.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request<'a> {
    pub seconds: f64,
    pub key: &'a [u8],
    /// The value length. `None` if the trace has none, as for a miss.
    pub value_len: Option<u32>,
    pub op: Op,
    pub ttl: Option<u32>,
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    rows: Vec<Row>,
    numbers: AHashMap<Box<[u8]>, u32>,
    bytes: Vec<u8>,
    ends: Vec<u32>,
    times: Times,
    /// Whether the format gives a get that missed a value size of 0.
    pub(super) marks_misses: bool,
}

/// The timestamps so far, in seconds. Until the rows are sorted, `at_ms` counts from `first` and wraps below it.
#[derive(Debug, Default)]
struct Times {
    first: Option<f64>,
    last: f64,
    earliest: f64,
    latest: f64,
    /// How many rows are later than the one before, and how many are earlier.
    forward: u64,
    backward: u64,
}

impl Requests {
    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Adds a request `times` times.
    pub(super) fn push(&mut self, request: &Request<'_>, times: u64) -> Result<(), String> {
        let key = request.key;
        if key.is_empty() || key.len() > 250 || key.iter().any(|byte| *byte <= b' ' || *byte == 0x7f) {
            return Err(format!(
                "key {:?} must have 1 to 250 bytes and no spaces",
                super::clip(&String::from_utf8_lossy(key))
            ));
        }
        self.times.note(request.seconds);
        let span = self.span_seconds();
        if span > SECONDS_MAX {
            return Err(format!(
                "this time is {span} seconds from another one; expected at most {SECONDS_MAX}"
            ));
        }
        let row = Row {
            at_ms: self.times.wrapped_ms(request.seconds),
            key: self.number_of(key)?,
            value_len: request.value_len.unwrap_or(UNKNOWN),
            op: request.op,
            ttl_seconds: request.ttl,
        };
        let times = usize::try_from(times).unwrap_or(usize::MAX);
        self.rows.extend(std::iter::repeat_n(row, times));
        Ok(())
    }

    fn number_of(&mut self, key: &[u8]) -> Result<u32, String> {
        if let Some(number) = self.numbers.get(key) {
            return Ok(*number);
        }
        let too_many = |_| "more keys than 32 bits count".to_owned();
        let number = u32::try_from(self.ends.len()).map_err(too_many)?;
        self.bytes.extend_from_slice(key);
        self.ends.push(u32::try_from(self.bytes.len()).map_err(too_many)?);
        self.numbers.insert(key.into(), number);
        Ok(number)
    }

    /// The time from the earliest request to the latest.
    pub(super) fn span_seconds(&self) -> f64 {
        self.times.latest - self.times.earliest
    }

    /// Turns all requests so far into gets, because their column of commands has turned out to be none.
    pub(super) fn forget_commands(&mut self) {
        self.rows.iter_mut().for_each(|row| row.op = Op::Get);
    }

    /// Sorts the rows by time. If that has changed them, returns each row's former position.
    pub(super) fn sort(&mut self) -> Option<Vec<u32>> {
        if self.times.backward == 0 {
            return None;
        }
        let start_ms = self.times.wrapped_ms(self.times.earliest);
        for row in &mut self.rows {
            row.at_ms = row.at_ms.wrapping_sub(start_ms);
        }
        let mut order = Vec::from_iter((0_u32..).take(self.rows.len()));
        // In an export with the newest row first, rows of the same time are reversed too.
        if self.times.backward > 2 * self.times.forward {
            order.reverse();
        }
        order.sort_by_key(|position| self.rows[*position as usize].at_ms);
        self.rows = order
            .iter()
            .map(|position| self.rows[*position as usize])
            .collect();
        self.renumber_keys();
        Some(order)
    }

    /// Numbers the keys in the order of their first rows again.
    fn renumber_keys(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        let ends = std::mem::take(&mut self.ends);
        let mut new_numbers = vec![None; ends.len()];
        let mut next = 0;
        let mut end = 0;
        for row in &mut self.rows {
            let old = row.key as usize;
            row.key = *new_numbers[old].get_or_insert_with(|| {
                let start = old.checked_sub(1).map_or(0, |before| ends[before]);
                self.bytes
                    .extend_from_slice(&bytes[start as usize..ends[old] as usize]);
                end += ends[old] - start;
                self.ends.push(end);
                next += 1;
                next - 1
            });
        }
    }

    fn missed(&self) -> Missed {
        let is_miss = |row: &Row| row.op == Op::Get && row.value_len == UNKNOWN;
        let any = |is: &dyn Fn(&Row) -> bool| self.rows.iter().any(is);
        // Some logs give sizes only for sets.
        let has_sizes = || any(&|row| row.op == Op::Get && !is_miss(row)) || !any(&|row| row.op == Op::Set);
        match self.marks_misses && any(&is_miss) && has_sizes() {
            true => self.rows.iter().map(is_miss).collect(),
            false => Missed::new(),
        }
    }

    pub(super) fn into_trace(self, name: &str) -> (Trace, Missed) {
        let missed = self.missed();
        let Self {
            mut rows,
            bytes,
            ends,
            ..
        } = self;
        let value_lens = fill_in(&mut rows, ends.len());
        let trace = Trace {
            name: name.to_owned(),
            rows,
            keys: KeySpace::listed(bytes, ends, value_lens),
        };
        (trace, missed)
    }
}

impl Times {
    fn note(&mut self, seconds: f64) {
        if self.first.is_none() {
            self.first = Some(seconds);
            self.last = seconds;
            self.earliest = seconds;
            self.latest = seconds;
        }
        self.forward += u64::from(seconds > self.last);
        self.backward += u64::from(seconds < self.last);
        self.last = seconds;
        self.earliest = self.earliest.min(seconds);
        self.latest = self.latest.max(seconds);
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a time before the first one wraps"
    )]
    fn wrapped_ms(&self, seconds: f64) -> u32 {
        ((seconds - self.first.unwrap_or(seconds)) * 1e3).round() as i64 as u32
    }
}

/// A key's known value length and TTL, used to complete rows that lack them.
#[derive(Clone, Copy)]
struct Known {
    value_len: u32,
    ttl: Option<u32>,
}

/// Fills in missing sizes and TTLs from the key's previous row, or else its next one. A key without any size
/// borrows another key's. Returns the first size of each key.
fn fill_in(rows: &mut [Row], keys: usize) -> Vec<u32> {
    let mut first = vec![
        Known {
            value_len: UNKNOWN,
            ttl: None
        };
        keys
    ];
    let tells_ttl = |row: &Row| match row.op {
        Op::Set => row.ttl_seconds,
        Op::Get => row.ttl_seconds.filter(|ttl| *ttl > 0),
        Op::Delete => None,
    };
    for row in rows.iter() {
        let known = &mut first[row.key as usize];
        if known.value_len == UNKNOWN {
            known.value_len = row.value_len;
        }
        known.ttl = known.ttl.or(tells_ttl(row));
    }
    let sizes: Vec<u32> = first
        .iter()
        .map(|known| known.value_len)
        .filter(|size| *size != UNKNOWN)
        .collect();
    for (number, known) in (0_u64..).zip(&mut first) {
        if known.value_len == UNKNOWN {
            #[expect(clippy::cast_possible_truncation, reason = "a remainder below the length")]
            let another = (mix(number) % sizes.len().max(1) as u64) as usize;
            known.value_len = sizes.get(another).copied().unwrap_or(0);
        }
    }
    let value_lens = first.iter().map(|known| known.value_len).collect();
    let mut last = first;
    for row in rows {
        let known = &mut last[row.key as usize];
        if row.value_len == UNKNOWN {
            row.value_len = known.value_len;
        }
        known.value_len = row.value_len;
        match tells_ttl(row) {
            Some(ttl) => known.ttl = Some(ttl),
            None if row.op == Op::Get => row.ttl_seconds = known.ttl.or(row.ttl_seconds),
            None => {}
        }
    }
    value_lens
}
