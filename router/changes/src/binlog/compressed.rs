//! Decompresses binlog events. The settings are `log_bin_compress` in MariaDB and
//! `binlog_transaction_compression` in MySQL.

use std::io::Read;

use flate2::read::{DeflateDecoder, ZlibDecoder};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::bytes::Bytes;

/// The most bytes of one event that are held in memory. The database allows 1 GiB.
pub(super) const EVENT_MAX_BYTES: usize = 64 << 20;
/// The most input that one step of zstd takes: a frame header, a block and a checksum (RFC 8878, section 3.1.1).
const STEP_MAX_BYTES: usize = 18 + 3 + (128 << 10) + 4;
/// The size of the checksum that may end an event.
pub(super) const CHECKSUM_BYTES: usize = 4;

/// Decompresses data written by MariaDB's `binlog_buf_compress`: a header byte, the length, and zlib data.
/// Returns `None` if it is damaged, or longer than [`EVENT_MAX_BYTES`].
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
    let mut decoder = ZlibDecoder::new(body.0).take(EVENT_MAX_BYTES as u64 + 1);
    (decoder.read_to_end(&mut text).ok()? <= EVENT_MAX_BYTES).then_some(text)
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

/// Decompresses MySQL's `Transaction_payload_event` block by block, while it arrives.
pub(super) struct Payload {
    /// `None` if the events are not compressed.
    zstd: Option<Box<FrameDecoder>>,
    is_in_frame: bool,
    input: Vec<u8>,
    taken_bytes: usize,
    is_complete: bool,
}

/// The outcome of [`Payload::step`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    GoesOn,
    NeedsInput,
    Ended,
}

impl Payload {
    /// Reads the header fields at the start of the event's body, and keeps the rest as input.
    pub(super) fn new(body: &[u8]) -> Option<Self> {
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
        matches!(method, NONE | ZSTD).then(|| Self {
            zstd: (method == ZSTD).then(Box::default),
            is_in_frame: false,
            input: body.0.to_vec(),
            taken_bytes: 0,
            is_complete: false,
        })
    }

    pub(super) fn push(&mut self, piece: &[u8]) {
        self.input.drain(..std::mem::take(&mut self.taken_bytes));
        self.input.extend_from_slice(piece);
    }

    /// Records that all input has arrived.
    pub(super) const fn complete(&mut self) {
        self.is_complete = true;
    }

    /// Decompresses one block, and appends to `out` what the next blocks do not need. Returns `None` if the input
    /// is damaged.
    pub(super) fn step(&mut self, out: &mut Vec<u8>) -> Option<Step> {
        let mut input = &self.input[self.taken_bytes..];
        if !self.is_complete && input.len() < STEP_MAX_BYTES {
            return Some(Step::NeedsInput);
        }
        match &mut self.zstd {
            None if input.is_empty() => return Some(Step::Ended),
            None => out.extend_from_slice(input.split_off(..input.len().min(STEP_MAX_BYTES))?),
            Some(_) if !self.is_in_frame && input.len() <= CHECKSUM_BYTES => return Some(Step::Ended),
            Some(zstd) => {
                if !self.is_in_frame {
                    zstd.reset(&mut input).ok()?;
                }
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                self.is_in_frame = !zstd.decode_blocks(&mut input, one_block).ok()?;
                zstd.collect_to_writer(out).ok()?;
            }
        }
        self.taken_bytes = self.input.len() - input.len();
        Some(Step::GoesOn)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::ZlibEncoder;

    use super::inflated;

    #[test]
    fn compressed_parts_are_read() {
        let text = b"a row a row a row";
        let mut encoder = ZlibEncoder::new(vec![0x81, 17], Compression::fast());
        encoder.write_all(text).expect("written");
        let mut body = encoder.finish().expect("written");
        assert_eq!(inflated(&body).as_deref(), Some(&text[..]));
        body[0] = 0x91;
        assert_eq!(inflated(&body), None, "an unknown method");
    }
}
