//! The connection state of a client that uses the binary protocol.

use login::Exchange;
use protocol::RequestLimits;
use protocol::binary::{RequestDecoder, Tag};

use super::request::Spelling;
use crate::wire::ids::ClientId;

/// The state of a binary protocol connection.
#[derive(Debug)]
pub(crate) struct Conversation {
    pub(crate) decoder: RequestDecoder,
    pub(crate) limits: RequestLimits,
    /// The login exchange, while the client is not yet authenticated.
    pub(crate) login: Option<Exchange>,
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
}

impl Conversation {
    pub(crate) fn new(limits: RequestLimits, must_log_in: bool) -> Self {
        // Do not buffer values from an unauthenticated client.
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

    /// Whether this request is allowed in the client's current login state.
    pub(crate) fn admits(&self, tag: Tag) -> bool {
        self.login.is_none() || tag.is_for_strangers()
    }
}
