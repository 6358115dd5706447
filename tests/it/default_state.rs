//! A router without `--state` forgets neither a pending delete nor a resize, and refuses what it could forget.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tests::client::Client;
use tests::fault::{Fault, FaultProxy};
use tests::process::{DEFAULT_TIMEOUTS, Process, Program};
use tests::{eventually, ports, scrape, settle};

use crate::operator::hearth;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The same address and home directory for each start of a router.
struct Machine {
    home: TempDir,
    port: String,
}

impl Machine {
    fn new() -> Self {
        Self {
            home: TempDir::new().expect("a directory"),
            port: ports::unused().to_string(),
        }
    }

    fn start(&self, args: &[&str]) -> Process {
        start_in(self.home.path(), &[&["-p", &self.port], args].concat())
    }
}

fn start_in(home: &Path, args: &[&str]) -> Process {
    let variables = [("XDG_STATE_HOME", home.to_str().expect("a plain path"))];
    Process::start_with_env(Program::Router, &[&["-t", "1"], args].concat(), &variables)
}

fn nodes<const N: usize>() -> [Process; N] {
    [(); N].map(|()| Process::start(Program::CacheNode, &[]))
}

fn list(nodes: &[Process]) -> String {
    let named = nodes
        .iter()
        .zip('a'..)
        .map(|(node, name)| format!("{name}={}", node.addr()));
    Vec::from_iter(named).join(",")
}

fn keys() -> Vec<String> {
    Vec::from_iter((0..40).map(|number| format!("key:{number}")))
}

fn store(router: &Process, value: &str) {
    let mut client = Client::connect(router.addr());
    for key in keys() {
        eventually(TIMEOUT, "the key is stored", || {
            let reply = client.try_set(&key, 0, value.as_bytes()).expect("a reply");
            (reply == "STORED").then_some(()).ok_or(reply)
        });
    }
}

fn count_of(process: &Process, value: &str) -> usize {
    let mut client = Client::connect(process.addr());
    let found = keys().into_iter().filter_map(|key| client.get(&key));
    found.filter(|found| found == value.as_bytes()).count()
}

fn stop(mut router: Process) {
    router.signal(Signal::TERM);
    router.wait(TIMEOUT);
}

fn has_server(router: &Process, node: &Process) -> bool {
    let (_, topology) = scrape::get(router.admin(), "/topology");
    topology.contains(&node.addr().to_string())
}

#[test]
#[ignore = "slow"]
fn a_restart_keeps_the_writes_that_a_replica_has_missed() {
    let [a, b] = nodes();
    let link = FaultProxy::start(b.addr());
    let servers = format!("a={},b={}", a.addr(), link.addr());
    let args = [&["--replicated", &servers], &DEFAULT_TIMEOUTS[..]].concat();
    let machine = Machine::new();
    let mut router = machine.start(&args);
    settle(&router);
    store(&router, "old");
    link.set(Fault::Cut);
    store(&router, "new");
    router.kill();
    link.set(Fault::None);
    assert_eq!(count_of(&b, "old"), keys().len());

    let router = machine.start(&args);
    assert_eq!(count_of(&router, "old"), 0);
    settle(&router);
    assert_eq!(count_of(&b, "old"), 0);
    let directory = format!("hearth-router/127.0.0.1-{}", machine.port);
    assert_eq!(
        machine.home.path().join(directory).metadata().unwrap().mode() & 0o077,
        0
    );
}

