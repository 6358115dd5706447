//! `hearth status`, the page and `hearth top` tell what clients feel. The simulation checks what they get.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::Value;
use tests::{
    client::Client,
    clock::pause,
    cluster::{Cluster, Layout},
    eventually,
    process::{DEFAULT_TIMEOUTS, Process, Program, run_to_end},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn hearth(router: &Process, command: &str) -> (Option<i32>, String) {
    let line = format!("{command} --router {}", router.admin());
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &Vec::from_iter(line.split(' ')));
    (code, stdout + &stderr)
}

/// Calls `provoke` until the command and the page both report the problem `code`.
fn expect_problem(router: &Process, code: &str, mut provoke: impl FnMut()) {
    eventually(TIMEOUT, code, || {
        provoke();
        let (exit, status) = hearth(router, "status --json");
        let page: Value = serde_json::from_str(&scrape::get(router.admin(), "/cluster").1).expect("JSON");
        let is_reported = exit == Some(1) && status.contains(&format!("\"{code}\""));
        (is_reported && page["overload"][0]["code"] == code)
            .then_some(())
            .ok_or(status)
    });
}

#[test]
#[ignore = "slow"]
fn refused_clients_are_a_problem_until_they_are_served_again() {
    let cluster = Cluster::routed(
        Layout::Sharded,
        Program::CacheNode,
        1,
        &["-t", "1", "--conn-limit", "5"],
    );
    let idle = Vec::from_iter((0..5).map(|_| Client::connect(cluster.addr())));
    expect_problem(cluster.router(), "clients_refused", || {
        drop(Client::connect(cluster.addr()))
    });
    drop(idle);
    eventually(TIMEOUT, "all is well again", || {
        match hearth(cluster.router(), "status") {
            (Some(0), _) => Ok(()),
            (_, status) => Err(status),
        }
    });
}

#[test]
fn a_server_at_its_limit_of_connections_is_not_to_be_restarted() {
    let node = Process::start(Program::CacheNode, &["-t", "1", "-c", "30"]);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &node.addr().to_string()],
    );
    let mut idle = Vec::from_iter((0..30).map(|_| Client::connect(node.addr())));
    eventually(TIMEOUT, "the limit is named", || {
        idle.push(Client::connect(node.addr()));
        let (exit, status) = hearth(&router, "status");
        let is_named = status.contains("limit of connections") && !status.contains("Start it again");
        (exit == Some(1) && is_named).then_some(()).ok_or(status)
    });
}

