//! The dashboards, the rules, the page, `hearth status` and `stats` agree with a client that knows what it has sent.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    fault::{Fault, FaultProxy},
    process::{Process, Program, run_to_end},
    prometheus::{Prometheus, ops},
    scrape,
};

use crate::dashboards::{TIMEOUT, dashboards, filled, list, questions};
use crate::operator::hearth;

/// One key of each group is stored, and two are not. The hash stop keeps a group on the same servers.
const GROUPS: usize = 200;
const HIT_RATE: f64 = 1.0 / 3.0;
const LARGE_VALUES: usize = 300;

fn stored(group: usize) -> String {
    format!("k{group}|#|stored")
}

fn until_well(router: &Process) {
    eventually(TIMEOUT, "all is well", || match hearth(router, "status") {
        (0, _) => Ok(()),
        (_, said) => Err(said),
    });
}

/// A request of the binary protocol without a value.
fn frame(opcode: u8, key: &str) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("a short key");
    let head = [0x80, opcode, 0, length, 0, 0, 0, 0, 0, 0, 0, length];
    [&head[..], &[0; 12], key.as_bytes()].concat()
}

/// Reads all keys in each way that clients know. Returns the hits and the misses that it has seen.
fn read_in_all_ways(router: &Process) -> (f64, f64) {
    let group = |group| [stored(group), format!("k{group}|#|a"), format!("k{group}|#|b")];
    let keys = Vec::from_iter((0..GROUPS).flat_map(group));
    let (mut text, mut binary) = (Client::connect(router.addr()), Client::connect(router.addr()));
    let (mut hits, mut gets) = (0, 0);
    for keys in keys.chunks(30) {
        let each = |start: &str, end: &str| {
            String::from_iter(keys.iter().map(|key| format!("{start} {key}{end}\r\n")))
        };
        let all = |start: &str| format!("{start} {}\r\n", keys.join(" "));
        let ways = [
            each("get", ""),
            all("get"),
            all("gets"),
            all("gat 0"),
            each("mg", " v f"),
            each("mg", " v q"),
            each("mg", " v c T0"),
        ];
        text.send(ways.concat() + "mn\r\n");
        let lines = std::iter::repeat_with(|| text.read_line()).take_while(|line| !line.starts_with("MN"));
        hits += lines.filter(|line| line.starts_with("VA")).count();
        let (get, quiet_get, no_op) = (0x00, 0x0d, 0x0a);
        for opcode in [get, quiet_get] {
            binary.send(Vec::from_iter(keys.iter().flat_map(|key| frame(opcode, key))));
        }
        binary.send(frame(no_op, ""));
        loop {
            let head = binary.try_read_exact(24).expect("a reply");
            binary.try_read_exact(head[11].into()).expect("its body");
            if head[1] == no_op {
                break;
            }
            hits += usize::from(head[7] == 0);
        }
        gets += (ways.len() + 2) * keys.len();
    }
    assert_eq!(3 * hits, gets);
    (hits as f64, (gets - hits) as f64)
}

/// The same query for the totals since the start, which do not depend on when Prometheus has looked.
pub(crate) fn totals(query: &str) -> String {
    filled(query).replace("rate(", "last_over_time(")
}

/// The query of each recording rule, with the earlier rules written out.
fn rules() -> BTreeMap<String, String> {
    let text = fs::read_to_string(ops().join("prometheus/rules/recording.yml")).expect("the rules");
    let fields = |name| {
        text.lines()
            .filter_map(move |line| line.trim().strip_prefix(name))
    };
    let mut rules = BTreeMap::<String, String>::new();
    for (name, query) in fields("- record: ").zip(fields("expr: ")) {
        let written_out =
            |query: String, (name, rule): (&String, &String)| query.replace(name, &format!("({rule})"));
        let query = rules.iter().fold(query.to_owned(), written_out);
        rules.insert(name.to_owned(), query);
    }
    rules
}

