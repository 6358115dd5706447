//! Machines on the addresses 127.0.0.N, which need no privileges. Each site has ports of its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::client::Client;
use tests::process::{Process, Program};
use tests::{eventually, ports};

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
pub(super) const TOKEN: &str = "0123456789abcdef0123456789abcdef";
pub(super) const KEYS: usize = 200;

/// Runs a command of `hearth`. Returns its exit code, and all its output in one line.
pub(super) fn run(words: &[String]) -> (i32, String) {
    let mut command = Command::new(Program::Hearth.locate().expect("built"));
    let output = command
        .args(words)
        .stdin(Stdio::null())
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (
        output.status.code().unwrap_or(-1),
        Vec::from_iter(text.split_whitespace()).join(" "),
    )
}

pub(super) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Whether the output of `status --json` has this machine as up, with its server at `address`.
pub(super) fn has_server_at(status: &str, name: &str, address: &str) -> bool {
    let status: Value = serde_json::from_str(status).unwrap_or_default();
    let mut machines = status["machines"].as_array().into_iter().flatten();
    machines
        .any(|machine| machine["name"] == name && machine["state"] == "up" && machine["address"] == address)
}

pub(super) fn start(words: &[String]) -> Process {
    let args = Vec::from_iter(words.iter().map(String::as_str));
    Process::try_start(Program::Hearth, &args).unwrap_or_else(|error| panic!("{args:?}: {error}"))
}

pub(super) fn stop(mut member: Process) {
    member.signal(Signal::TERM);
    assert!(member.wait(TIMEOUT).success(), "{}", member.stderr());
}

pub(super) fn store(client: &mut Client, value: &str) {
    (0..KEYS).for_each(|key| client.set(&format!("key:{key}"), value));
}

/// How many keys have this value. No key has another.
#[track_caller]
pub(super) fn hits(client: &mut Client, value: &str) -> usize {
    let found = Vec::from_iter((0..KEYS).filter_map(|key| client.get(&format!("key:{key}"))));
    assert!(
        found.iter().all(|found| found == value.as_bytes()),
        "a stale value"
    );
    found.len()
}

/// A machine is known by the last number of its address. Its name and its disk have the same, unless options differ.
pub(super) struct Site {
    pub directory: TempDir,
    pub join: Vec<u8>,
    /// Options of all machines.
    pub options: String,
    pub running: BTreeMap<u8, Process>,
    admin_port: u16,
    server_port: u16,
    client_port: u16,
}

