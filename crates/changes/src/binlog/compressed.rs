//! Decompresses binlog events. The settings are `log_bin_compress` in MariaDB and
//! `binlog_transaction_compression` in MySQL.

use std::io::Read;

use flate2::read::{DeflateDecoder, ZlibDecoder};
use ruzstd::decoding::StreamingDecoder;

use super::bytes::Bytes;

/// Size limit for a decompressed MySQL transaction or MariaDB event. It is the highest `max_allowed_packet`.
const BYTES_MAX: u64 = 1 << 30;

/// Decompresses data written by MariaDB's `binlog_buf_compress`: a header byte, the length, and zlib data.
pub(super) fn inflated(body: &[u8]) -> Option<Vec<u8>> {
    let mut body = Bytes(body);
    let mark = body.u8()?;
    // In the compression header, the top bit is always set. The next three bits select the algorithm, and zlib
    // is the only one.
    if mark & 0xF0 != 0x80 {
        return None;
    }
    body.take(usize::from(mark & 7))?;
    let mut text = Vec::new();
    let read = ZlibDecoder::new(body.0).take(BYTES_MAX).read_to_end(&mut text);
    read.is_ok().then_some(text)
}

/// Returns the first `limit` bytes of a value in a `COMPRESSED` column of MariaDB.
pub(super) fn column(value: &[u8], limit: u64) -> Option<Vec<u8>> {
    /// The bit of the header byte that is set if the data lacks zlib's header.
    const BARE: u8 = 8;
    let mut value = Bytes(value);
    let mark = value.u8().unwrap_or(0);
    value.take(usize::from(mark & 7))?;
    let mut text = Vec::new();
    let read = match mark & 0xF0 {
        0 => Read::take(value.0, limit).read_to_end(&mut text),
        0x80 if mark & BARE != 0 => DeflateDecoder::new(value.0).take(limit).read_to_end(&mut text),
        0x80 => ZlibDecoder::new(value.0).take(limit).read_to_end(&mut text),
        _ => return None,
    };
    read.is_ok().then_some(text)
}

/// Returns the decompressed events inside MySQL's `Transaction_payload_event`.
pub(super) fn transaction(body: &[u8]) -> Option<Vec<u8>> {
    const END: u64 = 0;
    const METHOD: u64 = 2;
    const ZSTD: u64 = 0;
    const NONE: u64 = 255;
    let mut body = Bytes(body);
    let mut method = NONE;
    // Each header field of the event has a type, a length and a value.
    loop {
        let field = body.length()?;
        if field == END {
            break;
        }
        let length = usize::try_from(body.length()?).ok()?;
        let mut value = Bytes(body.take(length)?);
        if field == METHOD {
            method = value.length()?;
        }
    }
    match method {
        NONE => Some(body.0.to_vec()),
        ZSTD => {
            let mut events = Vec::new();
            let decoder = StreamingDecoder::new(body.0).ok()?;
            let read = decoder.take(BYTES_MAX).read_to_end(&mut events);
            read.is_ok().then_some(events)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::ZlibEncoder;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::{inflated, transaction};

    #[test]
    fn compressed_parts_are_read() {
        let text = b"a row a row a row";
        let mut encoder = ZlibEncoder::new(vec![0x81, 17], Compression::fast());
        encoder.write_all(text).expect("written");
        let mut body = encoder.finish().expect("written");
        assert_eq!(inflated(&body).as_deref(), Some(&text[..]));
        body[0] = 0x91;
        assert_eq!(inflated(&body), None, "an unknown method");

        let packed = compress_to_vec(&text[..], CompressionLevel::Fastest);
        for (method, events) in [(0, packed), (0xFF, text.to_vec())] {
            let method: &[u8] = if method == 0 { &[2, 1, 0] } else { &[] };
            let body = [method, &[3, 1, 17, 0], &events].concat();
            assert_eq!(transaction(&body).as_deref(), Some(&text[..]));
        }
        assert_eq!(transaction(&[2, 1, 7, 0]), None);
    }
}