#[test]
#[ignore = "slow"]
fn a_resize_outlasts_a_restart_and_a_takeover_even_if_no_written_server_is_left() {
    let [written, new] = nodes();
    let servers = format!("a={}", written.addr());
    let machine = Machine::new();
    let router = machine.start(&["--sharded", &servers]);
    settle(&router);
    store(&router, "old");
    let (code, said) = hearth(&router, &format!("replace a={} --yes", new.addr()));
    assert_eq!(code, 0, "{said}");
    store(&router, "new");
    stop(router);

    // Another option of the pool is no other list.
    let args = ["--sharded", &servers, "--hash", "ketama"];
    let mut router = machine.start(&args);
    settle(&router);
    assert_eq!(count_of(&router, "new"), keys().len());

    let elsewhere = Machine::new();
    let heir = elsewhere.start(&[&args[..], &["--take-over", &router.admin().to_string()]].concat());
    router.wait(TIMEOUT);
    stop(heir);
    let heir = elsewhere.start(&args);
    settle(&heir);
    assert!(has_server(&heir, &new) && !has_server(&heir, &written));
}

#[test]
#[ignore = "slow"]
fn a_resize_outlasts_a_new_address_and_a_new_option_for_the_state() {
    let [written, new] = nodes();
    let servers = format!("a={}", written.addr());
    let args = ["--sharded", &servers];
    let mut machine = Machine::new();
    let router = machine.start(&args);
    settle(&router);
    store(&router, "old");
    let (code, said) = hearth(&router, &format!("replace a={} --yes", new.addr()));
    assert_eq!(code, 0, "{said}");
    store(&router, "new");

    // A router that is running keeps its directory.
    let beside = start_in(
        machine.home.path(),
        &["-p", &ports::unused().to_string(), "--sharded", &servers],
    );
    assert!(has_server(&beside, &written));
    let directory = format!("hearth-router/127.0.0.1-{}", beside.addr().port());
    stop(beside);
    std::fs::remove_dir_all(machine.home.path().join(directory)).unwrap();
    stop(router);

    machine.port = ports::unused().to_string();
    let named = machine.home.path().join("named");
    for more in [&[][..], &["--state", named.to_str().unwrap()]] {
        let router = machine.start(&[&args[..], more].concat());
        settle(&router);
        assert_eq!(count_of(&router, "new"), keys().len(), "{more:?}");
        stop(router);
    }
}

#[test]
#[ignore = "slow"]
fn no_deleted_item_returns_if_one_restart_changes_the_directory_and_the_list() {
    let servers: [Process; 4] = nodes();
    let machine = Machine::new();
    let router = machine.start(&["--sharded", &list(&servers[..3])]);
    settle(&router);
    store(&router, "old");
    let (code, said) = hearth(&router, "remove c --yes");
    assert_eq!(code, 0, "{said}");
    let mut client = Client::connect(router.addr());
    for key in keys() {
        assert_eq!(client.ask(&format!("delete {key}")), "DELETED");
    }
    stop(router);

    let named = machine.home.path().join("named");
    let router = machine.start(&["--state", named.to_str().unwrap(), "--sharded", &list(&servers)]);
    settle(&router);
    assert_eq!(count_of(&router, "old"), 0);
}

#[test]
#[ignore = "slow"]
fn other_servers_get_a_fresh_start_that_leaves_the_former_ones_alone() {
    let [former, other] = nodes();
    let machine = Machine::new();
    let router = machine.start(&["--sharded", &format!("a={}", former.addr())]);
    settle(&router);
    store(&router, "former");
    stop(router);

    let missing = machine.home.path().join("missing.json");
    let refused = std::process::Command::new("timeout")
        .env("XDG_STATE_HOME", machine.home.path())
        .env_remove("STATE_DIRECTORY")
        .arg("20")
        .arg(Program::Router.locate().unwrap())
        .args(["-l", "127.0.0.1", "-p", &machine.port, "-c"])
        .arg(missing)
        .output();
    assert_eq!(
        refused.unwrap().status.code(),
        Some(2),
        "the saved list is not this file's"
    );

    let mut observer = Client::connect(former.addr());
    let connections = observer.stat("total_connections");
    let router = machine.start(&["--sharded", &format!("a={}", other.addr())]);
    settle(&router);
    assert_eq!(count_of(&router, "former"), 0);
    assert_eq!(observer.stat("total_connections"), connections);
    assert_eq!(count_of(&former, "former"), keys().len());
}

