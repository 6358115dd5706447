//! Tests the binary protocol and SASL logins by replaying exchanges recorded from memcached 1.6.45
//! (`vectors/binary-1.6.45.txt`).

use std::{collections::HashMap, fs, io, net::SocketAddr, path::Path, time::Duration};

use tests::{
    client::{Client, show},
    clock,
    process::{Process, Program},
};

use crate::targets::Against;

/// The title prefix of test vectors that record memcached quirks. Hearth does not copy these, so they are
/// skipped.
const QUIRK: &str = "quirk";

/// How long to wait before concluding that no reply is coming.
const SILENCE: Duration = Duration::from_millis(80);

/// One element of a frame in the test vector file.
enum Piece {
    Byte(u8),
    /// `??` in a test vector matches any byte.
    Any,
    /// A name such as `[c1]` in a test vector stands for a cas unique, which the test remembers under that
    /// name.
    Cas(String),
    /// `[fill N]` in a test vector stands for N bytes of `x`.
    Fill(usize),
    /// `[stats]`: any number of STAT frames with a key, ended by one without a key.
    Stats,
}

fn pieces(text: &str) -> Vec<Piece> {
    let mut pieces = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let piece;
        (piece, rest) =
            if let Some((name, rest)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                let piece = match name.strip_prefix("fill ") {
                    Some(count) => Piece::Fill(count.parse().expect("a count")),
                    None if name == "stats" => Piece::Stats,
                    None => Piece::Cas(name.to_owned()),
                };
                (piece, rest)
            } else {
                let (byte, rest) = rest.split_at(2);
                let piece = match byte {
                    "??" => Piece::Any,
                    hex => Piece::Byte(u8::from_str_radix(hex, 16).expect("a byte in hexadecimal")),
                };
                (piece, rest)
            };
        pieces.push(piece);
        rest = rest.trim_start();
    }
    pieces
}

/// The state of replaying one test vector: its connections and the cas uniques seen so far.
struct Replay {
    addr: SocketAddr,
    /// The connections, keyed by the digit that starts a line in the vector. The first connection has no
    /// digit.
    clients: HashMap<String, Client>,
    cas: HashMap<String, Vec<u8>>,
}

impl Replay {
    fn line(&mut self, line: &str) -> Result<(), String> {
        let at = line.find(['>', '<', '=', '~']).ok_or("no such line")?;
        let (who, rest) = line.split_at(at);
        let (mark, rest) = rest.split_at(1);
        if mark == "~" {
            clock::pause(Duration::from_millis(rest.trim().parse().expect("milliseconds")));
            return Ok(());
        }
        let client = self
            .clients
            .entry(who.to_owned())
            .or_insert_with(|| Client::connect(self.addr));
        match (mark, rest.trim()) {
            (">", frames) => {
                let mut bytes = Vec::new();
                for piece in pieces(frames) {
                    match piece {
                        Piece::Byte(byte) => bytes.push(byte),
                        Piece::Cas(name) => bytes.extend(&self.cas[&name]),
                        Piece::Fill(count) => bytes.resize(bytes.len() + count, b'x'),
                        Piece::Any | Piece::Stats => return Err("only a reply may have this".into()),
                    }
                }
                // Ignore send errors, because the server may close the connection in the middle of a request.
                let _hung_up = client.try_send(&bytes);
                Ok(())
            }
            ("<", "") => quiet(client).map(drop),
            ("=", "open") => match quiet(client)? {
                true => Err("closed".into()),
                false => Ok(()),
            },
            ("=", _closed) => client.try_expect_closed(),
            (_, frames) => self.expect(who, frames),
        }
    }

