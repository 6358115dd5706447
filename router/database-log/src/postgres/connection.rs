//! A connection to PostgreSQL that sends simple queries and can follow a replication slot.
//!
//! Source: "Frontend/Backend Protocol" in PostgreSQL's manual, sections "Message Formats" and "Streaming Replication Protocol".

use std::io;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use servers::stream::Stream;
use servers::tls::{Tls, Verification};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::connect::{secure, tcp};
use crate::url::{DatabaseUrl, Encryption, Host};

/// Our `application_name` at the server.
pub(super) const APPLICATION: &str = "hearth-router";
/// Timeout for connecting and logging in to PostgreSQL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of one message that are held in memory. A row may be as large as a gigabyte, although a key uses
/// only a few bytes of it.
const MESSAGE_MAX_BYTES: usize = 64 << 20;
/// How much is kept of a larger message of the log. It is enough to find the table of its row.
const START_BYTES: usize = 1024;
/// The tag of a [`Frame`] that has only the start of a `CopyData` message. The protocol does not use it.
pub(super) const CUT: u8 = 0;
/// The input buffer is freed after a message larger than this.
const KEPT_BYTES: usize = 1 << 20;

/// How many bytes one read of the socket can take.
const READ_BYTES: usize = 64 * 1024;
/// A server that is silent for this long counts as gone.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The rows of a query result. `None` is NULL.
pub(super) type Rows = Vec<Vec<Option<String>>>;

/// Whether a PostgreSQL connection is used for queries or for replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Queries,
    Replication,
}

/// An error that the PostgreSQL server returned.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct ServerError {
    /// The error's five-character SQLSTATE code.
    pub code: String,
    pub message: String,
}

/// A PostgreSQL protocol message: its type byte and its body.
#[derive(Debug)]
pub(super) struct Frame {
    pub tag: u8,
    pub body: Bytes,
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// The start of a message that is too large, and how many of its bytes are still to be skipped.
    cut: Option<(Bytes, usize)>,
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("unexpected answer of the server: {what}"),
    )
}

/// Reads a string up to the next zero byte.
fn text(body: &mut Bytes) -> io::Result<String> {
    let end = body
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(|| invalid("text without an end"))?;
    let text = String::from_utf8_lossy(&body.split_to(end)).into_owned();
    body.advance(1);
    Ok(text)
}

/// Parses PostgreSQL's error message, in which each field is a type letter followed by a string.
fn server_error(mut body: Bytes) -> io::Error {
    let mut code = String::new();
    let mut message = String::new();
    let mut hint = String::new();
    while body.first().is_some_and(|field| *field != 0) {
        let field = body.get_u8();
        let Ok(value) = text(&mut body) else { break };
        match field {
            b'C' => code = value,
            b'M' => message = value,
            b'H' => hint = format!(" ({value})"),
            _ => {}
        }
    }
    message += &hint;
    io::Error::other(ServerError { code, message })
}

/// Returns the SQLSTATE code if the error came from the database server.
pub(super) fn code(error: &io::Error) -> Option<&str> {
    let inner = error.get_ref()?.downcast_ref::<ServerError>()?;
    Some(&inner.code)
}

impl Connection {
    pub(super) async fn open(
        url: &DatabaseUrl,
        host: &Host,
        tls: &Tls,
        purpose: Purpose,
    ) -> io::Result<Self> {
        let open = async {
            let stream = stream(url, host, tls).await?;
            let input = BytesMut::new();
            let mut connection = Self {
                stream,
                input,
                cut: None,
            };
            connection.log_in(url, purpose).await?;
            Ok(connection)
        };
        tokio::time::timeout(CONNECT_TIMEOUT, open).await?
    }

