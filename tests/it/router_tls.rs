//! Tests the router's TLS to clients and to servers. Unverified peers are rejected, and certificates are
//! reloaded without a restart.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The path of a test certificate or key from cache-node's tests.
///
/// - `root` signs `first`, `second` and `client`, which are for localhost and 127.0.0.1.
/// - `root` also signs `version1`, which is for localhost.
/// - `p521-root` signs `p521`.
/// - `stranger` is self-signed.
pub(crate) fn cert(name: &str) -> String {
    let certs: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("../cache-node/tests/sockets/certs");
    certs.join(name).display().to_string()
}

/// Starts a TLS-only cache node. `ssl` has extra options, such as those for client verification.
pub(crate) fn node(ssl: &str) -> Process {
    node_of("first", ssl)
}

/// Starts a TLS-only cache node with the certificate `name`.
fn node_of(name: &str, ssl: &str) -> Process {
    let options = format!(
        "ssl_chain_cert={},ssl_key={},{ssl}",
        cert(&format!("{name}.pem")),
        cert(&format!("{name}.key"))
    );
    let options = options.trim_end_matches(',');
    Process::start(Program::CacheNode, &["-m", "64", "-t", "1", "-Z", "-o", options])
}

/// Starts a router with `server` as its only server.
fn router(server: &str, args: &[&str]) -> Process {
    Process::start(
        Program::Router,
        &[&["--sharded", server, "-t", "1"], args].concat(),
    )
}

fn over_tls(node: &Process) -> String {
    format!("n0={}:ascii:tls", node.addr())
}

