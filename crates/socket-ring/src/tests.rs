//! Tests with real sockets. They are skipped where io_uring is forbidden.

use std::io::{ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use crate::{Ring, TRANSFERS_MAX};

fn ring() -> Option<Ring> {
    Ring::new()
        .inspect_err(|error| eprintln!("skipped: {error}"))
        .ok()
}

#[test]
#[ignore = "needs io_uring, which containers forbid"]
fn each_socket_gets_its_own_result_and_none_waits() {
    let Some(mut ring) = ring() else { return };
    let [(talks, mut talker), (silent, _other), (ended, gone)] =
        [(); 3].map(|()| UnixStream::pair().unwrap());
    talker.write_all(b"hello").unwrap();
    drop(gone);
    let [mut first, mut second, mut third] = [[0; 4]; 3];
    let results = ring.receive(&mut [
        (silent.as_fd(), &mut first),
        (talks.as_fd(), &mut second),
        (ended.as_fd(), &mut third),
    ]);
    let results = [0, 1, 2].map(|index| results.of(index).map_err(|error| error.kind()));
    assert_eq!(results, [Err(ErrorKind::WouldBlock), Ok(4), Ok(0)]);
    assert_eq!(&second, b"hell");

    let long = vec![7; 16 << 20];
    let results = ring.send(&[
        (silent.as_fd(), &long),
        (ended.as_fd(), b"x"),
        (talks.as_fd(), b"hi"),
    ]);
    assert!((1..long.len()).contains(&results.of(0).unwrap()));
    assert_eq!(results.of(1).unwrap_err().kind(), ErrorKind::BrokenPipe);
    assert_eq!((results.of(2).unwrap(), talker.read(&mut first).unwrap()), (2, 2));
    let full = ring.send(&[(silent.as_fd(), &long)]);
    assert_eq!(full.of(0).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
#[ignore = "needs io_uring, which containers forbid"]
fn transfers_beyond_the_limit_are_not_tried() {
    let Some(mut ring) = ring() else { return };
    let (socket, mut peer) = UnixStream::pair().unwrap();
    let results = ring.send(&[(socket.as_fd(), &b"x"[..]); TRANSFERS_MAX + 1]);
    assert_eq!(
        results.of(TRANSFERS_MAX).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    assert_eq!(peer.read(&mut [0; 100]).unwrap(), TRANSFERS_MAX);
}
