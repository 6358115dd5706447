//! The router protects the database from a cold cache by limiting how many misses clients may be filling at
//! once.

use std::time::Duration;

use tests::{
    client::Client,
    clock::now,
    cluster::server_list,
    eventually::eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(20);

struct Cluster {
    server: Process,
    router: Process,
}

impl Cluster {
    fn start(reply: &str) -> Self {
        Self::with(reply, &[])
    }

    fn with(reply: &str, more: &[&str]) -> Self {
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let servers = server_list(std::slice::from_ref(&server));
        let args = ["--sharded", &servers, "-t", "2", "--protect-database", reply];
        Self {
            router: Process::start(Program::Router, &[&args, more].concat()),
            server,
        }
    }

    fn client(&self) -> Client {
        Client::connect(self.router.addr())
    }

    fn metric(&self, name: &str) -> f64 {
        scrape::sum(&scrape::metrics(self.router.admin()), name, &[])
    }

    /// Misses and then stores some keys, so that the router learns that clients fill their misses and enables
    /// the limit.
    fn teach(&self) {
        let mut client = self.client();
        for key in 0..40 {
            assert_eq!(client.get(&format!("taught{key}")), None);
            client.set(&format!("taught{key}"), "x");
        }
        assert!(self.metric("router_misses_in_flight_limit") > 0.0);
    }

    /// Makes the router see an outage of the database: clients miss the keys that they used to store.
    fn lose_database(&self) {
        self.teach();
        Client::connect(self.server.addr()).exchange("flush_all\r\n", "OK\r\n");
        let mut client = self.client();
        for key in 0..40 {
            client.ask(&format!("get taught{key}"));
        }
        eventually(TIMEOUT, "the router sees the outage", || {
            client.ask("get taught0");
            let limit = self.metric("router_misses_in_flight_limit");
            (limit < 5.0).then_some(()).ok_or(format!("the limit is {limit}"))
        });
    }

    /// Returns a key that a client has missed and stored, and that the server has lost since.
    fn lost_key(&self, key: String) -> String {
        let mut client = self.client();
        assert_eq!(client.get(&key), None);
        client.set(&key, "x");
        Client::connect(self.server.addr()).exchange(format!("delete {key}\r\n"), "DELETED\r\n");
        key
    }
}

#[test]
fn one_client_fills_a_key_and_the_others_get_its_value() {
    let cluster = Cluster::start("error");
    cluster.teach();
    for (ask, others_ask, miss, hit) in [
        ("get KEY", "get KEY", "END", "VALUE KEY 0 1\r\nx\r\nEND"),
        ("gat 100 KEY", "gat 100 KEY", "END", "VALUE KEY 0 1\r\nx\r\nEND"),
        ("mg KEY v", "mg KEY v", "EN", "VA 1\r\nx"),
        ("get KEY other", "get KEY", "END", "VALUE KEY 0 1\r\nx\r\nEND"),
    ] {
        let mut round = 0;
        // The other clients wait only a few database response times. On a busy machine the first client may
        // take longer, so retry.
        eventually(TIMEOUT, ask, || {
            round += 1;
            let key = cluster.lost_key(format!("{}{round}", ask.replace(' ', "")));
            let text = |text: &str| format!("{}\r\n", text.replace("KEY", &key));
            let mut first = cluster.client();
            let mut others = [(); 4].map(|()| cluster.client());
            let before = cluster.metric("router_misses_waited_total");
            first.exchange(text(ask), text(miss).as_str());
            for other in &mut others {
                other.send(text(others_ask));
            }
            let waited = cluster.metric("router_misses_waited_total") - before;
            first.set(&key, "x");
            for other in &mut others {
                other.try_expect(text(hit).as_bytes())?;
            }
            (waited > 0.0).then_some(()).ok_or(format!("{waited} waited"))
        });
    }
}

#[test]
fn a_client_that_disappears_with_a_miss_does_not_stop_the_next() {
    let cluster = Cluster::start("error");
    cluster.teach();
    let mut gone = cluster.client();
    gone.exchange("get k\r\n", "END\r\n");
    drop(gone);
    cluster.client().exchange("get k\r\n", "END\r\n");
}

#[test]
#[ignore = "slow"]
fn the_limit_outlives_a_long_outage_of_the_database() {
    let cluster = Cluster::start("miss");
    cluster.teach();
    Client::connect(cluster.server.addr()).exchange("flush_all\r\n", "OK\r\n");
    // Simulate a database outage, in which clients miss but never store. Run longer than the 30 s for which
    // the router remembers earlier fills.
    let began = now();
    let mut client = cluster.client();
    while began.elapsed() < Duration::from_secs(35) {
        for key in 0..8 {
            assert_eq!(client.get(&format!("taught{key}")), None);
        }
        assert!(
            cluster.metric("router_misses_in_flight_limit") > 0.0,
            "after {:?}",
            began.elapsed()
        );
    }
    client.set("taught0", "x");
    assert_eq!(client.get("taught0").as_deref(), Some(&b"x"[..]));
}

#[test]
#[ignore = "slow"]
fn misses_beyond_the_limit_get_the_configured_reply() {
    let clusters = ["miss", "error"].map(Cluster::start);
    clusters.iter().for_each(Cluster::lose_database);
    for (reply, refuses, ask, miss) in [
        ("error", true, "get aKEY", "END"),
        ("error", true, "get bKEY cKEY", "END"),
        ("error", true, "gat 100 dKEY", "END"),
        ("error", true, "mg eKEY v", "EN"),
        ("miss", false, "get KEY", "END"),
    ] {
        let cluster = &clusters[usize::from(refuses)];
        // The client stores nothing, so the router allows only a few misses per database response time. That
        // is far fewer than 2,000 in the 200 ms wait.
        let mut client = cluster.client();
        let all: String = (0..2000)
            .map(|key| ask.replace("KEY", &format!("missing{key}")) + "\r\n")
            .collect();
        client.send(all);
        let replies: Vec<String> = (0..2000).map(|_| client.read_line()).collect();
        let misses = replies.iter().filter(|line| line.starts_with(miss)).count();
        let refused = replies
            .iter()
            .filter(|line| line.starts_with("SERVER_ERROR the database"))
            .count();
        assert_eq!(refused > 0, refuses, "{reply}, {ask}: {refused} refused");
        assert_eq!(misses + refused, replies.len(), "{reply}, {ask}");
    }
}

#[test]
fn nothing_is_refused_before_the_database_is_shown_to_be_slow() {
    let cluster = Cluster::start("error");
    cluster.teach();
    let mut client = cluster.client();
    client.send(
        (0..2000)
            .map(|key| format!("get absent{key}\r\n"))
            .collect::<String>(),
    );
    client.expect("END\r\n".repeat(2000));
}

#[test]
fn a_client_does_not_wait_for_its_own_miss() {
    let cluster = Cluster::start("miss");
    cluster.teach();
    let mut client = cluster.client();
    for _ in 0..5 {
        client.exchange("get page\r\nmn\r\n", "END\r\nMN\r\n");
    }
    assert!(cluster.metric("router_misses_waited_total") < 1.0);
}

#[test]
fn the_misses_of_a_lost_server_are_limited_too() {
    let mut cluster = Cluster::start("error");
    cluster.lose_database();
    cluster.server.kill();
    for ask in ["get lostKEY\r\n", "gets goneKEY\r\n", "get aKEY bKEY\r\n"] {
        let mut client = cluster.client();
        eventually(TIMEOUT, "the router knows that the server is down", || {
            let reply = client.ask("get taught0");
            let metrics = scrape::metrics(cluster.router.admin());
            let up = scrape::sum(&metrics, "router_server_state", &[r#"state="up""#]);
            (up < 1.0).then_some(()).ok_or(reply)
        });
        let all = (0..2000).map(|key| ask.replace("KEY", &key.to_string()));
        client.send(all.collect::<String>());
        let replies: Vec<String> = (0..2000).map(|_| client.read_line()).collect();
        let count = |start: &str| replies.iter().filter(|line| line.starts_with(start)).count();
        let (misses, refused) = (count("END"), count("SERVER_ERROR the database"));
        assert!(refused > 0, "{ask:?}: {misses} misses, {refused} refused");
        assert_eq!(misses + refused, replies.len(), "{ask:?}");
    }
}

#[test]
fn a_client_of_the_binary_protocol_gets_the_value_that_another_fills() {
    const HEADER_BYTES: usize = 24;
    let cluster = Cluster::start("error");
    cluster.teach();
    let mut round = 1000;
    eventually(TIMEOUT, "a binary get that waits", || {
        round += 1;
        let key = cluster.lost_key(format!("{round}"));
        let (mut first, mut other) = (cluster.client(), cluster.client());
        assert_eq!(first.get(&key), None);
        let before = cluster.metric("router_misses_waited_total");
        // Build a binary GET header by setting the magic byte, the key length and the body length.
        let mut get = [0; HEADER_BYTES];
        (get[0], get[3], get[11]) = (0x80, 4, 4);
        other.send([&get[..], key.as_bytes()].concat());
        let waited = cluster.metric("router_misses_waited_total") - before;
        first.set(&key, "x");
        let header = other.try_read_exact(HEADER_BYTES).expect("a reply");
        let body = other.try_read_exact(header[11].into()).expect("its body");
        let is_filled = waited > 0.0 && header[7] == 0 && body == b"\0\0\0\0x";
        is_filled
            .then_some(())
            .ok_or(format!("{waited} waited: {body:?}"))
    });
}

#[test]
#[ignore = "slow"]
fn a_request_for_many_keys_is_one_read_and_keeps_its_hits() {
    // With `--serve-stale`, the keys of a request reach the limiter one by one.
    for more in [&[][..], &["--serve-stale", "1s"]] {
        let cluster = Cluster::with("error", more);
        cluster.lose_database();
        cluster.client().set("there", "x");
        let hit = "VALUE there 0 1\r\nx\r\nEND\r\n";
        // The long request is sent to the server in portions.
        for (round, (count, is_first)) in [(5, true), (600, true), (600, false)].into_iter().enumerate() {
            let before = cluster.metric("router_misses_waited_total");
            let mut keys: Vec<String> = (0..count).map(|key| format!("missing{round}.{key}")).collect();
            keys.insert(if is_first { 0 } else { count }, "there".to_owned());
            cluster
                .client()
                .exchange(format!("get {}\r\n", keys.join(" ")), hit);
            let waited = cluster.metric("router_misses_waited_total") - before;
            assert!(waited <= 1.0, "{more:?}: {count} keys waited {waited} times");
        }
        let mut client = cluster.client();
        client.send(
            (0..300)
                .map(|key| format!("get a{key} there b{key}\r\n"))
                .collect::<String>(),
        );
        client.expect(hit.repeat(300));
    }
}

#[test]
fn a_multiget_keeps_its_hits_while_another_client_fills_its_missing_key() {
    let cluster = Cluster::start("error");
    cluster.teach();
    let (mut first, mut other) = (cluster.client(), cluster.client());
    assert_eq!(first.get("filled"), None);
    other.exchange("get taught0 filled\r\n", "VALUE taught0 0 1\r\nx\r\nEND\r\n");
}

#[test]
fn another_routers_claim_reads_as_a_miss() {
    let cluster = Cluster::start("miss");
    let mut client = cluster.client();
    client.set("there", "x");
    Client::connect(cluster.server.addr()).exchange("set claimed 1213355080 0 0\r\n\r\n", "STORED\r\n");
    client.exchange("get claimed\r\n", "END\r\n");
    client.exchange("get claimed missing\r\n", "END\r\n");
    client.exchange("get claimed there\r\n", "VALUE there 0 1\r\nx\r\nEND\r\n");
}

#[test]
fn misses_are_not_delayed_when_clients_never_store() {
    let cluster = Cluster::start("error");
    let mut clients = [(); 4].map(|()| cluster.client());
    for key in 0..500 {
        for client in &mut clients {
            client.exchange(format!("get never{key}\r\n"), "END\r\n");
        }
    }
    assert!(cluster.metric("router_misses_in_flight_limit") < 1.0);
    let waited = cluster.metric("router_misses_waited_total");
    assert!(waited < 50.0, "{waited} of 2,000 waited, before the router knew");
}
