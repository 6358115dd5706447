//! Access control of the admin port: it accepts requests from operators and rejects those from foreign web
//! pages.

use std::{collections::BTreeSet, fs, time::Duration};

use tests::{
    client::Client,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(10);
const SECRET: &str = "a-secret-of-some-length";

/// Starts a router with these admin flags. Its only cache server does not exist.
fn router(admin: &[&str]) -> Process {
    let mut args = vec!["-p", "0", "-l", "127.0.0.1", "--sharded", "n0=127.0.0.1:1"];
    args.extend(admin);
    Process::try_start(Program::Router, &args).unwrap_or_else(|error| panic!("{error}"))
}

/// A `POST /topology` body that moves the pool to another server that does not exist.
const MOVE: &str = r#"{"servers": ["n0=127.0.0.1:2"], "force": true}"#;

/// Paths that only other routers call, so that the manual does not list them.
const BETWEEN_ROUTERS: [&str; 9] = [
    "/coordinator/raft",
    "/coordinator/records",
    "/history/recorded",
    "/history/step",
    "/store",
    "/store/session",
    "/store/session/renew",
    "/store/swap",
    "/store/watch",
];

/// The `code` of an error.
#[track_caller]
fn code(body: &str) -> String {
    let error: serde_json::Value = serde_json::from_str(body).expect(body);
    error["code"].as_str().expect(body).to_owned()
}

#[test]
fn every_error_has_a_code() {
    let router = router(&["--admin", "127.0.0.1:0"]);
    let manual = include_str!("../../docs/reference/admin-api.md");
    let routes = manual
        .split('`')
        .filter_map(|code| code.strip_prefix("GET ").or(code.strip_prefix("POST ")));
    let paths: BTreeSet<&str> = routes
        .filter_map(|route| route.split('?').next())
        .chain(BETWEEN_ROUTERS)
        .collect();
    // These answer probes in plain text, or end the router.
    let paths = paths
        .into_iter()
        .filter(|path| !["/readyz", "/drain"].contains(path));
    let mut errors = 0;
    for path in paths.chain(["/nothing"]) {
        for (method, body) in [("GET", ""), ("POST", "{"), ("POST", "{}"), ("PUT", "")] {
            let (status, said) =
                scrape::request(router.admin(), method, &format!("{path}?range=x"), "", body);
            errors += usize::from(status >= 400 && !code(&said).is_empty());
        }
    }
    assert!(errors > 50, "{errors}");
}

#[test]
fn no_web_page_can_change_a_router_or_read_its_configuration() {
    let mut router = router(&["--admin", "127.0.0.1:0"]);
    let admin = router.admin();
    for (why, headers) in [
        ("another site", "Origin: http://evil.example\r\n"),
        (
            "another port of this machine",
            "Origin: http://127.0.0.1:8000\r\n",
        ),
        ("a file, or a frame without a site", "Origin: null\r\n"),
        ("a name that its owner pointed here", "Host: evil.example\r\n"),
        (
            "the same, asking itself",
            "Host: evil.example\r\nOrigin: http://evil.example\r\n",
        ),
    ] {
        for (method, path, body) in [
            ("POST", "/topology", MOVE),
            ("POST", "/reload", ""),
            ("POST", "/servers/drain", r#"{"server": "n0"}"#),
            ("POST", "/drain", ""),
            ("GET", "/config", ""),
        ] {
            let (status, body) = scrape::request(admin, method, path, headers, body);
            assert_eq!(
                (status, &*code(&body)),
                (403, "forbidden"),
                "{why}: {method} {path}"
            );
        }
    }
    let (_, topology) = scrape::get(admin, "/topology");
    assert!(topology.contains("127.0.0.1:1\""), "{topology}");
    Client::connect(router.addr()).exchange("mn\r\n", "MN\r\n");
    // The router's own status page, a scraper that uses a host name, and an operator are still served.
    let own = format!("Origin: http://{admin}\r\n");
    let (status, _) = scrape::request(admin, "POST", "/topology", &own, MOVE);
    assert_eq!(status, 200);
    let (status, _) = scrape::request(admin, "GET", "/metrics", "Host: router.example:9311\r\n", "");
    assert_eq!(status, 200);
    assert_eq!(scrape::post(admin, "/drain", "").0, 202);
    assert_eq!(router.wait(TIMEOUT).code(), Some(0));
}

#[test]
fn no_web_page_reads_a_node() {
    let node = Process::start(Program::CacheNode, &[]);
    let foreign = "Origin: http://evil.example\r\n";
    let (status, body) = scrape::request(node.admin(), "GET", "/metrics", foreign, "");
    assert_eq!(status, 403, "{body}");
}

#[test]
fn a_port_that_others_can_reach_takes_changes_with_a_token_only() {
    let open = router(&["--admin", "0.0.0.0:0"]);
    let (status, body) = scrape::post(open.admin(), "/topology", MOVE);
    assert!(status == 403 && body.contains("--admin-token"), "{status} {body}");
    assert_eq!(scrape::get(open.admin(), "/topology").0, 200);

    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let file = directory.path().join("token");
    fs::write(&file, format!("{SECRET}\n")).expect("written");
    let file = file.display().to_string();
    for address in ["0.0.0.0:0", "127.0.0.1:0"] {
        let router = router(&["--admin", address, "--admin-token", &file]);
        let change = |headers: &str| scrape::request(router.admin(), "POST", "/topology", headers, MOVE);
        let (status, body) = change("");
        assert!(
            status == 401 && body.contains("Bearer") && code(&body) == "unauthorized",
            "{address}: {status} {body}"
        );
        assert_eq!(change("Authorization: Bearer a-guess-of-some-length\r\n").0, 401);
        let (status, body) = change(&format!("Authorization: Bearer {SECRET}\r\n"));
        assert_eq!(status, 200, "{address}: {body}");
    }
}

#[test]
fn a_router_with_a_token_is_taken_over_by_one_that_knows_it() {
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let file = directory.path().join("token");
    fs::write(&file, SECRET).expect("written");
    let file = file.display().to_string();
    let mut old = router(&["--admin", "127.0.0.1:0", "--admin-token", &file]);
    let (port, admin) = (old.addr().port().to_string(), old.admin().to_string());
    let args = [
        "-p",
        &port,
        "-l",
        "127.0.0.1",
        "--sharded",
        "n0=127.0.0.1:1",
        "--admin",
        &admin,
        "--take-over",
        &admin,
    ];
    let Err(error) = Process::try_start(Program::Router, &args) else {
        panic!("it had no token");
    };
    assert!(error.to_string().contains("Bearer"), "{error}");
    let with_token = [&args[..], &["--admin-token", &file]].concat();
    Process::try_start(Program::Router, &with_token).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(old.wait(TIMEOUT).code(), Some(0));
}
