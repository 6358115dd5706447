//! Compares `resize --trace` with what a real cluster loses.
//!
//! A client of the test sends the same requests to two clusters. One of them loses a server cold, and the other one
//! shows the hits without that change.

use std::{
    fs,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::{now, pause},
    cluster::server_list,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The gets that the client sends at a time.
const BATCH: usize = 20;

struct Traffic {
    keys: u32,
    /// 1 makes all keys equally popular. More gives a few popular keys and a long tail.
    skew: i32,
    value_len: usize,
    ttl: u32,
    /// The memory of each server, in MiB.
    memory: &'static str,
    /// The gets before the recording, and in it.
    gets: [usize; 2],
}

/// Four servers and their router.
struct Twin {
    client: Client,
    router: Process,
    servers: Vec<Process>,
}

impl Twin {
    fn start(memory: &str) -> Self {
        let start = |_| Process::start(Program::CacheNode, &["-m", memory, "-t", "1"]);
        let servers: Vec<Process> = (0..4).map(start).collect();
        let args = ["--sharded", &server_list(&servers), "-t", "1"];
        let router = Process::start(Program::Router, &args);
        Self {
            client: Client::behind_router(router.addr()),
            router,
            servers,
        }
    }

    fn store(&mut self, items: &[(&String, u32)], value_len: usize) {
        let value = "v".repeat(value_len);
        let sets = items
            .iter()
            .map(|(key, ttl)| format!("set {key} 0 {ttl} {value_len}\r\n{value}\r\n"));
        self.client
            .exchange(String::from_iter(sets), "STORED\r\n".repeat(items.len()));
    }

    /// Reads the keys, stores those that missed, and returns the number of hits.
    fn read(&mut self, keys: &[String], traffic: &Traffic) -> usize {
        let values = self
            .client
            .try_get_all(keys)
            .expect("an answer")
            .expect("no error");
        let missed = keys.iter().zip(&values).filter(|(_, value)| value.is_none());
        let missed: Vec<_> = missed.map(|(key, _)| (key, traffic.ttl)).collect();
        self.store(&missed, traffic.value_len);
        keys.len() - missed.len()
    }

    fn remove_a_server_cold(&self) {
        let list = server_list(&self.servers[..3]);
        let change = json!({"servers": Vec::from_iter(list.split(',')), "how": "cold", "force": true});
        let (status, answer) = scrape::post(self.router.admin(), "/topology", &change.to_string());
        assert!([200, 202].contains(&status), "{answer}");
        eventually(TIMEOUT, "the server has left", || {
            match scrape::get(self.router.admin(), "/topology").1 {
                topology if topology.contains("n3") => Err(topology),
                _ => Ok(()),
            }
        });
    }

    fn record(&self, file: &str) -> Recorder {
        let mut command = Command::new(Program::Loadtest.locate().expect("loadtest"));
        command.args([
            "record",
            "--nodes",
            &server_list(&self.servers),
            "--for",
            "10m",
            "-o",
            file,
        ]);
        let recorder = Recorder(command.stdout(Stdio::null()).spawn().expect("loadtest starts"));
        for server in &self.servers {
            let mut client = Client::connect(server.addr());
            eventually(TIMEOUT, "the server is watched", || {
                match client.stat("log_watchers") {
                    0 => Err("no watcher".to_owned()),
                    _ => Ok(()),
                }
            });
        }
        recorder
    }
}

struct Recorder(Child);

impl Recorder {
    fn finish(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::INT).expect("the signal is sent");
        assert!(self.0.wait().expect("it ends").success());
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let _ended = self.0.kill();
        let _ended = self.0.wait();
    }
}

/// The look-aside client of both clusters.
struct Application<'a> {
    traffic: &'a Traffic,
    twins: [Twin; 2],
    random: SmallRng,
}

