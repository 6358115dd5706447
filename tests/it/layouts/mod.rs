//! Every layout of routes keeps the promises, or says that it does not.

mod delayed_flush;
mod edits;
mod gutters;
mod statements;
mod table;

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape, settle,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Two routers with one coordinator. The pool `A` has the servers `a0` and `a1`, and the pool `B` has `b0`.
struct Site {
    routers: Vec<Process>,
    /// `a0`, `a1`, `b0`, and then those that were started later.
    servers: Vec<Process>,
    /// Has the directories `first` and `second` with the routers' states, and the files `first.json` and `second.json`.
    directory: TempDir,
}

fn node() -> Process {
    Process::start(Program::CacheNode, &["-m", "16", "-t", "1"])
}

fn json_of(router: &Process, path: &str) -> Value {
    serde_json::from_str(&scrape::get(router.admin(), path).1).expect("JSON")
}

/// Each promise that `router` says it does not keep, with the reason.
fn reasons(router: &Process) -> Vec<(String, String)> {
    let checks = json_of(router, "/checks");
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let unkept = checks["unkept_promises"].as_array().expect("a list").iter();
    Vec::from_iter(unkept.map(|entry| (text(&entry["promise"]), text(&entry["why"]))))
}

impl Site {
    fn start(route: &Value, more: &[&str]) -> Self {
        let servers = vec![node(), node(), node()];
        let states = TempDir::new().expect("a folder");
        let [a0, a1, b0] = [0, 1, 2].map(|index: usize| servers[index].addr());
        let pools = json!({"A": {"servers": [format!("a0={a0}"), format!("a1={a1}")]},
            "B": {"servers": [format!("b0={b0}")]}});
        let config = json!({"pools": pools, "route": route}).to_string();
        let mut routers: Vec<Process> = Vec::new();
        for name in ["first", "second"] {
            let coordinator = routers.first().map(|first| format!("http://{}", first.admin()));
            let state = states.path().join(name).display().to_string();
            let file = format!("{state}.json");
            std::fs::write(&file, &config).expect("a file");
            // Servers stop answering here, but a busy machine alone must cause no timeouts.
            let mut args = vec!["-t", "1", "--server-timeout", "2s", "--connect-timeout", "2s"];
            args.extend(["-c", &file, "--state", &state]);
            args.extend(["--coordinator", coordinator.as_deref().unwrap_or("own")]);
            routers.push(Process::start(Program::Router, &[&args, more].concat()));
        }
        let site = Self {
            routers,
            servers,
            directory: states,
        };
        site.await_calm();
        site
    }

    fn client(&self, router: usize) -> Client {
        Client::connect(self.routers[router].addr())
    }

    /// Waits until both routers serve, and use all servers.
    #[track_caller]
    fn await_calm(&self) {
        for router in &self.routers {
            settle(router);
        }
    }

    /// Runs `hearth` at the second router, and expects it to succeed.
    #[track_caller]
    fn change(&self, words: &str) {
        let (code, said) = crate::operator::hearth(&self.routers[1], &format!("{words} --yes --within 60s"));
        assert_eq!(code, 0, "{words}: {said}");
    }

    /// Starts another server, and returns its address.
    fn spare(&mut self) -> String {
        self.servers.push(node());
        self.servers[self.servers.len() - 1].addr().to_string()
    }

    /// Lets `a1` hang while `meanwhile` runs.
    #[track_caller]
    fn hang(&self, meanwhile: impl FnOnce()) {
        self.servers[1].freeze();
        meanwhile();
        self.servers[1].signal(Signal::CONT);
        self.await_calm();
    }

    fn store_all(&self, router: usize, value: &str) {
        eventually(TIMEOUT, "all keys are stored", || {
            let replies = send_all(&mut self.client(router), |index| set(index, value));
            (replies == ["STORED"; KEYS])
                .then_some(())
                .ok_or(replies.join(" "))
        });
    }

    /// The promises that the routers say they do not keep.
    fn unkept(&self) -> Vec<String> {
        Vec::from_iter(reasons(&self.routers[0]).into_iter().map(|(promise, _)| promise))
    }
}

const KEYS: usize = 40;

fn key(index: usize) -> String {
    format!("row{index}:value")
}

/// Sends one command for each key at once, so that their timeouts pass together. Returns the first line of each reply.
fn send_all(client: &mut Client, command: impl Fn(usize) -> String) -> Vec<String> {
    client.send(String::from_iter((0..KEYS).map(|index| command(index) + "\r\n")));
    (0..KEYS).map(|_| client.read_line()).collect()
}

fn set(index: usize, value: &str) -> String {
    format!("set {} 0 3600 {}\r\n{value}", key(index), value.len())
}

/// Reads each key with a get of its own. An error counts as a miss.
fn read_all(client: &mut Client) -> Vec<Option<String>> {
    client.send(String::from_iter(
        (0..KEYS).map(|index| format!("get {}\r\n", key(index))),
    ));
    let read = |_| {
        client.read_line().starts_with("VALUE").then(|| {
            let value = client.read_line();
            assert_eq!(client.read_line(), "END");
            value
        })
    };
    (0..KEYS).map(read).collect()
}
