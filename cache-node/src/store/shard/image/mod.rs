//! Saves and restores a shard across a restart: its tables and the raw bytes of its frames.

mod frames;
mod tables;

use std::io;

use mapped::MappedFile;

use super::Shard;
use super::arena::Arena;
use super::expiry::Window;
use super::item::{HANDLE_BYTES, Header, change_expiries};
use super::segment::State;
use crate::store::StoreConfig;
use crate::store::geometry::Geometry;
use crate::store::words::{ImageError, Malformed};

/// A shard that was removed from its store to be saved.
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

    /// Whether the shard's memory is mapped from its file, so that saving need not copy the frames.
    pub(crate) fn is_mapped(&self) -> bool {
        self.shard.arena.is_mapped()
    }

    /// Passes the shard's used memory to `visit` for saving, in pieces with their positions, and unmaps it.
    /// File-backed data stays in its file. Returns the required file length.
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

/// A restored shard that is not yet part of a store.
pub(crate) struct RestoredShard(Shard);

/// Which tables a saved shard has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tables {
    /// The pieces of large values are in the log. [`RestoredShard::line_up_large_values`] completes such a shard.
    WithoutHeap,
    WithHeap,
    /// Also the start of the window of exact expiries.
    WithWindow,
}

/// The store-wide settings needed to restore saved shards.
pub(crate) struct ShardReader<'a> {
    pub(in crate::store) config: &'a StoreConfig,
    pub(in crate::store) geometry: &'a Geometry,
    pub(in crate::store) hasher: &'a ahash::RandomState,
}

impl ShardReader<'_> {
    /// Restores a shard's tables, without loading the contents of its frames yet. If `file` is given, the
    /// frames will be mapped from it.
    ///
    /// # Errors
    /// If the tables are invalid, or the shard uses more memory than the configuration allows.
    pub(crate) fn read_tables<E: From<Malformed> + From<ImageError>>(
        &self,
        tables: &[u8],
        kind: Tables,
        file: Option<MappedFile>,
    ) -> Result<RestoredShard, E> {
        let frames = self.geometry.frames_per_shard(self.config.memory_limit_bytes);
        let Geometry {
            frame_bytes,
            extent_bytes,
            ..
        } = *self.geometry;
        let arena = Arena::new(frame_bytes, extent_bytes, frames, file);
        let shard = tables::read(tables, kind, arena, self)?;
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
    /// Returns the total size in bytes of the shard's frames in use.
    pub(crate) fn frames_bytes(&self) -> u64 {
        let arena = &self.0.arena;
        u64::from(arena.in_use()) * arena.frame_bytes() as u64
    }

    /// Returns the expected length of the shard's frame file, including the gaps of free frames.
    pub(crate) fn file_bytes(&self) -> u64 {
        let arena = &self.0.arena;
        arena.start_of(arena.made) as u64
    }

    /// Maps the shard's memory and visits the frames in use in order, in pieces with their positions. The
    /// caller fills each piece, or only checksums it if the memory is file-backed.
    pub(crate) fn enter(
        &mut self,
        mut visit: impl FnMut(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        frames::enter(&mut self.0.arena, &mut visit)
    }

    /// Completes the rows of large values whose pieces are in the log. The pieces stay there. Each value gets the
    /// place of its first piece in the eviction queues.
    pub(crate) fn line_up_large_values(&mut self) {
        let Shard {
            arena, log, large, ..
        } = &mut self.0;
        let newest = log.next_turn();
        for value in &mut large.rows {
            let mut end = 0;
            for piece in &mut value.pieces {
                let len = Header::read(arena.tail(piece.at.pos())).value_len() - HANDLE_BYTES;
                end += u32::try_from(len).unwrap_or(0);
                piece.end = end;
            }
            if let Some(first) = value.pieces.first() {
                let segment = log.segment(arena.frame_of(first.at.pos()));
                value.queue = segment.queue;
                value.turn = if segment.state == State::Sealed {
                    segment.turn
                } else {
                    newest
                };
            }
        }
        large.line_up_by_turn();
    }

    /// Converts all expiries from the old format (plain seconds) to the packed format.
    pub(crate) fn repack_expiries(&mut self) {
        let Shard { arena, log, .. } = &mut self.0;
        for (frame, segment) in (0..).zip(&log.rows) {
            if segment.state != State::Unused {
                let cells = arena.bytes_mut(arena.start_of(frame), segment.used as usize);
                change_expiries(cells, |plain| Window::FIRST.pack(plain.0));
            }
        }
    }
}

impl Shard {
    /// Cancels reclaim in progress and frees large values that have no item.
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
