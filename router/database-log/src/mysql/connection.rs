//! A connection to MySQL or MariaDB that sends queries and can follow the binary log.
//!
//! Source: "Client/Server Protocol" in MySQL's internals manual.

use std::time::Duration;
use std::{fmt, io};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use changes::binlog::{Gtids, Piece};
use servers::stream::Stream;
use servers::tls::{Tls, Verification};
use sha1::Sha1;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::connect::{secure, tcp};
use crate::url::{DatabaseUrl, Encryption, Host};

/// Timeout for connecting and logging in to MySQL.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum length of a MySQL packet. A payload of this length continues in the next packet.
const PACKET_MAX_BYTES: usize = 0xFF_FFFF;

/// How many bytes one read can take from the socket.
const READ_BYTES: usize = 256 * 1024;

/// The MySQL capability flags of this client: `CLIENT_LONG_PASSWORD`, `CLIENT_LONG_FLAG`,
/// `CLIENT_PROTOCOL_41`, `CLIENT_TRANSACTIONS`, `CLIENT_SECURE_CONNECTION` and `CLIENT_PLUGIN_AUTH`.
const CAPABILITIES: u32 = 0x1 | 0x4 | 0x200 | 0x2000 | 0x8000 | 0x8_0000;
const CONNECT_WITH_DB: u32 = 0x8;
const SSL: u32 = 0x800;
/// The ID of the collation `utf8mb4_general_ci`, which makes MySQL send text as UTF-8.
const UTF8: u8 = 45;

const QUIT: u8 = 1;
const QUERY: u8 = 3;
const BINLOG_DUMP: u8 = 0x12;
const BINLOG_DUMP_GTID: u8 = 0x1E;
/// The flag that makes MySQL start sending its binlog after a set of GTIDs, instead of at a file position.
const BINLOG_THROUGH_GTID: u16 = 4;
/// Offset of the first event in each binlog file, after the four magic bytes.
const FIRST_EVENT: u32 = 4;

/// The rows of a query result. `None` is NULL.
pub(super) type Rows = Vec<Vec<Option<String>>>;

/// An error that the MySQL server returned.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ServerError {
    code: u16,
    message: String,
}

/// Returns MySQL's error code if the error came from the database server.
pub(super) fn code(error: &io::Error) -> Option<u16> {
    Some(error.get_ref()?.downcast_ref::<ServerError>()?.code)
}

pub(super) struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// Whether the next packet continues a payload.
    is_in_payload: bool,
    sequence: u8,
    received_bytes: u64,
    /// The connection uses TLS or a Unix socket, so a plain password is safe to send.
    is_private: bool,
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("unexpected answer of the server: {what}"),
    )
}

/// Reads a string up to the next zero byte, or to the end of the packet.
fn text(body: &mut Bytes) -> Bytes {
    let end = body.iter().position(|byte| *byte == 0);
    let text = body.split_to(end.unwrap_or(body.len()));
    if end.is_some() {
        body.advance(1);
    }
    text
}

/// Reads a length-encoded integer of the MySQL protocol. `None` means NULL.
fn length(body: &mut Bytes) -> io::Result<Option<usize>> {
    let short = |_error| invalid("a short packet");
    let count = match body.try_get_u8().map_err(short)? {
        0xFB => return Ok(None),
        0xFC => 2,
        0xFD => 3,
        0xFE => 8,
        number => return Ok(Some(usize::from(number))),
    };
    let number = body.try_get_uint_le(count).map_err(short)?;
    usize::try_from(number)
        .map(Some)
        .map_err(|_large| invalid("a length"))
}

/// Reads a length-encoded string of the MySQL protocol. `None` means NULL.
fn value(body: &mut Bytes) -> io::Result<Option<String>> {
    match length(body)? {
        None => Ok(None),
        Some(length) if length <= body.len() => {
            Ok(Some(String::from_utf8_lossy(&body.split_to(length)).into_owned()))
        }
        Some(_) => Err(invalid("a short row")),
    }
}

