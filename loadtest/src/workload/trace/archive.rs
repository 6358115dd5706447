//! Decompresses gzip and zstd traces, which are recognised by their first bytes. Other archive formats are
//! rejected with an error that names the format.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::text::peek;

/// Number of leading bytes examined. The tar magic ends at this offset.
const START: usize = 262;
const BUFFER: usize = 1 << 16;

/// Unsupported archive formats: the magic bytes, the format's name and the command that unpacks it.
const UNREAD: [(&[u8], &str, &str); 5] = [
    (b"PK\x03\x04", "zip", "unzip"),
    (b"\xfd7zXZ\x00", "xz", "xz -d"),
    (b"BZh", "bzip2", "bzip2 -d"),
    (b"7z\xbc\xaf\x27\x1c", "7z", "7z x"),
    (b"\x04\x22\x4d\x18", "lz4", "lz4 -d"),
];

/// Returns a reader for the decompressed content, and whether the source was compressed.
pub(super) fn unpacked<'a>(source: impl Read + 'a) -> io::Result<(Box<dyn BufRead + 'a>, bool)> {
    let (start, source) = peek(BufReader::with_capacity(BUFFER, source), START)?;
    let (source, is_packed): (Box<dyn BufRead + 'a>, bool) = match &start[..] {
        [0x1f, 0x8b, ..] => (
            Box::new(BufReader::with_capacity(BUFFER, MultiGzDecoder::new(source))),
            true,
        ),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => (
            Box::new(BufReader::with_capacity(BUFFER, Frames::new(source))),
            true,
        ),
        _ => (Box::new(source), false),
    };
    let (start, source) =
        peek(source, START).map_err(|error| if is_packed { damaged(error) } else { error })?;
    let unread = UNREAD.iter().find(|(magic, ..)| start.starts_with(magic));
    let tar = start.get(257..262) == Some(&b"ustar"[..]);
    match unread
        .map(|(_, kind, command)| (*kind, *command))
        .or(tar.then_some(("tar", "tar xf")))
    {
        Some((kind, command)) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!(
                "this is a {kind} archive, which cannot be read as it is; unpack it first: {command} FILE"
            ),
        )),
        None => Ok((Box::new(source), is_packed)),
    }
}

/// A reader for multi-frame zstd files that ignores skippable frames.
struct Frames<R> {
    source: R,
    decoder: FrameDecoder,
    /// Whether the decoder is in the middle of a zstd frame.
    is_open: bool,
}

fn damaged(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

impl<R: BufRead> Frames<R> {
    fn new(source: R) -> Self {
        Self {
            source,
            decoder: FrameDecoder::new(),
            is_open: false,
        }
    }

    /// Starts decoding the next zstd frame that has content. Returns false at the end of the file.
    fn open(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.decoder.init(&mut self.source) {
                Ok(()) => {
                    self.is_open = true;
                    return Ok(true);
                }
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                }
                Err(error) => return Err(damaged(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for Frames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if buffer.is_empty() {
            return Ok(0);
        }
        loop {
            if !self.is_open && !self.open()? {
                return Ok(0);
            }
            let decoder = &mut self.decoder;
            while decoder.can_collect() == 0 && !decoder.is_finished() {
                decoder
                    .decode_blocks(&mut self.source, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(damaged)?;
            }
            let read = decoder.read(buffer)?;
            if read > 0 {
                return Ok(read);
            }
            let told = decoder.get_checksum_from_data();
            if told.is_some() && told != decoder.get_calculated_checksum() {
                return Err(damaged("a checksum is wrong"));
            }
            self.is_open = false;
        }
    }
}
