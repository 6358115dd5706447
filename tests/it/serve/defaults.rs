//! What a member finds by itself, and a machine that is alone.

use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use tests::client::Client;
use tests::network::Network;
use tests::process::{Process, Program};
use tests::{eventually, ports};

use super::site::{KEYS, Site, TIMEOUT, has_server_at, hits, run, start, stop, store, words};
use crate::manual::root;

/// Removes the directory in /dev/shm that a member has logged.
struct SharedMemory(String);

impl Drop for SharedMemory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn a_machine_alone_needs_nothing_keeps_its_items_and_is_emptied_when_it_joins() {
    let site = Site::new(&[]);
    let (admin, port) = (site.admin(1), ports::unused());
    let line = format!(
        "serve -m 16 --advertise {admin} -p {port} --server-args=-p{}",
        site.server(1).port()
    );
    let boot = |line: &str| {
        let (args, home) = (Vec::from_iter(line.split(' ')), site.path("home"));
        let variables = [("HOME", &*home), ("XDG_STATE_HOME", ""), ("STATE_DIRECTORY", "")];
        Process::start_with_env(Program::Hearth, &args, &variables)
    };
    let member = boot(&line);
    let log = member.stderr();
    let in_memory = log
        .split(['=', ' ', '\n'])
        .find(|word| word.starts_with("/dev/shm/hearth-serve-"));
    let _items = SharedMemory(in_memory.expect("the log names the items").to_owned());
    assert!(
        log.lines().take(3).any(|line| line.contains("TTL jitter is on")),
        "{log}"
    );
    eventually(TIMEOUT, "all is well", || {
        let (code, said) = run(&words(&format!("status --router {admin}")));
        let is_well = code == 0 && said.contains("one machine") && said.ends_with("All is well.");
        is_well.then_some(()).ok_or(said)
    });
    let (code, said) = run(&words(&format!("init --router {admin}")));
    assert!(code == 2 && said.contains("needs no `hearth init`"), "{said}");
    let mut client = Client::behind_router(member.addr());
    assert_eq!(client.stats("settings")["item_size_max"], "1048576");
    store(&mut client, "0");
    assert_eq!(
        (client.ask("flush_all"), hits(&mut client, "0")),
        ("OK".to_owned(), 0)
    );
    store(&mut client, "1");
    stop(member);

    let joining = format!("{line} --join {admin} --admin-token {}", site.path("token"));
    let memcached = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
    let (code, said) = run(&words(&format!(
        "{joining} --state {}",
        site.path("home/.local/state/hearth")
    )));
    assert!(
        code == 2 && said.contains("If memcached still runs, stop it"),
        "{said}"
    );
    drop(memcached);
    let member = boot(&line);
    assert_eq!(hits(&mut Client::behind_router(member.addr()), "1"), KEYS);
    stop(member);

    let member = boot(&joining);
    site.hearth(1, "init");
    assert_eq!(hits(&mut Client::behind_router(member.addr()), "1"), 0);
}

#[test]
fn members_use_passwords_and_mutual_tls() {
    let mut site = Site::new(&[2, 3]);
    fs::write(site.path("users"), "shop:secret\n").expect("written");
    let certificates = root()
        .join("cache-node/tests/sockets/certs")
        .display()
        .to_string();
    site.options = format!(
        "-Y {} --tls-cert {certificates}/first.pem --tls-key {certificates}/first.key --tls-ca {certificates}/root.pem \
         --router-args=--tls-server-name=localhost",
        site.path("users")
    );
    site.found();
    let logged_in = |at| {
        let mut client = site.client(at);
        client.set("login", "shop secret");
        client
    };
    store(&mut logged_in(2), "1");
    assert_eq!(hits(&mut logged_in(3), "1"), KEYS);
    assert!(site.client(2).ask("get key:1").starts_with("CLIENT_ERROR"));
    let plain = Client::connect(site.server(2)).try_set("login", 0, b"shop secret");
    assert!(
        !plain.is_ok_and(|reply| reply == "STORED"),
        "the server needs TLS"
    );
}

#[test]
#[ignore = "needs root"]
fn members_find_their_addresses_and_name_a_closed_port() {
    let mut network = match Network::new() {
        Ok(network) => network,
        Err(reason) => return crate::skipped("several machines", &reason),
    };
    let machines = [1, 2].map(|number| network.machine(number, Duration::ZERO));
    let site = Site::new(&[]);
    let token = format!("--admin-token {}", site.path("token"));
    let boot = |number: usize, options: &str| {
        let state = site.path(&format!("state{number}"));
        let line = format!("serve --join 10.0.0.1 {token} --state {state} --persist off {options}");
        machines[number - 1].on(|| start(&words(&line)))
    };
    let status_says = |number: usize, code: i32, expected: &str| {
        eventually(TIMEOUT, expected, || {
            match machines[number - 1].on(|| run(&words("status"))) {
                (found, said) if found == code && said.contains(expected) => Ok(()),
                (found, said) => Err(format!("{found}: {said}")),
            }
        });
    };
    let _first = boot(1, "");
    let (code, said) = machines[0].on(|| run(&words(&format!("init {token}"))));
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    assert!(code == 0 && said.contains(&host), "{said}");
    let client =
        |number: usize| machines[number - 1].on(|| Client::behind_router(([127, 0, 0, 1], 11211).into()));
    store(&mut client(1), "1");

    let firewall = "prohibit to 10.0.0.2 ipproto tcp dport 11212";
    machines[0].run(&format!("ip rule add {firewall}"));
    let mut second = boot(2, "--name web2");
    status_says(1, 1, "Open TCP port 11212");
    machines[0].run(&format!("ip rule del {firewall}"));
    let web2_is_at = |address: &str| {
        status_says(1, 0, "web2 up");
        eventually(TIMEOUT, address, || {
            let (code, said) = machines[0].on(|| run(&words("status --json")));
            (code == 0 && has_server_at(&said, "web2", address))
                .then_some(())
                .ok_or(said)
        });
    };
    web2_is_at("10.0.0.2:11212");

    machines[1].run("ip address del 10.0.0.2/24 dev eth0; ip address add 10.0.0.9/24 dev eth0");
    web2_is_at("10.0.0.9:11212");
    status_says(2, 0, "2 of 2 replicas");
    assert!(second.is_running());
    assert_eq!(hits(&mut client(2), "1"), KEYS);
}

#[test]
fn a_founding_logs_no_resize_and_no_epoch_but_the_first() {
    let mut site = Site::new(&[2, 3, 4]);
    site.found();
    super::healing::await_voters(&site, "web2 web3 web4");
    for member in site.running.values() {
        let log = member.stderr();
        let counts =
            ["resize", "epoch=", "no router that this one reaches"].map(|words| log.matches(words).count());
        assert_eq!(counts, [0, 1, 0], "{log}");
    }
}