/// What the lines of a query must show.
#[derive(Debug, Clone, Copy)]
enum Wanted {
    Each(f64),
    /// A server's share of the keys is random with replicas.
    EachAbout(f64),
    Sum(f64),
    /// The routers add a few items and requests of their own.
    SumAbout(f64),
    SumAtLeast(f64),
}

impl Wanted {
    fn is_met(self, lines: &[f64]) -> bool {
        let each = |wanted: f64, within| lines.iter().all(|line| (line - wanted).abs() <= within);
        let sum: f64 = lines.iter().sum();
        !lines.is_empty()
            && match self {
                Self::Each(wanted) => each(wanted, 1e-6),
                Self::EachAbout(wanted) => each(wanted, 0.05),
                Self::Sum(wanted) => (sum - wanted).abs() < 0.5,
                Self::SumAbout(wanted) => (wanted..=1.05 * wanted + 3.0).contains(&sum),
                Self::SumAtLeast(wanted) => sum >= wanted,
            }
    }
}

fn sum_in_stats_of_servers(client: &mut Client, result: &str) -> f64 {
    let servers = client.stats("servers");
    let words = servers.values().flat_map(|line| line.split(' '));
    words
        .filter_map(|word| word.strip_prefix(result)?.parse::<f64>().ok())
        .sum()
}

