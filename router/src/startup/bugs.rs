//! Tests the effect of a panic in the router. A route handle panics for certain keys, with real clients and a
//! real server.

use std::borrow::Cow;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use servers::clock;

use super::running::{Running, Signals};
use crate::args::Options;
use proxy::route::engine::task::TaskContext;
use proxy::route::engine::{Answer, Blueprint, Explanation, Handle, Route, RouteContext, Step, Tried};
use proxy::route::tree::Config;
use proxy::wire::request::{OwnedRequest, RequestRef};
use proxy::worker::{Control, config_barrier};

/// A key that makes the faulty route handle panic as soon as it gets the request.
const AT_ONCE: &str = "bug-at-once";
/// A key that makes the faulty route handle panic when the server has replied.
const WITH_THE_REPLY: &str = "bug-with-the-reply";
/// A key that makes the faulty route handle panic inside a task, after the server has replied.
const IN_A_TASK: &str = "bug-in-a-task";
/// A key that makes the faulty route handle panic in a background request.
const BESIDE: &str = "bug-beside";

struct Faulty(Handle);

impl Route for Faulty {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match std::str::from_utf8(cx.request.key) {
            Ok(AT_ONCE) => panic!("a bug, on purpose"),
            Ok(WITH_THE_REPLY) if cx.last.is_some() => panic!("a bug, on purpose"),
            Ok(WITH_THE_REPLY) => Step::Try(&self.0),
            Ok(IN_A_TASK) => Step::Task,
            Ok(BESIDE) => {
                let request = Rc::new(OwnedRequest::spelled(&format!("get {AT_ONCE}~")));
                let itself: Handle = Rc::new(Self(Rc::clone(&self.0)));
                cx.detach_request(&itself, request);
                Step::Forward(&self.0)
            }
            _ => Step::Forward(&self.0),
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            cx.ask(&self.0, &request).await;
            panic!("a bug, on purpose")
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// A test router with one worker and one embedded node. The root of its route tree is the handle that panics.
struct Router(Running);

impl Router {
    fn start() -> Self {
        let args = [
            "router",
            "-p",
            "0",
            "-t",
            "1",
            "--embedded",
            "1",
            "--embedded-memory",
            "16",
        ];
        let options = Options::read(args).expect("good arguments");
        let router = Self(super::start(options.for_embedding(), Signals::Ignore, None).expect("it starts"));
        router.configure(|good| {
            Blueprint::new(proxy::route::engine::Effect::to(&good), move |builder| {
                Rc::new(Faulty(builder.once(&good)))
            })
        });
        router
    }

    /// Replaces the root of the worker's route tree.
    fn configure(&self, root: impl FnOnce(Blueprint) -> Blueprint) {
        let node = self.0.nodes[0].addr();
        let source = serde_json::json!({"pools": {"p": {"servers": [format!("node1={node}")]}}, "route": "PoolRoute|p"});
        let config = Config::for_tests(source);
        let mut config = config.expect("a good configuration");
        config.root = root(config.root);
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        let seat = config_barrier::slots(1).pop().expect("a seat");
        self.0.stop.workers[0].send(Control::Configure(Arc::new(config), seat, tell));
        assert_eq!(told.blocking_recv(), Some(true));
    }

    fn client(&self) -> Client {
        Client::connect(self.0.addr.expect("a plain port"))
    }

    /// Returns how many connections the cache node has accepted, not counting the test's own `stats`
    /// connections.
    fn connections(&self, asked_before: u64) -> u64 {
        let mut node = Client::connect(self.0.nodes[0].addr());
        node.send("stats\r\n");
        loop {
            let line = node.line().expect("a reply");
            assert_ne!(line, "END");
            if let Some(count) = line.strip_prefix("STAT total_connections ") {
                return count.parse::<u64>().expect("a number") - asked_before;
            }
        }
    }

    /// Whether all requests from earlier configurations have ended.
    fn old_requests_ended(&self) -> bool {
        let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
        self.0.stop.workers[0].send(Control::OldRequestsEnded(tell));
        told.blocking_recv().expect("the worker runs")
    }
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).expect("it listens");
        let timeout = Some(Duration::from_secs(20));
        stream.set_read_timeout(timeout).expect("a socket");
        Self(BufReader::new(stream))
    }

    fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.get_mut().write_all(bytes.as_ref()).expect("it reads");
    }

    /// Reads the next reply line. Returns `None` if the router closed the connection.
    fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line) {
            Ok(0) => None,
            Ok(_) => Some(line.trim_end().to_owned()),
            Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => None,
            Err(error) => panic!("neither a reply nor a close: {error}"),
        }
    }
}

#[test]
fn a_panic_affects_only_the_client_whose_request_caused_it() {
    let router = Router::start();
    let mut bystander = router.client();
    bystander.send("set k 0 0 1\r\nv\r\n");
    assert_eq!(bystander.line().as_deref(), Some("STORED"));
    let connections = router.connections(0);

    let binary_get = |key: &str| {
        let length = u8::try_from(key.len()).expect("a short key");
        [
            &[0x80, 0, 0, length, 0, 0, 0, 0, 0, 0, 0, length],
            &[0; 12][..],
            key.as_bytes(),
        ]
        .concat()
    };
    for key in [AT_ONCE, WITH_THE_REPLY, IN_A_TASK, BESIDE] {
        let requests = [
            format!("get {key}\r\n").into_bytes(),
            format!("set {key} 0 0 1\r\nx\r\n").into_bytes(),
            format!("delete {key} noreply\r\nversion\r\n").into_bytes(),
            format!("get k {key} other\r\n").into_bytes(),
            format!("gats 100 k other {key}\r\n").into_bytes(),
            binary_get(key),
        ];
        for request in requests {
            // Another client's requests are handled in the same event loop iterations as the request that
            // panics.
            bystander.send("get k\r\n".repeat(20));
            let mut unlucky = router.client();
            unlucky.send(&request);
            if request[0] == 0x80 {
                let mut one = [0];
                // Accept a reply or a closed connection. Only a hang is a failure.
                if let Err(error) = unlucky.0.read_exact(&mut one) {
                    let closed = [
                        std::io::ErrorKind::ConnectionReset,
                        std::io::ErrorKind::UnexpectedEof,
                    ];
                    assert!(closed.contains(&error.kind()), "{error}");
                }
            } else {
                unlucky.line();
            }
            for _ in 0..20 {
                let answer = [bystander.line(), bystander.line(), bystander.line()];
                let answer = answer.map(|line| line.expect("a bystander keeps its connection"));
                assert_eq!(answer, ["VALUE k 0 1", "v", "END"], "beside {key}");
            }
        }
    }
    assert_eq!(router.connections(1), connections, "connections to the server");

    // Check that no request is stuck in the route tree that panicked.
    router.configure(|good| good);
    let began = clock::now();
    while !router.old_requests_ended() {
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "requests are left over"
        );
        bystander.send("get k\r\n");
        assert!(bystander.line().is_some() && bystander.line().is_some() && bystander.line().is_some());
    }
}

#[test]
fn a_router_whose_worker_ends_by_a_bug_ends_with_an_error() {
    let mut router = Router::start();
    // No client or operator action can kill a worker, so simulate the panic of its thread.
    router.0.vital.run(|| panic!("a bug, on purpose"));
    assert!(router.0.wait().is_err());
}
