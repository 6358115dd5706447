//! The file `sample`: the node's notes about a sample of keys, so that misses keep their reasons after a warm restart.
//!
//! ```text
//! "sample 1"   saved_at u64   tick u32   level u32   (hash u64, note u64)…   XXH3 of all that u64
//! ```
//!
//! Numbers are little-endian. `saved_at` is that of the superblock, so the notes are used only with their own items.

use std::io::{self, Read as _, Write as _};

use miss_reason::{KeyHash, Note, PLACES, Tick};
use protocol::UnixSeconds;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use super::PersistDir;
use crate::miss_reasons::Notes;

const NAME: &str = "sample";
const MAGIC: &[u8; 8] = b"sample 1";
/// A note for each place of the sample, the header and the checksum.
const BYTES_MAX: u64 = 16 * PLACES as u64 + 32;

fn to_bytes(notes: &Notes, saved_at: UnixSeconds) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(saved_at.0.to_le_bytes());
    bytes.extend(notes.now.0.to_le_bytes());
    bytes.extend(notes.level.to_le_bytes());
    for (hash, note) in &notes.keys {
        bytes.extend(hash.bits().to_le_bytes());
        bytes.extend(note.bits().to_le_bytes());
    }
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    bytes
}

/// `None` if the bytes are damaged, or of another format.
fn from_bytes(bytes: &[u8]) -> Option<(Notes, UnixSeconds)> {
    let (body, checksum) = bytes.split_last_chunk()?;
    if xxh3_64(body) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let (saved_at, rest) = body.strip_prefix(MAGIC)?.split_first_chunk()?;
    let (now, rest) = rest.split_first_chunk()?;
    let (level, rest) = rest.split_first_chunk()?;
    let (words, _) = rest.as_chunks::<8>();
    let keys = words.as_chunks().0.iter().map(|[hash, note]| {
        (
            KeyHash::from_bits(u64::from_le_bytes(*hash)),
            Note::from_bits(u64::from_le_bytes(*note)),
        )
    });
    let notes = Notes {
        now: Tick(u32::from_le_bytes(*now)),
        level: u32::from_le_bytes(*level),
        keys: keys.collect(),
    };
    Some((notes, UnixSeconds(u64::from_le_bytes(*saved_at))))
}

impl PersistDir {
    /// Saves the notes beside the items that were saved at `saved_at`. A failure costs no item.
    pub(crate) fn save_notes(&self, notes: &Notes, saved_at: UnixSeconds) {
        let bytes = to_bytes(notes, saved_at);
        if let Err(error) = self.dir.create(NAME).and_then(|mut file| file.write_all(&bytes)) {
            warn!(%error, "cannot write the file `sample` in the --persist directory: after the next start, some misses have no known reason");
        }
    }

    /// Removes the saved notes. Returns them with their age in seconds, if they belong to the restored items.
    pub(crate) fn take_notes(&self, now: UnixSeconds) -> Option<(Notes, u32)> {
        let read = || -> io::Result<Vec<u8>> {
            let mut bytes = Vec::new();
            self.dir
                .open_file(NAME)?
                .take(BYTES_MAX)
                .read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let bytes = read();
        let _stays_unused = self.dir.remove(NAME);
        let (notes, saved_at) = from_bytes(&bytes.ok()?)?;
        let age_seconds = u32::try_from(now.0.saturating_sub(saved_at.0)).ok()?;
        (self.restored.saved_at == Some(saved_at)).then_some((notes, age_seconds))
    }
}

#[cfg(test)]
mod tests {
    use miss_reason::{KeyHash, State};

    use super::{from_bytes, to_bytes};

    const STORED: &[u8] = include_bytes!("../../../tests/stored/key-sample-1/sample");

    #[test]
    fn a_stored_sample_opens_and_a_damaged_one_does_not() {
        let (notes, saved_at) = from_bytes(STORED).unwrap();
        let state = |key: &[u8]| {
            let found = notes.keys.iter().find(|(hash, _)| *hash == KeyHash::of(key));
            found.map(|(_, note)| note.state)
        };
        assert!(matches!(state(b"kept"), Some(State::Stored { .. })));
        assert_eq!([state(b"deleted"), state(b"other")], [Some(State::Deleted), None]);
        assert_eq!(to_bytes(&notes, saved_at), STORED);
        for place in 0..STORED.len() {
            let mut damaged = STORED.to_vec();
            damaged[place] ^= 1;
            assert!(from_bytes(&damaged).is_none() && from_bytes(&STORED[..place]).is_none());
        }
    }
}
