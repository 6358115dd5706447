//! Runs every query of every dashboard, recording rule and alert against a real Prometheus that scrapes a
//! real cluster under load. No panel may be empty, and no alert may use a metric that is not exported.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use serde_json::Value;
use tests::{
    client::Client,
    cluster::{Cluster, Layout},
    eventually,
    process::{Process, Program, run_to_end},
    prometheus::{Prometheus, ops},
    scrape,
};

/// This timeout is long enough for a counter to change twice on a busy machine, with a scrape every 2 s.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);

/// Metrics that are exported only with a TLS certificate, which these tests do not configure. The
/// `router_tls` tests cover them.
const WITH_TLS_ONLY: [&str; 2] = [
    "cache_node_tls_certificate_expiry_timestamp_seconds",
    "router_tls_certificate_expiry_timestamp_seconds",
];

/// Only a member has this metric. The page of metrics, which a test writes from a running member, covers it.
const OF_MEMBERS_ONLY: &str = "router_state_disk_full";

/// A running `loadtest` process and the address of its own metrics.
struct Load {
    child: Child,
    metrics: SocketAddr,
    _scratch: tempfile::TempDir,
}

impl Drop for Load {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Starts a load test against the cluster: a baseline phase, then an event marker, then more of the same
/// load.
fn load(cluster: &Cluster) -> Load {
    let scratch = tempfile::TempDir::new().expect("a scratch folder");
    let nodes = cluster.servers.iter().enumerate();
    let nodes: Vec<String> = nodes
        .map(|(index, node)| format!("\"n{index}={}\"", node.addr()))
        .collect();
    let scenario = format!(
        r#"
name = "dashboards"
seed = 1
[cluster]
mode = "attach"
nodes = [{}]
router = "{}"
[workload]
keys = 2000
value_size = "fixed:100"
mix = {{ get = 0.9, set = 0.08, delete = 0.02 }}
[load]
rate = 500
connections = 4
[backend]
capacity = 400
[[phase]]
name = "fill"
kind = "warmup"
duration = "1s"
[[phase]]
name = "steady"
kind = "baseline"
duration = "2s"
[[phase]]
name = "watch"
kind = "measure"
duration = "120s"
[[event]]
at = "watch+0s"
do = "mark"
text = "look here"
"#,
        nodes.join(", "),
        cluster.router().addr()
    );
    let file = scratch.path().join("dashboards.toml");
    fs::write(&file, scenario).expect("the scenario is written");
    let binary = Program::Loadtest
        .locate()
        .unwrap_or_else(|error| panic!("{error}"));
    let mut child = Command::new(binary)
        .arg("run")
        .arg(&file)
        .args([
            "--allow-writes",
            "--view",
            "quiet",
            "--prom",
            "127.0.0.1:0",
            "--out",
        ])
        .arg(scratch.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("loadtest starts");
    let stderr = child.stderr.take().expect("stderr is a pipe");
    let (lines, first) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            let _ = lines.send(line);
        }
    });
    let scraped = first
        .recv_timeout(TIMEOUT)
        .expect("loadtest says where its metrics are");
    let address = scraped
        .strip_prefix("metrics: http://")
        .and_then(|rest| rest.strip_suffix("/metrics"))
        .and_then(|address| address.parse().ok());
    Load {
        child,
        metrics: address.unwrap_or_else(|| panic!("{scraped:?}")),
        _scratch: scratch,
    }
}

/// Sends many gets, because a node needs them before it exports hit rate estimates for other memory sizes.
pub(crate) fn reread_many_keys(node: SocketAddr) {
    let mut client = Client::connect(node);
    for batch in 0..400 {
        let keys = (0..500).map(|key| format!("many:{}", batch % 100 * 500 + key));
        let request = |key| match batch < 100 {
            true => format!("ms {key} 1 q\r\nx\r\n"),
            false => format!("mg {key} q\r\n"),
        };
        client.send(keys.map(request).collect::<String>() + "mn\r\n");
        while !client.read_line().starts_with("MN") {}
    }
}

