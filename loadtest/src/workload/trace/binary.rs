//! libCacheSim's binary traces: records of one length, little-endian. Each is a get of an object, unless the record says otherwise.
//!
//! | format | record |
//! |---|---|
//! | oracleGeneral | time u32, object u64, size u32, next access i64 |
//! | lcs | a header of 8,192 bytes with the version; then as oracleGeneral, from version 2 on with an operation, from 3 on with a TTL |
//! | vscsi | version 1 or 2 of a disk's trace: time in µs, block, length |
//! | twr | time u32, object u64, key length (10 bits) and value length (22), operation (8 bits) and TTL (24) |

use std::io::{self, BufRead, Read};
use std::path::Path;

use super::requests::{Request, Requests};
use super::{Op, Problem, VALUE_LEN_MAX};
use crate::text::{Peeked, peek};

const LCS_MAGIC: [u8; 8] = 0x1234_5678_9abc_def0_u64.to_le_bytes();
const LCS_HEADER: usize = 8_192;
/// The record length in bytes for each lcs format version, starting with version 1.
const LCS_RECORDS: [usize; 8] = [24, 28, 36, 40, 44, 52, 68, 100];
/// Number of leading bytes used to detect the format.
const START: usize = 240;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    OracleGeneral,
    /// libCacheSim's lcs format, with its version number.
    Lcs(u64),
    Vscsi1,
    Vscsi2,
    Twr,
    /// A variant of the binary Twitter trace format (twr), with two extra bytes per record for the client.
    TwrNs,
}

fn u16_at(record: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([record[at], record[at + 1]])
}

