//! Reboots, and memory that is short or unequal.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use tests::client::Client;
use tests::process::{Process, Program};
use tests::{eventually, ports, scrape};

use super::site::{Site, TIMEOUT, run, start, stop, store, words};
use crate::manual::root;

#[test]
#[ignore = "needs namespaces"]
fn a_server_names_a_full_file_system_and_grows_again_when_it_has_room() {
    let site = Site::new(&[]);
    let (tmpfs, port) = (site.path("tmpfs"), ports::unused().to_string());
    let admin = ports::unused_address();
    let shortage = |cause| scrape::sum(&scrape::metrics(admin), "cache_node_memory_shortage", &[cause]);
    fs::create_dir(&tmpfs).expect("a directory");
    let with_tmpfs = || {
        let mut command = Command::new("unshare");
        command.args([
            "-rm",
            "sh",
            "-c",
            r#"mount -t tmpfs -o size=24m,mode=700 tmpfs "$0" && exec "$@""#,
            &tmpfs,
        ]);
        command
    };
    if !with_tmpfs()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipped("a full tmpfs", "no mount namespace");
    }
    let log = fs::File::create(site.path("log")).expect("a file");
    let mut command = with_tmpfs();
    command.arg(Program::CacheNode.locate().expect("built"));
    command.args(words(&format!(
        "-l 127.0.0.1 -p {port} --admin {admin} -v -t 1 -m 16 --persist {tmpfs}/items"
    )));
    let server = Killed(command.stderr(log).spawn().expect("it starts"));
    let address = format!("127.0.0.1:{port}");
    let logs = |words: &str| {
        eventually(TIMEOUT, words, || {
            let log = fs::read_to_string(site.path("log")).expect("the log");
            log.contains(words).then_some(()).ok_or(log)
        });
    };
    eventually(TIMEOUT, "the server listens", || {
        std::net::TcpStream::connect(&address).map_err(|error| error.to_string())
    });
    let router = Process::start(Program::Router, &["--sharded", &format!("a={address}")]);
    let status = || run(&words(&format!("status --router {}", router.admin())));
    let mut client = Client::connect(address.parse().expect("an address"));
    let mut kept_of_4_mb = || {
        let keys = Vec::from_iter((0..400).map(|key| format!("page:{key}")));
        for key in &keys {
            client.try_set(key, 0, &[b'p'; 10_000]).expect("a reply");
        }
        keys.iter().filter(|key| client.get(key).is_some()).count()
    };

    let other = format!("/proc/{}/root{tmpfs}/other", server.0.id());
    fs::write(&other, vec![0; 24 << 20]).expect_err("the file system is full");
    assert!(kept_of_4_mb() < 100);
    logs("no space is left");
    let (code, said) = status();
    assert!(code == 1 && said.contains("no space is left"), "{said}");
    assert_eq!(["no_space", "no_memory"].map(shortage), [1.0, 0.0]);

    fs::remove_file(other).expect("removed");
    logs("can grow to its memory limit again");
    assert_eq!((kept_of_4_mb(), shortage("no_space")), (400, 0.0));
    let (code, said) = status();
    assert_eq!(code, 0, "{said}");
}

/// A process that ends with its test.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn persist_off_frees_the_items_of_an_earlier_start() {
    let site = Site::new(&[]);
    let line = format!(
        "serve -m 16 --advertise {} -p {} --server-args=-p{} --state {}",
        site.admin(1),
        ports::unused(),
        site.server(1).port(),
        site.path("state")
    );
    let member = start(&words(&line));
    let log = member.stderr();
    let items = (log.split(['=', ' ', '\n'])).find(|word| word.starts_with("/dev/shm/hearth-serve-"));
    let items = Path::new(items.expect("the log names the items"));
    site.status_says(1, 0, &["All is well."]);
    store(&mut Client::behind_router(member.addr()), "1");
    stop(member);
    assert!(items.exists());
    let _member = start(&words(&format!("{line} --persist off")));
    assert!(fs::remove_dir_all(items).is_err(), "{items:?} was left");
}

/// Stands in for `ssh`. A reboot is a file for the test, which writes a new boot id before the member starts.
const SSH: &str = r#"#!/bin/sh
[ "$1" != -o ] || shift 2
host=$1 program=$2
shift 2
case $program in
  hearth) exec "$HEARTH" "$@" --router "$(cat "$SITE/$host.admin")" ;;
  cat) cat "$SITE/$host.boot" || exit 255 ;;
  sudo) touch "$SITE/$host.reboot"; exit 255 ;;
esac
"#;

