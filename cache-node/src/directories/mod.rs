//! The directories in which a node's items survive a restart (`--persist`, `--flash`), and the identity of these items.
//!
//! The **contents id** is new whenever the node starts without its former items. The **generation** grows at each
//! start and each orderly stop. Routers read both in `stats`, to detect a node restored from an old snapshot.

mod absence;
mod away;
mod savers;
mod stamp;
mod substitute;
mod trust;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use flash::{Flash, Locked, OpenError};
use protocol::UnixSeconds;
use tracing::{error, info, warn};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::Config;
use crate::drives::Drives;
use crate::flash_tier;
use crate::persist::{self, PersistDir, PersistError, Saved as SavedItems};
use crate::store::{Store, StoreConfig};
pub(crate) use away::Moment;
use savers::Savers;
use stamp::{Directory, Saved, Stamp, Stop, Unreadable};
use trust::{Doubt, Files, Found, Trust};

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
    pub(crate) savers: Savers,
    /// When the contents began empty, in Unix milliseconds. `None` if their stamp file does not say.
    pub(crate) began_unix_ms: Option<u64>,
}

fn unix_ms() -> u64 {
    u64::try_from(host::clock::unix().as_millis()).unwrap_or(u64::MAX)
}

impl Identity {
    /// How long ago restored contents began empty. It is missing if the clock was set back to before that time.
    pub(crate) fn age_ms(self) -> Option<u64> {
        self.savers
            .last()
            .and(self.began_unix_ms)
            .and_then(|began| unix_ms().checked_sub(began))
    }
}

/// Why the node cannot use its `--persist` directory or flash file.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// A flash file cannot be opened.
    #[error("cannot open the flash tier: {0}; to start without it, add --flash-optional")]
    Flash(#[from] OpenError),
    /// The node cannot record that it uses the directory.
    #[error("{path}: cannot write the contents id: {source}")]
    Stamp {
        /// The `--persist` directory or the flash file.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// The node's storage after startup: the store with any restored items, the flash tier, the `--persist` directory
/// and the contents id.
pub(crate) struct Opened {
    pub(crate) store: Store,
    pub(crate) flash: Option<Arc<Drives>>,
    pub(crate) persist: Option<PersistDir>,
    pub(crate) identity: Identity,
}

impl Directory {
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
                // Without a stamp file, the shutdown time and not a random number is the marker of the saved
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

    /// Records outside the directory that the contents `id` are served from it. `found` is its state at the start.
    fn note_use(&self, found: &Found, id: u64) {
        let path = self.path().display();
        if let Err(error) = substitute::update(self, id) {
            warn!(%path, %error, "cannot update a file .hearth-contents-* above this path: the next start will be empty");
        }
        if matches!(found, Found::Blank | Found::Used(None))
            && let Err(error) = substitute::note_unused(self, id)
        {
            info!(%path, %error, "cannot leave a marker above this unused directory: if it replaces one on a drive that is not mounted, empty that one");
        }
    }

    fn stamp(&self, identity: Identity, saved: Option<Saved>) -> Result<(), FolderError> {
        let Identity { id, generation, .. } = identity;
        let written = Stamp {
            id,
            generation,
            saved,
            began_unix_ms: identity.began_unix_ms,
            savers: identity.savers,
        }
        .write(self);
        written.map_err(|source| FolderError::Stamp {
            path: self.path().to_owned(),
            source,
        })
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_empty| path.to_owned())
}

/// The directory of `--persist` and the flash files, in this order.
fn directories_of(config: &Config) -> (Option<Directory>, Vec<Directory>) {
    let files = config.flash_files().into_iter();
    (
        config.persist.as_deref().map(absolute).map(Directory::Persist),
        files.map(|file| Directory::Flash(absolute(&file.path))).collect(),
    )
}

/// The sizes of the flash files. They decide which file has a key.
fn layout_of(config: &Config) -> Vec<u64> {
    config
        .flash_files()
        .iter()
        .map(|file| file.size_bytes >> 20)
        .collect()
}

/// Locks all flash files. With `--flash-optional`, returns none if one of them cannot be used.
fn lock_drives(config: &Config) -> Result<Vec<Locked>, OpenError> {
    match flash_tier::settings(config)
        .into_iter()
        .map(Locked::new)
        .collect()
    {
        Err(error) if config.flash_optional => {
            error!(%error, "no flash tier: the node keeps items in memory only");
            for file in directories_of(config)
                .1
                .iter()
                .filter(|file| !absence::note(file.path()))
            {
                let file = file.path().display();
                warn!(%file, "cannot note that this file is outdated: keep the node's options until it has opened it again");
            }
            Ok(Vec::new())
        }
        locked => locked,
    }
}

/// Decides which of the saved items in `found` may be served at `moment`.
fn judge(config: &Config, persist: Option<&PersistDir>, found: &[Found], moment: &Moment) -> Trust {
    // A reboot empties a `--persist` directory on tmpfs. The items on flash can still be trusted, unless
    // `--flash-optional` allowed the node to serve without its drives in the meantime.
    let was_rebooted =
        persist.is_some_and(PersistDir::is_in_memory) && found[0] == Found::Blank && !config.flash_optional;
    let trust = Trust::decide(found, |stop, member| {
        let directory = &stop.folders[member];
        let is_new_boot =
            stop.moment.boot.as_ref().map(|boot| &boot.0) != moment.boot.as_ref().map(|boot| &boot.0);
        (was_rebooted && is_new_boot && matches!(directory, Directory::Persist(_)))
            || trust::is_untouched(&directory.look(), stop, member)
    });
    match &trust {
        Trust::Stop { stop, .. } if moment.since(&stop.moment).is_none() => Trust::Doubt(Doubt::Clock),
        Trust::Stop { .. } | Trust::Unstamped if config.flash_optional && persist.is_none() => {
            Trust::Doubt(Doubt::Optional)
        }
        _other => trust,
    }
}

/// Withdraws the trust in the saved items if a node has served from a substitute of one of their directories.
fn check_substitutes<'f>(
    trust: Trust,
    directories: impl Iterator<Item = (&'f Directory, &'f Found)>,
) -> Trust {
    let id = match &trust {
        Trust::Stop { id, .. } => Some(*id),
        _other => None,
    };
    let mut saved = directories.filter(|(_directory, found)| trust.covers(found));
    let marker = saved.find_map(|(directory, found)| match found {
        Found::Unstamped(Some(saved_unix)) => substitute::find_later(directory, *saved_unix),
        _other => substitute::find(directory, id),
    });
    marker.map_or(trust, |marker| Trust::Doubt(Doubt::Substituted(marker)))
}

/// Names the cause if a stamp file cannot be read. Such a directory looks used, so no saved items are trusted.
fn check_stamps<'f>(trust: Trust, mut directories: impl Iterator<Item = &'f Directory>) -> Trust {
    let unreadable = directories.find(|directory| Stamp::read(directory).is_err());
    unreadable.map_or(trust, |directory| {
        Trust::Doubt(Doubt::Unreadable(directory.stamp_path()))
    })
}