    async fn log_in(&mut self, url: &DatabaseUrl, purpose: Purpose) -> io::Result<()> {
        let mut parameters = vec![
            ("user", url.user.as_str()),
            ("database", url.database.as_str()),
            ("application_name", APPLICATION),
            ("client_encoding", "UTF8"),
            // A change of the publication must not wait for a synchronous replica.
            ("options", "-c synchronous_commit=local -c lock_timeout=0"),
        ];
        if purpose == Purpose::Replication {
            parameters.push(("replication", "database"));
        }
        let mut out = BytesMut::new();
        frontend::startup_message(parameters, &mut out)?;
        self.send(&out).await?;
        let password = url.password.as_bytes();
        let mut scram = None;
        loop {
            let Frame { tag, mut body } = self.frame().await?;
            match tag {
                b'R' if body.len() >= 4 => {}
                b'Z' => return Ok(()),
                // Ignore parameter status, the cancellation key, notices and protocol negotiation during
                // login.
                b'S' | b'K' | b'N' | b'v' => continue,
                _ => return Err(invalid("while logging in")),
            }
            out.clear();
            match body.get_u32() {
                0 => continue,
                3 => frontend::password_message(password, &mut out)?,
                5 if body.len() == 4 => {
                    let salt = [body[0], body[1], body[2], body[3]];
                    let hash = md5_hash(url.user.as_bytes(), password, salt);
                    frontend::password_message(hash.as_bytes(), &mut out)?;
                }
                10 => {
                    let exchange = ScramSha256::new(password, ChannelBinding::unsupported());
                    frontend::sasl_initial_response(SCRAM_SHA_256, exchange.message(), &mut out)?;
                    scram = Some(exchange);
                }
                11 => {
                    let exchange = scram.as_mut().ok_or_else(|| invalid("SASL"))?;
                    exchange.update(&body)?;
                    frontend::sasl_response(exchange.message(), &mut out)?;
                }
                12 => {
                    scram.as_mut().ok_or_else(|| invalid("SASL"))?.finish(&body)?;
                    continue;
                }
                _ => {
                    let why = "the server asks for an authentication method other than password, md5 or scram-sha-256";
                    return Err(io::Error::other(why));
                }
            }
            self.send(&out).await?;
        }
    }

    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Ends the connection in the way that the server does not log as lost.
    pub(super) async fn close(mut self) {
        let mut out = BytesMut::new();
        frontend::terminate(&mut out);
        let _closed = self.send(&out).await;
    }

