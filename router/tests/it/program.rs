//! Tests of the `router` program: its flags, its output and how it exits.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{Client, TIMEOUT, eventually};

/// The router finds no place for a default state directory.
fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_router"));
    for variable in ["STATE_DIRECTORY", "XDG_STATE_HOME", "HOME"] {
        command.env_remove(variable);
    }
    command
}

/// Runs the router program. Returns its exit code, stdout and stderr.
fn run(args: &[&str]) -> (Option<i32>, String, String) {
    let output = program().args(args).output().expect("the program runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn version_and_help_are_printed() {
    let (code, said, _) = run(&["--version"]);
    assert_eq!(code, Some(0));
    assert!(said.starts_with("router "), "{said}");
    let (code, said, _) = run(&["--help"]);
    assert_eq!(code, Some(0));
    assert!(said.contains("--sharded"), "{said}");
}

#[test]
fn what_cannot_be_served_is_one_line_and_exit_code_2() {
    let directory = tempfile::tempdir().expect("a folder");
    let file = directory.path().join("bad.json");
    std::fs::write(&file, "{\"route\": \"PoolRoute|A\"}").expect("written");
    let file = file.display().to_string();
    let missing = directory.path().join("none.json").display().to_string();
    for (args, complaint) in [
        (&["--nonsense"][..], "--nonsense"),
        (&[], "no servers"),
        (
            &["--sharded", "nowhere"],
            "pools.main.servers[0]: \"nowhere\": expected HOST:PORT",
        ),
        (&["--sharded", "a:1", "--hash", "ketma"], "unknown hash"),
        (&["--sharded", "a:1", "--embedded", "2"], "cannot be used with"),
        (&["--sharded", "a:1", "--connect-timeout", "5"], "has no unit"),
        (&["--sharded", "a:1", "--server-timeout", "0ms"], "a timeout of 0"),
        (&["--sharded", "a:1", "-t", "5000"], "--server-timeout 5000ms"),
        (&["-p", "5000,5001"], "one port"),
        (
            &[
                "--config",
                "{\"route\": \"NullRoute\"}",
                "--runtime-vars-file",
                "/no/such",
            ],
            "/no/such: cannot read",
        ),
        (
            &["--config", "{\"route\": \"PoolRoute|A\"}"],
            "route: unknown pool",
        ),
        (
            &[
                "--config",
                "{\"routes\": {\"/a/b/\": \"NullRoute\"}}",
                "-R",
                "/c/d/",
            ],
            "routes: has no route for the default prefix /c/d/",
        ),
        (&["-c", &file], "route: unknown pool \"A\""),
        (&["-c", &file, "--check-config"], "route: unknown pool \"A\""),
        (&["-c", &missing], "none.json: cannot read"),
        (
            &["--sharded", "127.0.0.1:1", "-l", "192.0.2.1", "-p", "0"],
            "cannot listen on 192.0.2.1:0",
        ),
    ] {
        let (code, _, said) = run(args);
        assert_eq!(code, Some(2), "{args:?}: {said}");
        assert!(said.contains(complaint), "{args:?}: {said}");
        // Ignore a possible warning about the open file limit.
        let found = said.lines().filter(|line| !line.contains(" WARN "));
        assert_eq!(found.count(), 1, "{args:?}: {said}");
    }
    assert_eq!(run(&["--sharded", "a:1", "--check-config"]).0, Some(0));
}

#[test]
fn a_command_line_of_mcrouters_is_understood() {
    let directory = tempfile::tempdir().expect("a folder");
    let file = directory.path().join("mcrouter.json");
    let config = r#"{"pools": {"A": {"servers": ["127.0.0.1:1"]}},
                     "routes": {"/eu/west/": "PoolRoute|A", "/us/east/": "NullRoute"}}"#;
    std::fs::write(&file, config).expect("written");
    let file = format!("file:{}", file.display());
    let theirs = [
        "--port=5000",
        "--config",
        &file,
        "--proxy-threads=auto",
        "--server-timeout=200",
        "--route-prefix=/eu/west/",
        "--send-invalid-route-to-default",
        "--big-value-split-threshold=100000",
        "--timeouts-until-tko=5",
        "-r",
        "500",
        "--stats-root=/var/mcrouter/stats",
        "--num-listening-sockets=4",
        "--disable-reload-configs",
        "--asynclog-disable",
        "--validate-config",
    ];
    let (code, output, errors) = run(&theirs);
    assert_eq!((code, output.as_str()), (Some(0), "config ok"));
    let subjects = errors.lines().map(|line| line.split(':').next());
    assert!(subjects.eq([Some("fresh"), Some("warm")]), "{errors}");
    let way = |key: &str| {
        let asked = [&theirs[..theirs.len() - 1], &["--explain", "get", key]].concat();
        run(&asked).1
    };
    assert!(way("k").contains("server: 127.0.0.1:1"), "{}", way("k"));
    assert!(
        way("/no/where/k").contains("server: 127.0.0.1:1"),
        "{}",
        way("/no/where/k")
    );
    assert!(!way("/us/east/k").contains("server: "), "{}", way("/us/east/k"));
}

