//! A name means to the router what it means to the system. Each test has a network and an `/etc/resolv.conf` of its own.

mod consul;
mod name_server;

use std::{env, fs, process::Command, thread, time::Duration};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    etcd::Etcd,
    eventually, files,
    process::{Process, Program},
    scrape,
};

use name_server::{NameServer, Zone};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Names the directory of the test's files, in the process that runs inside the namespaces.
const INSIDE: &str = "HEARTH_TEST_ETC";
const ENTER: &str = r#"ip link set lo up
    for file in hosts resolv.conf nsswitch.conf; do mount --bind "$HEARTH_TEST_ETC/$file" /etc/$file; done
    exec "$@""#;

/// The servers of a service that fit into a UDP packet only with EDNS, and of one that needs TCP.
const FEW: [u8; 6] = [1, 2, 3, 4, 5, 6];
const MANY: [u8; 100] = {
    let mut numbers = [0; 100];
    let mut number = 0;
    while number < 100 {
        numbers[number as usize] = number + 1;
        number += 1;
    }
    numbers
};

/// Runs the calling test once more, in namespaces that have these files. Returns true there.
fn is_inside(hosts: &str, resolv: &str) -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    let directory = TempDir::new().expect("a scratch folder");
    for (name, text) in [
        ("hosts", hosts),
        ("resolv.conf", resolv),
        ("nsswitch.conf", "hosts: files dns"),
    ] {
        fs::write(directory.path().join(name), format!("{text}\n")).expect("written");
    }
    let enter = || {
        let mut command = Command::new("unshare");
        command
            .args(["-rmn", "sh", "-euc", ENTER, "sh"])
            // Inside, any user seems to be root, but cannot open root's locks for ports.
            .env("TMPDIR", directory.path())
            .env(INSIDE, directory.path());
        command
    };
    if !enter()
        .arg("true")
        .output()
        .is_ok_and(|output| output.status.success())
    {
        crate::skipped("the system's names", "unshare cannot make the namespaces");
        return false;
    }
    let program = env::current_exe().expect("a path");
    let test = thread::current();
    let test = [
        "--exact",
        "--nocapture",
        "--include-ignored",
        test.name().expect("the name of the test"),
    ];
    let run = enter().arg(program).args(test).output().expect("unshare starts");
    let said = String::from_utf8_lossy(&run.stdout) + String::from_utf8_lossy(&run.stderr);
    assert!(run.status.success() && said.contains("1 passed"), "{said}");
    if said.contains("skipped:") {
        crate::say_skipped("the system's names", &said);
    }
    false
}

/// Waits until `field` of a name, such as `dns+cache:1`, in `GET /names` meets a condition.
#[track_caller]
fn expect_name(router: &Process, name: &str, field: &str, holds: impl Fn(&[Value]) -> bool) {
    let name = name.split_once('+').map_or(name, |(_source, name)| name);
    eventually(TIMEOUT, name, || {
        let page: Value = serde_json::from_str(&scrape::get(router.admin(), "/names").1).expect("JSON");
        let mut names = page["names"].as_array().into_iter().flatten();
        let found = names
            .find(|entry| entry["name"] == name)
            .and_then(|entry| entry[field].as_array());
        found
            .filter(|found| holds(found))
            .map(drop)
            .ok_or(page.to_string())
    });
}

fn router(servers: &str) -> Process {
    Process::start(Program::Router, &["-t", "1", "--sharded", servers])
}

#[track_caller]
fn expect_whole_lists(name: &str, count: usize) {
    for list in [format!("dns+{name}:1"), format!("srv+{name}")] {
        expect_name(&router(&list), &list, "heard", |found| found.len() == count);
    }
}

#[test]
#[ignore = "needs namespaces"]
fn a_name_has_the_address_that_getent_finds() {
    const ZONE: Zone = &[
        ("shop_cache", &[2]),
        ("tasks.shop_cache", &[3]),
        ("short.my_net.test", &[4]),
        ("both.test", &[5]),
        ("cache.localhost", &[6]),
    ];
    // Without a name server in the file, the system asks 127.0.0.1.
    if !is_inside(
        "127.0.0.7 memcached_1 Alias-\n127.0.0.8 both.test",
        "search my_net.test",
    ) {
        return;
    }
    let _server = NameServer::start("127.0.0.1", ZONE);
    let names = [
        "shop_cache",
        "shop_cache.",
        "short",
        "both.test",
        "cache.localhost",
        "memcached_1",
        "alias-",
    ];
    let plain = router(&names.map(|name| format!("{name}:1")).join(","));
    let getent = |name: &str| {
        let found = Command::new("getent").args(["hosts", name]).output();
        let found = String::from_utf8(found.expect("getent starts").stdout).expect("text");
        found
            .split(' ')
            .next()
            .filter(|ip| !ip.is_empty())
            .expect(name)
            .to_owned()
    };
    for name in names {
        expect_name(&plain, name, "found", |found| found == [getent(name)]);
    }
    for name in ["tasks.shop_cache", "short", "memcached_1"] {
        let (list, expected) = (format!("dns+{name}:1"), format!("{}:1", getent(name)));
        expect_name(&router(&list), &list, "heard", |found| {
            found == [expected.as_str()]
        });
    }
}