/// Computes the authentication response for the server's login method.
fn proof(method: &[u8], password: &[u8], salt: &[u8]) -> io::Result<Vec<u8>> {
    if password.is_empty() {
        return Ok(Vec::new());
    }
    let xor = |a: &[u8], b: &[u8]| a.iter().zip(b).map(|(a, b)| a ^ b).collect();
    match method {
        b"mysql_native_password" => {
            let once = Sha1::digest(password);
            let salted = Sha1::new()
                .chain_update(salt)
                .chain_update(Sha1::digest(once))
                .finalize();
            Ok(xor(&once, &salted))
        }
        b"caching_sha2_password" => {
            let once = Sha256::digest(password);
            let salted = Sha256::new()
                .chain_update(Sha256::digest(once))
                .chain_update(salt)
                .finalize();
            Ok(xor(&once, &salted))
        }
        b"mysql_clear_password" | b"unix_socket" | b"auth_socket" => Ok(Vec::new()),
        other => Err(io::Error::other(format!(
            "the user authenticates with {}, which the router does not know: use mysql_native_password or caching_sha2_password",
            String::from_utf8_lossy(other)
        ))),
    }
}

/// Where the database should start sending its binlog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Start {
    /// The database sends everything from this position in a binlog file onwards.
    At { file: String, position: u32 },
    /// The database sends all transactions that are not in this GTID set.
    After(Gtids),
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At { file, position } => write!(f, "{file}:{position}"),
            Self::After(gtids) => write!(f, "after {gtids}"),
        }
    }
}

/// Whether the database is MySQL or MariaDB, whose replication protocols differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flavor {
    MySql,
    MariaDb,
}

impl Connection {
    pub(super) async fn open(url: &DatabaseUrl, host: &Host, tls: &Tls) -> io::Result<Self> {
        tokio::time::timeout(CONNECT_TIMEOUT, Self::connect(url, host, tls)).await?
    }

    async fn connect(url: &DatabaseUrl, host: &Host, tls: &Tls) -> io::Result<Self> {
        if host.is_socket() {
            let stream = UnixStream::connect(&host.name).await?;
            let mut connection = Self::over(Box::new(stream), true);
            let greeting = connection.packet().await?;
            connection.log_in(url, greeting).await?;
            return Ok(connection);
        }
        let mut stream = tcp(host).await?;
        // Read exactly the greeting, without buffering, because the TLS handshake follows it.
        let head = stream.read_u32().await?;
        let length = (head >> 8).swap_bytes() >> 8;
        let mut greeting = vec![0; usize::try_from(length).unwrap_or(0).min(1024)];
        stream.read_exact(&mut greeting).await?;
        let greeting = Bytes::from(greeting);
        let has_tls = capabilities(&greeting)? & SSL != 0;
        let verify = match url.encryption {
            Encryption::Never => None,
            Encryption::Preferred => has_tls.then_some(Verification::Nothing),
            Encryption::Required(_) if !has_tls => {
                return Err(io::Error::other(
                    "the server does not use TLS, but the URL requires it",
                ));
            }
            Encryption::Required(verify) => Some(verify),
        };
        let Some(verify) = verify else {
            let mut connection = Self::over(Box::new(stream), false);
            connection.sequence = 1;
            connection.log_in(url, greeting).await?;
            return Ok(connection);
        };
        let mut request = BytesMut::new();
        request.put_slice(&[32, 0, 0, 1]);
        put_capabilities(&mut request, CAPABILITIES | SSL | with_database(url));
        stream.write_all(&request).await?;
        let mut connection = Self::over(secure(stream, url, host, tls, verify).await?, true);
        connection.sequence = 2;
        connection.log_in(url, greeting).await?;
        Ok(connection)
    }

