//! Deletes the old values of keys on a memcached, and spares the values that were stored after a delete by pattern.
//!
//! memcached does not say whether an item is older than the delete. So a router deletes the key's old value, and then
//! stores an empty item that records this: a **receipt**. Any later value of that key is new. If the receipt is lost,
//! the router deletes the new value once, as if memcached had evicted it.
//!
//! Routers write receipts only for a delete that is **open**. The router that took the delete opens it when it may
//! begin to delete the listed keys. For that it writes the receipt of the empty key.

use std::io;

use bytes::BytesMut;
use client::{Reply, ReplyFormat, ReplyKind};
use protocol::encode::meta;
use protocol::meta::{Base64Scratch, MetaKey};
use protocol::{Key, Response};
use servers::plain::Connection;

use crate::pending::cleared::{PatternDelete, digest};

const RECEIPT_TTL_SECONDS: u32 = 3600;
const OPENING_TTL_SECONDS: u32 = 86_400;
/// A key that changes this often between a read and its delete is deleted whatever it holds. So are all old values on
/// memcached 1.6.10 to 1.6.12, which refuses every `md` with a cas unique.
const TRIES: usize = 3;

/// The receipts of some deletes by pattern on one server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Receipts<'a> {
    pub deletes: &'a [PatternDelete],
    /// The name by which other routers know this process.
    pub own_process: &'a str,
}

impl Receipts<'_> {
    fn name(self, delete: &PatternDelete, key: &[u8]) -> String {
        let process = match delete.process.as_str() {
            "" => self.own_process,
            other => other,
        };
        format!("hearth.notices.{:032x}", digest(process, delete.id, key))
    }

    fn names(self, key: &[u8]) -> impl Iterator<Item = String> {
        let deletes = self.deletes.iter().filter(|delete| delete.matches(key));
        deletes.map(move |delete| self.name(delete, key))
    }

    pub(crate) async fn open(self, connection: &mut Connection) -> io::Result<()> {
        for delete in self.deletes {
            queue_write(connection, &self.name(delete, b""), OPENING_TTL_SECONDS);
        }
        connection.expect(&[ReplyKind::Stored]).await
    }

    /// Deletes the old values of `keys`, and leaves their receipts. Returns the keys that may now be read, which
    /// are those whose deletes are all open.
    pub(crate) async fn clear<'k>(
        self,
        connection: &mut Connection,
        mut keys: Vec<&'k [u8]>,
    ) -> io::Result<Vec<&'k [u8]>> {
        for delete in self.deletes {
            queue_read(connection, &self.name(delete, b""));
        }
        for delete in self.deletes {
            if !is_hit(&connection.reply().await?)? {
                keys.retain(|key| !delete.matches(key));
            }
        }
        for key in self.delete_old(connection, &keys).await? {
            self.names(key)
                .for_each(|name| queue_write(connection, &name, RECEIPT_TTL_SECONDS));
        }
        connection.expect(&[ReplyKind::Stored]).await?;
        Ok(keys)
    }

    /// Deletes the values of those `keys` that lack a receipt, and returns these keys.
    pub(crate) async fn delete_old<'k>(
        self,
        connection: &mut Connection,
        keys: &[&'k [u8]],
    ) -> io::Result<Vec<&'k [u8]>> {
        // Do not read a new item. If it is marked as stale, that would take the right to refill it from the clients.
        keys.iter().for_each(|key| self.queue_reads(connection, key));
        let mut lacking = Vec::new();
        for key in keys {
            if !self.are_there(connection, key).await? {
                lacking.push(*key);
            }
        }
        let mut left = lacking.clone();
        for _ in 0..TRIES {
            left = self.try_to_delete(connection, left).await?;
        }
        for key in left {
            connection.queue_delete(key);
        }
        connection
            .expect(&[ReplyKind::Deleted, ReplyKind::NotFound])
            .await?;
        Ok(lacking)
    }

    /// Returns the keys whose items have changed meanwhile.
    async fn try_to_delete<'k>(
        self,
        connection: &mut Connection,
        mut keys: Vec<&'k [u8]>,
    ) -> io::Result<Vec<&'k [u8]>> {
        // Another router writes the receipt before the new value. So the item is read first, and then the receipt.
        keys.retain(|key| {
            let is_valid = queue_meta(connection, key, None);
            if is_valid {
                self.queue_reads(connection, key);
            }
            is_valid
        });
        let mut old = Vec::new();
        for key in keys {
            let item = connection.reply().await?;
            if !self.are_there(connection, key).await? && is_hit(&item)? {
                old.push((key, cas_of(&item).ok_or_else(|| item.unexpected())?));
            }
        }
        for (key, cas) in &old {
            queue_meta(connection, key, Some(*cas));
        }
        let mut changed = Vec::new();
        for (key, _) in old {
            let reply = connection.reply().await?;
            match reply.kind {
                ReplyKind::Deleted | ReplyKind::NotFound => {}
                ReplyKind::Exists => changed.push(key),
                _ => return Err(reply.unexpected()),
            }
        }
        Ok(changed)
    }

    fn queue_reads(self, connection: &mut Connection, key: &[u8]) {
        self.names(key).for_each(|name| queue_read(connection, &name));
    }

    /// Takes the replies to [`Self::queue_reads`].
    async fn are_there(self, connection: &mut Connection, key: &[u8]) -> io::Result<bool> {
        let mut are_there = true;
        for _ in self.deletes.iter().filter(|delete| delete.matches(key)) {
            are_there &= is_hit(&connection.reply().await?)?;
        }
        Ok(are_there)
    }
}

fn queue_read(connection: &mut Connection, name: &str) {
    // memcached before 1.6.18 refuses an `mg` without a flag.
    connection.queue_spelled(format!("mg {name} s\r\n").as_bytes(), ReplyFormat::MetaPeek);
}

fn queue_write(connection: &mut Connection, name: &str, ttl_seconds: u32) {
    let request = format!("set {name} 0 {ttl_seconds} 0\r\n\r\n");
    connection.queue_spelled(request.as_bytes(), ReplyFormat::Store);
}

/// Queues a delete of the item with the cas unique `cas`, or else a read of its cas unique. Returns false if no
/// request can name the key.
fn queue_meta(connection: &mut Connection, key: &[u8], cas: Option<u64>) -> bool {
    let mut scratch = Base64Scratch::new();
    let mut wire = BytesMut::new();
    let key = Key::new(key).ok();
    let Some(key) = key.and_then(|key| MetaKey::sendable(key, &mut scratch).ok()) else {
        return false;
    };
    let expect = if let Some(cas) = cas {
        meta::begin_delete(&mut wire, key);
        meta::flag_number(&mut wire, b'C', cas);
        ReplyFormat::MetaDelete
    } else {
        meta::begin_get(&mut wire, key);
        meta::flag(&mut wire, b'c');
        ReplyFormat::MetaPeek
    };
    meta::end(&mut wire);
    connection.queue_spelled(&wire, expect);
    true
}

fn is_hit(reply: &Reply) -> io::Result<bool> {
    match reply.kind {
        ReplyKind::Hit | ReplyKind::Miss => Ok(reply.kind == ReplyKind::Hit),
        _ => Err(reply.unexpected()),
    }
}

fn cas_of(item: &Reply) -> Option<u64> {
    let Response::Meta(reply) = item.responses().next()? else {
        return None;
    };
    str::from_utf8(reply.flag(b'c')?).ok()?.parse().ok()
}
