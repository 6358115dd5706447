//! What a panic in the router costs: a route handle here panics for certain keys, in a router with real clients and a real server.

use std::borrow::Cow;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use servers::clock;

use super::running::{Running, Signals};
use crate::args::Options;
use crate::route::engine::step::{Route, RouteContext, Step, Tried};
use crate::route::engine::task::TaskContext;
use crate::route::engine::{Answer, Blueprint, Explanation, Handle};
use crate::route::tree::Config;
use crate::wire::request::{OwnedRequest, RequestRef};
use crate::worker::{Control, config_barrier};

/// Panics as soon as it sees the key.
const AT_ONCE: &str = "bug-at-once";
/// Panics when the server has answered.
const WITH_THE_REPLY: &str = "bug-with-the-reply";
/// Panics as a task, when the server has answered.
const IN_A_TASK: &str = "bug-in-a-task";
/// Panics in what is carried out beside the request.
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

/// A router of one worker before one embedded node, with the faulty handle at the root of its route tree.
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
        let router = Self(super::start(options, Signals::Ignore).expect("it starts"));
        router.configure(|good| Blueprint::new(move |builder| Rc::new(Faulty(builder.once(&good)))));
        router
    }

    /// Has the worker go by another root.
    fn configure(&self, root: impl FnOnce(Blueprint) -> Blueprint) {
        let node = self.0.nodes[0].addr();
        let source = serde_json::json!({"pools": {"p": {"servers": [format!("node1={node}")]}}, "route": "PoolRoute|p"});
        let config = Config::check(source, &crate::route::config::defaults::Defaults::default(), 1);
        let mut config = config.expect("a good configuration");
        config.root = root(config.root);
        let (tell, told) = mpsc::channel();
        let seat = config_barrier::slots(1).pop().expect("a seat");
        self.0.stop.workers[0].send(Control::Configure(Arc::new(config), seat, tell));
        assert_eq!(told.recv(), Ok(true));
    }

    fn client(&self) -> Client {
        Client::connect(self.0.addr)
    }

    /// Connections that the node has taken so far, without the one that asks.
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

    /// Whether requests are left that began by an earlier configuration.
    fn has_left(&self) -> bool {
        let (tell, told) = mpsc::channel();
        self.0.stop.workers[0].send(Control::AreLeft(tell));
        told.recv().expect("the worker runs")
    }
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).expect("it listens");
        let patience = Some(Duration::from_secs(20));
        stream.set_read_timeout(patience).expect("a socket");
        Self(BufReader::new(stream))
    }

    fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.get_mut().write_all(bytes.as_ref()).expect("it reads");
    }

    /// The next line; `None` if it closed.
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
fn a_bug_costs_the_connection_of_the_client_whose_request_it_met_and_nobody_else_anything() {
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
            // Others are served in the same turns.
            bystander.send("get k\r\n".repeat(20));
            let mut unlucky = router.client();
            unlucky.send(&request);
            if request[0] == 0x80 {
                let mut one = [0];
                // A reply or a close: only silence is wrong.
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

    // Nothing waits for ever in the tree that had the bug.
    router.configure(|good| good);
    let began = clock::now();
    while !router.has_left() {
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
    // Nothing a client or an operator does ends a worker; so its thread is played.
    router.0.vital.run(|| panic!("a bug, on purpose"));
    assert!(router.0.wait().is_err());
}
