//! Builds a `Trace` from parsed requests. It numbers the keys, makes times relative to the first request, and
//! fills in missing sizes and TTLs from the key's other requests.

use ahash::AHashMap;

use super::{Missed, Op, Row, Trace};
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::mix;

/// Maximum duration of a trace in seconds, so that its times in milliseconds fit in 32 bits.
const SECONDS_MAX: f64 = 4_000_000.0;
/// Rows may be out of order by this many seconds, because several servers may have written them.
const DISORDER_SECONDS: f64 = 60.0;
/// Maximum fraction of rows that may be further out of order than `DISORDER_SECONDS`.
const DISORDER_SHARE: f64 = 0.1;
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

/// The way in which a trace's rows are out of time order.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Disorder {
    Reversed,
    Mixed,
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

/// Statistics on the order of a trace's timestamps, used to detect unsorted traces.
#[derive(Debug, Default)]
struct Times {
    first: Option<f64>,
    last: f64,
    latest: f64,
    forward: u64,
    backward: u64,
    late: u64,
    /// The line of the first row whose time is earlier than the previous row's.
    backward_at: u64,
}

impl Requests {
    pub(super) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    /// Adds a request `times` times. `line` is used in error messages about row order.
    pub(super) fn push(&mut self, request: &Request<'_>, times: u64, line: u64) -> Result<(), String> {
        let key = request.key;
        if key.is_empty() || key.len() > 250 || key.iter().any(|byte| *byte <= b' ' || *byte == 0x7f) {
            return Err(format!(
                "key {:?} must have 1 to 250 bytes and no spaces",
                super::clip(&String::from_utf8_lossy(key))
            ));
        }
        let since = self.times.note(request.seconds, line);
        if since > SECONDS_MAX {
            return Err(format!(
                "a time {since} seconds after the first; expected at most {SECONDS_MAX}"
            ));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "between 0 and 4e9"
        )]
        let row = Row {
            at_ms: (since.max(0.0) * 1e3).round() as u32,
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

    /// Returns how the rows are out of time order and the first line that shows it, or `None` if they are
    /// sorted well enough.
    pub(super) fn disorder(&self) -> Option<(Disorder, u64)> {
        let times = &self.times;
        let is_reversed = times.backward > times.forward && times.last < times.first.unwrap_or(0.0);
        let is_mixed = times.late as f64 > DISORDER_SHARE * (times.forward + times.backward) as f64;
        match () {
            () if is_reversed => Some((Disorder::Reversed, times.backward_at)),
            () if is_mixed => Some((Disorder::Mixed, times.backward_at)),
            () => None,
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
    /// Records a row's timestamp and returns the seconds since the first row.
    fn note(&mut self, seconds: f64, line: u64) -> f64 {
        let Some(first) = self.first else {
            (self.first, self.last, self.latest) = (Some(seconds), seconds, seconds);
            return 0.0;
        };
        if seconds > self.last {
            self.forward += 1;
        } else if seconds < self.last {
            self.backward += 1;
            if self.backward == 1 {
                self.backward_at = line;
            }
        }
        self.late += u64::from(seconds < self.latest - DISORDER_SECONDS);
        (self.last, self.latest) = (seconds, self.latest.max(seconds));
        seconds - first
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
