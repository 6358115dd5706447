//! A queue of keys with their sequence numbers, packed into blocks. Millions of keys need no allocation each, and
//! are dropped in milliseconds.

use std::collections::VecDeque;

/// The keys of one block. The blocks at both ends of a queue may have unused room.
const BLOCK_KEYS: usize = 256;

#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub sequence: u64,
    pub since_unix: u64,
    /// Whether the last attempt to save this pending delete to disk failed.
    pub is_unsaved: bool,
    /// Whether it needs no delete any more. It keeps its place until those before it are removed.
    pub is_void: bool,
    /// Where its key ends in the block's bytes.
    end: u32,
}

#[derive(Debug, Default)]
struct Block {
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

impl Block {
    fn key(&self, place: usize) -> &[u8] {
        let start = place.checked_sub(1).map_or(0, |before| self.entries[before].end);
        &self.bytes[start as usize..self.entries[place].end as usize]
    }
}

#[derive(Debug, Default)]
pub(super) struct Packed {
    blocks: VecDeque<Block>,
    /// How many entries of the first block were removed. It has at least one more.
    removed: usize,
}

impl Packed {
    /// `sequence` must be higher than all before.
    pub(super) fn push(&mut self, sequence: u64, since_unix: u64, key: &[u8]) {
        let open = self.blocks.pop_back_if(|last| last.entries.len() < BLOCK_KEYS);
        let mut block = open.unwrap_or_default();
        block.bytes.extend_from_slice(key);
        block.entries.push(Entry {
            sequence,
            since_unix,
            is_unsaved: false,
            is_void: false,
            end: u32::try_from(block.bytes.len()).expect("keys are short"),
        });
        if block.entries.len() == BLOCK_KEYS {
            // A copy leaves the grown buffer whole for the next block. Shrinking it would leave a hole.
            block.bytes = block.bytes.clone();
        }
        self.blocks.push_back(block);
    }

    pub(super) fn first(&self) -> Option<(&Entry, &[u8])> {
        let block = self.blocks.front()?;
        Some((&block.entries[self.removed], block.key(self.removed)))
    }

    pub(super) fn remove_first(&mut self) {
        self.removed += 1;
        if (self.blocks.front()).is_none_or(|block| block.entries.len() == self.removed) {
            self.blocks.pop_front();
            self.removed = 0;
        }
    }

    pub(super) fn find(&mut self, sequence: u64) -> Option<(&mut Entry, &[u8])> {
        self.first().filter(|(first, _)| first.sequence <= sequence)?;
        let after = self
            .blocks
            .partition_point(|block| block.entries[0].sequence <= sequence);
        let Block { entries, bytes } = &mut self.blocks[after - 1];
        let place = entries
            .binary_search_by_key(&sequence, |entry| entry.sequence)
            .ok()?;
        let start = place.checked_sub(1).map_or(0, |before| entries[before].end);
        let key = &bytes[start as usize..entries[place].end as usize];
        Some((&mut entries[place], key))
    }

    /// The entries that are not void.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Entry, &[u8])> {
        let all =
            (self.blocks.iter()).flat_map(|block| (0..block.entries.len()).map(move |place| (block, place)));
        let left = all
            .skip(self.removed)
            .filter(|(block, place)| !block.entries[*place].is_void);
        left.map(|(block, place)| (&block.entries[place], block.key(place)))
    }

    pub(super) fn len(&self) -> usize {
        let last = self.blocks.back().map_or(0, |block| block.entries.len());
        self.blocks.len().saturating_sub(1) * BLOCK_KEYS + last - self.removed
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::{BLOCK_KEYS, Packed};

    #[test]
    fn it_behaves_like_a_plain_queue_across_blocks() {
        let mut packed = Packed::default();
        let mut plain = VecDeque::new();
        let mut sequence = 0;
        let rounds = [
            (1, 1),
            (BLOCK_KEYS, BLOCK_KEYS),
            (3 * BLOCK_KEYS, 300),
            (7, 200),
            (1, 276),
        ];
        for (added, removed) in rounds {
            for _ in 0..added {
                sequence += 2;
                let key = sequence.to_string().repeat(plain.len() % 3).into_bytes();
                packed.push(sequence, 0, &key);
                plain.push_back((sequence, key));
            }
            for (gone, key) in plain.drain(..removed) {
                assert_eq!(packed.first().map(|(_, key)| key), Some(&key[..]));
                packed.remove_first();
                assert!(packed.find(gone).is_none());
            }
            assert_eq!(packed.len(), plain.len());
            assert!(
                packed
                    .iter()
                    .map(|(entry, key)| (entry.sequence, key))
                    .eq(plain.iter().map(|(sequence, key)| (*sequence, &key[..])))
            );
            for (sequence, key) in &plain {
                assert_eq!(packed.find(*sequence).map(|(_, key)| key), Some(&key[..]));
                assert!(packed.find(sequence + 1).is_none());
            }
        }
        assert!(packed.first().is_none());
    }
}
