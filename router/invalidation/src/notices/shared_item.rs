//! Reads and changes an item that several routers share on a server.

use std::io;
use std::time::{Duration, Instant};

use client::ReplyKind;
use protocol::{Exptime, Get, Key, Keys, Request, Response, Store, StoreVerb, Touch};
use servers::clock;
use servers::plain::Connection;

/// The cas unique that a server reports for every item when cas is disabled (`memcached -C`).
const NO_CAS: u64 = 0;
/// The TTL of the lock item that replaces `cas` on a server without it (`memcached -C`). It frees the lock if
/// a router dies while holding it.
const LOCK_SECONDS: i64 = 3;
/// How often a router tries to change an item that others change at the same time.
pub(crate) const TRIES: usize = 8;
/// How often a router touches an item that it needs and does not write. The server would otherwise evict it as unused.
const TOUCH_EVERY: Duration = Duration::from_secs(2);

/// The value of an item and its cas unique.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Item {
    pub value: String,
    cas: u64,
}

fn key_of(name: &str) -> io::Result<Key<'_>> {
    Key::new(name.as_bytes()).map_err(|error| io::Error::other(format!("not a key: {error}")))
}

pub(crate) async fn read(connection: &mut Connection, key: &str) -> io::Result<Option<Item>> {
    let keys = Keys::one(key_of(key)?).expect("the key has no blank");
    let request = Request::Get(Get {
        with_cas: true,
        touch: None,
        keys,
    });
    let reply = connection.ask(&request).await?;
    match (reply.kind, reply.responses().next()) {
        (ReplyKind::Miss, _) => Ok(None),
        (
            ReplyKind::Hit,
            Some(Response::Value {
                data, cas: Some(cas), ..
            }),
        ) => {
            let value = String::from_utf8_lossy(data).into_owned();
            Ok(Some(Item { value, cas }))
        }
        _ => Err(reply.unexpected()),
    }
}

/// What a check has found, in comparison with the item that was read last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checked {
    Missing,
    Unchanged,
    /// Only a read shows what the item holds.
    Unknown,
}

/// Checks an item by its cas unique, with the meta command `me`. That transfers no value and counts no miss.
///
/// It belongs to one connection, because a server that restarts may repeat a cas unique.
#[derive(Debug)]
pub(crate) struct Checker {
    has_me: bool,
    touched_at: Instant,
}

impl Checker {
    /// `may_have_me` is false for a server that may close the connection after an unknown command.
    pub(crate) fn new(may_have_me: bool) -> Self {
        Self {
            has_me: may_have_me,
            touched_at: clock::now(),
        }
    }

    pub(crate) async fn check(
        &mut self,
        connection: &mut Connection,
        key: &str,
        known: Option<&Item>,
    ) -> io::Result<Checked> {
        if !self.has_me || known.is_some_and(|item| item.cas == NO_CAS) {
            return Ok(Checked::Unknown);
        }
        connection
            .ask_for_lines(format!("me {key}\r\n").as_bytes())
            .await?;
        let reply = connection.line().await?;
        self.has_me = reply.starts_with(b"ME ") || reply[..] == *b"EN";
        Ok(compare(&reply, known))
    }

    /// Notes a write of the item, which makes a touch unnecessary.
    pub(crate) fn note_write(&mut self) {
        self.touched_at = clock::now();
    }

    /// Keeps an unchanged item on the server, and sets its TTL. Its cas unique stays the same.
    pub(crate) async fn keep(
        &mut self,
        connection: &mut Connection,
        key: &str,
        exptime: Exptime,
    ) -> io::Result<()> {
        if self.touched_at + TOUCH_EVERY <= clock::now() {
            self.touched_at = clock::now();
            let key = key_of(key)?;
            let noreply = false;
            // The next check notices an item that is gone, so the reply does not matter.
            connection
                .ask(&Request::Touch(Touch {
                    key,
                    exptime,
                    noreply,
                }))
                .await?;
        }
        Ok(())
    }
}

/// Compares the reply to `me` with a known item.
fn compare(reply: &[u8], known: Option<&Item>) -> Checked {
    let has_cas_of = |item: &Item| {
        let word = format!("cas={}", item.cas);
        reply
            .split(|byte| *byte == b' ')
            .any(|found| found == word.as_bytes())
    };
    if reply == b"EN" {
        Checked::Missing
    } else if reply.starts_with(b"ME ") && known.is_some_and(has_cas_of) {
        Checked::Unchanged
    } else {
        Checked::Unknown
    }
}

/// Replaces the shared item with `value` if it still equals `found`. Returns false if another router changed
/// it first.
pub(crate) async fn replace(
    connection: &mut Connection,
    key: &str,
    found: Option<&Item>,
    value: &str,
    exptime: Exptime,
) -> io::Result<bool> {
    match found {
        None => store(connection, StoreVerb::Add, key, value, exptime).await,
        Some(item) if item.cas != NO_CAS => {
            store(connection, StoreVerb::Cas(item.cas), key, value, exptime).await
        }
        Some(_) => {
            // A server without cas uniques (`memcached -C`) refuses every `cas`, so a second item serves as a
            // lock.
            let lock = format!("{key}.lock");
            if !store(connection, StoreVerb::Add, &lock, "", Exptime(LOCK_SECONDS)).await? {
                return Ok(false);
            }
            let is_unchanged = read(connection, key).await?.as_ref() == found;
            let is_stored = is_unchanged && store(connection, StoreVerb::Set, key, value, exptime).await?;
            connection.queue_delete(lock.as_bytes());
            connection
                .expect(&[ReplyKind::Deleted, ReplyKind::NotFound])
                .await?;
            Ok(is_stored)
        }
    }
}

/// Sends a storage command. Returns false if its condition fails, as for an `add` of an existing key. Fails
/// with `Unsupported` if the server refuses the command.
async fn store(
    connection: &mut Connection,
    verb: StoreVerb,
    key: &str,
    value: &str,
    exptime: Exptime,
) -> io::Result<bool> {
    let key = key_of(key)?;
    let data = value.as_bytes();
    let request = Request::Store(Store {
        verb,
        key,
        flags: 0,
        exptime,
        data,
        noreply: false,
    });
    let reply = connection.ask(&request).await?;
    match reply.kind {
        ReplyKind::Stored => Ok(true),
        ReplyKind::Exists | ReplyKind::NotStored | ReplyKind::NotFound => Ok(false),
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, reply.unexpected())),
    }
}

#[cfg(test)]
mod tests {
    use super::{Checked, Item, compare};

    #[test]
    fn only_the_same_cas_unique_shows_an_unchanged_item() {
        let value = String::new();
        let cas = 12;
        let item = Item { value, cas };
        for (reply, known, expected) in [
            ("ME k exp=9 la=1 cas=12 fetch=no", Some(&item), Checked::Unchanged),
            ("ME k exp=9 la=1 cas=123 fetch=no", Some(&item), Checked::Unknown),
            ("ME k exp=9 la=1 cas=12 fetch=no", None, Checked::Unknown),
            ("ERROR", Some(&item), Checked::Unknown),
            ("EN", Some(&item), Checked::Missing),
        ] {
            assert_eq!(compare(reply.as_bytes(), known), expected, "{reply}");
        }
    }
}
