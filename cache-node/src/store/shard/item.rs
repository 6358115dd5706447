//! The layout of an item in a segment. Each item is stored as a cell whose length is a multiple of four
//! bytes.
//!
//! ```text
//! header   u64  key length 8 | marks 8 | value length 16 | expiry 28 (`expiry.rs`) | last access 4 (high bits)
//! access   u16  last access, low bits: seconds modulo 2^20 (12 days)
//! key      1 to 250 bytes
//! flags    u32, only if not zero
//! cas      u64, only if it cannot be derived from the cell's position
//! value    bytes; for a large item: its row in the table of large values, u32, and its length, u32
//! padding  0 to 3 bytes
//! ```
//!
//! A cell with key length zero is not an item. If [`LARGE`] is set, it is a piece of a large value that was
//! saved in format 3, and its value begins with the row (u32) and the piece number (u32). Otherwise it is filler that covers a gap, and
//! its value length counts four-byte words.

/// The size of a cell's header, which precedes the key.
pub(super) const HEADER_BYTES: usize = 10;
/// The alignment of cells in a segment, in bytes.
pub(super) const WORD_BYTES: usize = 4;
/// The size of a large value's handle. A handle starts each piece in the log, and takes the place of the value in the
/// large item's own cell.
pub(super) const HANDLE_BYTES: usize = 8;

/// Header bit: the item's record includes client flags.
pub(super) const FLAGS: u64 = 1 << 8;
/// Header bit: the item's record includes an explicit cas unique, instead of one derived from its position.
pub(super) const CAS: u64 = 1 << 9;
/// Header bit: the item's cas unique has been sent to a client.
pub(super) const OBSERVED: u64 = 1 << 10;
pub(super) const STALE: u64 = 1 << 11;
pub(super) const WIN_SENT: u64 = 1 << 12;
pub(super) const FETCHED: u64 = 1 << 13;
/// Header bit: the value is large, and is stored in separate pieces.
pub(super) const LARGE: u64 = 1 << 14;
/// Header bit: the record is no longer in use, so its memory can be reclaimed.
pub(super) const DEAD: u64 = 1 << 15;

/// The position and mask of the expiry in the header.
const EXPIRY_SHIFT: u32 = 32;
const EXPIRY_MASK: u32 = (1 << 28) - 1;
const ACCESS_BITS: u32 = 20;
const ACCESS_MASK: u32 = (1 << ACCESS_BITS) - 1;

/// The 28 bits of an expiry. The shard's [`Window`](super::expiry::Window) gives them their meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PackedExpiry(pub(super) u32);

impl PackedExpiry {
    pub(super) const NEVER: Self = Self(0);
}

/// The ten-byte header of a cell: key and value lengths, state bits, expiry and last access time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    bits: u64,
    access: u16,
}

impl Header {
    /// Creates a cell header with no state bits set and `now` as its last access time.
    pub(super) fn new(key_len: usize, value_len: usize, expiry: PackedExpiry, now: u32) -> Self {
        debug_assert!(key_len < 256 && value_len < 65536);
        let bits =
            key_len as u64 & 0xff | (value_len as u64 & 0xffff) << 16 | u64::from(expiry.0) << EXPIRY_SHIFT;
        let mut header = Self { bits, access: 0 };
        header.touch(now);
        header
    }

    #[inline]
    pub(super) fn read(cell: &[u8]) -> Self {
        let bytes: &[u8; HEADER_BYTES] = cell.first_chunk().expect("a cell has a header");
        let (bits, access) = bytes.split_first_chunk().expect("eight of ten bytes");
        Self {
            bits: u64::from_le_bytes(*bits),
            access: u16::from_le_bytes(*access.first_chunk().expect("two of two bytes")),
        }
    }

    #[inline]
    pub(super) fn write(self, cell: &mut [u8]) {
        let bytes: &mut [u8; HEADER_BYTES] = cell.first_chunk_mut().expect("a cell has a header");
        bytes[..8].copy_from_slice(&self.bits.to_le_bytes());
        bytes[8..].copy_from_slice(&self.access.to_le_bytes());
    }

    #[inline]
    pub(super) fn key_len(self) -> usize {
        (self.bits & 0xff) as usize
    }

    #[inline]
    pub(super) fn value_len(self) -> usize {
        (self.bits >> 16 & 0xffff) as usize
    }

    pub(super) fn set_value_len(&mut self, bytes: usize) {
        self.bits = self.bits & !(0xffff << 16) | (bytes as u64 & 0xffff) << 16;
    }

    #[inline]
    pub(super) fn has(self, marks: u64) -> bool {
        self.bits & marks != 0
    }

    #[inline]
    pub(super) fn set(&mut self, marks: u64, on: bool) {
        if on {
            self.bits |= marks;
        } else {
            self.bits &= !marks;
        }
    }

    #[inline]
    pub(super) fn expiry(self) -> PackedExpiry {
        PackedExpiry((self.bits >> EXPIRY_SHIFT) as u32 & EXPIRY_MASK)
    }