/// A PromQL query, and the dashboard element that it comes from.
pub(crate) struct Asked {
    pub place: String,
    pub text: String,
}

/// Substitutes Grafana's variables with match-all patterns and short intervals.
pub(crate) fn filled(text: &str) -> String {
    text.replace("$__rate_interval", "10s")
        .replace("$compare", "2s")
        .replace("$cluster", ".*")
        .replace("$namespace", ".*")
        .replace("$instance", ".*")
        .replace("$job", ".*")
        .replace('\n', " ")
}

/// Every dashboard, by its file's name.
pub(crate) fn dashboards() -> Vec<(String, Value)> {
    let directory = ops().join("grafana/dashboards");
    let mut all: Vec<PathBuf> = fs::read_dir(&directory)
        .expect("the folder of dashboards")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    all.sort();
    let read = |path: &PathBuf| {
        let text = fs::read_to_string(path).expect("a dashboard");
        let name = path.file_name().expect("a name").to_string_lossy().into_owned();
        let dashboard = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{name}: {error}"));
        (name, dashboard)
    };
    all.iter().map(read).collect()
}

pub(crate) fn list<'a>(value: &'a Value, what: &str) -> &'a [Value] {
    value[what].as_array().map_or(&[], Vec::as_slice)
}

/// All queries in a dashboard's panels, annotations and variables.
pub(crate) fn questions(name: &str, dashboard: &Value) -> Vec<Asked> {
    let mut asked = Vec::new();
    let panels = list(dashboard, "panels").iter();
    for panel in panels.flat_map(|panel| std::iter::once(panel).chain(list(panel, "panels"))) {
        for target in list(panel, "targets") {
            asked.push(Asked {
                place: format!("{name}, panel {}", panel["title"]),
                text: target["expr"].as_str().expect("a query").to_owned(),
            });
        }
    }
    for annotation in list(&dashboard["annotations"], "list") {
        if let Some(query) = annotation["expr"].as_str() {
            asked.push(Asked {
                place: format!("{name}, annotation {}", annotation["name"]),
                text: query.to_owned(),
            });
        }
    }
    for variable in list(&dashboard["templating"], "list") {
        if variable["type"] == "query" {
            asked.push(Asked {
                place: format!("{name}, variable {}", variable["name"]),
                text: variable["definition"].as_str().expect("a query").to_owned(),
            });
        }
    }
    asked
}

/// Runs a query and counts its results: series for PromQL, or values for Grafana's
/// `label_values(series, label)`.
fn answers(prometheus: &Prometheus, question: &str) -> Result<usize, String> {
    let question = filled(question);
    match question
        .strip_prefix("label_values(")
        .and_then(|rest| rest.strip_suffix(')'))
    {
        Some(inside) => {
            let (series, label) = inside.rsplit_once(',').expect("label_values(series, label)");
            prometheus
                .label(label.trim(), series.trim())
                .map(|values| values.len())
        }
        None => prometheus.query(&question).map(|values| values.len()),
    }
}

/// Waits until every query returns data. On timeout, lists the empty queries.
#[track_caller]
pub(crate) fn all_answered(prometheus: &Prometheus, mut asked: Vec<Asked>) {
    assert!(!asked.is_empty());
    eventually(TIMEOUT, "every query has an answer", || {
        let mut why = String::new();
        asked.retain(|Asked { place, text }| {
            let answer = answers(prometheus, text);
            if let Err(error) = &answer {
                panic!("{place}: {text}: {error}");
            }
            let empty = answer == Ok(0);
            if empty {
                why += &format!("\n  {place}: {text}");
            }
            empty
        });
        if asked.is_empty() {
            Ok(())
        } else {
            Err(format!("no answer to {why}"))
        }
    });
}

