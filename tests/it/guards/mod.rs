//! A command does what it says, no more and no less.

mod changes;
mod deletes;
mod injection;
mod new_values;
mod old_servers;
mod options;
mod own_items;
mod races;
mod refused_deletes;

use std::net::SocketAddr;

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program},
};

fn node() -> Process {
    Process::start(Program::CacheNode, &["-m", "64", "-t", "1"])
}

/// A router with a state directory. A busy test machine must not cause timeouts, which would cost hits.
struct Router {
    process: Process,
    _state: TempDir,
}

impl Router {
    fn start(args: &[&str]) -> Self {
        let state = TempDir::new().expect("a scratch folder");
        let directory = state.path().display().to_string();
        let usual = [
            "-t",
            "2",
            "--state",
            &directory,
            "--server-timeout",
            "10s",
            "--connect-timeout",
            "10s",
        ];
        Self {
            process: Process::start(Program::Router, &[&usual, args].concat()),
            _state: state,
        }
    }

    /// A router in front of one server, which is called `a`.
    fn before(server: SocketAddr, args: &[&str]) -> Self {
        Self::start(&[&["--sharded", &format!("a={server}")], args].concat())
    }

    fn client(&self) -> Client {
        Client::connect(self.process.addr())
    }

    /// Runs `hearth` with these words. Returns its exit code, and all its output in one line.
    fn hearth(&self, words: &str) -> (i32, String) {
        crate::operator::hearth(&self.process, words)
    }
}

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn store(client: &mut Client, keys: &[String]) {
    for part in keys.chunks(500) {
        let sets = part.iter().map(|key| format!("set {key} 0 0 1\r\nv\r\n"));
        client.exchange(String::from_iter(sets), "STORED\r\n".repeat(part.len()));
    }
}

fn hits(client: &mut Client, keys: &[String]) -> usize {
    let found = |part| client.try_get_all(part).expect("a reply").expect("no error");
    keys.chunks(200).flat_map(found).flatten().count()
}

/// A request of the binary protocol.
fn frame(opcode: u8, extras: &[u8], key: &[u8], value: &[u8]) -> Vec<u8> {
    let body = [extras, key, value].concat();
    let mut frame = vec![0x80, opcode];
    frame.extend(u16::try_from(key.len()).expect("a short key").to_be_bytes());
    frame.extend([u8::try_from(extras.len()).expect("few extras"), 0, 0, 0]);
    frame.extend(u32::try_from(body.len()).expect("a short body").to_be_bytes());
    frame.extend([0; 12]);
    [frame, body].concat()
}

/// Reads a reply of the binary protocol: its status, its cas unique and its body.
fn read_frame(client: &mut Client) -> (u16, u64, Vec<u8>) {
    let head = client.try_read_exact(24).expect("a frame");
    let number = |from: usize, to: usize| {
        head[from..to]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    };
    let body = client.try_read_exact(usize::try_from(number(8, 12)).expect("a length"));
    (
        u16::from_be_bytes([head[6], head[7]]),
        number(16, 24),
        body.expect("a body"),
    )
}

/// Whether this machine has a stock memcached. The current release is optional everywhere.
fn available(program: Program) -> bool {
    match program.locate() {
        Ok(_) => return true,
        Err(why) if program == Program::CurrentMemcached => {
            crate::say_skipped("a guard at the current memcached", &why)
        }
        Err(why) => crate::skipped("a guard at memcached", &why),
    }
    false
}
