//! Tests `playground`, and `run --router` on a running cluster.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal};
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, Layout},
    eventually,
    process::{Program, run_to_end},
    scrape,
};

use super::{children_of, number, outcome, run_directory};

struct Playground(Child);

impl Drop for Playground {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _ended = self.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn the_commands_that_the_playground_prints_work_and_ctrl_c_ends_everything() {
    let scratch = TempDir::new().expect("a scratch folder");
    let mut command = Command::new(Program::Loadtest.locate().expect("loadtest"));
    command.args(["playground", "--port", "0", "--admin", "0"]);
    command.env("TMPDIR", scratch.path()).env_remove("CARGO");
    let mut playground = Playground(command.stdout(Stdio::piped()).spawn().expect("it starts"));
    let lines = BufReader::new(playground.0.stdout.take().expect("a pipe")).lines();
    let commands = lines.filter_map(|line| {
        let line = line.ok()?;
        Some(
            line.strip_prefix("  loadtest ")
                .or(line.strip_prefix("  kill -9 "))?
                .to_owned(),
        )
    });
    let mut commands: Vec<String> = commands.take(6).collect();
    assert_eq!(commands.len(), 6, "{commands:?}");
    let crashing = Pid::from_raw(commands.remove(2).parse().expect("a process id")).expect("a process");
    // `status` comes first.
    commands[..3].rotate_right(1);
    let run = |command: &str| run_to_end(Program::Loadtest, &Vec::from_iter(command.split(' ')));
    eventually(
        Duration::from_secs(60),
        "all is well, and there is traffic",
        || match run(&commands[0]) {
            (Some(0), status, _)
                if status
                    .lines()
                    .any(|line| line.starts_with("Hit rate") && line.contains('%')) =>
            {
                Ok(())
            }
            other => Err(format!("{other:?}")),
        },
    );
    let admin = commands[0]
        .rsplit(' ')
        .next()
        .and_then(|admin| admin.parse().ok());
    let await_event = |words: &str| {
        eventually(Duration::from_secs(60), words, || {
            let (_, events) = scrape::get(admin.expect("an address"), "/misses");
            events.contains(words).then_some(()).ok_or(events)
        });
    };
    for (command, event) in commands[1..]
        .iter()
        .zip(["warm_change", "cold_change", "", "a left"])
    {
        let (code, stdout, stderr) = run(command);
        assert_eq!(code, Some(0), "{command}: {stdout}{stderr}");
        await_event(event);
    }
    let connections = scrape::metrics(admin.expect("an address"))["router_client_connections_total"];
    assert!(
        connections < 20.0,
        "the traffic keeps its connection: {connections}"
    );
    rustix::process::kill_process(crashing, Signal::KILL).expect("the signal is sent");
    await_event("b restarted empty");
    let started = children_of(playground.0.id());
    assert_eq!(started.len(), 6, "five servers and a router");
    rustix::process::kill_process(Pid::from_child(&playground.0), Signal::INT).expect("the signal is sent");
    assert_eq!(playground.0.wait().expect("it ends").code(), Some(0));
    assert!(
        started
            .iter()
            .all(|pid| !Path::new(&format!("/proc/{pid}")).exists())
    );
    assert_eq!(fs::read_dir(scratch.path()).expect("readable").count(), 0);
}

#[test]
fn an_address_in_use_is_named_with_its_option() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("an address");
    for (command, option) in [
        (
            format!("playground --admin 0 --port {}", address.port()),
            "--port",
        ),
        (format!("playground --port 0 --admin {address}"), "--admin"),
        (format!("run builtin:smoke --live {address}"), "--live"),
        (format!("run builtin:smoke --prom {address}"), "--prom"),
    ] {
        let (code, _, stderr) = run_to_end(Program::Loadtest, &Vec::from_iter(command.split(' ')));
        let is_named = stderr.contains(&format!("{address} is in use")) && stderr.contains(option);
        assert!(code == Some(1) && is_named, "{command}: {stderr}");
    }
}

#[test]
#[ignore = "slow"]
fn a_running_router_gets_traffic_without_a_file_if_writes_are_allowed() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    let out = TempDir::new().expect("a scratch folder");
    let run = |router: String, flags: &[&str]| {
        let directory = out.path().to_str().expect("a plain path");
        let args = [
            "run",
            "--router",
            &router,
            "--out",
            directory,
            "--time-scale",
            "0.05",
            "--set",
            "load.timeout=30s",
        ];
        run_to_end(Program::Loadtest, &[&args, flags].concat())
    };
    let (code, _, stderr) = run(cluster.addr().to_string(), &[]);
    assert!(code == Some(2) && stderr.contains("--allow-writes"), "{stderr}");
    let (code, stdout, stderr) = run(cluster.addr().to_string(), &["--allow-writes"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    assert!(number(&outcome(&run_directory(out.path())), "/measured/run/totals/hits") > 0);
    let steady = ["--set=phase.fill.until=steady", "--set=phase.fill.max=10s"];
    let (code, stdout, stderr) = run(
        cluster.addr().to_string(),
        &[&steady[..], &["--allow-writes"]].concat(),
    );
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    let said = Vec::from_iter(stdout.split_whitespace()).join(" ");
    assert!(
        said.contains("still filling") && said.contains("could not start warm"),
        "{said}"
    );
}
