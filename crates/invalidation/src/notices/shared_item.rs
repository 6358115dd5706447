//! Reads and changes an item that several routers share on a server.

use std::io;

use client::ReplyKind;
use protocol::{Exptime, Get, Key, Keys, Request, Response, Store, StoreVerb};
use servers::plain::Connection;

/// The cas unique that a server reports for every item when cas is disabled (`memcached -C`).
const NO_CAS: u64 = 0;
/// The TTL of the lock item that replaces `cas` on a server without it (`memcached -C`). It frees the lock if
/// a router dies while holding it.
const LOCK_SECONDS: i64 = 3;
/// How often a router tries to change an item that others change at the same time.
pub(crate) const TRIES: usize = 8;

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
    let (key, data) = (key_of(key)?, value.as_bytes());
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
