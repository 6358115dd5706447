//! Tests that each simulated fault has its intended effect, and that the same seed gives the same run.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{Direction, Link, Listener, Machine, Setup, Stream, connect, run};
use crate::clock;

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

/// Starts a process with its own clocks that sleeps for 3 s. The cell then gets the time that has passed by each clock.
fn sleeper() -> (Machine, Rc<Cell<Option<[Duration; 3]>>>) {
    let machine = Machine::new("sleeper");
    machine.use_own_clocks();
    let slept = Rc::new(Cell::new(None));
    let own = Rc::clone(&slept);
    machine.start(async move {
        let (now, unix, micros) = (clock::now(), clock::unix(), clock::micros());
        sleep(3 * SECOND).await;
        let micros = Duration::from_micros(clock::micros() - micros);
        own.set(Some([clock::since(now), clock::unix() - unix, micros]));
    });
    (machine, slept)
}

#[test]
fn a_suspended_process_cannot_tell_its_pause_by_any_clock_or_timer() {
    run(Setup::default(), async {
        let (machine, slept) = sleeper();
        sleep(SECOND).await;
        machine.suspend();
        sleep(10 * SECOND).await;
        machine.resume();
        sleep(SECOND).await;
        assert_eq!(slept.get(), None);
        sleep(2 * SECOND).await;
        assert_eq!(slept.get(), Some([3 * SECOND; 3]));
    });
}

#[test]
fn a_revert_ends_the_later_process_and_continues_that_of_the_snapshot() {
    run(Setup::default(), async {
        let (machine, slept) = sleeper();
        sleep(SECOND).await;
        let snapshot = machine.take_snapshot();
        machine.start(async {
            let _listener = Listener::bind(1);
            std::future::pending().await
        });
        sleep(10 * SECOND).await;
        connect((machine.address(), 1).into()).await.unwrap();
        snapshot.revert();
        sleep(SECOND).await;
        connect((machine.address(), 1).into()).await.unwrap_err();
        assert_eq!(slept.get(), None);
        sleep(2 * SECOND).await;
        assert_eq!(slept.get(), Some([3 * SECOND; 3]));
    });
}
