//! The dashboards and alerts in a Prometheus that watches everything: three clusters, and other programs.
//!
//! | cluster | routers | servers |
//! |---|---|---|
//! | `main` | three, of which one is idle | a pool of two memcached, and a pool of two `cache-node` |
//! | `stock` | one | a memcached with a name that `main` uses too, and a dead server |
//! | `bare` | none | a `cache-node` |

use std::{collections::BTreeSet, fs};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    ports::unused_address,
    process::{Process, Program},
    prometheus::{Prometheus, ops},
    scrape,
};

use crate::dashboard_figures::totals;
use crate::dashboards::{TIMEOUT, dashboards, list, questions};

const KEYS: usize = 40;

/// Alerts and exporters of other programs, with and without the label of a cluster, and an alert of `stock`.
const OTHER_RULES: &str = r"
groups:
  - name: others
    rules:
      - { alert: Watchdog, expr: vector(1) }
      - { alert: KubeJobFailed, expr: vector(1), labels: { cluster: main } }
      - { alert: SpoolFailed, expr: vector(1), labels: { cluster: stock } }
      - { record: memcached_up, expr: vector(1), labels: { cluster: loki, instance: exporter } }
      - { record: mcrouter_up, expr: vector(1), labels: { cluster: main, instance: exporter } }
      - { record: mcrouter_result_count, expr: time(), labels: { cluster: main, instance: exporter, reply: found } }
      - { record: memcached_current_items, expr: time(), labels: { cluster: bare, instance: exporter } }
      - { record: memcached_commands_total, expr: time(), labels: { instance: exporter, command: get, status: miss } }
";

/// Stores `KEYS` keys, and reads them and as many absent ones.
fn store_and_read(at: &Process, prefix: &str) {
    let mut client = Client::connect(at.addr());
    let keys = Vec::from_iter((0..2 * KEYS).map(|number| format!("{prefix}{number}")));
    keys[..KEYS].iter().for_each(|key| client.set(key, "v"));
    assert_eq!(keys.iter().filter_map(|key| client.get(key)).count(), KEYS);
}

/// A server of 8 MiB that has evicted items.
fn full(program: Program) -> Process {
    let server = Process::start(program, &["-m", "8", "-t", "1"]);
    let mut client = Client::connect(server.addr());
    client.set("small", "v");
    (0..120).for_each(|number| client.set(&format!("large{number}"), vec![b'x'; 100_000]));
    assert!(client.stat("evictions") > 0);
    server
}

/// The sum of one figure, read at the servers themselves.
fn sum_at(servers: &[Process], name: &str) -> f64 {
    let of = |server: &Process| match (name, server.program()) {
        ("bytes", Program::CacheNode) => Client::connect(server.addr()).stat("total_malloced"),
        _ => Client::connect(server.addr()).stat(name),
    };
    servers.iter().map(of).sum::<u64>() as f64
}

/// Grafana with a choice in the menu "Cluster". It shows totals in place of rates.
struct View<'v> {
    prometheus: &'v Prometheus,
    dashboards: &'v [(String, Value)],
    cluster: &'v str,
}

