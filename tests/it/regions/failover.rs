//! Tests routers behind a router. When one region's servers are down, its router returns errors and requests
//! fail over to the other region.

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program},
};

#[test]
fn every_command_fails_over_from_a_region_without_servers() {
    let mut nodes = [0, 1].map(|_| Process::start(Program::CacheNode, &["-t", "1", "--ttl-jitter", "0"]));
    let regions = [0, 1].map(|region: usize| {
        let server = nodes[region].addr().to_string();
        // Return errors instead of misses, because a miss would not make the outer router fail over.
        let args = ["-t", "1", "--sharded", &server, "--get-errors", "error"];
        Process::start(Program::Router, &args)
    });
    let [west, east] = [0, 1].map(|region: usize| regions[region].addr());
    let config = format!(
        r#"{{"pools": {{"west": {{"servers": ["{west}"]}}, "east": {{"servers": ["{east}"]}},
                       "both": {{"servers": ["{west}", "{east}"]}}}},
            "route": {{"type": "PrefixSelectorRoute", "policies": {{
                "failover": {{"type": "FailoverRoute", "children": ["PoolRoute|west", "PoolRoute|east"]}},
                "replicas": "ReplicatedPoolRoute|both"}}}}}}"#
    );
    let directory = TempDir::new().expect("a scratch folder");
    // Without a state directory, a delete that misses a replica is an error.
    let state = directory.path().join("state").display().to_string();
    let router = Process::start_router(directory.path(), &config, &["-t", "1", "--state", &state]);
    let mut client = Client::connect(router.addr());
    for key in ["failover", "replicas"] {
        client.set(key, "before");
    }
    assert_eq!(
        Client::connect(nodes[0].addr()).get("failover").as_deref(),
        Some(&b"before"[..])
    );
    nodes[0].kill();
    for key in ["failover", "replicas"] {
        for (request, reply) in [
            ("set KEY 5 0 2\r\n10\r\n", "STORED\r\n"),
            ("get KEY\r\n", "VALUE KEY 5 2\r\n10\r\nEND\r\n"),
            ("get KEY-none KEY KEY-nor\r\n", "VALUE KEY 5 2\r\n10\r\nEND\r\n"),
            ("gat 100 KEY\r\n", "VALUE KEY 5 2\r\n10\r\nEND\r\n"),
            ("mg KEY v f\r\n", "VA 2 f5\r\n10\r\n"),
            ("add KEY 0 0 1\r\nx\r\n", "NOT_STORED\r\n"),
            ("replace KEY 5 0 1\r\n7\r\n", "STORED\r\n"),
            ("append KEY 0 0 1\r\n1\r\n", "STORED\r\n"),
            ("incr KEY 1\r\n", "72\r\n"),
            ("ma KEY D2 v\r\n", "VA 2\r\n74\r\n"),
            ("touch KEY 100\r\n", "TOUCHED\r\n"),
            ("ms KEY 1\r\ny\r\n", "HD\r\n"),
            ("md KEY\r\n", "HD\r\n"),
            ("delete KEY\r\n", "NOT_FOUND\r\n"),
        ] {
            client.exchange(request.replace("KEY", key), reply.replace("KEY", key));
        }
    }
}
