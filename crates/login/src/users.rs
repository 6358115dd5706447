//! The users who may log in (`-Y FILE`). Each line is `user:password`, or `user@host:password` as in
//! memcached's SASL file. The file is read at startup and on SIGHUP.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use service::secret_file;

/// The users who may log in, and their passwords.
pub struct Users {
    path: PathBuf,
    known: RwLock<Arc<[User]>>,
}

#[derive(Debug, PartialEq, Eq)]
struct User {
    name: Box<[u8]>,
    password: Box<[u8]>,
}

impl User {
    fn new(name: &[u8], password: &[u8]) -> Self {
        Self {
            name: name.into(),
            password: password.into(),
        }
    }
}

impl Users {
    /// The path of memcached's SASL password file, from the environment. It is used with `-S` when `-Y` is
    /// not given.
    #[must_use]
    pub fn memcacheds_file() -> Option<PathBuf> {
        std::env::var_os("MEMCACHED_SASL_PWDB").map(PathBuf::from)
    }

    /// Loads the users file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn load(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            known: RwLock::new(read(path)?),
        })
    }

    /// The path of the users file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reloads the users file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed. The previous users then stay in effect.
    pub fn reload(&self) -> io::Result<()> {
        let known = read(&self.path)?;
        *self.known.write() = known;
        Ok(())
    }

    /// Whether there is such a user with that password.
    #[must_use]
    pub fn allow(&self, name: &[u8], password: &[u8]) -> bool {
        self.allow_proof(name, password, <[u8]>::to_vec)
    }

    /// Whether a user has this name, and `prove` applied to the user's password equals `proof`. The time
    /// taken does not depend on how much of the input matches.
    pub(crate) fn allow_proof(&self, name: &[u8], proof: &[u8], prove: impl Fn(&[u8]) -> Vec<u8>) -> bool {
        let known = Arc::clone(&self.known.read());
        known.iter().fold(false, |found, user| {
            // In `user@host`, the host is the machine that memcached ran on. Clients send only `user`.
            let short = user.name.iter().rposition(|byte| *byte == b'@');
            let is_named = same(&user.name, name) | short.is_some_and(|end| same(&user.name[..end], name));
            found | (is_named & same(&prove(&user.password), proof))
        })
    }
}

fn read(path: &Path) -> io::Result<Arc<[User]>> {
    parse(&secret_file::text(path)?).map_err(io::Error::other)
}

/// Parses `user:password` lines. Blank lines are skipped, and the final newline is optional.
fn parse(text: &[u8]) -> Result<Arc<[User]>, String> {
    let mut users = Vec::new();
    for (line, number) in text.split(|byte| *byte == b'\n').zip(1..) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.trim_ascii().is_empty() {
            continue;
        }
        let colon = line.iter().position(|byte| *byte == b':');
        let colon = colon.ok_or_else(|| format!("line {number}: expected user:password"))?;
        let name = line[..colon].trim_ascii();
        let password = &line[colon + 1..];
        // Trailing spaces may be part of the password or left by an editor, so accept the password with and
        // without them.
        let trimmed = password.trim_ascii_end();
        users.push(User::new(name, password));
        if trimmed.len() < password.len() {
            users.push(User::new(name, trimmed));
        }
    }
    if users.is_empty() {
        return Err("the file has no users; add lines of user:password".to_owned());
    }
    Ok(users.into())
}

/// Compares without stopping at the first difference, to prevent timing attacks.
fn same(known: &[u8], given: &[u8]) -> bool {
    let differences = known.iter().zip(given).fold(0, |bits, (a, b)| bits | (a ^ b));
    std::hint::black_box(differences) == 0 && known.len() == given.len()
}

#[cfg(test)]
mod tests {
    use super::{Users, parse, same};

    #[test]
    fn a_users_file_is_parsed_with_or_without_a_final_newline() {
        let users = parse(b"foo:bar\r\n\nbaaaz:quux:colon").unwrap();
        assert_eq!(users.len(), 2);
        assert_eq!(&*users[1].password, b"quux:colon");
        assert_eq!(parse(b"a:b\n  \n c:d\n").unwrap().len(), 2);
        assert!(parse(b"foo bar\n").unwrap_err().contains("line 1"));
        assert!(parse(b"\n").is_err());
    }

    #[test]
    fn a_user_of_some_host_is_known_by_both_names() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "me@web1:secret\n").unwrap();
        let users = Users::load(file.path()).unwrap();
        assert!(users.allow(b"me", b"secret") && users.allow(b"me@web1", b"secret"));
        assert!(!users.allow(b"me@web2", b"secret") && !users.allow(b"", b"secret"));
        std::fs::write(file.path(), "\u{FEFF}me:secret \r\n").unwrap();
        let users = Users::load(file.path()).unwrap();
        assert!(users.allow(b"me", b"secret") && users.allow(b"me", b"secret "));
        assert!(!users.allow(b"me", b""));
    }

    #[test]
    fn a_password_is_compared_whole() {
        assert!(same(b"secret", b"secret"));
        assert!(!same(b"secret", b"secre"));
        assert!(!same(b"secret", b"secret1"));
        assert!(!same(b"secret", b"Secret"));
    }

    #[test]
    fn a_broken_file_leaves_the_old_users() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("users");
        std::fs::write(&path, "a:1\n").unwrap();
        let users = Users::load(&path).unwrap();
        std::fs::write(&path, "nonsense\n").unwrap();
        assert!(users.reload().is_err());
        assert!(users.allow(b"a", b"1"));
        std::fs::write(&path, "b:2\n").unwrap();
        users.reload().unwrap();
        assert!(!users.allow(b"a", b"1") && users.allow(b"b", b"2"));
    }
}
