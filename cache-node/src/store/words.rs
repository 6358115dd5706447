//! The numbers and lists of a saved store, and the reasons why a saved store is refused.

/// Why a saved store cannot be restored with the current configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ImageError {
    #[error("the largest item size (-I) was {was} bytes when the items were saved, and is {is} bytes now")]
    ItemSize { was: u64, is: u64 },
    #[error(
        "the memory limit (-m) is too different from the one that the items were saved with ({shards} shards, segments of {segment_bytes} bytes)"
    )]
    Geometry { shards: u32, segment_bytes: u32 },
    #[error("the items were saved by a build that hashes keys differently")]
    Hashing,
    #[error("the saved items need more memory than -m allows now")]
    TooLarge,
}

/// Invalid data in a saved store. The checksum was correct, so this program did not write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the saved files have an invalid value: {0}")]
pub struct Malformed(pub(crate) &'static str);

/// Serialises little-endian numbers and lists into a byte buffer.
#[derive(Debug, Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn u8(&mut self, number: u8) {
        self.0.push(number);
    }

    pub(crate) fn u32(&mut self, number: u32) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    pub(crate) fn u64(&mut self, number: u64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    /// Writes the length of a list.
    pub(crate) fn len(&mut self, len: usize) {
        self.u64(len as u64);
    }

    pub(crate) fn list(&mut self, numbers: impl ExactSizeIterator<Item = u32>) {
        self.len(numbers.len());
        numbers.for_each(|number| self.u32(number));
    }
}

/// Reads little-endian numbers and lists from the front of a byte slice.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// The name of the part of the file being read, for error messages.
    part: &'static str,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8], part: &'static str) -> Self {
        Self { rest: bytes, part }
    }

    /// Records which part of the file is being read, for later error messages.
    pub(crate) fn part(&mut self, part: &'static str) -> &mut Self {
        self.part = part;
        self
    }

    pub(crate) fn malformed(&self) -> Malformed {
        Malformed(self.part)
    }

    /// Returns an error unless `holds` is true.
    pub(crate) fn demand(&self, holds: bool) -> Result<(), Malformed> {
        if holds { Ok(()) } else { Err(self.malformed()) }
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or(Malformed(self.part))?;
        self.rest = rest;
        Ok(*taken)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(self.take::<1>()?[0])
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_le_bytes(self.take()?))
    }

    pub(crate) fn usize(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.u64()?).map_err(|_too_large| self.malformed())
    }

    /// Reads a list length, and checks that so many elements of `each` bytes fit in the remaining input.
    pub(crate) fn len(&mut self, each: usize) -> Result<usize, Malformed> {
        let len = self.usize()?;
        self.demand(
            len.checked_mul(each)
                .is_some_and(|bytes| bytes <= self.rest.len()),
        )?;
        Ok(len)
    }

    pub(crate) fn list(&mut self) -> Result<Vec<u32>, Malformed> {
        (0..self.len(4)?).map(|_| self.u32()).collect()
    }

    /// Returns an error if any input is left.
    pub(crate) fn end(self) -> Result<(), Malformed> {
        self.demand(self.rest.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_lists_come_back_and_nothing_is_read_past_the_end() {
        let mut out = Writer::default();
        out.u8(7);
        out.u32(u32::MAX);
        out.u64(1 << 40);
        out.list([3, 2, 1].into_iter());
        let bytes = out.0;
        let mut words = Reader::new(&bytes, "test");
        assert_eq!(words.u8(), Ok(7));
        assert_eq!(words.u32(), Ok(u32::MAX));
        assert_eq!(words.u64(), Ok(1 << 40));
        assert_eq!(words.list(), Ok(vec![3, 2, 1]));
        assert_eq!(words.u8(), Err(Malformed("test")));
        assert_eq!(words.end(), Ok(()));

        let mut words = Reader::new(&bytes[13..bytes.len() - 1], "list");
        assert_eq!(words.list(), Err(Malformed("list")), "longer than what is there");
        let mut words = Reader::new(&[0xff; 12], "list");
        assert_eq!(words.list(), Err(Malformed("list")), "absurdly long");
    }
}
