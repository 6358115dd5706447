//! Loads the ledger from the `--state` directory, and writes its journal there. The functions that take [`Files`]
//! block.
//!
//! Pending deletes are in the segments of [`crate::disk::spool`]. Late writes, patterns and the contents that were seen
//! last are in one JSON file, `doubts.json`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use host::disk::{Files, Survives};
use serde::{Deserialize, Serialize};
use servers::clock;
use servers::server::Address;
use tracing::{error, info, warn};

use crate::disk::record::Record;
use crate::disk::spool::{self, Recovered, Segments, Spool, SpoolError};
use crate::keys::backlog::EVERYTHING;
use crate::keys::scope::Pattern;
use crate::notices::statement::LateWrites;
use crate::pending::accepted::{Acceptance, Accepted, Edit};
use crate::pending::account::KeySet;
use crate::pending::contents::Identity;
use crate::pending::position::Position;
use crate::pending::state::{Change, LedgerState};
use crate::pending::unanswered::Unanswered;

const DOUBTS_FILE: &str = "doubts.json";
const DOUBTS_FORMAT: u32 = 1;

#[derive(Debug, Default, Serialize, Deserialize)]
struct SavedDoubts {
    format: u32,
    /// See [`Position`].
    #[serde(default)]
    position: u64,
    /// The saved state of each server, by address.
    servers: BTreeMap<String, SavedServer>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct SavedServer {
    contents: Option<Accepted>,
    contents_edit: Edit,
    late: Vec<SavedDoubt>,
    matching: Vec<Vec<Pattern>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct SavedDoubt {
    writes: LateWrites,
    sent_to: Option<Identity>,
    since_unix: u64,
}

/// State loaded from disk that cannot be assigned to servers until the configuration is known.
#[derive(Debug, Default)]
pub(crate) struct Unassigned {
    /// Pending deletes from files of the old format 1, which identify a server by pool and name, not by
    /// address.
    pub format_1: Vec<Recovered>,
    /// `doubts.json` was damaged, so any server may hold old values.
    pub is_damaged: bool,
}

/// One server's changes within a batch of disk writes.
#[derive(Debug, Default)]
struct Part {
    server: String,
    bytes: Vec<u8>,
    added: Vec<u64>,
    settled: u64,
}

/// A batch of changes to pending deletes that are written to disk together.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    number: u64,
    parts: BTreeMap<usize, Part>,
    converted: Vec<PathBuf>,
    forgotten_ids: Vec<String>,
    doubts: Option<SavedDoubts>,
}

impl Batch {
    /// Takes all unsaved changes to pending deletes as one batch. Returns `None` if there are none.
    pub(crate) fn take(state: &mut LedgerState) -> Option<Self> {
        if state.journal.is_empty() {
            return None;
        }
        state.journal.taken += 1;
        let mut batch = Self {
            number: state.journal.taken,
            ..Self::default()
        };
        for change in std::mem::take(&mut state.journal.changes) {
            match change {
                Change::Added {
                    account,
                    sequence,
                    since_unix,
                    key,
                } => {
                    let part = batch.parts.entry(account).or_default();
                    let key = &key;
                    Record::Enqueued {
                        sequence,
                        since_unix,
                        key,
                    }
                    .write(&mut part.bytes);
                    part.added.push(sequence);
                }
                Change::Settled { account, upto } => {
                    let part = batch.parts.entry(account).or_default();
                    Record::Replayed { sequence: upto }.write(&mut part.bytes);
                    part.settled = part.settled.max(upto);
                }
                Change::Converted { directory } => batch.converted.push(directory),
                Change::Forgotten { former_id } => batch.forgotten_ids.push(former_id),
            }
        }
        for (account, part) in &mut batch.parts {
            part.server.clone_from(&state.accounts[*account].name);
        }
        batch.doubts = std::mem::take(&mut state.journal.has_doubts).then(|| saved_doubts(state));
        Some(batch)
    }
}

fn saved_doubts(state: &LedgerState) -> SavedDoubts {
    let servers = state.accounts.iter().map(|account| {
        let late = account.doubts.values().map(|doubt| SavedDoubt {
            writes: doubt.writes.clone(),
            sent_to: doubt.sent_to.clone(),
            since_unix: doubt.since_unix,
        });
        let matching = account.key_sets.values().filter_map(|entry| match &entry.keys {
            KeySet::Matching(patterns) => Some(patterns.clone()),
            KeySet::NotOwned(_) => None,
        });
        let saved = SavedServer {
            contents: account.contents.own().cloned(),
            contents_edit: account.contents.edit(),
            late: late.collect(),
            matching: matching.collect(),
        };
        (account.name.clone(), saved)
    });
    let servers = servers.filter(|(_, saved)| *saved != SavedServer::default());
    SavedDoubts {
        format: DOUBTS_FORMAT,
        position: state.journal.position.latest,
        servers: servers.collect(),
    }
}

/// The result of writing one batch of changes to the state directory.
#[derive(Debug, Default)]
pub(crate) struct Written {
    number: u64,
    /// The sequence numbers of the pending deletes that could not be saved, by the server's index in the
    /// ledger.
    failed: Vec<(usize, Vec<u64>)>,
    lacks_doubts: bool,
    /// The position that the batch has saved.
    position: Option<u64>,
    error: Option<String>,
    disk_bytes: u64,
}

impl Written {
    /// Records the result of a disk write in the ledger, and answers the requests that waited for it.
    pub(crate) fn apply(self, state: &mut LedgerState) {
        if self.error.is_some() && state.journal.error.is_none() {
            warn!(
                error = self.error,
                "cannot write to the --state directory: deletes that miss a server fail until this is repaired. Check its free space and permissions"
            );
        }
        for (number, sequences) in self.failed {
            let account = &mut state.accounts[number];
            account.totals.refused += sequences.len() as u64;
            sequences
                .into_iter()
                .for_each(|sequence| account.backlog.not_saved(sequence));
            state.refuse(self.number, Some(number));
        }
        if self.lacks_doubts {
            state.refuse(self.number, None);
            state.journal.has_doubts = true;
        }
        if let Some(position) = self
            .position
            .filter(|position| *position > state.journal.position.saved)
        {
            state.journal.position.saved = position;
            state.wakers.statement_changed();
        }
        let journal = &mut state.journal;
        journal.written = self.number;
        journal.disk_bytes = self.disk_bytes;
        journal.error = self.error;
        state.release();
    }
}

/// The locked state directory and its files of pending deletes.
#[derive(Debug)]
pub(crate) struct Storage {
    spool: Spool,
    /// The segment files of each server, by the server's index in the ledger.
    segments: BTreeMap<usize, Segments>,
    pub router_id: String,
}

impl Storage {
    /// See [`Spool::move_to`]. Returns the former ids that the router has yet to succeed.
    pub(crate) fn move_to(&mut self, files: &dyn Files, home: &str) -> Result<Vec<String>, SpoolError> {
        if let Some(id) = self.spool.move_to(files, home, &self.router_id)? {
            let former = std::mem::replace(&mut self.router_id, id);
            info!(
                former,
                id = self.router_id,
                "the state directory was last used with another host name, address or path: this router takes a new id, and keeps the pending deletes"
            );
        }
        Ok(self.spool.former_ids.clone())
    }

