//! Clients that do not read their replies, or never finish a request, must not affect other clients.

use std::{thread, time::Duration};

use tests::{
    client::Client,
    cluster::{Cluster, Layout},
    eventually,
    process::{Process, Program},
    scrape,
    sockets::Socket,
};

const MIB: usize = 1 << 20;

#[test]
#[ignore = "slow"]
fn a_gigabyte_multiget_is_paced_by_its_reader_and_blocks_no_other_client() {
    const VALUE: usize = 1_000_000;
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &["-t", "1"]);
    let mut bystander = cluster.client();
    let value = |number: usize| vec![b'a' + u8::try_from(number).expect("a letter"); VALUE];
    for number in 0..8 {
        bystander.set(&format!("big{number}"), value(number));
    }
    bystander.set("small", "here");
    let before = cluster.router().rss();
    let keys: Vec<String> = (0..1000).map(|number| format!("big{}", number % 8)).collect();
    let mut greedy = cluster.client();
    greedy.send(format!("get {}\r\nget small\r\n", keys.join(" ")));
    for _ in 0..50 {
        bystander.exchange("get small\r\n", "VALUE small 0 4\r\nhere\r\nEND\r\n");
    }
    let grown = cluster.router().rss().saturating_sub(before) / MIB as u64;
    assert!(grown < 250, "{grown} MiB for one request");
    for number in 0..1000 {
        greedy.expect(format!("VALUE big{} 0 {VALUE}\r\n", number % 8));
        let read = greedy.try_read_exact(VALUE + 2).expect("the value");
        assert!(read.starts_with(&value(number % 8)), "value {number}");
    }
    greedy.expect("END\r\nVALUE small 0 4\r\nhere\r\nEND\r\n");
}

#[test]
fn one_client_may_get_more_than_the_part_of_its_thread_while_the_router_has_room() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let options = format!(
        "-t 16 --client-memory 256MiB --server-timeout 60s --sharded {}",
        node.addr()
    );
    let router = Process::start(Program::Router, &options.split(' ').collect::<Vec<_>>());
    let keys = Vec::from_iter((0..24).map(|number| format!("big{number}")));
    let mut writer = Client::behind_router(node.addr());
    let value = vec![b'b'; 1_000_000];
    keys.iter().for_each(|key| writer.set(key, &value));
    // The router expects small values for this client, so it requests all keys at once.
    let mut client = Client::connect(router.addr());
    client.set("small", "here");
    let small = client.try_get_all(&vec!["small".to_owned(); 100]);
    assert!(matches!(small, Ok(Ok(_))), "{small:?}");
    let found = client
        .try_get_all(&keys)
        .expect("it stays open")
        .expect("no error");
    assert!(found.iter().all(|found| found.as_ref() == Some(&value)));
}

/// Starts a server, and a router that has 16 MiB for its clients.
fn router_with_little_memory() -> (Process, Process) {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let options = format!(
        "-t 1 -I 1m --client-memory 16MiB --server-timeout 60s --sharded {}",
        node.addr()
    );
    let router = Process::start(Program::Router, &options.split(' ').collect::<Vec<_>>());
    (node, router)
}

fn await_warning(process: &Process, option: &str) {
    eventually(Duration::from_secs(10), "the log names the limit", || {
        let log = process.stderr();
        let is_warning = |line: &str| line.contains("WARN") && line.contains(option);
        log.lines().any(is_warning).then_some(()).ok_or(log)
    });
}

fn closed_for_memory(router: &Process) -> f64 {
    scrape::metrics(router.admin())["router_client_connections_over_memory_total"]
}

#[test]
fn a_router_lets_writers_of_large_values_wait_for_memory() {
    let (_node, router) = router_with_little_memory();
    let request = [&b"set k 0 0 1000000\r\n"[..], &vec![b'x'; 1_000_000], b"\r\n"].concat();
    let (begin, end) = request.split_at(70_000);
    let mut writers: Vec<Client> = (0..100).map(|_| Client::connect(router.addr())).collect();
    for writer in &mut writers {
        writer.send(begin);
    }
    // The router may admit the writers in any order, so none of them waits for another.
    thread::scope(|threads| {
        for writer in &mut writers {
            threads.spawn(move || {
                writer.send(end);
                writer.expect("STORED\r\n");
            });
        }
    });
    assert_eq!(closed_for_memory(&router), 0.0);
}

