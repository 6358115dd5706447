//! The index that is stored under the key of a split value. It uses mcrouter's format, `1-CHUNKS-SUFFIX`, and
//! is marked by a client flag.

/// The client flag with which mcrouter marks the item that points to the chunks of a large value.
pub(super) const BIG: u32 = 0x8000;
/// Maximum chunks per value. This bounds the requests that a corrupt index can cause.
pub(super) const CHUNKS_MAX: usize = 16_384;

/// The index of a split value: the number of chunks and the suffix of their keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Index {
    pub chunks: usize,
    /// A random number that is part of each chunk's key, so that chunks of different values are never mixed.
    pub suffix: u32,
}

impl Index {
    pub(super) fn read(flags: u32, data: &[u8]) -> Option<Self> {
        if flags & BIG == 0 || data.len() > 32 {
            return None;
        }
        let text = std::str::from_utf8(data).ok()?;
        let mut parts = text.split('-');
        let version = parts.next()?;
        let chunks = parts.next()?;
        let suffix = parts.next()?;
        let chunks = chunks
            .parse()
            .ok()
            .filter(|chunks| (1..=CHUNKS_MAX).contains(chunks))?;
        let suffix = suffix.parse().ok()?;
        (version == "1" && parts.next().is_none()).then_some(Self { chunks, suffix })
    }

    pub(super) fn text(self) -> String {
        format!("1-{}-{}", self.chunks, self.suffix)
    }

    /// Returns the key under which one chunk of a large value is stored.
    pub(super) fn chunk_key(self, key: &[u8], chunk: usize) -> Vec<u8> {
        [key, format!(":{chunk}:{}", self.suffix).as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::{BIG, Index};

    #[test]
    fn an_index_is_a_flag_and_a_text_and_nothing_else_is_one() {
        let index = Index {
            chunks: 3,
            suffix: 77,
        };
        assert_eq!(Index::read(BIG | 5, index.text().as_bytes()), Some(index));
        assert_eq!(index.chunk_key(b"k", 2), b"k:2:77");
        for (flags, text) in [
            (5, "1-3-77"),
            (BIG, "2-3-77"),
            (BIG, "1-0-77"),
            (BIG, "1-99999999-77"),
            (BIG, "1-3"),
            (BIG, "1-3-7-7"),
            (BIG, ""),
        ] {
            assert_eq!(Index::read(flags, text.as_bytes()), None, "{text}");
        }
    }
}
