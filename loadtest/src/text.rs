//! Reads text files in common encodings: UTF-8 with or without a byte-order mark, or UTF-16 as Windows writes
//! it.

use std::io::{self, BufRead, BufReader, Cursor, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The length of the longest byte-order mark.
const MARK_BYTES_MAX: usize = 3;

/// Reads a text file of at most `max` bytes.
///
/// # Errors
/// Returns a human-readable reason if the file cannot be read.
pub(crate) fn read(path: &Path, max: u64) -> Result<String, String> {
    service::text_file::read(path, max).map_err(|error| match error {
        service::text_file::TextError::Io(error) => why(&error),
        other => other.to_string(),
    })
}

/// Returns a short, human-readable description of an I/O error.
#[must_use]
pub(crate) fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::IsADirectory => "this is a directory, not a file".to_owned(),
        _ => error.to_string(),
    }
}

/// Lowercases the first letter of a title, for use inside a sentence.
#[must_use]
pub(crate) fn lower_first(title: &str) -> String {
    let mut letters = title.chars();
    letters
        .next()
        .map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

/// A reader with its already consumed first bytes put back in front.
pub(crate) type Peeked<R> = io::Chain<Cursor<Vec<u8>>, R>;

/// Returns up to `len` leading bytes, and a reader that still yields the whole input.
pub(crate) fn peek<R: BufRead>(mut source: R, len: usize) -> io::Result<(Vec<u8>, Peeked<R>)> {
    let mut start = Vec::with_capacity(len);
    source.by_ref().take(len as u64).read_to_end(&mut start)?;
    Ok((start.clone(), Cursor::new(start).chain(source)))
}

/// Wraps a reader so that it yields UTF-8 without a byte-order mark, converting from UTF-16 if needed.
///
/// # Errors
/// The source cannot be read.
pub(crate) fn utf8<'a>(source: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    let (start, mut source) = peek(source, MARK_BYTES_MAX)?;
    let (encoding, mark_bytes) = service::text_file::encoding(&start);
    source.consume(mark_bytes);
    // Keys may be any bytes, so UTF-8 is not validated.
    if encoding == UTF_8 {
        return Ok(Box::new(source));
    }
    let decoded = DecodeReaderBytesBuilder::new()
        .encoding(Some(encoding))
        .build(source);
    Ok(Box::new(BufReader::new(decoded)))
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::{read, utf8};

    #[test]
    fn a_text_reads_the_same_in_every_encoding() {
        let text = "a = \"wörter 🦀\"\r\n".repeat(2_000);
        let units = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        let marked = |mark: &[u8], text: &[u8]| [mark, text].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            marked(&[0xff, 0xfe], &units(u16::to_le_bytes)),
            marked(&[0xfe, 0xff], &units(u16::to_be_bytes)),
        ] {
            let mut read = String::new();
            utf8(&bytes[..]).unwrap().read_to_string(&mut read).unwrap();
            assert!(read == text, "{:?}", &read[..40]);
        }
        let ascii: Vec<u8> = "name = 1\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let mut read = String::new();
        utf8(&ascii[..]).unwrap().read_to_string(&mut read).unwrap();
        assert_eq!(read, "name = 1\n", "Windows may leave the mark out");
    }

    #[test]
    fn why_a_file_cannot_be_read_is_said_in_words() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a");
        assert_eq!(read(&file, 10), Err("no such file".to_owned()));
        assert!(read(directory.path(), 10).unwrap_err().contains("directory"));
        std::fs::write(&file, b"a\nb\xff").unwrap();
        assert!(read(&file, 10).unwrap_err().contains("line 2"));
        assert!(read(&file, 3).unwrap_err().contains("larger"));
    }
}
