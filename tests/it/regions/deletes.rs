//! An acknowledged delete reaches the other regions, or its loss is reported.

use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    fault::{Fault, FaultProxy},
    ports::unused_address,
    process::{Process, Program},
};

use super::{
    TIMEOUT, fill, held, keys, manuals_file, manuals_file_for_purges, metric, node, router_at, until,
};
use crate::operator::hearth;

const PENDING: &str = "router_region_deletes_pending";

/// Two servers and two routers with the manual's file. The first router is the coordinator.
struct Region {
    routers: Vec<Process>,
    servers: [Process; 2],
    file: Value,
    directory: TempDir,
}

impl Region {
    fn start(own: [SocketAddr; 2], there: [SocketAddr; 2]) -> Self {
        let servers = [node(), node()];
        let mut region = Self {
            routers: Vec::new(),
            file: manuals_file(&servers.each_ref().map(Process::addr), &there),
            servers,
            directory: TempDir::new().expect("a scratch folder"),
        };
        for address in own {
            region.routers.push(region.router(address));
        }
        region
    }

    fn router(&self, address: SocketAddr) -> Process {
        let state = self
            .directory
            .path()
            .join(address.port().to_string())
            .display()
            .to_string();
        let coordinator =
            (self.routers.first()).map_or("own".to_owned(), |first| format!("http://{}", first.admin()));
        router_at(
            address,
            &self.file,
            &["--state", &state, "--coordinator", &coordinator],
        )
    }

    /// Stores the keys on both servers.
    fn fill(&self, keys: &[String]) {
        until("both copies are stored", || {
            fill(&self.routers[0], keys);
            self.held(keys) == 2 * keys.len()
        });
    }

    fn held(&self, keys: &[String]) -> usize {
        self.servers.iter().map(|server| held(server, keys)).sum()
    }

    fn sum(&self, name: &str) -> f64 {
        self.routers.iter().map(|router| metric(router, name)).sum()
    }
}

/// East, west, and the links from east to the routers of west.
fn two_regions() -> (Region, Region, [FaultProxy; 2]) {
    let [east, west] = [(); 2].map(|()| [unused_address(), unused_address()]);
    let links = west.map(FaultProxy::start);
    let there = links.each_ref().map(FaultProxy::addr);
    (Region::start(east, there), Region::start(west, east), links)
}

fn delete(router: &Process, keys: &[String]) {
    let mut client = Client::connect(router.addr());
    for key in keys {
        let reply = client.ask(&format!("delete {key}"));
        assert!(["DELETED", "NOT_FOUND"].contains(&reply.trim_end()), "{reply}");
    }
}

#[test]
#[ignore = "needs python3"]
fn with_the_manuals_file_every_kind_of_delete_crosses_once_and_nothing_else_does() {
    if crate::lacks("python3") {
        return;
    }
    let (east, west, _links) = two_regions();
    let long = [237, 249, 250].map(|length| format!("{:x<length$}", "view:"));
    let plain = [&long[..], &["/users/1/profile".to_owned()]].concat();
    let others = ["silent", "meta", "stale", "binary", "profile"].map(str::to_owned);
    west.fill(&[&plain[..], &others].concat());
    // A key of 186 bytes with blanks, which is the longest in base64.
    let encoded = "YSBi".repeat(62);
    let mut far = Client::connect(west.routers[1].addr());
    far.exchange(format!("ms {encoded} 1 b\r\nx\r\n"), "HD\r\n");

    delete(&east.routers[0], &plain);
    let mut near = Client::connect(east.routers[1].addr());
    near.exchange(
        format!("delete silent noreply\r\nmd meta\r\nmd stale I\r\nmd {encoded} b\r\n"),
        "NF\r\nNF\r\nNF\r\n",
    );
    let mut binary = Client::connect(east.routers[1].addr());
    binary.send([&[0x80, 4, 0, 6, 0, 0, 0, 0, 0, 0, 0, 6][..], &[0; 12], b"binary"].concat());
    binary.expect([0x81, 4]);
    until("all are confirmed", || {
        east.sum("router_region_deletes_delivered_total") == 9.0
    });
    assert_eq!(west.held(&[&plain[..], &others[..4]].concat()), 0);
    far.exchange(format!("mg {encoded} b\r\n"), "EN\r\n");

    near.set("local", "1");
    assert_eq!(near.ask("flush_all").trim_end(), "OK");
    assert_eq!((west.held(&others[4..]), far.get("local")), (2, None));
    assert_eq!(near.stat("num_servers"), 2);
    let (code, said) = hearth(&east.routers[0], "delete --prefix view: --yes");
    assert!(code != 0 && said.contains("region of pool there"), "{said}");
    assert_eq!(
        west.sum(PENDING) + west.sum("router_region_deletes_delivered_total"),
        0.0
    );

    east.fill(&others[..1]);
    delete(&west.routers[1], &others[..1]);
    until("the other direction works", || east.held(&others[..1]) == 0);
}

