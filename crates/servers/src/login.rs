//! The router's login to servers that ask for one (protocol.txt, "Authentication").

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arc_swap::ArcSwap;
use service::secret_file;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tracing::{error, info, warn};

/// The longest reply to `version` or to a login.
const LINE_MAX_BYTES: usize = 256;
/// How many users of the file are tried. memcached's file has at most as many.
const USERS_MAX: usize = 8;

/// The users and passwords of a file.
pub struct Login {
    file: PathBuf,
    /// The command that logs in, for each user.
    commands: ArcSwap<Vec<Vec<u8>>>,
    /// Whether the file is unusable, and whether the last login was refused. Each is logged when it begins.
    is_unreadable: AtomicBool,
    is_refused: AtomicBool,
}

impl Login {
    /// Reads the lines `USER:PASSWORD` of a file. The servers' own file of users has this format.
    pub fn read(file: &Path) -> io::Result<Self> {
        Ok(Self {
            commands: ArcSwap::from_pointee(commands(&secret_file::text(file)?)?),
            file: file.to_owned(),
            is_unreadable: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
        })
    }

    /// Reads the file again. After an error, the former login stays in use.
    pub(crate) fn reread(&self) {
        let read = secret_file::text(&self.file).and_then(|text| commands(&text));
        let was_unreadable = self.is_unreadable.swap(read.is_err(), Relaxed);
        match read {
            Ok(commands) if commands != **self.commands.load() => {
                self.commands.store(Arc::new(commands));
                info!("new credentials for servers loaded");
            }
            Err(error) if !was_unreadable => {
                warn!(file = %self.file.display(), %error, "cannot read --server-login: the router keeps the former credentials");
            }
            _ => {}
        }
    }

    /// Logs in on a new connection to `server`, if the server asks for that.
    pub(crate) async fn perform(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        server: &str,
    ) -> io::Result<()> {
        // Ask first. A server without logins would store the password as an item.
        if !ask(stream, b"version\r\n").await?.starts_with("CLIENT_ERROR") {
            return Ok(());
        }
        // While a password is rotated, some servers know only the later user.
        let mut reply = String::new();
        for command in self.commands.load_full().iter() {
            match ask(stream, command).await {
                Ok(answer) => reply = answer,
                Err(error) if reply.is_empty() => return Err(error),
                Err(_closed_after_a_refusal) => break,
            }
            if reply == "STORED" {
                break;
            }
        }
        let was_refused = self.is_refused.swap(reply != "STORED", Relaxed);
        if reply == "STORED" {
            return Ok(());
        }
        if !was_refused {
            error!(
                server,
                reply,
                "a server refuses the credentials: check --server-login, and the server's file of users"
            );
        }
        Err(crate::authentication::refused(&reply))
    }
}

/// The commands that log in as the users of a file. Only its first line must be valid.
fn commands(file: &[u8]) -> io::Result<Vec<Vec<u8>>> {
    let lines = file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let mut lines = lines.filter(|line| !line.is_empty());
    let first = command(lines.next().unwrap_or_default())?;
    let others = lines.filter_map(|line| command(line).ok());
    Ok([first].into_iter().chain(others).take(USERS_MAX).collect())
}

fn command(line: &[u8]) -> io::Result<Vec<u8>> {
    let mut parts = line.splitn(2, |byte| *byte == b':');
    match (parts.next().map(<[u8]>::trim_ascii), parts.next()) {
        (Some(user), Some(password)) if !user.is_empty() && !user.contains(&b' ') => {
            let head = format!("set login 0 -1 {}\r\n", user.len() + 1 + password.len());
            Ok([head.as_bytes(), user, b" ", password, b"\r\n"].concat())
        }
        _ => Err(io::Error::other(
            "expected USER:PASSWORD in the first line, without a space in USER",
        )),
    }
}

/// Sends a command and returns its reply, which is one line. The server sends nothing after it.
async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), command: &[u8]) -> io::Result<String> {
    stream.write_all(command).await?;
    stream.flush().await?;
    let mut line = [0; LINE_MAX_BYTES];
    let mut length = 0;
    while !line[..length].ends_with(b"\n") {
        match stream.read(&mut line[length..]).await? {
            0 => {
                return Err(io::Error::other(
                    "the server gave no usable reply to the authentication request",
                ));
            }
            read => length += read,
        }
    }
    Ok(String::from_utf8_lossy(line[..length].trim_ascii_end()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::commands;

    #[test]
    fn the_users_of_the_file_log_in_in_turn() {
        for file in ["app:se:c ret", "\r\napp:se:c ret\r\nother:x\r\n"] {
            let commands = commands(file.as_bytes()).unwrap();
            assert_eq!(commands[0], b"set login 0 -1 12\r\napp se:c ret\r\n", "{file:?}");
            assert_eq!(commands.len(), 1 + file.matches("other").count());
        }
        for wrong in ["", "secret", ":secret", "two words:secret"] {
            let error = commands(wrong.as_bytes()).unwrap_err();
            assert!(!error.to_string().contains("secret"));
        }
    }
}
