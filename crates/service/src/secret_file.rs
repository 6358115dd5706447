//! Files with passwords, tokens, keys and certificates: how they are read, and how messages name them.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use crate::text_file::{self, TextError};

/// The size limit of these files. A system's whole bundle of CA certificates takes about 250 KiB.
pub const MAX_BYTES: u64 = 4 << 20;

/// What a message says in place of a name that may be a secret.
const HIDDEN: &str = "(not shown: give the name of a file, not its content)";

/// Reads a binary file of at most [`MAX_BYTES`].
///
/// # Errors
/// Fails if the file cannot be read, or is larger.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(io::Error::other(TextError::TooLarge { max_bytes: MAX_BYTES }));
    }
    Ok(bytes)
}

/// Reads a file of lines, without its byte-order mark. Only UTF-16 with such a mark is converted, because a password or
/// a comment may have any encoding.
///
/// # Errors
/// Fails if the file cannot be read, is larger than [`MAX_BYTES`], or is an archive.
pub fn text(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = bytes(path)?;
    if let Some(format) = text_file::other_format(&bytes) {
        return Err(io::Error::other(TextError::Other(format)));
    }
    match Encoding::for_bom(&bytes) {
        None => Ok(bytes),
        Some((encoding, mark_bytes)) if encoding == UTF_8 => Ok(bytes.split_off(mark_bytes)),
        Some(_) => text_file::decode(&bytes, MAX_BYTES)
            .map(String::into_bytes)
            .map_err(io::Error::other),
    }
}

/// The name of the file for a message. A secret that was typed in place of the name is left out.
#[must_use]
pub fn name(path: &Path) -> String {
    let name = path.to_string_lossy();
    match path.symlink_metadata().is_ok() || is_like_a_path(&name) {
        true => name.into_owned(),
        false => HIDDEN.to_owned(),
    }
}

/// Whether the name of a file that does not exist is unlike a token, a login and a key.
fn is_like_a_path(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-~ ".contains(letter);
    // One token in 64 that is written in base64 begins with a slash. Its parts mix both cases.
    let is_random = |part: &str| {
        let count = |is: fn(&char) -> bool| part.chars().filter(is).count();
        count(char::is_ascii_uppercase) >= 4 && count(char::is_ascii_lowercase) >= 4 && !part.contains('.')
    };
    let has_directory = ["/", "./", "../", "~/"]
        .iter()
        .any(|start| name.starts_with(start));
    let has_ending = [".pem", ".crt", ".cer", ".key", ".der", ".txt", ".conf", ".token"]
        .iter()
        .any(|ending| name.ends_with(ending));
    name.chars().all(is_plain) && (has_ending || has_directory && !name.split('/').any(is_random))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{HIDDEN, name, text};

    #[test]
    fn a_secret_in_place_of_a_file_is_not_shown() {
        for secret in [
            "app:secret",
            "3f9a1c0e5b7d42869e01aa34cc56ef78",
            "/Qx7bTzR0vLm2WcYp9Ke4Hs",
            "Zm9v/YmFy+cXV4==",
            "-----BEGIN PRIVATE KEY-----\nMIGH.key",
        ] {
            assert_eq!(name(Path::new(secret)), HIDDEN);
        }
        for file in ["/etc/hearth/no-such-token", "./users", "router.key", "Cargo.toml"] {
            assert_eq!(name(Path::new(file)), file);
        }
    }

    #[test]
    fn a_file_is_decoded_if_it_has_a_mark_and_has_a_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (saved, read) in [
            (&b"\xff\xfea\0:\0b\0\r\0\n\0"[..], &b"a:b\n"[..]),
            (b"a:caf\xe9", b"a:caf\xe9"),
            (b"\xef\xbb\xbfa:caf\xe9", b"a:caf\xe9"),
        ] {
            std::fs::write(file.path(), saved).unwrap();
            assert_eq!(text(file.path()).unwrap(), read);
        }
        let endless = text(Path::new("/dev/zero")).unwrap_err();
        assert!(endless.to_string().contains("larger"), "{endless}");
    }
}
