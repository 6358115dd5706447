//! The memcached text protocol (classic and meta commands) for servers and clients, and the [`binary`]
//! protocol for servers.
//!
//! [`RequestDecoder`] and [`ResponseDecoder`] parse bytes into messages, and [`encode`] does the reverse. The
//! crate has no I/O, clock, metrics or logging, and does not allocate: messages borrow from the input, and
//! encoders append to the caller's `BytesMut`.
//!
//! The caller passes the unconsumed input to a decoder, which returns one [`Step`]. The caller handles the
//! step, drops the consumed bytes and calls the decoder again. The result does not depend on how the input is
//! split into reads.
//!
//! ```
//! use bytes::{Buf, BytesMut};
//! use protocol::{RequestLimits, Request, RequestDecoder, Step, encode};
//!
//! let mut decoder = RequestDecoder::new(RequestLimits::default());
//! let mut input = BytesMut::from(&b"set k 5 0 3\r\nabc\r\nget k\r\nfoo\r\nget"[..]);
//! let mut output = BytesMut::new();
//! loop {
//!     let consumed = match decoder.next(&input) {
//!         Step::Request { request, consumed } => {
//!             match request {
//!                 Request::Store(_) => output.extend_from_slice(encode::response::STORED),
//!                 Request::Get(get) => {
//!                     for key in get.keys {
//!                         encode::response::value(&mut output, key.as_bytes(), 5, b"abc", None);
//!                     }
//!                     output.extend_from_slice(encode::response::END);
//!                 }
//!                 // Commands this server does not have.
//!                 _ => output.extend_from_slice(encode::response::ERROR),
//!             }
//!             consumed
//!         }
//!         Step::Reject { error, reply, consumed } => {
//!             if reply {
//!                 output.extend_from_slice(error.reply());
//!             }
//!             consumed
//!         }
//!         Step::Oversized { consumed, .. } | Step::Skipped { consumed } => consumed,
//!         Step::NeedMore { .. } | Step::Close { .. } => break,
//!     };
//!     input.advance(consumed);
//! }
//! assert_eq!(&output[..], b"STORED\r\nVALUE k 5 3\r\nabc\r\nEND\r\nERROR\r\n");
//! assert_eq!(&input[..], b"get");
//! ```
//!
//! The decoder matches memcached 1.6.45, apart from its bugs, in what it rejects, in the error text, and in
//! where parsing resumes. `corpus/` has a test case for every rule.
//!
//! For lines of 2049 bytes or more, memcached's behaviour depends on how the line arrives. Here such a line
//! always closes the connection, unless it is a retrieval, which may be as long as
//! [`RequestLimits::get_line_len_bytes`].
#![warn(missing_docs, clippy::indexing_slicing)]

// Only the benchmark uses it.
#[cfg(feature = "criterion")]
use criterion as _;

mod error;
mod exptime;
mod key;
mod limits;
mod scan;

pub mod meta;

mod request;
mod response;

pub mod binary;
pub mod encode;
mod parse;

mod decoder;

pub mod token;

pub mod stage;
mod stored_number;

#[expect(
    clippy::indexing_slicing,
    reason = "assertions of tests; a panic is how they fail"
)]
pub mod testing;

pub use decoder::{RequestDecoder, ResponseDecoder, ResponseStep, Step, request, responses};
pub use error::ProtocolError;
pub use exptime::{Expiry, Exptime, UnixSeconds};
pub use key::{Key, KeyError};
pub use limits::RequestLimits;
pub use request::{
    Admin, AdminVerb, Arith, ArithVerb, Delete, FlushAll, Get, Keys, KeysBuf, KeysIter, Request, Store,
    StoreVerb, Touch, Verbosity,
};
pub use response::Response;
pub use stored_number::stored_number;

/// The client flags of a placeholder: an empty item that a router stores under a key while it copies or deletes the key.
/// They include none of the bits that route handles use.
pub const CLAIM_FLAGS: u32 = u32::from_be_bytes(*b"HRTH");

/// The flag that `cache-node` adds to its reply when a placeholder replaces an item with a TTL. It has that item's expiry as
/// a Unix time of the server's own clock, so a router can store it again without rounding.
pub const REPLACED_EXPIRY_FLAG: u8 = b'x';
