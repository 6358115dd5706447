//! Options that guard the cache leave no other way in.

use std::fs;

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program, run_to_end},
};

use super::{Router, frame, node, read_frame};
use crate::router_tls::cert;

#[test]
fn a_router_that_allows_only_gets_changes_no_server() {
    let (server, spare) = (node(), node());
    let router = Router::before(server.addr(), &["--allow-only-gets", "--enable-flush-cmd"]);
    let mut direct = Client::connect(server.addr());
    let mut client = router.client();
    let mut binary = router.client();
    direct.set("k", "v");
    let limit = direct.stat("limit_maxbytes");
    for command in ["flush_all", "cache_memlimit 32", "stats detail on"] {
        assert!(client.ask(command).contains("ERROR"), "{command}");
    }
    binary.send(frame(0x08, b"", b"", b""));
    assert_ne!(read_frame(&mut binary).0, 0);
    client.exchange(
        "gat -1 k\r\nmg k T-1\r\nmg new N30\r\n",
        "VALUE k 0 1\r\nv\r\nEND\r\nHD\r\nEN\r\n",
    );
    for words in [
        &format!("add b={} --yes", spare.addr()),
        "delete --prefix k --yes",
    ] {
        let (code, said) = router.hearth(words);
        assert!(code == 2 && said.contains("--allow-only-gets"), "{said}");
    }
    assert!(direct.get("k").is_some() && direct.get("new").is_none());
    assert_eq!(direct.stat("limit_maxbytes"), limit);
}

/// Saves a file as Windows PowerShell does.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_router_serves_tls_alone_with_files_as_windows_saves_them() {
    let directory = TempDir::new().expect("a scratch folder");
    let saved = |name: &str, text: &str| {
        fs::write(directory.path().join(name), utf16(text)).expect("a file");
        directory.path().join(name).display().to_string()
    };
    let [chain, key] =
        ["first.pem", "first.key"].map(|name| saved(name, &fs::read_to_string(cert(name)).expect("PEM")));
    let users = saved("users", "app:secret\n");
    let server = Process::start(Program::CacheNode, &["-t", "1", "-Y", &users]);
    let address = server.addr().to_string();
    let tls = [
        "--tls-port",
        "0",
        "--tls-cert",
        &chain,
        "--tls-key",
        &key,
        "--tls-client-ca",
        &chain,
    ];
    let start = |port| {
        let args = [
            "-p",
            port,
            "-t",
            "1",
            "--sharded",
            &address,
            "--server-login",
            &users,
        ];
        Process::try_start(Program::Router, &[&args[..], &tls].concat()).expect("it starts")
    };
    let open = start("0");
    Client::connect(open.addr()).set("k", "v");
    assert!(
        open.stderr().contains("close it with -p off"),
        "{}",
        open.stderr()
    );
    let closed = start("off");
    assert!(closed.tls().is_some() && closed.plain().is_none() && !closed.stderr().contains("-p off"));
    let (code, _, said) = run_to_end(Program::Router, &["-p", "off", "--sharded", &address]);
    assert!(code == Some(2) && said.contains("--tls-port"), "{said}");
}

#[test]
fn a_secret_in_place_of_its_file_is_not_printed_and_a_file_has_a_limit() {
    let chain = cert("first.pem");
    let secret = "app:3f9a1c0e5b7d42869e01";
    let router = ["-p", "0", "--sharded", "127.0.0.1:1"];
    let options: [(Program, &[&str]); 7] = [
        (Program::Router, &["--admin", "127.0.0.1:0", "--admin-token"]),
        (Program::Router, &["--server-login"]),
        (Program::Router, &["-Y"]),
        (
            Program::Router,
            &["--coordinator", "etcd://127.0.0.1:1", "--coordinator-login"],
        ),
        (
            Program::Router,
            &["--tls-port", "0", "--tls-cert", &chain, "--tls-key"],
        ),
        (Program::Router, &["--tls-ca"]),
        (Program::CacheNode, &["-Y"]),
    ];
    for (program, option) in options {
        let start: &[&str] = if program == Program::Router {
            &router
        } else {
            &["-l", "127.0.0.1", "-p", "0"]
        };
        let (code, output, said) = run_to_end(program, &[start, option, &[secret]].concat());
        assert!(
            code != Some(0) && !(output + &said).contains("3f9a1c"),
            "{option:?}: {said}"
        );
        let (_, _, said) = run_to_end(program, &[start, option, &["/dev/zero"]].concat());
        assert!(said.contains("larger than"), "{option:?}: {said}");
    }
}
