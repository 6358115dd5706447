//! Every limit is enforced, with the same error messages as in memcached.

use std::{io::Write as _, time::Duration};

use tests::{
    client::{Client, REPLY_DEADLINE, is_close, show},
    cluster::{Cluster, Layout},
    eventually,
    process::{Process, Program},
    scrape,
};

const MIB: usize = 1 << 20;

#[test]
fn an_excess_connection_gets_an_error_until_a_slot_is_free() {
    let node = Process::start(Program::CacheNode, &["-c", "10"]);
    let mut clients: Vec<Client> = (0..10).map(|_| Client::connect(node.addr())).collect();
    for client in &mut clients {
        client.expect_nothing_more();
    }
    let mut refused = Client::connect(node.addr());
    refused.expect("ERROR Too many open connections\r\n");
    refused.expect_closed();
    clients.truncate(5);
    eventually(Duration::from_secs(5), "a place is free again", || {
        let mut client =
            Client::try_connect(node.addr(), REPLY_DEADLINE).map_err(|error| error.to_string())?;
        client.try_send(b"mn\r\n").map_err(|error| error.to_string())?;
        client.try_expect(b"MN\r\n")
    });
}

#[test]
fn the_largest_value_is_a_setting() {
    let node = Process::start(Program::CacheNode, &["-m", "64", "-I", "2m"]);
    let mut client = Client::connect(node.addr());
    client.set("k", vec![b'x'; MIB * 3 / 2]);
    assert_eq!(client.get("k").map(|value| value.len()), Some(MIB * 3 / 2));
    let refused = client.try_set("k", 0, &vec![b'x'; 3 * MIB]).expect("an answer");
    assert_eq!(refused, "SERVER_ERROR object too large for cache");
    client.expect_nothing_more();
}

#[test]
#[ignore = "slow"]
fn values_up_to_the_largest_item_are_kept_with_any_number_of_threads() {
    for (memory, largest, threads) in [
        ("64", 1, "1"),
        ("64", 1, "16"),
        ("64", 8, "4"),
        ("64", 32, "4"),
        ("8", 1, "8"),
    ] {
        let item = format!("{largest}m");
        let node = Process::start(Program::CacheNode, &["-m", memory, "-I", &item, "-t", threads]);
        let mut client = Client::connect(node.addr());
        let value = vec![b'x'; largest * MIB - 300];
        // Store more large values than the smaller memory limits can hold.
        for number in 0..12 {
            let key = format!("k{number}");
            let context = format!("-m {memory} -I {item} -t {threads}, {key}");
            let stored = client.try_set(&key, 0, &value).expect("an answer");
            assert_eq!(stored, "STORED", "{context}");
            assert_eq!(
                client.get(&key).map(|value| value.len()),
                Some(value.len()),
                "{context}"
            );
        }
    }
}

#[test]
fn a_line_of_five_megabytes_of_keys_is_answered() {
    let node = Process::start(Program::CacheNode, &["-m", "64"]);
    let mut client = Client::connect(node.addr());
    client.set("first", "1");
    client.set("last", "2");
    let absent = format!(" {:0>249}", 0).repeat(5_000_000 / 250);
    client.exchange(
        format!("get first{absent} last\r\n"),
        "VALUE first 0 1\r\n1\r\nVALUE last 0 1\r\n2\r\nEND\r\n",
    );
}

/// Checks that a line without an end closes the connection instead of being buffered forever.
fn an_endless_line_is_hung_up_on(cluster: &Cluster) {
    let mut client = cluster.client();
    client.send(vec![b'x'; 16 * 1024]);
    eventually(Duration::from_secs(10), "the connection is closed", || {
        let _ = client.try_send(b"x");
        match client.try_expect_closed() {
            Ok(()) => Ok(()),
            // The server may send an error line before closing.
            Err(_) => {
                let _ = client.try_read_line();
                Err("still open".into())
            }
        }
    });
    cluster.client().expect_nothing_more();
}

#[test]
fn a_cache_node_hangs_up_on_a_line_that_never_ends() {
    an_endless_line_is_hung_up_on(&Cluster::single(Program::CacheNode, &[]));
}

#[test]
fn a_router_hangs_up_on_a_line_that_never_ends() {
    an_endless_line_is_hung_up_on(&Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]));
}

const VALUE: usize = 100_000;

/// Reads 200 replies with the large value. Returns false if the connection is closed before.
fn gets_its_replies(mut client: Client) -> bool {
    let reply = format!("VALUE big 0 {VALUE}\r\n{}\r\nEND\r\n", "x".repeat(VALUE));
    (0..200).all(|_| match client.try_read_exact(reply.len()) {
        Ok(bytes) if bytes == reply.as_bytes() => true,
        Ok(bytes) => panic!("a wrong reply: {}", show(&bytes)),
        Err(error) if is_close(&error) => false,
        Err(error) => panic!("no reply: {error}"),
    })
}

