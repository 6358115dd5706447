//! Tests of configuration files in the formats and encodings that people and editors produce.

use std::fs;
use std::path::Path;

use crate::support::run;

/// Writes `text` as a configuration file, runs `--check-config` on it, and returns the exit code and stderr.
fn check(path: &Path, text: &[u8]) -> (Option<i32>, String) {
    fs::write(path, text).unwrap();
    let output = run(&[
        "-l",
        "127.0.0.1",
        "-p",
        "0",
        "--config",
        path.to_str().unwrap(),
        "--check-config",
    ]);
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_file_is_taken_in_every_form_that_people_use() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.conf");
    let utf16: Vec<u8> = "\u{FEFF}conn-limit = 7\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for text in [
        &b"memory-limit = 64\nmax-item-size = 2097152\nttl-jitter = 0\nport = \"11211\"\n"[..],
        b"memory-limit = \"64\"\nlisten = \"127.0.0.1\"\nthreads = \"2\"\nunix-mode = 700\n",
        b"Memory_Limit = 64\nconnLimit = 7\nevict = false\ndisable-flush-all = true\nverbosity = 1\n",
        b"\xEF\xBB\xBFconn-limit = 7\r\n",
        &utf16,
        b"memory-limit: 64\nlisten:\n  - 127.0.0.1\nevict: yes # all\n",
        b"# memcached default config file\n-d\nlogfile /var/log/memcached.log\n# -v\n-m 64\n-l 127.0.0.1\n-l ::1\n-c 1024\n",
        b"PORT=\"11211\"\nMAXCONN=\"1024\"\nCACHESIZE=\"64\"\nOPTIONS=\"-l 127.0.0.1,::1 -o modern\"\n",
        b"PORT=11211\nMAXCONN=1024\nOPTIONS=\"\"\n",
        b"MEMCACHED_PARAMS=\"-m 64 -c 1024 -d\"\nMEMCACHED_GROUP=\"memcached\"\n",
        b"MEMCACHED_BINARY=\"/usr/bin/memcached\"\nMEMUSAGE=\"64\"\nLISTENON=\"\"\nUDPPORT=\"${PORT}\"\nSOCKET=\"\"\nMISC_OPTS=\"\"\n",
        b"-d\n-m 64\n-P /no/such/folder/memcached.pid\n",
        b"",
    ] {
        let (code, error) = check(&path, text);
        assert_eq!(code, Some(0), "{}: {error}", text.escape_ascii());
    }
}

#[test]
fn arguments_of_manifests_are_accepted_and_stray_words_are_refused() {
    for (args, expected) in [
        (&["--memory-limit=64", "modern", "-v"][..], Some(0)),
        (&["–m", "64", "—conn-limit=7"], Some(2)),
        (&["-m", "64Mi"], Some(0)),
        (&["-m", "64", "1024"], Some(2)),
        (&["-y"], Some(2)),
    ] {
        let output = run(&[&["-l", "127.0.0.1", "-p", "0", "--check-config"], args].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), expected, "{args:?}: {error}");
        assert!(!error.contains("as a value"), "{error}");
    }
}

#[test]
fn a_mistake_in_a_file_is_reported_with_its_line_and_without_the_names_of_types() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("node.conf");
    let large = [b"# ".as_slice(), &vec![b'x'; 2 << 20]].concat();
    let many = b"-v\n".repeat(5000);
    for (text, words) in [
        (&b"\nport = \"x\"\n"[..], &[":2: ", "whole number"][..]),
        (
            b"port = 1\n\nmemory-limit = \"lots\"\n",
            &[":3: ", "memory-limit", "64MiB"],
        ),
        (b"port = 1\nmax-item-size = 5\n", &[":2: ", "max-item-size"]),
        (b"-m 64\n-I lots\n", &[":2: ", "max-item-size"]),
        (b"port: 1\nmemory-limt: 64\n", &[":2: ", "memory-limit"]),
        (b"port = 1\nport = 2\n", &[":2: ", "port"]),
        (b"memory-limit = 1\nmemory_limit = 2\n", &[":2: ", "line 1"]),
        (b"evict = 7\n", &[":1: ", "true or false"]),
        (b"port = [1, 2]\n", &[":1: ", "one value"]),
        (b"-U 11211\n", &[":1: ", "-U"]),
        (b"user = 'caf\xE9'\n", &["line 1", "0xE9", "UTF-8"]),
        (&large, &["larger than 1MiB"]),
        (&many, &["more than 300 settings"]),
    ] {
        let (code, error) = check(&path, text);
        let start = text[..text.len().min(60)].escape_ascii();
        assert_eq!(code, Some(2), "{start}: {error}");
        assert_eq!(error.lines().count(), 1, "{error}");
        for word in words {
            assert!(error.contains(word), "{start}: no {word:?} in {error}");
        }
        for word in ["i64", "sequence", "struct", "variant", "expected a string"] {
            assert!(!error.contains(word), "{error}");
        }
    }
}

#[test]
fn a_volume_with_the_memory_file_of_memcached_is_used() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("memory_file");
    fs::write(&file, vec![0; 1 << 20]).unwrap();
    let option = format!("--memory-file={}", file.display());
    let output = run(&["-l", "127.0.0.1", "-p", "0", &option, "--check-config"]);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(fs::metadata(&file).unwrap().len(), 1 << 20);
}

#[test]
fn a_check_opens_what_a_start_opens() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    fs::write(at("users"), "nonsense\n").unwrap();
    fs::write(at("good"), "a:b\n").unwrap();
    fs::write(at("file"), "").unwrap();
    let certificate = format!("ssl_chain_cert={}", at("none.pem"));
    for (args, expected) in [
        (&["-Y", &at("users")][..], Some(2)),
        (&["-Y", &at("none")], Some(2)),
        (&["-Y", &at("good")], Some(0)),
        (&["-Z", "-o", &certificate], Some(2)),
        (
            &["--gossip-seed", "127.0.0.1", "--cluster-key", &at("none")],
            Some(2),
        ),
        (&["--persist", &at("file")], Some(2)),
        (&["--persist", &at("new/folder")], Some(0)),
        (&["-s", &at("file")], Some(2)),
        (&["-s", &at("none/socket")], Some(2)),
        (&["-P", &at("none/pid")], Some(2)),
        (&["-l", "192.0.2.1"], Some(2)),
    ] {
        let output = run(&[&["-l", "127.0.0.1", "-p", "0", "--check-config"], args].concat());
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), expected, "{args:?}: {error}");
    }
    assert!(!directory.path().join("new").exists(), "a check makes nothing");
}
