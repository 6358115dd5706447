//! On SIGTERM, a program replies to the requests it has received, accepts no new connections and exits with
//! code 0.

use std::{net::TcpStream, time::Duration};

use rustix::process::Signal;
use tests::{
    client::{Client, is_close},
    cluster::{Cluster, Layout},
    eventually,
    load::{Load, Plan},
    ports,
    process::{Process, Program},
    scrape,
};

const EXIT_DEADLINE: Duration = Duration::from_secs(15);

fn drains(process: &mut Process) {
    let addr = process.addr();
    let load = Load::start(addr, &Plan::default());
    load.run_for(500);
    process.signal(Signal::TERM);
    let status = process.wait(EXIT_DEADLINE);
    let tally = load.stop();
    assert_eq!(status.code(), Some(0), "{status:?}");
    tally.assert_sound();
    assert_eq!(tally.stale, 0, "{tally:?}");
    for line in tally.errors.keys() {
        assert!(line.starts_with("SERVER_ERROR"), "{line:?} of {tally:?}");
    }
    assert!(TcpStream::connect(addr).is_err(), "the port still accepts");
}

#[test]
fn a_cache_node_drains_under_load_and_exits_with_0() {
    drains(&mut Process::start(Program::CacheNode, &["-m", "64"]));
}

#[test]
fn a_router_drains_under_load_and_exits_with_0() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    drains(cluster.router.as_mut().expect("a router"));
}

/// Checks that a stopping process answers all requests that were sent before the signal.
fn what_was_asked_is_answered(process: &mut Process) {
    let mut client = Client::connect(process.addr());
    client.set("k", vec![b'x'; 100_000]);
    client.send("get k\r\n".repeat(50));
    // The first reply shows that the requests have been read.
    client.expect("VALUE k 0 100000\r\n");
    process.signal(Signal::TERM);
    client.try_read_exact(100_002).expect("the first value");
    client.expect("END\r\n");
    for index in 1..50 {
        match client.try_read_line() {
            Ok(line) => assert_eq!(line, b"VALUE k 0 100000"),
            Err(error) => panic!("reply {index} of 50: {error}"),
        }
        client.try_read_exact(100_002).expect("a value");
        client.expect("END\r\n");
    }
    assert_eq!(process.wait(EXIT_DEADLINE).code(), Some(0));
}

#[test]
fn a_cache_node_answers_requests_sent_before_the_signal() {
    what_was_asked_is_answered(&mut Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]));
}

#[test]
fn a_router_answers_requests_sent_before_the_signal() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &[]);
    what_was_asked_is_answered(cluster.router.as_mut().expect("a router"));
}

/// Whether `client` gets this reply.
fn gets(client: &mut Client, request: &str, reply: &str) -> bool {
    client.try_send(request.as_bytes()).is_ok() && client.try_expect(reply.as_bytes()).is_ok()
}

#[test]
fn a_router_that_stops_lets_a_new_connection_finish_its_page() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &[]);
    let router = cluster.router.as_mut().expect("a router");
    let began = tests::clock::now();
    let mut client = Client::connect(router.addr());
    client.exchange("get session\r\n", "END\r\n");
    router.signal(Signal::TERM);
    tests::clock::pause(Duration::from_millis(80));
    let is_served = gets(&mut client, "set session 0 0 1\r\n1\r\n", "STORED\r\n");
    // The router waits only so long, and a busy machine can need longer.
    assert!(is_served || began.elapsed() >= Duration::from_millis(250));
    assert_eq!(router.wait(EXIT_DEADLINE).code(), Some(0));
}

#[test]
fn a_router_that_stops_serves_all_clients_until_a_lock_is_released() {
    for is_taken_over in [false, true] {
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let (list, port) = (server.addr().to_string(), ports::unused().to_string());
        let admin = format!("127.0.0.1:{}", ports::unused());
        let args = [
            "--sharded",
            &list,
            "-t",
            "2",
            "-l",
            "127.0.0.1",
            "-p",
            &port,
            "--admin",
            &admin,
        ];
        let mut router = Process::start(Program::Router, &args);
        let [mut holder, mut other] = [(); 2].map(|()| Client::connect(router.addr()));
        other.exchange("add lock 0 30 1\r\n1\r\n", "STORED\r\n");
        other.exchange("delete lock\r\n", "DELETED\r\n");
        let began = tests::clock::now();
        holder.exchange("add lock 0 30 1\r\n1\r\n", "STORED\r\n");
        let _successor = std::thread::scope(|threads| {
            let take_over =
                || Process::start(Program::Router, &[&args[..], &["--take-over", &admin]].concat());
            let successor = is_taken_over.then(|| threads.spawn(take_over));
            if !is_taken_over {
                router.signal(Signal::TERM);
            }
            tests::clock::pause(Duration::from_millis(400));
            let is_served = |client: &mut Client| gets(client, "get page\r\n", "END\r\n");
            let connect = || Client::try_connect(router.addr(), EXIT_DEADLINE);
            let are_served =
                is_served(&mut other) && (0..8).all(|_| connect().is_ok_and(|mut new| is_served(&mut new)));
            let is_released = gets(&mut holder, "delete lock\r\n", "DELETED\r\n");
            // The router waits only for a second, and a busy machine can need longer.
            assert!(
                are_served && is_released || began.elapsed() >= Duration::from_secs(1),
                "taken over: {is_taken_over}, served: {are_served}, released: {is_released}"
            );
            successor.map(|successor| successor.join().expect("it starts"))
        });
        assert_eq!(router.wait(EXIT_DEADLINE).code(), Some(0));
    }
}