#[test]
#[ignore = "needs a shell and its tools"]
fn the_manuals_rolling_reboot_loses_no_key() {
    let page = root().join("docs/operate/maintain-machines.md");
    let page = fs::read_to_string(page).expect("the page");
    let mut blocks = page.split("```").filter_map(|block| block.strip_prefix("bash\n"));
    let script = blocks.find(|block| block.contains("hearth wait --safe"));
    let mut site = Site::warm(&[1, 2, 3]);
    let directory = site.directory.path().to_owned();
    let file = |number: u8, kind: &str| directory.join(format!("web{number}.{kind}"));
    fs::write(directory.join("ssh"), SSH).expect("written");
    fs::set_permissions(directory.join("ssh"), fs::Permissions::from_mode(0o755)).expect("executable");
    for number in 1..=3 {
        fs::write(file(number, "admin"), site.admin(number)).expect("written");
        fs::write(file(number, "boot"), "first").expect("written");
    }
    let path = format!(
        "{}:{}",
        directory.display(),
        std::env::var("PATH").unwrap_or_default()
    );
    let mut playbook = Command::new("sh");
    playbook.args([
        "-c",
        script.expect("the script"),
        "rolling-reboot",
        "web1",
        "web2",
        "web3",
    ]);
    playbook.env("PATH", path).env("SITE", &directory);
    playbook.env("HEARTH", Program::Hearth.locate().expect("built"));
    let mut playbook = Killed(playbook.spawn().expect("it starts"));
    for number in 1..=3 {
        eventually(TIMEOUT, "the script reboots the next machine", || {
            fs::remove_file(file(number, "reboot")).map_err(|error| error.to_string())
        });
        site.shut_down(number);
        fs::write(file(number, "boot"), "second").expect("written");
        site.boot(&[(number, "")]);
    }
    let status = eventually(TIMEOUT, "the script ends", || {
        playbook
            .0
            .try_wait()
            .expect("a child")
            .ok_or("it runs".to_owned())
    });
    assert!(status.success());
    site.has_keys("1");
}

#[test]
fn wait_outlasts_each_refill_and_only_safe_waits_for_a_machine_that_is_down() {
    let mut site = Site::warm(&[1, 2, 3]);
    site.hearth(1, "wait --safe --within 90s");
    for number in [2, 3] {
        site.shut_down(number);
        site.hearth(1, "wait --within 90s");
        let (code, said) = run(&site.command(1, "wait --safe --within 1s"));
        assert!(
            code == 1 && said.contains(&format!("web{number} is down")),
            "{said}"
        );
        site.boot(&[(number, "")]);
        site.hearth(number, "wait --within 90s");
    }
    site.has_keys("1");

    site.hearth(1, "remove web3 --yes");
    let (code, said) = run(&site.command(1, "wait --safe --within 90s"));
    assert!(
        code == 1 && said.contains("no majority") && !said.contains("after"),
        "{said}"
    );
}

#[test]
fn safe_guides_a_rolling_change_of_replicas() {
    let mut site = Site::warm(&[1, 2, 3]);
    site.hearth(1, "wait --safe --within 90s");
    for number in 1..=3 {
        site.shut_down(number);
        site.boot(&[(number, "--copies 3")]);
        site.hearth(number, "wait --within 60s");
        site.hearth(number, "wait --safe --within 60s");
    }
    assert!(site.hearth(1, "status").contains("3 of 3 replicas"));
    site.has_keys("1");
}

#[test]
fn status_states_the_capacity_that_the_smallest_member_leaves_and_its_evictions() {
    let mut site = Site::warm(&[1, 2, 3]);
    let said = site.status_says(1, 0, &["usable capacity 96 MiB"]);
    assert!(
        !said.contains("unequal") && !said.contains("were evicted"),
        "{said}"
    );
    site.shut_down(3);
    site.boot(&[(3, "-m 4")]);
    site.status_says(
        1,
        0,
        &["usable capacity 6 MiB", "Memory is unequal", "web3 has only"],
    );
    let (mut client, page) = (site.client(1), "p".repeat(20_000));
    (0..500).for_each(|key| client.set(&format!("page:{key}"), &page));
    site.status_says(1, 0, &["2 of 2 replicas are in sync", "evicted on web3."]);
    let status: serde_json::Value = serde_json::from_str(&site.hearth(1, "status --json")).expect("JSON");
    assert_eq!(status["usable_capacity_bytes"]["main"], 6 << 20);
}

#[test]
#[ignore = "needs namespaces"]
fn a_full_disk_is_reported_and_its_reserve_takes_the_pending_deletes() {
    let mut site = Site::new(&[2, 3]);
    let state = site.path("state2");
    fs::create_dir(&state).expect("a directory");
    let with_tmpfs = || {
        let mut command = Command::new("unshare");
        let script = r#"mount -t tmpfs -o size=8m,mode=700 tmpfs "$0" && exec "$@""#;
        command.args(["-rm", "sh", "-c", script, &state]);
        command
    };
    if !with_tmpfs()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipped("a full disk", "no mount namespace");
    }
    let mut command = with_tmpfs();
    command
        .arg(Program::Hearth.locate().expect("built"))
        .args(site.line(2, ""));
    let member = Killed(command.spawn().expect("it starts"));
    site.boot(&[(3, "")]);
    eventually(TIMEOUT, "both members run", || {
        let (code, said) = run(&site.command(3, "init"));
        (code == 0).then_some(()).ok_or(said)
    });
    let mut client = Client::behind_router(([127, 0, 0, 2], site.running[&3].addr().port()).into());

    let logs = format!("/proc/{}/root{state}/logs", member.0.id());
    fs::write(logs, vec![0; 8 << 20]).expect_err("the file system is full");
    site.status_says(3, 1, &["disk of web2 is full"]);
    for (machine, is_full) in [(2, 1.0), (3, 0.0)] {
        let metrics = scrape::metrics(site.admin(machine).parse().expect("an address"));
        assert_eq!(metrics["router_state_disk_full"], is_full);
    }
    site.crash(3);
    store(&mut client, "2");
}
