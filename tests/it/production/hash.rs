//! Takes a cluster to another hash by the steps of `docs/operate/change-hash.md`.

use std::{
    env,
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    thread,
};

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::{Client, REPLY_DEADLINE},
    eventually, ports,
    process::{Process, Program},
};

use super::{path, status_says};
use crate::operator::hearth;
use crate::operator_mistakes::{TIMEOUT, nodes};

const KEYS: usize = 200;
/// Prints how many of the keys pymemcache finds at the servers in its arguments.
const DIRECT_CLIENT: &str = "import sys; from pymemcache.client.hash import HashClient
print(len(HashClient(sys.argv[2:]).get_many([f'key:{n}' for n in range(int(sys.argv[1]))])))";

/// A client that goes to the other router when its connection ends, and repeats its request there.
struct Site {
    routers: [SocketAddr; 2],
    connection: Option<Client>,
}

impl Site {
    fn ask<T>(&mut self, request: impl Fn(&mut Client) -> std::io::Result<T>) -> T {
        eventually(TIMEOUT, "a router answers", || {
            if let Some(Ok(reply)) = self.connection.as_mut().map(&request) {
                return Ok(reply);
            }
            self.routers.reverse();
            self.connection = Client::try_connect(self.routers[0], REPLY_DEADLINE).ok();
            Err("no connection".to_owned())
        })
    }

    /// Reads each key, and then writes every fourth one again.
    fn round(&mut self, number: usize, versions: &mut [Option<usize>]) {
        for (place, version) in versions.iter_mut().enumerate() {
            let key = format!("key:{place}");
            let expected = version.map(|version| version.to_string().into_bytes());
            assert_eq!(
                self.ask(|client| client.try_get(&key)),
                Ok(expected),
                "{key} in round {number}"
            );
            if version.is_none() || (place + number).is_multiple_of(4) {
                assert_eq!(
                    self.ask(|client| client.try_set(&key, 0, number.to_string().as_bytes())),
                    "STORED"
                );
                *version = Some(number);
            }
        }
    }
}

/// Ends the traffic, also if the steps fail.
struct Stops<'s>(&'s AtomicBool);

impl Drop for Stops<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "slow"]
fn two_routers_go_to_another_hash_under_traffic_without_a_miss_or_an_old_value() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let addresses = Vec::from_iter(servers.iter().map(|server| server.addr().to_string()));
    let [clients, admins] = [(); 2].map(|()| [(); 2].map(|()| ports::unused_address()));
    let start = |router: usize, more: &str| {
        let port = clients[router].port();
        let admin = admins[router];
        let state = path(&directory, &router.to_string());
        let list = addresses.join(",");
        let line =
            format!("-t 1 -l 127.0.0.1 -p {port} --admin {admin} --state {state} --sharded {list} {more}");
        Process::try_start(Program::Router, &Vec::from_iter(line.split_whitespace()))
            .expect("the router starts")
    };
    let take_over = |more: &str| start(0, &format!("{more} --take-over {}", admins[0]));
    let joins = format!("--coordinator http://{}", admins[0]);
    let (_first, mut second) = (start(0, "--coordinator own"), start(1, &joins));
    status_says(&second, 0, "2 routers");

    let is_over = AtomicBool::new(false);
    let rounds = AtomicUsize::new(0);
    thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let mut site = Site {
                routers: clients,
                connection: None,
            };
            let mut versions = [None; KEYS];
            while !is_over.load(Relaxed) {
                site.round(rounds.fetch_add(1, Relaxed), &mut versions);
            }
        });
        let stops = Stops(&is_over);
        let await_traffic = || {
            let due = rounds.load(Relaxed) + 2;
            eventually(TIMEOUT, "a round of traffic", || {
                assert!(!traffic.is_finished(), "the traffic has failed");
                (rounds.load(Relaxed) >= due).then_some(()).ok_or(String::new())
            });
        };
        await_traffic();
        second.signal(Signal::TERM);
        second.wait(TIMEOUT);
        let _alone = take_over("");
        await_traffic();
        let alone = take_over("--hash pymemcache");
        let (code, said) = hearth(&alone, "wait");
        assert_eq!(code, 0, "{said}");
        await_traffic();
        let _first = take_over("--hash pymemcache --cluster new --coordinator own");
        let second = start(1, &format!("--hash pymemcache --cluster new {joins}"));
        status_says(&second, 0, "2 routers");
        await_traffic();
        drop(stops);
        traffic.join().expect("no miss and no old value");
        let mut client = Client::connect(second.addr());
        assert!((0..KEYS).all(|key| client.get(&format!("key:{key}")).is_some()));
    });

    let libraries = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/clients");
    let libraries = env::var_os("HEARTH_CLIENTS_DIR").map_or(libraries, Into::into);
    let mut python = Command::new(libraries.join("venv/bin/python"));
    match python
        .args(["-c", DIRECT_CLIENT, &KEYS.to_string()])
        .args(&addresses)
        .output()
    {
        Ok(direct) => assert_eq!(
            String::from_utf8_lossy(&direct.stdout).trim(),
            KEYS.to_string(),
            "{direct:?}"
        ),
        Err(error) => crate::skipped("pymemcache without the router", &error.to_string()),
    }
}
