//! Lists the items on flash for key dumps. A helper thread reads the drives and sends the items to the connection.
//!
//! The items in memory are listed first. An item that is evicted meanwhile is then met on flash. An item that
//! returns to memory meanwhile is reported by the store, and may be listed twice.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::thread;

use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::drives::{Drives, Listed};
use crate::node::Node;
use crate::store::Read;

/// Number of batches of listed flash items that may be queued for the client. Each batch holds the items of
/// one segment.
const PIECES_WAITING: usize = 2;

type Piece = io::Result<Vec<Listed>>;

/// A listing of flash items in progress.
#[derive(Debug)]
pub(super) struct OnFlash {
    returned: Receiver<Listed>,
    /// Receives the batches of items that the helper thread reads from flash. `None` until that thread is
    /// started.
    pieces: Option<Receiver<Piece>>,
    /// What is left of the last batch.
    rest: std::vec::IntoIter<Listed>,
}

impl OnFlash {
    /// Prepares the flash part of a key dump. Call this before the items in memory are listed. Returns `None`
    /// if there is no flash tier.
    pub(super) fn new(node: &Node) -> Option<Self> {
        let returned = node.flash.as_ref()?.follow_returns();
        Some(Self {
            returned,
            pieces: None,
            rest: Default::default(),
        })
    }

    /// The items that have returned to memory since the last call.
    pub(super) fn returned(&mut self) -> Piece {
        let mut items = Vec::new();
        for _item in 0..=self.returned.len() {
            match self.returned.try_recv() {
                Ok(item) => items.push(item),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    return Err(io::Error::other("the client reads too slowly"));
                }
            }
        }
        Ok(items)
    }

    /// Returns up to `items_max` more flash items, without those that have expired or are also in memory.
    /// Returns `None` at the end of the listing.
    pub(super) fn poll(&mut self, node: &Node, items_max: usize, waker: &Waker) -> Poll<Option<Piece>> {
        let pieces = match (&mut self.pieces, &node.flash) {
            (Some(pieces), _) => pieces,
            (None, None) => return Poll::Ready(None),
            (None, Some(drives)) => {
                let drives = Arc::clone(drives);
                let (sender, pieces) = channel(PIECES_WAITING);
                let reader = thread::Builder::new().name("flash-list".to_owned());
                if let Err(error) = reader.spawn(move || read(&drives, &sender)) {
                    return Poll::Ready(Some(Err(error)));
                }
                self.pieces.insert(pieces)
            }
        };
        let at = node.store.seconds(node.now());
        let is_wanted = |item: &Listed| {
            let expires = item.attributes.expires;
            let lookup = node.store.lookup(&item.key);
            (expires == 0 || node.store.of_flash_time(expires) > at)
                && node.store.get(lookup, at, Read::Peek, |item| item.is_none())
        };
        if self.rest.as_slice().is_empty() {
            match ready!(pieces.poll_recv(&mut Context::from_waker(waker))) {
                Some(Ok(items)) => self.rest = items.into_iter(),
                end_or_error => return Poll::Ready(end_or_error),
            }
        }
        Poll::Ready(Some(Ok(self
            .rest
            .by_ref()
            .take(items_max)
            .filter(is_wanted)
            .collect())))
    }
}

/// Lists all items on flash, segment by segment. Stops early if the client disconnects.
fn read(drives: &Drives, pieces: &Sender<Piece>) {
    for drive in drives.iter() {
        let mut next = Some(0);
        while let Some(from) = next {
            let mut piece = Vec::new();
            let scanned = drive.scan(from, |record| piece.push(Listed::of(record)));
            next = scanned.as_ref().ok().copied().flatten();
            if pieces.blocking_send(scanned.map(|_next| piece)).is_err() {
                return;
            }
        }
    }
}
