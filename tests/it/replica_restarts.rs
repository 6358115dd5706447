//! A replicated pool recovers from a rolling restart of its servers, and from a short outage of all of them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

fn node(port: u16) -> Process {
    let port = port.to_string();
    let args = ["-p", &port, "-l", "127.0.0.1", "-m", "64", "-t", "1"];
    eventually(TIMEOUT, "the port is free", || {
        Process::try_start(Program::CacheNode, &args)
    })
}

/// Starts routers for one replicated pool, each with its own state directory. With `agree`, the first router is
/// the coordinator.
fn routers(servers: &[Process], count: usize, directory: &std::path::Path, agree: bool) -> Vec<Process> {
    let list: Vec<String> = (0..)
        .zip(servers)
        .map(|(number, server)| format!("n{number}={}", server.addr()))
        .collect();
    let list = list.join(",");
    let mut routers: Vec<Process> = Vec::new();
    for number in 0..count {
        let coordinator = routers
            .first()
            .map_or_else(|| "own".to_owned(), |first| format!("http://{}", first.admin()));
        let state = directory.join(number.to_string()).display().to_string();
        let mut args = vec!["--replicated", &list, "--state", &state, "-t", "2"];
        if agree {
            args.extend(["--coordinator", &coordinator]);
        }
        routers.push(Process::start(Program::Router, &args));
    }
    routers
}

/// Starts a thread that sets, gets and touches keys through one router until `over` is set.
fn traffic(router: &Process, seed: usize, over: &Arc<AtomicBool>) -> thread::JoinHandle<()> {
    let addr = router.addr();
    let over = Arc::clone(over);
    thread::spawn(move || {
        let mut client = Client::connect(addr);
        for turn in (seed..).step_by(7) {
            if over.load(Ordering::SeqCst) {
                return;
            }
            let key = format!("k{}", turn % 200);
            let _ = client.try_set(&key, 0, b"x");
            let _ = client.try_get(&key);
            let _ = client.ask(&format!("touch {key} 0"));
        }
    })
}

/// Waits until every router has a delete pending.
fn await_missed(routers: &[Process]) {
    for router in routers {
        eventually(TIMEOUT, "the loss is noticed", || {
            let metrics = scrape::metrics(router.admin());
            match scrape::sum(&metrics, "router_invalidations_pending", &[]) {
                0.0 => Err("nothing is pending".to_owned()),
                _ => Ok(()),
            }
        });
    }
}

/// Waits until every router returns hits for keys that were just set.
fn await_hits(routers: &[Process]) {
    let mut clients: Vec<Client> = routers
        .iter()
        .map(|router| Client::connect(router.addr()))
        .collect();
    eventually(TIMEOUT, "keys just set are hits", || {
        for client in &mut clients {
            for key in 0..100 {
                let key = format!("own{key}");
                let stored = client.try_set(&key, 0, b"x").map_err(|error| error.to_string())?;
                if stored != "STORED" || client.get(&key).is_none() {
                    return Err(format!("{key}: {stored}"));
                }
            }
        }
        Ok(())
    });
}

fn check(count: usize, agree: bool) {
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let mut servers: Vec<Process> = (0..3)
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect();
    let routers = routers(&servers, count, directory.path(), agree);
    let over = Arc::new(AtomicBool::new(false));
    let load: Vec<_> = (0..6)
        .map(|seed| traffic(&routers[seed % count], seed, &over))
        .collect();
    await_hits(&routers);
    for server in &mut servers {
        let port = server.addr().port();
        server.kill();
        await_missed(&routers);
        *server = node(port);
        await_hits(&routers);
    }
    let ports: Vec<u16> = servers.iter().map(|server| server.addr().port()).collect();
    servers.iter_mut().for_each(Process::kill);
    await_missed(&routers);
    for (server, port) in servers.iter_mut().zip(ports) {
        *server = node(port);
    }
    await_hits(&routers);
    over.store(true, Ordering::SeqCst);
    load.into_iter()
        .for_each(|client| client.join().expect("no panic"));
}

#[test]
#[ignore = "slow"]
fn after_a_rolling_restart_and_a_loss_of_all_servers_a_replicated_pool_has_hits_again() {
    check(2, true);
}

#[test]
#[ignore = "slow"]
fn a_replicated_pool_recovers_with_three_routers() {
    check(3, true);
}

#[test]
#[ignore = "slow"]
fn a_replicated_pool_recovers_without_a_coordinator() {
    check(2, false);
}
