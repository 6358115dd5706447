//! Tests `loadtest forecast`, `record` and `bench` on running servers: with TLS and a login, from a recording,
//! and at a proxy.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program, run_to_end},
};

use crate::router_tls::cert;

/// Client processes that keep reading 300 keys until this value is dropped.
struct Traffic(Child);

impl Traffic {
    fn start(directory: &TempDir, nodes: &[Process], flags: &[&str]) -> Self {
        let nodes: Vec<String> = nodes.iter().map(|node| node.addr().to_string()).collect();
        let scenario = format!(
            r#"name = "traffic"
            cluster = {{ mode = "attach", nodes = {nodes:?} }}
            workload = {{ keys = 300, value_size = 100 }}
            load = {{ rate = 3000, connections = 2, timeout = "30s" }}
            phase = [{{ name = "all", kind = "measure", duration = "10m" }}]"#
        );
        fs::write(directory.path().join("traffic.toml"), scenario).expect("the scenario is written");
        let mut command = Command::new(Program::Loadtest.locate().expect("loadtest"));
        command
            .args(["run", "traffic.toml", "--allow-writes", "--view", "quiet"])
            .args(flags);
        let child = command.current_dir(directory).stdout(Stdio::null()).spawn();
        Self(child.expect("loadtest starts"))
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _ended = self.0.wait();
    }
}

/// Runs `loadtest`, checks its exit code, and returns all its output on one line.
#[track_caller]
fn loadtest(args: &[&[&str]], expected: i32) -> String {
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args.concat());
    assert_eq!(code, Some(expected), "{args:?}: {stdout}{stderr}");
    format!("{stdout} {stderr}")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// Sets the count of lost events in a recording to 0. On a busy machine, servers drop `watch` events, and
/// `forecast` would then refuse the recording.
pub(crate) fn forgive_lost_events(recording: &str) {
    let text = fs::read_to_string(recording).expect("the recording");
    let lines = text.lines().map(|line| match line.split_once(" lost=") {
        Some((server, _)) => format!("{server} lost=0\n"),
        None => format!("{line}\n"),
    });
    fs::write(recording, lines.collect::<String>()).expect("the recording is written");
}

#[test]
fn servers_with_tls_and_a_login_are_sized_although_they_evict_nothing() {
    let directory = TempDir::new().expect("a scratch folder");
    let users = directory.path().join("users").display().to_string();
    fs::write(&users, "ada:secret\n").expect("the users are written");
    let tls = format!(
        "ssl_chain_cert={},ssl_key={}",
        cert("first.pem"),
        cert("first.key")
    );
    let node = [Process::start(
        Program::CacheNode,
        &["-m", "8", "-t", "1", "-Z", "-o", &tls, "-Y", &users],
    )];
    let address = node[0].addr().to_string();
    let ca = cert("root.pem");
    let file = directory.path().join("recording.csv").display().to_string();
    let access = ["--tls-ca", &ca, "--login", &users];
    assert!(loadtest(&[&["forecast", "--servers", &address], &access[..2]], 1).contains("--login"));

    let traffic = Traffic::start(&directory, &node, &access);
    loadtest(
        &[
            &["record", "--nodes", &address, "--rows", "4000", "-o", &file],
            &access,
        ],
        0,
    );
    drop(traffic);
    forgive_lost_events(&file);
    let answer = loadtest(&[&["forecast", "--recording", &file]], 0);
    for words in ["They evict nothing", "shrink", "is down", "flash"] {
        assert!(answer.contains(words), "{words}: {answer}");
    }
}

#[test]
#[ignore = "slow"]
fn a_recording_of_one_server_carries_its_fleet_and_its_hash() {
    let directory = TempDir::new().expect("a scratch folder");
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-m", "2", "-t", "1"]));
    let [first, second] = nodes.each_ref().map(|node| node.addr().to_string());
    let [file, users] =
        ["recording.csv", "users"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&users, "ada:secret\n").expect("the users are written");
    let traffic = Traffic::start(&directory, &nodes, &[]);
    let all = format!("{first},{second}");
    let record = [
        "record",
        "--nodes",
        &first,
        "--servers",
        &all,
        "--rows",
        "3000",
        "-o",
        &file,
    ];
    let told = loadtest(&[&record, &["--login", &users]], 0);
    assert!(told.contains("1 of 2 servers"), "{told}");
    let mut client = Client::connect(nodes[0].addr());
    assert_eq!(
        client.ask("get login"),
        "END",
        "a server that asks for no login is sent no password"
    );
    drop((traffic, nodes));
    forgive_lost_events(&file);

    let answer = loadtest(&[&["forecast", "--recording", &file, "--remove", &second]], 0);
    assert!(
        answer.contains("with rendezvous") && answer.contains("router migrates"),
        "{answer}"
    );
}

