//! Test helpers: embedded nodes, routers and a raw protocol client.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use router::Options;
use router::embedded::Handle;

/// The timeout for every wait in these tests. It is far longer than a slow machine needs.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Polls `found` until it succeeds. On timeout, panics with its last error.
pub(crate) fn eventually<T>(what: &str, mut found: impl FnMut() -> Result<T, String>) -> T {
    let deadline = now() + TIMEOUT;
    loop {
        match found() {
            Ok(found) => return found,
            Err(seen) => assert!(now() < deadline, "{what}: last seen {seen}"),
        }
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests against real sockets need real time"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Starts an embedded cache node on `port`, or on any free port if it is 0.
pub(crate) fn node(port: u16) -> cache_node::embedded::Handle {
    let config = cache_node::embedded::Config {
        listen: vec![SocketAddr::from(([127, 0, 0, 1], port)).into()],
        item_size_max_bytes: 2 * 1024 * 1024,
        connections_max: 10_000,
        ..cache_node::embedded::Config::embedded()
    };
    // Retry, because a port that was just closed may take a moment to become free.
    eventually("start a node", || {
        cache_node::embedded::start(config.clone()).map_err(|error| error.to_string())
    })
}

/// A group of embedded cache nodes, named `n0`, `n1` and so on.
pub(crate) struct Nodes {
    pub nodes: Vec<cache_node::embedded::Handle>,
}

impl Nodes {
    pub(crate) fn start(count: usize) -> Self {
        Self {
            nodes: (0..count).map(|_| node(0)).collect(),
        }
    }

    /// The server list in the format of `--sharded` and `--replicated`.
    pub(crate) fn list(&self) -> String {
        let servers: Vec<String> = self
            .nodes
            .iter()
            .enumerate()
            .map(|(index, node)| format!("n{index}={}", node.addr()))
            .collect();
        servers.join(",")
    }
}

/// Starts a router on a free port, with the admin HTTP server enabled.
pub(crate) fn router(args: &[&str]) -> Handle {
    let always = ["router", "-p", "0", "--admin", "127.0.0.1:0", "-t", "2"];
    let options = Options::read(always.iter().chain(args)).expect("flags as the router takes them");
    router::embedded::start(options).expect("the router starts")
}

/// A raw text protocol client.
pub(crate) struct Client {
    reader: BufReader<TcpStream>,
}

impl Client {
    pub(crate) fn of(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).expect("connect");
        stream.set_nodelay(true).expect("nodelay");
        stream.set_read_timeout(Some(TIMEOUT)).expect("timeout");
        stream.set_write_timeout(Some(TIMEOUT)).expect("timeout");
        Self {
            reader: BufReader::new(stream),
        }
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        self.reader.get_ref()
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).expect("send");
    }

    /// Reads one reply line, without its line ending.
    pub(crate) fn line(&mut self) -> String {
        let mut line = Vec::new();
        let read = self.reader.read_until(b'\n', &mut line).expect("a line in time");
        assert!(read > 0, "the router closed the connection");
        String::from_utf8_lossy(&line)
            .trim_end_matches(['\r', '\n'])
            .to_owned()
    }

    /// Sends a one-line request and returns the one-line reply.
    pub(crate) fn ask(&mut self, request: &str) -> String {
        self.send(request.as_bytes());
        self.send(b"\r\n");
        self.line()
    }

    pub(crate) fn set(&mut self, key: &str, value: &[u8]) -> String {
        self.send(format!("set {key} 0 0 {}\r\n", value.len()).as_bytes());
        self.send(value);
        self.send(b"\r\n");
        self.line()
    }

    /// Reads the reply to a get that was already sent, as pairs of key and value.
    pub(crate) fn values(&mut self) -> Result<Vec<(String, Vec<u8>)>, String> {
        let mut values = Vec::new();
        loop {
            let line = self.line();
            let words: Vec<&str> = line.split(' ').collect();
            match words.as_slice() {
                ["END"] => return Ok(values),
                ["VALUE", key, _flags, length, ..] => {
                    let mut value = vec![0; length.parse::<usize>().expect("a length") + 2];
                    self.reader.read_exact(&mut value).expect("a value in time");
                    assert!(value.ends_with(b"\r\n"), "a value ends its block");
                    value.truncate(value.len() - 2);
                    values.push(((*key).to_owned(), value));
                }
                _ => return Err(line),
            }
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> Option<Vec<u8>> {
        self.send(format!("get {key}\r\n").as_bytes());
        let mut values = self.values().expect("a retrieval");
        assert!(values.len() <= 1);
        values.pop().map(|(found, value)| {
            assert_eq!(found, key, "the value of another key");
            value
        })
    }
}

/// Sends an HTTP request to the router's admin address. Returns the status and the body.
pub(crate) fn http(addr: SocketAddr, method: &str, path: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(addr).expect("connect to the admin side");
    stream.set_read_timeout(Some(TIMEOUT)).expect("timeout");
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: {addr}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("send");
    let mut reply = String::new();
    stream.read_to_string(&mut reply).expect("an answer");
    let status = reply
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok())
        .expect("a status");
    let body = reply
        .split_once("\r\n\r\n")
        .map_or("", |(_, body)| body)
        .to_owned();
    (status, body)
}

/// The sum of a metric in /metrics over all its labels.
pub(crate) fn metric(addr: SocketAddr, name: &str) -> f64 {
    let (_, page) = http(addr, "GET", "/metrics", "");
    page.lines()
        .filter(|line| line.starts_with(name) && line[name.len()..].starts_with([' ', '{']))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// Starts a fake server that handles its connections one at a time with `serve`.
pub(crate) fn fake_server(mut serve: impl FnMut(TcpStream) + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            serve(stream);
        }
    });
    addr
}

/// Sleeps, to simulate a slow server.
pub(crate) fn slowly(pause: Duration) {
    let (_never, wait) = mpsc::channel::<()>();
    let _ = wait.recv_timeout(pause);
}

/// A real memcached process, if memcached is installed. It is stopped when the test ends.
pub(crate) struct Memcached {
    child: Child,
    pub addr: SocketAddr,
}

impl Memcached {
    pub(crate) fn start() -> Option<Self> {
        let free = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = free.local_addr().expect("bound");
        drop(free);
        let port = addr.port().to_string();
        let child = Command::new("memcached")
            .args([
                "-u",
                "nobody",
                "-l",
                "127.0.0.1",
                "-U",
                "0",
                "-t",
                "1",
                "-p",
                &port,
            ])
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let memcached = Self { child, addr };
        eventually("memcached listens", || {
            TcpStream::connect(addr).map_err(|error| error.to_string())
        });
        Some(memcached)
    }
}

impl Drop for Memcached {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
