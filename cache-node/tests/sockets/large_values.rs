//! Tests of values that the kernel reads straight into the store, and writes straight from it.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use socket2::SockRef;

use super::{eventually, line, stat};
use crate::support::{LOOPBACK, Running, ask};

fn start(args: &[&str]) -> Running {
    Running::start(&[&LOOPBACK[..], args].concat())
}

fn noise() -> Vec<u8> {
    let mut noise = vec![0; 1 << 20];
    SmallRng::seed_from_u64(1).fill(&mut noise[..]);
    noise
}

fn block(line: &str, value: &[u8]) -> Vec<u8> {
    [line.as_bytes(), b"\r\n", value, b"\r\n"].concat()
}

fn assert_value(client: &mut TcpStream, key: &str, flags: u32, value: &[u8]) {
    let expected = [
        block(&format!("VALUE {key} {flags} {}", value.len()), value),
        b"END\r\n".to_vec(),
    ]
    .concat();
    let mut found = vec![0; expected.len()];
    write!(client, "get {key}\r\n").unwrap();
    client.read_exact(&mut found).unwrap();
    assert!(found == expected, "{key}");
}

#[test]
fn each_storage_command_treats_a_large_value_like_a_small_one() {
    let node = start(&["-t", "1"]);
    let noise = noise();
    let (mut client, mut other) = (node.connect(), node.connect());
    // The line, the reply, and which request's value and flags the item has afterwards.
    let steps = [
        ("add k 1 0 300000", "STORED\r\n", (0, 1)),
        ("add k 2 0 300000", "NOT_STORED\r\n", (0, 1)),
        ("replace k 3 0 300000 noreply", "", (2, 3)),
        ("cas k 4 0 300000 1", "EXISTS\r\n", (2, 3)),
        ("ms aw== 300000 b F5 E77 s c", "HD s300000 c77\r\n", (4, 5)),
        ("cas k 6 0 300000 77", "STORED\r\n", (5, 6)),
        ("replace none 7 0 300000", "NOT_STORED\r\n", (5, 6)),
        (
            "set k 8 0 299998",
            "CLIENT_ERROR bad data chunk\r\nERROR\r\n",
            (5, 6),
        ),
    ];
    for (number, (line, reply, (kept, flags))) in steps.into_iter().enumerate() {
        let mut request = block(line, &noise[number..][..300_000]);
        if reply.contains("ERROR") {
            request.splice(request.len() - 2.., *b"none\r\n");
        }
        request.extend(block(&format!("set small {number} 0 1"), b"x"));
        // The request arrives in parts, so that one of them ends near each of its borders.
        let end = line.len() + 2 + 300_000;
        let mut sent = 0;
        for cut in [line.len() - 1 + number, 70_000, end - 4 + number] {
            let before: usize = stat(&mut other, "bytes_read").parse().unwrap();
            client.write_all(&request[sent..cut]).unwrap();
            let mut own_bytes = 0;
            eventually("the node has read the part", || {
                own_bytes += "stats\r\n".len();
                stat(&mut other, "bytes_read").parse::<usize>().unwrap() >= before + own_bytes + cut - sent
            });
            sent = cut;
        }
        ask(
            &mut client,
            &request[sent..],
            format!("{reply}STORED\r\n").as_bytes(),
        );
        assert_value(&mut other, "k", flags, &noise[kept..][..300_000]);
        assert_value(&mut other, "small", u32::try_from(number).unwrap(), b"x");
    }
}

#[test]
fn a_pipeline_of_large_binary_sets_is_stored() {
    let node = start(&["-t", "1"]);
    let noise = noise();
    let mut client = node.connect();
    let lens = [900_000, 20_000, 200_000, 5, 100_000];
    let mut requests = Vec::new();
    for (key, len) in (b'a'..).zip(lens) {
        // A quiet set with flags of 9, no expiry and a key of one byte.
        requests.extend([0x80, 0x11, 0, 1, 8, 0, 0, 0]);
        requests.extend(u32::try_from(len + 9).unwrap().to_be_bytes());
        requests.extend(
            [
                &[0; 12][..],
                &[0, 0, 0, 9, 0, 0, 0, 0, key],
                &noise[usize::from(key)..][..len],
            ]
            .concat(),
        );
    }
    let noop = |magic: u8| [&[magic, 0x0a][..], &[0; 22]].concat();
    ask(&mut client, &[requests, noop(0x80)].concat(), &noop(0x81));
    for (key, len) in ('a'..).zip(lens) {
        assert_value(
            &mut node.connect(),
            &key.to_string(),
            9,
            &noise[key as usize..][..len],
        );
    }
}