    fn expect(&mut self, who: &str, frames: &str) -> Result<(), String> {
        let Some(client) = self.clients.get_mut(who) else {
            return Err("nobody asked".into());
        };
        let mut take = |count| client.try_read_exact(count).map_err(|error| error.to_string());
        let mut heard = Vec::new();
        for piece in pieces(frames) {
            match piece {
                Piece::Any => drop(take(1)?),
                Piece::Fill(_) => return Err("only a request may have this".into()),
                Piece::Byte(byte) => {
                    heard.extend(take(1)?);
                    if heard.last() != Some(&byte) {
                        return Err(format!("{byte:02x} expected at the end of {}", show(&heard)));
                    }
                }
                Piece::Cas(name) => {
                    let cas = take(8)?;
                    let known = self.cas.entry(name.clone()).or_insert_with(|| cas.clone());
                    if cas == [0; 8] || *known != cas {
                        return Err(format!("{name} is {cas:?}, it was {known:?}"));
                    }
                }
                Piece::Stats => loop {
                    let header = take(24)?;
                    let key_len = u16::from_be_bytes([header[2], header[3]]);
                    let body_len = u32::from_be_bytes([header[8], header[9], header[10], header[11]]);
                    take(body_len as usize)?;
                    if key_len == 0 {
                        break;
                    }
                },
            }
        }
        Ok(())
    }
}

/// Returns whether the server has closed the connection. Fails if the server sends any data.
fn quiet(client: &mut Client) -> Result<bool, String> {
    let set = |client: &Client, timeout| {
        client
            .stream()
            .set_read_timeout(Some(timeout))
            .expect("a timeout")
    };
    set(client, SILENCE);
    let heard = match client.peek() {
        Ok(bytes) => Err(format!("unexpected {}", show(bytes))),
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
            Ok(false)
        }
        Err(_closed) => Ok(true),
    };
    set(client, tests::client::REPLY_DEADLINE);
    heard
}

/// Replays every vector of one section, in order.
fn replay(addr: SocketAddr, section: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("vectors/binary-1.6.45.txt");
    let text = fs::read_to_string(path).expect("the vectors");
    let mut current = "";
    let mut vectors = Vec::<(&str, Vec<&str>)>::new();
    for line in text.lines() {
        let line = line.split('#').next().unwrap_or_default().trim_end();
        if let Some(name) = line.strip_prefix('[') {
            current = name.trim_end_matches(']');
        } else if current != section || line.is_empty() {
        } else if let Some(title) = line.strip_prefix("@ ") {
            vectors.push((title.trim(), Vec::new()));
        } else if let Some((_, lines)) = vectors.last_mut() {
            lines.push(line);
        }
    }
    vectors.retain(|(title, _)| !title.starts_with(QUIRK));
    assert!(vectors.len() > 20, "{} vectors of {section}", vectors.len());
    let mut failed = Vec::new();
    for (title, lines) in vectors {
        let mut replay = Replay {
            addr,
            clients: HashMap::new(),
            cas: HashMap::new(),
        };
        if let Err((line, why)) = lines
            .iter()
            .try_for_each(|line| replay.line(line).map_err(|why| (line, why)))
        {
            let start: String = line.chars().take(100).collect();
            failed.push(format!("{title}: {start}: {why}"));
        }
    }
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

#[test]
fn every_exchange_matches_memcached() {
    let node = Process::start(Program::CacheNode, &["-m", "64", "-I", "1m"]);
    replay(node.addr(), "base");
}

fn every_exchange_is_memcacheds_through(against: Against) {
    match against.start() {
        Ok(cluster) => replay(cluster.addr(), "base"),
        Err(reason) => against.skip("the binary protocol", &reason),
    }
}

#[test]
fn a_sharded_router_translates_every_exchange() {
    every_exchange_is_memcacheds_through(Against::ShardedRouter);
}

#[test]
#[ignore = "needs memcached"]
fn a_replicated_router_translates_every_exchange() {
    every_exchange_is_memcacheds_through(Against::ReplicatedRouter);
}

#[test]
#[ignore = "needs memcached"]
fn a_router_translates_every_exchange_for_memcached() {
    every_exchange_is_memcacheds_through(Against::RouterOverMemcached);
}

#[test]
fn sasl_logins_match_memcached() {
    let directory = tempfile::tempdir().expect("a folder");
    let users = directory.path().join("users");
    fs::write(&users, "user@vm:pass\n").expect("a file of users");
    let users = users.to_str().expect("a path in UTF-8");
    let node = Process::start(Program::CacheNode, &["-S", "-Y", users]);
    replay(node.addr(), "sasl");
    let router = Process::start(Program::Router, &["--embedded", "1", "-S", "-Y", users]);
    replay(router.addr(), "sasl");
}
