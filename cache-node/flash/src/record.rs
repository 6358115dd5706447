//! The format of an item's record in the flash log. All numbers are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | log id: a random number that each new log gets |
//! | 4..8 | length of the value |
//! | 8..16 | position in the log |
//! | 16..24 | cas unique |
//! | 24..28 | flags |
//! | 28..32 | expiry, Unix seconds, 0: never |
//! | 32..34 | length of the key |
//! | 34 | the store's state bits |
//! | 35 | zero |
//! | 36..40 | last read or write, Unix seconds |
//! | then | key, value, CRC-32 of all preceding bytes |
//!
//! The position and log id distinguish a record from one that an earlier pass or an earlier log left at the
//! same file offset.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::place::UNIT_BYTES;

/// The size of a flash record's header, which precedes the key.
pub(crate) const HEADER_BYTES: usize = 40;
/// The size of the CRC-32 checksum that follows a record's value.
pub(crate) const CHECKSUM_BYTES: usize = 4;

/// An item's metadata as stored on flash: everything except its key and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Attributes {
    /// The opaque client flags.
    pub flags: u32,
    /// The expiry in Unix seconds, or 0 for never.
    pub expires: u32,
    /// The time of the item's last read or write, in Unix seconds.
    pub accessed: u32,
    /// The item's cas unique, which is preserved on flash.
    pub cas: u64,
    /// The store's state bits, which this crate does not interpret.
    pub marks: u8,
}

/// Returns the length in 64-byte log units of a record with this key and value length.
pub(crate) fn units_for(key_len: usize, value_len: usize) -> u64 {
    (HEADER_BYTES + key_len + value_len + CHECKSUM_BYTES).div_ceil(UNIT_BYTES) as u64
}

/// Encodes the header of a flash record.
pub(crate) fn header(
    log: u32,
    position: u64,
    key_len: u16,
    value_len: u32,
    attributes: &Attributes,
) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[0..4].copy_from_slice(&log.to_le_bytes());
    header[4..8].copy_from_slice(&value_len.to_le_bytes());
    header[8..16].copy_from_slice(&position.to_le_bytes());
    header[16..24].copy_from_slice(&attributes.cas.to_le_bytes());
    header[24..28].copy_from_slice(&attributes.flags.to_le_bytes());
    header[28..32].copy_from_slice(&attributes.expires.to_le_bytes());
    header[32..34].copy_from_slice(&key_len.to_le_bytes());
    header[34] = attributes.marks;
    header[36..40].copy_from_slice(&attributes.accessed.to_le_bytes());
    header
}

/// A guard that adds a number of bytes to a shared memory counter, and subtracts them when it is dropped.
#[derive(Debug)]
pub(crate) struct Charge(Arc<AtomicUsize>, usize);

impl Charge {
    pub(crate) fn new(total: &Arc<AtomicUsize>, bytes: usize) -> Self {
        total.fetch_add(bytes, Ordering::Relaxed);
        Self(Arc::clone(total), bytes)
    }
}

impl Clone for Charge {
    fn clone(&self) -> Self {
        Self::new(&self.0, self.1)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// An item that was read from the drive and verified.
#[derive(Debug, Clone)]
pub struct Record {
    bytes: Vec<u8>,
    key_len: usize,
    value_len: usize,
    attributes: Attributes,
    _charge: Option<Charge>,
}

impl Record {
    /// Parses the record at the start of `bytes`. Returns `None` unless its checksum, log id and position all
    /// match.
    pub(crate) fn verify(bytes: Vec<u8>, log: u32, position: u64, charge: Option<Charge>) -> Option<Self> {
        let Header {
            key_len,
            value_len,
            attributes,
        } = Header::of(&bytes, log, position)?;
        let end = HEADER_BYTES + key_len + value_len;
        let checksum = bytes.get(end..end + CHECKSUM_BYTES)?;
        if crc32fast::hash(&bytes[..end]).to_le_bytes() != checksum {
            return None;
        }
        Some(Self {
            bytes,
            key_len,
            value_len,
            attributes,
            _charge: charge,
        })
    }

    /// Returns the key of the item in this record.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.bytes[HEADER_BYTES..HEADER_BYTES + self.key_len]
    }

    /// Returns the value of the item in this record.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        let start = HEADER_BYTES + self.key_len;
        &self.bytes[start..start + self.value_len]
    }

    /// Returns the item's metadata: flags, expiry, last access, cas unique and state bits.
    #[must_use]
    pub fn attributes(&self) -> Attributes {
        self.attributes
    }
}

/// Returns the record length in units from the header at the start of `bytes`, if that header has this log id
/// and position.
pub(crate) fn units_at(bytes: &[u8], log: u32, position: u64) -> Option<u64> {
    let header = Header::of(bytes, log, position)?;
    Some(units_for(header.key_len, header.value_len))
}

/// A parsed record header.
struct Header {
    key_len: usize,
    value_len: usize,
    attributes: Attributes,
}

impl Header {
    /// Parses the record header at the start of `bytes`, if it has this log id and position.
    fn of(bytes: &[u8], log: u32, position: u64) -> Option<Self> {
        let header = bytes.first_chunk::<HEADER_BYTES>()?;
        let four =
            |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
        let eight = |at: usize| u64::from(four(at)) | u64::from(four(at + 4)) << 32;
        (four(0) == log && eight(8) == position).then(|| Self {
            key_len: usize::from(u16::from_le_bytes([header[32], header[33]])),
            value_len: four(4) as usize,
            attributes: Attributes {
                flags: four(24),
                expires: four(28),
                accessed: four(36),
                cas: eight(16),
                marks: header[34],
            },
        })
    }
}
