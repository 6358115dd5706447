//! Holds each layout to what the router says of it, while a server joins, leaves, is replaced and hangs twice.

use std::{sync::Mutex, thread};

use serde_json::{Value, json};
use tests::eventually;

use super::{KEYS, Site, TIMEOUT, json_of, key, read_all, reasons, send_all, set};

/// The layouts mostly wait, so several run side by side.
const AT_ONCE: usize = 10;

/// What a layout must at least claim.
const BOTH: &[&str] = &["fresh", "warm"];
const FRESH: &[&str] = &["fresh"];

fn salted(salt: &str) -> Value {
    json!({"type": "PoolRoute", "pool": "A", "hash": {"hash_func": "Ch3", "salt": salt}})
}

fn split(gets: &Value, writes: &Value) -> Value {
    json!({"type": "OperationSelectorRoute", "default_policy": writes, "operation_policies": {"get": gets}})
}

/// Layouts that people have, beyond the examples of the manual.
fn usual_layouts() -> Vec<(Value, &'static [&'static str])> {
    let (a, b) = ("PoolRoute|A", "PoolRoute|B");
    let both = |kind: &str| json!({"type": kind, "children": [a, b]});
    let replicas = |reader: &str| split(&json!(format!("{reader}|Pool|A")), &json!("AllSyncRoute|Pool|A"));
    let two_salts =
        json!({"type": "PrefixSelectorRoute", "policies": {"row1": salted("x")}, "wildcard": salted("y")});
    vec![
        (salted("s"), BOTH),
        (json!("HashRoute|Pool|A"), BOTH),
        (replicas("LatestRoute"), BOTH),
        (replicas("RandomRoute"), BOTH),
        (replicas("MissFailoverRoute"), BOTH),
        (split(&both("FailoverRoute"), &both("AllSyncRoute")), BOTH),
        (
            json!({"type": "BigValueRoute", "target": a, "split_threshold": 64}),
            BOTH,
        ),
        (
            json!({"type": "PrefixSelectorRoute", "policies": {"row1": b}, "wildcard": a}),
            BOTH,
        ),
        (two_salts, FRESH),
        (
            json!({"type": "FailoverRoute", "children": [a, salted("again")]}),
            FRESH,
        ),
    ]
}

/// The example of each handle in the manual.
fn examples() -> Vec<(Value, &'static [&'static str])> {
    let claims = |route: Value| {
        let written = route["type"].as_str().or(route.as_str()).expect("a handle");
        let claims = match written.split('|').next().unwrap_or_default() {
            "PoolRoute"
            | "ReplicatedPoolRoute"
            | "HashRoute"
            | "PrefixSelectorRoute"
            | "FailoverRoute"
            | "FailoverWithExptimeRoute"
            | "WarmUpRoute"
            | "StagingRoute"
            | "ShadowRoute"
            | "BigValueRoute"
            | "ModifyKeyRoute"
            | "CoalesceRoute"
            | "KeyParseRoute" => BOTH,
            "SaltedFailoverRoute" => FRESH,
            _ => &[],
        };
        // These name no pool, so they get only some of the keys.
        match ["NullRoute", "ErrorRoute"].contains(&written) {
            true => (
                json!({"type": "PrefixSelectorRoute", "policies": {"row1": route}, "wildcard": "PoolRoute|A"}),
                claims,
            ),
            false => (route, claims),
        }
    };
    let routes = crate::manual::route_examples().into_iter();
    Vec::from_iter(routes.map(|route| claims(serde_json::from_str(&route).expect("JSON"))))
}

/// What clients may read, and what they have read.
struct Witness {
    is_fresh: bool,
    is_warm: bool,
    /// For each key, the last acknowledged value and the later ones whose writes have failed.
    allowed: Vec<Vec<String>>,
    writes: usize,
}

impl Witness {
    /// Stores a new value in each key, except that it deletes every `deleted`th.
    fn write(&mut self, site: &Site, router: usize, deleted: Option<usize>) {
        self.writes += 1;
        let value = format!("{:-<150}", self.writes);
        let is_deleted = |index: usize| deleted.is_some_and(|every| index.is_multiple_of(every));
        let replies = send_all(&mut site.client(router), |index| match is_deleted(index) {
            true => format!("delete {}", key(index)),
            false => set(index, &value),
        });
        for (index, reply) in replies.iter().enumerate() {
            if ["STORED", "DELETED", "NOT_FOUND"].contains(&reply.as_str()) {
                self.allowed[index].clear();
            }
            self.allowed[index].extend((!is_deleted(index)).then(|| value.clone()));
        }
    }

    /// Reads all keys through both routers. Returns which are hits at both.
    fn read(&self, site: &Site, when: &str) -> Vec<bool> {
        let read = thread::scope(|scope| {
            let readers = [0, 1].map(|router| {
                let mut client = site.client(router);
                scope.spawn(move || read_all(&mut client))
            });
            readers.map(|reader| reader.join().expect("replies"))
        });
        for (index, value) in read.iter().flat_map(|values| values.iter().enumerate()) {
            let allowed = &self.allowed[index];
            let is_old = value.as_ref().is_some_and(|value| !allowed.contains(value));
            assert!(
                !(is_old && self.is_fresh),
                "{when}: {} has {value:?}, not {allowed:?}",
                key(index)
            );
        }
        Vec::from_iter((0..KEYS).map(|index| read.iter().all(|values| values[index].is_some())))
    }

