//! Mock servers for route tree tests. They record requests and return scripted replies. Requests run through
//! the same [`walk`](crate::route::engine::walk) as in a worker, without sockets. [`stories`] tests trees of several
//! handles.

pub(crate) mod nodes;
mod stage;
mod stories;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use servers::server::{Address, Server};

use super::Config;
use crate::counters::{Registry, ServerCounters};
use crate::net::ready::{Readiness, SocketWaker, Token};
use crate::route::config::defaults::Defaults;
use crate::route::config::live_state::LiveState;
use crate::route::engine::task::WorkerContext;
use crate::route::engine::walk::{RequestTable, begin};
use crate::route::engine::{Builder, Explanation, Handle};
use crate::upstream::ServerConnection;
use crate::upstream::connection::UpstreamConfig;
use crate::wire::arena::Arena;
use crate::wire::ids::{ReplyTo, ServerId};
use crate::wire::request::{OwnedRequest, RequestRef};
use stage::{Script, TestCall};

/// A route tree over mock servers.
pub(crate) struct Recording {
    root: Handle,
    calls: RefCell<RequestTable>,
    worker: Rc<WorkerContext>,
    /// The address hash of the client that sends the next test request.
    from: Cell<u64>,
    destinations: Vec<(ServerId, Arc<Server>)>,
    ledger: Arc<invalidation::Ledger>,
}

impl Recording {
    pub(crate) fn of(config: &str) -> Self {
        Self::with(config, &Defaults::default())
    }

    /// Builds a test route tree from `config`, with custom command line defaults.
    pub(crate) fn with(config: &str, defaults: &Defaults) -> Self {
        Self::build(config, defaults, &LiveState::default())
    }

    /// Builds a test route tree from `config`, in a router that has the state `live`.
    pub(crate) fn in_state(config: &str, live: &LiveState) -> Self {
        Self::build(config, &Defaults::default(), live)
    }

    fn build(config: &str, defaults: &Defaults, live: &LiveState) -> Self {
        let source = config_file::parse(config).expect("JSON");
        let config = Config::check(source, defaults, live, 1).expect("a good configuration");
        let ready = Arc::new(Readiness::default());
        let mut servers = Arena::new();
        let mut destinations: Vec<(ServerId, Arc<Server>)> = Vec::new();
        let limits = UpstreamConfig {
            reconnects: false,
            timeouts_until_tko: 3,
            has_default_tko: false,
            first_probe_after: std::time::Duration::ZERO,
            max_inflight: 10,
            window_max_bytes: 1 << 20,
            threads: 1,
            waiting_max_bytes: 1 << 20,
            tls: servers::tls::Tls::default(),
        };
        let ledger = invalidation::Ledger::for_tests();
        let mut connect = |destination: &Arc<Server>, lane: usize| {
            if let Some((id, _)) = destinations.iter().find(|(_, known)| known == destination) {
                return *id;
            }
            let id = servers.insert_with(|id: ServerId| {
                let waker = SocketWaker::new(Token::Server(id.index()), &ready);
                ServerConnection::new(
                    Arc::clone(destination),
                    lane,
                    Arc::new(ServerCounters::default()),
                    &ledger,
                    waker,
                    &limits,
                )
            });
            destinations.push((id, Arc::clone(destination)));
            id
        };
        let calls = RequestTable::new(WorkerContext::new(
            &Registry::default(),
            Arc::default(),
            Arc::default(),
            1000,
        ));
        let worker = Rc::clone(&calls.worker);
        let mut builder = Builder {
            connect: &mut connect,
            invalidations: Arc::clone(&ledger),
            worker: Rc::clone(&worker),
            named: ahash::AHashMap::new(),
        };
        let root = builder.once(&config.root);
        drop(builder);
        Self {
            root,
            calls: RefCell::new(calls),
            worker,
            from: Cell::new(0),
            destinations,
            ledger,
        }
    }

    /// Makes every key unreadable at every server, as the end of the router's read lease does.
    pub(crate) fn stop_reads(&self) {
        for (_, server) in &self.destinations {
            self.ledger.miss(server, b"");
        }
    }

    pub(crate) fn add_pending_delete(&self, server: &str, key: &str) {
        let found = self.destinations.iter().find(|(_, known)| known.name == server);
        self.ledger
            .miss(&found.expect("a server of the tree").1, key.as_bytes());
    }