fn check(replicas: usize) {
    use Wanted::{Each, EachAbout, Sum, SumAbout, SumAtLeast};
    if Command::new("prometheus").arg("--version").output().is_err() {
        return crate::skipped("the dashboards' figures", "no prometheus on PATH");
    }
    let nodes = [(); 3].map(|()| Process::start(Program::CacheNode, &["-m", "8", "-t", "1"]));
    let servers = server_list(&nodes);
    let number = replicas.to_string();
    let args = ["--sharded", &servers, "--copies", &number];
    let router = Process::start(Program::Router, &args);
    until_well(&router);
    let mut client = Client::connect(router.addr());
    (0..GROUPS).for_each(|group| client.set(&stored(group), "v"));
    let (hits, misses) = read_in_all_ways(&router);
    // These push other items out. The servers' answers to gets tell how many.
    let large = Vec::from_iter((0..LARGE_VALUES).map(|number| format!("large{number}")));
    large.iter().for_each(|key| client.set(key, vec![b'x'; 100_000]));
    let keys = Vec::from_iter((0..GROUPS).map(stored).chain(large));
    let held_by = |node: &Process| {
        let mut direct = Client::connect(node.addr());
        keys.iter()
            .filter(|key| direct.ask(&format!("me {key}")) != "EN")
            .count()
    };
    let sets = keys.len() as f64;
    let items = nodes.iter().map(held_by).sum::<usize>() as f64;
    let gets = hits + misses;
    let requests = hits + misses + sets;
    let evictions = sets * replicas as f64 - items;
    assert!(evictions > 0.0);

    let of_server = if replicas == 1 {
        Each(HIT_RATE)
    } else {
        EachAbout(HIT_RATE)
    };
    let at_servers = |count| {
        if replicas == 1 {
            SumAbout(count)
        } else {
            SumAtLeast(count)
        }
    };
    let wanted = |place: &str, query: &str| {
        let (dashboard, title) = place.split_once(", panel ")?;
        let is_by_server = query.contains("server)") || dashboard == "nodes.json";
        Some(match title.trim_matches('"') {
            _ if dashboard == "loadtest.json" || query.contains(" offset ") || query.contains("capacity") => {
                return None;
            }
            "Evictions" => SumAbout(evictions),
            "Items removed and stored" if query.contains("items_stored_total") => {
                SumAbout(sets * replicas as f64)
            }
            "Items" => SumAbout(items),
            // A node also counts the gets of the routers themselves.
            _ if dashboard == "nodes.json" => return None,
            "Hit rate" | "Hit rate by server" if is_by_server => of_server,
            "Hit rate" | "Hit rate by pool" | "Hit rate, compared with earlier" => Each(HIT_RATE),
            "Requests" | "Requests by server" if is_by_server => at_servers(requests),
            "Requests" | "Requests by operation" | "Replies by result" => Sum(requests),
            "Database reads" | "Database reads, and what the database can answer" => Sum(misses),
            "Failed" => Each(0.0),
            _ => return None,
        })
    };
    let panels = Vec::from_iter(
        dashboards()
            .iter()
            .flat_map(|(name, dashboard)| questions(name, dashboard)),
    );
    let panels = panels
        .into_iter()
        .filter_map(|asked| Some((wanted(&asked.place, &asked.text)?, asked.place, asked.text)));
    let mut queries = Vec::from_iter(panels);
    assert!(queries.len() >= 24, "{queries:#?}");
    let rules = rules();
    for (rule, wanted) in [
        ("cluster:gets:rate1m", Each(gets)),
        ("cluster:misses:rate1m", Each(misses)),
        ("cluster:hit_ratio:rate1m", Each(HIT_RATE)),
        ("cluster:router_requests:rate1m", Each(requests)),
        ("cluster:router_failures:rate1m", Each(0.0)),
    ] {
        queries.push((wanted, rule.to_owned(), rules[rule].clone()));
    }
    let targets = [
        ("cache-node", nodes.iter().map(Process::admin).collect()),
        ("router", vec![router.admin()]),
    ];
    let prometheus = Prometheus::start(&targets).unwrap_or_else(|error| panic!("{error}"));
    eventually(TIMEOUT, "Prometheus has the client's figures", || {
        let wrong = queries.iter().filter_map(|(wanted, place, query)| {
            let lines = prometheus
                .query(&totals(query))
                .unwrap_or_else(|error| panic!("{place}: {error}"));
            (!wanted.is_met(&lines)).then(|| format!("\n{place}: {lines:?}, not {wanted:?}"))
        });
        Some(String::from_iter(wrong))
            .filter(|wrong| !wrong.is_empty())
            .map_or(Ok(()), Err)
    });

    eventually(TIMEOUT, "`stats` has the client's figures", || {
        let wanted = [
            ("cmd_get", Each(gets)),
            ("get_hits", Each(hits)),
            ("result_found_count", Each(hits)),
            ("get_misses", Each(misses)),
            ("total_items", SumAbout(sets)),
            ("curr_items", SumAbout(items)),
            ("evictions", SumAbout(evictions)),
        ];
        let mut found = wanted
            .into_iter()
            .map(|(name, wanted)| (name, client.stat(name) as f64, wanted));
        let wrong = found.find(|(_, found, wanted)| !wanted.is_met(&[*found]));
        wrong.map_or(Ok(()), |wrong| Err(format!("{wrong:?}")))
    });
    let metrics = scrape::metrics(router.admin());
    let found = scrape::sum(&metrics, "mcrouter_server_memcached_found_count", &[]);
    assert_eq!(found, sum_in_stats_of_servers(&mut client, "found:"));
    // A get that a second copy has answered sooner is no hit of the first.
    let asked_first = scrape::sum(&metrics, "router_upstream_gets_total", &[]);
    assert!(
        (hits - (gets - asked_first)..=hits).contains(&found),
        "{found} of {hits}"
    );
    assert_eq!(scrape::sum(&metrics, "router_pool_gets_total", &[]), gets);
    assert!(replicas > 1 || sum_in_stats_of_servers(&mut client, "notfound:") == misses);

    let number = |of: &Value, name: &str| of[name].as_f64().unwrap_or_else(|| panic!("{name} in {of}"));
    let page: Value = serde_json::from_str(&scrape::get(router.admin(), "/status").1).expect("JSON");
    assert_eq!(
        ["get_hits", "get_misses", "requests"].map(|name| number(&page, name)),
        [hits, misses, requests]
    );
    let rate = |server: &Value| number(server, "hits") / (number(server, "hits") + number(server, "misses"));
    let rates = Vec::from_iter(list(&page["pools"][0], "servers").iter().map(rate));
    assert!(of_server.is_met(&rates), "{rates:?}");
    let admin = router.admin().to_string();
    let (_, status, _) = run_to_end(Program::Loadtest, &["status", "--json", "--router", &admin]);
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let sum = |name| {
        list(&status["pools"][0], "servers")
            .iter()
            .map(|server| number(server, name))
            .sum::<f64>()
    };
    for (name, wanted) in [("items", items), ("evictions", evictions)] {
        assert!(SumAbout(wanted).is_met(&[sum(name)]), "{name}: {}", sum(name));
    }
}

