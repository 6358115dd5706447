//! An async connection that sends requests, singly or in batches, and waits for the replies.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::meta::{Base64Scratch, MetaKey};
use protocol::{Delete, Key, Request, Response, ResponseDecoder, encode, responses};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::time::timeout;

use crate::pipeline::{ParsedReply, Pipeline};
use crate::placeholder::without_placeholders;
use crate::reply::{ReplyFormat, ReplyKind};
use crate::version::Version;

/// The maximum length of a line in a key listing. It fits a percent-encoded key of 250 bytes plus its
/// metadata.
const LINE_LEN_MAX: usize = 4096;
/// Buffer space reserved before each read from the server.
const READ_BYTES: usize = 64 * 1024;

/// A connection over TCP, TLS or a unix socket. It must not be used again after an error or a timeout.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: S,
    /// Encoded requests that have not been sent yet.
    out: BytesMut,
    input: BytesMut,
    pipeline: Pipeline<ReplyFormat, ()>,
    /// The timeout for each read and write.
    timeout: Duration,
}

/// A complete reply of a server to one request.
#[derive(Debug, Clone)]
pub struct Reply {
    pub kind: ReplyKind,
    pub bytes: Bytes,
}

impl Reply {
    /// The parts of the reply: VALUE or STAT entries followed by END, or a single response.
    pub fn responses(&self) -> impl Iterator<Item = Response<'_>> {
        responses(&self.bytes)
    }

    /// Builds an "unexpected reply" error from this reply.
    #[must_use]
    pub fn unexpected(&self) -> io::Error {
        let text = String::from_utf8_lossy(self.bytes.trim_ascii_end());
        violation(&format!("unexpected reply {text:?}"))
    }
}