/// Connects 100 clients that each ask for a value of a megabyte, and do not read it yet.
fn waiting_readers(router: &Process, value: &[u8]) -> Vec<Client> {
    Client::connect(router.addr()).set("big", value);
    let mut readers: Vec<Client> = (0..100).map(|_| Client::connect(router.addr())).collect();
    for reader in &mut readers {
        reader.send("get big\r\n");
    }
    eventually(
        Duration::from_secs(10),
        "replies take much of the memory",
        || match scrape::metrics(router.admin())["router_client_memory_bytes"] {
            10e6.. => Ok(()),
            held => Err(format!("{held}")),
        },
    );
    readers
}

#[test]
fn a_router_lets_readers_of_large_values_wait_for_memory() {
    let (_node, router) = router_with_little_memory();
    let value = vec![b'x'; 1_000_000];
    let readers = waiting_readers(&router, &value);
    // A new client needs no memory for these.
    let mut bystander = Client::connect(router.addr());
    bystander.set("small", "here");
    assert_eq!(bystander.get("small"), Some(b"here".to_vec()));
    let reply = [&b"VALUE big 0 1000000\r\n"[..], &value, b"\r\nEND\r\n"].concat();
    thread::scope(|threads| {
        for mut reader in readers {
            let reply = &reply;
            threads.spawn(move || {
                assert!(
                    reader
                        .try_read_exact(reply.len())
                        .is_ok_and(|read| read == *reply)
                )
            });
        }
    });
    assert_eq!(closed_for_memory(&router), 0.0);
}

#[test]
#[ignore = "slow"]
fn a_router_closes_stalled_readers_if_others_wait_for_their_memory() {
    let (_node, router) = router_with_little_memory();
    let value = vec![b'x'; 1_000_000];
    let _stalled = waiting_readers(&router, &value);
    assert!(Client::connect(router.addr()).get("big") == Some(value));
    assert!(closed_for_memory(&router) > 0.0);
    await_warning(&router, "--client-memory");
}

#[test]
#[ignore = "slow"]
fn clients_that_do_not_finish_share_a_bounded_memory_and_others_are_served() {
    const VALUE: usize = 1_000_000;
    let (_node, router) = router_with_little_memory();
    let mut honest = Client::connect(router.addr());
    let before = router.rss();
    let begin = [format!("set k 0 0 {VALUE}\r\n").into_bytes(), vec![b'x'; 70_000]].concat();
    let unfinished: Vec<Client> = (0..100)
        .map(|number| {
            let mut client = Client::connect(router.addr());
            client.send(&begin);
            honest.set("mine", format!("{number}"));
            assert_eq!(honest.get("mine"), Some(format!("{number}").into_bytes()));
            client
        })
        .collect();
    // A long request waits for the first stalled clients to be closed, but not for all of them.
    honest.set("mine", vec![b'm'; VALUE]);
    let scraped = scrape::metrics(router.admin());
    let held = scraped["router_client_memory_bytes"];
    assert!(
        held > 0.0 && held <= scraped["router_client_memory_limit_bytes"],
        "{held}"
    );
    assert!(closed_for_memory(&router) > 0.0);
    let grown = router.rss().saturating_sub(before) / MIB as u64;
    assert!(grown < 64, "{grown} MiB");
    drop(unfinished);
    eventually(
        Duration::from_secs(10),
        "what they held is free again",
        || match scrape::metrics(router.admin())["router_client_memory_bytes"] {
            0.0 => Ok(()),
            held => Err(format!("{held}")),
        },
    );
}

#[test]
fn unread_replies_of_a_node_do_not_pile_up_in_the_kernel() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let mut bystander = Client::connect(node.addr());
    bystander.set("big", vec![b'b'; 1_000_000]);
    let mut greedy = Client::connect(node.addr());
    greedy.send(format!("get{}\r\n", " big".repeat(8)));
    eventually(
        Duration::from_secs(10),
        "the node keeps what is not read",
        || match bystander.stat("read_buf_bytes") {
            0 => Err("nothing".to_owned()),
            _some => Ok(()),
        },
    );
    let peer = greedy.stream().local_addr().expect("an address");
    let queued = Socket::find(node.addr(), peer).expect("a socket").unsent_bytes;
    // Unread replies must not pile up in kernel socket buffers. TCP memory is shared by the whole machine,
    // and 600 such clients would exhaust it on a 24 GiB machine.
    assert!((1..1 << 20).contains(&queued), "{queued} bytes");
}

