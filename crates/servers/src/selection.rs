//! Lets a `cache-node` work on a [`Selection`] of its keys, so that its whole key list need not travel.

use std::collections::HashMap;
use std::io;

use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use placement::selection::Selection;

use crate::plain::Connection;
use crate::stats::ServerStats;

/// The bytes of a selection in one command. Encoded, they fit the longest command line.
const PIECE_BYTES: usize = 640;
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// How far a node has come with removing forgotten items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forgotten {
    /// The number of the last order that is carried out.
    pub order: u64,
    /// The items that all orders have removed.
    pub items: u64,
}

impl Forgotten {
    /// Reads a server's `stats`. Returns `None` if the server does not take selections.
    pub fn of(stats: &HashMap<String, String>) -> Option<Self> {
        ServerStats::of(stats).forgotten()
    }
}

impl ServerStats {
    /// Returns `None` if the server does not take selections.
    #[must_use]
    pub fn forgotten(&self) -> Option<Forgotten> {
        Some(Forgotten {
            order: self.last_forget_order?,
            items: self.forgotten_items?,
        })
    }
}

/// The commands that send `keys`, followed by `hearth VERB`.
pub(crate) fn command(keys: &Selection, verb: &str) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(keys)?;
    let pieces = json.chunks(PIECE_BYTES);
    let pieces = pieces.map(|piece| format!("hearth select {}\r\n", percent_encode(piece, ENCODED)));
    Ok(String::from_iter(pieces.chain([format!("hearth {verb}\r\n")])).into_bytes())
}

/// Makes the present items with these keys misses. Returns the number of the order, or `None` if the node does not
/// understand the selection.
pub async fn forget(connection: &mut Connection, keys: &Selection) -> io::Result<Option<u64>> {
    connection.ask_for_lines(&command(keys, "forget")?).await?;
    let reply = String::from_utf8_lossy(&connection.line().await?).into_owned();
    match reply.strip_prefix("OK ").and_then(|order| order.parse().ok()) {
        None if !reply.starts_with("CLIENT_ERROR") => Err(io::Error::other(format!("it says {reply:?}"))),
        order => Ok(order),
    }
}