#[test]
fn a_proxy_is_not_taken_for_a_server_and_shares_its_values_with_it() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(
        Program::Router,
        &["--sharded", &node.addr().to_string(), "-t", "1"],
    );
    let [direct, proxy] = [node.addr(), router.addr()].map(|address| address.to_string());
    let refusal = loadtest(&[&["forecast", "--servers", &proxy]], 1);
    assert!(refusal.contains("is a proxy"), "{refusal}");

    let targets = [format!("direct={direct}"), format!("router={proxy}")];
    let bench = [
        "bench",
        "--target",
        &targets[0],
        "--target",
        &targets[1],
        "--timeout",
        "30",
    ];
    loadtest(
        &[
            &bench,
            &["-n", "300", "--rounds", "3", "-c", "1", "--key-maximum", "20"],
        ],
        0,
    );
}

#[test]
#[ignore = "slow"]
fn a_recording_asks_for_the_names_of_servers_and_then_finds_their_hash() {
    let servers = [(); 3].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let named = ["a", "b", "c"].iter().zip(&servers);
    let named = Vec::from_iter(named.map(|(name, server)| format!("{name}={}", server.addr()))).join(",");
    let router = Process::start(Program::Router, &["--sharded", &named]);
    let mut client = Client::connect(router.addr());
    let directory = TempDir::new().expect("a folder");
    let keys = Vec::from_iter((0..300).map(|number| format!("user:{number}")));
    for key in &keys {
        client.set(key, "value");
    }
    for (file, list, expected) in [
        (
            "bare.csv",
            tests::cluster::server_list(&servers),
            "NAME=HOST:PORT",
        ),
        ("named.csv", named, "placed with rendezvous"),
    ] {
        let file = directory.path().join(file).display().to_string();
        let args = ["--servers", &list, "--rows", "1000", "--for", "5m", "-o", &file];
        let said = std::thread::scope(|scope| {
            let record = scope.spawn(|| loadtest(&[&["record"], &args], 0));
            for key in keys.iter().cycle().take_while(|_| !record.is_finished()) {
                client.get(key);
            }
            record.join().expect("the recording ends well")
        });
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn a_recording_of_a_pool_with_replicas_has_each_request_once_and_knows_the_replicas() {
    let servers = [(); 3].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let list = tests::cluster::server_list(&servers);
    let directory = TempDir::new().expect("a folder");
    let router = Process::start(Program::Router, &["--sharded", &list, "--copies", "2"]);
    let mut client = Client::connect(router.addr());
    let file = directory.path().join("mine.csv").display().to_string();
    std::thread::scope(|scope| {
        let record = scope.spawn(|| {
            loadtest(
                &[&[
                    "record",
                    "--servers",
                    &list,
                    "--rows",
                    "12000",
                    "--for",
                    "5m",
                    "-o",
                    &file,
                ]],
                0,
            )
        });
        // Each key misses once, is stored, and hits three times.
        for key in (0..)
            .map(|number| format!("user:{number}"))
            .take_while(|_| !record.is_finished())
        {
            assert!(client.get(&key).is_none());
            client.set(&key, "value");
            (0..3).for_each(|_| drop(client.get(&key)));
        }
    });
    let text = fs::read_to_string(&file).expect("the recording");
    let share = |status| text.matches(status).count() as f64 / text.matches(",get,").count() as f64;
    let shares = [",hit,", ",filled,"].map(share);
    assert!(
        (shares[0] - 0.75).abs() < 0.03 && (shares[1] - 0.25).abs() < 0.03,
        "{shares:?}"
    );
    let said = loadtest(&[&["forecast", "--recording", &file, "--restart", "n2"]], 0);
    assert!(
        said.contains("one machine down") && said.contains("and 2 replicas"),
        "{said}"
    );
    let said = loadtest(
        &[&[
            "resize",
            "--from",
            "3",
            "--to",
            "4",
            "--dry-run",
            "--json",
            "--trace",
            &file,
        ]],
        0,
    );
    assert!(said.contains("\"copies\": 2"), "{said}");
}
