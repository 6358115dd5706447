//! The files of one shard: `tables-N`, and `shard-N` with the frames at their memory offsets. On tmpfs,
//! `shard-N` is mapped as the shard's memory, so stop and start only compute its checksum. On a disk it is
//! written at stop and read at start.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use mapped::MappedFile;
use tracing::warn;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::dir::Dir;
use super::formats;
use super::superblock::ShardEntry;
use super::{Attempt, Refusal};
use crate::store::{RestoredShard, ShardReader, Store};

/// Name prefixes of shard files.
pub(super) const PREFIXES: [&str; 2] = ["tables-", "shard-"];

pub(super) struct ShardFiles<'d> {
    dir: &'d Dir,
    tables: String,
    frames: String,
    number: usize,
    in_memory: bool,
}

impl<'d> ShardFiles<'d> {
    pub(super) fn new(dir: &'d Dir, number: usize, in_memory: bool) -> Self {
        let [tables, frames] = PREFIXES.map(|prefix| format!("{prefix}{number}"));
        Self {
            dir,
            tables,
            frames,
            number,
            in_memory,
        }
    }

    /// The file to map as a new shard's memory, if the directory is on tmpfs.
    pub(super) fn memory(&self) -> Option<MappedFile> {
        if !self.in_memory {
            return None;
        }
        let made = self.dir.create(&self.frames).and_then(MappedFile::new);
        if let Err(error) = &made {
            // Fall back to anonymous memory, which is copied to the file at shutdown.
            warn!(file = self.frames, %error, "cannot map this file: the node copies its items here when it stops");
        }
        made.ok()
    }

    /// Removes the shard from the store and saves it to its files.
    pub(super) fn write(&self, store: &Store) -> io::Result<ShardEntry> {
        let image = store.take_shard(self.number);
        let mut tables = self.dir.create(&self.tables)?;
        tables.write_all(&image.tables)?;
        tables.sync_all()?;
        let tables_bytes = image.tables.len() as u64;
        let tables_sum = xxh3_64(&image.tables);
        let mut sum = Xxh3::new();
        let mut frames_bytes = 0;
        let mut look = |piece: &[u8]| {
            sum.update(piece);
            frames_bytes += piece.len() as u64;
        };
        if image.is_mapped() {
            image.leave(|_at, piece| {
                look(piece);
                Ok(())
            })?;
        } else {
            let file = self.dir.create(&self.frames)?;
            let len_bytes = image.leave(|at, piece| {
                look(piece);
                file.write_all_at(piece, at)
            })?;
            file.set_len(len_bytes)?;
            file.sync_all()?;
        }
        Ok(ShardEntry {
            tables_bytes,
            tables_sum,
            frames_bytes,
            frames_sum: sum.digest(),
        })
    }

    /// Reads the shard from its files, which are in format version `format`, and verifies their checksums.
    pub(super) fn read(
        &self,
        format: u32,
        entry: &ShardEntry,
        attempt: Attempt,
        reader: &ShardReader<'_>,
    ) -> Result<RestoredShard, Refusal> {
        let tables = self.read_tables(entry)?;
        let kind = formats::tables(format);
        let mut sum = Xxh3::new();
        let mut shard = if self.in_memory {
            let file = MappedFile::new(self.dir.open_file(&self.frames)?)?;
            let len_bytes = file.len_bytes()?;
            let mut shard = reader.read_tables::<Refusal>(&tables, kind, Some(file))?;
            demand_lengths(&shard, entry, len_bytes, attempt)?;
            shard.enter(|_at, piece| {
                sum.update(piece);
                Ok(())
            })?;
            shard
        } else {
            let file = self.dir.open_file(&self.frames)?;
            let mut shard = reader.read_tables::<Refusal>(&tables, kind, None)?;
            demand_lengths(&shard, entry, file.metadata()?.size(), attempt)?;
            // Request read-ahead. This is only a hint, so an error is ignored.
            #[cfg(target_os = "linux")]
            let _as_well_without = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Sequential);
            shard.enter(|at, piece| {
                file.read_exact_at(piece, at)?;
                sum.update(piece);
                Ok(())
            })?;
            shard
        };
        if sum.digest() != entry.frames_sum {
            return Err(Refusal::Damaged("the memory of a shard"));
        }
        formats::convert(&mut shard, format);
        Ok(shard)
    }

    fn read_tables(&self, entry: &ShardEntry) -> Result<Vec<u8>, Refusal> {
        let file = self.dir.open_file(&self.tables)?;
        if file.metadata()?.size() != entry.tables_bytes {
            return Err(Refusal::Damaged("the length of a shard"));
        }
        let mut tables = Vec::new();
        file.take(entry.tables_bytes).read_to_end(&mut tables)?;
        if xxh3_64(&tables) != entry.tables_sum {
            return Err(Refusal::Damaged("the file with the tables of a shard"));
        }
        Ok(tables)
    }
}

fn demand_lengths(
    shard: &RestoredShard,
    entry: &ShardEntry,
    file_bytes: u64,
    attempt: Attempt,
) -> Result<(), Refusal> {
    let has_file_length = match attempt {
        Attempt::First => file_bytes == shard.file_bytes(),
        Attempt::Retry => file_bytes >= shard.file_bytes(),
    };
    if has_file_length && shard.frames_bytes() == entry.frames_bytes {
        Ok(())
    } else {
        Err(Refusal::Damaged("the length of a shard"))
    }
}
