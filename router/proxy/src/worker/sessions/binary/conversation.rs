//! The connection state of a client that uses the binary protocol.

use login::Exchange;
use protocol::RequestLimits;
use protocol::binary::{Session, Tag};

use super::request::Spelling;
use crate::wire::ids::ClientId;

/// The parser and login state of a client connection that uses the binary protocol.
#[derive(Debug)]
pub(crate) struct Conversation {
    pub(crate) session: Session<Exchange>,
    pub(crate) spelling: Spelling,
}

/// An outstanding reply, with the request fields that it must echo.
#[derive(Debug)]
pub(crate) struct PendingFrame {
    pub client: ClientId,
    pub seq: u32,
    pub tag: Tag,
    /// The request's key, if the reply [must repeat it](Tag::wants_key).
    pub key: Box<[u8]>,
    /// Whether a failed touch is a miss. It is routed as a `gat`, so its failure does not show that.
    pub touch_misses: bool,
}

impl Conversation {
    pub(crate) fn new(limits: RequestLimits, must_log_in: bool) -> Self {
        Self {
            session: Session::new(limits, must_log_in.then(Exchange::default)),
            spelling: Spelling::default(),
        }
    }
}
