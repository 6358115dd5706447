//! The programs open what release 0.5.0 has stored, and lose no field of it. The READMEs of `tests/stored/` describe
//! the samples. None of their servers and members runs.

use std::fs;
use std::path::{Path, PathBuf};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually, ports,
    process::{Process, Program, run_to_end},
    scrape,
};

use crate::operator_mistakes::{TIMEOUT, router};
use crate::records::copy_directory;

const MOVED_COORDINATOR: &str = "router/release-5b81bfc";
const CLONED_MEMBER: &str = "member-5b81bfc";

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored").join(name)
}

fn copy_of(name: &str) -> TempDir {
    let directory = TempDir::new().expect("a scratch directory");
    copy_directory(&sample(name), directory.path());
    directory
}

fn read_text(directory: &Path, file: &str) -> String {
    fs::read_to_string(directory.join(file)).expect(file)
}

fn read_json(directory: &Path, file: &str) -> Value {
    serde_json::from_str(&read_text(directory, file)).expect(file)
}

fn get_json(process: &Process, path: &str) -> Value {
    let (_, body) = scrape::get(process.admin(), path);
    serde_json::from_str(&body).expect(path)
}

/// Starts a router on a copy of the moved coordinator's directory. It reaches no server, so it cannot resume the role.
fn moved_coordinator(state: &Path) -> Process {
    let servers = "--sharded a=127.0.0.1:26001,b=127.0.0.1:26002 --copies 2";
    // An isolated router records deletes only for half of `--router-dead-after`.
    let line = format!("{servers} --coordinator own --router-dead-after 1h --state");
    let mut args = Vec::from_iter(line.split(' '));
    args.push(state.to_str().expect("a plain path"));
    router(&args)
}

#[test]
#[ignore = "slow"]
fn a_moved_coordinator_keeps_its_former_ids_and_its_presumed_claim() {
    let stored = sample(MOVED_COORDINATOR);
    let state = copy_of(MOVED_COORDINATOR);
    let router = moved_coordinator(state.path());

    // The copy is one more move, so the stored id becomes a former one too.
    let mut expected_ids = read_text(&stored, "former-ids");
    assert_eq!(expected_ids.lines().count(), 1);
    expected_ids += &read_text(&stored, "router-id");
    assert_eq!(read_text(state.path(), "former-ids").trim_end(), expected_ids);

    // Only the report for other routers has the whole claim.
    let role = get_json(&router, "/coordinator");
    let signed = role["signed"].as_str().expect("a signed report");
    let (encoded, _signature) = signed.split_once('.').expect("a signature");
    let decoded = URL_SAFE_NO_PAD.decode(encoded).expect("base64");
    let report: Value = serde_json::from_slice(&decoded).expect("JSON");
    let claim = &read_json(&stored, "coordinator.json")["claim"];
    assert!(claim["presumed_unix_ms"].is_u64(), "{claim}");
    assert_eq!(&report["claim"], claim);
}

#[test]
#[ignore = "slow"]
fn pending_deletes_continue_from_their_stored_position() {
    let position = |directory: &Path| {
        let doubts = read_json(directory, "doubts.json");
        doubts["position"].as_u64().expect("a position")
    };
    let stored_position = position(&sample(MOVED_COORDINATOR));
    assert!(stored_position > 1, "a new directory would get as far");
    let state = copy_of(MOVED_COORDINATOR);
    let mut router = moved_coordinator(state.path());

    let invalidations = get_json(&router, "/invalidations");
    let servers = invalidations["servers"].as_array().expect("a list");
    let missed = servers.iter().find(|server| server["server"] == "b");
    assert_eq!(missed.expect("the server b")["pending"], 20, "{invalidations}");

    // The delete fails, but is saved with the next position.
    let reply = Client::connect(router.addr()).ask("delete user:20");
    assert!(reply.starts_with("SERVER_ERROR"), "{reply}");
    router.signal(Signal::TERM);
    assert!(router.wait(TIMEOUT).success());
    assert!(position(state.path()) > stored_position);
}

#[test]
#[ignore = "slow"]
fn a_member_keeps_all_fields_of_its_stored_file() {
    let mut expected = read_json(&sample(CLONED_MEMBER), "member.json");
    assert_eq!(expected["place"]["is_inherited"], true);
    assert!(expected["alone_with"].is_array() && expected["security"].is_object());
    let state = copy_of(CLONED_MEMBER);
    let token = state.path().join("token");
    fs::write(&token, "0123456789abcdef0123456789abcdef").expect("a token file");

    let [clients, admin, server] = [(); 3].map(|()| ports::unused());
    let cluster = "--name web4 --join 127.0.0.11:26021,127.0.0.12:26021,127.0.0.13:26021";
    let addresses = format!("-l 127.0.0.1 -p {clients} --advertise 127.0.0.1:{admin}");
    let line = format!("serve -m 16 -t 1 --persist off {cluster} {addresses} --server-args=-p{server}");
    let mut args = Vec::from_iter(line.split(' '));
    args.extend(["--admin-token", token.to_str().expect("a plain path")]);
    args.extend(["--state", state.path().to_str().expect("a plain path")]);
    let _member = Process::start(Program::Hearth, &args);

    // Its new address makes the member write the file again.
    expected["admin"] = format!("127.0.0.1:{admin}").into();
    expected["format"] = 2.into();
    expected["keys"] = [cluster_link::Key::of_token(&read_text(state.path(), "token")).to_saved()].into();
    eventually(TIMEOUT, "only the address and the keys have changed", || {
        let written = read_json(state.path(), "member.json");
        if written == expected {
            Ok(())
        } else {
            Err(format!("{written}, expected {expected}"))
        }
    });
}

#[test]
fn a_stored_recording_of_members_is_replayed_on_members() {
    let recording = sample("recording-5b81bfc/recording.csv");
    let mut args = Vec::from_iter("resize --from 3 --to 4 --dry-run --trace".split(' '));
    args.push(recording.to_str().expect("a plain path"));
    let (code, output, errors) = run_to_end(Program::Loadtest, &args);
    assert_eq!(code, Some(0), "{errors}");
    let answer = format!("{errors}{output}").replace('\n', " ");
    for fact in ["1,200 requests", "member has 16 MiB", "2 replicas"] {
        assert!(answer.contains(fact), "{fact}: {answer}");
    }
}
