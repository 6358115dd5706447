//! Tests that each simulated fault has its intended effect, and that the same seed gives the same run.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Direction, Link, Listener, Machine, Setup, Stream, connect, run};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a simulated server and connects to it. Returns its machine, the connection, and the bytes that it
/// has read.
async fn connected() -> (Machine, Stream, Rc<RefCell<Vec<u8>>>) {
    let server = Machine::new("server");
    let read = Rc::new(RefCell::new(Vec::new()));
    let own = Rc::clone(&read);
    server.start(async move {
        let mut stream = Listener::bind(1).accept().await;
        while let Ok(byte) = stream.read_u8().await {
            own.borrow_mut().push(byte);
        }
    });
    sleep(SECOND).await;
    (server, connect((server.address(), 1).into()).await.unwrap(), read)
}

#[test]
fn an_abort_stops_held_bytes_but_not_stuck_ones() {
    run(Setup::default(), async {
        let here = Machine::current();
        for (is_stuck, arrives) in [(false, ""), (true, "late")] {
            let (server, mut stream, read) = connected().await;
            match is_stuck {
                true => here.connections_to(server)[0].stick(Direction::ToServer, 5 * SECOND),
                false => here.set_link(server, Link::Holds),
            }
            stream.write_all(b"late").await.unwrap();
            stream.abort();
            sleep(4 * SECOND).await;
            assert_eq!(*read.borrow(), b"");
            here.set_link(server, Link::Open);
            sleep(2 * SECOND).await;
            assert_eq!(*read.borrow(), arrives.as_bytes());
        }
    });
}

#[test]
fn a_paused_process_reads_later_what_arrived_before_a_cut() {
    run(Setup::default(), async {
        let (server, mut stream, read) = connected().await;
        server.pause();
        Machine::current().connections_to(server)[0].cut_after(Direction::ToServer, Some(3));
        stream.write_all(b"abcdef").await.unwrap();
        assert_eq!(
            stream.read_u8().await.unwrap_err().kind(),
            ErrorKind::ConnectionReset
        );
        sleep(SECOND).await;
        assert_eq!(*read.borrow(), b"");
        server.resume();
        sleep(SECOND).await;
        assert_eq!(*read.borrow(), b"abc");
    });
}

#[test]
fn peers_notice_a_kill_at_once_and_a_power_failure_after_the_restart() {
    run(Setup::default(), async {
        let (server, mut stream, _) = connected().await;
        server.kill();
        assert!(timeout(SECOND, stream.read_u8()).await.unwrap().is_err());
        let (server, mut stream, _) = connected().await;
        server.cut_power();
        assert!(timeout(SECOND, stream.read_u8()).await.is_err());
        server.start(async {});
        assert!(timeout(SECOND, stream.read_u8()).await.unwrap().is_err());
    });
}

#[test]
fn tasks_that_wake_together_run_in_the_order_of_their_start() {
    run(Setup::default(), async {
        let sender = watch::Sender::new(());
        let order = Rc::new(RefCell::new(Vec::new()));
        for number in 0..20 {
            let mut receiver = sender.subscribe();
            let order = Rc::clone(&order);
            crate::spawn(async move {
                receiver.changed().await.unwrap();
                order.borrow_mut().push(number);
            });
        }
        sleep(SECOND).await;
        sender.send_replace(());
        sleep(SECOND).await;
        assert_eq!(*order.borrow(), Vec::from_iter(0..20));
    });
}

#[test]
fn a_link_that_holds_large_writes_passes_small_ones_until_they_follow_a_large_one() {
    run(Setup::default(), async {
        let (server, mut stream, read) = connected().await;
        Machine::current().set_link(server, Link::HoldsOver(4));
        for bytes in ["tiny", "much too large", "tiny"] {
            stream.write_all(bytes.as_bytes()).await.unwrap();
        }
        connect((server.address(), 1).into()).await.unwrap();
        sleep(SECOND).await;
        assert_eq!(*read.borrow(), b"tiny");
        Machine::current().set_link(server, Link::Open);
        sleep(SECOND).await;
        assert_eq!(*read.borrow(), b"tinymuch too largetiny");
    });
}
