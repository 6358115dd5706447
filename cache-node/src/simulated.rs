//! A node without threads, sockets or files, for a simulation. It has the real sessions and the real store.

use std::io::Write as _;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use protocol::UnixSeconds;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::clients::ReplyLimit;
use crate::clock::Clock;
use crate::config::Config;
use crate::directories::Identity;
use crate::execute::Context;
use crate::node::{Node, Secrets};
use crate::router_counters::RouterCounters;
use crate::session::stream::StreamProgress;
use crate::session::{Next, Session};
use crate::store::{ScanCursor, Store, StoreConfig};
use crate::ttl::Jitter;

const MEMORY_BYTES: u64 = 2 << 20;
const ITEM_BYTES_MAX: u64 = 64 << 10;

/// A simulated cache node, from its start to its stop or crash.
pub struct Process {
    node: Node,
    clock: Clock,
    rng: SmallRng,
}

/// The items that a simulated node saved at a clean shutdown, in place of a `--persist` directory.
#[derive(Debug, Clone)]
pub struct Saved {
    identity: Identity,
    /// The saved items, encoded as storage commands that are replayed at the next start.
    items: Vec<u8>,
}

/// A running node as a snapshot of its virtual machine has it.
#[derive(Debug, Clone)]
pub struct Snapshot {
    saved: Saved,
    identity: Identity,
    started: UnixSeconds,
    run: u64,
    counters: RouterCounters,
}

/// The protocol state of one connection.
#[derive(Default)]
pub struct Connection(Session);

/// The result of [`Process::serve`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Served {
    /// The connection stays open, and its input may hold another request.
    More,
    NeedsInput,
    /// The node closes the connection after the replies.
    Closed,
}

impl Process {
    /// Starts a node, with the items of `saved` if there are any.
    pub fn start(seed: u64, now: UnixSeconds, saved: Option<&Saved>) -> Self {
        let config = Config {
            ttl_jitter: Jitter::NONE,
            memory_limit_bytes: MEMORY_BYTES,
            item_size_max_bytes: ITEM_BYTES_MAX,
            threads: 1,
            ..Config::embedded()
        };
        let clock = Clock::manual(now);
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut node = Node::new(config, Secrets::default(), clock.clone()).expect("it opens no files");
        let store = StoreConfig {
            memory_limit_bytes: MEMORY_BYTES,
            item_size_max_bytes: ITEM_BYTES_MAX,
            threads: 1,
            ..StoreConfig::default()
        };
        node.store = Store::with_seeds(&store, now, rng.random());
        node.identity.id = rng.random_range(1..=u64::MAX);
        let mut process = Self { node, clock, rng };
        if let Some(saved) = saved {
            let mut connection = Connection::default();
            let mut items = BytesMut::from(&saved.items[..]);
            while process.serve(&mut connection, now, &mut items, &mut BytesMut::new()) == Served::More {}
            process.node.identity = Identity {
                generation: saved.identity.generation + 1,
                is_restored: process.node.items() > 0,
                ..saved.identity
            };
        }
        process
    }

