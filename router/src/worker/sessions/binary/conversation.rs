//! What the router remembers of a client of the binary protocol.

use login::Exchange;
use protocol::RequestLimits;
use protocol::binary::{RequestDecoder, Tag};

use super::request::Spelling;
use crate::wire::ids::ClientId;

/// Where a conversation in frames stands.
#[derive(Debug)]
pub(crate) struct Conversation {
    pub(super) decoder: RequestDecoder,
    pub(super) limits: RequestLimits,
    /// What a client that has yet to say who it is has said so far.
    pub(super) login: Option<Exchange>,
    pub(super) spelling: Spelling,
}

/// A reply that a client waits for, and what it has to repeat.
#[derive(Debug)]
pub(crate) struct PendingFrame {
    pub client: ClientId,
    pub seq: u32,
    pub tag: Tag,
    /// The key, where the reply [repeats it](Tag::wants_key).
    pub key: Box<[u8]>,
}

impl Conversation {
    pub(crate) fn new(limits: RequestLimits, must_log_in: bool) -> Self {
        // Nothing that a stranger sends is worth keeping.
        let value_len_bytes = if must_log_in { 0 } else { limits.value_len_bytes };
        Self {
            decoder: RequestDecoder::new(RequestLimits {
                value_len_bytes,
                ..limits
            }),
            limits,
            login: must_log_in.then(Exchange::default),
            spelling: Spelling::default(),
        }
    }

    /// Whether a client may ask this before it has logged in, if it has to.
    pub(super) fn admits(&self, tag: Tag) -> bool {
        self.login.is_none() || tag.is_for_strangers()
    }
}