#[test]
#[ignore = "slow"]
fn a_client_that_only_fills_the_cache_with_add_is_not_waited_for() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &["-t", "1"]);
    let mut filler = cluster.client();
    let mut router = cluster.router.take().expect("a router");
    filler.exchange("add post 0 30 1\r\n1\r\n", "STORED\r\n");
    filler.exchange("delete post\r\n", "DELETED\r\n");
    for (key, pause_ms) in [("a", 1100), ("b", 1100), ("c", 0)] {
        filler.exchange(format!("add {key} 0 30 1\r\n1\r\n"), "STORED\r\n");
        tests::clock::pause(Duration::from_millis(pause_ms));
    }
    // The drain closes each connection that holds no lock, and it has begun when the first one is closed.
    let mut idle = Client::connect(router.addr());
    idle.exchange("get page\r\n", "END\r\n");
    assert_eq!(scrape::post(router.admin(), "/drain", "").0, 202);
    idle.expect_closed();
    tests::clock::pause(Duration::from_millis(100));
    assert!(!gets(&mut filler, "get page\r\n", "END\r\n"));
    assert_eq!(router.wait(EXIT_DEADLINE).code(), Some(0));
}

#[test]
fn a_stalled_server_does_not_use_up_the_time_for_releasing_a_lock() {
    const STALL: Duration = Duration::from_millis(1200);
    for stops_during_the_stall in [true, false] {
        let mut cluster = Cluster::routed(
            Layout::Sharded,
            Program::CacheNode,
            1,
            &["--server-timeout", "10s"],
        );
        let (mut holder, mut idle) = (cluster.client(), cluster.client());
        let mut router = cluster.router.take().expect("a router");
        idle.exchange("add lock 0 30 1\r\n1\r\n", "STORED\r\n");
        idle.exchange("delete lock\r\n", "DELETED\r\n");
        let began = tests::clock::now();
        holder.exchange("add lock 0 30 1\r\n1\r\n", "STORED\r\n");
        cluster.servers[0].freeze();
        holder.send("get session\r\n");
        let stop = || {
            router.signal(Signal::TERM);
            tests::clock::pause(Duration::from_millis(100));
        };
        if stops_during_the_stall {
            stop();
        }
        tests::clock::pause(STALL);
        cluster.servers[0].signal(Signal::CONT);
        holder.expect("END\r\n");
        if !stops_during_the_stall {
            stop();
        }
        let is_released =
            holder.try_send(b"delete lock\r\n").is_ok() && holder.try_expect(b"DELETED\r\n").is_ok();
        // The router waits only for a second, and a busy machine can need longer.
        assert!(
            is_released || began.elapsed() >= STALL + Duration::from_secs(1),
            "stops during the stall: {stops_during_the_stall}"
        );
        assert_eq!(router.wait(EXIT_DEADLINE).code(), Some(0));
    }
}

#[test]
#[ignore = "slow"]
fn idle_connections_and_half_requests_do_not_hold_an_exit_up() {
    let mut cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &[]);
    let mut idle: Vec<Client> = (0..20).map(|_| cluster.client()).collect();
    idle.extend((0..20).map(|_| cluster.server_client(0)));
    for client in idle.iter_mut().step_by(2) {
        client.send("set half 0 0 1000\r\nonly a part");
    }
    for mut process in [
        cluster.router.take().expect("a router"),
        cluster.servers.remove(0),
    ] {
        process.signal(Signal::TERM);
        assert_eq!(
            process.wait(EXIT_DEADLINE).code(),
            Some(0),
            "{:?}",
            process.program()
        );
    }
    for client in &mut idle {
        eventually(
            Duration::from_secs(5),
            "the connection is closed",
            || match client.try_read_line() {
                Err(error) if is_close(&error) => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
}

/// The minimal arguments that a program needs to start on its own.
fn alone(program: Program) -> &'static [&'static str] {
    match program {
        Program::Router => &["--sharded", "127.0.0.1:1"],
        _ => &[],
    }
}

#[test]
#[ignore = "slow"]
fn a_signal_right_after_the_ready_line_is_handled() {
    for program in [Program::CacheNode, Program::Router] {
        let args = alone(program);
        for _ in 0..10 {
            // Start several processes at once, so that they compete for the CPU and a startup race becomes
            // likely.
            let mut started: Vec<_> = (0..4).map(|_| Process::start(program, args)).collect();
            for process in &mut started {
                process.signal(Signal::TERM);
            }
            for mut process in started {
                assert_eq!(process.wait(Duration::from_secs(30)).code(), Some(0));
            }
        }
    }
}

#[test]
fn a_second_signal_is_not_needed_and_an_idle_process_ends_at_once() {
    for program in [Program::CacheNode, Program::Router] {
        let args = alone(program);
        let mut process = Process::start(program, args);
        process.signal(Signal::TERM);
        assert_eq!(process.wait(Duration::from_secs(5)).code(), Some(0));
        let mut process = Process::start(program, args);
        process.signal(Signal::INT);
        assert_eq!(
            process.wait(Duration::from_secs(5)).code(),
            Some(0),
            "SIGINT is a request to end, too"
        );
    }
}
