//! Clients cannot list, read, write or delete the items that routers keep on the servers.

use std::time::Duration;

use tempfile::TempDir;
use tests::{client::Client, eventually, scrape};

use super::{Router, frame, node, read_frame};

const MARKER: &str = "user:1|#|hearth.misses";
const NAMES: [&str; 5] = [
    MARKER,
    "hearth.routers",
    "hearth.debts",
    "hearth.debts.lock",
    "hearth.notices.0a1b2c3d",
];
const CHANGE: &str = r#"{"op": "u", "source": {"schema": "public", "table": "users"}, "before": {"id": 1}, "after": {"id": 1}}"#;

fn rules(directory: &TempDir) -> String {
    let file = directory.path().join("rules.toml");
    std::fs::write(
        &file,
        "[[rule]]\ntable = \"public.users\"\nkeys = [\"user:{id}\"]\n",
    )
    .expect("a file");
    file.display().to_string()
}

#[test]
fn no_command_of_a_client_reaches_them_in_any_kind_of_pool() {
    let server = node();
    let pools = format!(r#""pools": {{"A": {{"servers": ["{}"]}}}}"#, server.addr());
    let prefixed = format!(r#"{{{pools}, "routes": {{"/a/b/": "PoolRoute|A"}}}}"#);
    let renaming = r#"{"type": "ModifyKeyRoute", "target": "PoolRoute|A", "replace_key_prefix": "app:"}"#;
    let address = server.addr().to_string();
    let renaming = format!(r#"{{{pools}, "route": {renaming}}}"#);
    let mut direct = Client::connect(server.addr());
    for (args, prefix) in [
        (["--sharded", &address], ""),
        (["--replicated", &address], ""),
        (["--config-str", &prefixed], "/a/b/"),
        (["--config-str", &renaming], "app:"),
    ] {
        // Without a read lease, the router itself does not write `hearth.debts`.
        let router = Router::start(&[
            args[0],
            args[1],
            "--replica-read-lease",
            "0ms",
            "--rollout-time",
            "1h",
        ]);
        let (mut client, mut binary) = (router.client(), router.client());
        for name in NAMES {
            direct.set(name, "7");
            let key = format!("{prefix}{name}");
            for (request, reply) in [
                ("get @", "END"),
                ("gets absent @", "END"),
                ("gat -1 @", "END"),
                ("mg @ v", "EN"),
                ("me @", "EN"),
                ("delete @", "NOT_FOUND"),
                ("md @", "NF"),
                ("set @ 0 0 1\r\nx", "SERVER_ERROR"),
                ("ms @ 1\r\nx", "SERVER_ERROR"),
                ("incr @ 1", "SERVER_ERROR"),
                ("touch @ -1", "SERVER_ERROR"),
            ] {
                let found = client.ask(&request.replace('@', &key));
                assert!(found.starts_with(reply), "{args:?}: {request} of {key}: {found}");
            }
            for (opcode, extras, value) in [(0x00, 0, ""), (0x04, 0, ""), (0x01, 8, "x")] {
                binary.send(frame(opcode, &vec![0; extras], key.as_bytes(), value.as_bytes()));
                assert_ne!(read_frame(&mut binary).0, 0, "{args:?}: opcode {opcode} of {key}");
            }
            assert_eq!(direct.get(name).as_deref(), Some(&b"7"[..]), "{args:?}: {name}");
        }
        direct.set("visible", "v");
        for (request, end) in [
            ("lru_crawler metadump all", "END"),
            ("lru_crawler mgdump all", "EN"),
        ] {
            let lines = eventually(Duration::from_secs(30), "a whole list", || {
                let mut lines = vec![client.ask(request)];
                while lines
                    .last()
                    .is_some_and(|line| line != end && !line.starts_with("SERVER_ERROR"))
                {
                    lines.push(client.read_line());
                }
                if lines.last().is_some_and(|line| line == end) {
                    Ok(lines)
                } else {
                    Err(lines.join(" "))
                }
            });
            assert!(
                lines.len() == 2 && lines[0].contains("visible"),
                "{args:?}: {lines:?}"
            );
        }
    }
}

#[test]
fn a_router_in_front_of_routers_keeps_its_markers_and_its_flags() {
    let servers = [node(), node()];
    let directory = TempDir::new().expect("a scratch folder");
    let inner = servers
        .each_ref()
        .map(|server| Router::before(server.addr(), &[]));
    let both = format!("{},{}", inner[0].process.addr(), inner[1].process.addr());
    for layout in ["--sharded", "--replicated"] {
        let outer = Router::start(&[
            layout,
            &both,
            "--invalidation-rules",
            &rules(&directory),
            "--rollout-time",
            "200ms",
        ]);
        let (mut slow, mut other) = (outer.client(), outer.client());
        eventually(Duration::from_secs(30), "a value is stored and read", || {
            other.get("user:2");
            other.set("user:2", "new");
            other.get("user:2").ok_or_else(|| "a miss".to_owned())
        });
        assert_eq!(slow.get("user:1"), None);
        assert_eq!(scrape::post(outer.process.admin(), "/changes", CHANGE).0, 200);
        slow.set("user:1", "old");
        assert_eq!(other.get("user:1"), None, "{layout}");
        let has = |name| {
            servers
                .iter()
                .any(|server| Client::connect(server.addr()).get(name).is_some())
        };
        let own = if layout == "--sharded" {
            "hearth.routers"
        } else {
            "hearth.debts"
        };
        assert!(has(MARKER));
        eventually(Duration::from_secs(30), own, || {
            has(own).then_some(()).ok_or_else(|| "it is missing".to_owned())
        });
        for server in &servers {
            Client::connect(server.addr()).exchange("flush_all\r\n", "OK\r\n");
        }
        eventually(Duration::from_secs(30), "it is written again", || {
            has(own).then_some(()).ok_or_else(|| own.to_owned())
        });
    }
}

#[test]
fn no_client_puts_a_guard_before_the_next_command() {
    let server = node();
    let router = Router::before(server.addr(), &[]);
    let mut client = router.client();
    let guard = format!("mg hearth.under.{}.lease f q", u64::MAX);
    assert_eq!(client.ask(&format!("{guard}\r\nset k 0 0 1\r\nx")), "STORED");
}

#[test]
fn a_large_value_needs_its_token_too() {
    let server = node();
    let mut client = Client::connect(server.addr());
    client.set("k", "old");
    let id = u64::MAX;
    let value = "v".repeat(900_000);
    let guarded = format!(
        "mg hearth.under.{id}.lease q\r\nset k 0 0 {}\r\n{value}",
        value.len()
    );
    assert_eq!(
        client.ask(&guarded),
        "SERVER_ERROR the write has lost its lease: try again"
    );
    assert_eq!(client.get("k").unwrap(), b"old");
    assert_eq!(client.ask("set k 0 0 3\r\nnew"), "STORED");
}

#[test]
fn no_client_sends_a_step_of_a_staged_write() {
    const STEP_FLAGS: u32 = 1_213_355_091;
    let server = node();
    let router = Router::before(server.addr(), &[]);
    let step = format!("prepare {} 0\r\nset hearth.debts 0 0 1\r\nx\r\n", u64::MAX);
    let envelope = |flags| format!("ms lease {} ME T-1 F{STEP_FLAGS}{flags}\r\n{step}", step.len());
    let mut client = router.client();
    // A client that has announced itself as a router is no exception.
    for before in ["version", "get hearth.routers.hello"] {
        client.ask(before);
        for flags in ["", " q"] {
            let reply = client.ask(&envelope(flags));
            assert!(reply.starts_with("CLIENT_ERROR"), "{reply}");
        }
    }
    // The binary protocol's `add` with a date in the past would become the same `ms`.
    let extras = [STEP_FLAGS.to_be_bytes(), 3_000_000_u32.to_be_bytes()].concat();
    let mut binary = router.client();
    binary.send(frame(0x02, &extras, b"lease", step.as_bytes()));
    assert_ne!(read_frame(&mut binary).0, 0);
    assert_eq!(Client::connect(server.addr()).stat("hearth_stages"), 0);
    assert_eq!(
        router.client().ask(&format!("ms plain 1 F{STEP_FLAGS}\r\nx")),
        "HD"
    );
}