/// Checks that clients that send many gets and read no replies cause only bounded memory growth. Three of them then
/// start to read, and get their replies. Returns how many of these three were closed instead.
fn closed_clients_that_do_not_read(cluster: &Cluster, process: &Process, most_bytes: u64) -> usize {
    const STUCK: usize = 20;
    // A client that waits for memory gets it when stalled ones are closed, and each round of that takes 5 s.
    let connect = || Client::try_connect(cluster.addr(), 12 * REPLY_DEADLINE).expect("a connection");
    let mut reader = connect();
    reader.set("big", vec![b'x'; VALUE]);
    let before = process.rss();
    let mut stuck: Vec<Client> = (0..STUCK).map(|_| connect()).collect();
    for client in &mut stuck {
        client
            .stream()
            .set_write_timeout(Some(Duration::from_millis(200)))
            .expect("a timeout can be set");
        // Request 10,000 replies, a gigabyte in total, and read none of them.
        for _ in 0..100 {
            if client
                .stream()
                .write_all("get big\r\n".repeat(100).as_bytes())
                .is_err()
            {
                break;
            }
        }
    }
    // Other clients are still served meanwhile.
    for _ in 0..50 {
        assert_eq!(reader.get("big").map(|value| value.len()), Some(VALUE));
    }
    let grown = process.rss().saturating_sub(before) / (STUCK as u64);
    assert!(
        grown < most_bytes,
        "{} KiB for each client that does not read",
        grown / 1024
    );
    let served = stuck.into_iter().take(3).map(gets_its_replies);
    served.filter(|is_served| !is_served).count()
}

#[test]
#[ignore = "slow"]
fn a_cache_node_stops_reading_from_a_client_that_does_not_read() {
    let cluster = Cluster::single(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let closed = closed_clients_that_do_not_read(&cluster, &cluster.servers[0], 4 << 20);
    assert_eq!(closed, 0);
}

#[test]
#[ignore = "slow"]
fn a_router_stops_reading_from_a_client_that_does_not_read() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    // While memory is free, a client may hold 10 MiB, in a buffer of up to twice that size.
    let closed = closed_clients_that_do_not_read(&cluster, cluster.router(), 20 << 20);
    assert_eq!(closed, 0);
}

#[test]
#[ignore = "slow"]
fn clients_that_do_not_read_stay_within_a_small_client_memory() {
    let options = ["--client-memory=64MiB"];
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &options);
    let closed = closed_clients_that_do_not_read(&cluster, cluster.router(), 4 << 20);
    // The router closes stalled clients if others wait for their memory. That depends on the order of the replies.
    let metrics = scrape::metrics(cluster.router().admin());
    let counted = scrape::sum(&metrics, "router_client_connections_over_memory_total", &[]);
    assert!(closed as f64 <= counted, "{closed} closed, {counted} for memory");
}

#[test]
#[ignore = "slow"]
fn an_idle_connection_is_closed_when_a_timeout_is_set() {
    let node = Process::start(Program::CacheNode, &["-o", "idle_timeout=1"]);
    let mut client = Client::connect(node.addr());
    client.expect_nothing_more();
    client.expect_closed();
    Client::connect(node.addr()).expect_nothing_more();
}

#[test]
fn a_unix_socket_serves_like_a_port() {
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let path = directory.path().join("node.sock");
    let path_text = path.to_str().expect("a plain path");
    let node =
        Process::try_start(Program::CacheNode, &["-s", path_text]).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(node.unix(), Some(path.as_path()));
    let mut socket = std::os::unix::net::UnixStream::connect(&path).expect("the socket accepts");
    socket
        .set_read_timeout(Some(REPLY_DEADLINE))
        .expect("a timeout can be set");
    socket
        .write_all(b"set k 0 0 1\r\nx\r\nquit\r\n")
        .expect("the request is taken");
    let mut reply = String::new();
    std::io::Read::read_to_string(&mut socket, &mut reply).expect("the reply ends");
    assert_eq!(reply, "STORED\r\n");
}

#[test]
#[ignore = "needs memcached"]
fn a_long_line_of_keys_to_touch_is_served_and_costs_no_other_client_its_replies() {
    if crate::lacks("memcached") {
        return;
    }
    let cluster = Cluster::routed(Layout::Sharded, Program::Memcached, 2, &["-t", "1"]);
    let mut client = cluster.client();
    let mut bystander = cluster.client();
    bystander.set("bystander", "here");
    let keys: Vec<String> = (0..300).map(|number| format!("{number:0>200}")).collect();
    for key in &keys {
        client.set(key, "x");
    }
    for verb in ["gat 100", "gats 0"] {
        client.send(format!("{verb} {}\r\n", keys.join(" ")));
        bystander.exchange("get bystander\r\n", "VALUE bystander 0 4\r\nhere\r\nEND\r\n");
        let mut found = 0;
        while client.read_line().starts_with("VALUE ") {
            client.read_line();
            found += 1;
        }
        assert_eq!(found, keys.len(), "{verb}");
    }
    bystander.exchange("get bystander\r\n", "VALUE bystander 0 4\r\nhere\r\nEND\r\n");
}

#[test]
#[cfg(target_os = "linux")]
fn a_node_that_cannot_reserve_its_memory_says_so() {
    let directory = tempfile::tempdir().expect("a folder");
    for more in [
        &[][..],
        &["--persist", directory.path().to_str().expect("a plain path")],
    ] {
        let output = std::process::Command::new("/bin/sh")
            .args(["-c", r#"ulimit -v 2000000 && exec timeout 60 "$@""#, "sh"])
            .arg(Program::CacheNode.locate().expect("built"))
            .args(["-l", "127.0.0.1", "-p", "0", "-m", "64GB"])
            .args(more)
            .env("PATH", "/usr/bin:/bin")
            .output()
            .expect("a shell");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && said.contains("cannot reserve") && !said.contains("panicked"),
            "{said}"
        );
    }
}