impl View<'_> {
    fn filled(&self, query: &str) -> String {
        totals(&query.replace("$cluster", self.cluster))
    }

    fn lines(&self, query: &str) -> Vec<f64> {
        let lines = self.prometheus.query(&self.filled(query));
        lines.unwrap_or_else(|error| panic!("{query}: {error}"))
    }

    /// Query number `nth` of the panel, annotation or menu with this title.
    fn query(&self, dashboard: &str, title: &str, nth: usize) -> String {
        let chosen = self
            .dashboards
            .iter()
            .filter(|(name, _)| name.starts_with(dashboard));
        let all = chosen.flat_map(|(name, dashboard)| questions(name, dashboard));
        let mut own = all.filter(|asked| asked.place.ends_with(&format!("\"{title}\"")));
        own.nth(nth)
            .unwrap_or_else(|| panic!("no {title} in {dashboard}"))
            .text
    }

    /// Waits until the lines of a query add up to `wanted`.
    #[track_caller]
    fn shows(&self, dashboard: &str, title: &str, nth: usize, wanted: impl Fn() -> f64) {
        let query = self.query(dashboard, title, nth);
        eventually(
            TIMEOUT,
            &format!("{title} in {dashboard}.json for {}", self.cluster),
            || {
                let lines = self.lines(&query);
                let wanted = wanted();
                let is_right =
                    !lines.is_empty() && (lines.iter().sum::<f64>() - wanted).abs() <= 0.02 * wanted;
                is_right.then_some(()).ok_or(format!("{lines:?}, not {wanted}"))
            },
        );
    }

    fn menu(&self, dashboard: &str, label: &str) -> BTreeSet<String> {
        let query = self.filled(&self.query(dashboard, label, 0));
        let (series, _) = query
            .trim_start_matches("label_values(")
            .rsplit_once(',')
            .expect("a label");
        BTreeSet::from_iter(self.prometheus.label(label, series).expect("values"))
    }

    fn shows_servers(&self, servers: &[Process]) {
        for dashboard in ["cluster", "router"] {
            self.shows(dashboard, "Memory", 0, || sum_at(servers, "bytes"));
            self.shows(dashboard, "Evictions", 0, || sum_at(servers, "evictions"));
        }
        self.shows("cluster", "Items removed, by cause", 0, || {
            sum_at(servers, "evictions")
        });
        self.shows("cluster", "Items", 0, || sum_at(servers, "curr_items"));
        self.shows("cluster", "Memory in use", 0, || {
            sum_at(servers, "bytes") / f64::from(8 << 20)
        });
        for up_and_young in 0..2 {
            self.shows("cluster", "Servers", up_and_young, || servers.len() as f64);
        }
        let starts = eventually(TIMEOUT, "each start has one mark", || {
            let starts = self.lines(&self.query("cluster", "Server was restarted", 0));
            (starts.len() == servers.len())
                .then(|| starts.clone())
                .ok_or(format!("{starts:?}"))
        });
        let now = sum_at(&servers[..1], "time");
        assert!(
            starts.iter().all(|start| (start / 1000.0 - now).abs() < 600.0),
            "{starts:?}"
        );
    }

    /// The titles of the panels without a line. Each of them must say why.
    fn empty_panels(&self, dashboard: &str) -> Result<Vec<&str>, String> {
        let chosen = self
            .dashboards
            .iter()
            .filter(|(name, _)| name.starts_with(dashboard));
        let panels = chosen.flat_map(|(_, dashboard)| list(dashboard, "panels"));
        let is_empty = |target: &Value| self.lines(target["expr"].as_str().expect("a query")).is_empty();
        let empty =
            panels.filter(|panel| panel["type"] != "row" && list(panel, "targets").iter().all(is_empty));
        empty
            .map(
                |panel| match panel["fieldConfig"]["defaults"]["noValue"].is_string() {
                    true => Ok(panel["title"].as_str().expect("a title")),
                    false => Err(format!(
                        "{} is empty for {} without a reason",
                        panel["title"], self.cluster
                    )),
                },
            )
            .collect()
    }
}