/// A request for a megabyte or more that never ends: an unfinished set, or a get whose reply is not read.
fn greedy_requests(number: usize) -> Vec<u8> {
    const VALUE: usize = 1_000_000;
    match number % 3 {
        0 => [
            format!("set k{number} 0 0 {VALUE}\r\n").into_bytes(),
            vec![b'x'; VALUE],
        ]
        .concat(),
        1 => {
            // Build a binary SET with flags, expiry and a key of one byte, but leave out the last byte of its
            // value.
            let body = u32::try_from(VALUE + 9).expect("a short value").to_be_bytes();
            let mut frame = vec![0x80, 1, 0, 1, 8, 0, 0, 0];
            frame.extend(body);
            frame.resize(24 + 8, 0);
            frame.resize(frame.len() + VALUE, b'k');
            frame
        }
        _ => b"get big big big big\r\n".to_vec(),
    }
}

#[test]
#[ignore = "slow"]
fn clients_that_stop_halfway_or_do_not_read_share_a_bounded_memory_of_a_node() {
    let args = ["-t", "2", "-m", "16", "--connection-memory", "16MiB"];
    let node = Process::start(Program::CacheNode, &args);
    // A long request waits until the node closes a stalled client, which takes 5 s.
    let mut honest = Client::try_connect(node.addr(), Duration::from_secs(60)).expect("a connection");
    honest.set("big", vec![b'b'; 1_000_000]);
    let before = node.rss();
    // Each client sends from a thread of its own, because the node lets it wait for room.
    let greedy: Vec<_> = (0..45)
        .map(|number| {
            let mut client = Client::connect(node.addr());
            thread::spawn(move || {
                // Ignore send errors, because the node may disconnect this client for exceeding the memory limit.
                let _ = client.try_send(&greedy_requests(number));
                client
            })
        })
        .collect();
    eventually(Duration::from_secs(60), "stalled clients are closed", || {
        honest.set("mine", vec![b'm'; 100_000]);
        assert_eq!(honest.get("mine"), Some(vec![b'm'; 100_000]));
        match honest.stat("read_buf_oom") {
            closed @ ..10 => Err(format!("{closed}")),
            _enough => Ok(()),
        }
    });
    let greedy: Vec<Client> = greedy
        .into_iter()
        .map(|sender| sender.join().expect("a client"))
        .collect();
    await_warning(&node, "--connection-memory");
    let scraped = scrape::metrics(node.admin());
    let held = scraped["cache_node_connection_memory_bytes"];
    assert!(
        held > 0.0 && held <= scraped["cache_node_connection_memory_limit_bytes"],
        "{held}"
    );
    let grown = node.rss().saturating_sub(before) / MIB as u64;
    assert!(grown < 48, "{grown} MiB");
    drop(greedy);
    eventually(
        Duration::from_secs(10),
        "what they held is free again",
        || match honest.stat("read_buf_bytes") {
            0 => Ok(()),
            held => Err(format!("{held}")),
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_full_node_serves_many_readers_and_writers_of_large_values_in_little_more_than_its_memory() {
    const CLIENTS: usize = 100;
    let drive = tempfile::TempDir::new().expect("a scratch folder");
    let flash = format!("--flash={}:256m", drive.path().display());
    for more in [&[][..], &[flash.as_str()]] {
        let node = Process::start(Program::CacheNode, &[&["-t", "2", "-m", "64"], more].concat());
        let mut first = Client::connect(node.addr());
        let value = vec![b'v'; 1_000_000];
        for number in 0..80 {
            first.set(&format!("chunk{number}"), &value);
        }
        let code = node.memory("RssFile");
        let mut clients: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(node.addr())).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            client.send(format!("get chunk{} chunk79\r\n", number % 80));
        }
        thread::scope(|threads| {
            for (number, client) in clients.iter_mut().enumerate() {
                let value = &value;
                threads.spawn(move || {
                    while client.read_line().starts_with("VALUE") {
                        let read = client.try_read_exact(value.len() + 2).expect("the value");
                        assert!(read.starts_with(value));
                    }
                    client.set(&format!("new{number}"), value);
                });
            }
        });
        assert!(first.stat("get_hits") >= CLIENTS as u64 / 2, "{more:?}");
        // The connections may take 64 MiB. Clients that do not stall need a third of it.
        let peak = (node.memory("VmHWM") - code) / MIB as u64;
        assert!(peak < 64 + 64, "{more:?}: {peak} MiB");
    }
}
