//! Reads text files in UTF-8 or UTF-16, with or without a byte-order mark, and with any style of line ending.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The size limit for configuration files, in bytes. A list of 100,000 servers takes 2 MB.
pub const MAX_CONFIG_BYTES: u64 = 16 << 20;

/// Why a file cannot be read as text. The message does not include the file name.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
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
    decode(bytes, max_bytes)
}

/// Decodes bytes that are already in memory as text, in the way that [`read`] decodes a file.
pub fn decode(bytes: Vec<u8>, max_bytes: u64) -> Result<String, TextError> {
    if bytes.len() as u64 > max_bytes {
        return Err(TextError::TooLarge { max_bytes });
    }
    let text = match bytes[..] {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => return Err(TextError::Other("UTF-32")),
        [0x1F, 0x8B, ..] => return Err(TextError::Other("compressed by gzip")),
        [0x28, 0xB5, 0x2F, 0xFD, ..] => return Err(TextError::Other("compressed by zstd")),
        [b'P', b'K', 3, 4, ..] => return Err(TextError::Other("a zip archive or an office document")),
        [0xFF, 0xFE, ref rest @ ..] => utf16(rest, 2, u16::from_le_bytes)?,
        [0xFE, 0xFF, ref rest @ ..] => utf16(rest, 2, u16::from_be_bytes)?,
        // Detect UTF-16 without a byte-order mark: assume that the first character is ASCII, so one of its
        // two bytes is zero.
        [1..=0xFF, 0, ..] => utf16(&bytes, 0, u16::from_le_bytes)?,
        [0, 1..=0xFF, ..] => utf16(&bytes, 0, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    if let Some(position) = text.find('\0') {
        return Err(not_text("a zero byte", &text.as_bytes()[..position]));
    }
    Ok(with_line_feeds(text))
}

fn utf8(mut bytes: Vec<u8>) -> Result<String, TextError> {
    let mark = "\u{FEFF}".as_bytes();
    if bytes.starts_with(mark) {
        bytes.drain(..mark.len());
    }
    String::from_utf8(bytes).map_err(|error| {
        let (before, rest) = error.as_bytes().split_at(error.utf8_error().valid_up_to());
        not_text(&format!("0x{:02X}, which is not UTF-8,", rest[0]), before)
    })
}

fn utf16(bytes: &[u8], mark_bytes: usize, unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(units.len());
    let mut position = mark_bytes + 1;
    let wrong = |text: &str, position| TextError::NotText {
        what: "half a character of UTF-16".to_owned(),
        line: line_after(text.as_bytes()),
        position,
    };
    for character in char::decode_utf16(units.iter().map(|bytes| unit(*bytes))) {
        let character = character.map_err(|_half| wrong(&text, position))?;
        position += 2 * character.len_utf16();
        text.push(character);
    }
    if !rest.is_empty() {
        return Err(wrong(&text, position));
    }
    Ok(text)
}

fn not_text(what: &str, before: &[u8]) -> TextError {
    TextError::NotText {
        what: what.to_owned(),
        line: line_after(before),
        position: before.len() + 1,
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
            assert_eq!(decode(bytes, 100).unwrap(), TEXT, "{how}");
        }
        for empty in ["", "\u{FEFF}"] {
            assert_eq!(decode(empty.into(), 100).unwrap(), "");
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
            let error = decode(bytes.into(), 100).unwrap_err().to_string();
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
