//! Tests `auto_eject_hosts`: a dead server's keys move to the other servers until it is back.

use std::{net::SocketAddr, time::Duration};

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{DEFAULT_TIMEOUTS, Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn node(port: u16) -> Result<Process, String> {
    let port = port.to_string();
    let args = ["-p", &port, "-l", "127.0.0.1", "-m", "64", "-t", "1"];
    Process::try_start(Program::CacheNode, &args)
}

fn ejected(admin: SocketAddr) -> f64 {
    scrape::sum(
        &scrape::metrics(admin),
        "router_server_ejected",
        &["pool=\"main\""],
    )
}

/// A router that ejects `nodes` when they fail.
fn router(nodes: &[Process]) -> Process {
    let servers: Vec<String> = nodes
        .iter()
        .enumerate()
        .map(|(index, node)| format!("\"n{index}={}\"", node.addr()))
        .collect();
    let config = format!(
        r#"{{"pools": {{"main": {{"servers": [{}], "hash": "rendezvous", "auto_eject_hosts": true,
                                "server_failure_limit": 2, "server_retry_timeout": 500}}}},
            "route": "PoolRoute|main"}}"#,
        servers.join(", ")
    );
    let directory = TempDir::new().expect("a scratch folder");
    let args = [&DEFAULT_TIMEOUTS[..], &["-t", "2", "--disable-reload-configs"]].concat();
    Process::start_router(directory.path(), &config, &args)
}

#[test]
fn a_dead_servers_keys_move_to_the_others_until_it_is_back() {
    let mut nodes: Vec<Process> = (0..3).map(|_| node(0).expect("a node")).collect();
    let router = router(&nodes);
    let mut client = Client::connect(router.addr());
    let keys: Vec<String> = (0..60).map(|index| format!("key-{index}")).collect();
    for key in &keys {
        client.set(key, "v");
    }
    let mut on_first = Client::connect(nodes[0].addr());
    let (moving, staying): (Vec<_>, Vec<_>) = keys.iter().partition(|key| on_first.get(key).is_some());
    assert!(!moving.is_empty() && !staying.is_empty());
    let port = nodes[0].addr().port();
    nodes[0].kill();
    eventually(TIMEOUT, "the dead server's keys are stored elsewhere", || {
        for key in &moving {
            match client.try_set(key, 0, b"new") {
                Ok(reply) if reply == "STORED" => {}
                other => return Err(format!("{key}: {other:?}")),
            }
        }
        Ok(())
    });
    assert_eq!(ejected(router.admin()), 1.0);
    let (_, topology) = scrape::get(router.admin(), "/topology");
    assert_eq!(topology.matches("\"ejected\": true").count(), 1, "{topology}");
    for key in &moving {
        assert_eq!(client.get(key), Some(b"new".to_vec()), "{key} on another server");
    }
    for key in &staying {
        assert_eq!(client.get(key), Some(b"v".to_vec()), "{key} has not moved");
    }
    eventually(TIMEOUT, "the page marks the ejection", || {
        let (_, events) = scrape::get(router.admin(), "/misses");
        events.contains("n0 was ejected").then_some(()).ok_or(events)
    });
    // Restart the server empty. Its keys move back to it.
    nodes[0] = eventually(TIMEOUT, "the server starts on its old port", || node(port));
    eventually(TIMEOUT, "the server is back in the ring", || {
        if ejected(router.admin()) == 0.0 {
            Ok(())
        } else {
            Err("it is out".to_owned())
        }
    });
    let mut on_first = Client::connect(nodes[0].addr());
    eventually(TIMEOUT, "its keys are stored there", || {
        for key in &moving {
            let _ = client.try_set(key, 0, b"back");
        }
        let back = moving.iter().filter(|key| on_first.get(key).is_some()).count();
        if back == moving.len() {
            Ok(())
        } else {
            Err(format!("{back} of {}", moving.len()))
        }
    });
    for key in &staying {
        assert_eq!(client.get(key), Some(b"v".to_vec()), "{key} has not moved");
    }
    let metrics = scrape::metrics(router.admin());
    assert!(scrape::sum(&metrics, "router_ejections_total", &[]) >= 1.0);
}

#[test]
#[ignore = "slow"]
fn an_ejected_server_returns_no_stale_values_when_it_is_back() {
    let nodes: Vec<Process> = (0..3).map(|_| node(0).expect("a node")).collect();
    let router = router(&nodes);
    let mut client = Client::connect(router.addr());
    let keys: Vec<String> = (0..60).map(|index| format!("key-{index}")).collect();
    for round in ["first", "second"] {
        keys.iter().for_each(|key| client.set(key, round));
        nodes[0].freeze();
        eventually(TIMEOUT, "all keys can be deleted", || {
            for key in &keys {
                let reply = client.ask(&format!("delete {key}"));
                if !["DELETED", "NOT_FOUND"].contains(&reply.as_str()) {
                    return Err(reply);
                }
            }
            if ejected(router.admin()) == 1.0 {
                Ok(())
            } else {
                Err("it is not out".to_owned())
            }
        });
        nodes[0].signal(rustix::process::Signal::CONT);
        eventually(TIMEOUT, "the server is back and takes its keys", || {
            let found: Vec<_> = keys.iter().filter(|key| client.get(key).is_some()).collect();
            assert!(found.is_empty(), "deleted and read again: {found:?}");
            if ejected(router.admin()) == 0.0 {
                Ok(())
            } else {
                Err("it is out".to_owned())
            }
        });
        let found: Vec<_> = keys.iter().filter(|key| client.get(key).is_some()).collect();
        assert!(found.is_empty(), "deleted and read again: {found:?}");
        eventually(TIMEOUT, "the server is asked", || {
            let mut stored = |key| matches!(client.try_set(key, 0, b"v"), Ok(reply) if reply == "STORED");
            if keys.iter().all(|key| stored(key)) {
                Ok(())
            } else {
                Err("not all are stored".to_owned())
            }
        });
    }
}
