//! Having a server forget what it should not have. A server that owns nothing is emptied; one that owns keys lists all
//! that it has, and what is another's now is deleted.

use std::time::Duration;

use client::ReplyKind;
use protocol::{FlushAll, Request};
use servers::clock;
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::limited::{Lack, learn};
use servers::plain::Connection;
use servers::tls::Tls;

use super::stale_servers::Cleaning;

/// Deletes sent at once: enough to keep the server busy, few enough that its clients do not notice.
const BATCH: usize = 500;
/// Lists that are asked for, at most.
const LISTS_MAX: usize = 10;
/// How long a memcached takes to move what has just been stored.
const MOVED_WITHIN: Duration = Duration::from_millis(100);

/// How much of a server's time cleaning may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// A change waits for it.
    Hurry,
    /// As long a pause after every batch as it took.
    Leisure,
}

/// Deletes what the server should not have; the number of items if they were counted.
pub(crate) async fn clean(cleaning: &Cleaning, pace: Pace, tls: &Tls) -> Result<u64, InspectError> {
    let mut connection = open(&cleaning.server, tls).await?;
    if cleaning.is_of_everything() {
        match empty(&mut connection).await {
            // `memcached -F` is not to be emptied at once.
            Err(InspectError::Refused(_)) => {}
            done => return done.map(|()| 0),
        }
    }
    match delete_due(cleaning, connection, pace, tls).await {
        // What it would answer with is not known, and a change is about to give it keys: rather nothing than old values.
        Err(InspectError::Refused(_)) if pace == Pace::Hurry => {
            learn(&cleaning.server, Lack::KeyLists, true);
            empty(&mut open(&cleaning.server, tls).await?).await?;
            Ok(0)
        }
        done => {
            learn(
                &cleaning.server,
                Lack::KeyLists,
                matches!(done, Err(InspectError::Refused(_))),
            );
            done
        }
    }
}

/// Has a server forget everything.
async fn empty(connection: &mut Connection) -> Result<(), InspectError> {
    let (delay, noreply) = (None, false);
    let reply = connection
        .ask(&Request::FlushAll(FlushAll { delay, noreply }))
        .await?;
    match reply.kind {
        ReplyKind::Ok => Ok(()),
        _ => Err(InspectError::Refused(
            String::from_utf8_lossy(reply.bytes.trim_ascii_end()).into_owned(),
        )),
    }
}

/// How many items the server has that it should not, and how many it has.
pub(crate) async fn survey(cleaning: &Cleaning, tls: &Tls) -> Result<(u64, u64), InspectError> {
    let mut connection = open(&cleaning.server, tls).await?;
    let mut list = KeyList::begin(&mut connection).await?;
    let (mut foreign, mut all) = (0, 0);
    while let Some(line) = list.next().await? {
        if let Some(key) = listed_key(&line) {
            all += 1;
            foreign += u64::from(cleaning.is_due(&key));
        }
    }
    Ok((foreign, all))
}

/// Lists until there is nothing to delete, twice: an item that moves between a memcached's queues may be left out of a list, and
/// many do in the moments after they were stored.
async fn delete_due(
    cleaning: &Cleaning,
    mut list: Connection,
    pace: Pace,
    tls: &Tls,
) -> Result<u64, InspectError> {
    let mut deleting = open(&cleaning.server, tls).await?;
    let (mut all, mut was_clean) = (0, false);
    for _ in 0..LISTS_MAX {
        let deleted = delete_listed(cleaning, &mut list, &mut deleting, pace).await?;
        all += deleted;
        if deleted == 0 {
            if was_clean {
                break;
            }
            tokio::time::sleep(MOVED_WITHIN).await;
        }
        was_clean = deleted == 0;
    }
    Ok(all)
}

async fn delete_listed(
    cleaning: &Cleaning,
    list: &mut Connection,
    deleting: &mut Connection,
    pace: Pace,
) -> Result<u64, InspectError> {
    let mut list = KeyList::begin(list).await?;
    let (mut count, mut deleted) = (0, 0);
    loop {
        let line = list.next().await?;
        if let Some(key) = line.as_ref().and_then(|line| listed_key(line))
            && cleaning.is_due(&key)
            && deleting.queue_delete(&key)
        {
            count += 1;
        }
        if count == BATCH || line.is_none() && count > 0 {
            let began = clock::now();
            deleting
                .expect(&[ReplyKind::Deleted, ReplyKind::NotFound])
                .await?;
            if pace == Pace::Leisure {
                tokio::time::sleep(clock::now() - began).await;
            }
            deleted += count as u64;
            count = 0;
        }
        if line.is_none() {
            return Ok(deleted);
        }
    }
}
