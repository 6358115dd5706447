//! What happens to machines, and what the cluster does about it. No event costs a key.

use std::fs;
use std::thread;

use tests::{client::Client, scrape};

use super::site::{KEYS, Site, run};
use crate::records::copy_directory;

#[test]
fn init_founds_one_cluster_and_only_when_all_machines_answer() {
    let mut site = Site::new(&[2, 3, 4]);
    site.boot(&[(2, ""), (3, "")]);
    let said = site.status_says(
        2,
        1,
        &["no cluster yet", &site.admin(4), "Start `hearth serve` there"],
    );
    assert!(
        !said.contains("hearth init") && !said.contains("promote"),
        "{said}"
    );
    let (code, said) = run(&site.command(2, "init"));
    assert!(
        code == 2 && said.contains(&site.admin(4)) && said.contains("--force"),
        "{said}"
    );

    site.boot(&[(4, "")]);
    site.status_says(3, 1, &["Run `hearth init`"]);
    // A tool for many machines runs the command on all of them.
    let mut codes = thread::scope(|threads| {
        let inits = [2, 3, 4]
            .map(|at| site.command(at, "init"))
            .map(|line| threads.spawn(move || run(&line)));
        inits.map(|init| init.join().expect("no panic"))
    });
    codes.sort();
    assert_eq!(codes.each_ref().map(|(code, _)| *code), [0, 2, 2], "{codes:#?}");
    site.has_servers("web2=2 web3=3 web4=4");
    let (code, said) = run(&site.command(3, "init --force"));
    assert!(code == 2 && said.contains("has a cluster already"), "{said}");

    site.store(2, "1");
    let reads = |number| Client::connect(site.server(number)).stat("get_hits");
    let before = reads(3);
    assert_eq!(super::site::hits(&mut site.client(3), "1"), KEYS);
    // Each machine has two thirds of the keys. Without a preference, it would answer one third of the gets.
    assert!(reads(3) - before > KEYS as u64 / 2, "a get reads its own machine");
}

#[test]
fn machines_join_and_all_may_restart_at_once() {
    let mut site = Site::new(&[2, 3, 4]);
    site.boot(&[(2, "")]);
    site.hearth(2, "init --force");
    site.status_says(2, 0, &["Note: The cluster has one machine", "All is well."]);
    site.store(2, "1");
    site.boot(&[(3, "")]);
    site.has_servers("web2=2 web3=3");
    site.boot(&[(5, ""), (6, "--no-server")]);
    site.has_servers("web2=2 web3=3 web5=5");
    site.has_keys("1");
    site.store(6, "2");
    site.stop(&[6]);
    site.status_says(2, 0, &["3 machines"]);
    for newcomer in [3, 5] {
        let (_, events) = scrape::get(site.admin(newcomer).parse().expect("an address"), "/misses");
        let names_the_founder = events.contains("web2 joined") || events.contains("web2 and web3 joined");
        assert!(!names_the_founder, "web2 was there first: {events}");
    }

    site.stop(&[2, 3, 5]);
    site.boot(&[(2, ""), (3, ""), (5, "")]);
    site.has_servers("web2=2 web3=3 web5=5");
    site.has_keys("2");
}

#[test]
fn a_machine_takes_its_place_again_after_a_crash_a_new_address_and_a_reinstall() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.crash(3);
    site.status_says(2, 1, &["web3 is down", "hearth remove web3"]);
    site.boot(&[(3, "")]);
    site.has_servers("web2=2 web3=3 web4=4");
    site.has_keys("1");

    // It is the coordinator.
    site.shut_down(2);
    // No request has to find that out by a timeout.
    tests::eventually(super::site::TIMEOUT, "the server is marked down", || {
        let (_, servers) = scrape::get(site.running[&3].admin(), "/servers");
        servers.contains("hard_tko").then_some(()).ok_or(servers)
    });
    site.boot(&[(7, &site.disk_of(2))]);
    site.has_servers("web2=7 web3=3 web4=4");
    site.has_keys("1");

    let reinstall = |site: &mut Site| {
        site.crash(4);
        fs::remove_dir_all(site.path("state4")).expect("it had a state");
    };
    reinstall(&mut site);
    site.boot(&[(4, "")]);
    site.has_servers("web2=7 web3=3 web4=4");
    site.has_keys("1");

    reinstall(&mut site);
    site.boot(&[(8, "--name web4")]);
    site.status_says(3, 1, &["run `hearth replace web4`"]);
    site.hearth(3, "replace web4 --yes");
    site.has_servers("web2=7 web3=3 web4=8");
    site.has_keys("1");
}

#[test]
fn a_clone_joins_as_a_new_machine_and_two_machines_may_exchange_addresses() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.stop(&[3]);
    copy_directory(site.path("state3").as_ref(), site.path("state5").as_ref());
    site.boot(&[(3, "")]);
    site.boot(&[(5, "")]);
    site.has_servers("web2=2 web3=3 web4=4 web5=5");
    site.has_keys("1");

    // Both are emptied, so keys that only they had are lost.
    site.stop(&[3, 4]);
    site.boot(&[(3, &site.disk_of(4)), (4, &site.disk_of(3))]);
    site.has_servers("web2=2 web3=4 web4=3 web5=5");
    site.store(2, "2");
    site.has_keys("2");
}

#[test]
fn removed_machines_stay_out_and_the_first_ones_may_all_retire() {
    let mut site = Site::warm(&[2, 3]);
    site.boot(&[(4, ""), (5, "")]);
    site.has_servers("web2=2 web3=3 web4=4 web5=5");
    let said = site.hearth(2, "remove web2 --yes");
    assert!(
        said.contains("role moves to") && said.contains("You may switch off web2"),
        "{said}"
    );
    site.shut_down(2);
    site.has_servers("web3=3 web4=4 web5=5");
    site.boot(&[(2, "")]);
    tests::eventually(super::site::TIMEOUT, "it stays out", || {
        let log = site.running[&2].stderr();
        log.contains("member_removed").then_some(()).ok_or(log)
    });
    site.status_says(3, 0, &["`hearth add web2`"]);
    site.has_keys("1");
    site.hearth(3, "add web2 --yes");
    site.has_servers("web2=2 web3=3 web4=4 web5=5");

    site.hearth(4, "remove web2 web3 --yes");
    site.stop(&[2, 3]);
    site.stop(&[4, 5]);
    site.boot(&[(4, ""), (5, "")]);
    site.has_servers("web4=4 web5=5");
    site.has_keys("1");
}
