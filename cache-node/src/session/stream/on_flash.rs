//! Lists the items on flash for key dumps. A helper thread reads the drive and sends the items to the
//! connection.

use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::thread;

use flash::{Attributes, Flash};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tracing::warn;

use crate::node::Node;
use crate::store::Read;

/// Number of batches of listed flash items that may be queued for the client. Each batch holds the items of
/// one segment.
const PIECES_WAITING: usize = 2;

/// The key and metadata of an item on flash, for a key dump.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) key: Box<[u8]>,
    pub(super) attributes: Attributes,
    /// The length of the item's value in bytes.
    pub(super) len: usize,
}

/// A listing of flash items in progress.
#[derive(Debug)]
pub(super) struct OnFlash(Receiver<Vec<Listed>>);

impl OnFlash {
    /// Starts a thread that lists the items on flash. Returns `None` if there is no flash tier or the thread
    /// cannot start.
    pub(super) fn begin(node: &Node) -> Option<Self> {
        let flash = Arc::clone(node.flash.as_ref()?);
        let (pieces, list) = channel(PIECES_WAITING);
        let reader = thread::Builder::new().name("flash-list".to_owned());
        match reader.spawn(move || read(&flash, &pieces)) {
            Ok(_ends_with_the_list) => Some(Self(list)),
            Err(error) => {
                warn!(%error, "the keys on flash are not listed");
                None
            }
        }
    }

    /// Returns the next batch of flash items, without those that have expired or are also in memory. Returns
    /// `None` at the end of the listing.
    pub(super) fn poll(&mut self, node: &Node, waker: &Waker) -> Poll<Option<Vec<Listed>>> {
        let now = node.now().0;
        let at = node.store.seconds(node.now());
        let is_in_memory = |key: &[u8]| {
            let lookup = node.store.lookup(key);
            node.store.get(lookup, at, Read::Peek, |item| item.is_some())
        };
        self.0.poll_recv(&mut Context::from_waker(waker)).map(|piece| {
            let mut items = piece?;
            items.retain(|item| {
                let expires = u64::from(item.attributes.expires);
                (expires == 0 || expires > now) && !is_in_memory(&item.key)
            });
            Some(items)
        })
    }
}

/// Lists all items on flash, segment by segment. Stops early if the client disconnects.
fn read(flash: &Flash, pieces: &Sender<Vec<Listed>>) {
    let mut next = Some(0);
    while let Some(from) = next {
        let mut piece = Vec::new();
        let scanned = flash.scan(from, |record| {
            piece.push(Listed {
                key: record.key().into(),
                attributes: record.attributes(),
                len: record.value().len(),
            });
        });
        next = scanned.unwrap_or_else(|error| {
            warn!(%error, "the keys on flash could not all be listed");
            None
        });
        if pieces.blocking_send(piece).is_err() {
            return;
        }
    }
}
