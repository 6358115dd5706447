//! The *link*: TLS 1.3 between the holders of a cluster's token.
//!
//! Both ends derive one Ed25519 [`Key`] from the token, show it as a raw public key (RFC 7250), and accept no other. That
//! needs no CA and no clock, and the token never travels.
//!
//! ```text
//! client ── ALPN: protocol number, port and id, for each key that it holds ──▶ server
//!        ◀── the first of them that the server holds too, and that key ──
//!        ── the same key ──▶
//! ```
//!
//! A [`Keyring`] has several keys while a token is rotated. Members with a CA show certificates in the handshake, and then
//! prove the key in one more round trip.

mod key;
mod wire;

mod binding;
mod keyring;
mod raw_keys;

mod handshake;

#[cfg(test)]
mod tests;

pub use handshake::{Accepted, Certified, Port, accept, begins_handshake, connect};
pub use key::{Key, new_token};
pub use keyring::{Admission, Keyring, Refusal};
pub use raw_keys::ring_provider;
pub use wire::{Rest, Wire, read_records};