impl Site {
    pub(super) fn new(join: &[u8]) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        fs::write(directory.path().join("token"), TOKEN).expect("written");
        Self {
            directory,
            join: join.to_vec(),
            options: String::new(),
            running: BTreeMap::new(),
            admin_port: ports::unused(),
            server_port: ports::unused(),
            client_port: ports::unused(),
        }
    }

    /// A cluster of these machines that has the keys with the value `1`. The first one is its coordinator.
    pub(super) fn warm(join: &[u8]) -> Self {
        let mut site = Self::new(join);
        site.found();
        site.store(join[0], "1");
        site
    }

    pub(super) fn found(&mut self) {
        let lines = Vec::from_iter(self.join.iter().map(|number| (*number, self.line(*number, ""))));
        let (code, said) = thread::scope(|threads| {
            let init = self.command(self.join[0], "init");
            let init = threads.spawn(move || run(&init));
            self.boot_lines(&lines);
            init.join().expect("no panic")
        });
        assert_eq!(code, 0, "{said}");
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(super) fn admin(&self, number: u8) -> String {
        format!("127.0.0.{number}:{}", self.admin_port)
    }

    pub(super) fn server(&self, number: u8) -> SocketAddr {
        ([127, 0, 0, number], self.server_port).into()
    }

    /// An address for one connection that reaches a server as another member does.
    pub(super) fn linked(&self, number: u8) -> SocketAddr {
        super::link::relay(self.server(number), TOKEN)
    }

    /// The command line of a machine. Later options override earlier ones. Long timeouts suit a busy machine.
    pub(super) fn line(&self, number: u8, options: &str) -> Vec<String> {
        let join = Vec::from_iter(self.join.iter().map(|number| self.admin(*number))).join(",");
        let admin = self.admin(number);
        let port = self.client_port;
        let token = self.path("token");
        let (state, items) = (
            self.path(&format!("state{number}")),
            self.path(&format!("items{number}")),
        );
        let mut line = format!(
            "serve --name web{number} --advertise {admin} -l 127.0.0.{number} -p {port} --state {state}"
        );
        line += " --router-args=-t1 --router-args=--server-timeout=10s --router-args=--connect-timeout=10s";
        if !options.contains("--join") && !join.is_empty() {
            line += &format!(" --join {join}");
        }
        if !options.contains("--no-server") {
            line += &format!(
                " --persist {items} --server-args=-t1 --server-args=-p{}",
                self.server_port
            );
        }
        words(&format!(
            "{line} --admin-token {token} {} {options}",
            self.options
        ))
    }

    fn boot_lines(&mut self, lines: &[(u8, Vec<String>)]) {
        thread::scope(|threads| {
            let starts = Vec::from_iter(
                lines
                    .iter()
                    .map(|(number, line)| threads.spawn(|| (*number, start(line)))),
            );
            self.running
                .extend(starts.into_iter().map(|start| start.join().expect("it starts")));
        });
    }

    /// Starts machines at the same time, each with further options.
    pub(super) fn boot(&mut self, machines: &[(u8, &str)]) {
        let lines = Vec::from_iter(
            machines
                .iter()
                .map(|(number, options)| (*number, self.line(*number, options))),
        );
        self.boot_lines(&lines);
    }

    /// The options with which the disk and the name of a machine boot at another address.
    pub(super) fn disk_of(&self, number: u8) -> String {
        format!(
            "--name web{number} --state {}",
            self.path(&format!("state{number}"))
        )
    }

    /// Stops machines at the same time. They keep their items, as in a restart of the service.
    pub(super) fn stop(&mut self, numbers: &[u8]) {
        numbers
            .iter()
            .for_each(|number| self.running[number].signal(Signal::TERM));
        for number in numbers {
            let mut member = self.running.remove(number).expect("it runs");
            assert!(member.wait(TIMEOUT).success(), "{}", member.stderr());
        }
    }

    /// Stops a machine in good order. It loses its items.
    pub(super) fn shut_down(&mut self, number: u8) {
        self.stop(&[number]);
        fs::remove_dir_all(self.path(&format!("items{number}"))).expect("it had items");
    }

    pub(super) fn crash(&mut self, number: u8) {
        self.running.remove(&number).expect("it runs").kill();
    }

    pub(super) fn command(&self, at: u8, line: &str) -> Vec<String> {
        words(&format!(
            "{line} --router {} --admin-token {}",
            self.admin(at),
            self.path("token")
        ))
    }

    /// Runs a command that must succeed, and returns its output.
    #[track_caller]
    pub(super) fn hearth(&self, at: u8, line: &str) -> String {
        let (code, said) = run(&self.command(at, line));
        assert_eq!(code, 0, "hearth {line}: {said}");
        said
    }

    /// Waits until `hearth status` exits with `code`, and says all `words`.
    #[track_caller]
    pub(super) fn status_says(&self, at: u8, code: i32, words: &[&str]) -> String {
        eventually(TIMEOUT, &words.join(", "), || {
            match run(&self.command(at, "status")) {
                (found, said) if found == code && words.iter().all(|word| said.contains(word)) => Ok(said),
                (found, said) => Err(format!("{found}: {said}")),
            }
        })
    }

    /// Waits until all is well at each running machine, and the pool has these servers, each as `NAME=NUMBER`.
    #[track_caller]
    pub(super) fn has_servers(&self, expected: &str) {
        for at in self.running.keys() {
            eventually(TIMEOUT, &format!("machine {at} has {expected}"), || {
                let (code, said) = run(&self.command(*at, "status --json"));
                let status: Value = serde_json::from_str(&said).unwrap_or_default();
                let servers = status["pools"][0]["servers"].as_array().into_iter().flatten();
                let mut servers = Vec::from_iter(servers.map(|server| {
                    let [name, address] =
                        ["name", "address"].map(|field| server[field].as_str().unwrap_or_default());
                    format!("{name}={}", address.split(['.', ':']).nth(3).unwrap_or_default())
                }));
                servers.sort();
                let is_steady = status["routers"][0]["report"]["change"]["phase"] == "steady";
                match code == 0 && is_steady && servers.join(" ") == expected {
                    true => Ok(()),
                    false => Err(format!("{servers:?} {} {}", status["problems"], status["error"])),
                }
            });
        }
    }

    pub(super) fn client(&self, at: u8) -> Client {
        Client::behind_router(self.running[&at].addr())
    }

    pub(super) fn store(&self, at: u8, value: &str) {
        store(&mut self.client(at), value);
    }

    /// Checks that each running machine finds all keys.
    #[track_caller]
    pub(super) fn has_keys(&self, value: &str) {
        for at in self.running.keys() {
            assert_eq!(hits(&mut self.client(*at), value), KEYS, "at machine {at}");
        }
    }
}
