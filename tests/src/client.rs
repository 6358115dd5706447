//! A raw memcached test client that sends and receives exact bytes.
//!
//! It parses framing only where a helper needs it (`get`, `stats`). The tests decide which replies are
//! correct.

use std::{
    collections::BTreeMap,
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    time::Duration,
};

/// The reply timeout. A slower reply counts as a hang.
pub const REPLY_DEADLINE: Duration = Duration::from_secs(10);

/// The reply to a replicated write that has missed one replica, and whose lease has ended early on another. A busy machine
/// causes that, and so does memcached's clock, which now and then advances by two seconds at once.
const LEASE_ENDED: &str = "SERVER_ERROR the write has taken too long: try again";

/// A blocking connection to a server or router.
#[derive(Debug)]
pub struct Client {
    stream: TcpStream,
    /// The receive buffer. `received[at..]` has not been consumed yet.
    received: Vec<u8>,
    at: usize,
    hides_placeholders: bool,
}

/// The client flags of a placeholder: the empty item that a router leaves on a server while it writes or copies a key.
const CLAIM_FLAGS: &str = "1213355080";

impl Client {
    #[track_caller]
    pub fn connect(addr: SocketAddr) -> Self {
        match Self::try_connect(addr, REPLY_DEADLINE) {
            Ok(client) => client,
            Err(error) => panic!("connect to {addr}: {error}"),
        }
    }

    /// Connects to a server behind a router. Gets then miss the placeholders of replicas that run in the background.
    #[track_caller]
    pub fn behind_router(addr: SocketAddr) -> Self {
        Self {
            hides_placeholders: true,
            ..Self::connect(addr)
        }
    }

