//! Protocol tests written as conversations: requests, expected replies and elapsed seconds.

mod admin;
mod binary;
mod classic;
mod expiry;
mod fencing;
mod flash;
mod flash_history;
mod in_use;
mod limits;
mod meta;
mod selection;
mod stages;
mod stream;
mod substitutes;
mod tokens;

use std::path::Path;
use std::task::Waker;

use bytes::BytesMut;
use protocol::UnixSeconds;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::clients::ReplyLimit;
use crate::clock::Clock;
use crate::config::{Config, FlashFile};
use crate::execute::Context;
use crate::fetches::Fetches;
use crate::node::{Node, Secrets};
use crate::session::stream::{StreamProgress, StreamRequest};
use crate::session::{Next, ServeOutcome, Session};
use crate::ttl::Jitter;

/// A test fixture: a node with a manual clock, and one client session.
pub(super) struct Talk {
    pub(super) node: Node,
    session: Session,
    rng: SmallRng,
    /// Pending flash reads, if the node has a flash tier.
    fetches: Option<Fetches>,
    /// Whether all items are moved to flash before each command.
    spills: bool,
}

/// The Unix time at which every test's clock starts.
pub(super) const START: UnixSeconds = UnixSeconds(1_700_000_000);

impl Talk {
    pub(super) fn new() -> Self {
        Self::with(|_| {})
    }

    /// Creates a test node whose configuration `change` adjusts. TTL jitter is off unless `change` enables
    /// it.
    pub(super) fn with(change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config {
            ttl_jitter: Jitter::NONE,
            ..Config::embedded()
        };
        change(&mut config);
        let secrets = Secrets::read(&config, START).unwrap();
        Self::of(Node::new(config, secrets, Clock::manual(START)).unwrap())
    }

    /// Creates a client session on the given node.
    fn of(node: Node) -> Self {
        Self {
            fetches: node.flash.as_ref().map(|_flash| Fetches::default()),
            node,
            session: Session::default(),
            rng: SmallRng::seed_from_u64(7),
            spills: false,
        }
    }

    /// Creates a test node that moves all its items to flash before each command.
    pub(super) fn on_flash(directory: &Path) -> Self {
        let mut talk = Self::with(|config| {
            config.flash = Some(FlashFile {
                path: directory.join("items"),
                size_bytes: 16 << 20,
            });
        });
        talk.spills = true;
        talk
    }

    /// Calls the session once with exactly these bytes. Returns the outcome and the replies.
    pub(super) fn serve(&mut self, input: &[u8], requests_max: usize) -> (ServeOutcome, Vec<u8>) {
        let (now, replies) = (self.node.now(), ReplyLimit::default());
        let mut cx = Context {
            node: &self.node,
            counters: &self.node.workers[0].counters,
            now,
            at: self.node.store.seconds(now),
            client: 9,
            rng: &mut self.rng,
            fetches: self.fetches.as_ref(),
            replies: &replies,
            upload: None,
            awaits_memory: false.into(),
        };
        let mut out = BytesMut::new();
        let served = self.session.serve(&mut cx, input, requests_max, &mut out);
        if let Some(mut long) = replies.take_borrowed(&mut out) {
            while long.unsent_bytes() > 0 {
                let before = out.len();
                long.copy_part(&self.node.store, usize::MAX, &mut out);
                long.note_sent(out.len() - before);
            }
        }
        (served, out.to_vec())
    }

    /// Sends `input` to the session at once. Returns the replies and the connection's next action.
    pub(super) fn send(&mut self, mut input: &[u8]) -> (Vec<u8>, Next) {
        let mut received = Vec::new();
        if self.spills {
            self.node.store.spill(self.node.store.seconds(self.node.now()));
        }
        loop {
            let (served, replies) = self.serve(input, usize::MAX);
            self.fetch(served.next);
            received.extend_from_slice(&replies);
            input = &input[served.consumed..];
            if let Next::ReplyStream(order) = served.next {
                received.extend_from_slice(&self.feed(order));
                if input.is_empty() {
                    return (received, Next::Read { additional: 1 });
                }
                continue;
            }
            if !matches!(served.next, Next::Again | Next::Fetch) {
                if matches!(served.next, Next::Read { .. }) {
                    assert_eq!(input.escape_ascii().to_string(), "", "left over");
                }
                return (received, served.next);
            }
        }
    }

    /// Performs the flash reads that the last request is waiting for.
    fn fetch(&mut self, next: Next) {
        let (Some(fetches), Some(flash)) = (&mut self.fetches, &self.node.flash) else {
            return;
        };
        fetches.forget();
        let mut task = std::task::Context::from_waker(Waker::noop());
        while next == Next::Fetch && fetches.poll(flash, &mut task).is_pending() {
            std::thread::yield_now();
        }
    }

