//! The server side of the binary protocol: decodes request frames and encodes reply frames.
//!
//! A frame is a 24-byte header followed by extras, key and value, whose lengths are in the header. A
//! connection uses one protocol for its whole life. It is binary if its first byte is [`MAGIC`].
//!
//! ```
//! use bytes::{Buf, BytesMut};
//! use protocol::RequestLimits;
//! use protocol::binary::{Command, RequestDecoder, Status, Step, encode};
//!
//! let mut decoder = RequestDecoder::new(RequestLimits::default());
//! let mut input = BytesMut::from(&b"\x80\x00\0\x01\0\0\0\0\0\0\0\x01\0\0\0\x07\0\0\0\0\0\0\0\0k"[..]);
//! let mut output = BytesMut::new();
//! while let Step::Request { request, consumed } = decoder.next(&input) {
//!     match request.command {
//!         Command::Get { .. } => encode::value(&mut output, request.tag, 1, 0, b"k", b"hello"),
//!         _ => encode::error(&mut output, request.tag, Status::UnknownCommand),
//!     }
//!     input.advance(consumed);
//! }
//! assert!(output.ends_with(b"\0\0\0\x07\0\0\0\0\0\0\0\x01\0\0\0\0hello"));
//! ```
//!
//! Invalid requests are handled as in memcached 1.6.45, except for two of its bugs. Here, a frame with an
//! unknown opcode and a STAT with a value are each skipped exactly once, by their declared length.

mod decoder;
pub mod encode;
mod request;
mod session;

pub use decoder::{RequestDecoder, Step};
pub use request::{Arith, Command, Operation, Request, Store, Tag};
pub use session::Session;

/// The first byte of every request; no text command begins with it.
pub const MAGIC: u8 = 0x80;

/// The length of a header, in bytes.
pub const HEADER_LEN: usize = 24;

/// The status code of a reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u16)]
pub enum Status {
    /// The request succeeded.
    Ok = 0x00,
    /// There is no such item, or no such group of statistics.
    NotFound = 0x01,
    /// The item already exists, or its cas unique differs from the one in the request.
    Exists = 0x02,
    /// The value is over the size limit.
    TooLarge = 0x03,
    /// The frame's extras, key or value do not match what its opcode requires.
    InvalidArguments = 0x04,
    /// There was no item to append or prepend to.
    NotStored = 0x05,
    /// The value to increment or decrement is not a number.
    NonNumeric = 0x06,
    /// The login failed, or the client is not logged in or not authorized for this command.
    AuthFailure = 0x20,
    /// SASL authentication is not finished: the client must send another step.
    AuthContinue = 0x21,
    /// The server does not know the request's opcode.
    UnknownCommand = 0x81,
    /// There is no memory for the item.
    OutOfMemory = 0x82,
    /// The server that holds the item is unavailable. The protocol defines this status, but memcached never
    /// sends it.
    TemporaryFailure = 0x86,
}

impl Status {
    /// The message that memcached sends in the body of a reply with this status.
    #[must_use]
    pub const fn message(self) -> &'static [u8] {
        match self {
            Self::Ok | Self::AuthContinue => b"",
            Self::NotFound => b"Not found",
            Self::Exists => b"Data exists for key.",
            Self::TooLarge => b"Too large.",
            Self::InvalidArguments => b"Invalid arguments",
            Self::NotStored => b"Not stored.",
            Self::NonNumeric => b"Non-numeric server-side value for incr or decr",
            Self::AuthFailure => b"Auth failure.",
            Self::UnknownCommand => b"Unknown command",
            Self::OutOfMemory => b"Out of memory",
            Self::TemporaryFailure => b"Temporary failure",
        }
    }
}