#[test]
#[ignore = "needs python3"]
fn deletes_outlast_a_broken_link_a_stop_and_a_kill_and_any_router_takes_them() {
    if crate::lacks("python3") {
        return;
    }
    let (mut east, west, links) = two_regions();
    let all = keys("user", 60);
    west.fill(&all);
    until("the link works", || east.sum("router_region_connected") == 2.0);
    links.iter().for_each(|link| link.set(Fault::Stall));
    delete(&east.routers[0], &all[..20]);
    for (signal, keys) in [(Signal::TERM, &all[20..40]), (Signal::KILL, &all[40..])] {
        let mut router = east.routers.remove(1);
        delete(&router, keys);
        router.signal(signal);
        router.wait(TIMEOUT);
        east.routers.push(east.router(router.addr()));
    }
    assert_eq!((east.sum(PENDING), west.held(&all)), (60.0, 120));
    assert!(metric(&east.routers[0], "router_region_behind_seconds") > 0.0);
    links.iter().for_each(|link| link.set(Fault::Cut));
    until("status names the region", || {
        hearth(&east.routers[0], "status")
            .1
            .contains("region of pool there takes no deletes")
    });

    links[1].set(Fault::None);
    until("all are confirmed", || east.sum(PENDING) == 0.0);
    assert_eq!(west.held(&all), 0);
    assert_eq!(
        east.sum("router_region_behind_seconds") + east.sum("router_region_deletes_lost_total"),
        0.0
    );
}

#[test]
#[ignore = "needs python3"]
fn a_full_queue_keeps_what_it_has_and_reports_the_rest() {
    if crate::lacks("python3") {
        return;
    }
    let (here, far, there) = (node(), node(), unused_address());
    let file = manuals_file(&[here.addr()], &[there]);
    let router = router_at(unused_address(), &file, &["--spool-limit", "4KiB"]);
    let all = keys("user", 40);
    fill(&far, &all);
    delete(&router, &all);
    let (kept, lost) = (
        metric(&router, PENDING),
        metric(&router, "router_region_deletes_lost_total"),
    );
    assert!(kept > 0.0 && lost > 0.0 && kept + lost == 40.0, "{kept} {lost}");
    let (code, said) = hearth(&router, "status");
    assert!(
        code != 0 && said.contains("were lost") && said.contains("--spool-limit"),
        "{said}"
    );
    // A router without any routing prefix takes the deletes too.
    let plain = json!({"pools": {"main": {"servers": [far.addr()]}}, "route": "PoolRoute|main"});
    let _far_router = router_at(there, &plain, &[]);
    until("the queue is empty", || metric(&router, PENDING) == 0.0);
    assert!(held(&far, &all[..1]) == 0 && held(&far, &all[39..]) == 1);
}

#[test]
#[ignore = "needs python3"]
fn a_delete_that_the_other_region_refuses_is_sent_again() {
    if crate::lacks("python3") {
        return;
    }
    let (here, far) = (node(), node());
    let (link, all) = (FaultProxy::start(far.addr()), keys("user", 5));
    fill(&far, &all);
    link.set(Fault::Cut);
    let far_file = manuals_file(&[link.addr()], &[unused_address()]);
    let mut far_router = router_at(unused_address(), &far_file, &[]);
    let router = router_at(
        unused_address(),
        &manuals_file(&[here.addr()], &[far_router.addr()]),
        &[],
    );
    delete(&router, &all);
    until("the refusal is logged", || {
        router.stderr().contains("SERVER_ERROR")
    });
    // That router's state directory ends with it, and so do its own pending deletes.
    far_router.kill();
    link.set(Fault::None);
    let _far_router = router_at(far_router.addr(), &far_file, &[]);
    until("the keys are deleted", || held(&far, &all) == 0);
}

#[test]
#[ignore = "needs memcached"]
fn a_server_that_is_not_hearths_router_gets_the_prefix_in_the_key_and_a_long_key_is_reported() {
    if crate::lacks("memcached") || crate::lacks("python3") {
        return;
    }
    let (here, far) = (node(), Process::start(Program::Memcached, &[]));
    let router = router_at(
        unused_address(),
        &manuals_file(&[here.addr()], &[far.addr()]),
        &[],
    );
    let stored = ["/other/region/short".to_owned()];
    fill(&far, &stored);
    delete(&router, &["x".repeat(250), "short".to_owned()]);
    until("the short key is deleted", || held(&far, &stored) == 0);
    assert_eq!(metric(&router, "router_region_deletes_lost_total"), 1.0);
}

