//! What the load tester and the dashboard say about members, beside what their clients count.

use std::fs;

use serde_json::Value;
use tests::client::Client;
use tests::{eventually, scrape};

use super::site::{Site, TIMEOUT, run, words};
use crate::manual::root;

/// Three servers of 2 MiB hold about two thirds of these keys.
const KEYS: u64 = 750;
const VALUE: [u8; 8_000] = [b'v'; 8_000];

/// Clients of all machines that read keys of equal popularity, and store them after a miss.
struct Application {
    clients: Vec<Client>,
    state: u64,
}

impl Application {
    fn hit_rate(&mut self, reads: u32) -> f64 {
        let mut hits = 0;
        for _ in 0..reads {
            self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let key = format!("page:{}", (self.state >> 40) % KEYS);
            let client = &mut self.clients[usize::from(self.state.to_be_bytes()[3]) % 3];
            match client.get(&key) {
                Some(_) => hits += 1,
                None => client.set(&key, VALUE),
            }
        }
        f64::from(hits) / f64::from(reads)
    }
}

/// The command of a page of the manual that begins with these words, without the program's name.
fn command_of(page: &str, words: &str) -> String {
    let text = fs::read_to_string(root().join("docs").join(page)).expect("the page");
    let mut lines = text.lines().filter_map(|line| line.strip_prefix("$ "));
    lines.find(|line| line.starts_with(words)).expect(words)["hearth ".len()..].to_owned()
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(f64::NAN)
}

#[test]
#[ignore = "slow"]
fn the_dashboard_forecast_and_resize_count_full_members_as_their_clients_do() {
    let mut site = Site::new(&[1, 2, 3]);
    site.options = "-m 2".to_owned();
    site.found();
    site.has_servers("web1=1 web2=2 web3=3");
    let (code, said) = run(&site.command(1, "forecast"));
    assert!(code == 1 && said.contains("no client has read"), "{said}");

    let clients = vec![site.client(1), site.client(2), site.client(3)];
    let mut application = Application { clients, state: 1 };
    application.hit_rate(20);
    eventually(TIMEOUT, "a handful of reads gives no verdict", || {
        let (_, said) = run(&site.command(1, "resize --to 3 --database 1000"));
        (said.contains("no verdict") && !said.contains("Restarts"))
            .then_some(())
            .ok_or(said)
    });
    application.hit_rate(3_000);
    let counted = application.hit_rate(4_000);
    // The first fill leaves the figures after a while.
    eventually(TIMEOUT, "the estimate is that of the clients", || {
        application.hit_rate(500);
        let status = scrape::get(site.admin(2).parse().expect("an address"), "/status").1;
        let memory = serde_json::from_str::<Value>(&status).expect("JSON")["pools"][0]["memory"].take();
        let [now, twice] = [1, 3].map(|column| number(&memory["hit_rates"][column]));
        ((now - counted).abs() < 0.03 && twice > 0.93)
            .then_some(())
            .ok_or(format!("{counted}: {memory}"))
    });
    let table = site.hearth(
        3,
        &command_of("operate/forecast.md", "hearth forecast --database"),
    );
    for row in [
        "With twice the memory",
        "now",
        "one machine down",
        "2 machines",
        "4 machines",
        "1 replica ",
        "range",
        "3 replicas",
        "Warning: A server has run for only",
    ] {
        assert!(table.contains(row), "{row}: {table}");
    }

    let has_item = |key: &u64| {
        let servers =
            [1, 2, 3].map(|machine| Client::connect(site.server(machine)).ask(&format!("me page:{key}")));
        servers.iter().any(|reply| reply.starts_with("ME"))
    };
    let held = (0..KEYS).filter(has_item).map(|_| 1.0).sum::<f64>();
    let resize = command_of("operate/forecast.md", "hearth resize --to");
    let answer: Value = serde_json::from_str(&site.hearth(1, &format!("{resize} --json"))).expect("JSON");
    assert!(
        (number(&answer["numbers"]["items"]) / held - 1.0).abs() < 0.08,
        "{held}: {answer}"
    );
    assert!(
        (number(&answer["numbers"]["hit_rate"]) - counted).abs() < 0.05,
        "{counted}: {answer}"
    );
    assert!(site.hearth(1, &resize).contains("They evict replicas"));
    let shrinking = site.hearth(1, "resize --to 2").replace('\n', " ");
    assert!(
        shrinking.contains("the forecast for afterwards is"),
        "{shrinking}"
    );
    eventually(TIMEOUT, "resize and forecast agree on a restart", || {
        let json = |line| serde_json::from_str::<Value>(&site.hearth(1, line)).expect("JSON");
        let down = json("forecast --json")["rows"][1].take();
        let restart = json("resize --to 3 --json")["calculated"]["table"][0].take();
        let is_same = (number(&down["range"][0]) - number(&restart["hit_rate"])).abs() < 0.01;
        is_same.then_some(()).ok_or(format!("{down} {restart}"))
    });
    let status: Value = serde_json::from_str(&site.hearth(1, "status --json")).expect("JSON");
    assert!(
        status["held"]["is_lower_limit"] == true && number(&status["held"]["items"]) < held,
        "{held}: {status}"
    );

    site.crash(3);
    let (code, said) = run(&site.command(1, "forecast"));
    assert!(code == 1 && said.contains("web3 does not answer"), "{said}");
}

