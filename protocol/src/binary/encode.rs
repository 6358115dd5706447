//! Encodes binary protocol replies into a growable buffer.

use bytes::BufMut;

use super::{HEADER_LEN, Status, Tag};

/// The first byte of every reply.
const MAGIC: u8 = 0x81;

/// Appends a reply's header, extras and key. The caller must append the `value_len` bytes of the value.
#[inline]
fn begin(
    out: &mut impl BufMut,
    tag: Tag,
    status: Status,
    cas: u64,
    extras: &[u8],
    key: &[u8],
    value_len: usize,
) {
    // The lengths fit into the header's fields, because keys have at most 250 bytes and values at most 1 GiB.
    let [.., key_high, key_low] = key.len().to_be_bytes();
    let body_len = extras.len() + key.len() + value_len;
    let [.., b0, b1, b2, b3] = body_len.to_be_bytes();
    let [s0, s1] = (status as u16).to_be_bytes();
    let [.., extras_len] = extras.len().to_be_bytes();
    let [o0, o1, o2, o3] = tag.opaque;
    let [c0, c1, c2, c3, c4, c5, c6, c7] = cas.to_be_bytes();
    let header: [u8; HEADER_LEN] = [
        MAGIC, tag.opcode, key_high, key_low, extras_len, 0, s0, s1, b0, b1, b2, b3, o0, o1, o2, o3, c0, c1,
        c2, c3, c4, c5, c6, c7,
    ];
    out.put_slice(&header);
    out.put_slice(extras);
    out.put_slice(key);
}

/// Appends a success reply without a body. `cas` is the item's new cas unique, or zero if there is none.
#[inline]
pub fn done(out: &mut impl BufMut, tag: Tag, cas: u64) {
    begin(out, tag, Status::Ok, cas, b"", b"", 0);
}

/// Appends an error reply with the status's standard message.
pub fn error(out: &mut impl BufMut, tag: Tag, status: Status) {
    let message = status.message();
    begin(out, tag, status, 0, b"", b"", message.len());
    out.put_slice(message);
}

/// Appends the reply to a get that missed. If the opcode [wants the key](Tag::wants_key), the reply has the
/// key instead of an error message.
pub fn miss(out: &mut impl BufMut, tag: Tag, key: &[u8]) {
    if tag.wants_key() {
        begin(out, tag, Status::NotFound, 0, b"", key, 0);
    } else {
        error(out, tag, Status::NotFound);
    }
}

/// Appends the reply to a get that hit, up to the value. The caller must append the `value_len` bytes of the
/// value. The key is included only if it is [wanted](Tag::wants_key).
#[inline]
pub fn value_header(out: &mut impl BufMut, tag: Tag, cas: u64, flags: u32, key: &[u8], value_len: usize) {
    let key = if tag.wants_key() { key } else { b"" };
    begin(out, tag, Status::Ok, cas, &flags.to_be_bytes(), key, value_len);
}

/// Appends the complete reply to a get that hit.
pub fn value(out: &mut impl BufMut, tag: Tag, cas: u64, flags: u32, key: &[u8], value: &[u8]) {
    value_header(out, tag, cas, flags, key, value.len());
    out.put_slice(value);
}

/// Appends the reply to an increment or decrement, with the item's new value.
pub fn number(out: &mut impl BufMut, tag: Tag, cas: u64, number: u64) {
    begin(out, tag, Status::Ok, cas, b"", b"", 8);
    out.put_slice(&number.to_be_bytes());
}

/// Appends a reply with a text body, such as the version or a SASL message.
pub fn text(out: &mut impl BufMut, tag: Tag, status: Status, text: &[u8]) {
    begin(out, tag, status, 0, b"", b"", text.len());
    out.put_slice(text);
}

/// Appends one statistic. [`done`] follows the last one.
pub fn stat(out: &mut impl BufMut, tag: Tag, name: &[u8], value: &[u8]) {
    begin(out, tag, Status::Ok, 0, b"", name, value.len());
    out.put_slice(value);
}
