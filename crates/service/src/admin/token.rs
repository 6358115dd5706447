//! The token that authorizes changes through an admin port. It is read from a file, so that it never appears
//! on a command line.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, fs, io};

use crate::secret_file;
use crate::text_file::{self, TextError};

/// The maximum length of a token, in bytes.
const LEN_MAX: u64 = 4096;
/// The minimum length of a token, in bytes. A shorter token could be guessed.
const LEN_MIN: usize = 16;

/// A file that has changed more recently could change again without getting another timestamp.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

/// A token file. Each use checks it for changes, so the token can be rotated by rewriting the file.
#[derive(Clone)]
pub struct Token {
    file: PathBuf,
    last_read: Arc<Mutex<Option<(Version, String)>>>,
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Token({})", secret_file::name(&self.file))
    }
}

/// The device and inode of a file, and the seconds and nanoseconds of its last change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Version([u64; 2], [i64; 2]);

impl Version {
    /// `None` if a further change could keep the version.
    fn of(file: &Path) -> Option<Self> {
        let found = fs::metadata(file).ok()?;
        let is_settled = found.modified().ok()?.elapsed().ok()? > SETTLED_AFTER;
        is_settled.then(|| Self([found.dev(), found.ino()], [found.ctime(), found.ctime_nsec()]))
    }
}

/// Why a token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The file cannot be read.
    #[error("{}: {source}", secret_file::name(file))]
    File {
        /// The path of the token file.
        file: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The token is too short, or contains spaces or unprintable characters.
    #[error(
        "{file}: a token must have {LEN_MIN} to {LEN_MAX} printable characters; create one with `openssl rand -hex 32`"
    )]
    Unfit {
        /// The path of the token file.
        file: PathBuf,
    },
}

impl Token {
    /// Checks that `file` contains a valid token.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the token is invalid.
    pub fn new(file: &Path) -> Result<Self, TokenError> {
        let token = Self {
            file: file.to_owned(),
            last_read: Arc::default(),
        };
        token.secret()?;
        Ok(token)
    }

    /// The token that the file has now.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the token is invalid.
    pub fn secret(&self) -> Result<String, TokenError> {
        let version = Version::of(&self.file);
        let last_read = || self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((known, secret)) = &*last_read()
            && Some(*known) == version
        {
            return Ok(secret.clone());
        }
        let secret = self.read()?;
        *last_read() = version.map(|version| (version, secret.clone()));
        Ok(secret)
    }

    fn read(&self) -> Result<String, TokenError> {
        let text = text_file::read(&self.file, LEN_MAX).map_err(|error| TokenError::File {
            file: self.file.clone(),
            source: match error {
                TextError::Io(source) => source,
                other => io::Error::other(other),
            },
        })?;
        let secret = text.trim();
        if secret.len() < LEN_MIN || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TokenError::Unfit {
                file: self.file.clone(),
            });
        }
        Ok(secret.to_owned())
    }

    /// Whether `given` equals the token. The time taken does not depend on how much of it matches.
    pub(super) fn is(&self, given: &[u8]) -> bool {
        self.secret().is_ok_and(|secret| {
            let pairs = secret.as_bytes().iter().zip(given);
            let differences = pairs.fold(0, |bits, (a, b)| bits | (a ^ b));
            std::hint::black_box(differences) == 0 && secret.len() == given.len()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Token;

    #[test]
    fn a_token_is_validated_and_reread_from_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        assert!(Token::new(&file).is_err(), "there is no such file");
        for unfit in ["", "short", "with blanks in the middle"] {
            std::fs::write(&file, unfit).unwrap();
            let error = Token::new(&file).unwrap_err().to_string();
            assert!(error.contains("openssl rand"), "{error}");
        }
        std::fs::write(&file, "0123456789abcdef\n").unwrap();
        let token = Token::new(&file).unwrap();
        assert!(token.is(b"0123456789abcdef"));
        for wrong in ["", "0123456789abcde", "0123456789abcdeF", "0123456789abcdef0"] {
            assert!(!token.is(wrong.as_bytes()), "{wrong}");
        }
        std::fs::write(&file, "another-secret-of-length").unwrap();
        assert!(token.is(b"another-secret-of-length") && !token.is(b"0123456789abcdef"));
    }

    #[test]
    fn an_old_file_is_read_once_and_its_replacement_or_removal_is_noticed_at_once() {
        let directory = tempfile::tempdir().unwrap();
        let [file, new] = ["token", "new"].map(|name| directory.path().join(name));
        let put_old_file = |secret: &str| {
            std::fs::write(&new, secret).unwrap();
            let opened = std::fs::File::options().write(true).open(&new).unwrap();
            opened.set_modified(std::time::UNIX_EPOCH).unwrap();
            std::fs::rename(&new, &file).unwrap();
        };
        put_old_file("0123456789abcdef");
        let token = Token::new(&file).unwrap();
        assert!(token.last_read.lock().unwrap().is_some());
        assert!(!format!("{token:?}").contains("0123456789abcdef"));
        put_old_file("fedcba9876543210");
        assert_eq!(token.secret().unwrap(), "fedcba9876543210");
        std::fs::write(&file, "0000000000000000").unwrap();
        assert_eq!(token.secret().unwrap(), "0000000000000000");
        std::fs::remove_file(&file).unwrap();
        assert!(token.secret().is_err());
    }
}
