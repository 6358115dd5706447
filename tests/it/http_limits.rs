//! Each HTTP port limits its connections and headers, and refuses the pages of other sites.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;
use tests::client::Client;
use tests::process::{Process, Program};
use tests::scrape;

const TIMEOUT: Duration = Duration::from_secs(60);

fn expect_limits(port: SocketAddr, path: &str) {
    let mut oldest = Client::try_connect(port, TIMEOUT).expect("connected");
    let _idle = Vec::from_iter((0..200).map(|_| TcpStream::connect(port).expect("connected")));
    assert_eq!(scrape::get(port, path).0, 200);
    oldest.expect_closed();

    let ask = |headers: &str| {
        let mut client = Client::try_connect(port, TIMEOUT).expect("connected");
        // The port may close before it has read all.
        let _reset = client.try_send(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        String::from_utf8_lossy(&client.try_read_line().unwrap_or_default()).into_owned()
    };
    assert!(!ask(&format!("Cookie: {}", "x".repeat(100_000))).contains("200"));
    assert!(ask("Host: other.example").contains("403"));
    assert!(ask("Host: localhost\r\nOrigin: http://other.example").contains("403"));
}

#[test]
fn idle_connections_lock_nobody_out_of_a_router_or_a_node() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &node.addr().to_string()],
    );
    expect_limits(node.admin(), "/");
    expect_limits(router.admin(), "/config");
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _has_ended = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn the_live_report_has_the_same_limits() {
    let directory = TempDir::new().expect("a directory");
    let mut command = Command::new(Program::Loadtest.locate().expect("built"));
    command.args([
        "run",
        "builtin:smoke",
        "--set=phase.steady.duration=10m",
        "--live",
        "127.0.0.1:0",
    ]);
    command
        .current_dir(directory.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut run = Killed(command.spawn().expect("it starts"));
    let mut lines = BufReader::new(run.0.stderr.take().expect("piped")).lines();
    let address = lines.find_map(|line| {
        line.ok()?
            .split_once("http://")?
            .1
            .trim_end_matches('/')
            .parse()
            .ok()
    });
    expect_limits(address.expect("the address of the report"), "/run.json");
}