#[test]
#[ignore = "needs python3"]
fn each_of_three_regions_gets_a_delete_once_even_if_a_router_lists_itself() {
    if crate::lacks("python3") {
        return;
    }
    let (servers, addresses) = ([node(), node(), node()], [(); 3].map(|()| unused_address()));
    let routers = [0, 1, 2].map(|own| {
        let mut file = manuals_file(&[servers[own].addr()], &[addresses[own]]);
        for other in (0..3).filter(|other| *other != own) {
            let pool = format!("region{other}");
            file["pools"][&pool] = json!({"servers": [addresses[other]], "keep_routing_prefix": true});
            let children = &mut file["routes"][1]["route"]["operation_policies"]["delete"]["children"];
            let mut child = children[1].clone();
            child["target"] = format!("PoolRoute|{pool}").into();
            children.as_array_mut().expect("a list").push(child);
        }
        // Without the route of the prefix, the default route gets the deletes of other regions.
        file["routes"].as_array_mut().expect("a list").remove(0);
        router_at(addresses[own], &file, &[])
    });
    let all = keys("user", 1);
    routers.iter().for_each(|router| fill(router, &all));
    delete(&routers[0], &all);
    assert!(
        hearth(&routers[0], "status")
            .1
            .contains("a router of this cluster")
    );
    let delivered = |router| metric(router, "router_region_deletes_delivered_total");
    until("all have confirmed", || delivered(&routers[0]) == 3.0);
    assert_eq!(servers.each_ref().map(|server| held(server, &all)), [0; 3]);
    assert_eq!(
        routers
            .each_ref()
            .map(|router| delivered(router) + metric(router, PENDING)),
        [3.0, 0.0, 0.0]
    );
}

#[test]
#[ignore = "needs python3"]
fn with_the_manuals_file_for_purges_a_marker_arrives_and_the_own_region_answers() {
    if crate::lacks("python3") {
        return;
    }
    let (servers, addresses) = ([node(), node()], [unused_address(), unused_address()]);
    let start = |own: usize| {
        let mut text = manuals_file_for_purges().to_string();
        if own == 1 {
            text = text
                .replace("east", "\0")
                .replace("west", "east")
                .replace('\0', "west");
        }
        let (mut file, names) = (
            serde_json::from_str::<Value>(&text).expect("JSON"),
            ["east", "west"],
        );
        file["pools"][names[own]]["servers"] = json!([servers[own].addr()]);
        file["pools"][names[1 - own]]["servers"] = json!([addresses[1 - own]]);
        router_at(
            addresses[own],
            &file,
            &["--route-prefix", &format!("/{}/app/", names[own])],
        )
    };
    let east = start(0);
    let (mut near, mut far) = (Client::connect(east.addr()), Client::connect(servers[1].addr()));
    far.set("early", "old");
    near.set("/*/wan/early", "purged");
    let west = start(1);
    until("the old value is gone", || {
        far.get("early").as_deref() != Some(b"old")
    });
    near.set("value", "1");
    near.set("/*/wan/page", "purged");
    until("the marker arrives", || {
        far.get("page").as_deref() == Some(b"purged")
    });
    assert_eq!(
        (near.get("page").as_deref(), far.get("value")),
        (Some(&b"purged"[..]), None)
    );
    assert_eq!(
        metric(&west, PENDING) + metric(&west, "router_region_deletes_delivered_total"),
        0.0
    );
}

#[test]
fn status_warns_of_a_pool_with_the_cache_servers_of_another_region() {
    let (east, west) = (node(), node());
    let file = json!({
        "pools": {"east": {"servers": [east.addr()]}, "west": {"servers": [west.addr()]}},
        "routes": {"/west/wan/": "PoolRoute|west", "/east/app/": "PoolRoute|east", "/east/wan/": "PoolRoute|east"},
    });
    let router = router_at(unused_address(), &file, &["--route-prefix", "/east/app/"]);
    Client::connect(router.addr()).set("/*/wan/page", "purged");
    until("status has the note", || {
        hearth(&router, "status")
            .1
            .contains("Pool west lists the cache servers")
    });
    assert!(!hearth(&router, "status").1.contains("Pool east lists"));
}