    fn account(&self, id: ServerId) -> Arc<invalidation::ServerBacklog> {
        let found = self.destinations.iter().find(|(known, _)| *known == id);
        self.ledger.replica(&found.expect("a server of the tree").1)
    }

    fn name(&self, id: ServerId) -> &str {
        let found = self.destinations.iter().find(|(known, _)| *known == id);
        found.map_or("?", |(_, destination)| &destination.name)
    }

    fn name_at(&self, address: &Address) -> &str {
        let mut found = self.destinations.iter().map(|(_, destination)| destination);
        found
            .find(|destination| destination.address == *address)
            .map_or("?", |destination| &destination.name)
    }

    fn request(&self, line: &str) -> Rc<OwnedRequest> {
        Rc::new(OwnedRequest {
            from: self.from.get(),
            ..OwnedRequest::spelled(line)
        })
    }

    /// Describes where a request goes before any reply arrives: a server name, `task`, or an immediate reply.
    /// A server name ends in `?` if a handle waits for the reply, and in `+` if there are background
    /// requests.
    pub(crate) fn goes(&self, line: &str) -> String {
        let mut stage = TestCall::new(self, Script::Replies(&[]));
        let request = self.request(line);
        begin(
            &mut stage,
            &self.root,
            &RequestRef::from(&request),
            ReplyTo::Probe,
            false,
        );
        stage.first()
    }

    /// Runs a request and returns a transcript of all server requests and the client's reply, in order.
    /// `says` lists each server's replies, of which the last repeats. `timeout` means no reply, and `~`
    /// stands for a line end.
    pub(crate) fn play(&self, line: &str, says: &[(&str, &[&str])]) -> String {
        self.play_all(&[line], says)
    }

    /// Runs two requests concurrently, and returns a transcript of all server requests and client replies.
    pub(crate) fn play_both(&self, one: &str, other: &str, says: &[(&str, &[&str])]) -> String {
        self.play_all(&[one, other], says)
    }

    /// Runs several requests concurrently, started in the given order, and returns a transcript of all server
    /// requests and client replies.
    pub(crate) fn play_all(&self, lines: &[&str], says: &[(&str, &[&str])]) -> String {
        self.play_with(lines, Script::Replies(says))
    }

    fn play_with(&self, lines: &[&str], script: Script<'_>) -> String {
        let mut stage = TestCall::new(self, script);
        for line in lines {
            let request = self.request(line);
            // Pass a borrowed request, like one from a client's read buffer that is about to be reused.
            let begun = request.read(|single| {
                let request = RequestRef::new(&single, &request.key, request.from);
                begin(&mut stage, &self.root, &request, ReplyTo::Probe, false);
            });
            begun.expect("a request for one key");
        }
        for _ in 0..20_000 {
            if !stage.iterate() {
                break;
            }
        }
        let story = stage.story.join("\n");
        assert!(story.contains("=> "), "no answer to {lines:?}: {story:.2000}");
        story
    }

    /// Returns the explanation of a request as indented text.
    pub(crate) fn plan(&self, line: &str) -> String {
        let request = self.request(line);
        Explanation::of(&self.root, &RequestRef::from(&request))
            .text()
            .to_owned()
    }

    /// Counts a request for `key` in the hot key tracker, as the worker does.
    pub(crate) fn seen(&self, key: &[u8]) {
        self.worker.hot_keys.seen(key);
    }

    /// Sets the client address hash for the following requests.
    pub(crate) fn from(&self, client: u64) {
        self.from.set(client);
    }
}

/// Test pools: `A` and `B` with one server each, `AB` with both, and `R` with three.
pub(crate) const POOLS: &str = r#""pools": {"A": {"servers": ["a=h:1"]}, "B": {"servers": ["b=h:2"]},
                                     "AB": {"servers": ["a=h:1", "b=h:2"], "hash": "rendezvous"},
                                     "R": {"servers": ["x=h:3", "y=h:4", "z=h:5"]}}"#;

/// Builds a test route tree from `route` and the pools in [`POOLS`].
pub(crate) fn tree(route: &str) -> Recording {
    Recording::of(&format!("{{{POOLS}, \"route\": {route}}}"))
}
