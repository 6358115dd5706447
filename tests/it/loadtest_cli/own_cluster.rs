//! Tests `loadtest run` on a cluster that it did not start, while somebody else changes that cluster.

use std::{
    fs,
    net::SocketAddr,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

use super::{number, outcome, run_directory};

const TIMEOUT: Duration = Duration::from_secs(60);
/// After this many gets, each of the 400 keys has been read.
const ALL_KEYS_GETS: u64 = 5_000;

/// A router with the first three of four servers.
struct Cluster {
    router: Process,
    servers: Vec<Process>,
}

impl Cluster {
    fn start(server_timeout: &str) -> Self {
        let start = |_| Process::start(Program::CacheNode, &["-t", "1"]);
        let servers: Vec<Process> = (0..4).map(start).collect();
        let args = [
            "--sharded",
            &server_list(&servers[..3]),
            "-t",
            "1",
            "--server-timeout",
            server_timeout,
        ];
        Self {
            router: Process::start(Program::Router, &args),
            servers,
        }
    }

    fn post(&self, path: &str, body: &Value) {
        let (status, answer) = scrape::post(self.router.admin(), path, &body.to_string());
        assert!([200, 202].contains(&status), "{answer}");
    }

    /// The hits and the misses that the router has counted.
    fn counts(&self) -> [u64; 2] {
        let status: Value =
            serde_json::from_str(&scrape::get(self.router.admin(), "/status").1).expect("JSON");
        ["/get_hits", "/get_misses"].map(|name| number(&status, name))
    }

    /// Waits until the router has asked the servers why the first reads missed.
    fn wait_for_reasons(&self) {
        eventually(TIMEOUT, "the router has reasons", || {
            let answer = scrape::get(self.router.admin(), "/cluster/misses").1;
            let misses: Value = serde_json::from_str(&answer).expect("JSON");
            if misses["sentence"].is_string() {
                Ok(())
            } else {
                Err(answer)
            }
        });
    }

    fn wait_for_gets(&self) {
        let gets = || self.counts().iter().sum::<u64>();
        // In steps, so that a slow machine only has to make progress.
        let first = gets();
        for wanted in (1..=10).map(|step| first + step * ALL_KEYS_GETS / 10) {
            eventually(TIMEOUT, "more keys are read", || match gets() {
                gets if gets >= wanted => Ok(()),
                gets => Err(gets.to_string()),
            });
        }
    }
}

/// A run that goes on until the test ends it.
struct Run {
    child: Child,
    directory: TempDir,
    /// The router's misses when the cache was warm.
    misses_before: u64,
}

impl Run {
    fn start(cluster: &Cluster, router: SocketAddr) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        // At a fixed rate, requests would pile up on a slow machine. With more in flight, the router would count
        // misses of keys that the client is already storing.
        let scenario = r#"name = "mine"
            workload = { keys = 400, popularity = "uniform" }
            load = { mode = "closed", connections = 4, pipeline = 1, timeout = "30s" }
            backend = { latency = "fixed:0ms", timeout = "30s" }
            phase = [{ name = "all", kind = "measure", duration = "10m" }]"#;
        fs::write(directory.path().join("mine.toml"), scenario).expect("the scenario is written");
        let log = fs::File::create(directory.path().join("log")).expect("a log");
        let mut command = Command::new(Program::Loadtest.locate().expect("loadtest"));
        command.args([
            "run",
            "mine.toml",
            "--allow-writes",
            "--view",
            "plain",
            "--router",
            &router.to_string(),
        ]);
        let child = command
            .current_dir(&directory)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        let mut run = Self {
            child: child.expect("loadtest starts"),
            directory,
            misses_before: 0,
        };
        cluster.wait_for_gets();
        run.misses_before = cluster.counts()[1];
        run
    }

    fn wait_for(&self, words: &str) {
        eventually(TIMEOUT, words, || {
            let log = fs::read_to_string(self.directory.path().join("log")).expect("the log");
            if log.contains(words) { Ok(()) } else { Err(log) }
        });
    }

    /// Ends the run. Returns its outcome and its report.
    fn end(&mut self) -> (Value, String) {
        kill_process(Pid::from_child(&self.child), Signal::INT).expect("the signal is sent");
        self.child.wait().expect("it ends");
        let directory = run_directory(&self.directory.path().join("runs"));
        let mut outcome = outcome(&directory);
        // An interrupted run has all figures, but its report only says that it was interrupted.
        outcome["interrupted"] = false.into();
        fs::write(directory.join("run.json"), outcome.to_string()).expect("written");
        let (_, report, _) = run_to_end(Program::Loadtest, &["report", &directory.display().to_string()]);
        (outcome, report.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Ends the run once it has seen the event. Expects that its report names the event, and that the lost hits are
    /// the misses which the router has counted. Returns the report and the lost hits.
    fn expect(mut self, cluster: &Cluster, event: &str) -> (String, f64) {
        self.wait_for(event);
        cluster.wait_for_gets();
        let (outcome, report) = self.end();
        let events = outcome["measured"]["events"].as_array().expect("events").iter();
        let lost: f64 = events
            .filter_map(|event| event["after"]["extra_reads"].as_f64())
            .sum();
        let failed =
            ["errors", "timeouts"].map(|kind| number(&outcome, &format!("/measured/run/totals/{kind}")));
        let counted = (cluster.counts()[1] - self.misses_before + failed[0] + failed[1]) as f64;
        assert!(
            (lost - counted).abs() <= 10.0 + counted / 20.0,
            "{counted} counted: {report}"
        );
        assert!(
            report.contains(event) && !report.contains("memory") && !report.contains("unknown"),
            "{report}"
        );
        (report, lost)
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ended = self.child.kill();
        let _ended = self.child.wait();
    }
}

#[test]
#[ignore = "slow without a release build"]
fn a_warm_addition_is_named_and_costs_nothing_with_the_admin_address_too() {
    let cluster = Cluster::start("30s");
    let run = Run::start(&cluster, cluster.router.admin());
    let listeners = scrape::get(cluster.router.admin(), "/listeners").1;
    assert!(
        listeners.contains(&cluster.router.addr().to_string()),
        "{listeners}"
    );
    cluster.post(
        "/servers/add",
        &json!({"servers": [format!("n3={}", cluster.servers[3].addr())]}),
    );
    let (report, lost) = run.expect(&cluster, "n3 joined");
    assert!(lost <= 10.0, "{report}");
}

#[test]
#[ignore = "slow"]
fn a_cold_removal_is_named_with_its_price() {
    let cluster = Cluster::start("30s");
    let run = Run::start(&cluster, cluster.router.addr());
    let list = server_list(&cluster.servers[..2]);
    cluster.post(
        "/topology",
        &json!({"servers": Vec::from_iter(list.split(',')), "how": "cold", "force": true}),
    );
    let (report, lost) = run.expect(&cluster, "n2 left");
    assert!(lost > 80.0 && report.contains("without their values"), "{report}");
}

#[test]
#[ignore = "slow"]
fn a_flush_is_named_with_its_price() {
    let cluster = Cluster::start("30s");
    let run = Run::start(&cluster, cluster.router.addr());
    assert_eq!(
        Client::behind_router(cluster.router.addr()).ask("flush_all"),
        "OK"
    );
    let (report, lost) = run.expect(&cluster, "all servers were emptied");
    assert!(lost > 350.0, "{report}");
}

/// Only the router's events show these. One run has all three, as each takes some seconds.
#[test]
#[ignore = "slow"]
fn a_flush_of_one_server_a_quick_restart_and_a_delete_by_prefix_are_named_with_their_price() {
    let mut cluster = Cluster::start("30s");
    let run = Run::start(&cluster, cluster.router.admin());
    // The router finds a flush by comparing two answers of a server.
    cluster.wait_for_reasons();
    assert_eq!(Client::connect(cluster.servers[0].addr()).ask("flush_all"), "OK");
    run.wait_for("n0 was emptied");
    cluster.servers[1].kill();
    cluster.servers[1] = Process::restart_node(cluster.servers[1].addr());
    run.wait_for("n1 restarted empty");
    cluster.wait_for_gets();
    cluster.post("/keys/delete", &json!({"prefix": "loadtest:"}));
    let (report, lost) = run.expect(&cluster, "the keys loadtest:* were deleted");
    assert!(lost > 550.0, "{report}");
}

#[test]
#[ignore = "slow without a release build"]
fn a_server_that_is_down_from_the_start_is_named() {
    let mut cluster = Cluster::start("30s");
    cluster.servers[1].kill();
    let mut client = Client::behind_router(cluster.router.addr());
    eventually(TIMEOUT, "the router has marked n1", || {
        for key in 0..20 {
            client.ask(&format!("get k{key}"));
        }
        let servers = scrape::get(cluster.router.admin(), "/topology").1;
        if servers.contains("tko") {
            Ok(())
        } else {
            Err(servers)
        }
    });
    let mut run = Run::start(&cluster, cluster.router.addr());
    run.wait_for("n1 was down from the start");
    let (_, report) = run.end();
    assert!(report.starts_with("n1 was down from the start."), "{report}");
    assert!(
        !report.contains("longer") && !report.contains("unknown"),
        "{report}"
    );
}

#[test]
#[ignore = "slow"]
fn a_server_that_is_killed_and_returns_is_named_with_its_price() {
    let mut cluster = Cluster::start("30s");
    let run = Run::start(&cluster, cluster.router.addr());
    cluster.servers[1].kill();
    run.wait_for("n1 stopped answering");
    cluster.servers[1] = Process::restart_node(cluster.servers[1].addr());
    run.wait_for("n1 is back");
    let (report, lost) = run.expect(&cluster, "n1 stopped answering");
    assert!(lost > 80.0, "{report}");
}

#[test]
#[ignore = "slow"]
fn a_server_that_stalls_is_named_with_its_price() {
    let cluster = Cluster::start("300ms");
    let run = Run::start(&cluster, cluster.router.addr());
    cluster.servers[1].freeze();
    run.wait_for("n1 stopped answering");
    cluster.servers[1].signal(Signal::CONT);
    run.wait_for("n1 is back");
    // On a busy machine, other servers may miss the short timeout too, and share the sentence.
    let (report, lost) = run.expect(&cluster, "stopped answering");
    assert!(lost > 0.0 && report.contains("n1"), "{report}");
}

#[test]
#[ignore = "slow"]
fn a_run_says_what_it_leaves_changed_and_is_refused_if_it_would_change_nothing() {
    let cluster = Cluster::start("30s");
    let directory = TempDir::new().expect("a scratch folder");
    let [file, out] = ["mine.toml", "runs"].map(|name| directory.path().join(name).display().to_string());
    let router = cluster.router.addr();
    let admin = cluster.router.admin();
    let all = server_list(&cluster.servers);
    let servers: Vec<&str> = all.split(',').collect();
    for (event, changed, refusal) in [
        (
            r#"do = "add_node""#,
            "hearth remove n3",
            "n3 is in the pool already",
        ),
        (
            r#"do = "remove_node", node = "n0""#,
            "hearth add n0=",
            "names the server n0",
        ),
    ] {
        let scenario = format!(
            r#"name = "twice"
            cluster = {{ mode = "attach", router = "{router}", admin = "{admin}", nodes = {:?}, spares = {:?} }}
            workload = {{ keys = 200, popularity = "uniform" }}
            load = {{ mode = "closed", connections = 2, pipeline = 8, timeout = "30s" }}
            phase = [
                {{ name = "fill", kind = "baseline", requests = 2000 }},
                {{ name = "after", kind = "measure", requests = 5000 }},
            ]
            event = [{{ at = "after", {event} }}]"#,
            &servers[..3],
            &servers[3..]
        );
        fs::write(&file, scenario).expect("the scenario is written");
        let args = [
            "run",
            &file,
            "--allow-writes",
            "--allow-destructive",
            "--view",
            "quiet",
            "--out",
            &out,
        ];
        let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
        let report = stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            code == Some(0) && report.contains(&changed.replace("hearth", "loadtest")),
            "{stdout}{stderr}"
        );
        let (code, _, stderr) = run_to_end(Program::Loadtest, &args);
        assert!(code == Some(2) && stderr.contains(refusal), "{stderr}");
    }
    let topology = scrape::get(admin, "/topology").1;
    assert!(
        topology.contains("n3"),
        "a server that the scenario does not name stays: {topology}"
    );
}

#[test]
fn mistakes_with_router_show_no_scenario_text() {
    let cluster = Cluster::start("30s");
    let router = cluster.router.addr().to_string();
    for (args, cause) in [
        (&["--router", &router][..], "--allow-writes"),
        (&["--router", "nonsense", "--allow-writes"], "HOST:PORT"),
        (
            &["builtin:lose-node", "--router", &router, "--allow-writes"],
            "stop_node",
        ),
    ] {
        let (code, _, stderr) = run_to_end(Program::Loadtest, &[&["run"], args].concat());
        let shows_text = stderr.contains(" | ") || stderr.contains("--set");
        assert!(
            code == Some(2) && stderr.contains(cause) && !shows_text,
            "{stderr}"
        );
    }
}