/// The metrics that an expression names: words with an underscore or a colon that are no function, label or keyword.
fn named(expression: &str) -> BTreeSet<String> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    // First remove quoted text and everything in braces, because those contain labels, not metric names.
    let mut plain = String::new();
    let (mut quoted, mut depth) = (false, 0);
    for c in expression.chars() {
        match c {
            '"' => quoted = !quoted,
            '{' if !quoted => depth += 1,
            '}' if !quoted => depth -= 1,
            _ if quoted || depth > 0 => {}
            _ => plain.push(c),
        }
    }
    let mut names = BTreeSet::new();
    let mut rest = plain.as_str();
    while let Some(start) = rest.find(is_word) {
        let tail = rest.get(start..).unwrap_or_default();
        let end = tail.find(|c| !is_word(c)).unwrap_or(tail.len());
        let (word, after) = tail.split_at(end);
        let called = after.trim_start().starts_with('(');
        if (word.contains('_') || word.contains(':')) && !called && !word.starts_with("group_") {
            names.insert(word.to_owned());
        }
        rest = after;
    }
    names
}

/// Checks that Prometheus reports every rule as healthy, and that every metric used by a rule exists.
fn rules_are_healthy(prometheus: &Prometheus) -> Result<(), String> {
    let names: BTreeSet<String> = prometheus.names().into_iter().collect();
    let received = prometheus.ask("rules", &[]).expect("rules");
    let groups = list(&received, "groups");
    assert!(!groups.is_empty());
    for rule in groups.iter().flat_map(|group| list(group, "rules")) {
        assert_ne!(rule["health"], "err", "{rule}");
        if rule["health"] != "ok" {
            return Err(format!("not evaluated: {rule}"));
        }
        for name in named(rule["query"].as_str().expect("a query")) {
            if !names.contains(&name) && !WITH_TLS_ONLY.contains(&name.as_str()) && name != OF_MEMBERS_ONLY {
                return Err(format!("{}: nobody tells {name}", rule["name"]));
            }
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs prometheus"]
fn no_panel_is_empty_and_no_alert_uses_a_missing_metric() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return crate::skipped("the dashboards", "no prometheus on PATH");
    }
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 3, &[]);
    let load = load(&cluster);
    // Add a replicated cluster, because only its router exports the metrics of pending deletes and the state
    // directory.
    let replicas = Cluster::routed(Layout::Replicated, Program::CacheNode, 2, &[]);
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let here = Process::start(Program::CacheNode, &["-t", "1"]);
    let config = crate::regions::manuals_file(&[here.addr()], &[tests::ports::unused_address()]);
    let of_region = Process::start_router(directory.path(), &config.to_string(), &["-t", "1"]);
    // Only a member, or a router like it, has the metrics of a coordinator and of local reads.
    let (state, zoned) = (
        tempfile::tempdir().expect("a directory"),
        [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"])),
    );
    let list = format!("a={}@a,b={}@b", zoned[0].addr(), zoned[1].addr());
    let line = format!(
        "-t 1 --sharded {list} --copies 2 --zone a --coordinator own --state {}",
        state.path().display()
    );
    let coordinator = Process::start(Program::Router, &Vec::from_iter(line.split(' ')));
    let nodes = cluster.servers.iter().map(Process::admin).collect();
    let targets = [
        ("cache-node", nodes),
        (
            "router",
            vec![
                cluster.router().admin(),
                replicas.router().admin(),
                of_region.admin(),
                coordinator.admin(),
            ],
        ),
        ("loadtest", vec![load.metrics]),
    ];
    reread_many_keys(cluster.servers[0].addr());
    let prometheus = Prometheus::start(&targets).unwrap_or_else(|error| panic!("{error}"));
    let mut asked = Vec::new();
    for (name, dashboard) in dashboards() {
        asked.extend(questions(&name, &dashboard));
    }
    let mixin = include_str!("memcached_mixin.txt").lines();
    asked.extend(mixin.filter(|line| !line.starts_with('#')).map(|line| Asked {
        place: "the memcached mixin".to_owned(),
        text: line.to_owned(),
    }));
    asked.push(Asked {
        place: "the last rule to get a value".to_owned(),
        text: "pool:router_gets:max_over_mean".to_owned(),
    });
    assert!(asked.len() > 100, "{} queries", asked.len());
    all_answered(&prometheus, asked);
    let mut in_zone = Client::connect(coordinator.addr());
    eventually(TIMEOUT, "each group of rules has had its turn", || {
        (0..100).for_each(|key| drop(in_zone.get(&format!("key:{key}"))));
        rules_are_healthy(&prometheus)
    });
    let of_load_test = include_str!("../../ops/grafana/dashboards/loadtest.json");
    for name in prometheus
        .names()
        .iter()
        .filter(|name| name.starts_with("loadtest_misses_"))
    {
        assert!(of_load_test.contains(name), "no line shows the reason {name}");
    }
    eventually(TIMEOUT, "the mark of an event is at its time", || {
        let ages = prometheus.query("time() - loadtest_event_timestamp_seconds{text=\"look here\"}")?;
        matches!(ages[..], [age] if age.abs() < 86_400.0)
            .then_some(())
            .ok_or(format!("{ages:?}"))
    });
}

/// The first query of the first panel with this title.
pub(crate) fn first_query(dashboard: &str, title: &str) -> String {
    let all = dashboards();
    let (name, dashboard) = all
        .iter()
        .find(|(name, _)| name == dashboard)
        .expect("the dashboard");
    let place = format!("{name}, panel \"{title}\"");
    let asked = questions(name, dashboard)
        .into_iter()
        .find(|asked| asked.place == place);
    filled(&asked.unwrap_or_else(|| panic!("no {place}")).text)
}

#[test]
#[ignore = "needs prometheus"]
fn grafana_the_page_and_status_agree_on_memory_hit_rate_and_failures() {
    if Command::new("prometheus").arg("--version").output().is_err() {
        return crate::skipped("the dashboards' figures", "no prometheus on PATH");
    }
    let node = Process::start(Program::CacheNode, &["-m", "16"]);
    let mut direct = Client::connect(node.addr());
    (0..100).for_each(|page| {
        direct.set(
            &format!("page:{page}"),
            vec![b'x'; if page < 10 { 100_000 } else { 100 }],
        )
    });
    direct.set("a", "1");
    let router = Process::start(Program::Router, &["--sharded", &node.addr().to_string()]);
    let targets = [
        ("cache-node", vec![node.admin()]),
        ("router", vec![router.admin()]),
    ];
    let prometheus = Prometheus::start(&targets).unwrap_or_else(|error| panic!("{error}"));
    let mut client = Client::behind_router(router.addr());
    let page = |path| serde_json::from_str::<Value>(&scrape::get(router.admin(), path).1).expect("JSON");
    eventually(TIMEOUT, "all three have the same figures", || {
        // Each turn has a hit, a miss, and a value that the server refuses. No request goes unanswered.
        client
            .try_get_all(&["a", "b"].map(str::to_owned))
            .expect("a reply")
            .expect("no error");
        client
            .try_set("large", 0, &vec![b'x'; 1_100_000])
            .expect("a reply");
        let (_, status, _) = run_to_end(
            Program::Loadtest,
            &["status", "--json", "--router", &router.admin().to_string()],
        );
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let (report, traffic) = (
            &status["routers"][0]["report"],
            page("/cluster")["traffic"].take(),
        );
        let hit_rate = |of: &Value| {
            let hits = of["hits_per_second"].as_f64()?;
            Some(hits / (hits + of["misses_per_second"].as_f64()?))
        };
        let memory = [
            page("/status")["pools"][0]["servers"][0]["memory_bytes"].as_f64(),
            status["pools"][0]["servers"][0]["bytes"].as_f64(),
        ];
        for (title, others) in [
            ("Memory", memory),
            ("Hit rate", [&traffic, report].map(hit_rate)),
            (
                "Errors",
                [&traffic, report].map(|of| of["errors_per_second"].as_f64()),
            ),
        ] {
            for dashboard in ["cluster.json", "router.json"] {
                let shown = prometheus.query(&first_query(dashboard, title))?;
                let agrees = |other: &Option<f64>| matches!((&shown[..], other), ([shown], Some(other)) if (shown - other).abs() <= 0.1 * shown);
                if !others.iter().all(agrees) {
                    return Err(format!(
                        "{title}: {shown:?} in {dashboard}, {others:?} on the page and in status"
                    ));
                }
            }
        }
        Ok(())
    });
}

#[test]
fn dashboards_have_the_status_page_charts_in_order_and_annotations() {
    let page = include_str!("../../crates/charts/src/dashboard.html");
    let titles = page
        .split("</h2>")
        .filter_map(|part| part.rsplit_once("<h2")?.1.split_once('>'));
    let of_page: Vec<&str> = titles.map(|(_, title)| title).collect();
    assert_eq!(of_page.len(), 8, "{of_page:?}");
    for (name, dashboard) in dashboards() {
        let charts = list(&dashboard, "panels")
            .iter()
            .filter(|panel| panel["type"] == "timeseries");
        let charts: Vec<&str> = charts.filter_map(|panel| panel["title"].as_str()).collect();
        let expected = match name.as_str() {
            "loadtest.json" => &["Hit rate", "Why reads missed", "Database reads"],
            _ => &of_page[..],
        };
        assert!(charts.starts_with(expected), "{name}: {charts:?}");
        let marks = list(&dashboard["annotations"], "list");
        assert!(
            marks.iter().any(|mark| mark["expr"].is_string()),
            "{name} has no marks"
        );
    }
}

#[test]
#[ignore = "needs prometheus and promtool"]
fn alerts_fire_when_they_should_and_not_before() {
    let directory = ops().join("prometheus");
    for args in [
        ["test", "rules", "rules/tests/alerts.yml"].as_slice(),
        &["check", "config", "prometheus.yml"],
    ] {
        let Ok(output) = Command::new("promtool")
            .args(args)
            .current_dir(&directory)
            .output()
        else {
            return crate::skipped("the alerts", "no promtool on PATH");
        };
        let found = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&found)
        );
    }
}