fn u32_at(record: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(record[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(record: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(record[at..at + 8].try_into().expect("eight bytes"))
}

/// Detects a binary trace format from the file's first bytes or its name. Returns `None` for a text file.
pub(super) fn format(name: &str, start: &[u8]) -> Result<Option<Format>, Problem> {
    if start.starts_with(&LCS_MAGIC) {
        let version = start.get(8..16).map_or(0, |version| u64_at(version, 0));
        return match usize::try_from(version).unwrap_or(0) {
            1..=8 => Ok(Some(Format::Lcs(version))),
            _ => Err(Problem::File(format!(
                "lcs traces of version {version} are not known; expected 1 to 8"
            ))),
        };
    }
    // Zero bytes indicate a binary file, except in UTF-16 text, where every other byte is zero.
    let words = |first: usize| {
        let mut bytes = start.iter().skip(first).step_by(2);
        bytes.all(|byte| byte.is_ascii() && *byte > 0)
    };
    let has_mark = start.starts_with(&[0xff, 0xfe]) || start.starts_with(&[0xfe, 0xff]);
    let is_text = !start.contains(&0) || has_mark || words(0) || words(1);
    if is_text {
        return Ok(None);
    }
    let name = Path::new(name).file_name().unwrap_or_default();
    let name = name.to_string_lossy().to_lowercase();
    // The format ends a name such as `twr_cluster52.oracleGeneral`. Of two words at one place, the later one wins.
    let words = [
        ("oraclegeneral", Format::OracleGeneral),
        ("twr", Format::Twr),
        ("twrns", Format::TwrNs),
    ];
    let named = words
        .iter()
        .filter_map(|(word, format)| Some((name.rfind(word)?, *format)));
    let named = named.max_by_key(|(at, _)| *at).map(|(_, format)| format);
    let by_content = words
        .map(|(_, format)| format)
        .into_iter()
        .find(|format| format.fits(start));
    let versions = |at: usize, record: usize| {
        let version = |number: usize| u16_at(start, number * record + at) >> 8;
        (start.len() >= 2 * record).then(|| [version(0), version(1)])
    };
    match () {
        () if versions(2, 40) == Some([2, 2]) => Ok(Some(Format::Vscsi2)),
        () if versions(14, 32) == Some([1, 1]) => Ok(Some(Format::Vscsi1)),
        () if named.is_some_and(|format| format.fits(start)) => Ok(named),
        () if by_content.or(named).is_some() => Ok(by_content.or(named)),
        () => Err(Problem::File(
            "this is neither text nor a known binary trace; expected CSV, or libCacheSim's oracleGeneral, lcs, vscsi or twr \
             (named so, for example trace.oracleGeneral.zst)"
                .to_owned(),
        )),
    }
}

impl Format {
    /// Whether a file begins like one of oracleGeneral or twr: its times do not fall, and its other fields are plausible.
    fn fits(self, start: &[u8]) -> bool {
        let records: Vec<&[u8]> = start.chunks_exact(self.record_len()).collect();
        let rises = records.is_sorted_by_key(|record| u32_at(record, 0));
        let fits = |record: &&[u8]| match self {
            Self::Twr | Self::TwrNs => (1..=14).contains(&record[19]) && u32_at(record, 12) >> 22 <= 250,
            _ => {
                let next = u64_at(record, 16).cast_signed();
                u32_at(record, 12) < 1 << 30 && (next == i64::MAX || (-1..1 << 40).contains(&next))
            }
        };
        let has_size = records.iter().any(|record| u32_at(record, 12) > 0);
        records.len() >= 2 && rises && has_size && records.iter().all(fits)
    }

    fn record_len(self) -> usize {
        match self {
            Self::OracleGeneral => 24,
            Self::Lcs(version) => LCS_RECORDS[usize::try_from(version - 1).expect("1 to 8")],
            Self::Vscsi1 => 32,
            Self::Vscsi2 => 40,
            Self::Twr => 20,
            Self::TwrNs => 22,
        }
    }

    /// Decodes a record into its time in seconds, object id, size (key plus value), operation and TTL.
    fn record(self, record: &[u8]) -> (f64, u64, u64, Op, Option<u32>) {
        match self {
            Self::OracleGeneral | Self::Lcs(1) => (
                u32_at(record, 0).into(),
                u64_at(record, 4),
                u32_at(record, 12).into(),
                Op::Get,
                None,
            ),
            Self::Lcs(2) => (
                u32_at(record, 0).into(),
                u64_at(record, 4),
                u32_at(record, 12).into(),
                operation(record[16]),
                None,
            ),
            Self::Lcs(_) => (
                u32_at(record, 0).into(),
                u64_at(record, 4),
                u64_at(record, 12),
                operation(record[20]),
                Some(u32_at(record, 24)),
            ),
            Self::Vscsi1 => (
                u64_at(record, 24) as f64 / 1e6,
                u64_at(record, 16),
                u32_at(record, 4).into(),
                Op::Get,
                None,
            ),
            Self::Vscsi2 => (
                u64_at(record, 24) as f64 / 1e6,
                u64_at(record, 16),
                u32_at(record, 8).into(),
                Op::Get,
                None,
            ),
            Self::Twr | Self::TwrNs => {
                let sizes = u32_at(record, 12);
                let ends = u32_at(record, 16);
                // A value length of 0 means that the get missed, so the size is unknown.
                let value = u64::from(sizes & 0x003f_ffff);
                let size = if value == 0 {
                    0
                } else {
                    value + u64::from(sizes >> 22)
                };
                let [.., op] = ends.to_le_bytes();
                (
                    u32_at(record, 0).into(),
                    u64_at(record, 4),
                    size,
                    operation(op),
                    Some(ends & 0x00ff_ffff),
                )
            }
        }
    }
}

/// Maps a libCacheSim operation code to an operation. 1, 2 and 12 are reads, 9 is a delete, and the other
/// known codes are writes.
fn operation(code: u8) -> Op {
    match code {
        3..=8 | 10 | 11 | 13 | 14 => Op::Set,
        9 => Op::Delete,
        _ => Op::Get,
    }
}

/// Reads a binary trace into `requests`. If the file is text, returns the source unconsumed instead.
pub(super) fn read<R: BufRead>(
    name: &str,
    source: R,
    limit: u64,
    requests: &mut Requests,
) -> Result<Option<Peeked<R>>, Problem> {
    let (start, mut source) = peek(source, START)?;
    let Some(format) = format(name, &start)? else {
        return Ok(Some(source));
    };
    if matches!(format, Format::Lcs(_)) {
        io::copy(&mut source.by_ref().take(LCS_HEADER as u64), &mut io::sink())?;
    }
    requests.marks_misses = matches!(format, Format::Twr | Format::TwrNs);
    let mut record = vec![0; format.record_len()];
    let mut number = 0;
    while requests.len() < limit && !source.fill_buf()?.is_empty() {
        source.read_exact(&mut record)?;
        number += 1;
        let (seconds, object, size, op, ttl) = format.record(&record);
        let key = object.to_string();
        let value_len = u32::try_from(size.saturating_sub(key.len() as u64))
            .map_or(VALUE_LEN_MAX, |len| len.min(VALUE_LEN_MAX));
        let request = Request {
            seconds,
            key: key.as_bytes(),
            value_len: if op == Op::Set || (op == Op::Get && size > 0) {
                Some(value_len)
            } else {
                None
            },
            op,
            ttl: ttl.filter(|ttl| *ttl > 0 || op == Op::Set),
        };
        requests
            .push(&request, 1)
            .map_err(|what| Problem::Row { line: number, what })?;
    }
    Ok(None)
}