#[test]
#[ignore = "needs prometheus and memcached"]
fn each_part_of_a_dashboard_shows_the_chosen_cluster_or_says_why_it_is_empty() {
    use Program::{CacheNode, Memcached};
    if crate::lacks("prometheus") || crate::lacks("memcached") {
        return;
    }
    let mut servers = [Memcached, Memcached, CacheNode, CacheNode, Memcached, CacheNode].map(full);
    let named = |name: &str, number: usize| format!("{name}={}", servers[number].addr());
    let start = |old: &[String], new: &[String]| {
        let config = json!({
            "pools": {"old": {"servers": old}, "new": {"servers": new}},
            "route": {"type": "PrefixSelectorRoute", "policies": {"new:": "PoolRoute|new"}, "wildcard": "PoolRoute|old"},
        });
        Process::start(Program::Router, &["-t", "1", "-c", &config.to_string()])
    };
    let routers = [(); 3].map(|()| start(&[named("a", 0), named("b", 1)], &[named("c", 2), named("d", 3)]));
    let of_stock = start(&[named("a", 4)], &[format!("dead={}", unused_address())]);
    let targets = [
        ("router", "main", routers.iter().map(Process::admin).collect()),
        (
            "cache-node",
            "main",
            servers[2..4].iter().map(Process::admin).collect(),
        ),
        ("router", "stock", vec![of_stock.admin()]),
        ("cache-node", "bare", vec![servers[5].admin()]),
    ];
    let prometheus = Prometheus::shared(&targets, OTHER_RULES).unwrap_or_else(|error| panic!("{error}"));
    for (at, prefix) in [
        (&routers[0], "old:"),
        (&routers[1], "new:"),
        (&of_stock, "old:"),
        (&servers[5], "k"),
    ] {
        store_and_read(at, prefix);
    }
    let mut client = Client::connect(of_stock.addr());
    (0..KEYS).for_each(|_| assert_eq!(client.get("new:lost"), None));

    let dashboards = dashboards();
    let [main, stock, bare, all] = ["main", "stock", "bare", ".*"].map(|cluster| View {
        prometheus: &prometheus,
        dashboards: &dashboards,
        cluster,
    });
    let keys = KEYS as f64;
    for (view, own, hits, misses, dead) in [
        (&main, 0..4, 2.0, 2.0, 0.0),
        (&stock, 4..5, 1.0, 2.0, 1.0),
        (&bare, 5..6, 1.0, 1.0, 0.0),
        (&all, 0..6, 4.0, 5.0, 1.0),
    ] {
        view.shows_servers(&servers[own]);
        view.shows("cluster", "Hit rate", 0, || hits / (hits + misses));
        view.shows("cluster", "Database reads", 0, || misses * keys);
        view.shows("cluster", "Errors", 0, || dead * keys);
        view.shows("cluster", "Servers", 2, || dead);
    }
    main.shows("cluster", "Share of the requests by server", 0, || 1.0);
    main.shows("router", "Replies by result", 0, || 6.0 * keys);
    main.shows("nodes", "Memory", 0, || sum_at(&servers[2..4], "bytes"));
    for (view, count, dead) in [(&main, 4.0, 0.0), (&stock, 2.0, 1.0), (&all, 6.0, 1.0)] {
        view.shows("router", "Servers", 0, || count);
        view.shows("cluster", "Servers that are down", 0, || dead);
        view.shows("cluster", "Server is down", 0, || dead);
    }

    for dashboard in ["cluster", "router", "nodes"] {
        assert_eq!(
            Vec::from_iter(all.menu(dashboard, "cluster")),
            ["bare", "main", "stock"]
        );
    }
    let admins = |of: &[Process]| BTreeSet::from_iter(of.iter().map(|one| one.admin().to_string()));
    assert_eq!(main.menu("router", "instance"), admins(&routers));
    assert_eq!(main.menu("nodes", "instance"), admins(&servers[2..4]));
    for (dashboard, title) in [
        ("cluster", "Active alerts"),
        ("cluster", "Alerts"),
        ("router", "Alerts"),
        ("nodes", "Alerts"),
    ] {
        let query = format!(
            "({}) and on (alertname) ALERTS{{alertname=~\"Watchdog|KubeJobFailed|SpoolFailed\"}}",
            all.query(dashboard, title, 0)
        );
        eventually(TIMEOUT, "only the cluster's own alert shows", || {
            let shown = [&main, &stock, &all].map(|view| view.lines(&query).len());
            (shown == [0, 1, 1])
                .then_some(())
                .ok_or(format!("{title}: {shown:?}"))
        });
    }

    for view in [&main, &stock, &bare] {
        eventually(TIMEOUT, "each empty panel says why", || view.empty_panels(""));
    }
    let of_nodes = ["Commands of cache-nodes by result", "CPU of cache-nodes"];
    let of_members = ["Items, each counted once", "Replicas in sync", "Coordinator"];
    for (view, router, wanted) in [(&main, &routers[0], &[][..]), (&stock, &of_stock, &of_nodes)] {
        let wanted = BTreeSet::from_iter(wanted.iter().copied().chain(of_members));
        eventually(
            TIMEOUT,
            "only figures of cache-nodes and members are missing",
            || {
                store_and_read(router, "old:");
                let empty = BTreeSet::from_iter(view.empty_panels("cluster")?);
                (empty == wanted).then_some(()).ok_or(format!("{empty:?}"))
            },
        );
    }

    // All routers are idle from here on.
    assert_eq!(Client::connect(servers[1].addr()).ask("flush_all"), "OK");
    servers[0].kill();
    main.shows("cluster", "Server was emptied", 0, || 1.0);
    main.shows("cluster", "Servers", 0, || 3.0);
    main.shows("cluster", "Memory", 0, || sum_at(&servers[1..4], "bytes"));
}