impl<'a> Application<'a> {
    /// Starts warm clusters. Items with a time to live have all ages.
    fn start(traffic: &'a Traffic) -> Self {
        let mut twins = [(); 2].map(|()| Twin::start(traffic.memory));
        let mut random = SmallRng::seed_from_u64(1);
        let keys: Vec<String> = (0..traffic.keys).rev().map(|key| format!("user:{key}")).collect();
        for keys in keys.chunks(100) {
            let left = |key| (key, random.random_range(traffic.ttl.min(1)..=traffic.ttl));
            let items: Vec<_> = keys.iter().map(left).collect();
            twins
                .iter_mut()
                .for_each(|twin| twin.store(&items, traffic.value_len));
        }
        Self {
            traffic,
            twins,
            random,
        }
    }

    /// Sends gets, and returns the hits of each cluster. If items expire, it sends 1,000 gets a second.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "below `keys`"
    )]
    fn read(&mut self, gets: usize) -> [f64; 2] {
        let traffic = self.traffic;
        let began = now();
        let mut hits = [0.0; 2];
        for sent in (0..gets).step_by(BATCH) {
            if traffic.ttl > 0 {
                pause(Duration::from_millis(sent as u64).saturating_sub(began.elapsed()));
            }
            let mut keys = Vec::new();
            while keys.len() < BATCH {
                let key = self.random.random::<f64>().powi(traffic.skew) * f64::from(traffic.keys);
                keys.extend(Some(format!("user:{}", key as u32)).filter(|key| !keys.contains(key)));
            }
            for (twin, hits) in self.twins.iter_mut().zip(&mut hits) {
                *hits += twin.read(&keys, traffic) as f64;
            }
        }
        hits
    }
}

fn loadtest(args: &[&str]) -> String {
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, args);
    assert_eq!(code, Some(0), "{args:?}: {stdout}{stderr}");
    stdout
}

/// Expects the hit rate before the change within 3 points, and the lost hits within a quarter, from real servers and
/// from the simulation. Returns the answer of the simulation.
fn expect_answer(directory: &TempDir, file: &str, hit_rate: f64, lost: f64) -> Value {
    let out = directory.path().display().to_string();
    let resize = [
        "resize", "--from", "4", "--to", "3", "--trace", file, "--json", "--out", &out,
    ];
    let answers = [&[][..], &["--dry-run"]].map(|flags| {
        let answer: Value = serde_json::from_str(&loadtest(&[&resize, flags].concat())).expect("JSON");
        let told =
            ["hit_rate_before", "hits_lost"].map(|name| answer["cold"][name].as_f64().expect("a number"));
        eprintln!("really {hit_rate:.3} and {lost}, resize {flags:?} says {told:.3?}");
        assert!(
            (told[0] - hit_rate).abs() <= 0.03,
            "really {hit_rate}: {answer:#}"
        );
        assert!((told[1] - lost).abs() <= lost / 4.0, "really {lost}: {answer:#}");
        answer
    });
    answers[1].clone()
}

/// Records a cluster, and then removes one of its servers. Returns the file, and the answer for it.
fn record_and_remove(directory: &TempDir, traffic: &Traffic) -> (String, Value) {
    let file = directory.path().join("mine.csv").display().to_string();
    let [before, recorded] = traffic.gets;
    let mut application = Application::start(traffic);
    application.read(before);
    let mut recorder = application.twins[0].record(&file);
    // `resize` takes the hit rate before the change from the ninth of twelve parts.
    let hit_rate =
        [8, 1, 3].map(|parts| application.read(parts * recorded / 12)[0])[1] / (recorded / 12) as f64;
    recorder.finish();
    application.twins[0].remove_a_server_cold();
    let [changed, unchanged] = application.read(recorded / 4);
    let answer = expect_answer(directory, &file, hit_rate, unchanged - changed);
    (file, answer)
}