    /// Takes a snapshot, and keeps running.
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            saved: self.save(),
            identity: self.node.identity,
            started: self.node.started,
            run: self.node.routers.own_run(|| 0),
            counters: self.node.router_counters.clone(),
        }
    }

    /// Returns the process of a snapshot, without its connections. Nothing in its `stats` shows a restart.
    pub fn revert(seed: u64, now: UnixSeconds, snapshot: Snapshot) -> Self {
        let mut process = Self::start(seed, now, Some(&snapshot.saved));
        process.node.identity = snapshot.identity;
        process.node.started = snapshot.started;
        process.node.routers.own_run(|| snapshot.run);
        process.node.router_counters = snapshot.counters;
        process
    }

    /// Moves the clock to this Unix time. [`Self::serve`] moves it only by whole seconds.
    pub fn advance_to(&mut self, time: Duration) {
        self.clock.advance_to(time);
    }

    /// Takes no more staged writes, as at the start of an orderly stop. Returns whether any stage is left.
    pub fn decline_stages(&self) -> bool {
        self.node.declines_stages.store(true, Ordering::Relaxed);
        !self.node.staged_keys(Duration::ZERO).is_empty()
    }

    /// Saves the items, as an orderly stop does. The process must serve nothing afterwards.
    pub fn save(&self) -> Saved {
        let store = &self.node.store;
        let mut items = Vec::new();
        let mut cursor = Some(ScanCursor::default());
        let staged = self.node.staged_keys(Duration::ZERO);
        while let Some(at) = cursor {
            cursor = store.scan(at, store.seconds(self.node.now()), &mut |key, item| {
                if staged.iter().any(|staged| staged == key) {
                    return;
                }
                let key = String::from_utf8_lossy(key);
                let expires = item.expires.map_or(0, |at| store.unix_seconds(at).0);
                let length = item.value.len();
                let flags = item.flags;
                let cas = item.cas();
                let _ = write!(items, "ms {key} {length} F{flags} T{expires} E{cas}\r\n");
                item.value.for_each_chunk(|chunk| items.extend_from_slice(chunk));
                items.extend_from_slice(b"\r\n");
                if item.stale {
                    let _ = write!(items, "md {key} I E{cas}\r\n");
                }
            });
        }
        let identity = Identity {
            generation: self.node.identity.generation + 1,
            savers: self.node.identity.savers.after(self.node.routers.own_run(|| 0)),
            ..self.node.identity
        };
        Saved { identity, items }
    }

    /// Executes at most one request, removes it from `input`, and appends the reply to `out`.
    pub fn serve(
        &mut self,
        connection: &mut Connection,
        now: UnixSeconds,
        input: &mut BytesMut,
        out: &mut BytesMut,
    ) -> Served {
        let node = &self.node;
        self.clock.advance_to(Duration::from_secs(now.0));
        node.refresh_clock();
        // A real node removes forgotten items in the background.
        node.forget_some();
        let replies = ReplyLimit::default();
        let mut cx = Context {
            node,
            counters: &node.workers[0].counters,
            now,
            at: node.store.seconds(now),
            client: 0,
            rng: &mut self.rng,
            fetches: None,
            replies: &replies,
            upload: None,
            awaits_memory: false.into(),
        };
        let served = connection.0.serve(&mut cx, input, 1, out);
        if let Some(long) = replies.take_borrowed(out) {
            long.copy_part(&node.store, usize::MAX, out);
        }
        bytes::Buf::advance(input, served.consumed);
        match served.next {
            Next::Read { .. } => Served::NeedsInput,
            Next::Again | Next::Fetch | Next::AwaitMemory => Served::More,
            Next::Close | Next::HangUp | Next::Shutdown => Served::Closed,
            Next::ReplyStream(order) => {
                if let Some(mut stream) = connection.0.begin_stream(order, node, out) {
                    while let StreamProgress::More | StreamProgress::Soon =
                        stream.go_on(node, out, Waker::noop())
                    {}
                }
                Served::More
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, Connection, Process, Served, UnixSeconds};

    #[test]
    fn values_of_all_sizes_come_back_whole() {
        let now = UnixSeconds(1_800_000_000);
        let mut process = Process::start(1, now, None);
        let mut connection = Connection::default();
        for len in [10, 20_000, 33_000, 60_000] {
            let value = "v".repeat(len);
            let mut input = BytesMut::from(format!("set k 0 0 {len}\r\n{value}\r\nget k\r\n").as_str());
            let mut out = BytesMut::new();
            while process.serve(&mut connection, now, &mut input, &mut out) == Served::More {}
            let expected = format!("STORED\r\nVALUE k 0 {len}\r\n{value}\r\nEND\r\n");
            assert!(out == expected, "{} bytes for a value of {len}", out.len());
        }
    }
}
