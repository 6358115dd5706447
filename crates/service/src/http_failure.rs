//! Tells the failures of an HTTP request apart, for callers that give advice about them.

use std::io;

/// A failure which suggests that the peer is no HTTP server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpFailure {
    /// The peer has answered in another protocol.
    NoHttp,
    /// The peer has closed the connection before the head of its answer was complete.
    ClosedEarly,
}

#[derive(Debug, thiserror::Error)]
#[error("the answer is no HTTP")]
struct NoHttp;

impl HttpFailure {
    /// Classifies the error of a request. Returns `None` for all other failures.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        let cause = error.get_ref()?;
        if cause.is::<NoHttp>() {
            return Some(Self::NoHttp);
        }
        let cause = cause.downcast_ref::<hyper::Error>()?;
        cause.is_incomplete_message().then_some(Self::ClosedEarly)
    }
}

pub(crate) fn failure(error: hyper::Error) -> io::Error {
    match error.is_parse() {
        true => io::Error::new(io::ErrorKind::InvalidData, NoHttp),
        false => io::Error::other(error),
    }
}