    pub fn try_connect(addr: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self {
            stream,
            received: Vec::new(),
            at: 0,
            hides_placeholders: false,
        })
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    #[track_caller]
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let bytes = bytes.as_ref();
        if let Err(error) = self.stream.write_all(bytes) {
            panic!("sending {:?}: {error}", show(bytes));
        }
    }

    pub fn try_send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends the first 4,096 bytes one per write, and the rest in writes of an odd length.
    pub fn try_send_bytewise(&mut self, bytes: &[u8]) -> io::Result<()> {
        const SINGLY: usize = 4096;
        const SEGMENT: usize = 1009;
        let (singly, rest) = bytes.split_at(bytes.len().min(SINGLY));
        singly
            .chunks(1)
            .chain(rest.chunks(SEGMENT))
            .try_for_each(|segment| self.stream.write_all(segment))
    }

    /// Half-closes the connection. Replies can still be read.
    pub fn finish_sending(&mut self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Returns the buffered bytes without consuming them. Reads from the socket if the buffer is empty.
    pub fn peek(&mut self) -> io::Result<&[u8]> {
        if self.at == self.received.len() {
            self.fill()?;
        }
        Ok(self.received.get(self.at..).unwrap_or_default())
    }

    /// Reads whatever the socket has; `UnexpectedEof` when the other side has closed.
    fn fill(&mut self) -> io::Result<()> {
        if self.at > 0 && self.at == self.received.len() {
            self.received.clear();
            self.at = 0;
        }
        let mut chunk = [0; 16 * 1024];
        let count = self.stream.read(&mut chunk)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.received.extend_from_slice(&chunk[..count]);
        Ok(())
    }

    /// Reads the next `count` bytes from the server.
    pub fn try_read_exact(&mut self, count: usize) -> io::Result<Vec<u8>> {
        while self.received.len() - self.at < count {
            self.fill()?;
        }
        let bytes = self
            .received
            .get(self.at..self.at + count)
            .unwrap_or_default()
            .to_vec();
        self.at += count;
        Ok(bytes)
    }

    /// Reads the next line from the server, without its end (CRLF or a bare LF).
    pub fn try_read_line(&mut self) -> io::Result<Vec<u8>> {
        let mut scanned = self.at;
        loop {
            let fresh = self.received.get(scanned..).unwrap_or_default();
            if let Some(found) = fresh.iter().position(|byte| *byte == b'\n') {
                let end = scanned + found;
                let line = self.received.get(self.at..end).unwrap_or_default();
                let line = line.strip_suffix(b"\r").unwrap_or(line).to_vec();
                self.at = end + 1;
                return Ok(line);
            }
            let unread = self.received.len() - self.at;
            self.fill()?;
            scanned = self.at + unread;
        }
    }

    #[track_caller]
    pub fn read_line(&mut self) -> String {
        match self.try_read_line() {
            Ok(line) => String::from_utf8_lossy(&line).into_owned(),
            Err(error) => panic!("waiting for a line: {error}"),
        }
    }

    /// Sends one line, adding CRLF, and returns the one-line reply.
    #[track_caller]
    pub fn ask(&mut self, line: &str) -> String {
        self.send(format!("{line}\r\n"));
        match self.try_read_line() {
            Ok(reply) => String::from_utf8_lossy(&reply).into_owned(),
            Err(error) => panic!("waiting for the answer to {line:?}: {error}"),
        }
    }

    /// Asserts that the next bytes are `expected`.
    #[track_caller]
    pub fn expect(&mut self, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        if let Err(seen) = self.try_expect(expected) {
            panic!("expected {:?}\n     got {seen}", show(expected));
        }
    }

    /// Compares the next bytes with `expected`; the error shows what came instead.
    pub fn try_expect(&mut self, expected: &[u8]) -> Result<(), String> {
        let mut matched = 0;
        while let Some(rest) = expected.get(matched..).filter(|rest| !rest.is_empty()) {
            let available = match self.peek() {
                Ok(bytes) => bytes,
                Err(error) => return Err(format!("{:?} and then {error}", show(&expected[..matched]))),
            };
            let count = available.len().min(rest.len());
            if available[..count] != rest[..count] {
                let seen = [&expected[..matched], available].concat();
                return Err(format!("{:?}", show(&seen)));
            }
            matched += count;
            self.at += count;
        }
        Ok(())
    }

    /// Sends `request` and asserts the whole reply.
    #[track_caller]
    pub fn exchange(&mut self, request: impl AsRef<[u8]>, reply: impl AsRef<[u8]>) {
        let (request, reply) = (request.as_ref(), reply.as_ref());
        self.send(request);
        if let Err(seen) = self.try_expect(reply) {
            panic!(
                "sent     {:?}\nexpected {:?}\n     got {seen}",
                show(request),
                show(reply)
            );
        }
    }

    /// Asserts that no unread reply is pending, by sending `mn` and expecting `MN` as the next reply.
    #[track_caller]
    pub fn expect_nothing_more(&mut self) {
        self.exchange("mn\r\n", "MN\r\n");
    }

    /// Asserts that the other side closes without another byte.
    #[track_caller]
    pub fn expect_closed(&mut self) {
        if let Err(seen) = self.try_expect_closed() {
            panic!("expected the connection to be closed, got {seen}");
        }
    }

    pub fn try_expect_closed(&mut self) -> Result<(), String> {
        match self.peek() {
            Ok(bytes) => Err(format!("{:?}", show(bytes))),
            Err(error) if is_close(&error) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sends a `get`. Returns the value, `None` for a miss, or the server's error line.
    pub fn try_get(&mut self, key: &str) -> io::Result<Result<Option<Vec<u8>>, String>> {
        let values = self.try_get_all(&[key.to_owned()])?;
        Ok(values.map(|mut values| values.remove(0)))
    }

    /// Sends a multiget. Returns a value or `None` for each key, or the server's error line.
    pub fn try_get_all(&mut self, keys: &[String]) -> io::Result<Result<Vec<Option<Vec<u8>>>, String>> {
        self.stream
            .write_all(format!("get {}\r\n", keys.join(" ")).as_bytes())?;
        let mut values = Vec::new();
        loop {
            let line = self.try_read_line()?;
            if line == b"END" {
                values.resize(keys.len(), None);
                return Ok(Ok(values));
            }
            let text = String::from_utf8_lossy(&line).into_owned();
            let Some(fields) = text.strip_prefix("VALUE ") else {
                return Ok(Err(text));
            };
            let mut fields = fields.split(' ');
            let answered = fields.next().unwrap_or_default();
            let is_hidden = fields.next() == Some(CLAIM_FLAGS) && self.hides_placeholders;
            let length = fields.next().and_then(|length| length.parse::<usize>().ok());
            let Some(length) = length else {
                return Err(io::Error::other(format!("header {text:?}")));
            };
            // A multiget returns its values in the order of the requested keys, each at most once.
            let Some(place) = (values.len()..keys.len()).find(|place| keys[*place] == answered) else {
                return Err(io::Error::other(format!("asked for {keys:?}, got {text:?}")));
            };
            values.resize(place, None);
            let data = self.try_read_data(length)?;
            values.push(if is_hidden { None } else { Some(data) });
        }
    }

    /// Sends `mg KEY v k`. Returns the value, `None` for a miss, or the server's error line.
    pub fn try_meta_get(&mut self, key: &str) -> io::Result<Result<Option<Vec<u8>>, String>> {
        self.stream.write_all(format!("mg {key} v k\r\n").as_bytes())?;
        let line = String::from_utf8_lossy(&self.try_read_line()?).into_owned();
        if line == "EN" {
            return Ok(Ok(None));
        }
        let Some(head) = line.strip_prefix("VA ") else {
            return Ok(Err(line));
        };
        match head.strip_suffix(&format!(" k{key}")).map(str::parse) {
            Some(Ok(length)) => Ok(Ok(Some(self.try_read_data(length)?))),
            _ => Err(io::Error::other(format!("asked for {key}, got {line:?}"))),
        }
    }

    /// Reads a data block of `length` bytes and the line ending after it.
    fn try_read_data(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut data = self.try_read_exact(length + 2)?;
        data.truncate(length);
        Ok(data)
    }

    #[track_caller]
    pub fn get(&mut self, key: &str) -> Option<Vec<u8>> {
        match self.try_get(key) {
            Ok(Ok(value)) => value,
            Ok(Err(line)) => panic!("get {key}: {line}"),
            Err(error) => panic!("get {key}: {error}"),
        }
    }

    /// Sends a `set` and returns the reply line.
    pub fn try_set(&mut self, key: &str, exptime: i64, value: &[u8]) -> io::Result<String> {
        let mut request = format!("set {key} 0 {exptime} {}\r\n", value.len()).into_bytes();
        request.extend(value);
        request.extend(b"\r\n");
        self.stream.write_all(&request)?;
        Ok(String::from_utf8_lossy(&self.try_read_line()?).into_owned())
    }

    /// Stores an item, and expects `STORED`. If a router asks for it, the request is repeated once.
    #[track_caller]
    pub fn set(&mut self, key: &str, value: impl AsRef<[u8]>) {
        let reply = match self.try_set(key, 0, value.as_ref()) {
            Ok(reply) if reply == LEASE_ENDED => self.try_set(key, 0, value.as_ref()),
            reply => reply,
        };
        match reply {
            Ok(reply) => assert_eq!(reply, "STORED", "set {key}"),
            Err(error) => panic!("set {key}: {error}"),
        }
    }

    /// Sends `stats ARGS`, and returns the statistics by name.
    #[track_caller]
    pub fn stats(&mut self, args: &str) -> BTreeMap<String, String> {
        let request = format!("stats {args}").trim_end().to_owned() + "\r\n";
        self.send(request);
        let mut stats = BTreeMap::new();
        loop {
            let line = self.read_line();
            if line == "END" {
                return stats;
            }
            let field = line.strip_prefix("STAT ").and_then(|field| field.split_once(' '));
            let Some((name, value)) = field else {
                panic!("stats {args}: {line:?}")
            };
            stats.insert(name.to_owned(), value.to_owned());
        }
    }

    /// Returns one counter from the reply to `stats`.
    #[track_caller]
    pub fn stat(&mut self, name: &str) -> u64 {
        let stats = self.stats("");
        let value = stats
            .get(name)
            .unwrap_or_else(|| panic!("stats has no {name}: {stats:?}"));
        value
            .parse()
            .unwrap_or_else(|error| panic!("{name} {value}: {error}"))
    }
}

/// Whether the error means that the other side is gone.
pub fn is_close(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe
    )
}

/// Formats bytes for failure messages. Escapes special characters and omits the middle of long input.
pub fn show(bytes: &[u8]) -> String {
    const SHOWN: usize = 400;
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    match bytes.get(SHOWN * 2..) {
        None => text(bytes),
        Some(_) => {
            let (head, tail) = (&bytes[..SHOWN], &bytes[bytes.len() - SHOWN..]);
            format!(
                "{} …{} bytes… {}",
                text(head),
                bytes.len() - SHOWN * 2,
                text(tail)
            )
        }
    }
}
