//! The token of a cluster. It authorizes changes through an admin port, and is the source of the [link's](cluster_link) key.
//! It is read from a file, so that it never appears on a command line.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, fs, io};

use cluster_link::{Key, Keyring};

use crate::secret_file;
use crate::text_file::{self, TextError};

/// The maximum length of a token, in bytes.
const LEN_MAX: u64 = 4096;
/// The minimum length of a token, in bytes. A shorter token could be guessed.
const LEN_MIN: usize = 16;
/// The same for members. Whoever sees a handshake can test guesses without asking anybody.
const MEMBER_LEN_MIN: usize = 32;
/// Where `hearth token` puts the token, and where members and commands look for it.
pub const USUAL_TOKEN: &str = "/etc/hearth/admin-token";
/// The file in the state directory of a lone member that has created a token of its own.
pub const OWN_TOKEN: &str = "admin-token";

/// A file that has changed more recently could change again without getting another timestamp.
const SETTLED_AFTER: Duration = Duration::from_secs(3);

/// Who holds a token. That decides what it does at an admin port that does not speak the link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    /// It asks again in plain HTTP, without the token.
    Command,
    /// A separate router sends the token in plain HTTP, as a router of 0.6.0 expects.
    Router,
    /// It gives up.
    Member,
}

/// A token file. Each use checks it for changes, so the token can be rotated by rewriting the file.
#[derive(Clone)]
pub struct Token {
    file: PathBuf,
    holder: Holder,
    last_read: Arc<Mutex<(Option<Version>, String)>>,
    keyring: Arc<Keyring>,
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
        "{file}: a token must have {len_min} to {LEN_MAX} printable characters; copy that of your cluster, or create one with `hearth token --new`"
    )]
    Unfit {
        /// The path of the token file.
        file: PathBuf,
        /// The fewest characters that its holder accepts.
        len_min: usize,
    },
}

impl Holder {
    /// Returns the token in `text`, which comes from `file`.
    ///
    /// # Errors
    /// The token is invalid.
    pub fn check<'t>(self, text: &'t str, file: &Path) -> Result<&'t str, TokenError> {
        let secret = text.trim();
        let len_min = match self {
            Self::Member => MEMBER_LEN_MIN,
            Self::Command | Self::Router => LEN_MIN,
        };
        let fits = (len_min as u64..=LEN_MAX).contains(&(secret.len() as u64));
        if !fits || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            let file = file.to_owned();
            return Err(TokenError::Unfit { file, len_min });
        }
        Ok(secret)
    }

    fn read(self, file: &Path) -> Result<String, TokenError> {
        let text = text_file::read(file, LEN_MAX).map_err(|error| TokenError::File {
            file: file.to_owned(),
            source: match error {
                TextError::Io(source) => source,
                other => io::Error::other(other),
            },
        })?;
        self.check(&text, file).map(str::to_owned)
    }
}

impl Token {
    /// Reads the token of a command.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the token is invalid.
    pub fn new(file: &Path) -> Result<Self, TokenError> {
        Self::of(Holder::Command, file)
    }

    /// # Errors
    /// Fails if the file cannot be read, or if the token is invalid.
    pub fn of(holder: Holder, file: &Path) -> Result<Self, TokenError> {
        let version = Version::of(file);
        let secret = holder.read(file)?;
        Ok(Self {
            file: file.to_owned(),
            holder,
            keyring: Keyring::new(Key::of_token(&secret)),
            last_read: Arc::new(Mutex::new((version, secret))),
        })
    }

    /// The token of a command that names none, if this user may read it.
    #[must_use]
    pub fn usual() -> Option<Self> {
        Self::new(Path::new(USUAL_TOKEN)).ok()
    }

    /// The same token for an address that may be anybody's, so that it is never sent.
    #[must_use]
    pub fn for_strangers(&self) -> Self {
        let mut token = self.clone();
        if token.holder == Holder::Router {
            token.holder = Holder::Command;
        }
        token
    }

    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    #[must_use]
    pub const fn holder(&self) -> Holder {
        self.holder
    }

    /// The token that the file has now.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the token is invalid.
    pub fn secret(&self) -> Result<String, TokenError> {
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        let version = Version::of(&self.file);
        if version.is_none() || version != last_read.0 {
            let secret = self.holder.read(&self.file)?;
            if secret != last_read.1 {
                self.keyring.replace(Key::of_token(&secret));
            }
            *last_read = (version, secret);
        }
        Ok(last_read.1.clone())
    }

    /// The keys of the link. They stay as they are while the file has no valid token, as in the middle of a write.
    #[must_use]
    pub fn keyring(&self) -> &Arc<Keyring> {
        let _reported_elsewhere = self.secret();
        &self.keyring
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
    use super::{Holder, Token};

    #[test]
    fn a_token_is_validated_and_reread_from_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        assert!(Token::new(&file).is_err(), "there is no such file");
        for unfit in ["", "short", "with blanks in the middle"] {
            std::fs::write(&file, unfit).unwrap();
            let error = Token::new(&file).unwrap_err().to_string();
            assert!(error.contains("hearth token"), "{error}");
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
    fn a_member_needs_a_longer_token_and_keeps_its_key_while_the_file_has_none() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a".repeat(31)).unwrap();
        let error = Token::of(Holder::Member, file.path()).unwrap_err().to_string();
        assert!(error.contains("32 to"), "{error}");
        std::fs::write(&file, "a".repeat(32)).unwrap();
        let token = Token::of(Holder::Member, file.path()).unwrap();
        let first = token.keyring().current();
        for (text, is_kept) in [("", true), ("bbbb", true), (&"b".repeat(32), false)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(token.keyring().current().id() == first.id(), is_kept, "{text}");
        }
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
        assert!(token.last_read.lock().unwrap().0.is_some());
        assert!(!format!("{token:?}").contains("0123456789abcdef"));
        put_old_file("fedcba9876543210");
        assert_eq!(token.secret().unwrap(), "fedcba9876543210");
        std::fs::write(&file, "0000000000000000").unwrap();
        assert_eq!(token.secret().unwrap(), "0000000000000000");
        std::fs::remove_file(&file).unwrap();
        assert!(token.secret().is_err());
    }
}
