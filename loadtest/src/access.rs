//! Connects to servers that may need TLS, a login, or the token of their members.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use servers::stream::Stream;
use servers::tls::{ClientFiles, MemberLink, ServerFiles, ServerTls, Tls, Verification};
use service::admin::Token;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Limit of a reply during the login.
const LINE_LEN_MAX: usize = 512;
const HEADING: &str = "Authentication and TLS";

/// A request-reply connection, separate from the generated load.
pub(crate) type Connection = client::Connection<Box<dyn Stream>>;

/// Flags of every command that talks to servers of the user.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct AccessArgs {
    /// Use TLS, and verify the servers with these CA certificates. Example: --tls-ca ca.pem
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub tls_ca: Option<PathBuf>,
    /// Name in the certificates of the servers. Example: --tls-name cache.internal [default: the host of each server]
    #[arg(long, value_name = "NAME", requires = "tls_ca", help_heading = HEADING)]
    pub tls_name: Option<String>,
    /// Certificate for servers that ask for one. Example: --tls-cert client.pem
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"], help_heading = HEADING)]
    pub tls_cert: Option<PathBuf>,
    /// Key of that certificate. Example: --tls-key client.key
    #[arg(long, value_name = "FILE", requires = "tls_cert", help_heading = HEADING)]
    pub tls_key: Option<PathBuf>,
    /// Authenticate with the first `user:password` of this file, at servers that ask for it. Example: --login users.txt
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub login: Option<PathBuf>,
}

/// How to connect. The default is plain TCP without a login.
#[derive(Clone, Default)]
pub(crate) struct Access {
    tls: Option<Arc<(Tls, ServerTls)>>,
    /// The login credentials in the form `user password`, as the text protocol sends them.
    login: Option<Arc<str>>,
    /// Set if the servers may be those of members.
    token: Option<Token>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

/// A server's address, and how to connect to it.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub address: SocketAddr,
    /// The host as the user wrote it. The server's certificate must contain it.
    host: String,
    access: Access,
}

impl AccessArgs {
    /// Reads the files that the flags name.
    pub(crate) fn load(&self) -> Result<Access, String> {
        let tls = self.tls_ca.as_ref().map(|ca| {
            let files = ServerFiles {
                ca: Some(ca.clone()),
                cert: self.tls_cert.clone(),
                key: self.tls_key.clone(),
            };
            let tls = Tls::new(ClientFiles::default(), files.clone()).map_err(|error| error.to_string())?;
            let how = ServerTls {
                name: self.tls_name.clone(),
                verify: Verification::Identity,
                files,
            };
            Ok::<_, String>(Arc::new((tls, how)))
        });
        let login = self.login.as_ref().map(|path| {
            let wrong = |why: &dyn std::fmt::Display| format!("--login {}: {why}", path.display());
            let text = service::secret_file::text(path).map_err(|error| wrong(&error))?;
            let text = String::from_utf8(text).map_err(|error| wrong(&error))?;
            let mut lines = text.lines();
            let first = lines.find(|line| !line.trim().is_empty() && !line.starts_with('#'));
            let pair = first.and_then(|line| line.split_once(':'));
            let (user, password) = pair.ok_or_else(|| wrong(&"expected a line `user:password`"))?;
            Ok::<_, String>(format!("{user} {password}").into())
        });
        Ok(Access {
            tls: tls.transpose()?,
            login: login.transpose()?,
            token: None,
        })
    }
}

impl Access {
    /// Tries the link of members first. No token travels in that.
    #[must_use]
    pub(crate) fn with_token(self, token: Option<Token>) -> Self {
        Self { token, ..self }
    }

    /// Creates the endpoint of a server. `written` is the `HOST:PORT` or `NAME=HOST:PORT` that `address` was
    /// resolved from.
    #[must_use]
    pub(crate) fn to(&self, address: SocketAddr, written: &str) -> Endpoint {
        let written = written.split_once('=').map_or(written, |(_, address)| address);
        Endpoint {
            address,
            host: written
                .rsplit_once(':')
                .map_or(written, |(host, _)| host)
                .to_owned(),
            access: self.clone(),
        }
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Access::default().to(address, "")
    }
}

impl Endpoint {
    /// Connects and logs in. `timeout` applies to that, and to each later read and write.
    pub(crate) async fn connect(&self, timeout: Duration) -> io::Result<Connection> {
        let stream = tokio::time::timeout(timeout, self.stream()).await??;
        Ok(Connection::over(stream, timeout))
    }

    /// Connects and logs in.
    pub(crate) async fn stream(&self) -> io::Result<Box<dyn Stream>> {
        let mut stream: Box<dyn Stream> = match (self.linked().await, self.access.tls.as_deref()) {
            (Some(linked), _) => linked,
            (None, Some((tls, how))) => Box::new(tls.stream(how, &self.host, self.tcp().await?).await?),
            (None, None) => Box::new(self.tcp().await?),
        };
        self.log_in(&mut stream).await?;
        Ok(stream)
    }

    /// `None` unless the server is that of a member with the same token.
    async fn linked(&self) -> Option<Box<dyn Stream>> {
        let (tls, certificates) = self.access.tls.as_deref().cloned().unzip();
        let link = MemberLink {
            token: self.access.token.clone()?,
            certificates,
        };
        let socket = self.tcp().await.ok()?;
        let stream = tls.unwrap_or_default().open_link(&link, &self.host, socket).await;
        Some(Box::new(stream.ok()?))
    }

    /// Like [`Endpoint::stream`], for the load generator, which needs a socket. With TLS, that is one end of
    /// a socket pair, and a task relays the other end until either side closes.
    pub(crate) async fn socket(&self) -> io::Result<TcpStream> {
        if self.access.tls.is_none() {
            let mut tcp = self.tcp().await?;
            self.log_in(&mut tcp).await?;
            return Ok(tcp);
        }
        let mut secured = self.stream().await?;
        let (near, mut far) = tokio::net::UnixStream::pair()?;
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut far, &mut secured).await });
        // Pass the Unix socket off as a `TcpStream`. That works, because the load generator only reads and
        // writes.
        TcpStream::from_std(std::os::fd::OwnedFd::from(near.into_std()?).into())
    }

    async fn tcp(&self) -> io::Result<TcpStream> {
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        Ok(tcp)
    }

    async fn log_in(&self, stream: &mut impl Stream) -> io::Result<()> {
        let Some(login) = &self.access.login else {
            return Ok(());
        };
        // A login looks like a `set`. A server that asks for none would store the password as an item.
        if !ask(stream, "version\r\n").await?.starts_with(b"CLIENT_ERROR") {
            return Ok(());
        }
        match &ask(stream, &format!("set login 0 0 {}\r\n{login}\r\n", login.len())).await?[..] {
            b"STORED\r\n" => Ok(()),
            _ => Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "it refuses the user or the password of --login",
            )),
        }
    }
}

/// Sends a request, and reads one line and nothing beyond it.
async fn ask(stream: &mut impl Stream, request: &str) -> io::Result<Vec<u8>> {
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut line = Vec::new();
    while line.last() != Some(&b'\n') && line.len() < LINE_LEN_MAX {
        line.push(stream.read_u8().await?);
    }
    Ok(line)
}