    /// Collects a streaming reply until it ends or waits for events.
    fn feed(&mut self, order: StreamRequest) -> Vec<u8> {
        let mut out = BytesMut::new();
        let feed = self.session.begin_stream(order, &self.node, &mut out);
        if let Some(mut feed) = feed {
            while matches!(
                feed.go_on(&self.node, &mut out, Waker::noop()),
                StreamProgress::More | StreamProgress::Soon
            ) {}
        }
        out.to_vec()
    }

    /// Runs a scripted conversation and checks the replies. A line `> bytes` is sent and a line `< bytes` is
    /// expected, each with CR LF added. A line `~ n` advances the clock by `n` seconds.
    ///
    /// Replies are collected from one `>` line to the next. `{cas:x}` in an expected line captures the number
    /// at that position as `x`, and a later `{x}` stands for that number.
    pub(super) fn play(&mut self, conversation: &str) {
        let mut names: Vec<(String, String)> = Vec::new();
        let mut expected: Vec<String> = Vec::new();
        let mut reply: Option<(String, String)> = None;
        let lines = conversation
            .lines()
            .map(str::trim_start)
            .filter(|line| !line.is_empty());
        for line in lines.chain(["~ 0"]) {
            let (mark, rest) = line.split_at(1);
            let rest = rest.strip_prefix(' ').unwrap_or(rest);
            if mark == "<" {
                expected.push(rest.to_owned());
                continue;
            }
            // A request that got no reply and expects none needs no check before the next request.
            if mark == ">" && expected.is_empty() && reply.as_ref().is_some_and(|(_, found)| found.is_empty())
            {
                reply = None;
            }
            if let Some((sent, found)) = reply.take() {
                compare(&sent, &found, &expected, &mut names);
                expected.clear();
            }
            match mark {
                ">" => {
                    let sent = fill(rest, &names);
                    let bytes = [unescape(&sent), b"\r\n".to_vec()].concat();
                    let (found, _next) = self.send(&bytes);
                    reply = Some((sent, String::from_utf8(found).unwrap()));
                }
                "~" => self.node.advance_clock(rest.parse().unwrap()),
                other => panic!("no such mark: {other}"),
            }
        }
    }
}

fn compare(sent: &str, found: &str, expected: &[String], names: &mut Vec<(String, String)>) {
    let told_lines: Vec<&str> = found.split_terminator("\r\n").collect();
    let mut filled = Vec::new();
    for (index, line) in expected.iter().enumerate() {
        let mut line = fill(line, names);
        while let Some(start) = line.find("{cas:") {
            let end = start + line[start..].find('}').unwrap();
            let name = line[start + 5..end].to_owned();
            let actual = told_lines.get(index).copied().unwrap_or_default();
            let number: String = actual
                .get(start..)
                .unwrap_or_default()
                .chars()
                .take_while(char::is_ascii_digit)
                .collect();
            line.replace_range(start..=end, &number);
            names.push((name, number));
        }
        filled.push(line);
    }
    assert_eq!(told_lines, filled, "after `{sent}`");
}

fn fill(line: &str, names: &[(String, String)]) -> String {
    names.iter().rev().fold(line.to_owned(), |line, (name, number)| {
        line.replace(&format!("{{{name}}}"), number)
    })
}

/// Converts the escapes `\r`, `\n`, `\0` and `\xHH` to bytes.
fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        (rest, _) = match (first, tail) {
            (b'\\', [b'r', tail @ ..]) => (tail, bytes.push(b'\r')),
            (b'\\', [b'n', tail @ ..]) => (tail, bytes.push(b'\n')),
            (b'\\', [b'0', tail @ ..]) => (tail, bytes.push(0)),
            (b'\\', [b'x', high, low, tail @ ..]) => {
                let hex = [*high, *low];
                let byte = u8::from_str_radix(std::str::from_utf8(&hex).unwrap(), 16).unwrap();
                (tail, bytes.push(byte))
            }
            (byte, tail) => (tail, bytes.push(*byte)),
        };
    }
    bytes
}

/// Plays a conversation without a flash tier, which does not track last access times or the fetched bit
/// exactly.
pub(super) fn check_in_memory(conversation: &str) {
    Talk::new().play(conversation);
}

/// Runs a scripted conversation against a new node, and again against a node that keeps its items on flash.
pub(super) fn check(conversation: &str) {
    Talk::new().play(conversation);
    let directory = tempfile::tempdir().unwrap();
    Talk::on_flash(directory.path()).play(conversation);
}
