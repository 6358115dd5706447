//! A client's bytes never become a command at a server.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tests::{
    client::Client,
    process::{Process, Program},
};

use super::{Router, frame};

const SEED: u64 = 54;
const REQUESTS: usize = 1500;
/// No request makes the router send this, because its flush policy is `deny`.
const COMMAND: &[u8] = b"flush_all";

/// Text with the bytes at which some server may end a line or a word.
fn text(random: &mut StdRng, may_end_line: bool) -> Vec<u8> {
    let parts: [&[u8]; 9] = [
        b"k",
        b"\0",
        b"\r",
        b"\t",
        b"noreply",
        COMMAND,
        b" ",
        b"\n",
        b"\r\nflush_all\r\n",
    ];
    let choices = if may_end_line {
        parts.len()
    } else {
        parts.len() - 3
    };
    let count = random.random_range(1..4);
    (0..count)
        .flat_map(|_| parts[random.random_range(0..choices)])
        .copied()
        .collect()
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

/// One request in any of the three protocols. Each value is a command, in case a server loses the line before it.
fn request(random: &mut StdRng) -> Vec<u8> {
    let group = pick(
        random,
        &["detail dump", "items", "cachedump 1 1", "conns", "settings"],
    )
    .as_bytes();
    match random.random_range(0..4) {
        0 => frame(0x10, b"", &[group, &text(random, true)].concat(), b""),
        1 => {
            let shapes = [
                (0x00, 0),
                (0x09, 0),
                (0x01, 8),
                (0x02, 8),
                (0x04, 0),
                (0x05, 20),
                (0x0e, 0),
                (0x1c, 4),
                (0x1d, 4),
            ];
            let (opcode, extras) = pick(random, &shapes);
            let value = if matches!(opcode, 0x01 | 0x02 | 0x0e) {
                COMMAND
            } else {
                b""
            };
            frame(opcode, &vec![0; extras], &text(random, true), value)
        }
        _ => {
            let lines = [
                "set @ 0 0 9~",
                "append @ 0 0 9~",
                "cas @ 0 0 9 1~",
                "ms @ 9~",
                "ms k 9 O@ T9~",
                "ms # 9 b~",
                "get k @ k",
                "gat 9 @",
                "delete @",
                "incr @ 1",
                "touch @ 9",
                "mg @ v",
                "mg # b v",
                "md k P@",
                "ma @",
                "me # b",
                "stats detail dump@",
                "cache_memlimit 64@",
                "lru_crawler metadump 1@",
            ];
            let line = pick(random, &lines).bytes().flat_map(|byte| match byte {
                b'@' => text(random, false),
                b'#' => STANDARD.encode(text(random, true)).into_bytes(),
                b'~' => [b"\r\n", COMMAND].concat(),
                byte => vec![byte],
            });
            line.chain(*b"\r\n").collect()
        }
    }
}

fn no_request_runs_a_command(program: Program) {
    let server = Process::start(program, &["-t", "1"]);
    let router = Router::before(server.addr(), &["--flush-all-policy", "deny"]);
    let mut random = StdRng::seed_from_u64(SEED);
    let mut direct = Client::connect(server.addr());
    for _ in 0..REQUESTS {
        let request = request(&mut random);
        let mut client =
            Client::try_connect(router.process.addr(), Duration::from_secs(30)).expect("a connection");
        // The router closes the connection when it has the server's replies.
        let quit = if request[0] == 0x80 {
            frame(0x07, b"", b"", b"")
        } else {
            b"quit\r\n".to_vec()
        };
        client.send([request.as_slice(), &quit].concat());
        while client.try_read_line().is_ok() {}
        assert_eq!(
            direct.stat("cmd_flush"),
            0,
            "seed {SEED}: {}",
            request.escape_ascii()
        );
    }
    assert!(direct.stat("curr_items") > 10, "few requests were valid");
}

#[test]
fn no_request_runs_a_command_at_a_node() {
    no_request_runs_a_command(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn no_request_runs_a_command_at_memcached() {
    for program in [Program::Memcached, Program::CurrentMemcached] {
        if super::available(program) {
            no_request_runs_a_command(program);
        }
    }
}
