//! Direct requests to one node, separate from the generated load.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use client::{Connection, ReplyKind};
use protocol::{Exptime, Key, Request, Touch};

/// A node that does not reply within this time is treated as down.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Number of keys per pipelined batch of requests.
const BATCH: usize = 200;

/// Opens a direct connection to a node, for requests outside the generated load.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<Connection> {
    Connection::open(address, TIMEOUT).await
}

fn name(key: &[u8]) -> io::Result<Key<'_>> {
    Key::new(key).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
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
