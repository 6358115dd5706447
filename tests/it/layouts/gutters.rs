//! A failover pool that several routers share.

use std::time::Duration;

use serde_json::json;
use tests::{clock, eventually};

use super::{KEYS, Site, TIMEOUT, json_of, read_all};

fn site(more: &[&str]) -> Site {
    let route = json!({"type": "FailoverWithExptimeRoute", "normal": "PoolRoute|A", "failover": "PoolRoute|B",
        "failover_exptime": 600});
    Site::start(&route, more)
}

#[test]
#[ignore = "slow"]
fn the_values_of_a_router_that_has_crashed_do_not_return_in_the_next_outage() {
    let mut site = site(&[]);
    site.hang(|| {
        // A set that times out only deletes its key. The next ones go to the failover pool.
        eventually(TIMEOUT, "the failover pool has the values", || {
            site.store_all(1, "old");
            let read = read_all(&mut site.client(0));
            (read == vec![Some("old".to_owned()); KEYS])
                .then_some(())
                .ok_or(format!("{read:?}"))
        });
    });
    site.routers.pop().expect("the second router").kill();
    site.store_all(0, "new");
    site.servers[1].kill();
    let read = read_all(&mut site.client(0));
    assert!(read.contains(&None), "the dead server had keys");
    assert!(read.iter().flatten().all(|value| value == "new"), "{read:?}");
}

#[test]
#[ignore = "slow"]
fn a_server_stays_down_until_its_first_probe() {
    const FIRST_PROBE: Duration = Duration::from_secs(4);
    let mut site = site(&["--probe-timeout-initial", "4000"]);
    let is_up = |site: &Site| json_of(&site.routers[0], "/servers")["servers"][1]["state"] == "up";
    assert!(is_up(&site));
    let address = site.servers[1].addr();
    let before = clock::now();
    site.servers[1].kill();
    eventually(TIMEOUT, "the server is marked down", || {
        read_all(&mut site.client(0));
        (!is_up(&site)).then_some(()).ok_or_else(|| "it is up".to_owned())
    });
    site.servers[1] = tests::process::Process::restart_node(address);
    eventually(TIMEOUT, "the server is used again", || {
        is_up(&site).then_some(()).ok_or_else(|| "it is down".to_owned())
    });
    assert!(clock::now() - before >= FIRST_PROBE);
}