/// Waits until a set through the router is stored.
#[track_caller]
fn reaches(router: &Process) -> Client {
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, "the server is reached", || {
        match client.try_set("k", 0, b"v") {
            Ok(reply) if reply == "STORED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    client
}

/// Checks that the router cannot use its server: sets fail both before and after the server is marked TKO.
#[track_caller]
fn does_not_reach(router: &Process) {
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, "the server was tried", || {
        let reply = client.try_set("k", 0, b"v").map_err(|error| error.to_string())?;
        assert!(reply.starts_with("SERVER_ERROR"), "{reply}");
        let tkos = scrape::metrics(router.admin());
        match scrape::sum(&tkos, "router_upstream_tko_total", &[]) {
            0.0 => Err("no TKO yet".to_owned()),
            _ => Ok(()),
        }
    });
    let reply = client.try_set("k", 0, b"v").expect("an answer");
    assert!(reply.starts_with("SERVER_ERROR"), "{reply}");
}

#[test]
fn a_tls_cache_node_is_used_only_if_its_certificate_verifies() {
    let node = node("");
    let server = over_tls(&node);
    let trusting = router(&server, &["--tls-ca", &cert("root.pem")]);
    let mut client = reaches(&trusting);
    // Use a value that is larger than a TLS record, a socket buffer and a single read.
    let large = vec![b'x'; 900_000];
    client.set("large", &large);
    client.send("get large\r\n".repeat(20));
    for _ in 0..20 {
        client.expect("VALUE large 0 900000\r\n");
        assert_eq!(client.try_read_exact(900_000).expect("the value"), large);
        client.expect("\r\nEND\r\n");
    }
    does_not_reach(&router(&server, &["--tls-ca", &cert("stranger.pem")]));
    let misnamed = [
        "--tls-ca",
        &cert("root.pem"),
        "--tls-server-name",
        "cache.example",
    ];
    does_not_reach(&router(&server, &misnamed));
    let named = ["--tls-ca", &cert("root.pem"), "--tls-server-name", "localhost"];
    reaches(&router(&server, &named));
    // Skipping verification needs an explicit flag. Without that flag or a CA, the router refuses to start.
    reaches(&router(&server, &["--tls-insecure-skip-verify"]));
    let error = Process::try_start(Program::Router, &["-p", "0", "--sharded", &server]).expect_err("refused");
    assert!(error.contains("--tls-ca"), "{error}");
    // A plaintext connection to the TLS-only node fails.
    does_not_reach(&router(
        &format!("n0={}", node.addr()),
        &["--server-timeout", "200ms"],
    ));
}

#[test]
fn the_router_presents_its_certificate_when_a_server_requires_one() {
    let node = node(&format!("ssl_verify_mode=2,ssl_ca_cert={}", cert("root.pem")));
    let server = over_tls(&node);
    let (root, ours, key) = (cert("root.pem"), cert("client.pem"), cert("client.key"));
    // Use mcrouter's names for the TLS flags.
    reaches(&router(
        &server,
        &[
            "--pem-ca-path",
            &root,
            "--pem-cert-path",
            &ours,
            "--pem-key-path",
            &key,
        ],
    ));
    does_not_reach(&router(
        &server,
        &["--tls-ca", &root, "--server-timeout", "200ms"],
    ));
}

/// Covers the default output of `openssl x509 -req` (version 1) and `openssl req -x509` (self-signed), and a
/// P-521 key.
#[test]
#[ignore = "needs python3"]
fn certificates_that_openssl_accepts_work_on_both_sides() {
    for (name, authority, bears) in [
        ("version1", "root", "localhost"),
        ("p521", "p521-root", "localhost"),
        ("stranger", "stranger", "stranger"),
    ] {
        let (ours, key) = (cert(&format!("{name}.pem")), cert(&format!("{name}.key")));
        let authority = cert(&format!("{authority}.pem"));
        let believing = ["--tls-ca", &authority, "--tls-server-name", bears];
        // As a node's certificate, it is accepted only with the right CA and server name.
        let shown = node_of(name, "");
        let server = over_tls(&shown);
        reaches(&router(&server, &believing));
        reaches(&router(&server, &["--tls-insecure-skip-verify"]));
        does_not_reach(&router(
            &server,
            &["--tls-ca", &authority, "--tls-server-name", "other"],
        ));
        does_not_reach(&router(
            &server,
            &["--tls-ca", &cert("second.pem"), "--tls-server-name", bears],
        ));
        // The certificate also works as the router's client certificate, and on both sides of a client's
        // connection to a router.
        let asking = node(&format!("ssl_verify_mode=2,ssl_ca_cert={authority}"));
        let identity = ["--tls-cert", &ours, "--tls-key", &key];
        let root = cert("root.pem");
        let known = [&identity[..], &["--tls-ca", &root]].concat();
        reaches(&router(&over_tls(&asking), &known));
        let (_node, _router, addr) =
            secure_router(&[&identity[..], &["--tls-client-ca", &authority]].concat());
        reaches(&router(
            &format!("r0={addr}:ascii:tls"),
            &[&identity[..], &believing].concat(),
        ));
        if bears == "localhost" && Command::new("python3").arg("--version").output().is_ok() {
            let seen = python_believing(&authority, Path::new("python3"), PYTHON, addr.port(), Some(name));
            assert!(seen.is_ok(), "{name}: {seen:?}");
        }
    }
}

#[test]
fn each_pool_has_its_own_tls_settings() {
    let plain = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let secure = node("");
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("router.json");
    let config = format!(
        r#"{{"pools": {{"plain": {{"servers": ["{}"]}},
                       "secure": {{"servers": ["{}"], "security_mech": "ssl", "tls_server_name": "localhost"}},
                       "careless": {{"inherit": "secure", "tls_insecure_skip_verify": true, "tls_server_name": "x.example"}}}},
            "route": {{"type": "PrefixSelectorRoute", "wildcard": "PoolRoute|plain",
                       "policies": {{"s:": "PoolRoute|secure", "c:": "PoolRoute|careless"}}}}}}"#,
        plain.addr(),
        secure.addr()
    );
    fs::write(&file, config).expect("written");
    let file = file.display().to_string();
    let router = Process::start(
        Program::Router,
        &["-c", &file, "-t", "1", "--tls-ca", &cert("root.pem")],
    );
    let mut client = Client::connect(router.addr());
    for key in ["p:1", "s:1", "c:1"] {
        eventually(TIMEOUT, "each pool stores", || {
            match client.try_set(key, 0, b"v") {
                Ok(reply) if reply == "STORED" => Ok(()),
                other => Err(format!("{key}: {other:?}")),
            }
        });
    }
    let mut direct = Client::connect(plain.addr());
    assert_eq!(direct.stat("curr_items"), 1);
}