fn violation(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Connection {
    /// Connects over TCP. `time_limit` applies to connecting and to later reads and writes.
    pub async fn open(address: impl ToSocketAddrs, time_limit: Duration) -> io::Result<Self> {
        let stream = timeout(time_limit, TcpStream::connect(address)).await??;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream, time_limit))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Wraps an open `stream`. `timeout` applies to each read and write.
    #[must_use]
    pub fn over(stream: S, timeout: Duration) -> Self {
        Self {
            stream,
            out: BytesMut::new(),
            input: BytesMut::new(),
            pipeline: Pipeline::new(ResponseDecoder::REPLY_LEN_BYTES),
            timeout,
        }
    }

    /// Queues a request, which must be one that gets a reply. Queued requests are sent when the caller waits
    /// for a reply.
    pub fn queue(&mut self, request: &Request<'_>) {
        let expect = ReplyFormat::of(request).expect("a request that gets a reply");
        if let Request::Get(get) = request {
            for key in get.keys {
                if self.pipeline.noted() > 0 {
                    self.pipeline.note().push(b' ');
                }
                self.pipeline.note().extend_from_slice(key.as_bytes());
            }
        }
        encode::request::request(&mut self.out, request);
        self.pipeline.push(expect, ());
    }

    /// Queues an already encoded request whose reply has the format `expect`.
    pub fn queue_spelled(&mut self, request: &[u8], expect: ReplyFormat) {
        self.out.extend_from_slice(request);
        self.pipeline.push(expect, ());
    }

    /// Queues a delete for a text or binary key. Returns false and queues nothing if the protocol cannot
    /// express the key. No server can hold such a key.
    pub fn queue_delete(&mut self, key: &[u8]) -> bool {
        let Ok(key) = Key::new(key) else { return false };
        if key.is_text() {
            self.queue(&Request::Delete(Delete { key, noreply: false }));
            return true;
        }
        let mut scratch = Base64Scratch::new();
        let Ok(key) = MetaKey::sendable(key, &mut scratch) else {
            return false;
        };
        encode::meta::begin_delete(&mut self.out, key);
        encode::meta::end(&mut self.out);
        self.pipeline.push(ReplyFormat::MetaDelete, ());
        true
    }

    /// Waits for the reply to the oldest outstanding request.
    pub async fn reply(&mut self) -> io::Result<Reply> {
        self.flush().await?;
        loop {
            match self.pipeline.next(&self.input) {
                ParsedReply::Reply {
                    kind, body, entry, ..
                } => {
                    let length = body.len();
                    self.pipeline.clear_values();
                    let bytes = self.input.split_to(length).freeze();
                    if self.pipeline.has_placeholder() {
                        let (kind, bytes) = without_placeholders(&bytes, entry.tag);
                        let bytes = bytes.freeze();
                        return Ok(Reply { kind, bytes });
                    }
                    return Ok(Reply { kind, bytes });
                }
                ParsedReply::NeedMore { .. } => self.read().await?,
                ParsedReply::Broken(why) => return Err(violation(why)),
            }
        }
    }

    /// Sends a request and waits for its reply.
    pub async fn ask(&mut self, request: &Request<'_>) -> io::Result<Reply> {
        self.queue(request);
        self.reply().await
    }

    /// Waits for the replies to all queued requests. Then returns an error for the first reply whose kind is
    /// not in `good`.
    pub async fn expect(&mut self, good: &[ReplyKind]) -> io::Result<()> {
        let mut bad = None;
        while !self.pipeline.is_empty() {
            let reply = self.reply().await?;
            if !good.contains(&reply.kind) {
                bad.get_or_insert(reply);
            }
        }
        bad.map_or(Ok(()), |reply| Err(reply.unexpected()))
    }

    /// Requests the server's version. Returns `None` if the reply is not a memcached version number.
    pub async fn version(&mut self) -> io::Result<Option<Version>> {
        let reply = self.ask(&Request::Version).await?;
        // A proxy may lack the command, but `version` has no arguments that could be wrong.
        if reply.kind == ReplyKind::ClientError {
            return Err(reply.unexpected());
        }
        Ok(reply.bytes.strip_prefix(b"VERSION ").and_then(Version::read))
    }

    /// The general statistics by name.
    pub async fn stats(&mut self) -> io::Result<HashMap<String, String>> {
        self.stats_of(b"").await
    }

    /// The statistics of one kind, by name: `items`, `slabs`, …
    pub async fn stats_of(&mut self, kind: &[u8]) -> io::Result<HashMap<String, String>> {
        let reply = self.ask(&Request::Stats(kind)).await?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match reply.kind {
            ReplyKind::Ok => Ok(reply
                .responses()
                .filter_map(|response| match response {
                    Response::Stat { name, value } => Some((text(name), text(value))),
                    _ => None,
                })
                .collect()),
            _ => Err(reply.unexpected()),
        }
    }

    /// Sends a command whose reply has any number of lines, such as a key listing. Read them with
    /// [`Connection::line`].
    pub async fn ask_for_lines(&mut self, command: &[u8]) -> io::Result<()> {
        self.out.extend_from_slice(command);
        self.flush().await
    }

    /// Reads the next line and strips its line ending.
    pub async fn line(&mut self) -> io::Result<BytesMut> {
        loop {
            if let Some(line) = self.buffered_line() {
                return Ok(line);
            }
            if self.input.len() > LINE_LEN_MAX {
                return Err(violation("a line without end"));
            }
            self.read().await?;
        }
    }

    /// Like [`Self::line`], if the whole line has arrived.
    pub fn buffered_line(&mut self) -> Option<BytesMut> {
        let end = memchr::memchr(b'\n', &self.input)?;
        let mut line = self.input.split_to(end + 1);
        line.truncate(end);
        if line.ends_with(b"\r") {
            line.truncate(end - 1);
        }
        Some(line)
    }

    /// Whether bytes have arrived that are no whole reply or line yet.
    pub fn has_partial_reply(&self) -> bool {
        !self.input.is_empty()
    }

    async fn flush(&mut self) -> io::Result<()> {
        if !self.out.is_empty() {
            let send = async {
                self.stream.write_all_buf(&mut self.out).await?;
                self.stream.flush().await
            };
            timeout(self.timeout, send).await??;
        }
        Ok(())
    }

    async fn read(&mut self) -> io::Result<()> {
        self.input.reserve(READ_BYTES);
        match timeout(self.timeout, self.stream.read_buf(&mut self.input)).await?? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