/// Stores one of 60 keys. Its flags are the place of its value in `noise`.
fn set_any(client: &mut TcpStream, noise: &[u8], rng: &mut SmallRng) {
    let (key, at, len) = (
        rng.random_range(0..60),
        rng.random_range(0..1000),
        rng.random_range(5000..300_000),
    );
    let request = block(&format!("set k{key} {at} 0 {len}"), &noise[at..][..len]);
    ask(client, &request, b"STORED\r\n");
}

/// Gets several of these keys, checks their values, and returns how many it has found.
fn check_any(client: &mut BufReader<TcpStream>, noise: &[u8], rng: &mut SmallRng) -> usize {
    let keys: String = (0..6).map(|_| format!(" k{}", rng.random_range(0..60))).collect();
    client
        .get_mut()
        .write_all(format!("get{keys}\r\n").as_bytes())
        .unwrap();
    let values = std::iter::from_fn(|| {
        let header = Some(line(client)).filter(|line| line != "END")?;
        let numbers: Vec<usize> = header
            .split(' ')
            .skip(2)
            .map(|word| word.parse().unwrap())
            .collect();
        let mut value = vec![0; numbers[1] + 2];
        client.read_exact(&mut value).unwrap();
        assert!(
            value[..numbers[1]] == noise[numbers[0]..][..numbers[1]],
            "{header}"
        );
        Some(())
    });
    values.count()
}

#[test]
fn readers_get_whole_values_while_other_threads_replace_them_and_move_their_pieces() {
    let node = start(&["-t", "3", "-m", "8"]);
    let noise = noise();
    let is_over = AtomicBool::new(false);
    let node = &node;
    let noise = &noise[..];
    let is_over = &is_over;
    std::thread::scope(|threads| {
        for seed in 0..3 {
            threads.spawn(move || {
                let mut client = BufReader::new(node.connect());
                let mut rng = SmallRng::seed_from_u64(seed);
                let mut hits = 0;
                while !is_over.load(Ordering::Relaxed) {
                    hits += check_any(&mut client, noise, &mut rng);
                    set_any(client.get_mut(), noise, &mut rng);
                }
                hits
            });
        }
        // Small items take frames from the large ones again and again.
        let writer = threads.spawn(|| {
            let mut client = node.connect();
            for round in 0..200 {
                let set = |number| block(&format!("set {round}:{number} 0 0 2000 noreply"), &noise[..2000]);
                ask(
                    &mut client,
                    &[(0..100).flat_map(set).collect(), b"mn\r\n".to_vec()].concat(),
                    b"MN\r\n",
                );
            }
        });
        let written = writer.join();
        is_over.store(true, Ordering::Relaxed);
        written.unwrap();
    });
    assert_ne!(stat(&mut node.connect(), "get_hits"), "0");
}

#[test]
fn a_crowd_that_reads_short_values_keeps_no_replies_in_the_node() {
    const READERS: usize = 300;
    let node = start(&["-t", "1", "-m", "8", "--connection-memory", "2MiB"]);
    let noise = noise();
    let mut first = node.connect();
    ask(
        &mut first,
        &block("set k 0 0 3000", &noise[..3000]),
        b"STORED\r\n",
    );
    let mut readers: Vec<TcpStream> = (0..READERS).map(|_| node.connect()).collect();
    for reader in &mut readers {
        SockRef::from(&*reader).set_recv_buffer_size(64 << 10).unwrap();
        write!(reader, "{}", format_args!("get{}\r\n", " k".repeat(150))).unwrap();
    }
    for reader in &readers {
        reader.peek(&mut [0]).unwrap();
    }
    assert!(stat(&mut first, "read_buf_bytes").parse::<usize>().unwrap() <= 2 << 20);
    let expected = [
        block("VALUE k 0 3000", &noise[..3000]).repeat(150),
        b"END\r\n".to_vec(),
    ]
    .concat();
    let mut found = vec![0; expected.len()];
    for reader in &mut readers {
        reader.read_exact(&mut found).unwrap();
        assert!(found == expected);
    }
}
