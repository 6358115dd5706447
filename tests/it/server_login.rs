//! The router logs in to servers that require it, on all of its connections.

use std::fs;

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually, files,
    process::{Process, Program, run_to_end},
    scrape,
};

use crate::dns::{TIMEOUT, has_servers};
use crate::production::status_says;
use crate::rejoining_servers::{read, write};

fn file(directory: &TempDir, name: &str, text: &str) -> String {
    let path = directory.path().join(name);
    fs::write(&path, text).expect("a file");
    path.display().to_string()
}

fn router(server: &Process, login: &str) -> Process {
    let servers = format!("a={}", server.addr());
    let args = ["--sharded", &servers, "--server-login", login, "-t", "1"];
    Process::start(Program::Router, &args)
}

#[test]
fn items_move_between_servers_that_require_a_login() {
    let directory = TempDir::new().expect("a folder");
    let users = file(&directory, "users", "router:se:cret\nother:password\n");
    let [old, new] =
        [(); 2].map(|()| Process::start(Program::CacheNode, &["-m", "64", "-t", "1", "-Y", &users]));
    let router = router(&old, &users);
    let mut client = Client::connect(router.addr());
    write(&mut client, "kept");
    let all = read(&mut client, "kept", "at first");

    let change = format!(r#"{{"servers": ["b={}"], "force": true}}"#, new.addr());
    scrape::post(router.admin(), "/topology", &change);
    has_servers(&router, vec!["b".to_owned()]);
    eventually(TIMEOUT, "the items are copied", || {
        let (_, change) = scrape::get(router.admin(), "/change");
        let phase = serde_json::from_str::<serde_json::Value>(&change).map(|change| change["phase"].clone());
        phase
            .is_ok_and(|phase| phase == "steady")
            .then_some(())
            .ok_or(change)
    });
    drop(old);
    assert_eq!(read(&mut client, "kept", "on the new server"), all);
}

#[test]
fn a_refused_login_is_logged_and_a_corrected_file_is_used_without_a_restart() {
    let directory = TempDir::new().expect("a folder");
    let users = file(&directory, "users", "router:right\n");
    let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1", "-Y", &users]);
    let router = router(&server, &file(&directory, "login", "router:mistyped\n"));
    let mut client = Client::connect(router.addr());
    assert_ne!(client.try_set("key", 0, b"v").expect("a reply"), "STORED");
    eventually(TIMEOUT, "the log names the option", || {
        let log = router.stderr();
        assert!(!log.contains("mistyped"), "{log}");
        log.contains("check --server-login").then_some(()).ok_or(log)
    });
    files::replace(&directory.path().join("login"), "router:right\n");
    eventually(TIMEOUT, "a set is stored", || {
        match client.try_set("key", 0, b"v") {
            Ok(reply) if reply == "STORED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_server_without_logins_never_gets_the_password() {
    let directory = TempDir::new().expect("a folder");
    let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let mut direct = Client::connect(server.addr());
    direct.set("login", "an item of the application");
    let router = router(&server, &file(&directory, "login", "router:secret\n"));
    Client::connect(router.addr()).set("key", "v");
    assert_eq!(direct.get("login"), Some(b"an item of the application".to_vec()));
}

#[test]
fn a_file_without_a_user_stops_the_start() {
    let directory = TempDir::new().expect("a folder");
    let login = file(&directory, "login", "secret\n");
    let args = [
        "--sharded",
        "127.0.0.1:1",
        "--server-login",
        &login,
        "--check-config",
    ];
    let (code, _, errors) = run_to_end(Program::Router, &args);
    assert!(
        code != Some(0) && errors.contains("--server-login") && !errors.contains("secret"),
        "{errors}"
    );
}

#[test]
fn a_server_that_demands_credentials_is_down_and_status_says_why() {
    let directory = TempDir::new().expect("a folder");
    let users = file(&directory, "users", "router:right\n");
    let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1", "-Y", &users]);
    let without = Process::start(
        Program::Router,
        &["--sharded", &format!("a={}", server.addr()), "-t", "1"],
    );
    for router in [
        without,
        router(&server, &file(&directory, "login", "router:mistyped\n")),
    ] {
        let mut client = Client::connect(router.addr());
        let reply = client.try_set("key", 0, b"v").expect("a reply");
        assert!(reply.starts_with("SERVER_ERROR Server unavailable"), "{reply}");
        client.exchange("get key\r\n", "END\r\n");
        let said = status_says(&router, 1, "refuses the router's credentials");
        assert!(
            said.contains("--server-login") && !said.contains("Start it again"),
            "{said}"
        );
    }
}
