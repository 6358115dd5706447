//! Saves the flash index to a file at shutdown and loads it at startup. All numbers in the file are
//! little-endian.
//!
//! | content | length |
//! |---|---|
//! | `HEARTHFL`, version 2 (32 bits), log id (32 bits) | 16 |
//! | hash seed, segments in the file, number of the open segment, position before which records are invalid, tables per part, and the marker of [`Flash::close`](crate::Flash::close) (64 bits each) | 48 |
//! | for each of the 64 parts, and for the table of slots: its offset and its length in bytes (64 bits each) | 1,040 |
//! | CRC-32 of all preceding bytes | 4 |
//! | the parts: for each table, the number of its entries (32 bits) and the entries (64 bits each); then a CRC-32 | |
//! | the slots: segment number (64 bits), two expiries and the number of copies (32 bits each), the copies (16 bits each); then a CRC-32 | |
//!
//! Version 1 has no table of slots: segment `n` lies in slot `n % segments`. Before the offsets it has the number of
//! items in each slot (32 bits each).

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use parking_lot::Mutex;

use crate::PARTS;
use crate::index::Part;
use crate::log::Log;
use crate::segments::{NEVER, Slot};

const MAGIC: &[u8; 8] = b"HEARTHFL";
const VERSION: u32 = 2;
const FIXED_BYTES: usize = 64;
const HEAD_BYTES: usize = FIXED_BYTES + (PARTS + 1) * 16 + size_of::<u32>();

/// The header of a saved flash index: the log's state and the index layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) log: u32,
    pub(crate) seed: u64,
    /// The number of segments that fit in the flash file.
    pub(crate) slots: u64,
    /// The sequence number of the segment that the log fills next.
    pub(crate) number: u64,
    pub(crate) forgotten: u64,
    /// The number of tables in each part of the index.
    pub(crate) tables: u64,
    /// A number that the caller chose to identify this saved index.
    pub(crate) mark: u64,
}

/// A saved index that was loaded.
pub(crate) struct Saved {
    pub(crate) head: Head,
    pub(crate) slots: Vec<Slot>,
    pub(crate) parts: Vec<Mutex<Part>>,
}

impl Head {
    fn encode(&self, parts: &[(u64, u64)]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES);
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&self.log.to_le_bytes());
        for number in [
            self.seed,
            self.slots,
            self.number,
            self.forgotten,
            self.tables,
            self.mark,
        ] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for (start, len) in parts {
            bytes.extend_from_slice(&start.to_le_bytes());
            bytes.extend_from_slice(&len.to_le_bytes());
        }
        seal(&mut bytes);
        bytes
    }
}

/// Appends the CRC-32 of `bytes` to them.
fn seal(bytes: &mut Vec<u8>) {
    let checksum = crc32fast::hash(bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
}

/// Verifies and strips the trailing CRC-32. Returns `None` if it does not match.
fn unseal(bytes: &[u8]) -> Option<&[u8]> {
    let (bytes, checksum) = bytes.split_last_chunk::<4>()?;
    (crc32fast::hash(bytes) == u32::from_le_bytes(*checksum)).then_some(bytes)
}

fn fours(bytes: &[u8]) -> impl Iterator<Item = u32> {
    bytes
        .as_chunks::<4>()
        .0
        .iter()
        .map(|four| u32::from_le_bytes(*four))
}

fn eights(bytes: &[u8]) -> impl Iterator<Item = u64> {
    bytes
        .as_chunks::<8>()
        .0
        .iter()
        .map(|eight| u64::from_le_bytes(*eight))
}

/// Saves the flash index to a temporary file, and renames that to `path` once it is complete.
pub(crate) fn save(path: &Path, head: &Head, parts: &[Mutex<Part>], log: &Log) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let file = atomic_file::private::open(&new, OpenOptions::new().write(true).create(true).truncate(true))?;
    let mut out = BufWriter::with_capacity(1 << 20, &file);
    let mut places = Vec::with_capacity(PARTS);
    let mut at = HEAD_BYTES as u64;
    out.write_all(&[0; HEAD_BYTES])?;
    for part in parts {
        let mut bytes = Vec::new();
        for table in part.lock().tables(log.tail(), |place| log.holds(place)) {
            let len = u32::try_from(table.len()).map_err(io::Error::other)?;
            bytes.extend_from_slice(&len.to_le_bytes());
            bytes.extend(table.iter().flat_map(|entry| entry.to_le_bytes()));
        }
        seal(&mut bytes);
        out.write_all(&bytes)?;
        places.push((at, bytes.len() as u64));
        at += bytes.len() as u64;
    }
    let slots = encode_slots(log.segments.slots());
    out.write_all(&slots)?;
    places.push((at, slots.len() as u64));
    out.flush()?;
    drop(out);
    file.write_all_at(&head.encode(&places), 0)?;
    file.sync_all()?;
    fs::rename(new, path)
}

