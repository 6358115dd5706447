//! A shard on its way out of one process and into the next: its tables, and the bytes of its frames as they are.

mod frames;
mod tables;

use std::io;

use mapped::MappedFile;

use super::Shard;
use super::arena::Arena;
use super::item::{Record, WORD_BYTES};
use super::segment::State;
use crate::store::StoreConfig;
use crate::store::geometry::Geometry;
use crate::store::image::{ImageError, Malformed};

/// One shard on its way out, taken from its store.
pub(crate) struct ShardImage {
    shard: Shard,
    pub(crate) tables: Vec<u8>,
}

impl ShardImage {
    pub(in crate::store) fn of(mut shard: Shard) -> Self {
        shard.prepare_for_image();
        let tables = tables::write(&shard);
        Self { shard, tables }
    }

    /// Whether the bytes lie in a file already, at the positions that they are visited with.
    pub(crate) fn is_mapped(&self) -> bool {
        self.shard.arena.is_mapped()
    }

    /// Visits the bytes of the frames in use, in order, each piece with its position, and frees their memory; memory in
    /// a file stays there. Answers how long the file is then, or ought to be.
    pub(crate) fn leave(mut self, mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<u64> {
        let arena = &mut self.shard.arena;
        frames::leave(arena, &mut |at, piece| visit(at, piece))?;
        let len_bytes = arena.start_of(arena.made) as u64;
        if let Some(file) = arena.take_file() {
            file.finish(len_bytes)?;
        }
        Ok(len_bytes)
    }
}

/// A shard read, waiting for the others.
pub(crate) struct RestoredShard(Shard);

/// Reads shards of one store.
pub(crate) struct ShardReader<'a> {
    pub(in crate::store) config: &'a StoreConfig,
    pub(in crate::store) geometry: &'a Geometry,
    pub(in crate::store) hasher: &'a ahash::RandomState,
}

impl ShardReader<'_> {
    /// A shard without the bytes of its frames; they will lie in `file`, if there is one.
    ///
    /// # Errors
    /// If the tables make no sense, or more memory is in use than the configuration gives.
    pub(crate) fn read_tables<E: From<Malformed> + From<ImageError>>(
        &self,
        tables: &[u8],
        file: Option<MappedFile>,
    ) -> Result<RestoredShard, E> {
        let frames = self.geometry.frames_per_shard(self.config.memory_limit_bytes);
        let Geometry {
            frame_bytes,
            extent_bytes,
            ..
        } = *self.geometry;
        let arena = Arena::new(frame_bytes, extent_bytes, frames, file);
        let shard = tables::read(tables, arena, self)?;
        if shard.arena.in_use() > frames {
            return Err(ImageError::TooLarge.into());
        }
        Ok(RestoredShard(shard))
    }
}

impl From<RestoredShard> for Shard {
    fn from(restored: RestoredShard) -> Self {
        restored.0
    }
}

impl RestoredShard {
    /// Bytes of the frames in use.
    pub(crate) fn frames_bytes(&self) -> u64 {
        let arena = &self.0.arena;
        u64::from(arena.in_use()) * arena.frame_bytes() as u64
    }

    /// How long a file is that holds the frames at their positions.
    pub(crate) fn file_bytes(&self) -> u64 {
        let arena = &self.0.arena;
        arena.start_of(arena.made) as u64
    }

    /// Gets memory, and visits the bytes of the frames in use, in order, each piece with its position: to be filled, or,
    /// in a file, to be looked at.
    pub(crate) fn enter(
        &mut self,
        mut visit: impl FnMut(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        frames::enter(&mut self.0.arena, &mut visit)
    }

    /// Items whose expiries are kept as plain seconds get them as today.
    pub(crate) fn repack_expiries(&mut self) {
        let Shard { arena, log, .. } = &mut self.0;
        for (frame, segment) in (0..).zip(&log.rows) {
            if segment.state == State::Unused {
                continue;
            }
            let (start, mut offset) = (arena.start_of(frame), 0);
            while offset < segment.used as usize {
                let cell = arena.tail_mut(start + offset);
                let record = Record::read(cell);
                if let Record::Item(mut header) = record {
                    let before = header;
                    header.repack_expiry();
                    // Memory that stays as it is stays clean.
                    if header != before {
                        header.write(cell);
                    }
                }
                offset += record.bytes().max(WORD_BYTES);
            }
        }
    }
}

impl Shard {
    /// No segment half emptied, no value held by somebody who is gone.
    fn prepare_for_image(&mut self) {
        for frame in self.reclaim.cancel_reclaim() {
            self.log.put_back(frame);
        }
        for row in 0..self.large.rows.len() {
            if let Ok(row) = u32::try_from(row) {
                self.free_if_ownerless(row);
            }
        }
    }
}
