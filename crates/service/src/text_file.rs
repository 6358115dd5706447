//! Reads text files in UTF-8 or UTF-16, with or without a byte-order mark, and with any style of line ending.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The size limit for configuration files, in bytes. A list of 100,000 servers takes 2 MB.
pub const MAX_CONFIG_BYTES: u64 = 16 << 20;

/// Why a file cannot be read as text. The message does not include the file name.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file exceeds the size limit.
    #[error("the file is larger than {}, the limit", crate::amount::bytes_text(*.max_bytes))]
    TooLarge {
        /// The size limit, in bytes.
        max_bytes: u64,
    },
    /// The file contains bytes that are not valid text.
    #[error("line {line}: {what} at byte {position}; save the file as UTF-8 text")]
    NotText {
        /// A description of the invalid bytes.
        what: String,
        /// The line number, starting at 1.
        line: usize,
        /// The byte position in the file, starting at 1.
        position: usize,
    },
    /// The file has another format, such as gzip or zip.
    #[error("the file is {0}; expected a text file")]
    Other(&'static str),
}

/// Reads a text file or pipe of at most `max_bytes`. Removes any byte-order mark and converts line endings to
/// `\n`.
pub fn read(path: &Path, max_bytes: u64) -> Result<String, TextError> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(max_bytes.saturating_add(1))
        .read_to_end(&mut bytes)?;
    decode(&bytes, max_bytes)
}

/// The encoding of a text that begins with these bytes, and the length of its byte-order mark.
#[must_use]
pub fn encoding(start: &[u8]) -> (&'static Encoding, usize) {
    // UTF-16 without a mark begins with an ASCII character, one of whose two bytes is zero.
    Encoding::for_bom(start).unwrap_or(match start {
        [1..=0xFF, 0, ..] => (UTF_16LE, 0),
        [0, 1..=0xFF, ..] => (UTF_16BE, 0),
        _ => (UTF_8, 0),
    })
}

/// Decodes bytes that are already in memory as text, in the way that [`read`] decodes a file.
pub(crate) fn decode(bytes: &[u8], max_bytes: u64) -> Result<String, TextError> {
    if bytes.len() as u64 > max_bytes {
        return Err(TextError::TooLarge { max_bytes });
    }
    if let Some(format) = other_format(bytes) {
        return Err(TextError::Other(format));
    }
    let (encoding, mark_bytes) = encoding(bytes);
    let mut decoder = encoding.new_decoder_without_bom_handling();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(room.ok_or(TextError::TooLarge { max_bytes })?);
    let (end, read) = decoder.decode_to_string_without_replacement(&bytes[mark_bytes..], &mut text, true);
    if let DecoderResult::Malformed(wrong, after) = end {
        let at = mark_bytes + read - usize::from(wrong) - usize::from(after);
        return Err(TextError::NotText {
            what: format!("0x{:02X}, which is not {},", bytes[at], encoding.name()),
            line: line_after(text.as_bytes()),
            position: at + 1,
        });
    }
    if let Some(at) = text.find('\0') {
        return Err(TextError::NotText {
            what: "a zero byte".to_owned(),
            line: line_after(&text.as_bytes()[..at]),
            position: at + 1,
        });
    }
    Ok(with_line_feeds(text))
}

/// Names the formats that people mistake for a text file.
pub(crate) fn other_format(start: &[u8]) -> Option<&'static str> {
    match start {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => Some("UTF-32"),
        [0x1F, 0x8B, ..] => Some("compressed by gzip"),
        [0x28, 0xB5, 0x2F, 0xFD, ..] => Some("compressed by zstd"),
        [b'P', b'K', 3, 4, ..] => Some("a zip archive or an office document"),
        _ => None,
    }
}

fn line_after(before: &[u8]) -> usize {
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

/// `\r\n` of Windows and the lone `\r` of old Macs become `\n`.
fn with_line_feeds(text: String) -> String {
    if !text.contains('\r') {
        return text;
    }
    let text = text.replace("\r\n", "\n");
    if text.contains('\n') {
        text
    } else {
        text.replace('\r', "\n")
    }
}

#[cfg(test)]
mod tests {
    use super::{MAX_CONFIG_BYTES, decode, read};

    const TEXT: &str = "port = 1\n# größer 🔥\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_reads_the_same_however_an_editor_saved_it() {
        let marked = format!("\u{FEFF}{TEXT}");
        for (how, bytes) in [
            ("UTF-8", TEXT.into()),
            ("with a mark", marked.clone().into_bytes()),
            ("of Windows", TEXT.replace('\n', "\r\n").into_bytes()),
            ("of an old Mac", TEXT.replace('\n', "\r").into_bytes()),
            ("UTF-16 LE", utf16(&marked, u16::to_le_bytes)),
            ("UTF-16 BE", utf16(&marked, u16::to_be_bytes)),
            ("UTF-16 LE without a mark", utf16(TEXT, u16::to_le_bytes)),
            ("UTF-16 BE without a mark", utf16(TEXT, u16::to_be_bytes)),
            (
                "UTF-16 of Windows",
                utf16(&marked.replace('\n', "\r\n"), u16::to_le_bytes),
            ),
        ] {
            assert_eq!(decode(&bytes, 100).unwrap(), TEXT, "{how}");
        }
        for empty in ["", "\u{FEFF}"] {
            assert_eq!(decode(empty.as_bytes(), 100).unwrap(), "");
        }
    }

    #[test]
    fn invalid_text_is_reported_with_its_position() {
        let mut cut = utf16("a\nb", u16::to_le_bytes);
        cut.pop();
        for (bytes, says) in [
            (
                &b"a = 1\nb = \"caf\xE9\"\n"[..],
                &["line 2", "0xE9", "byte 15"][..],
            ),
            (b"a\nb\0c", &["line 2", "zero byte", "byte 4"]),
            (&cut, &["line 2", "byte 5"]),
            (&[0x1F, 0x8B, 8, 0], &["gzip"]),
            (&[b'x'; 101], &["larger than 100B"]),
        ] {
            let error = decode(bytes, 100).unwrap_err().to_string();
            for word in says {
                assert!(error.contains(word), "{bytes:?}: {error}");
            }
        }
    }

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "12345").unwrap();
        assert_eq!(read(file.path(), 5).unwrap(), "12345");
        assert!(read(file.path(), 4).unwrap_err().to_string().contains("larger"));
        assert!(read(std::path::Path::new("/none"), MAX_CONFIG_BYTES).is_err());
    }
}
