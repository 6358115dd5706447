//! Tests what an open dashboard shows while something is wrong.

use rustix::process::Signal;
use tests::{
    cluster::server_list,
    fault::{Fault, FaultProxy},
    process::{Process, Program},
    tab::Tab,
};

const IS_GREEN: &str = "state.className === 'state good' && /^updated \\d+ s ago/.test(age.innerText)";
const IS_STALE: &str = "document.title.startsWith('Unreachable') && /stale.* UTC\\+5:30/.test(stale.innerText)
    && stale.getBoundingClientRect().bottom < innerHeight / 2
    && [...document.querySelectorAll('main *')].every((part) => getComputedStyle(part).color !== 'rgb(31, 122, 77)')";

#[test]
#[ignore = "needs chromium"]
fn both_dashboards_warn_of_a_frozen_process_and_of_a_silent_network_and_recover() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(Program::Router, &["--sharded", &node.addr().to_string()]);
    tests::client::Client::connect(router.addr()).set("k", "v");
    for process in [&router, &node] {
        let network = FaultProxy::start(process.admin());
        let Some(mut tab) = Tab::open(network.addr()) else {
            return;
        };
        tab.until(IS_GREEN);
        process.freeze();
        tab.until(IS_STALE);
        process.signal(Signal::CONT);
        tab.until(IS_GREEN);
        network.set(Fault::Stall);
        tab.until(IS_STALE);
        network.set(Fault::None);
        tab.until(IS_GREEN);
    }
}

#[test]
#[ignore = "needs chromium"]
fn a_problem_has_its_error_and_its_fix_and_the_servers_come_before_the_charts() {
    let mut servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let router = Process::start(Program::Router, &["--sharded", &server_list(&servers)]);
    let Some(mut tab) = Tab::open(router.admin()) else {
        return;
    };
    let servers_first = "pools.offsetTop < hits.getBoundingClientRect().top + scrollY";
    tab.until(&format!(
        "!!pools.querySelector('a[href=\"http://{}/\"]')",
        servers[0].admin()
    ));
    tab.until(&format!("!({servers_first})"));
    // No client notices this failure.
    servers[1].kill();
    tab.until(
        "state.innerText === 'n1 is down' && /refused[^]*Fix: .*hearth replace n1=/.test(alarm.innerText)",
    );
    tab.until(&format!(
        "{servers_first} && document.documentElement.scrollWidth <= 400"
    ));
    tab.until("events.innerText.includes('UTC+5:30')");
    servers[1] = Process::restart_node(servers[1].addr());
    tab.until(&format!("alarm.hidden && !({servers_first})"));
}
