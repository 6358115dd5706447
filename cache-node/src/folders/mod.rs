//! The folders in which a node's items survive a restart (`--persist`, `--flash`), and the identity of these items.
//!
//! The **contents id** is new whenever the node starts without its former items. The **generation** grows at each
//! start and each orderly stop. Routers read both in `stats`, to tell the same contents from a snapshot.

mod stamp;
mod trust;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flash::Flash;
use protocol::UnixSeconds;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Config;
use crate::flash_tier;
use crate::persist::{self, PersistDir, PersistError, Saved as SavedItems};
use crate::store::{Store, StoreConfig};
use stamp::{Folder, Saved, Stamp, Stop, Unreadable};
use trust::{Files, Found, Trust};

/// Identifies a node's cache contents, so that routers can tell whether a restarted node has the same items, an
/// older snapshot or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The contents id: a random number, never zero, that changes whenever the node starts without its previous
    /// items.
    pub(crate) id: u64,
    pub(crate) generation: u64,
    /// Whether the node restored saved items at startup.
    pub(crate) is_restored: bool,
}

/// Why the node cannot use its `--persist` folder or flash file.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// The node cannot write the stamp file, which records that it is using the folder.
    #[error("{path}: cannot write the contents id: {source}")]
    Stamp {
        /// The `--persist` folder or the flash file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// The node's storage after startup: the store with any restored items, the flash tier, the `--persist` folder
/// and the contents id.
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) flash: Option<Arc<Flash>>,
    pub(crate) persist: Option<PersistDir>,
    pub(crate) identity: Identity,
}

impl Folder {
    fn path(&self) -> &Path {
        match self {
            Self::Persist(path) | Self::Flash(path) => path,
        }
    }

    fn files(&self) -> Files {
        match self {
            Self::Persist(path) => match persist::peek(path) {
                Ok(Some((superblock, saved_at))) => Files::Saved {
                    fingerprint: xxh3_64(&superblock),
                    saved_at: saved_at.map(|at| at.0),
                },
                Ok(None) => Files::None,
                Err(_unclean) => Files::Unsaved,
            },
            Self::Flash(path) => match flash::saved_mark(path) {
                // Earlier releases wrote the shutdown time, not a random number, as the marker of the saved
                // flash index.
                Some(mark) if u32::try_from(mark).is_ok() => Files::Saved {
                    fingerprint: mark,
                    saved_at: Some(mark),
                },
                Some(fingerprint) => Files::NeedStamp { fingerprint },
                None if path.metadata().is_ok_and(|file| file.len() > 0) => Files::Unsaved,
                None => Files::None,
            },
        }
    }

    fn look(&self) -> Found {
        match Stamp::read(self) {
            Ok(stamp) => Found::new(stamp, self.files()),
            Err(Unreadable) => Found::Used(None),
        }
    }

    fn stamp(&self, identity: Identity, saved: Option<Saved>) -> Result<(), FolderError> {
        let Identity { id, generation, .. } = identity;
        let written = Stamp {
            id,
            generation,
            saved,
        }
        .write(self);
        written.map_err(|source| FolderError::Stamp {
            path: self.path().to_owned(),
            source,
        })
    }
}

fn folders_of(config: &Config) -> (Option<Folder>, Option<Folder>) {
    let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_empty| path.clone());
    (
        config.persist.as_ref().map(absolute).map(Folder::Persist),
        config
            .flash
            .as_ref()
            .map(|file| Folder::Flash(absolute(&file.path))),
    )
}

/// Opens the `--persist` folder and the flash file, and restores the saved items if they cannot be outdated.
pub(crate) fn open<E: From<PersistError> + From<FolderError>>(
    config: &Config,
    store_config: &StoreConfig,
    now: UnixSeconds,
) -> Result<Opened, E> {
    let mut persist = config.persist.as_deref().map(PersistDir::lock).transpose()?;
    let (in_memory, on_flash) = folders_of(config);
    let found = [&in_memory, &on_flash].map(|folder| folder.as_ref().map_or(Found::Blank, Folder::look));
    let trust = Trust::decide(&found, |stop, member| {
        trust::is_untouched(&stop.folders[member].look(), stop, member)
    });
    if let Trust::Doubt(why) = &trust {
        warn!(%why, "the saved items may have been changed or deleted since: starting empty");
    }
    let [keeps_memory, keeps_flash] = found.each_ref().map(|found| trust.covers(found));
    let saved = if keeps_memory {
        SavedItems::Valid
    } else {
        SavedItems::Outdated
    };
    let mut store = match &mut persist {
        Some(persist) => persist.load(saved, store_config, now)?,
        None => Store::new(store_config.clone(), now),
    };
    let flash = flash_tier::open(config);
    if let Some(flash) = &flash {
        if !keeps_flash {
            flash.remove_all();
        }
        store.use_flash(flash);
    }
    let is_loaded = persist
        .as_ref()
        .is_some_and(|persist| persist.restored.saved_at.is_some())
        || flash
            .as_ref()
            .is_some_and(|flash| keeps_flash && flash.mark().is_some());
    let (id, generation) = match trust {
        Trust::Stop { id, generation, .. } if is_loaded => (id, generation.saturating_add(1)),
        _other => (rand::random_range(1..=u64::MAX), 1),
    };
    let on_flash_items = flash.as_ref().map_or(0, |flash| flash.figures().items);
    let identity = Identity {
        id,
        generation,
        is_restored: store.counters().items + on_flash_items > 0,
    };
    for folder in in_memory
        .iter()
        .chain(on_flash.iter().filter(|_file| flash.is_some()))
    {
        folder.stamp(identity, None)?;
    }
    Ok(Opened {
        store,
        flash,
        persist,
        identity,
    })
}

/// Saves the items for the next start. The store must no longer be in use.
pub(crate) fn save<E: From<PersistError> + From<FolderError>>(
    config: &Config,
    items: (&Store, Option<&Flash>, Option<&PersistDir>),
    identity: Identity,
    (now, wall): (UnixSeconds, UnixSeconds),
) -> Result<(), E> {
    let (store, flash, persist) = items;
    let (in_memory, on_flash) = folders_of(config);
    // Set the top bit, so that this random marker cannot be mistaken for the Unix time that earlier releases
    // saved.
    let nonce = rand::random::<u64>() | 1 << 63;
    let mut folders = Vec::new();
    if let Some(flash) = flash {
        // With `--persist`, the items in memory are saved there and not on flash.
        if persist.is_none() && store.awaits_flush() {
            // A delayed `flush_all` is pending, and the next process would not know about it.
            flash.remove_all();
        } else if persist.is_none() {
            flash_tier::take_all(store, store.seconds(now));
        }
        if flash_tier::close(flash, nonce) {
            folders.extend(on_flash);
        }
    }
    let result = persist.map(|persist| persist.save(store, now, wall)).transpose();
    if result.is_ok() {
        folders.extend(in_memory);
    }
    let identity = Identity {
        generation: identity.generation.saturating_add(1),
        ..identity
    };
    let stop = Stop { nonce, folders };
    for (member, folder) in stop.folders.iter().enumerate() {
        if let Files::Saved { fingerprint, .. } | Files::NeedStamp { fingerprint } = folder.files() {
            let stop = stop.clone();
            folder.stamp(
                identity,
                Some(Saved {
                    fingerprint,
                    member,
                    stop,
                }),
            )?;
        }
    }
    result?;
    Ok(())
}