/// Opens the node's directories, and takes over the saved items that are still valid. `start` starts a flash file.
pub(crate) fn open<E: From<PersistError> + From<FolderError>>(
    config: &Config,
    store_config: &StoreConfig,
    moment: &Moment,
    start: impl Fn(Locked) -> Result<Flash, OpenError>,
) -> Result<Opened, E> {
    // Lock all directories and flash files before loading any. Saved items can be loaded only once, so a start
    // that failed on a lock later would lose them.
    let mut persist = config.persist.as_deref().map(PersistDir::lock).transpose()?;
    let locked = lock_drives(config).map_err(FolderError::Flash)?;
    let (in_memory, mut on_flash) = directories_of(config);
    on_flash.truncate(locked.len());
    let found: Vec<Found> = in_memory.iter().chain(&on_flash).map(Directory::look).collect();
    let trust = judge(config, persist.as_ref(), &found, moment);
    let trust = check_substitutes(trust, in_memory.iter().chain(&on_flash).zip(&found));
    let trust = check_stamps(trust, in_memory.iter().chain(&on_flash));
    if let Trust::Doubt(why) = &trust {
        warn!(%why, "the saved items may be outdated: starting empty");
    }
    let now = UnixSeconds(moment.wall);
    let stop = trust.stop();
    let away = stop.and_then(|stop| moment.since(&stop.moment)).unwrap_or(0);
    let mut store = match &mut persist {
        Some(persist) if trust.covers(&found[0]) => {
            let set_back_seconds = stop.map_or(0, |stop| (stop.moment.wall + away).saturating_sub(now.0));
            persist.load(SavedItems::Valid { set_back_seconds }, store_config, now)?
        }
        Some(persist) if trust == Trust::Doubt(Doubt::Clock) => {
            persist.load(SavedItems::FromTheFuture, store_config, now)?
        }
        Some(persist) if matches!(trust, Trust::Doubt(Doubt::Unreadable(_))) => {
            persist.load(SavedItems::Unidentified, store_config, now)?
        }
        Some(persist) => persist.load(SavedItems::Outdated, store_config, now)?,
        None => Store::new(store_config.clone(), now),
    };
    let has_memory = persist
        .as_ref()
        .is_some_and(|persist| persist.restored.saved_at.is_some());
    let mut has_flash = false;
    let mut drives = Vec::new();
    let found_on_flash = &found[usize::from(persist.is_some())..];
    for (number, locked) in locked.into_iter().enumerate() {
        let drive = start(locked).map_err(FolderError::Flash)?;
        let file = on_flash[number].path();
        let found = &found_on_flash[number];
        let is_in_place = stop.map_or(on_flash.len() == 1, |stop| {
            stop.layout == layout_of(config) && trust::is_untouched(found, stop, number)
        });
        if trust.covers(found) && is_in_place && !absence::is_noted(file) {
            has_flash |= drive.mark().is_some();
        } else if drive.figures().items > 0 {
            warn!(file = %file.display(), "the items in this file are outdated, or the drives have changed: it starts empty");
            drive.remove_all();
        }
        absence::forget(file);
        if !has_memory {
            drive.note_empty_memory();
        }
        info!(file = %file.display(), items = drive.figures().items, "opened the flash tier");
        drives.push(drive);
    }
    let flash = Drives::new(drives).map(Arc::new);
    if let Some(drives) = &flash {
        let flash_now = stop
            .filter(|_stop| has_flash)
            .map_or(now.0, |stop| u64::from(stop.flash_time) + away);
        store.use_flash(drives, flash_now.cast_signed() - now.0.cast_signed());
        if trust == Trust::Unstamped {
            store.note_copies(store.seconds(now));
        }
    }
    if let Some(stop) = stop.filter(|_stop| !has_memory) {
        // No memory image was restored, so take the highest cas unique and any pending `flush_all` from the
        // shutdown record.
        store.continue_after_cas(stop.cas_max);
        if let Some(seconds) = stop.flush_in_seconds {
            let at = UnixSeconds(now.0 + u64::from(seconds).saturating_sub(away));
            store.flush(store.seconds(at), store.seconds(now));
        }
    }
    let (id, generation, saved_by) = match &trust {
        Trust::Stop { id, generation, stop } if has_memory || has_flash => {
            (*id, generation.saturating_add(1), Some(stop.nonce))
        }
        _other => (rand::random_range(1..=u64::MAX), 1, None),
    };
    let is_restored = store.counters().items + flash.as_ref().map_or(0, |flash| flash.figures().items) > 0;
    let mut stamps = in_memory
        .iter()
        .chain(&on_flash)
        .filter_map(|directory| Stamp::read(directory).ok()?);
    let stamp = stamps.find(|stamp| stamp.id == id && stamp.generation.saturating_add(1) == generation);
    let (began_unix_ms, savers) = match (saved_by, stamp) {
        (Some(run), Some(stamp)) => (stamp.began_unix_ms, stamp.savers.after(run)),
        (Some(run), None) => (None, Savers::default().after(run)),
        // Items that were saved without a contents id are older than their new id.
        (None, _) => ((!is_restored).then(unix_ms), Savers::default()),
    };
    let identity = Identity {
        id,
        generation,
        is_restored,
        savers,
        began_unix_ms,
    };
    for (directory, found) in in_memory.iter().chain(&on_flash).zip(&found) {
        directory.note_use(found, id);
        // Only warn if the stamp file cannot be written, as on a full disk. Loading has invalidated the saved
        // files, so the next start can still see that the directory was used.
        if let Err(error) = directory.stamp(identity, None) {
            warn!(%error, "the node may not be able to save its items either");
        }
    }
    Ok(Opened {
        store,
        flash,
        persist,
        identity,
    })
}

