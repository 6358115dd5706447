//! A key can be a secret, so other users of the machine find none in files or logs, and no program executes one.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tests::client::Client;
use tests::process::{DEFAULT_TIMEOUTS, Process, Program, run_to_end};
use tests::{eventually, settle};

const TIMEOUT: Duration = Duration::from_secs(60);
const SECRET: &str = "session:4f1d9c";

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

/// The files with [`SECRET`] that can be reached through the directories that `is_open` accepts, and that it accepts too.
fn files_with_secret(path: &Path, is_open: fn(&Path) -> bool) -> Vec<PathBuf> {
    if !is_open(path) {
        return Vec::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        let inside = entries
            .flatten()
            .map(|entry| files_with_secret(&entry.path(), is_open));
        return inside.flatten().collect();
    }
    let has_secret = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(SECRET);
    Vec::from_iter(has_secret.then(|| path.to_owned()))
}

#[test]
fn pending_deletes_are_private_also_those_of_an_earlier_release() {
    let shared = TempDir::new().expect("a directory");
    fs::set_permissions(shared.path(), Permissions::from_mode(0o755)).expect("set");
    let foreign = shared.path().join("notes");
    fs::write(&foreign, "").expect("written");
    fs::set_permissions(&foreign, Permissions::from_mode(0o644)).expect("set");
    let mut node = Process::start(Program::CacheNode, &["-t", "1"]);
    let (server, state) = (format!("a={}", node.addr()), shared.path().display().to_string());
    let args = [
        &["-t", "1", "--sharded", &server, "--state", &state],
        &DEFAULT_TIMEOUTS[..],
    ]
    .concat();
    let readable = || files_with_secret(shared.path(), |path| mode(path) & 0o044 != 0);

    let mut router = Process::start(Program::Router, &args);
    settle(&router);
    node.kill();
    eventually(TIMEOUT, "a pending delete is saved", || {
        let reply = Client::connect(router.addr()).ask(&format!("delete {SECRET}"));
        files_with_secret(shared.path(), |_| true).pop().ok_or(reply)
    });
    router.kill();
    let files = files_with_secret(shared.path(), |_| true);
    assert!(!files.is_empty() && readable().is_empty(), "{files:?}");

    for path in files.iter().flat_map(|file| file.ancestors().take(2)) {
        fs::set_permissions(path, Permissions::from_mode(0o755)).expect("set");
    }
    assert_eq!(readable(), files);
    let _router = Process::start(Program::Router, &args);
    assert_eq!(readable(), [] as [PathBuf; 0]);
    assert_eq!([shared.path(), &foreign].map(mode), [0o755, 0o644]);
}

#[test]
fn the_log_does_not_name_a_deleted_prefix() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let args = ["-t", "1", "--sharded", &format!("a={}", node.addr())];
    let router = Process::start_with_env(Program::Router, &args, &[("ROUTER_LOG", "debug")]);
    settle(&router);
    let (code, text) = crate::operator::hearth(&router, &format!("delete --prefix {SECRET} --yes"));
    assert_eq!(code, 0, "{text}");
    let log = router.stderr();
    assert!(log.contains("with a prefix") && !log.contains(SECRET), "{log}");
}

#[test]
fn a_converted_trace_is_private_and_its_keys_stay_text() {
    let directory = TempDir::new().expect("a directory");
    let [trace, out] = ["trace.csv", "out.csv"].map(|name| directory.path().join(name).display().to_string());
    let rows = "time_s,key,size\n0,=1+1,99\n1,@A1,99\n2,-2+3,99\n3,-7,99\n4,a=\u{9b}2J,99\n5,café,99\n";
    fs::write(&trace, rows).expect("written");
    let (code, _, stderr) = run_to_end(Program::Loadtest, &["trace", "convert", &trace, "--out", &out]);
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(mode(Path::new(&out)), 0o600);
    let text = fs::read_to_string(&out).expect("written");
    let keys = Vec::from_iter(text.lines().skip(1).filter_map(|row| row.split(',').nth(1)));
    assert_eq!(
        keys,
        [r"\x3d1+1", r"\x40A1", r"\x2d2+3", "-7", r"a=\xc2\x9b2J", "café"]
    );
    assert_eq!(run_to_end(Program::Loadtest, &["trace", "head", &out]).1, text);
}
