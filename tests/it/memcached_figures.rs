//! The router's figures of a server mean what memcached means by them.

use std::time::Duration;

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape, settle,
};

const TIMEOUT: Duration = Duration::from_secs(90);

fn router_of(server: &Process) -> Process {
    let router = Process::start(Program::Router, &["--sharded", &format!("a={}", server.addr())]);
    settle(&router);
    router
}

fn figure(router: &Process, name: &str) -> f64 {
    scrape::sum(&scrape::metrics(router.admin()), name, &[])
}

#[test]
#[ignore = "needs memcached"]
fn extstore_adds_to_the_evictions_and_not_to_the_memory() {
    if crate::lacks("memcached") {
        return;
    }
    let directory = TempDir::new().expect("a folder");
    let disk = format!(
        "ext_page_size=8,ext_wbuf_size=2,ext_item_age=1,ext_path={}/disk:64m",
        directory.path().display()
    );
    let server = Process::start(Program::Memcached, &["-m", "32", "-o", &disk]);
    let router = router_of(&server);
    let mut direct = Client::connect(server.addr());
    let mut keys = 0..;
    let evicted = eventually(TIMEOUT, "extstore evicts", || {
        for key in keys.by_ref().take(20) {
            direct
                .try_set(&format!("chunk:{key}"), 0, &[b'x'; 100_000])
                .expect("a reply");
        }
        match direct.stat("extstore_objects_evicted") {
            0 => Err("nothing yet".to_owned()),
            on_disk => Ok(on_disk + direct.stat("evictions")),
        }
    });
    let evicted = f64::from(u32::try_from(evicted).expect("a few"));
    eventually(TIMEOUT, "the router exports all evictions", || {
        let shown = figure(&router, "router_server_evictions_total");
        (shown >= evicted)
            .then_some(())
            .ok_or(format!("{shown} of {evicted}"))
    });
    let share =
        figure(&router, "router_server_memory_bytes") / figure(&router, "router_server_memory_limit_bytes");
    assert!(share > 0.0 && share <= 1.05, "{share}");
    let checks: serde_json::Value =
        serde_json::from_str(&scrape::get(router.admin(), "/cluster/checks").1).expect("JSON");
    let checked = &checks["pools"][0]["servers"][0];
    assert!(
        checked["bytes"].as_u64() < Some(34 << 20) && checked["evictions"].as_f64() >= Some(evicted),
        "{checked}"
    );
}

#[test]
#[ignore = "needs memcached"]
fn a_flush_that_the_server_refuses_is_no_event() {
    for program in [Program::CacheNode, Program::Memcached] {
        if program == Program::Memcached && crate::lacks("memcached") {
            continue;
        }
        for (args, flushes) in [(&["-F"][..], 0.0), (&[], 1.0)] {
            let server = Process::start(program, args);
            let router = router_of(&server);
            let mut direct = Client::connect(server.addr());
            let mut client = Client::connect(router.addr());
            // The router has read the statistics anew once it exports a memory that only later stores explain.
            let mut reads_stats_after = |direct: &mut Client, keys: std::ops::Range<u32>| {
                let least = f64::from(keys.end - keys.start) * 100_000.0;
                eventually(TIMEOUT, "the router reads the statistics", || {
                    keys.clone()
                        .for_each(|key| direct.set(&format!("k{key}"), vec![b'x'; 100_000]));
                    client.get("k0");
                    let used = figure(&router, "router_server_memory_bytes");
                    (used >= least).then_some(()).ok_or(format!("{used}"))
                });
            };
            reads_stats_after(&mut direct, 0..1);
            direct.ask("flush_all");
            reads_stats_after(&mut direct, 0..200);
            let events = scrape::get(router.admin(), "/misses").1;
            assert_eq!(
                figure(&router, "router_server_flushes_total"),
                flushes,
                "{program:?}"
            );
            assert_eq!(events.contains("emptied"), flushes > 0.0, "{program:?}: {events}");
        }
    }
}
