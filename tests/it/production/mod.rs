//! What an operator meets on the way to production, and on the way out.

mod hash;

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    eventually, files,
    process::{Process, Program, run_to_end},
};

use crate::operator::hearth;
use crate::operator_mistakes::{TIMEOUT, change, nodes, router};
use crate::rejoining_servers::{KEYS, read, write};

/// Waits until `hearth status` exits with `code`, and says `words`. Returns all that it says.
#[track_caller]
pub(crate) fn status_says(router: &Process, code: i32, words: &str) -> String {
    eventually(TIMEOUT, words, || match hearth(router, "status") {
        (found, said) if found == code && said.contains(words) => Ok(said),
        (found, said) => Err(format!("{found}: {said}")),
    })
}

fn path(directory: &TempDir, name: &str) -> String {
    Path::join(directory.path(), name).display().to_string()
}

fn url(router: &Process) -> String {
    format!("http://{}", router.admin())
}

#[test]
fn a_strict_check_fails_for_each_promise_that_is_not_kept() {
    let directory = TempDir::new().expect("a scratch folder");
    let (file, state) = (path(&directory, "router.json"), path(&directory, "state"));
    for (route, more, unkept) in [
        ("PoolRoute|A", &["--state", &state][..], None),
        ("RandomRoute|Pool|A", &["--state", &state], Some("not fresh")),
        ("PoolRoute|A", &[], None),
        ("PoolRoute|A", &["--asynclog-disable"], Some("not fresh")),
        (
            "PoolRoute|A",
            &["--state", &state, "--migration-timeout", "0s"],
            Some("not warm"),
        ),
    ] {
        let pools = json!({"A": {"servers": ["127.0.0.1:1", "127.0.0.1:2"]}});
        files::replace(
            Path::new(&file),
            json!({"pools": pools, "route": route}).to_string(),
        );
        let check = |strict: &[&str]| {
            run_to_end(
                Program::Router,
                &[&["-c", &file, "--check-config"], more, strict].concat(),
            )
        };
        let (code, said, _) = check(&[]);
        assert_eq!(
            (code, said.contains("config ok")),
            (Some(0), true),
            "{route} {more:?}"
        );
        let (code, said, complaint) = check(&["--strict"]);
        assert_eq!(
            code,
            Some(unkept.is_some().into()),
            "{route} {more:?}: {complaint}"
        );
        assert_eq!(said.contains("config ok"), unkept.is_none(), "{said}");
        assert!(
            unkept.is_none_or(|words| complaint.contains(words)),
            "{complaint}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_restart_with_own_takes_over_from_a_coordinating_router_that_is_gone() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let start = |name: &str, coordinator: &str| {
        let list = server_list(&servers[..2]);
        let state = path(&directory, name);
        router(&[
            "--sharded",
            &list,
            "--state",
            &state,
            "--coordinator",
            coordinator,
        ])
    };
    let mut first = start("first", "own");
    let (mut second, mut third) = (start("second", &url(&first)), start("third", &url(&first)));
    status_says(&second, 0, "3 routers");
    let (code, said) = hearth(&second, &format!("add n2={} --yes", servers[2].addr()));
    assert_eq!(code, 0, "{said}");
    write(&mut Client::connect(first.addr()), "kept");
    let name = change(&first)["cluster"]["routers"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|name| name.as_str())
        .find(|name| name.ends_with(&format!(":{}", first.admin().port())))
        .expect("its name")
        .to_owned();

    first.kill();
    status_says(&second, 1, "run `hearth promote`");
    let (code, said) = hearth(&second, &format!("remove --lost-router {name} --yes"));
    assert!(
        code != 0 && said.contains("hearth promote") && !said.contains("still runs"),
        "{said}"
    );

    second.kill();
    let second = start("second", "own");
    status_says(&third, 0, "2 routers");
    third.kill();
    let third = start("third", &url(&second));
    let said = status_says(&third, 0, "2 routers");
    assert!(said.contains("3 servers"), "{said}");
    assert_eq!(
        read(&mut Client::connect(third.addr()), "kept", "at the end"),
        KEYS - KEYS / 3
    );
}

#[test]
#[ignore = "slow"]
fn status_names_a_router_with_other_servers_and_the_commands_that_make_them_equal() {
    let servers = nodes(5);
    let directory = TempDir::new().expect("a scratch folder");
    let entry = |name: &str, server: usize| format!("{name}={}", servers[server].addr());
    let start = |list: [String; 3], state: &str, coordinator: &str| {
        router(&[
            "--sharded",
            &list.join(","),
            "--state",
            &path(&directory, state),
            "--coordinator",
            coordinator,
        ])
    };
    let first = start([entry("a", 0), entry("b", 1), entry("c", 2)], "first", "own");
    status_says(&first, 0, "1 router");
    let second = start(
        [entry("a", 0), entry("b", 3), entry("d", 4)],
        "second",
        &url(&first),
    );
    let port = |router: &Process| format!(":{} has other servers", router.admin().port());
    let said = status_says(&first, 0, &port(&second));
    assert!(!said.contains(&port(&first)), "{said}");
    let commands = Vec::from_iter(said.split('`').filter_map(|part| part.strip_prefix("hearth ")));
    assert_eq!(commands.len(), 3, "{said}");
    for command in commands {
        let (code, said) = hearth(&first, &format!("{command} --yes"));
        assert_eq!(code, 0, "{command}: {said}");
    }
    eventually(TIMEOUT, "only the first router differs", || {
        let said = status_says(&first, 0, &port(&first));
        if said.contains(&port(&second)) {
            Err(said)
        } else {
            Ok(())
        }
    });
    for router in [&first, &second] {
        let log = router.stderr();
        let warnings = log
            .lines()
            .filter(|line| line.contains("WARN") && line.contains(" control::"));
        assert_eq!(Vec::from_iter(warnings), [""; 0]);
    }
}

#[test]
fn a_pool_that_returns_to_the_routes_gets_the_servers_of_the_file_and_not_of_its_earlier_record() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let file = path(&directory, "router.json");
    let configure = |extra: Option<usize>| {
        let pool = |server: usize| json!({"servers": [format!("n{server}={}", servers[server].addr())]});
        let mut config = json!({"pools": {"main": pool(0)}, "route": "PoolRoute|main"});
        if let Some(server) = extra {
            config["pools"]["extra"] = pool(server);
            config["route"] = json!({"type": "PrefixSelectorRoute", "policies": {"x:": "PoolRoute|extra"}, "wildcard": "PoolRoute|main"});
        }
        files::replace(Path::new(&file), config.to_string());
    };
    configure(Some(1));
    let start =
        |coordinator: &str| router(&["-c", &file, "--config-poll", "50ms", "--coordinator", coordinator]);
    let first = start("own");
    let second = start(&url(&first));
    status_says(&second, 0, "2 routers");
    for (extra, server) in [(None, 0), (Some(2), 2)] {
        configure(extra);
        for router in [&first, &second] {
            eventually(TIMEOUT, "the key is stored at its new server", || {
                let reply = Client::connect(router.addr()).try_set(&format!("x:{}", router.pid()), 0, b"v");
                let found = Client::behind_router(servers[server].addr()).get(&format!("x:{}", router.pid()));
                found.map(drop).ok_or(format!("{reply:?}: {}", change(router)))
            });
        }
    }
}

#[test]
fn wait_covers_an_edit_that_the_router_has_not_noticed_yet() {
    for (option, is_loaded) in [("--config-poll=1000s", true), ("--disable-reload-configs", false)] {
        let servers = nodes(2);
        let directory = TempDir::new().expect("a scratch folder");
        let file = path(&directory, "router.json");
        let save = |count: usize| {
            let addresses = Vec::from_iter(servers[..count].iter().map(|server| server.addr().to_string()));
            let config = json!({"pools": {"main": {"servers": addresses}}, "route": "PoolRoute|main"});
            files::replace(Path::new(&file), config.to_string());
        };
        save(1);
        let router = router(&["-c", &file, option]);
        write(&mut Client::connect(router.addr()), "kept");
        save(2);
        let (code, said) = hearth(&router, "wait");
        assert_eq!(code, 0, "{said}");
        let found = read(
            &mut Client::connect(servers[1].addr()),
            "kept",
            "at the new server",
        );
        assert_eq!(found > 0, is_loaded, "{option}: {found} keys");
    }
}
