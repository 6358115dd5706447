//! Direct requests to one node, separate from the generated load.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use client::{Connection, Reply, ReplyKind};
use protocol::meta::{Debug, Flags, MetaKey};
use protocol::{Exptime, Key, Request, Response, Touch};

use super::Node;

/// A node that does not reply within this time is treated as down.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of keys per pipelined batch of requests.
const BATCH: usize = 200;

/// Opens a direct connection to a node, for requests outside the generated load.
pub async fn connect(address: SocketAddr) -> io::Result<Connection> {
    Connection::open(address, TIMEOUT).await
}

impl Node {
    /// Returns each key's remaining TTL in seconds: -1 if it never expires, `None` if it is absent. Uses
    /// `me`, which transfers no value, does not change the LRU order and is not counted as a get.
    pub async fn lives(&self, keys: &[Vec<u8>]) -> io::Result<Vec<Option<i64>>> {
        let mut connection = connect(self.address).await?;
        let mut lives = Vec::with_capacity(keys.len());
        for batch in keys.chunks(BATCH) {
            for key in batch {
                let key = MetaKey::text(name(key)?).ok_or(io::ErrorKind::InvalidInput)?;
                let flags = Flags::default();
                connection.queue(&Request::MetaDebug(Debug { key, flags }));
            }
            for _ in batch {
                lives.push(life(&connection.reply().await?)?);
            }
        }
        Ok(lives)
    }
}

fn name(key: &[u8]) -> io::Result<Key<'_>> {
    Key::new(key).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
}

fn life(reply: &Reply) -> io::Result<Option<i64>> {
    match (reply.kind, reply.responses().next()) {
        (ReplyKind::Miss, _) => Ok(None),
        (ReplyKind::Hit, Some(Response::Meta(told))) => {
            let life = String::from_utf8_lossy(told.flags)
                .split(' ')
                .find_map(|part| part.strip_prefix("exp=")?.parse().ok());
            life.map(Some).ok_or_else(|| reply.unexpected())
        }
        _ => Err(reply.unexpected()),
    }
}

/// Sends `touch` for every key. Keys that the node does not have are ignored.
pub(super) async fn touch(
    connection: &mut crate::access::Connection,
    keys: &[Vec<u8>],
    exptime: i64,
) -> io::Result<()> {
    for batch in keys.chunks(BATCH) {
        for key in batch {
            connection.queue(&Request::Touch(Touch {
                key: name(key)?,
                exptime: Exptime(exptime),
                noreply: false,
            }));
        }
        connection
            .expect(&[ReplyKind::Touched, ReplyKind::NotFound])
            .await?;
    }
    Ok(())
}