#[test]
#[ignore = "slow"]
fn without_a_writable_directory_a_router_serves_and_confirms_nothing_that_it_could_forget() {
    let mut servers: [Process; 2] = nodes();
    let no_directory = tempfile::NamedTempFile::new().unwrap();
    let router = start_in(
        no_directory.path(),
        &[
            "-p",
            &ports::unused().to_string(),
            "--replicated",
            &list(&servers),
        ],
    );
    assert!(
        router.stderr().contains("no state directory"),
        "{}",
        router.stderr()
    );
    let (code, said) = hearth(&router, "status");
    assert!(code == 1 && said.contains("no state directory"), "{said}");
    settle(&router);
    store(&router, "old");

    let (code, said) = hearth(&router, "remove b --yes");
    assert!(code != 0 && said.contains("a restart would undo"), "{said}");
    assert!(has_server(&router, &servers[1]));
    servers[1].kill();
    let mut client = Client::connect(router.addr());
    for key in keys() {
        let reply = client.try_set(&key, 0, b"new").unwrap();
        assert!(reply.starts_with("SERVER_ERROR"), "{key}: {reply}");
    }
}

#[test]
#[ignore = "slow"]
fn a_coordinator_stands_in_for_the_directory() {
    let mut servers: [Process; 3] = nodes();
    let list = list(&servers);
    let first = Process::start(Program::Router, &["--replicated", &list, "--coordinator", "own"]);
    let coordinator = format!("http://{}", first.admin());
    let args = [
        "--replicated",
        &list,
        "--coordinator",
        &coordinator,
        "--asynclog-disable",
    ];
    let router = Process::start(Program::Router, &args);
    settle(&router);
    let (code, said) = hearth(&router, "remove c --yes");
    assert_eq!(code, 0, "{said}");
    servers[1].kill();
    store(&router, "new");
}

#[test]
#[ignore = "slow"]
fn a_resize_is_refused_beside_a_router_that_would_not_follow_it() {
    for coordinator in [&[][..], &["--coordinator", "own"]] {
        let servers: [Process; 2] = nodes();
        let list = list(&servers);
        let machines = [Machine::new(), Machine::new()];
        let routers = [
            machines[0].start(&["--sharded", &list]),
            machines[1].start(&[&["--sharded", &list], coordinator].concat()),
        ];
        routers.iter().for_each(settle);
        eventually(TIMEOUT, "both routers have announced themselves", || {
            let item = Client::connect(servers[0].addr()).get("hearth.routers");
            let lines = String::from_utf8(item.unwrap_or_default()).unwrap();
            (lines.lines().count() == 2).then_some(()).ok_or(lines)
        });
        let (code, said) = hearth(&routers[1], "remove b --yes");
        assert!(
            code != 0 && said.contains("without a common coordinator"),
            "{said}"
        );
        assert!(has_server(&routers[1], &servers[1]));
        let (_, said) = hearth(&routers[1], "status");
        assert!(
            said.contains("fresh: no") && !said.contains("All is well"),
            "{said}"
        );
    }
}

#[test]
fn port_0_embedded_nodes_and_a_check_leave_no_directory() {
    let home = TempDir::new().unwrap();
    start_in(home.path(), &["--sharded", "127.0.0.1:1", "-p", "0"]);
    start_in(home.path(), &["--embedded", "1"]);
    let check = std::process::Command::new(Program::Router.locate().unwrap())
        .args([
            "--sharded",
            "127.0.0.1:1",
            "-p",
            "2",
            "--check-config",
            "--strict",
        ])
        .env("XDG_STATE_HOME", home.path())
        .output();
    assert!(check.unwrap().status.success());
    assert_eq!(home.path().read_dir().unwrap().count(), 0);
}