#[test]
#[ignore = "slow"]
fn the_first_reads_after_a_restart_count_for_the_load() {
    let mut site = Site::warm(&[1, 2, 3]);
    site.hearth(2, "wait --safe --within 2m");
    site.stop(&[2]);
    site.boot(&[(2, "")]);
    site.hearth(2, "wait --safe --within 2m");
    let mut client = site.client(2);
    for key in 0..50 {
        client.get(&format!("page:{key}"));
    }
    eventually(TIMEOUT, "the member reports all its reads", || {
        let text = scrape::get(site.admin(2).parse().expect("an address"), "/forecast").1;
        let own = serde_json::from_str::<Value>(&text).unwrap_or_default();
        (number(&own["pools"]["main"]["counted"]) >= 50.0)
            .then_some(())
            .ok_or(text)
    });
}

#[test]
#[ignore = "slow"]
fn a_scenario_of_members_starts_hearth_serve_and_follows_its_events() {
    let site = Site::new(&[]);
    let scenario = r#"name = "members"
        cluster = { members = true, nodes = 3, router = { args = ["--server-timeout=10s"] } }
        workload = { keys = 300, popularity = "uniform", mix = { get = 0.95, set = 0.05 } }
        load = { rate = 200, connections = 6, timeout = "30s" }
        phase = [
            { name = "fill", kind = "warmup", until = "steady", max = "3s" },
            { name = "reboot", kind = "measure", duration = "5s" },
            { name = "join", kind = "measure", duration = "3s" },
            { name = "removal", kind = "measure", duration = "3s" },
        ]
        event = [
            { at = "reboot", do = "stop_node", node = "node1", down = "1s" },
            { at = "join", do = "add_node" },
            { at = "removal", do = "remove_node", node = "node2" },
        ]
        threshold = [{ expr = "mismatches == 0" }, { expr = "stale_reads == 0" }]"#;
    fs::write(site.path("members.toml"), scenario).expect("written");
    let [file, out, json] = ["members.toml", "runs", "run.json"].map(|name| site.path(name));
    let (code, said) = run(&words(&format!("run {file} --out {out} --json {json}")));
    assert_eq!(code, 0, "{said}");
    let result: Value = serde_json::from_slice(&fs::read(json).expect("written")).expect("JSON");
    let totals = &result["measured"]["run"]["totals"];
    assert!(number(&totals["hits"]) > 0.95 * number(&totals["gets"]), "{said}");
    let mut sampled = result["nodes"].as_array().expect("rows").iter();
    assert!(result.to_string().contains("hearth serve --copies 2"), "{said}");
    assert!(sampled.any(|row| row.to_string().contains("node4")), "{said}");
}
