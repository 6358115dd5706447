//! Receives the replication stream, and decodes it into transactions and changes.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use changes::pgoutput::{Decoder, Message};
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use super::apply::Read;
use super::connection::{Connection, SILENCE_MAX};
use super::plugin::Plugin;
use super::progress::Progress;
use super::seen::{Seen, extend};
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
                    let (Entry::Data(lsn, _) | Entry::UpTo(lsn)) = &entry;
                    received = received.max(*lsn);
                    if let Some(permit) = permit.take() {
                        permit.send(entry);
                    }
                }
                must_confirm
            }
            _ = tick.tick() => {
                if permit.is_some() && received_at.elapsed() > SILENCE_MAX {
                    return Err(io::Error::new(io::ErrorKind::TimedOut, "the database does not answer"));
                }
                confirmer.measure().await?;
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
    if tag != b'd' {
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
            Ok((Some(Entry::Data(lsn, body)), false))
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

/// Decodes entries until their channel is closed. Sends the changes on, and tracks their transactions.
pub(super) async fn decode(
    database: &dyn ChangeSink,
    plugin: Plugin,
    mut entries: mpsc::Receiver<Entry>,
    changes: mpsc::Sender<Read>,
    tracker: &Tracker<Lsn>,
) -> io::Result<()> {
    let mut decoder = Decoder::default();
    let mut begun = None;
    while let Some(entry) = entries.recv().await {
        let (end, committed_us) = match entry {
            Entry::Data(lsn, bytes) => match plugin.message(&mut decoder, &bytes) {
                Some(Message::Begin { xid }) => {
                    begun = Some((xid, Batch::new()));
                    continue;
                }
                Some(Message::Changes(of_message)) => {
                    let Some((xid, batch)) = &begun else { continue };
                    for change in of_message {
                        batch.expect(1);
                        let (xid, batch) = (*xid, batch.clone());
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
            Entry::UpTo(lsn) => (lsn, None),
        };
        let batch = begun.take().map_or_else(Batch::new, |(_, batch)| batch);
        tracker.add(&batch, end, committed_us).await?;
        database.status().read_up_to(end.0);
    }
    Ok(())
}

#[derive(Debug, thiserror::Error)]
#[error("the log contains a message that the router does not know")]
pub(super) struct NotUnderstood;