/// Saves the items for the next start. The store must no longer be in use. `now` is the node's clock at `moment`.
pub(crate) fn save<E: From<PersistError> + From<FolderError>>(
    config: &Config,
    (store, flash, persist): (&Store, Option<&Drives>, Option<&PersistDir>),
    (identity, run): (Identity, u64),
    (now, moment): (UnixSeconds, Moment),
) -> Result<(), E> {
    let (in_memory, on_flash) = directories_of(config);
    let at = store.seconds(now);
    let wall = UnixSeconds(moment.wall);
    let mut stop = Stop {
        nonce: run,
        folders: Vec::new(),
        layout: layout_of(config),
        moment,
        flash_time: store.flash_time(at),
        flush_in_seconds: store.pending_flush(at).map(|flush| flush.0 - at.0),
        cas_max: store.cas_max(),
    };
    if let Some(drives) = flash {
        // Copy the items in memory to flash only if that is useful. With `--persist` they are saved in that
        // directory. With `--flash-optional` alone, the next start discards all saved items.
        if persist.is_none() && !config.flash_optional {
            flash_tier::take_all(store, drives, at);
        }
        for (drive, directory) in drives.iter().zip(on_flash) {
            let file = directory.path().display();
            match drive.close(stop.nonce) {
                Ok(()) => {
                    info!(%file, items = drive.figures().items, "saved the flash tier for the next start")
                }
                Err(error) => {
                    warn!(%file, %error, "the index of the flash tier was not saved: it will start empty");
                    continue;
                }
            }
            stop.folders.push(directory);
        }
    }
    let result = persist.map(|persist| persist.save(store, now, wall)).transpose();
    stop.folders.extend(in_memory.filter(|_directory| result.is_ok()));
    let identity = Identity {
        generation: identity.generation.saturating_add(1),
        ..identity
    };
    for (member, directory) in stop.folders.iter().enumerate() {
        if let Files::Saved { fingerprint, .. } | Files::NeedStamp { fingerprint } = directory.files() {
            let stop = stop.clone();
            directory.stamp(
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
