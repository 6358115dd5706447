//! Requests that wait in a socket which a service manager holds, and whose clients have closed it by the start.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, Stdio};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, utimensat};
use tempfile::TempDir;
use tests::client::Client;
use tests::process::{Process, Program};

use super::site::TIMEOUT;

struct Router(Child);

impl Drop for Router {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn after_a_long_wait_a_closed_connection_only_reads_and_deletes_and_an_open_one_is_served() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let directory = TempDir::new().expect("a directory");
    let mut direct = Client::connect(node.addr());
    for key in ["kept", "doomed"] {
        direct.set(key, "1");
    }
    let path = directory.path().join("socket");
    let listener = UnixListener::bind(&path).expect("a socket");
    // The time of the file is that of the router's last stop.
    let long_ago = Timespec {
        tv_sec: 1,
        tv_nsec: 0,
    };
    let times = Timestamps {
        last_access: long_ago,
        last_modification: long_ago,
    };
    utimensat(CWD, &path, &times, AtFlags::empty()).expect("a time");
    let send = |requests: &str| {
        let mut stream = UnixStream::connect(&path).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.write_all(requests.as_bytes()).expect("sent");
        stream
    };
    let refused = [
        "set kept 0 0 1\r\n2\r\n",
        "add lock 0 0 1\r\n1\r\n",
        "append kept 0 0 1\r\n2\r\n",
        "incr kept 1\r\n",
        "touch kept -1\r\n",
        "gat -1 kept\r\n",
        "ms kept 1\r\n2\r\n",
        "mg lock N30\r\n",
        "flush_all\r\n",
    ];
    let silent = "set kept 0 0 1 noreply\r\n2\r\nflush_all noreply\r\n";
    let mut closed = send(&format!(
        "{}{silent}delete doomed\r\nget kept\r\n",
        refused.concat()
    ));
    closed.shutdown(Shutdown::Write).expect("closed");
    let mut open = send("set awaited 0 0 1\r\n1\r\n");
    let mut idle = send("");

    let router = Command::new(Program::Router.locate().expect("built"))
        .args("-t 1 -p off --listen-sock-fd 0 --flush-all-policy broadcast --server-timeout 30s".split(' '))
        .args(["--sharded", &node.addr().to_string()])
        .env("XDG_STATE_HOME", directory.path())
        .env_remove("STATE_DIRECTORY")
        .stdin(OwnedFd::from(listener))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _router = Router(router.expect("it starts"));
    let mut replies = String::new();
    closed.read_to_string(&mut replies).expect("replies");
    let replies = Vec::from_iter(replies.lines());
    let (errors, others) = replies.split_at(refused.len());
    assert!(
        errors.iter().all(|reply| reply.starts_with("SERVER_ERROR")),
        "{replies:?}"
    );
    assert_eq!(others, ["DELETED", "VALUE kept 0 1", "1", "END"]);
    assert_eq!(direct.get("lock"), None);

    // Clients that were still there may later send and close, as any other.
    let mut reply = String::new();
    BufReader::new(&open).read_line(&mut reply).expect("a reply");
    assert_eq!(reply, "STORED\r\n");
    for stream in [&mut open, &mut idle] {
        stream.write_all(b"set later 0 0 1\r\n1\r\n").expect("sent");
        stream.shutdown(Shutdown::Write).expect("closed");
        reply.clear();
        stream.read_to_string(&mut reply).expect("a reply");
        assert_eq!(reply, "STORED\r\n");
    }
    assert_eq!(direct.get("kept"), Some(b"1".to_vec()));
}