#[test]
#[ignore = "slow"]
fn all_figures_of_a_sharded_pool_agree_with_its_client() {
    check(1);
}

#[test]
#[ignore = "slow"]
fn all_figures_of_a_pool_with_replicas_agree_with_its_client() {
    check(2);
}

#[test]
fn each_key_of_a_multiget_that_times_out_is_a_failed_request_and_a_miss_of_its_pool() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let link = FaultProxy::start(node.addr());
    let router = Process::start(
        Program::Router,
        &[
            "--sharded",
            &link.addr().to_string(),
            "-t",
            "1",
            "--server-timeout",
            "1s",
        ],
    );
    link.set(Fault::Stall);
    let keys = Vec::from_iter((0..50).map(stored));
    Client::connect(router.addr()).exchange(format!("get {}\r\n", keys.join(" ")), "END\r\n");
    let metrics = scrape::metrics(router.admin());
    for name in [
        "router_requests_total",
        "router_failures_total",
        "router_upstream_keys_total",
        "router_pool_gets_total",
    ] {
        assert_eq!(scrape::sum(&metrics, name, &[]), 50.0, "{name}");
    }
    assert_eq!(
        scrape::sum(&metrics, "mcrouter_result_count", &["\"error\""]),
        50.0
    );
}

#[test]
fn a_pool_keeps_its_hit_rate_while_keys_move_and_after_a_server_is_lost() {
    for replicas in ["1", "2"] {
        let mut nodes = [(); 3].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
        let servers = server_list(&nodes);
        let args = [
            "--sharded",
            &servers,
            "--copies",
            replicas,
            "--migration-rate",
            "1",
        ];
        let router = Process::start(Program::Router, &args);
        until_well(&router);
        let mut client = Client::connect(router.addr());
        let keys = Vec::from_iter((0..GROUPS).map(stored));
        keys.iter().for_each(|key| client.set(key, "v"));
        if replicas == "1" {
            // The change goes on after the command has given up.
            hearth(&router, "remove n2 --yes --within 1s");
            eventually(TIMEOUT, "keys move", || {
                let change = scrape::get(router.admin(), "/change").1;
                change.contains("\"pull\"").then_some(()).ok_or(change)
            });
        } else {
            nodes[2].kill();
        }
        let absent = keys.iter().map(|key| format!("{key}-not"));
        let asked = Vec::from_iter(keys.iter().cloned().chain(absent));
        let values = client.try_get_all(&asked).expect("a reply").expect("no error");
        assert_eq!(values.iter().flatten().count(), GROUPS);
        let metrics = scrape::metrics(router.admin());
        let figures =
            ["router_pool_hits_total", "router_pool_gets_total"].map(|name| scrape::sum(&metrics, name, &[]));
        assert_eq!(figures, [GROUPS as f64, asked.len() as f64], "{replicas} copies");
        if replicas == "2" {
            // The other servers count no misses for the lost server's keys, so they must not count their hits.
            let found = sum_in_stats_of_servers(&mut client, "found:");
            let lacked = sum_in_stats_of_servers(&mut client, "notfound:");
            let of_gets = |result| scrape::sum(&metrics, "router_upstream_gets_total", &[result]);
            assert!(
                found == of_gets("\"hit\"") && found < GROUPS as f64 && lacked >= of_gets("\"miss\""),
                "{found} and {lacked}"
            );
        }
    }
}

#[test]
fn tools_can_divide_by_the_uptime_of_a_new_process() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    assert!(Client::connect(node.addr()).stat("uptime") > 0);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &node.addr().to_string()],
    );
    assert!(Client::connect(router.addr()).stat("uptime") > 0);
}