fn encode_slots(slots: &[Slot]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for slot in slots {
        bytes.extend_from_slice(&slot.number.to_le_bytes());
        let replicas = u32::try_from(slot.replicas.len()).unwrap_or(u32::MAX);
        bytes.extend(
            [slot.last_expiry, slot.half_expiry, replicas]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        bytes.extend(slot.replicas.iter().flat_map(|offset| offset.to_le_bytes()));
    }
    seal(&mut bytes);
    bytes
}

fn decode_slots(mut bytes: &[u8]) -> Option<Vec<Slot>> {
    let mut slots = Vec::new();
    while let Some((fixed, rest)) = bytes.split_first_chunk::<20>() {
        let mut numbers = fours(&fixed[8..]);
        let last_expiry = numbers.next()?;
        let half_expiry = numbers.next()?;
        let (replicas, rest) = rest.split_at_checked(numbers.next()? as usize * size_of::<u16>())?;
        let replicas = replicas
            .as_chunks::<2>()
            .0
            .iter()
            .map(|two| u16::from_le_bytes(*two));
        slots.push(Slot::new(
            eights(fixed).next()?,
            last_expiry,
            half_expiry,
            replicas.collect(),
        ));
        bytes = rest;
    }
    Some(slots)
}

/// Builds the table of slots for a saved index of version 1, which used the flash file as a ring and stored
/// no expiries.
fn slots_of_ring(head: &Head) -> Vec<Slot> {
    let number_in = |slot| {
        let behind = (head.number % head.slots + head.slots - slot) % head.slots;
        // The segment being filled has overwritten the oldest segment, so its slot counts as free.
        if behind == 0 {
            0
        } else {
            head.number.saturating_sub(behind)
        }
    };
    (0..head.slots)
        .map(|slot| Slot::new(number_in(slot), NEVER, NEVER, Vec::new()))
        .collect()
}

/// Reads one of the ranges that the header lists.
fn read_range(file: &File, [start, len]: [u64; 2]) -> Option<Vec<u8>> {
    if len > file.metadata().ok()?.len() {
        return None;
    }
    let mut bytes = vec![0; usize::try_from(len).ok()?];
    file.read_exact_at(&mut bytes, start).ok()?;
    bytes.truncate(unseal(&bytes)?.len());
    Some(bytes)
}

/// Reads the marker of a saved index, without verifying it.
pub(crate) fn mark(file: &File) -> Option<u64> {
    let mut bytes = [0; FIXED_BYTES];
    file.read_exact_at(&mut bytes, 0).ok()?;
    eights(&bytes).last()
}

/// Loads a saved index for a flash file of `slots` segments. Returns `None` if it is damaged or was saved for
/// another size.
pub(crate) fn load(mut file: &File, slots: u64, tables: usize) -> Option<Saved> {
    let mut bytes = vec![0; FIXED_BYTES];
    file.read_exact(&mut bytes).ok()?;
    let numbers: Vec<u64> = eights(&bytes[16..]).collect();
    let [seed, saved_slots, number, forgotten, saved_tables, mark] = numbers[..] else {
        return None;
    };
    let version = fours(&bytes[8..]).next()?;
    if !bytes.starts_with(MAGIC)
        || !(1..=VERSION).contains(&version)
        || (saved_slots, saved_tables) != (slots, tables as u64)
    {
        return None;
    }
    let head = Head {
        log: fours(&bytes[12..16]).next()?,
        seed,
        slots,
        number,
        forgotten,
        tables: saved_tables,
        mark,
    };
    let (skipped, ranges) = match version {
        1 => (usize::try_from(slots).ok()? * size_of::<u32>(), PARTS),
        _later => (0, PARTS + 1),
    };
    bytes.resize(FIXED_BYTES + skipped + ranges * 16 + size_of::<u32>(), 0);
    file.read_exact(&mut bytes[FIXED_BYTES..]).ok()?;
    let places: Vec<u64> = eights(&unseal(&bytes)?[FIXED_BYTES + skipped..]).collect();
    let (parts, rest) = places.as_chunks::<2>().0.split_at(PARTS);
    let slots = match rest.first() {
        Some(range) => decode_slots(&read_range(file, *range)?)?,
        None => slots_of_ring(&head),
    };
    let parts = load_parts(file, parts, tables)?;
    (slots.len() as u64 == head.slots).then_some(Saved { head, slots, parts })
}

/// Loads the parts of a saved index in parallel, with one thread per processor.
fn load_parts(file: &File, places: &[[u64; 2]], tables: usize) -> Option<Vec<Mutex<Part>>> {
    let parts: Vec<Mutex<Part>> = (0..PARTS).map(|_part| Mutex::new(Part::new(tables))).collect();
    let next = AtomicUsize::new(0);
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let load_some = || -> Option<()> {
        loop {
            let part = next.fetch_add(1, Ordering::Relaxed);
            let Some(range) = places.get(part) else {
                return Some(());
            };
            fill(&mut parts[part].lock(), &read_range(file, *range)?, tables)?;
        }
    };
    let are_whole = thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_thread| scope.spawn(load_some)).collect();
        threads
            .into_iter()
            .all(|thread| matches!(thread.join(), Ok(Some(()))))
    });
    are_whole.then_some(parts)
}

fn fill(part: &mut Part, mut bytes: &[u8], tables: usize) -> Option<()> {
    for table in 0..tables {
        let (len, rest) = bytes.split_first_chunk::<4>()?;
        let (entries, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize * size_of::<u64>())?;
        part.fill(table, eights(entries).collect());
        bytes = rest;
    }
    bytes.is_empty().then_some(())
}
