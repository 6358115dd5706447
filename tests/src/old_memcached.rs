//! Imitates old memcached releases with a proxy in front of a current one. The proxy rewrites the few lines
//! in which they differ.
//!
//! - memcached before 1.6.18 refuses an `mg` without a flag.
//! - memcached before 1.6.14 may close the connection on a line of more than 1,024 bytes, except `get` and `gets`.
//! - memcached 1.6.10 to 1.6.12 compares the item's cas unique with 0 in `md`, whatever the request says.
//! - memcached 1.6.0 to 1.6.9 uses the syntax `ms KEY S<length> …` (see its doc/protocol.txt). It rejects the
//!   current syntax and then parses the value as commands.
//! - memcached 1.4.31 to 1.5.3 has no meta commands, and does not end a key listing with `END`.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    thread,
};

use crate::process::{Process, Program};

/// The memcached release to imitate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// memcached 1.6.14, which refuses an `mg` without a flag.
    NoBareGet,
    /// memcached 1.6.12, which never deletes with a cas unique.
    NoConditionalDelete,
    /// memcached 1.6.9, which has the old `ms` syntax.
    OtherMeta,
    /// memcached 1.4.33, which has no meta commands.
    NoMeta,
}

impl Release {
    fn version(self) -> &'static str {
        match self {
            Self::NoBareGet => "VERSION 1.6.14\r\n",
            Self::NoConditionalDelete => "VERSION 1.6.12\r\n",
            Self::OtherMeta => "VERSION 1.6.9\r\n",
            Self::NoMeta => "VERSION 1.4.33\r\n",
        }
    }
}

/// A running imitation of an old memcached. It ends when this is dropped.
#[derive(Debug)]
pub struct OldMemcached {
    addr: SocketAddr,
    _process: Process,
}

impl OldMemcached {
    /// Starts an imitation of `release`. memcached must be installed.
    #[track_caller]
    pub fn start(release: Release) -> Self {
        Self::start_with(release, &[])
    }

    /// The same with further options of memcached.
    #[track_caller]
    pub fn start_with(release: Release, args: &[&str]) -> Self {
        let process = Process::start(Program::Memcached, &[&["-m", "64", "-t", "1"], args].concat());
        let upstream = process.addr();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let addr = listener.local_addr().expect("a bound address");
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // Stop accepting clients once the memcached process is gone.
                let Ok(server) = TcpStream::connect(upstream) else {
                    return;
                };
                let _ = (client.set_nodelay(true), server.set_nodelay(true));
                let (Ok(from_client), Ok(from_server)) = (client.try_clone(), server.try_clone()) else {
                    return;
                };
                thread::spawn(move || requests(release, from_client, server));
                thread::spawn(move || replies(release, from_server, client));
            }
        });
        Self {
            addr,
            _process: process,
        }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }
}

/// Forwards requests. Commands that the old release does not know are garbled, so that the real memcached
/// rejects them.
fn requests(release: Release, client: TcpStream, mut server: TcpStream) {
    let mut client = BufReader::new(client);
    let mut line = Vec::new();
    while matches!(client.read_until(b'\n', &mut line), Ok(1..)) {
        let words: Vec<&[u8]> = line.trim_ascii_end().split(|byte| *byte == b' ').collect();
        if release != Release::NoBareGet && line.len() > 1024 && !line.starts_with(b"get") {
            break;
        }
        let has_meta = matches!(release, Release::NoBareGet | Release::NoConditionalDelete);
        let number = |word: &[u8]| std::str::from_utf8(word).ok()?.parse::<usize>().ok();
        let data = match words.as_slice() {
            [b"ms", _, length, ..] if has_meta => number(length),
            [
                b"set" | b"add" | b"replace" | b"append" | b"prepend" | b"cas",
                _,
                _,
                _,
                length,
                ..,
            ] => number(length),
            _ => None,
        };
        let is_unknown = match (release, words[0]) {
            (Release::NoBareGet | Release::NoConditionalDelete, _) => false,
            (_, b"ms") => true,
            (Release::NoMeta, verb) => matches!(verb, b"mg" | b"md" | b"ma" | b"me" | b"mn"),
            (Release::OtherMeta, _) => false,
        };
        if matches!(words.as_slice(), [b"mg", _]) {
            // A key that is too long gets the same error.
            line = format!("mg {} v\r\n", "x".repeat(251)).into_bytes();
        } else if release == Release::NoConditionalDelete && words[0] == b"md" {
            let compared = |(place, word): (usize, &&[u8])| {
                if place > 1 && word.starts_with(b"C") {
                    b"C0".to_vec()
                } else {
                    word.to_vec()
                }
            };
            line = Vec::from_iter(words.iter().enumerate().map(compared)).join(&b' ');
            line.extend_from_slice(b"\r\n");
        }
        if is_unknown {
            line[0] = b'x';
        }
        if let Some(length) = data {
            let start = line.len();
            line.resize(start + length + 2, 0);
            if client.read_exact(&mut line[start..]).is_err() {
                break;
            }
        }
        if server.write_all(&line).is_err() {
            break;
        }
        line.clear();
    }
    let _ = server.shutdown(Shutdown::Write);
}

/// Forwards replies, rewriting the version and the end of key listings. This assumes that no test value
/// contains such a line.
fn replies(release: Release, server: TcpStream, mut client: TcpStream) {
    let mut server = BufReader::new(server);
    let mut line = Vec::new();
    let mut lists = false;
    while matches!(server.read_until(b'\n', &mut line), Ok(1..)) {
        lists |= line.starts_with(b"key=");
        let is_end_of_list = lists && line == b"END\r\n";
        lists &= !is_end_of_list;
        let passed = match line.as_slice() {
            line if line.starts_with(b"VERSION ") => client.write_all(release.version().as_bytes()),
            _ if is_end_of_list && release == Release::NoMeta => Ok(()),
            line => client.write_all(line),
        };
        if passed.is_err() {
            break;
        }
        line.clear();
    }
    let _ = client.shutdown(Shutdown::Both);
}
