//! Each mistake gets a message with its cause and its fix. None loses an item or founds a cluster.

use std::fs;

use super::site::{Site, run};

#[test]
fn a_wrong_token_name_or_number_of_replicas_is_named_and_changes_nothing() {
    let mut site = Site::warm(&[2, 3]);
    fs::write(site.path("wrong"), "fedcba9876543210".repeat(2)).expect("written");
    let token = format!("--admin-token {}", site.path("wrong"));
    site.boot(&[(4, &token), (5, "--name web3"), (6, "--no-server --copies 3")]);
    site.status_says(4, 1, &["another admin token", "hearth token --set"]);
    let (code, said) = run(&super::site::words(&format!(
        "init --router {} {token}",
        site.admin(4)
    )));
    assert!(code == 2 && said.contains("another admin token"), "{said}");
    site.status_says(
        2,
        1,
        &["Two machines have the name web3", "--name", "web6 has --copies 3"],
    );
    site.stop(&[5, 6]);

    fs::copy(site.path("token"), site.path("wrong")).expect("copied");
    site.has_servers("web2=2 web3=3 web4=4");
    site.has_keys("1");
}

#[test]
fn a_member_neither_follows_a_join_into_another_cluster_nor_serves_alone() {
    let (mut site, mut other) = (Site::warm(&[2, 3]), Site::warm(&[4]));
    other.store(4, "other");
    site.stop(&[3]);
    let join = std::mem::take(&mut site.join);
    let (code, said) = run(&site.line(3, ""));
    assert!(code == 2 && said.contains("add --join"), "{said}");
    site.join = join;

    site.boot(&[(3, &format!("--join {}", other.admin(4)))]);
    site.status_says(
        2,
        1,
        &["--join leads to another cluster", &other.admin(4), "2 machines"],
    );
    site.has_keys("1");
    let (code, said) = run(&site.line(5, &format!("--join {},{}", site.admin(2), other.admin(4))));
    assert!(code == 2 && said.contains("two clusters"), "{said}");
    other.has_servers("web4=4");
    other.has_keys("other");
    other.stop(&[4]);
}