/// A way to `server` on which each get of a page takes 40 ms.
fn slow_way(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(mut far) = TcpStream::connect(server) else {
                return;
            };
            let (mut replies, mut back) = (
                far.try_clone().expect("a socket"),
                near.try_clone().expect("a socket"),
            );
            thread::spawn(move || std::io::copy(&mut replies, &mut back));
            thread::spawn(move || {
                for line in BufReader::new(near).split(b'\n').map_while(Result::ok) {
                    if line.starts_with(b"get page") {
                        pause(Duration::from_millis(40));
                    }
                    if far.write_all(&[&line[..], b"\n"].concat()).is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

#[test]
#[ignore = "slow"]
fn a_server_with_too_many_requests_is_named_with_the_latency_that_clients_feel() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = format!("busy={}", slow_way(node.addr()));
    let router = Process::start(
        Program::Router,
        &[&DEFAULT_TIMEOUTS[..], &["-t", "1", "--sharded", &servers]].concat(),
    );
    let address = router.addr();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..80 {
            scope.spawn(|| {
                let mut client = Client::connect(address);
                while !is_over.load(Ordering::Relaxed) {
                    client.get("page");
                }
            });
        }
        let checked = scope.spawn(|| {
            expect_problem(&router, "server_overloaded", || {});
            eventually(TIMEOUT, "the latency includes the wait", || {
                let checks: Value =
                    serde_json::from_str(&scrape::get(router.admin(), "/cluster/checks").1).expect("JSON");
                match checks["pools"][0]["servers"][0]["latency_seconds"].as_f64() {
                    Some(0.4..) => Ok(()),
                    latency => Err(format!("{latency:?}")),
                }
            });
        });
        let checked = checked.join();
        is_over.store(true, Ordering::Relaxed);
        checked.expect("the problem is reported");
    });
}

fn router_before_a_slow_server() -> (Process, Process) {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let servers = format!("busy={}", slow_way(node.addr()));
    let args = ["-t", "1", "--sharded", &servers];
    let router = Process::start(Program::Router, &[&DEFAULT_TIMEOUTS[..], &args].concat());
    Client::connect(router.addr()).set("page", "x");
    (node, router)
}

fn start_gets(router: &Process, count: usize) -> Vec<Client> {
    let start = |_| {
        let mut client = Client::try_connect(router.addr(), TIMEOUT).expect("a connection");
        client.send("get page\r\n");
        client
    };
    (0..count).map(start).collect()
}

#[test]
#[ignore = "slow"]
fn gets_wait_beyond_the_timeout_unless_their_clients_leave() {
    const HIT: &str = "VALUE page 0 1\r\nx\r\nEND\r\n";
    let (node, router) = router_before_a_slow_server();
    // The window shrinks when it has seen slow replies.
    let mut first = start_gets(&router, 100);
    first[30].expect(HIT);
    let mut staying = start_gets(&router, 50);
    let leaving = start_gets(&router, 300);
    staying[0].expect(HIT);
    drop(leaving);
    first.remove(30);
    for client in first.iter_mut().chain(&mut staying[1..]) {
        client.expect(HIT);
    }
    start_gets(&router, 1)[0].expect(HIT);
    let hits = Client::connect(node.addr()).stat("get_hits");
    assert!(hits < 300, "the server has answered {hits} gets");
}

#[test]
#[ignore = "slow"]
fn a_stall_during_a_bulk_load_of_many_threads_empties_no_server() {
    let node = Process::start(Program::CacheNode, &["-t", "1", "-m", "256"]);
    let state = tempfile::TempDir::new().expect("a scratch folder");
    let (server, state) = (node.addr().to_string(), state.path().display().to_string());
    let args = ["-t", "8", "--sharded", &server, "--state", &state];
    let router = Process::start(Program::Router, &[&DEFAULT_TIMEOUTS[..], &args].concat());
    let is_used = || {
        let mut client = Client::connect(router.addr());
        eventually(TIMEOUT, "the router serves", || {
            match client.try_set("untouched-too", 0, b"1") {
                Ok(reply) if reply == "STORED" && client.get("untouched-too").is_some() => Ok(()),
                reply => Err(format!("{reply:?}")),
            }
        });
    };
    is_used();
    Client::connect(node.addr()).set("untouched", "1");
    node.freeze();
    thread::scope(|scope| {
        for loader in 0..40 {
            let mut client = Client::try_connect(router.addr(), TIMEOUT).expect("a connection");
            scope.spawn(move || {
                let sets = (0..6000).map(|key| format!("set new:{loader}:{key} 0 0 1 noreply\r\nx\r\n"));
                client.send(String::from_iter(sets));
                client.get("end");
            });
        }
    });
    node.signal(rustix::process::Signal::CONT);
    is_used();
    assert!(
        Client::connect(node.addr()).get("untouched").is_some(),
        "{}",
        router.stderr()
    );
}

#[test]
fn the_figures_for_top_name_large_values_that_are_carried_only_once() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &["-t", "1"]);
    let mut client = cluster.client();
    let mut direct = cluster.server_client(0);
    let large = vec![b'x'; 500_000];
    client.set("written", &large);
    for key in ["plain", "meta", "first", "second"] {
        direct.set(key, &large);
    }
    assert!(client.get("plain").is_some());
    assert!(matches!(client.try_meta_get("meta"), Ok(Ok(Some(_)))));
    assert!(matches!(
        client.try_get_all(&["first", "second"].map(str::to_owned)),
        Ok(Ok(_))
    ));
    let top = scrape::get(cluster.router().admin(), "/traffic").1;
    for key in ["written", "plain", "meta", "first", "second"] {
        assert!(top.contains(&format!("\"{key}\"")), "{key} is missing in {top}");
    }
}