    pub(super) fn set_expiry(&mut self, expiry: PackedExpiry) {
        self.bits &= !(u64::from(EXPIRY_MASK) << EXPIRY_SHIFT);
        self.bits |= u64::from(expiry.0) << EXPIRY_SHIFT;
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "split into its two halves")]
    pub(super) fn touch(&mut self, now: u32) {
        self.access = now as u16;
        self.bits = self.bits & !(0xf << 60) | u64::from(now >> 16 & 0xf) << 60;
    }

    /// Returns the item's last access time. It is exact only if the access was less than 12 days ago.
    #[inline]
    pub(super) fn last_access(self, now: u32) -> u32 {
        let kept = (self.bits >> 60) as u32 & 0xf;
        let age = now.wrapping_sub(kept << 16 | u32::from(self.access)) & ACCESS_MASK;
        now.saturating_sub(age)
    }

    /// Returns the offset in the cell just after the key, where the optional client flags start.
    #[inline]
    pub(super) fn flags_at(self) -> usize {
        HEADER_BYTES + self.key_len()
    }

    #[inline]
    pub(super) fn cas_at(self) -> usize {
        self.flags_at() + if self.has(FLAGS) { 4 } else { 0 }
    }

    #[inline]
    pub(super) fn value_at(self) -> usize {
        self.cas_at() + if self.has(CAS) { 8 } else { 0 }
    }

    /// Returns the total size of the cell in bytes, including header and padding.
    #[inline]
    pub(super) fn cell_bytes(self) -> usize {
        (self.value_at() + self.value_len()).next_multiple_of(WORD_BYTES)
    }
}

/// Computes the size in bytes of the cell that an item with these parts needs.
pub(super) fn cell_bytes(key_len: usize, value_len: usize, has_flags: bool, has_cas: bool) -> usize {
    let optional = if has_flags { 4 } else { 0 } + if has_cas { 8 } else { 0 };
    (HEADER_BYTES + key_len + optional + value_len).next_multiple_of(WORD_BYTES)
}

/// One record in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Record {
    /// Unused space: filler or a dead cell.
    Gap {
        bytes: usize,
    },
    Item(Header),
    Piece(Header),
}

impl Record {
    /// Parses the record at the start of `cell`.
    #[inline]
    pub(super) fn read(cell: &[u8]) -> Self {
        let low = u64::from(u32::from_le_bytes(
            *cell.first_chunk().expect("four bytes at least"),
        ));
        if low & 0xff == 0 && low & LARGE == 0 {
            return Self::Gap {
                bytes: (low >> 16) as usize * WORD_BYTES,
            };
        }
        let header = Header::read(cell);
        if header.has(DEAD) {
            Self::Gap {
                bytes: header.cell_bytes(),
            }
        } else if header.key_len() == 0 {
            Self::Piece(header)
        } else {
            Self::Item(header)
        }
    }

    pub(super) fn bytes(self) -> usize {
        match self {
            Self::Gap { bytes } => bytes,
            Self::Item(header) | Self::Piece(header) => header.cell_bytes(),
        }
    }
}

/// Passes the expiry of each item that has one through `change`. `cells` are the used bytes of a segment.
pub(super) fn change_expiries(cells: &mut [u8], change: impl Fn(PackedExpiry) -> PackedExpiry) {
    let mut offset = 0;
    while offset < cells.len() {
        let record = Record::read(&cells[offset..]);
        if let Record::Item(mut header) = record
            && header.expiry() != PackedExpiry::NEVER
            && let changed = change(header.expiry())
            // Avoid dirtying pages that do not change.
            && changed != header.expiry()
        {
            header.set_expiry(changed);
            header.write(&mut cells[offset..]);
        }
        offset += record.bytes().max(WORD_BYTES);
    }
}

/// Writes a filler record over unused space, so that a scan of the segment can skip it. The gap must be a
/// multiple of four bytes and under 256 KiB.
pub(super) fn write_filler(gap: &mut [u8]) {
    let words = u32::try_from(gap.len() / WORD_BYTES).expect("a gap is within a cell");
    debug_assert!(words < 65536);
    if let Some(header) = gap.first_chunk_mut::<WORD_BYTES>() {
        *header = (words << 16).to_le_bytes();
    }
}

#[inline]
pub(super) fn read_u32(cell: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*cell[at..].first_chunk().expect("the layout says it is there"))
}

#[inline]
pub(super) fn read_u64(cell: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*cell[at..].first_chunk().expect("the layout says it is there"))
}

/// A reference to a large value's row in the table of large values. `number` is the value's length in the
/// item's own cell, and the piece number in a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) struct Handle {
    pub(in crate::store) row: u32,
    pub(in crate::store) number: u32,
}

impl Handle {
    pub(super) fn read(cell: &[u8], header: Header) -> Self {
        let at = header.value_at();
        Self {
            row: read_u32(cell, at),
            number: read_u32(cell, at + 4),
        }
    }

