//! One connection to a server stalls, for example in a proxy or a server thread, and resumes later. A write
//! that was delayed on it must not bring back a value that has been overwritten since.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use tempfile::TempDir;
use tests::{
    client::Client,
    clock::{now, pause},
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// This time is longer than a pending delete normally takes to reach a responsive server.
const READABLE_WITHIN: Duration = Duration::from_secs(3);

/// A proxy that stalls a connection as soon as a request contains `old`, until the test releases it.
struct Sidecar {
    addr: SocketAddr,
    gate: Arc<(Mutex<bool>, Condvar)>,
}

impl Sidecar {
    fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let addr = listener.local_addr().expect("it has one");
        let gate = Arc::new((Mutex::new(false), Condvar::new()));
        let held = Arc::clone(&gate);
        thread::spawn(move || {
            for client in listener.incoming() {
                let (Ok(client), Ok(server)) = (client, TcpStream::connect(server)) else {
                    return;
                };
                let pairs = [(&client, &server), (&server, &client)];
                let pairs = pairs.map(|(from, to)| (from.try_clone(), to.try_clone()));
                for (is_down, (from, to)) in pairs.into_iter().enumerate() {
                    let (from, to) = (from.expect("a socket"), to.expect("a socket"));
                    let gate = (is_down == 0).then(|| Arc::clone(&held));
                    thread::spawn(move || pump(from, to, gate.as_deref()));
                }
            }
        });
        Self { addr, gate }
    }

    fn let_go(&self) {
        *self.gate.0.lock().expect("no panic") = true;
        self.gate.1.notify_all();
    }
}

fn pump(mut from: TcpStream, mut to: TcpStream, gate: Option<&(Mutex<bool>, Condvar)>) {
    let mut buffer = vec![0; 65536];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..length];
        if let Some((is_open, opened)) = gate
            && bytes.windows(3).any(|part| part == b"old")
        {
            let is_open = is_open.lock().expect("no panic");
            drop(opened.wait_while(is_open, |is_open| !*is_open));
        }
        if to.write_all(bytes).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Write);
}

/// Runs the stalled write scenario. `pool` is `--sharded` or `--replicated`.
fn check(pool: &str, program: Program) {
    if let (true, Err(reason)) = (program.is_stock(), program.locate()) {
        return crate::skipped("a connection that stands still", &reason);
    }
    let node = Process::start(program, &["-m", "64"]);
    let sidecar = Sidecar::start(node.addr());
    let directory = TempDir::new().expect("a scratch folder");
    let server = format!("n0={}", sidecar.addr);
    let state = directory.path().display().to_string();
    let args = [
        pool,
        &server,
        "-t",
        "2",
        "--state",
        &state,
        "--replica-read-lease",
        "0ms",
        "--server-timeout",
        "300ms",
    ];
    let router = Process::start(Program::Router, &args);
    let mut clients: Vec<Client> = (0..12).map(|_| Client::connect(router.addr())).collect();
    let reply = clients[0].try_set("k", 0, b"old").expect("a reply");
    assert!(reply.starts_with("SERVER_ERROR"), "{reply}");
    // Cause more timeouts, so that the router closes the connection and opens a new one.
    for other in 0..4 {
        let _ = clients[0].try_get(&format!("other{other}"));
    }
    let mut turn = 0;
    eventually(TIMEOUT, "it is stored over another connection", || {
        turn += 1;
        match clients[turn % 12].try_set("k", 0, b"new") {
            Ok(reply) if reply == "STORED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // Give the key time to become readable. If the router allows that too early, the delayed write of the old
    // value will be exposed.
    let began = now();
    while began.elapsed() < READABLE_WITHIN && clients[0].get("k").is_none() {
        pause(Duration::from_millis(10));
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let over = Arc::clone(&is_over);
    let addr = router.addr();
    let reader = thread::spawn(move || {
        let mut client = Client::connect(addr);
        while !over.load(Ordering::SeqCst) {
            assert_ne!(client.get("k").as_deref(), Some(b"old".as_slice()));
        }
    });
    sidecar.let_go();
    eventually(TIMEOUT, "the delete of what was late is replayed", || {
        let metrics = scrape::metrics(router.admin());
        // The key is in doubt until the server has closed the connection. Only then does its delete become pending.
        let names = ["router_invalidations_in_doubt", "router_invalidations_pending"];
        match names.map(|name| scrape::sum(&metrics, name, &[])) {
            [0.0, 0.0] => Ok(()),
            left => Err(format!("in doubt and pending: {left:?}")),
        }
    });
    for client in &mut clients {
        assert_ne!(client.get("k").as_deref(), Some(b"old".as_slice()));
    }
    is_over.store(true, Ordering::SeqCst);
    reader.join().expect("nothing old was read");
    assert_ne!(
        Client::connect(node.addr()).get("k").as_deref(),
        Some(b"old".as_slice())
    );
}

#[test]
#[ignore = "needs memcached"]
fn a_write_that_arrives_late_over_a_closed_connection_is_never_read() {
    for program in [Program::CacheNode, Program::Memcached] {
        for pool in ["--sharded", "--replicated"] {
            check(pool, program);
        }
    }
}
