//! Passes a server's `CLIENT_ERROR` on to the client, although the routes treat the request as failed.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::wire::failure::UpstreamError;
use crate::wire::ids::ReplyTo;

/// A client gets the router's own text if the server's is longer, or this many newer ones have displaced it.
const LINE_BYTES_MAX: usize = 512;
const TEXTS_MAX: usize = 256;

/// The latest texts and their recipients. Nobody takes a text if a route has masked the failure.
#[derive(Debug, Default)]
pub(crate) struct ErrorTexts(VecDeque<(ReplyTo, Bytes)>);

impl ErrorTexts {
    #[cold]
    pub(crate) fn keep(&mut self, to: ReplyTo, line: &[u8]) {
        if line.len() > LINE_BYTES_MAX || !matches!(to, ReplyTo::Client { .. } | ReplyTo::Frame(_)) {
            return;
        }
        if self.0.len() == TEXTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((to, Bytes::copy_from_slice(line)));
    }

    /// Returns the server's line, if it is the cause of the `error` that `to` gets.
    #[cold]
    pub(super) fn take(&mut self, to: ReplyTo, error: UpstreamError) -> Option<Bytes> {
        if !matches!(error, UpstreamError::Rejected | UpstreamError::Refused) {
            return None;
        }
        let place = self.0.iter().position(|(recipient, _)| *recipient == to)?;
        self.0.remove(place).map(|(_, line)| line)
    }
}