#[test]
#[ignore = "needs a shell"]
fn clients_come_in_by_a_socket_that_was_open_before_the_program_began() {
    // Pass the socket once as systemd does, and once by descriptor number.
    let systemds = r#"exec 3<&0; LISTEN_PID=$$ LISTEN_FDS=1 exec "$0" "$@""#;
    for (by, flags) in [
        (&["sh", "-c", systemds][..], &[][..]),
        (&["env"], &["--listen-sock-fd", "0"]),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let addr = listener.local_addr().expect("bound");
        // A client that connects before the router starts waits in the accept queue.
        let mut client = Client::of(addr);
        let mut child = Command::new(by[0])
            .args(&by[1..])
            .arg(env!("CARGO_BIN_EXE_router"))
            .args(["--embedded", "1", "-t", "2"])
            .args(flags)
            .stdin(OwnedFd::from(listener))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the program runs");
        assert_eq!(client.set("k", b"v"), "STORED", "{by:?}");
        for _ in 0..20 {
            assert_eq!(Client::of(addr).get("k").as_deref(), Some(b"v".as_slice()));
        }
        child.kill().expect("it ran");
        child.wait().expect("it ended");
    }
}

#[test]
fn it_says_when_it_is_ready_and_ends_with_its_last_reply_when_stopped() {
    let mut child = program()
        .args(["-p", "0", "--admin", "127.0.0.1:0", "--embedded", "2"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program runs");
    let mut ready = String::new();
    let mut stdout = BufReader::new(child.stdout.take().expect("piped"));
    stdout.read_line(&mut ready).expect("a line");
    let address = |name: &str| {
        let found = ready.split_whitespace().find_map(|word| word.strip_prefix(name));
        found.and_then(|found| found.parse().ok()).expect("an address")
    };
    assert!(ready.starts_with("ready tcp="), "{ready}");
    let mut client = Client::of(address("tcp="));
    assert_eq!(client.set("k", b"v"), "STORED");
    assert_eq!(client.get("k").as_deref(), Some(b"v".as_slice()));
    assert_eq!(
        crate::support::http(address("admin="), "GET", "/healthz", "").0,
        200
    );
    kill_process(Pid::from_child(&child), Signal::INT).expect("the signal is sent");
    let status = eventually("the program ends", || match child.try_wait() {
        Ok(Some(status)) => Ok(status),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(status.code(), Some(0), "within {TIMEOUT:?}");
    let mut rest = String::new();
    stdout.read_to_string(&mut rest).expect("the rest");
    assert_eq!(rest, "", "one line and no more");
}

#[test]
fn what_a_start_would_not_open_is_refused_by_the_check() {
    let directory = tempfile::tempdir().expect("a folder");
    let file = directory.path().join("file");
    std::fs::write(&file, "short").expect("written");
    let (file, inside) = (
        file.display().to_string(),
        file.join("state").display().to_string(),
    );
    for (flags, complaint) in [
        (["--admin", "25102"], "127.0.0.1:25102"),
        (["--admin", "192.0.2.1:25102"], "cannot listen on 192.0.2.1"),
        (["--listen", "192.0.2.1"], "cannot listen on 192.0.2.1"),
        (["--admin-token", &file], "--admin-token: "),
        (["--state", &inside], "--state: "),
    ] {
        let (code, _, said) = run(&[&["--check-config", "--sharded", "127.0.0.1:1"], &flags[..]].concat());
        assert_eq!(code, Some(2), "{flags:?}: {said}");
        assert!(said.contains(complaint), "{flags:?}: {said}");
    }
    assert_eq!(
        std::fs::read_dir(directory.path()).expect("a folder").count(),
        1,
        "nothing is left"
    );
}

#[test]
fn an_unknown_log_level_is_refused() {
    let output = program()
        .args(["--sharded", "127.0.0.1:1", "-p", "0"])
        .env("ROUTER_LOG", "wran")
        .output();
    let output = output.expect("the program runs");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("did you mean `warn`?"));
}

#[test]
fn a_file_of_twemproxys_becomes_a_configuration_that_starts() {
    let directory = tempfile::tempdir().expect("a folder");
    let theirs = directory.path().join("nutcracker.yml");
    let text = "alpha:\n  listen: 127.0.0.1:22121\n  hash: murmur\n  distribution: modula\n  servers:\n   - 127.0.0.1:11211:1\n";
    std::fs::write(&theirs, text).expect("written");
    let output = program()
        .arg("--convert")
        .arg(&theirs)
        .output()
        .expect("the program runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("-l 127.0.0.1 -p 22121"));
    let ours = directory.path().join("router.json");
    std::fs::write(&ours, &output.stdout).expect("written");
    let ours = ours.display().to_string();
    assert_eq!(run(&["--check-config", "-c", &ours]).1, "config ok");
    // Save the configuration as UTF-16 with a byte-order mark, as editors on Windows do.
    let utf16: Vec<u8> = [0xFEFF]
        .into_iter()
        .chain(String::from_utf8(output.stdout).expect("JSON").encode_utf16())
        .flat_map(u16::to_le_bytes)
        .collect();
    std::fs::write(&ours, utf16).expect("written");
    assert_eq!(run(&["--check-config", "-c", &ours]).1, "config ok");
}
