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

/// A user and a password from a file.
pub struct Login {
    file: PathBuf,
    /// The command that logs in.
    command: ArcSwap<Vec<u8>>,
    /// Whether the file is unusable, and whether the last login was refused. Each is logged when it begins.
    is_unreadable: AtomicBool,
    is_refused: AtomicBool,
}

impl Login {
    /// Reads the first `USER:PASSWORD` of a file. The servers' own file of users has this format.
    pub fn read(file: &Path) -> io::Result<Self> {
        Ok(Self {
            command: ArcSwap::from_pointee(command(&secret_file::text(file)?)?),
            file: file.to_owned(),
            is_unreadable: AtomicBool::new(false),
            is_refused: AtomicBool::new(false),
        })
    }

    /// Reads the file again. After an error, the former login stays in use.
    pub(crate) fn reread(&self) {
        let read = secret_file::text(&self.file).and_then(|text| command(&text));
        let was_unreadable = self.is_unreadable.swap(read.is_err(), Relaxed);
        match read {
            Ok(command) if command != **self.command.load() => {
                self.command.store(Arc::new(command));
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
        let reply = ask(stream, &self.command.load_full()).await?;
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

/// The command that logs in as the first user of a file.
fn command(file: &[u8]) -> io::Result<Vec<u8>> {
    let file = file.strip_prefix("\u{feff}".as_bytes()).unwrap_or(file);
    let mut lines = file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let line = lines.find(|line| !line.is_empty()).unwrap_or_default();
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
    let (mut line, mut length) = ([0; LINE_MAX_BYTES], 0);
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
    use super::command;

    #[test]
    fn the_first_user_of_the_file_logs_in() {
        for file in ["app:se:c ret", "\u{feff}\r\napp:se:c ret\r\nother:x\r\n"] {
            let command = command(file.as_bytes()).unwrap();
            assert_eq!(command, b"set login 0 -1 12\r\napp se:c ret\r\n", "{file:?}");
        }
        for wrong in ["", "secret", ":secret", "two words:secret"] {
            let error = command(wrong.as_bytes()).unwrap_err();
            assert!(!error.to_string().contains("secret"));
        }
    }
}