#[test]
fn pools_have_authorities_and_certificates_of_their_own() {
    let asking = node(&format!("ssl_verify_mode=2,ssl_ca_cert={}", cert("root.pem")));
    let directory = TempDir::new().expect("a scratch folder");
    let (file, root) = (
        directory.path().join("router.json"),
        directory.path().join("root.pem"),
    );
    fs::copy(cert("root.pem"), &root).expect("copied");
    let config = format!(
        r#"{{"pools": {{"ours": {{"servers": ["n={addr}:ascii:tls"], "tls_ca": "{root}", "tls_cert": "{ours}", "tls_key": "{key}"}},
                       "unknown": {{"servers": ["u={addr}:ascii:tls"], "tls_ca": "{root}"}},
                       "unbelieving": {{"inherit": "ours", "servers": ["b={addr}:ascii:tls"], "tls_ca": "{stranger}"}}}},
            "route": {{"type": "PrefixSelectorRoute", "wildcard": "PoolRoute|ours",
                       "policies": {{"u:": "PoolRoute|unknown", "b:": "PoolRoute|unbelieving"}}}}}}"#,
        addr = asking.addr(),
        root = root.display(),
        ours = cert("client.pem"),
        key = cert("client.key"),
        stranger = cert("stranger.pem"),
    );
    fs::write(&file, config).expect("written");
    let file = file.display().to_string();
    // Pass no TLS flags, so all CAs and certificates come from the pool configuration.
    let router = Process::start(
        Program::Router,
        &[
            "-c",
            &file,
            "-t",
            "1",
            "--server-timeout",
            "200ms",
            "--config-poll",
            "50ms",
        ],
    );
    let mut client = reaches(&router);
    for key in ["u:1", "b:1"] {
        let reply = client.try_set(key, 0, b"v").expect("an answer");
        assert!(reply.starts_with("SERVER_ERROR"), "{key}: {reply}");
    }
    let handshakes = |result: &str| {
        let result = format!("result=\"{result}\"");
        let metrics = scrape::metrics(router.admin());
        scrape::sum(
            &metrics,
            "router_tls_handshakes_total",
            &["with=\"servers\"", &result],
        )
    };
    eventually(TIMEOUT, "both kinds are counted", || {
        match (handshakes("made"), handshakes("failed")) {
            (made, failed) if made >= 1.0 && failed >= 1.0 => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // The two failing pools are probed repeatedly, so their handshake error appears in `/config`.
    eventually(TIMEOUT, "the reason is told", || {
        let (_, body) = scrape::get(router.admin(), "/config");
        if body.contains("\"tls_last_handshake_error\": \"127.0.0.1: ") {
            Ok(())
        } else {
            Err(body)
        }
    });
    let ends = scrape::sum(
        &scrape::metrics(router.admin()),
        "router_tls_certificate_expiry_timestamp_seconds",
        &["to=\"servers\""],
    );
    assert!(ends > 1.7e9, "{ends}");
    // The certificate files of pools are polled like those from the command line, and `refresh_certs` reloads
    // them.
    let bad = || {
        scrape::sum(
            &scrape::metrics(router.admin()),
            "router_tls_certificates_bad",
            &[],
        )
    };
    fs::write(&root, "nothing").expect("written");
    eventually(TIMEOUT, "a bad authority is told of", || match bad() {
        1.0 => Ok(()),
        other => Err(format!("{other}")),
    });
    client.send("refresh_certs\r\n");
    client.expect(format!(
        "SERVER_ERROR {}: holds no certificate\r\n",
        root.display()
    ));
    fs::copy(cert("root.pem"), &root).expect("copied");
    client.send("refresh_certs\r\n");
    client.expect("OK\r\n");
    assert_eq!(bad(), 0.0);
    assert_eq!(client.try_set("k", 0, b"v").as_deref().ok(), Some("STORED"));
}

/// A Python client that verifies the server, sets and gets a value, and prints the common name of the
/// server's certificate.
const PYTHON: &str = r#"
import socket, ssl, sys
port, ca, cert, key = int(sys.argv[1]), sys.argv[2], sys.argv[3], sys.argv[4]
context = ssl.create_default_context(cafile=ca)
if cert:
    context.load_cert_chain(cert, key)
plain = socket.create_connection(("127.0.0.1", port), timeout=30)
with context.wrap_socket(plain, server_hostname="localhost") as stream:
    value = b"x" * 500000
    stream.sendall(b"set big 0 0 %d\r\n%s\r\n" % (len(value), value))
    replies = stream.makefile("rb")
    assert replies.readline() == b"STORED\r\n"
    for _ in range(10):
        stream.sendall(b"get big\r\n")
    for _ in range(10):
        assert replies.readline() == b"VALUE big 0 %d\r\n" % len(value)
        assert replies.read(len(value) + 7) == value + b"\r\nEND\r\n"
    print(dict(pair for names in stream.getpeercert()["subject"] for pair in names)["commonName"])
"#;

/// A pymemcache client with a TLS context, as shown in its documentation.
const PYMEMCACHE: &str = r#"
import ssl, sys
from pymemcache.client.base import Client
context = ssl.create_default_context(cafile=sys.argv[2])
client = Client(("localhost", int(sys.argv[1])), tls_context=context, timeout=30)
assert client.set("greeting", "hello", noreply=False)
assert client.get("greeting") == b"hello"
assert client.set_many({"a": "1", "b": "2"}, noreply=False) == []
assert client.get_many(["a", "b", "c"]) == {"a": b"1", "b": b"2"}
assert client.delete("a", noreply=False)
print("pymemcache")
"#;

/// Runs a Python script. Returns its stdout on success and its stderr on failure.
fn python(interpreter: &Path, script: &str, port: u16, identity: Option<&str>) -> Result<String, String> {
    python_believing(&cert("root.pem"), interpreter, script, port, identity)
}

fn python_believing(
    authority: &str,
    interpreter: &Path,
    script: &str,
    port: u16,
    identity: Option<&str>,
) -> Result<String, String> {
    let of = |ending: &str| identity.map_or_else(String::new, |name| cert(&format!("{name}.{ending}")));
    let output = Command::new("timeout")
        .arg("120")
        .arg(interpreter)
        .args(["-c", script, &port.to_string(), authority, &of("pem"), &of("key")])
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .stdin(Stdio::null())
        .output()
        .expect("timeout (coreutils) starts");
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Starts a plaintext node and a router that accepts TLS clients. Also returns the router's TLS address.
fn secure_router(args: &[&str]) -> (Process, Process, SocketAddr) {
    let node = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let router = router(&node.addr().to_string(), &[&["--tls-port", "0"], args].concat());
    let addr = router.tls().expect("it says where");
    (node, router, addr)
}

#[test]
#[ignore = "needs python3"]
fn verifying_client_libraries_connect_over_tls() {
    if Command::new("python3").arg("--version").output().is_err() {
        return crate::skipped("TLS clients", "there is no python3 on PATH");
    }
    let python3 = Path::new("python3");
    let (cert, key, root) = (cert("first.pem"), cert("first.key"), cert("root.pem"));
    let (_node, _router, addr) = secure_router(&["--tls-cert", &cert, "--tls-key", &key]);
    assert_eq!(python(python3, PYTHON, addr.port(), None).as_deref(), Ok("first"));
    let kit = std::env::var_os("HEARTH_CLIENTS_DIR").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/clients"),
        PathBuf::from,
    );
    let venv = kit.join("venv/bin/python");
    if venv.is_file() {
        let said = python(&venv, PYMEMCACHE, addr.port(), None);
        assert_eq!(said.as_deref(), Ok("pymemcache"));
    } else {
        crate::skipped("pymemcache over TLS", "tests/clients/install has not been run");
    }
    // With `--tls-client-ca`, only clients with a certificate from that CA are accepted.
    let (_node, _router, addr) =
        secure_router(&["--tls-cert", &cert, "--tls-key", &key, "--tls-client-ca", &root]);
    assert_eq!(
        python(python3, PYTHON, addr.port(), Some("client")).as_deref(),
        Ok("first")
    );
    for stranger in [None, Some("stranger")] {
        let refused = python(python3, PYTHON, addr.port(), stranger);
        assert!(refused.is_err(), "{stranger:?}: {refused:?}");
    }
}

#[test]
fn each_way_in_serves_clients_while_the_plain_port_is_closed() {
    let (cert, key, directory) = (
        cert("first.pem"),
        cert("first.key"),
        TempDir::new().expect("a folder"),
    );
    let node = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    let closed = |args: &[&str]| router(&node.addr().to_string(), &[&["-p", "off"], args].concat());

    let secure = closed(&["--tls-port", "0", "--tls-cert", &cert, "--tls-key", &key]);
    assert_eq!(secure.plain(), None);
    let address = format!(
        "localhost:{}:ascii:tls",
        secure.tls().expect("it says where").port()
    );
    reaches(&router(&address, &["--tls-ca", &self::cert("root.pem")]));

    let socket = directory.path().join("router.sock");
    let _local = closed(&["-s", socket.to_str().expect("a plain path")]);
    reaches(&router(&format!("unix:{}", socket.display()), &[]));
}

#[test]
#[ignore = "needs python3"]
fn new_certificates_are_loaded_without_a_restart_and_bad_ones_are_ignored() {
    if Command::new("python3").arg("--version").output().is_err() {
        return crate::skipped("TLS clients", "there is no python3 on PATH");
    }
    let directory = TempDir::new().expect("a scratch folder");
    let (ours, key) = (
        directory.path().join("cert.pem"),
        directory.path().join("key.pem"),
    );
    let put = |name: &str| {
        fs::copy(cert(&format!("{name}.key")), &key).expect("copied");
        fs::copy(cert(&format!("{name}.pem")), &ours).expect("copied");
    };
    put("first");
    let (ours_text, key_text) = (ours.display().to_string(), key.display().to_string());
    let (_node, router, addr) = secure_router(&[
        "--tls-cert",
        &ours_text,
        "--tls-key",
        &key_text,
        "--config-poll",
        "50ms",
    ]);
    let shown = || python(Path::new("python3"), PYTHON, addr.port(), None);
    assert_eq!(shown().as_deref(), Ok("first"));
    put("second");
    eventually(TIMEOUT, "the second certificate is shown", || match shown() {
        Ok(name) if name == "second" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    fs::write(&ours, "no certificate").expect("written");
    eventually(TIMEOUT, "a bad one is told of", || {
        let (_, config) = scrape::get(router.admin(), "/config");
        if config.contains("cert.pem: ") {
            Ok(())
        } else {
            Err(config)
        }
    });
    assert_eq!(shown().as_deref(), Ok("second"), "the old one stays in use");
    let metrics = scrape::metrics(router.admin());
    assert!(scrape::sum(&metrics, "router_tls_reload_failures_total", &[]) >= 1.0);
}
