//! The binary protocol, the server's side: a client's frames to requests, replies to frames.
//!
//! A frame is a header of 24 bytes, then extras, key and value, whose lengths it tells. A connection speaks either this
//! or text for as long as it lives: [`MAGIC`] as its first byte says which.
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
//! What is refused, and how, is memcached 1.6.45's; of its bugs two are not: a frame of an unknown opcode, and a STAT
//! with a value, are passed over by their length, once.

mod decoder;
pub mod encode;
mod request;

pub use decoder::{RequestDecoder, Step};
pub use request::{Arith, Command, Operation, Request, Store, Tag};

/// The first byte of every request; no text command begins with it.
pub const MAGIC: u8 = 0x80;

/// The length of a header, in bytes.
pub const HEADER_LEN: usize = 24;

/// What a reply says of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u16)]
pub enum Status {
    /// Done.
    Ok = 0x00,
    /// There is no such item, or no such group of statistics.
    NotFound = 0x01,
    /// There is an item already, or it has another cas unique.
    Exists = 0x02,
    /// The value is over the size limit.
    TooLarge = 0x03,
    /// The frame has not the shape its opcode asks for.
    InvalidArguments = 0x04,
    /// There was no item to add to.
    NotStored = 0x05,
    /// The value is no number.
    NonNumeric = 0x06,
    /// The client has not logged in, may not, or may not do this.
    AuthFailure = 0x20,
    /// The login goes on with another step.
    AuthContinue = 0x21,
    /// No such opcode.
    UnknownCommand = 0x81,
    /// There is no memory for the item.
    OutOfMemory = 0x82,
    /// Whoever has the item cannot be asked now. No reply of memcached's, but of the protocol's.
    TemporaryFailure = 0x86,
}

impl Status {
    /// What memcached writes into the body of such a reply.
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