    /// Reads the next message. An error message from the server becomes an `Err`. Cancel safe.
    pub(super) async fn frame(&mut self) -> io::Result<Frame> {
        loop {
            if let Some((_, left)) = &mut self.cut {
                let skipped = self.input.len().min(*left);
                self.input.advance(skipped);
                *left -= skipped;
                if let Some((body, _)) = self.cut.take_if(|(_, left)| *left == 0) {
                    return Ok(Frame { tag: CUT, body });
                }
            } else if let Some(head) = self.input.get(..5) {
                let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
                if length < 4 || length > MESSAGE_MAX_BYTES && head[0] != b'd' {
                    return Err(invalid("length of a message"));
                }
                if let Some(start) = self.input.get(5..START_BYTES)
                    && length > MESSAGE_MAX_BYTES
                {
                    self.cut = Some((Bytes::copy_from_slice(start), length + 1));
                    continue;
                }
                if self.input.len() > length {
                    let tag = self.input[0];
                    let mut body = self.input.split_to(length + 1).freeze();
                    body.advance(5);
                    if self.input.is_empty() && length > KEPT_BYTES {
                        self.input = BytesMut::new();
                    }
                    return match tag {
                        b'E' => Err(server_error(body)),
                        tag => Ok(Frame { tag, body }),
                    };
                }
            }
            if self.input.capacity() - self.input.len() < READ_BYTES / 16 {
                self.input.reserve(READ_BYTES);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Runs an SQL query and returns its rows. The connection stays usable if the server returns an error.
    pub(super) async fn query(&mut self, query: &str) -> io::Result<Rows> {
        tokio::time::timeout(SILENCE_MAX, self.slow_query(query)).await?
    }

    /// Runs a query and returns the first value of its result, or an empty string.
    pub(super) async fn value(&mut self, query: &str) -> io::Result<String> {
        let rows = self.query(query).await?;
        Ok(rows.into_iter().flatten().next().flatten().unwrap_or_default())
    }

    /// Like [`Self::query`], without a time limit.
    pub(super) async fn slow_query(&mut self, query: &str) -> io::Result<Rows> {
        let mut out = BytesMut::new();
        frontend::query(query, &mut out)?;
        self.send(&out).await?;
        let mut rows = Vec::new();
        let mut failed = None;
        loop {
            match self.frame().await {
                Ok(Frame { tag: b'D', body }) => rows.push(row(body)?),
                Ok(Frame { tag: b'Z', .. }) => return failed.map_or(Ok(rows), Err),
                Ok(_) => {}
                Err(error) if code(&error).is_some() => failed = Some(error),
                Err(error) => return Err(error),
            }
        }
    }

    /// Starts streaming from a replication slot. The server then sends `CopyData` messages, which have the
    /// tag `d`.
    pub(super) async fn start_replication(&mut self, slot: &str, options: &str) -> io::Result<()> {
        let command = format!("START_REPLICATION SLOT \"{slot}\" LOGICAL 0/0 ({options})");
        let mut out = BytesMut::new();
        frontend::query(&command, &mut out)?;
        self.send(&out).await?;
        loop {
            match self.frame().await {
                Ok(Frame { tag: b'W', .. }) => return Ok(()),
                Ok(Frame { tag: b'N' | b'S', .. }) => {}
                Ok(_) => return Err(invalid("START_REPLICATION")),
                Err(error) => {
                    if code(&error).is_some() {
                        while self.frame().await?.tag != b'Z' {}
                    }
                    return Err(error);
                }
            }
        }
    }

    /// Sends a "Standby status update" with our log positions, and requests a reply.
    pub(super) async fn confirm(&mut self, received: u64, finished: u64, applied: u64) -> io::Result<()> {
        let mut out = BytesMut::with_capacity(64);
        out.put_u8(b'd');
        out.put_u32(4 + 34);
        out.put_u8(b'r');
        out.put_u64(received);
        out.put_u64(finished);
        out.put_u64(applied);
        // Send 0 for the client's clock, which PostgreSQL only displays.
        out.put_u64(0);
        out.put_u8(1);
        self.send(&out).await
    }
}

async fn stream(url: &DatabaseUrl, host: &Host, tls: &Tls) -> io::Result<Box<dyn Stream>> {
    if host.is_socket() {
        let path = format!("{}/.s.PGSQL.{}", host.name.trim_end_matches('/'), host.port);
        return Ok(Box::new(UnixStream::connect(path).await?));
    }
    let mut stream = tcp(host).await?;
    let verify = match url.encryption {
        Encryption::Never => return Ok(Box::new(stream)),
        Encryption::Preferred => Verification::Nothing,
        Encryption::Required(verify) => verify,
    };
    let mut out = BytesMut::new();
    frontend::ssl_request(&mut out);
    stream.write_all(&out).await?;
    if stream.read_u8().await? != b'S' {
        if url.encryption == Encryption::Preferred {
            return Ok(Box::new(stream));
        }
        return Err(io::Error::other(
            "the server does not use TLS, but the URL requires it",
        ));
    }
    secure(stream, url, host, tls, verify).await
}

/// Parses a result row, in which each column is prefixed with its length. A length of -1 means NULL.
fn row(mut body: Bytes) -> io::Result<Vec<Option<String>>> {
    let short = || invalid("a short row");
    let columns = body.try_get_u16().map_err(|_short| short())?;
    let mut row = Vec::with_capacity(usize::from(columns));
    for _ in 0..columns {
        let length = body.try_get_i32().map_err(|_short| short())?;
        row.push(match usize::try_from(length) {
            Err(_null) => None,
            Ok(length) if length <= body.len() => {
                Some(String::from_utf8_lossy(&body.split_to(length)).into_owned())
            }
            Ok(_) => return Err(short()),
        });
    }
    Ok(row)
}
