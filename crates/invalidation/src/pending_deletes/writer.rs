//! The thread that writes invalidations: takes all that wait, writes them at once, and lets their acks go. So a disk that
//! takes its time is waited for by the deletes that need it and by no worker.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use ahash::AHashMap;
use servers::clock;
use servers::server::Address;
use tracing::{info, warn};

use super::ack::AckOutcome;
use super::record::Record;
use super::spool::{Segments, Spool, SpoolError, SyncPolicy};
use super::{BacklogConfig, Ledger, State, finish_deletes};

/// Something to be written.
#[derive(Debug)]
pub(crate) enum JournalEntry {
    Enqueued {
        replica: usize,
        sequence: u64,
        since_unix: u64,
        key: Arc<[u8]>,
    },
    Replayed {
        replica: usize,
        sequence: u64,
    },
    /// Everything in this folder has been written elsewhere by the entries before this one.
    Converted {
        folder: PathBuf,
    },
}

/// One server's share of a batch.
#[derive(Debug, Default)]
struct BatchPart {
    bytes: Vec<u8>,
    enqueued: Vec<u64>,
    highest: u64,
    replayed: u64,
}

/// Opens the spool in `folder`, takes up what was pending, and starts writing.
pub fn start(
    folder: &Path,
    sync: SyncPolicy,
    limits: BacklogConfig,
) -> Result<(Arc<Ledger>, JoinHandle<()>), SpoolError> {
    let spool = Spool::open(folder, sync)?;
    let invalidations = Arc::new(Ledger::new(limits, true, spool.router_id(rand::random())?));
    let mut files = AHashMap::new();
    {
        let mut state = invalidations.state.lock();
        for (recovered, segments) in spool.load()? {
            if recovered.named_in_format_1().is_some() {
                state.earlier.push(recovered);
                continue;
            }
            let server = &recovered.server;
            let number = state.number(&Address::written(server));
            state.disk_bytes += segments.disk_bytes();
            files.insert(number, segments);
            info!(%server, invalidations = recovered.enqueued.len(), "pending deletes loaded from the --state folder");
            let now = clock::unix().as_secs();
            state.change(number, |pending| {
                pending.restore(
                    recovered.enqueued,
                    recovered.last_sequence,
                    recovered.damaged,
                    now,
                );
            });
            let held = &mut state.held[number];
            held.is_told = !held.pending.is_clear();
            held.replica.set(&held.replica.has_pending, held.is_told);
        }
    }
    let writing = Arc::clone(&invalidations);
    let path = folder.to_owned();
    let thread = std::thread::Builder::new()
        .name("router-spool".to_owned())
        .spawn(move || write(&writing, &spool, &mut files))
        .map_err(|source| SpoolError::Io { path, source })?;
    Ok((invalidations, thread))
}

/// Waits for something to write, and opens the files for it. Nothing when the router ends.
fn next_batch(
    invalidations: &Ledger,
    spool: &Spool,
    files: &mut AHashMap<usize, Segments>,
) -> Option<(u64, Vec<JournalEntry>)> {
    let mut state = invalidations.state.lock();
    while state.journal.is_empty() && !state.stop {
        invalidations.work.wait(&mut state);
    }
    if state.journal.is_empty() {
        return None;
    }
    let batch = state.batch;
    state.batch += 1;
    let journal = std::mem::take(&mut state.journal);
    for entry in &journal {
        let (JournalEntry::Enqueued { replica, .. } | JournalEntry::Replayed { replica, .. }) = entry else {
            continue;
        };
        let held = &state.held[*replica].replica;
        files
            .entry(*replica)
            .or_insert_with(|| spool.segments(&held.address.to_string()));
    }
    Some((batch, journal))
}

fn write(invalidations: &Ledger, spool: &Spool, files: &mut AHashMap<usize, Segments>) {
    loop {
        let Some((batch, journal)) = next_batch(invalidations, spool, files) else {
            return;
        };
        let mut failed: Vec<(usize, Vec<u64>)> = Vec::new();
        let mut why = None;
        let (shares, converted) = shares(journal);
        // The old files go: whatever stands for them has to be on the disk.
        let syncs = spool.syncs() || !converted.is_empty();
        for (replica, share) in shares {
            let Some(segments) = files.get_mut(&replica) else {
                continue;
            };
            if share.enqueued.is_empty() && segments.highest() <= share.replayed {
                segments.replayed(share.replayed);
                continue;
            }
            if let Err(error) = segments.append(&share.bytes, share.highest, syncs) {
                why = Some(error.to_string());
                failed.push((replica, share.enqueued));
            }
            // A "replayed" that could not be written costs replaying again after a restart, and nothing else.
            if share.replayed > 0 {
                segments.replayed(share.replayed);
            }
        }
        if why.is_none() {
            for folder in converted {
                if let Err(error) = fs::remove_dir_all(&folder) {
                    warn!(path = %folder.display(), %error, "cannot remove old files from the --state folder");
                }
            }
        }
        let disk_bytes = files.values().map(Segments::disk_bytes).sum();
        let ready = {
            let mut state = invalidations.state.lock();
            state.disk_bytes = disk_bytes;
            if why.is_some() && state.write_error.is_none() {
                warn!(
                    error = why,
                    "cannot write to the --state folder: deletes that miss a server fail until this is repaired. Check its free space and permissions"
                );
            }
            state.write_error = why;
            let mut ready = refuse(&mut state, batch, &failed);
            state.written = batch;
            ready.extend(state.release());
            ready
        };
        finish_deletes(ready);
    }
}

fn shares(journal: Vec<JournalEntry>) -> (AHashMap<usize, BatchPart>, Vec<PathBuf>) {
    let mut converted = Vec::new();
    let mut shares: AHashMap<usize, BatchPart> = AHashMap::new();
    for entry in journal {
        match entry {
            JournalEntry::Enqueued {
                replica,
                sequence,
                since_unix,
                key,
            } => {
                let share = shares.entry(replica).or_default();
                Record::Enqueued {
                    sequence,
                    since_unix,
                    key: &key,
                }
                .write(&mut share.bytes);
                share.enqueued.push(sequence);
                share.highest = share.highest.max(sequence);
            }
            JournalEntry::Replayed { replica, sequence } => {
                let share = shares.entry(replica).or_default();
                Record::Replayed { sequence }.write(&mut share.bytes);
                share.replayed = share.replayed.max(sequence);
            }
            JournalEntry::Converted { folder } => converted.push(folder),
        }
    }
    (shares, converted)
}

/// Acks of a batch that could not be written.
fn refuse(state: &mut State, batch: u64, failed: &[(usize, Vec<u64>)]) -> Vec<(super::Ack, AckOutcome)> {
    let mut refused = Vec::new();
    for (replica, sequences) in failed {
        let held = &mut state.held[*replica];
        held.totals.refused += sequences.len() as u64;
        for sequence in sequences {
            held.pending.lost(*sequence);
        }
        state.waiting.retain(|waiting| {
            if waiting.replica.is_some_and(|waited| waited != *replica) || waiting.batch != batch {
                return true;
            }
            refused.push((waiting.ack.clone(), AckOutcome::Refused));
            false
        });
    }
    refused
}