    pub(super) fn to_bytes(self) -> [u8; HANDLE_BYTES] {
        (u64::from(self.row) | u64::from(self.number) << 32).to_le_bytes()
    }
}

/// The parts of a new cell that precede its value: header, key, client flags and cas unique.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordPrefix<'a> {
    /// The cell's header. [`write`](Self::write) sets the bits that say whether client flags and a cas unique
    /// follow.
    pub(super) header: Header,
    /// The header's expiry before it was packed, or zero for never.
    pub(super) expires: u32,
    pub(super) key: &'a [u8],
    pub(super) flags: u32,
    pub(super) cas: Option<u64>,
}

impl RecordPrefix<'_> {
    pub(super) fn cell_bytes(&self) -> usize {
        cell_bytes(
            self.key.len(),
            self.header.value_len(),
            self.flags != 0,
            self.cas.is_some(),
        )
    }

    /// Writes the prefix and returns the slice for the value.
    #[inline(always)]
    pub(super) fn write<'c>(&self, cell: &'c mut [u8]) -> &'c mut [u8] {
        let mut header = self.header;
        header.set(FLAGS, self.flags != 0);
        header.set(CAS, self.cas.is_some());
        header.write(cell);
        let flags_at = header.flags_at();
        let cas_at = header.cas_at();
        let value_at = header.value_at();
        cell[HEADER_BYTES..flags_at].copy_from_slice(self.key);
        if self.flags != 0 {
            cell[flags_at..cas_at].copy_from_slice(&self.flags.to_le_bytes());
        }
        if let Some(cas) = self.cas {
            cell[cas_at..value_at].copy_from_slice(&cas.to_le_bytes());
        }
        &mut cell[value_at..value_at + header.value_len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_keeps_each_of_its_fields() {
        for (key_len, value_len, expires, now) in [(1, 0, 0, 2), (250, 65535, EXPIRY_MASK, 0x000f_ffff)] {
            let mut header = Header::new(key_len, value_len, PackedExpiry(expires), now);
            header.set(STALE | OBSERVED, true);
            header.set(STALE, false);
            let mut cell = [0; HEADER_BYTES];
            header.write(&mut cell);
            let read = Header::read(&cell);
            assert_eq!(read, header);
            assert_eq!(
                (
                    read.key_len(),
                    read.value_len(),
                    read.expiry().0,
                    read.last_access(now)
                ),
                (key_len, value_len, expires, now)
            );
            assert!(read.has(OBSERVED) && !read.has(STALE) && !read.has(DEAD));
            let mut moved = read;
            moved.set_expiry(PackedExpiry(77));
            assert_eq!((moved.expiry().0, moved.last_access(now)), (77, now));
        }
    }

    #[test]
    fn the_last_access_is_exact_for_twelve_days() {
        let written = 3_000_000;
        let header = Header::new(1, 1, PackedExpiry::NEVER, written);
        for age in [0, 1, 59, 86_400, 1_048_575] {
            assert_eq!(header.last_access(written + age), written);
        }
        assert_eq!(Header::new(1, 1, PackedExpiry::NEVER, 5).last_access(9), 5);
    }

    #[test]
    fn a_walk_meets_items_pieces_and_gaps() {
        let mut segment = vec![0xee; 256];
        let front = RecordPrefix {
            header: Header::new(3, 5, PackedExpiry(9), 2),
            expires: 9,
            key: b"key",
            flags: 7,
            cas: Some(99),
        };
        front.write(&mut segment).copy_from_slice(b"value");
        let Record::Item(header) = Record::read(&segment) else {
            panic!("an item")
        };
        assert_eq!(header.cell_bytes(), 32);
        assert_eq!(
            (
                read_u32(&segment, header.flags_at()),
                read_u64(&segment, header.cas_at())
            ),
            (7, 99)
        );
        assert_eq!(&segment[header.value_at()..][..5], b"value");

        let mut dead = header;
        dead.set(DEAD, true);
        dead.write(&mut segment);
        assert_eq!(Record::read(&segment), Record::Gap { bytes: 32 });

        write_filler(&mut segment[32..36]);
        assert_eq!(Record::read(&segment[32..]), Record::Gap { bytes: 4 });

        let mut piece = Header::new(0, HANDLE_BYTES + 1, PackedExpiry::NEVER, 2);
        piece.set(LARGE, true);
        let handle = Handle { row: 3, number: 4 };
        RecordPrefix {
            header: piece,
            expires: 0,
            key: b"",
            flags: 0,
            cas: None,
        }
        .write(&mut segment[36..])[..HANDLE_BYTES]
            .copy_from_slice(&handle.to_bytes());
        let Record::Piece(header) = Record::read(&segment[36..]) else {
            panic!("a piece")
        };
        assert_eq!(Handle::read(&segment[36..], header), handle);
    }
}