    fn over(stream: Box<dyn Stream>, is_private: bool) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            is_in_payload: false,
            sequence: 0,
            received_bytes: 0,
            is_private,
        }
    }

    async fn log_in(&mut self, url: &DatabaseUrl, mut greeting: Bytes) -> io::Result<()> {
        if greeting.first() == Some(&0xFF) {
            greeting.advance(1);
            return Err(server_error(greeting));
        }
        let mut rest = greeting.clone();
        let short = |_error| invalid("a short greeting");
        rest.try_get_u8().map_err(short)?;
        text(&mut rest);
        let mut salt = rest
            .get(4..12)
            .ok_or_else(|| invalid("a short greeting"))?
            .to_vec();
        // Skip the capabilities, character set and status to reach the rest of the salt.
        let mut more = rest.slice(31.min(rest.len())..);
        salt.extend_from_slice(&text(&mut more));
        let method = match text(&mut more) {
            method if method.is_empty() => Bytes::from_static(b"mysql_native_password"),
            method => method,
        };
        let password = url.password.as_bytes();
        // Send an empty response to an unknown authentication method. MySQL then asks again with the method of
        // the account.
        let answer = proof(&method, password, &salt).unwrap_or_default();
        let mut out = BytesMut::new();
        let tls = if self.sequence == 2 { SSL } else { 0 };
        put_capabilities(&mut out, CAPABILITIES | tls | with_database(url));
        out.put_slice(url.user.as_bytes());
        out.put_u8(0);
        out.put_u8(u8::try_from(answer.len()).unwrap_or(0));
        out.put_slice(&answer);
        if !url.database.is_empty() {
            out.put_slice(url.database.as_bytes());
            out.put_u8(0);
        }
        out.put_slice(&method);
        out.put_u8(0);
        if self.sequence == 0 {
            self.sequence = 1;
        }
        self.send(&out).await?;
        loop {
            let mut packet = self.packet().await?;
            let answer = match packet.first() {
                Some(0) => return Ok(()),
                Some(0xFE) => {
                    packet.advance(1);
                    let method = text(&mut packet);
                    let salt = text(&mut packet);
                    proof(&method, password, &salt)?
                }
                // Fast authentication succeeded, because MySQL has the password's hash in its cache.
                Some(1) if packet.get(1) == Some(&3) => continue,
                // MySQL does not have the password's hash in its cache, so it needs the plain password.
                Some(1) if packet.get(1) == Some(&4) && self.is_private => [password, b"\0"].concat(),
                Some(1) => {
                    let why = "the password would be readable on its way: add ?sslmode=require to the URL";
                    return Err(io::Error::other(why));
                }
                _ => return Err(invalid("while logging in")),
            };
            self.send(&answer).await?;
        }
    }

    /// Sends a packet with the next sequence number.
    async fn send(&mut self, body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len())
            .ok()
            .filter(|length| *length < 0xFF_FFFF);
        let length = length.ok_or_else(|| invalid("a long request"))?.to_le_bytes();
        let mut out = BytesMut::with_capacity(body.len() + 4);
        out.put_slice(&[length[0], length[1], length[2], self.sequence]);
        out.put_slice(body);
        self.stream.write_all(&out).await?;
        self.stream.flush().await
    }

    async fn command(&mut self, command: u8, body: &[u8]) -> io::Result<()> {
        self.sequence = 0;
        self.send(&[&[command], body].concat()).await
    }

    /// Ends the connection in the way that the server does not log as aborted.
    pub(super) async fn close(mut self) {
        let _closed = self.command(QUIT, &[]).await;
    }

    /// Reads a payload that fits into one packet. An error packet becomes an `Err`.
    async fn packet(&mut self) -> io::Result<Bytes> {
        match self.piece().await? {
            (packet, Piece::Last) => Ok(packet),
            _ => Err(invalid("a row of more than 16 MiB")),
        }
    }

    /// Reads the next piece of an event of the binary log.
    pub(super) async fn event_piece(&mut self) -> io::Result<(Bytes, Piece)> {
        let is_first = !self.is_in_payload;
        let (mut bytes, piece) = self.piece().await?;
        if is_first && !bytes.try_get_u8().is_ok_and(|mark| mark == 0) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok((bytes, piece))
    }

    /// Reads the next packet, which may be a piece of a longer payload. Cancel safe.
    async fn piece(&mut self) -> io::Result<(Bytes, Piece)> {
        loop {
            if let Some(&[a, b, c, sequence]) = self.input.first_chunk::<4>() {
                let length = usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16;
                if self.input.len() >= 4 + length {
                    let mut packet = self.input.split_to(4 + length).freeze();
                    packet.advance(4);
                    self.sequence = sequence.wrapping_add(1);
                    let is_first = !std::mem::replace(&mut self.is_in_payload, length == PACKET_MAX_BYTES);
                    if is_first && packet.first() == Some(&0xFF) {
                        packet.advance(1);
                        return Err(server_error(packet));
                    }
                    return Ok((
                        packet,
                        if self.is_in_payload {
                            Piece::More
                        } else {
                            Piece::Last
                        },
                    ));
                }
            }
            if self.input.capacity() - self.input.len() < READ_BYTES / 2 {
                self.input.reserve(READ_BYTES);
            }
            match self.stream.read_buf(&mut self.input).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => self.received_bytes += length as u64,
            }
        }
    }

    /// How many bytes the returned packets had, and how many were received in all.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.received_bytes - self.input.len() as u64, self.received_bytes)
    }

    /// Runs an SQL query and returns its rows.
    pub(super) async fn query(&mut self, query: &str) -> io::Result<Rows> {
        Ok(self.query_with_names(query).await?.1)
    }

    /// Runs an SQL query and returns the names of its columns, and its rows.
    pub(super) async fn query_with_names(&mut self, query: &str) -> io::Result<(Vec<String>, Rows)> {
        self.command(QUERY, query.as_bytes()).await?;
        let mut names = Vec::new();
        let mut rows = Vec::new();
        if self.packet().await?.first() == Some(&0) {
            return Ok((names, rows));
        }
        let is_end = |packet: &Bytes| packet.first() == Some(&0xFE) && packet.len() < 9;
        loop {
            let mut packet = self.packet().await?;
            if is_end(&packet) {
                break;
            }
            // The catalog, the database and two names of the table come first.
            let name = (0..5).try_fold(None, |_, _| value(&mut packet))?;
            names.push(name.unwrap_or_default());
        }
        loop {
            let mut packet = self.packet().await?;
            if is_end(&packet) {
                return Ok((names, rows));
            }
            rows.push(
                names
                    .iter()
                    .map(|_| value(&mut packet))
                    .collect::<io::Result<_>>()?,
            );
        }
    }

    /// Starts streaming the binary log. [`Self::event_piece`] reads it.
    pub(super) async fn follow(&mut self, server: u32, flavor: Flavor, start: &Start) -> io::Result<()> {
        let mut body = BytesMut::new();
        let (file, position) = match start {
            Start::At { file, position } => (file.as_str(), *position),
            Start::After(gtids) if flavor == Flavor::MariaDb => {
                self.query(&format!("SET @slave_connect_state = '{gtids}'"))
                    .await?;
                ("", FIRST_EVENT)
            }
            Start::After(gtids) => {
                let gtids = gtids.encoded();
                body.put_u16_le(BINLOG_THROUGH_GTID);
                body.put_u32_le(server);
                body.put_u32_le(0);
                body.put_u64_le(u64::from(FIRST_EVENT));
                body.put_u32_le(u32::try_from(gtids.len()).map_err(io::Error::other)?);
                body.put_slice(&gtids);
                return self.command(BINLOG_DUMP_GTID, &body).await;
            }
        };
        body.put_u32_le(position);
        body.put_u16_le(0);
        body.put_u32_le(server);
        body.put_slice(file.as_bytes());
        self.command(BINLOG_DUMP, &body).await
    }
}