#[test]
fn only_series_that_are_parts_of_a_whole_are_stacked() {
    // Grafana draws a stacked series on top of the others, so its height means something only if their sum does.
    let parts_and_their_whole = [
        ("Why reads miss", "all misses"),
        ("Why reads missed", "all misses"),
        ("Hits lost to events", "all lost hits"),
        ("Items, each counted once", "the items of all pools"),
        ("Items", "the items of all servers"),
        ("Share of the requests by server", "all requests"),
        ("Memory by part", "the memory of the servers"),
        ("Active alerts", "all alerts"),
    ];
    for (name, dashboard) in dashboards() {
        let rows = list(&dashboard, "panels").iter();
        for panel in rows.flat_map(|row| std::iter::once(row).chain(list(row, "panels"))) {
            let mode = &panel["fieldConfig"]["defaults"]["custom"]["stacking"]["mode"];
            let title = &panel["title"];
            let has_whole = parts_and_their_whole.iter().any(|(parts, _)| title == parts);
            assert!(
                mode.is_null() || mode == "none" || has_whole,
                "{name}: {title} is stacked"
            );
        }
    }
}

#[test]
fn every_alert_has_a_test_and_a_page_of_the_runbook() {
    let read =
        |path: &str| fs::read_to_string(ops().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    let (rules, tests) = (
        read("prometheus/rules/alerts.yml"),
        read("prometheus/rules/tests/alerts.yml"),
    );
    let alerts: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert!(alerts.len() >= 10, "{alerts:?}");
    for alert in alerts {
        let page = format!("runbook/{alert}.md");
        assert!(
            rules.contains(&format!("runbook_url: ops/{page}")),
            "{alert} names no page"
        );
        assert!(read(&page).starts_with(&format!("# {alert}\n")), "{page}");
        let fires = format!("alertname: {alert}\n        exp_alerts:\n          - ");
        assert!(tests.contains(&fires), "no test lets {alert} fire");
        let quiet = format!("alertname: {alert}\n        exp_alerts: []");
        assert!(tests.contains(&quiet), "no test lets {alert} be quiet");
    }
}