#[test]
fn a_server_of_two_pools_is_reported_once_and_two_with_one_name_are_both_reported() {
    let servers = ["8", "16", "32"].map(|size| Process::start(Program::CacheNode, &["-t", "1", "-m", size]));
    let named = |name: &str, number: usize| format!("{name}={}", servers[number].addr());
    let config = json!({
        "pools": {"one": {"servers": [named("a", 0), named("b", 1)]}, "two": {"servers": [named("a", 2), named("b", 1)]}},
        "route": {"type": "PrefixSelectorRoute", "policies": {"one:": "PoolRoute|one"}, "wildcard": "PoolRoute|two"},
    });
    let directory = TempDir::new().expect("a scratch folder");
    let router = Process::start_router(directory.path(), &config.to_string(), &["-t", "1"]);
    eventually(TIMEOUT, "each server has its own limit", || {
        let metrics = scrape::metrics(router.admin());
        let of = |name| {
            let own = metrics.iter().filter(|(series, _)| {
                series.starts_with("router_server_memory_limit_bytes")
                    && series.contains(&format!("server=\"{name}\""))
            });
            own.map(|(_, bytes)| bytes / f64::from(1 << 20)).sum::<f64>()
        };
        let limits = ["one/a", "b", "two/a"].map(of);
        (limits == [8.0, 16.0, 32.0])
            .then_some(())
            .ok_or(format!("{limits:?}"))
    });
}

#[test]
fn each_series_is_limited_to_the_chosen_cluster_and_the_alerts_are_those_of_the_rules() {
    let rules = fs::read_to_string(ops().join("prometheus/rules/alerts.yml")).expect("the alerts");
    let alerts = BTreeSet::from_iter(
        rules
            .lines()
            .filter_map(|line| line.trim().strip_prefix("- alert: ")),
    );
    let own = format!("alertname=~\"{}\"", Vec::from_iter(alerts).join("|"));
    for (name, dashboard) in dashboards().iter().filter(|(name, _)| name != "loadtest.json") {
        for asked in questions(name, dashboard)
            .iter()
            .filter(|asked| !asked.place.ends_with("\"cluster\""))
        {
            let place = &asked.place;
            let query = &asked.text;
            assert_eq!(
                query.matches("cluster=~\"$cluster\"").count(),
                query.matches('{').count().max(1),
                "{place}"
            );
            assert!(
                !query.contains("ALERTS") || query.contains(&own),
                "{place} needs {own}"
            );
        }
        // Over a range of time, a single figure would keep the last value of a server that is gone.
        for panel in list(dashboard, "panels")
            .iter()
            .filter(|panel| panel["type"] == "stat")
        {
            assert!(
                list(panel, "targets")
                    .iter()
                    .all(|target| target["instant"] == true),
                "{name}: {}",
                panel["title"]
            );
        }
    }
}

#[test]
fn a_link_passes_on_exactly_the_menus_that_both_dashboards_have() {
    let all = dashboards();
    for (name, from) in &all {
        let url = |(_, to): &(String, Value)| {
            let menus = list(&from["templating"], "list").iter();
            let shared = menus.filter(|menu| list(&to["templating"], "list").contains(menu));
            let passed =
                shared.map(|menu| format!("${{{}:queryparam}}", menu["name"].as_str().expect("a name")));
            format!(
                "/d/{}?{}",
                to["uid"].as_str().expect("a uid"),
                Vec::from_iter(passed).join("&")
            )
        };
        let links = list(from, "links")
            .iter()
            .filter(|link| link["includeVars"] == false);
        assert_eq!(
            BTreeSet::from_iter(links.map(|link| link["url"].as_str().expect("a URL").to_owned())),
            BTreeSet::from_iter(all.iter().filter(|(other, _)| other != name).map(url)),
        );
    }
}
