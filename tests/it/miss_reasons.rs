//! The routers and nodes say why gets miss, and what each event has cost. A router follows all gets of such light
//! traffic, so the figures are exact. `tests/bench/reasons` measures the estimates of heavy traffic.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use serde_json::Value;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{Process, Program, run_to_end},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn page(router: &Process, path: &str) -> Value {
    serde_json::from_str(&scrape::get(router.admin(), path).1).expect("JSON")
}

fn hearth(router: &Process, command: &str) -> String {
    let line = format!("{command} --router {}", router.admin());
    let (_, stdout, stderr) = run_to_end(Program::Loadtest, &Vec::from_iter(line.split(' ')));
    stdout + &stderr
}

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn store(process: &Process, keys: &[String]) {
    let mut client = Client::connect(process.addr());
    keys.iter().for_each(|key| client.set(key, "value"));
}

/// Gets the keys in one request, and returns how many have missed.
fn read(process: &Process, keys: &[String]) -> u64 {
    let values = Client::connect(process.addr()).try_get_all(keys);
    let values = values.expect("a reply").expect("no error");
    values.iter().filter(|value| value.is_none()).count() as u64
}

/// The misses that a test has caused at one router, by reason.
struct Misses<'p>(&'p Process, BTreeMap<&'static str, u64>);

impl<'p> Misses<'p> {
    /// Waits until the router serves, and has asked its servers once.
    fn at(router: &'p Process) -> Self {
        eventually(TIMEOUT, "the router knows its servers", || {
            let servers = page(router, "/status")["pools"][0]["servers"].take();
            let is_known = |server: &Value| server["memory_limit_bytes"].is_u64();
            let is_ready = scrape::get(router.admin(), "/readyz").0 == 200;
            let is_done = is_ready && servers.as_array().is_some_and(|all| all.iter().all(is_known));
            is_done.then_some(()).ok_or(servers.to_string())
        });
        Self(router, BTreeMap::new())
    }

    /// Gets the keys, and waits until the metrics give `reason` to all that have missed. Returns their number.
    #[track_caller]
    fn read(&mut self, keys: &[String], reason: &'static str) -> u64 {
        let missed = read(self.0, keys);
        *self.1.entry(reason).or_default() += missed;
        eventually(TIMEOUT, reason, || {
            let metrics = scrape::metrics(self.0.admin());
            let reasons = metrics
                .iter()
                .filter(|(name, _)| name.starts_with("router_miss_reasons_total{"));
            let shown =
                |reason| metrics[&format!("router_miss_reasons_total{{pool=\"main\",reason=\"{reason}\"}}")];
            let is_right = self
                .1
                .iter()
                .all(|(reason, count)| shown(reason) == *count as f64);
            let is_whole = reasons.clone().map(|(_, count)| count).sum::<f64>()
                == metrics["router_gets_total{result=\"miss\"}"];
            let all = || format!("{:?} is not {:?}", Vec::from_iter(reasons), self.1);
            (is_right && is_whole).then_some(()).ok_or_else(all)
        });
        missed
    }

    /// Waits for a whole round of the router, in which it asks its servers.
    fn next_round(&mut self) {
        (0..2).for_each(|_| _ = self.read(&keys("new:", 1), "compulsory"));
    }
}

/// Waits until an event with these words is listed, and has cost `hits`.
#[track_caller]
fn expect_price(router: &Process, words: &str, hits: u64) {
    eventually(TIMEOUT, words, || {
        let events = page(router, "/cluster/misses")["events"].take();
        let all = events.as_array().into_iter().flatten();
        let found = all.filter(|event| event["text"].as_str().is_some_and(|text| text.contains(words)));
        let prices = found.filter_map(|event| event["price"]["hits_lost"].as_u64());
        (prices.reduce(|one, other| one + other) == Some(hits))
            .then_some(())
            .ok_or(format!("{hits}: {events}"))
    });
}

fn router(servers: &[Process], options: &[&str]) -> Process {
    let list = server_list(servers);
    let args = ["--sharded", &list, "--flush-all-policy", "broadcast"];
    Process::start(Program::Router, &[&args, options].concat())
}

