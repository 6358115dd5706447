//! Recognises a server that demands credentials, or refuses the router's. It is down, whatever else it answers.

use std::io;

/// How memcached and `cache-node` answer a connection that has not authenticated. They take a `set` for credentials.
const DEMANDS: [&[u8]; 3] = [
    b"CLIENT_ERROR unauthenticated",
    b"CLIENT_ERROR auth",
    b"CLIENT_ERROR bad authentication",
];

#[derive(Debug, thiserror::Error)]
#[error("authentication failed: {0}")]
struct Refused(String);

pub fn is_demanded_by(reply: &[u8]) -> bool {
    DEMANDS.iter().any(|text| reply.starts_with(text))
}

/// The error of a connection on which the server has sent this `reply`.
pub fn refused(reply: &str) -> io::Error {
    io::Error::other(Refused(reply.to_owned()))
}

/// Whether `error` comes from [`refused`].
pub fn has_caused(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Refused>())
}