fn with_database(url: &DatabaseUrl) -> u32 {
    if url.database.is_empty() {
        0
    } else {
        CONNECT_WITH_DB
    }
}

/// Writes the start of a login packet: the client's capability flags, maximum packet size and character set.
fn put_capabilities(out: &mut BytesMut, capabilities: u32) {
    out.put_u32_le(capabilities);
    out.put_u32_le(1 << 30);
    out.put_u8(UTF8);
    out.put_bytes(0, 23);
}

/// Reads the MySQL server's capability flags from its greeting packet.
fn capabilities(greeting: &Bytes) -> io::Result<u32> {
    let mut rest = greeting.clone();
    if rest.first() != Some(&10) {
        return Ok(0);
    }
    rest.advance(1);
    text(&mut rest);
    let low = rest.get(13..15).ok_or_else(|| invalid("a short greeting"))?;
    Ok(u32::from(low[0]) | u32::from(low[1]) << 8)
}

/// Parses an error packet: the code, an optional `#` with the SQL state, and the message.
fn server_error(mut body: Bytes) -> io::Error {
    let code = body.try_get_u16_le().unwrap_or(0);
    if body.first() == Some(&b'#') {
        body.advance(6.min(body.len()));
    }
    let message = String::from_utf8_lossy(&body).into_owned();
    io::Error::other(ServerError { code, message })
}

#[cfg(test)]
mod tests {
    use super::proof;

    #[test]
    fn passwords_are_proved_as_the_server_expects() {
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let salt = b"01234567890123456789";
        for (method, expected) in [("mysql_native_password", NATIVE), ("caching_sha2_password", SHA2)] {
            assert_eq!(
                hex(proof(method.as_bytes(), b"secret", salt).expect("known")),
                expected,
                "{method}"
            );
        }
        assert!(proof(b"ed25519", b"secret", salt).is_err());
        assert!(proof(b"ed25519", b"", salt).is_ok(), "there is nothing to prove");
    }

    const NATIVE: &str = "7abe1a8776b59e931059451f81e596a60dbbf7a8";
    const SHA2: &str = "1a2da2573c2faa367e2afddb54cdfd11a95ed22eef0167151196a6fc8e3d3813";
}