fn everyday_misses_have_their_reasons(program: Program) {
    let server = [Process::start(program, &["-m", "8", "-t", "1"])];
    let router = router(&server, &[]);
    let mut misses = Misses::at(&router);
    let mut client = Client::connect(router.addr());
    store(&router, &keys(":1:user:", 10));
    assert_eq!(misses.read(&keys(":1:user:", 30), "compulsory"), 20);
    client.exchange("delete :1:user:0\r\n", "DELETED\r\n");
    assert_eq!(misses.read(&keys(":1:user:", 10), "invalidated"), 1);
    client.exchange(
        "set short:0 0 0 1\r\nx\r\ntouch short:0 -1\r\n",
        "STORED\r\nTOUCHED\r\n",
    );
    assert_eq!(misses.read(&keys("short:", 1), "expired"), 1);
    let large = keys("large:", 400);
    large.iter().for_each(|key| client.set(key, vec![b'x'; 50_000]));
    assert!(misses.read(&large, "evicted") > 200);
    let status = hearth(&router, "status");
    assert!(status.contains("evicted for lack of memory"), "{status}");
    if program == Program::CacheNode {
        let metrics = scrape::metrics(server[0].admin());
        for (reason, count) in misses.1 {
            let name = format!("cache_node_miss_reasons_total{{reason=\"{reason}\"}}");
            assert_eq!(metrics[&name], count as f64, "{name}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn everyday_misses_have_their_reasons_before_a_node() {
    everyday_misses_have_their_reasons(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn everyday_misses_have_their_reasons_before_memcached() {
    match Program::Memcached.locate() {
        Ok(_) => everyday_misses_have_their_reasons(Program::Memcached),
        Err(why) => crate::skipped("reasons before memcached", &why),
    }
}

#[test]
#[ignore = "slow"]
fn a_router_explains_the_keys_of_another_and_the_prices_of_both_add_up() {
    let mut servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let directory = tempfile::tempdir().expect("a folder");
    let first = router(
        &servers,
        &[
            "--coordinator",
            "own",
            "--state",
            directory.path().to_str().expect("a plain path"),
        ],
    );
    let second = router(&servers, &["--coordinator", &format!("http://{}", first.admin())]);
    let (mut here, mut there) = (Misses::at(&first), Misses::at(&second));
    let (users, pages) = (keys("user:", 60), keys("page:", 20));
    store(&first, &[&users[..], &pages].concat());
    hearth(&first, "delete --prefix page: --yes");
    assert_eq!(
        there.read(&pages, "invalidated") + here.read(&pages[..5], "invalidated"),
        25
    );
    expect_price(&second, "page:", 25);
    Client::connect(servers[0].addr()).exchange("cache_memlimit 32\r\n", "OK\r\n");
    for router in [&first, &second] {
        eventually(TIMEOUT, "the router has seen the new limit", || {
            let events = page(router, "/misses")["events"].to_string();
            events.contains("limit of n0").then_some(()).ok_or(events)
        });
    }
    let events = page(&second, "/cluster/misses")["events"].to_string();
    assert_eq!(events.matches("limit of n0 was set to 32").count(), 1, "{events}");
    there.next_round();
    servers[1].kill();
    let lost = there.read(&users, "unavailable");
    expect_price(&first, "n1 is down", lost);
    let server = page(&second, "/status")["pools"][0]["servers"][1].take();
    assert!(lost > 0 && server["memory_bytes"].is_null(), "{server}");
    servers[1] = Process::restart_node(servers[1].addr());
    eventually(TIMEOUT, "n1 is read again", || {
        let status = hearth(&second, "status");
        status
            .contains("No problem was found")
            .then_some(())
            .ok_or(status)
    });
    assert_eq!(there.read(&users, "node_cold"), lost);
    expect_price(&first, "n1 restarted empty", lost);
}

#[test]
fn with_light_traffic_a_kind_has_its_name_after_few_gets() {
    let server = [Process::start(Program::CacheNode, &["-t", "1"])];
    let router = router(&server, &[]);
    Misses::at(&router).read(&keys("sess:", 20), "compulsory");
    let metrics = scrape::metrics(router.admin());
    assert!(metrics.contains_key("router_prefix_requests_total{prefix=\"sess:\"}"));
}

#[test]
#[ignore = "slow"]
fn a_flush_and_a_cold_change_cost_hits_and_a_warm_change_costs_none() {
    let servers = [(); 4].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let router = router(&servers[..2], &[]);
    let mut misses = Misses::at(&router);
    let users = keys("user:", 100);
    store(&router, &users);
    Client::connect(servers[0].addr()).exchange("flush_all\r\n", "OK\r\n");
    expect_price(&router, "emptied n0", misses.read(&users, "invalidated"));
    store(&router, &users);
    hearth(&router, &format!("add warm={}", servers[2].addr()));
    assert_eq!(misses.read(&users, "remapped"), 0);
    expect_price(&router, "warm joined", 0);
    hearth(&router, &format!("add other={} --cold --yes", servers[3].addr()));
    let moved = misses.read(&users, "remapped");
    assert!(moved > 0);
    expect_price(&router, "other joined, cold", moved);
    expect_price(&router, "warm joined", 0);
    store(&router, &users);
    misses.next_round();
    Client::connect(router.addr()).exchange("flush_all\r\n", "OK\r\n");
    expect_price(&router, "emptied all", misses.read(&users, "invalidated"));
    let metrics = scrape::metrics(router.admin());
    assert_eq!(
        metrics["router_event_hits_lost_total{kind=\"cold_change\"}"],
        moved as f64
    );
}

#[test]
fn with_replicas_a_delete_through_another_router_is_found_and_each_miss_counts_once() {
    let servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let routers = [(); 2].map(|()| router(&servers, &["--copies", "2"]));
    let (_, mut misses) = (Misses::at(&routers[0]), Misses::at(&routers[1]));
    let users = keys("user:", 300);
    store(&routers[0], &users);
    let mut client = Client::connect(routers[0].addr());
    users
        .iter()
        .for_each(|key| client.exchange(format!("delete {key}\r\n"), "DELETED\r\n"));
    assert_eq!(misses.read(&users, "invalidated"), 300);
}

/// Waits until the sentence of a router or a node has these words, and returns it.
#[track_caller]
fn expect_sentence(process: &Process, (path, field): (&str, &str), words: &[&str]) -> String {
    eventually(TIMEOUT, "the sentence", || {
        let sentence = page(process, path)[field].to_string();
        let is_there = words.iter().all(|words| sentence.contains(words));
        is_there.then(|| sentence.clone()).ok_or(sentence)
    })
}

const SENTENCE: (&str, &str) = ("/cluster/misses", "sentence");

#[test]
#[ignore = "needs memcached"]
fn stores_without_effect_count_as_none_and_are_named() {
    let programs = [Program::CacheNode, Program::Memcached];
    for program in programs
        .into_iter()
        .filter(|program| !program.is_stock() || !crate::lacks("memcached"))
    {
        let server = [Process::start(program, &["-t", "1"])];
        let router = router(&server, &["-I", "2MiB"]);
        let mut misses = Misses::at(&router);
        let mut client = Client::connect(router.addr());
        let set = |key, len, end| format!("set {key} 0 0 {len}{end}\r\n{}\r\n", "x".repeat(len));
        let refusal = "SERVER_ERROR object too large for cache\r\n";
        client.exchange(
            set("k0", 1_200_000, " noreply") + &set("k1", 1_200_000, ""),
            refusal,
        );
        client.exchange(set("k2", 3_000_000, ""), refusal);
        client.exchange("set k3 0 2678400 1\r\nx\r\n", "STORED\r\n");
        assert_eq!(misses.read(&keys("k", 4), "compulsory"), 4);
        expect_sentence(
            &router,
            SENTENCE,
            &[
                "75 % of the misses are values that were refused as too large",
                "30 days",
            ],
        );
        if program == Program::CacheNode {
            expect_sentence(
                &server[0],
                ("/status", "miss_sentence"),
                &["too large", "30 days"],
            );
        }
    }
}

/// Stores 100 users, stops the router and restarts its servers empty. Returns those, and the router's state directory.
fn rebooted(has_readers: bool) -> ([Process; 2], tempfile::TempDir) {
    let mut servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let directory = tempfile::tempdir().expect("a folder");
    let state = ["--state", directory.path().to_str().expect("a plain path")];
    let mut first = router(&servers, &state);
    let users = keys("user:", 100);
    store(&first, &users);
    eventually(TIMEOUT, "both servers are in two steps of the charts", || {
        if has_readers {
            assert_eq!(read(&first, &users), 0);
        }
        let series = page(&first, "/history")["series"].take();
        let steps = |one: &Value| {
            one["memory_bytes"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_f64)
                .count()
        };
        let known = series
            .as_array()
            .into_iter()
            .flatten()
            .filter(|one| one["kind"] == "server" && steps(one) > 1);
        let has_gets = |one: &Value| {
            let rates = one["hit_rate"].as_array();
            one["kind"] == "all" && rates.is_some_and(|rates| rates.iter().any(Value::is_number))
        };
        let has_baseline = series.as_array().is_some_and(|all| all.iter().any(has_gets));
        (known.count() == 2 && has_baseline == has_readers)
            .then_some(())
            .ok_or("too few steps".to_owned())
    });
    first.signal(rustix::process::Signal::TERM);
    assert!(first.wait(TIMEOUT).success());
    for server in &mut servers {
        server.kill();
        *server = Process::restart_node(server.addr());
    }
    (servers, directory)
}

#[test]
#[ignore = "slow"]
fn a_reboot_gets_no_cost_if_no_hit_rate_from_before_it_is_known() {
    let (servers, directory) = rebooted(false);
    let second = router(
        &servers,
        &["--state", directory.path().to_str().expect("a plain path")],
    );
    assert_eq!(Misses::at(&second).read(&keys("new:", 100), "compulsory"), 100);
    let events = page(&second, "/cluster/misses")["events"].to_string();
    assert!(
        events.contains("restarted empty") && !events.contains("hits_lost"),
        "{events}"
    );
}

#[test]
#[ignore = "slow"]
fn a_router_that_restarts_with_its_servers_prices_that_and_advises_no_replicas() {
    let (servers, directory) = rebooted(true);
    let state = ["--state", directory.path().to_str().expect("a plain path")];
    let users = keys("user:", 100);
    let mut second = router(&servers, &state);
    assert_eq!(Misses::at(&second).read(&users, "unknown"), 100);
    expect_price(&second, "restarted empty", 100);
    assert!(!expect_sentence(&second, SENTENCE, &["restarted"]).contains("replicas"));

    // A later run knows these restarts from its history, and does not log them as news.
    assert!(second.stderr().contains("server_restarted"));
    second.signal(rustix::process::Signal::TERM);
    assert!(second.wait(TIMEOUT).success());
    let third = router(&servers, &state);
    assert_eq!(Misses::at(&third).read(&keys("other:", 10), "unknown"), 10);
    assert!(!third.stderr().contains("server_restarted"), "{}", third.stderr());
}

#[test]
#[ignore = "slow"]
fn the_evictions_after_a_removal_count_for_its_price() {
    let servers = [(); 3].map(|()| Process::start(Program::CacheNode, &["-m", "8", "-t", "1"]));
    let router = router(&servers, &[]);
    let mut misses = Misses::at(&router);
    let mut client = Client::connect(router.addr());
    let users = keys("user:", 380);
    users.iter().for_each(|key| client.set(key, vec![b'x'; 45_000]));
    assert_eq!(misses.read(&users, "evicted"), 0);
    misses.next_round();
    hearth(&router, "remove n2 --yes");
    let lost = read(&router, &users);
    assert!(lost > 0);
    expect_price(&router, "n2 left", lost);
}

#[test]
fn only_a_request_with_the_token_gets_whole_keys() {
    let server = [Process::start(Program::CacheNode, &["-t", "1"])];
    let directory = tempfile::tempdir().expect("a folder");
    let [token, state] = ["token", "state"].map(|name| directory.path().join(name).display().to_string());
    let secret = "t".repeat(32);
    fs::write(&token, &secret).expect("written");
    let first = router(
        &server,
        &["--admin-token", &token, "--coordinator", "own", "--state", &state],
    );
    let second = router(
        &server,
        &[
            "--admin-token",
            &token,
            "--coordinator",
            &format!("http://{}", first.admin()),
        ],
    );
    let _both_serve = (Misses::at(&first), Misses::at(&second));
    let line = [keys("session:", 50), vec!["session:alice".to_owned(); 50]].concat();
    eventually(TIMEOUT, "the other router's keys are shown", || {
        (0..20).for_each(|_| _ = read(&first, &line));
        let (whole, masked) = (
            hearth(&second, &format!("top --admin-token {token}")),
            hearth(&second, "top"),
        );
        let is_shown =
            whole.contains("session:alice") && page(&first, "/status").to_string().contains("session:***");
        (is_shown && masked.contains("Keys are masked"))
            .then_some(())
            .ok_or(whole + &masked)
    });
    hearth(
        &first,
        &format!("delete --prefix session:alice --yes --admin-token {token}"),
    );
    eventually(TIMEOUT, "the delete is an event", || {
        let header = format!("Authorization: Bearer {secret}\r\n");
        let (_, misses) = scrape::request(second.admin(), "GET", "/cluster/misses", &header, "");
        misses
            .contains("The keys session:alice* were")
            .then_some(())
            .ok_or(misses)
    });
    let paths = "/status /traffic /cluster /history /cluster/history /misses /cluster/misses /cluster/checks /metrics";
    for (router, path) in [&first, &second]
        .into_iter()
        .flat_map(|one| paths.split(' ').map(move |path| (one, path)))
    {
        let (status, body) = scrape::get(router.admin(), path);
        assert!(status == 200 && !body.contains("alice"), "{path}: {body}");
    }
    assert_eq!(scrape::get(first.admin(), "/store?prefix=").0, 401);
}

#[test]
fn the_charts_of_an_earlier_release_open() {
    let server = [Process::start(Program::CacheNode, &[])];
    let directory = tempfile::tempdir().expect("a folder");
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored/history-1/history");
    fs::copy(stored, directory.path().join("history")).expect("a copy");
    let router = router(
        &server,
        &["--state", directory.path().to_str().expect("a plain path")],
    );
    let events = page(&router, "/misses")["events"].to_string();
    assert!(events.contains("a does not answer"), "{events}");
}
