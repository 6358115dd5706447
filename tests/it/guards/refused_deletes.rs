//! A running server that keeps refusing a pending delete is a problem, and the operator reads its answer.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use tests::{
    eventually,
    process::{Process, Program},
    scrape,
};

use super::{Router, available, hits, keys, store};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Forwards to `server`. While `refuses` is set, it misspells the commands that begin with `start`. A refused `set`
/// closes the connection instead, which leaves a pending delete.
fn relay(server: SocketAddr, start: &'static str, refuses: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let addr = listener.local_addr().expect("a bound address");
    thread::spawn(move || -> io::Result<()> {
        loop {
            let mut client = listener.accept()?.0;
            let mut server = TcpStream::connect(server)?;
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let requests = client.try_clone()?;
            let mut replies = server.try_clone()?;
            let refuses = Arc::clone(&refuses);
            thread::spawn(move || {
                (
                    io::copy(&mut replies, &mut client),
                    client.shutdown(Shutdown::Both),
                )
            });
            thread::spawn(move || {
                for line in BufReader::new(requests).lines().map_while(Result::ok) {
                    let is_refused = |start| refuses.load(Relaxed) && line.starts_with(start);
                    let typo = if is_refused(start) { "x" } else { "" };
                    if is_refused("set shop:")
                        || server.write_all(format!("{typo}{line}\r\n").as_bytes()).is_err()
                    {
                        break;
                    }
                }
                server.shutdown(Shutdown::Write)
            });
        }
    });
    addr
}

fn check(refused: &'static str, leave_pending_delete: impl Fn(&Router)) {
    if !available(Program::Memcached) {
        return;
    }
    let server = Process::start(Program::Memcached, &["-t", "1"]);
    let refuses = Arc::new(AtomicBool::new(false));
    let router = Router::before(relay(server.addr(), refused, Arc::clone(&refuses)), &[]);
    let old = keys("shop:", 1);
    store(&mut router.client(), &old);
    refuses.store(true, Relaxed);
    leave_pending_delete(&router);
    let on_page = || scrape::get(router.process.admin(), "/status").1.contains("ERROR");
    eventually(TIMEOUT, "status, the page and the log have the answer", || {
        let (code, said) = router.hearth("status");
        let log = router.process.stderr();
        let is_named = |text: &str| {
            text.split("keeps refusing")
                .nth(1)
                .is_some_and(|rest| rest.contains("ERROR"))
        };
        (code != 0 && is_named(&said) && is_named(&log) && on_page())
            .then_some(())
            .ok_or(said + &log)
    });
    assert_eq!(hits(&mut router.client(), &old), 0);
    refuses.store(false, Relaxed);
    eventually(TIMEOUT, "the problem ends with its cause", || {
        let (code, said) = router.hearth("status");
        (code == 0 && !on_page()).then_some(()).ok_or(said)
    });
    assert_eq!(hits(&mut router.client(), &old), 0);
    assert_eq!(router.process.stderr().matches("keeps refusing").count(), 1);
}

#[test]
#[ignore = "slow"]
fn a_refused_delete_of_a_key_is_reported() {
    check("delete shop:", |router| {
        assert!(
            router
                .client()
                .ask("set shop:0 0 0 1\r\nw")
                .starts_with("SERVER_ERROR")
        );
    });
}

#[test]
#[ignore = "slow"]
fn a_refused_delete_by_prefix_is_reported() {
    check("mg ", |router| {
        let (status, body) = scrape::post(router.process.admin(), "/keys/delete", r#"{"prefix": "shop:"}"#);
        assert_eq!(status, 200, "{body}");
    });
}