    pub(crate) fn open(
        files: &dyn Files,
        directory: &Path,
        state: &mut LedgerState,
    ) -> Result<(Self, Unassigned), SpoolError> {
        let mut spool = Spool::open(files, directory)?;
        let mut storage = Self {
            router_id: spool.router_id(files, host::random::u64())?,
            segments: BTreeMap::new(),
            spool,
        };
        state.journal.is_saved = true;
        let mut unassigned = Unassigned::default();
        for (recovered, segments) in storage.spool.load(files)? {
            if recovered.named_in_format_1().is_some() {
                unassigned.format_1.push(recovered);
                continue;
            }
            state.journal.disk_bytes += segments.disk_bytes();
            storage.segments.insert(restore(state, recovered), segments);
        }
        let path = directory.join(DOUBTS_FILE);
        match read_doubts(files, &path).map_err(spool::at(&path))? {
            Some(saved) => restore_doubts(state, saved),
            None => {
                error!(path = %path.display(), "a file in the --state directory is damaged: all servers will be emptied, because they may hold stale values");
                unassigned.is_damaged = true;
            }
        }
        Ok((storage, unassigned))
    }

    pub(crate) fn write(&mut self, files: &dyn Files, batch: Batch) -> Written {
        let mut written = Written {
            number: batch.number,
            ..Written::default()
        };
        if let Err(error) = self.spool.complete(files) {
            let failed = batch
                .parts
                .into_iter()
                .map(|(account, part)| (account, part.added));
            written.failed = failed.collect();
            written.lacks_doubts = batch.doubts.is_some();
            written.error = Some(error.to_string());
            return written;
        }
        for (account, part) in batch.parts {
            let segments = self
                .segments
                .entry(account)
                .or_insert_with(|| self.spool.segments(&part.server));
            if !segments.are_of(&part.server) {
                // The account was freed, and another server has its number now.
                *segments = self.spool.segments(&part.server);
            }
            let highest = part.added.iter().copied().max().unwrap_or(0);
            if highest.max(segments.highest()) > part.settled
                && let Err(error) = segments.append(files, &part.bytes, highest)
            {
                written.error = Some(error.to_string());
                written.failed.push((account, part.added));
            }
            // Remove the files whose deletes are all applied. If that fails, the worst result is that the
            // deletes are repeated after a restart.
            segments.replayed(files, part.settled);
        }
        // Timed-out writes stay in `doubts.json` until the pending deletes that replace them are saved.
        if let (Some(doubts), None) = (&batch.doubts, &written.error) {
            let json = serde_json::to_vec(doubts).expect("all keys of its maps are text");
            // Without the sync, a power failure could leave an empty file, and all servers would be emptied.
            let saved = files.replace(
                &self.spool.directory.join(DOUBTS_FILE),
                &json,
                Survives::PowerFailure,
            );
            written.position = saved.is_ok().then_some(doubts.position);
            written.error = saved.err().map(|error| error.to_string());
        }
        written.lacks_doubts = batch.doubts.is_some() && written.error.is_some();
        if written.error.is_none() {
            for directory in &batch.converted {
                if let Err(error) = files.remove_folder(directory) {
                    warn!(path = %directory.display(), %error, "cannot remove old files from the --state directory");
                }
            }
        }
        for former in &batch.forgotten_ids {
            self.spool.forget(files, former);
        }
        written.disk_bytes = self.segments.values().map(Segments::disk_bytes).sum();
        written
    }
}

/// Restores a server's pending deletes into the ledger, and returns the server's index there.
fn restore(state: &mut LedgerState, recovered: Recovered) -> usize {
    let server = &recovered.server;
    let invalidations = recovered.enqueued.len();
    info!(%server, invalidations, "pending deletes loaded from the --state directory");
    let number = state.number(&Address::written(server));
    state.with_backlog(number, |account| {
        for (sequence, since_unix, key) in recovered.enqueued {
            account.backlog.restore(sequence, &key, since_unix);
        }
        account.backlog.continue_after(recovered.last_sequence);
        account.outgoing.promise(recovered.last_sequence);
    });
    if recovered.damaged {
        state.will_empty(number, "its pending deletes in the --state directory are damaged");
        state.carry_over(number, EVERYTHING);
    }
    state.refresh(number);
    number
}

/// Returns `None` if the file is damaged.
fn read_doubts(files: &dyn Files, path: &Path) -> io::Result<Option<SavedDoubts>> {
    let bytes = match files.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(SavedDoubts::default())),
        bytes => bytes?,
    };
    let Ok(json) = serde_json::from_slice::<serde_json::Value>(&bytes) else {
        return Ok(None);
    };
    match json["format"]
        .as_u64()
        .filter(|format| *format > DOUBTS_FORMAT.into())
    {
        Some(format) => Err(io::Error::other(format!(
            "format {format} is not known: a newer router wrote it"
        ))),
        None => Ok(serde_json::from_value(json).ok()),
    }
}

fn restore_doubts(state: &mut LedgerState, saved: SavedDoubts) {
    let now = clock::now();
    let now_unix = clock::unix().as_secs();
    state.journal.position = Position::of_directory(saved.position);
    for (server, saved) in saved.servers {
        let number = state.number(&Address::written(&server));
        let account = &mut state.accounts[number];
        account.process = saved.contents.as_ref().map(|contents| contents.identity.clone());
        account.kind = account.process.as_ref().map(Identity::kind);
        account.contents =
            Acceptance::restored(saved.contents, saved.contents_edit, state.standing.is_some());
        for SavedDoubt {
            writes,
            sent_to,
            since_unix,
        } in saved.late
        {
            let doubt = Unanswered::inherited(writes, since_unix, now, now_unix);
            state.add_doubt(number, Unanswered { sent_to, ..doubt });
        }
        for patterns in saved.matching {
            state.add_key_set(number, KeySet::Matching(patterns));
        }
    }
}