#[test]
#[ignore = "needs namespaces"]
fn a_list_of_servers_is_whole_although_the_name_server_cuts_answers() {
    if !is_inside("", "nameserver 127.0.0.1\nnameserver 127.0.0.2") {
        return;
    }
    // Neither server knows the names of the other.
    let _servers = [
        NameServer::start("127.0.0.1", &[("tcp.consul", &MANY)]),
        NameServer::without_tcp("127.0.0.2", &[("udp.consul", &FEW)]),
    ];
    expect_whole_lists("tcp.consul", MANY.len());
    expect_whole_lists("udp.consul", FEW.len());
}

#[test]
#[ignore = "needs namespaces"]
fn the_coordinator_is_reached_while_name_servers_are_down() {
    // Nothing listens at the first address.
    const ZONE: Zone = &[("etcd.test", &[9, 1])];
    // A lookup takes longer than a request to etcd may.
    if !is_inside(
        "",
        "nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:2",
    ) {
        return;
    }
    let [first, second] = ["127.0.0.2", "127.0.0.3"].map(|ip| NameServer::without_tcp(ip, ZONE));
    first.silence();
    let Ok(mut etcd) = Etcd::start() else {
        return crate::skipped("the name of a coordinator", "no etcd");
    };
    etcd.put("/servers", r#"["127.0.0.1:1"]"#);
    let url = format!("etcd://etcd.test:{}", etcd.addr().port());
    let args = ["-t", "1", "--sharded", "etcd+/servers", "--coordinator", &url];
    let router = Process::start(Program::Router, &args);
    expect_name(&router, "etcd+/servers", "heard", |found| found.len() == 1);
    second.silence();
    etcd.restart();
    etcd.put("/servers", r#"["127.0.0.1:1", "127.0.0.1:2"]"#);
    expect_name(&router, "etcd+/servers", "heard", |found| found.len() == 2);
}

/// Runs `test` where the name `new` takes 8 s to look up, with the ports of an old and a new server.
fn with_a_slow_name(test: impl FnOnce(u16, u16)) {
    const ZONE: Zone = &[("new.second.test", &[1])];
    // Each of the two search domains waits for the first name server. That is longer than a dry run or a load waits.
    let resolv =
        "nameserver 127.0.0.2\nnameserver 127.0.0.3\nsearch first.test second.test\noptions timeout:4";
    if !is_inside("127.0.0.1 old", resolv) {
        return;
    }
    let [first, _second] = ["127.0.0.2", "127.0.0.3"].map(|ip| NameServer::without_tcp(ip, ZONE));
    first.silence();
    let nodes = crate::operator_mistakes::nodes(2);
    test(nodes[0].addr().port(), nodes[1].addr().port());
}

#[test]
#[ignore = "needs namespaces"]
fn a_server_is_added_by_a_name_whose_look_up_is_slow() {
    with_a_slow_name(|old, new| {
        let router = router(&format!("a=old:{old}"));
        let (code, said) = crate::operator::hearth(&router, &format!("add b=new:{new} --yes"));
        assert!(code == 0 && said.contains("The change is complete"), "{said}");
    });
}

#[test]
#[ignore = "needs namespaces"]
fn wait_covers_an_edit_whose_look_up_is_slow() {
    with_a_slow_name(|old, new| {
        let directory = TempDir::new().expect("a scratch folder");
        let file = directory.path().join("router.json");
        let servers = [format!("a=old:{old}"), format!("b=new:{new}")];
        let save = |count: usize| {
            let config = json!({"pools": {"main": {"servers": servers[..count]}}, "route": "PoolRoute|main"});
            files::replace(&file, config.to_string());
        };
        save(1);
        let router = crate::operator_mistakes::router(&["-c", file.to_str().expect("a plain path")]);
        save(2);
        let (code, said) = crate::operator::hearth(&router, "wait --within 2m");
        let topology = scrape::get(router.admin(), "/topology").1;
        assert!(
            code == 0 && topology.contains(&format!("new:{new}")),
            "{said}{topology}"
        );
    });
}