#[test]
#[ignore = "slow"]
fn a_long_tail_of_keys_starts_warm_and_the_forecast_agrees() {
    let directory = TempDir::new().expect("a scratch folder");
    let traffic = Traffic {
        keys: 20_000,
        skew: 2,
        value_len: 100,
        ttl: 0,
        memory: "64",
        gets: [0, 19_200],
    };
    let (file, answer) = record_and_remove(&directory, &traffic);
    assert_eq!(answer["notes"], json!([]));
    // On a busy machine, servers drop events, and `forecast` would then refuse the recording.
    crate::loadtest_forecast::forgive_lost_events(&file);
    let forecast = loadtest(&["forecast", "--recording", &file, "--remove", "n3"]);
    let at_first = forecast
        .split("falls to ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next()?.parse::<f64>().ok());
    let after = answer["cold"]["hit_rate_after"].as_f64().expect("a hit rate");
    // The forecast's first figure covers 10,000 gets, and the cache has recovered a little by then.
    assert!(
        at_first.is_some_and(|rate| (rate / 100.0 - after).abs() < 0.05),
        "{after}: {forecast}"
    );
}

#[test]
#[ignore = "slow"]
fn full_servers_start_full_and_too_little_memory_is_named_first() {
    let directory = TempDir::new().expect("a scratch folder");
    let traffic = Traffic {
        keys: 16_000,
        skew: 2,
        value_len: 1_000,
        ttl: 0,
        memory: "2",
        gets: [16_000, 24_000],
    };
    let (file, _) = record_and_remove(&directory, &traffic);
    let text = loadtest(&[
        "resize",
        "--from",
        "4",
        "--to",
        "3",
        "--trace",
        &file,
        "--memory",
        "1",
        "--dry-run",
    ]);
    assert!(
        text.trim_start()
            .starts_with("The replay differs from your recording"),
        "{text}"
    );
    assert!(text.contains("--memory") && !text.contains("--from"), "{text}");
}

/// The hit rate depends on the client's pace here. So the twin loses its server while the other cluster is still
/// being recorded, and a slow machine changes both alike.
#[test]
#[ignore = "slow"]
fn times_to_live_of_a_minute_follow_the_time_of_the_recording() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("mine.csv").display().to_string();
    let traffic = Traffic {
        keys: 20_000,
        skew: 1,
        value_len: 100,
        ttl: 60,
        memory: "64",
        gets: [0, 9_600],
    };
    let mut application = Application::start(&traffic);
    let mut recorder = application.twins[0].record(&file);
    application.read(6_400);
    let hit_rate = application.read(800)[0] / 800.0;
    application.twins[1].remove_a_server_cold();
    let [unchanged, changed] = application.read(2_400);
    recorder.finish();
    assert!(hit_rate < 0.95, "items expire");
    expect_answer(&directory, &file, hit_rate, unchanged - changed);
}

#[test]
#[ignore = "slow"]
fn an_hour_with_times_to_live_of_a_minute_is_replayed_in_seconds() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("hour.csv").display().to_string();
    let mut random = SmallRng::seed_from_u64(1);
    let rows = (0..36_000).map(|row| {
        format!(
            "{}.{},key{},200,get,60\n",
            row / 10,
            row % 10,
            random.random_range(0..200)
        )
    });
    fs::write(
        &file,
        format!("time_s,key,size,op,ttl\n{}", String::from_iter(rows)),
    )
    .expect("written");
    // Each key is read every 20 s. With jitter, it lives for 57 s, so 2.85 hits follow each miss.
    let out = directory.path().display().to_string();
    for flags in [&["--out", &out][..], &["--dry-run"]] {
        let args = [
            &["resize", "--from", "4", "--to", "3", "--json", "--trace", &file],
            flags,
        ]
        .concat();
        let answer: Value = serde_json::from_str(&loadtest(&args)).expect("JSON");
        let hit_rate = answer["cold"]["hit_rate_before"].as_f64().expect("a hit rate");
        assert!((hit_rate - 2.85 / 3.85).abs() < 0.02, "{answer:#}");
    }
}
