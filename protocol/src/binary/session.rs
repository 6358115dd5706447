//! The state of one binary connection at a server or proxy: its decoder, and whether the client must log in.

use super::decoder::{RequestDecoder, Step};
use super::request::Tag;
use crate::limits::RequestLimits;

/// Decodes the requests of one connection. `Login` is the state of an unfinished login.
#[derive(Debug)]
pub struct Session<Login> {
    decoder: RequestDecoder,
    limits: RequestLimits,
    /// The state of the unfinished login. `None` if the client has logged in or needs no login.
    login: Option<Login>,
}

impl<Login> Session<Login> {
    /// Creates the session of a new connection. With `login`, the client must log in first.
    #[must_use]
    pub fn new(limits: RequestLimits, login: Option<Login>) -> Self {
        // Do not buffer values from an unauthenticated client.
        let value_len_bytes = if login.is_some() {
            0
        } else {
            limits.value_len_bytes
        };
        Self {
            decoder: RequestDecoder::new(RequestLimits {
                value_len_bytes,
                ..limits
            }),
            limits,
            login,
        }
    }

    /// Decodes the start of `input`. See [`RequestDecoder::next`].
    #[inline]
    pub fn next<'a>(&mut self, input: &'a [u8]) -> Step<'a> {
        self.decoder.next(input)
    }

    /// Resets the decoder, so that the caller can pass the last request again.
    pub fn rewind(&mut self) {
        *self = Self::new(self.limits, self.login.take());
    }

    /// Whether the client has logged in or needs no login, so that all commands are allowed.
    #[inline]
    #[must_use]
    pub const fn is_logged_in(&self) -> bool {
        self.login.is_none()
    }

    /// Whether the client may send this request now.
    #[inline]
    #[must_use]
    pub fn admits(&self, tag: Tag) -> bool {
        self.is_logged_in() || tag.is_for_strangers()
    }

    /// The unfinished login, if the client still has to log in.
    pub const fn login_mut(&mut self) -> Option<&mut Login> {
        self.login.as_mut()
    }

    /// Marks the client as logged in, which allows all commands and values up to the normal size limit.
    pub fn finish_login(&mut self) {
        *self = Self::new(self.limits, None);
    }
}
