//! Receives the replication stream, and decodes it into transactions and changes.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use changes::pgoutput::{Decoder, Message};
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};
use tracing::warn;

use super::apply::Read;
use super::connection::{CUT, Connection, SILENCE_MAX};
use super::plugin::Plugin;
use super::progress::Progress;
use super::seen::{Seen, WENT_BACK, extend};
use super::synchronous::{Confirmed, Confirmer};
use crate::batch::Batch;
use crate::lsn::Lsn;
use crate::sink::ChangeSink;
use crate::track::{Tracker, stopping};

/// How often the reader confirms its position and asks where the log ends. The server closes a connection that is
/// silent for `wal_sender_timeout`, 60 s.
const CONFIRM_TICK: Duration = Duration::from_millis(500);

/// An entry of PostgreSQL's replication stream.
pub(super) enum Entry {
    /// A message of the output plugin, with its log position.
    Data(Lsn, Bytes),
    /// The start of a message that is too large.
    Cut(Lsn, Bytes),
    /// PostgreSQL has sent all messages of its log up to this position.
    UpTo(Lsn),
}

/// Receives the log, and confirms to the server how far it has been applied.
pub(super) async fn keep_reading(
    mut log: Connection,
    entries: &mpsc::Sender<Entry>,
    progress: watch::Receiver<Progress>,
    seen: &watch::Sender<Option<Seen>>,
    confirmer: &mut Confirmer<'_>,
) -> io::Result<()> {
    let mut received = Lsn::default();
    let mut tick = interval(CONFIRM_TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut permit = None;
    let mut received_at = clock::now();
    loop {
        let must_confirm = tokio::select! {
            room = entries.reserve(), if permit.is_none() => {
                permit = Some(room.map_err(|_closed| stopping())?);
                received_at = clock::now();
                false
            }
            frame = log.frame(), if permit.is_some() => {
                let frame = frame?;
                received_at = clock::now();
                let (entry, must_confirm) = entry(frame.tag, frame.body)?;
                if let Some(entry) = entry {
                    let (Entry::Data(lsn, _) | Entry::Cut(lsn, _) | Entry::UpTo(lsn)) = &entry;
                    received = received.max(*lsn);
                    if let Some(permit) = permit.take() {
                        permit.send(entry);
                    }
                }
                must_confirm
            }
            _ = tick.tick() => {
                if permit.is_some() && received_at.elapsed() > SILENCE_MAX {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the database is unreachable"));
                }
                extend(seen, confirmer.measure().await?);
                true
            }
        };
        if must_confirm {
            let progress = *progress.borrow();
            let confirmed = confirmer.confirm(&mut log, received, progress).await?;
            extend(seen, received);
            if confirmed == Confirmed::MustReleaseSlot {
                return Ok(());
            }
        }
    }
}

/// Parses an "XLogData" or "Primary keepalive message". Also returns whether the server requests a reply.
fn entry(tag: u8, mut body: Bytes) -> io::Result<(Option<Entry>, bool)> {
    if !matches!(tag, b'd' | CUT) {
        return match tag {
            b'N' | b'S' => Ok((None, false)),
            _ => Err(io::ErrorKind::UnexpectedEof.into()),
        };
    }
    let short = |_error| io::Error::from(io::ErrorKind::InvalidData);
    match body.try_get_u8().map_err(short)? {
        b'w' => {
            let lsn = Lsn(body.try_get_u64().map_err(short)?);
            body.try_get_u64().map_err(short)?;
            body.try_get_u64().map_err(short)?;
            let entry = if tag == CUT { Entry::Cut } else { Entry::Data };
            Ok((Some(entry(lsn, body)), false))
        }
        b'k' => {
            let lsn = Lsn(body.try_get_u64().map_err(short)?);
            body.try_get_u64().map_err(short)?;
            let must_answer = body.try_get_u8().map_err(short)? != 0;
            Ok((Some(Entry::UpTo(lsn)), must_answer))
        }
        _ => Ok((None, false)),
    }
}

/// A row that is too large stands for a `TRUNCATE` of its table.
fn message(plugin: Plugin, decoder: &mut Decoder, entry: &Entry) -> Option<Message> {
    match entry {
        Entry::Data(_, bytes) => plugin.message(decoder, bytes),
        Entry::Cut(_, start) => {
            warn!(
                "a row takes more than 64 MiB of the log: deleting all keys of its table, if it has a rule"
            );
            plugin.message(decoder, &plugin.truncate_in_place_of(start)?)
        }
        Entry::UpTo(_) => None,
    }
}

/// Decodes entries until their channel is closed. Sends the changes on, and tracks their transactions.
pub(super) async fn decode(
    database: &dyn ChangeSink,
    plugin: Plugin,
    mut entries: mpsc::Receiver<Entry>,
    changes: mpsc::Sender<Read>,
    tracker: &Tracker<Lsn>,
    seen: &watch::Sender<Option<Seen>>,
) -> io::Result<()> {
    let mut decoder = Decoder::default();
    let mut begun = None;
    while let Some(entry) = entries.recv().await {
        let (end, committed_us) = match &entry {
            &Entry::Data(lsn, _) | &Entry::Cut(lsn, _) => match message(plugin, &mut decoder, &entry) {
                Some(Message::Begin { xid }) => {
                    begun = Some((xid, Batch::new()));
                    continue;
                }
                Some(Message::Changes(of_message)) => {
                    let Some((xid, batch)) = &begun else { continue };
                    for change in of_message {
                        batch.expect(1);
                        let xid = *xid;
                        let batch = batch.clone();
                        changes
                            .send(Read { xid, change, batch })
                            .await
                            .map_err(|_closed| stopping())?;
                    }
                    continue;
                }
                Some(Message::Commit { at_us }) => {
                    database.status().transactions.add(1);
                    (lsn, at_us)
                }
                _ => return Err(io::Error::other(NotUnderstood)),
            },
            // Ignore position updates inside a transaction, because only its commit position counts.
            Entry::UpTo(_) if begun.is_some() => continue,
            &Entry::UpTo(lsn) => (lsn, None),
        };
        let mut after = seen
            .borrow()
            .as_ref()
            .filter(|seen| seen.awaits_commit())
            .cloned();
        // The missed changes are noted durably before the saved file loses the evidence.
        if after
            .as_mut()
            .is_some_and(|after| !after.receive(end, committed_us))
        {
            database.positions().inspect(|positions| positions.begin_anew());
            database.missed_changes(None, WENT_BACK).await;
        }
        seen.send_modify(|seen| _ = seen.as_mut().map(|seen| seen.receive(end, committed_us)));
        let batch = begun.take().map_or_else(Batch::new, |(_, batch)| batch);
        tracker.add(&batch, end, committed_us).await?;
        database.status().read_up_to(end.0);
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error("the log contains a message that the router does not know")]
pub(super) struct NotUnderstood;