    /// Makes a change of servers, after which both routers must have these `servers` in the pool `A`.
    fn change(&self, site: &Site, words: &str, servers: &[&str]) {
        let before = self.read(site, &format!("before {words}"));
        site.change(words);
        for router in &site.routers {
            eventually(TIMEOUT, "each router has the new list", || {
                let pool = &json_of(router, "/topology")["pools"][0];
                let listed = pool["servers"].as_array().expect("servers").iter();
                let addresses = Vec::from_iter(listed.filter_map(|server| server["address"].as_str()));
                (addresses == servers).then_some(()).ok_or(pool.to_string())
            });
        }
        // A router that the machine has stalled reads nothing for a moment. A lost key would stay a miss.
        eventually(TIMEOUT / 4, "no hit is lost", || {
            let after = self.read(site, &format!("after {words}"));
            let lost = (0..KEYS).filter(|index| self.is_warm && before[*index] && !after[*index]);
            match lost.count() {
                0 => Ok(()),
                lost => Err(format!("{words} has lost {lost} keys")),
            }
        });
    }
}

fn keeps_its_claims(route: &Value, least: &[&str]) {
    let mut site = Site::start(route, &[]);
    let mut unkept = reasons(&site.routers[0]);
    // The witness has one write of a key under way at a time.
    unkept.retain(|(_, why)| !why.contains("Writes that do not overlap are safe"));
    let claims = |promise: &str| !unkept.iter().any(|(it, _)| it == promise);
    assert!(
        least.iter().all(|promise| claims(promise)),
        "it does not claim {unkept:?}"
    );
    let mut witness = Witness {
        is_fresh: claims("fresh"),
        is_warm: claims("warm"),
        allowed: vec![Vec::new(); KEYS],
        writes: 0,
    };
    let [a0, a1] = [0, 1].map(|index: usize| site.servers[index].addr().to_string());
    let (joining, successor) = (site.spare(), site.spare());
    witness.write(&site, 0, None);
    if least == BOTH {
        assert_eq!(witness.read(&site, "at first"), [true; KEYS]);
    }
    witness.change(
        &site,
        &format!("add a2={joining} --pool A"),
        &[&a0, &a1, &joining],
    );
    witness.write(&site, 1, Some(2));
    witness.change(&site, "remove a2", &[&a0, &a1]);
    witness.write(&site, 0, Some(5));
    witness.change(&site, &format!("replace a0={successor}"), &[&successor, &a1]);
    site.hang(|| {
        witness.write(&site, 0, Some(7));
        witness.read(&site, "in the first hang");
    });
    witness.read(&site, "after the first hang");
    witness.write(&site, 1, Some(3));
    site.hang(|| drop(witness.read(&site, "in the second hang")));
    witness.read(&site, "after the second hang");
}

fn all_keep_their_claims(layouts: Vec<(Value, &[&str])>) {
    let only = std::env::var("LAYOUT").unwrap_or_default();
    let waiting = Mutex::new(
        layouts
            .iter()
            .filter(|(route, _)| route.to_string().contains(&only)),
    );
    let next = || waiting.lock().expect("no panic").next();
    let work = || {
        let fails = |(route, least): &&(Value, &[&str])| {
            let named = thread::Builder::new().name(route.to_string());
            thread::scope(|scope| {
                let run = named.spawn_scoped(scope, || keeps_its_claims(route, least));
                run.expect("a thread").join().is_err()
            })
        };
        Vec::from_iter(
            std::iter::from_fn(next)
                .filter(fails)
                .map(|(route, _)| route.to_string()),
        )
    };
    let failed = thread::scope(|scope| {
        let workers = [(); AT_ONCE].map(|()| scope.spawn(work));
        workers.map(|worker| worker.join().expect("a result")).concat()
    });
    assert!(
        failed.is_empty(),
        "LAYOUT=TEXT runs those with this text:\n{}",
        failed.join("\n")
    );
}

#[test]
#[ignore = "slow"]
fn the_usual_layouts_keep_what_they_claim() {
    all_keep_their_claims(usual_layouts());
}

#[test]
#[ignore = "slow"]
fn each_example_of_the_manual_keeps_what_it_claims() {
    all_keep_their_claims(examples());
}

#[test]
#[ignore = "slow"]
fn mcrouters_replicas_keep_their_items_when_each_is_replaced() {
    let route = split(&json!("LatestRoute|Pool|A"), &json!("AllSyncRoute|Pool|A"));
    let mut site = Site::start(&route, &[]);
    send_all(&mut site.client(0), |index| set(index, "kept"));
    for name in ["a0", "a1"] {
        let successor = site.spare();
        site.change(&format!("replace {name}={successor}"));
    }
    for server in &site.servers[3..] {
        let held = read_all(&mut tests::client::Client::connect(server.addr()));
        assert_eq!(held, vec![Some("kept".to_owned()); KEYS]);
    }
}

#[test]
#[ignore = "needs a release build for its short timeouts"]
fn a_shadow_that_answers_a_multiget_late_does_not_hold_up_a_change() {
    let route =
        json!({"type": "ShadowRoute", "target": "PoolRoute|A", "shadows": [{"target": "PoolRoute|B"}]});
    let mut site = Site::start(&route, &[]);
    let mut client = site.client(0);
    client.set("a", "1");
    site.servers[2].freeze();
    client.exchange("get a b c\r\n", "VALUE a 0 1\r\n1\r\nEND\r\n");
    site.servers[2].signal(rustix::process::Signal::CONT);
    let joining = site.spare();
    site.change(&format!("add a2={joining} --pool A"));
}
