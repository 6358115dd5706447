//! Encodes meta commands and their replies. The caller begins a line, appends its flags one by one, and ends
//! it:
//!
//! ```
//! use protocol::{Exptime, Key, encode::meta as encode, meta::MetaKey};
//! let mut out = bytes::BytesMut::new();
//! let key = MetaKey::text(Key::new(b"k").unwrap()).unwrap();
//! encode::begin_get(&mut out, key);
//! encode::flag(&mut out, b'v');
//! encode::flag_signed(&mut out, b'T', 30);
//! encode::end(&mut out);
//! assert_eq!(&out[..], b"mg k v T30\r\n");
//! ```

use bytes::{BufMut, BytesMut};

use crate::meta::{Arith, Code, Debug, Delete, Flags, Get, MetaKey, Response, Set};

/// Begins a meta get line, `mg key`.
#[inline]
pub fn begin_get(out: &mut BytesMut, key: MetaKey<'_>) {
    begin(out, b"mg ", key);
}

/// Begins a meta delete line, `md key`.
#[inline]
pub fn begin_delete(out: &mut BytesMut, key: MetaKey<'_>) {
    begin(out, b"md ", key);
}

/// Begins a meta arithmetic line, `ma key`.
#[inline]
pub fn begin_arith(out: &mut BytesMut, key: MetaKey<'_>) {
    begin(out, b"ma ", key);
}

/// Begins a meta debug line, `me key`.
#[inline]
pub fn begin_debug(out: &mut BytesMut, key: MetaKey<'_>) {
    begin(out, b"me ", key);
}

/// Begins the line `ms key len`. Finish it with [`end_with_data`] and a value of `len` bytes.
#[inline]
pub fn begin_set(out: &mut BytesMut, key: MetaKey<'_>, len: usize) {
    out.put_slice(b"ms ");
    out.put_slice(key.wire());
    super::space_number(out, len as u64);
    flag_base64(out, key);
}

#[inline]
fn begin(out: &mut BytesMut, verb: &[u8], key: MetaKey<'_>) {
    out.put_slice(verb);
    out.put_slice(key.wire());
    flag_base64(out, key);
}

/// Appends the `b` flag if the key is base64. Every line with such a key needs it.
#[inline]
fn flag_base64(out: &mut BytesMut, key: MetaKey<'_>) {
    if key.is_base64() {
        flag(out, b'b');
    }
}

/// Appends `mg`. The flags are copied from `get.flags`, and the parsed flag fields are ignored.
pub fn get(out: &mut BytesMut, get: &Get<'_>) {
    line(out, b"mg ", get.key, get.flags);
}

/// Appends `md`. The flags are copied from `delete.flags`, and the parsed flag fields are ignored.
pub fn delete(out: &mut BytesMut, delete: &Delete<'_>) {
    line(out, b"md ", delete.key, delete.flags);
}

/// Appends `ma`. The flags are copied from `arith.flags`, and the parsed flag fields are ignored.
pub fn arith(out: &mut BytesMut, arith: &Arith<'_>) {
    line(out, b"ma ", arith.key, arith.flags);
}

/// Appends `me`. The flags are copied from `debug.flags`.
pub fn debug(out: &mut BytesMut, debug: &Debug<'_>) {
    line(out, b"me ", debug.key, debug.flags);
}

/// Appends `ms` with its data block. The flags are copied from `set.flags`, and the parsed flag fields are
/// ignored.
pub fn set(out: &mut BytesMut, set: &Set<'_>) {
    out.put_slice(b"ms ");
    out.put_slice(set.key.wire());
    super::space_number(out, set.data.len() as u64);
    push_flags(out, set.flags.as_wire());
    end_with_data(out, set.data);
}

fn line(out: &mut BytesMut, verb: &[u8], key: MetaKey<'_>, flags: Flags<'_>) {
    out.put_slice(verb);
    out.put_slice(key.wire());
    push_flags(out, flags.as_wire());
    end(out);
}

#[inline]
fn push_flags(out: &mut BytesMut, flags: &[u8]) {
    if !flags.is_empty() {
        out.put_u8(b' ');
        out.put_slice(flags);
    }
}

/// Begins a meta reply with its two-letter code.
#[inline]
pub fn begin_reply(out: &mut BytesMut, code: Code) {
    out.put_slice(code.as_bytes());
}

/// Begins a `VA` reply for a value of `len` bytes. Finish the line with [`end`], then append the value and CR
/// LF.
#[inline]
pub fn begin_value(out: &mut BytesMut, len: usize) {
    out.put_slice(b"VA ");
    super::number(out, len as u64);
}

/// Appends a meta flag that has no argument.
#[inline]
pub fn flag(out: &mut BytesMut, letter: u8) {
    out.put_slice(&[b' ', letter]);
}

/// Appends a meta flag with a number as its argument.
#[inline]
pub fn flag_number(out: &mut BytesMut, letter: u8, number: u64) {
    flag(out, letter);
    super::number(out, number);
}

/// Appends a meta flag whose argument is a number that may be negative.
#[inline]
pub fn flag_signed(out: &mut BytesMut, letter: u8, number: i64) {
    flag(out, letter);
    super::signed(out, number);
}

/// Appends a meta flag and its argument, which must not contain a space or LF.
#[inline]
pub fn flag_bytes(out: &mut BytesMut, letter: u8, arg: &[u8]) {
    flag(out, letter);
    out.put_slice(arg);
}

/// Appends the reply to the meta flag `k`: the key as the client sent it, followed by the `b` flag if it is
/// base64.
#[inline]
pub fn flag_key(out: &mut BytesMut, key: MetaKey<'_>) {
    flag_bytes(out, b'k', key.wire());
    if key.is_base64() {
        flag(out, b'b');
    }
}

/// Ends a meta command or reply line with CR LF.
#[inline]
pub fn end(out: &mut BytesMut) {
    out.put_slice(super::CRLF);
}

/// Ends the line and appends the data block.
#[inline]
pub fn end_with_data(out: &mut BytesMut, data: &[u8]) {
    end(out);
    out.put_slice(data);
    end(out);
}

/// Appends any meta reply.
pub fn response(out: &mut BytesMut, response: &Response<'_>) {
    match response.data {
        Some(data) => {
            begin_value(out, data.len());
            push_flags(out, response.flags);
            end_with_data(out, data);
        }
        None => {
            begin_reply(out, response.code);
            push_flags(out, response.flags);
            end(out);
        }
    }
}
