//! What happens to the machine of a router that is the coordinator: it is retired, lost, repaired, reinstalled or cloned.
//! Each router keeps its options, as under systemd. The simulation has the same events with partitions and resizes.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::operator::hearth;
use crate::operator_mistakes::{TIMEOUT, change, nodes, router};
use crate::production::status_says;
use crate::records::copy_directory;
use crate::rejoining_servers::{KEYS, read, write};

struct Site {
    servers: Vec<Process>,
    directory: TempDir,
    /// The admin address of the first router, which all others name.
    first: Option<SocketAddr>,
}

impl Site {
    fn start() -> (Self, [Process; 3]) {
        let servers = nodes(3);
        let directory = TempDir::new().expect("a scratch folder");
        let mut site = Self {
            servers,
            directory,
            first: None,
        };
        let first = site.boot("first", None);
        site.first = Some(first.admin());
        let routers = [first, site.boot("second", None), site.boot("third", None)];
        status_says(&routers[2], 0, "3 routers");
        write(&mut Client::connect(routers[1].addr()), "kept");
        (site, routers)
    }

    /// Starts the router with this state directory. Those whose name begins with `first` have `own`.
    fn boot(&self, name: &str, admin: Option<SocketAddr>) -> Process {
        let coordinator = match self.first {
            Some(first) if !name.starts_with("first") => format!("http://{first}"),
            _ => "own".to_owned(),
        };
        let admin = admin.map_or_else(|| "127.0.0.1:0".to_owned(), |admin| admin.to_string());
        let list = server_list(&self.servers);
        let state = self.directory.path().join(name);
        let state = state.to_str().expect("a plain path");
        let args = [
            "--sharded",
            &list,
            "--state",
            state,
            "--admin",
            &admin,
            "--coordinator",
            &coordinator,
            "-t",
            "1",
            "-p",
            "0",
        ];
        eventually(TIMEOUT, "the router starts on its port", || {
            Process::try_start(Program::Router, &args)
        })
    }
}

fn role(router: &Process) -> Value {
    serde_json::from_str(&scrape::get(router.admin(), "/coordinator").1).expect("an answer in JSON")
}

#[track_caller]
fn all_follow(routers: &[&Process], coordinator: &Process, term: u64) {
    for router in routers {
        eventually(TIMEOUT, "the router follows the coordinator", || {
            let role = role(router);
            let follows = role["coordinator"]["address"] == coordinator.admin().to_string()
                && role["coordinator"]["term"] == term
                && role["reaches_coordinator"] == true;
            follows.then_some(()).ok_or_else(|| role.to_string())
        });
    }
}

#[track_caller]
fn succeeds(router: &Process, command: &str) -> String {
    let (code, said) = hearth(router, command);
    assert_eq!(code, 0, "{said}");
    said
}

/// `write` deletes every third key.
#[track_caller]
fn has_all_keys(router: &Process, value: &str) {
    assert_eq!(
        read(&mut Client::connect(router.addr()), value, "after the event"),
        KEYS - KEYS / 3
    );
}

#[test]
#[ignore = "slow"]
fn the_coordinator_hands_over_and_its_machine_is_retired() {
    let (_site, [mut first, mut second, third]) = Site::start();
    let said = succeeds(&third, "remove n0 --dry-run");
    assert!(
        said.contains("runs on the machine of n0") && said.contains("hearth promote"),
        "{said}"
    );
    assert!(succeeds(&second, "promote").contains("in term 2"));
    assert!(succeeds(&second, "promote").contains("already"));
    all_follow(&[&first, &third], &second, 2);
    first.signal(rustix::process::Signal::TERM);
    first.wait(TIMEOUT);
    succeeds(&third, "remove n0 --yes");
    status_says(&third, 0, "2 routers");

    // A coordinator that has stopped in order is no lost router for its successor.
    second.signal(rustix::process::Signal::TERM);
    second.wait(TIMEOUT);
    succeeds(&third, "promote --yes");
    assert_eq!(
        change(&third)["cluster"]["routers"].as_array().map(Vec::len),
        Some(1)
    );
    has_all_keys(&third, "kept");
}

#[test]
#[ignore = "slow"]
fn a_lost_coordinator_is_replaced_on_request_and_follows_when_it_is_repaired() {
    let (site, [mut first, second, third]) = Site::start();
    first.kill();
    status_says(&second, 1, "run `hearth promote`");
    let (code, said) = hearth(&second, "promote");
    assert!(code == 2 && said.contains("stale values"), "{said}");
    succeeds(&second, "promote --yes");
    all_follow(&[&third], &second, 2);
    succeeds(&third, "remove n0 --yes");
    status_says(&third, 0, "2 routers");
    has_all_keys(&third, "kept");

    write(&mut Client::connect(third.addr()), "newer");
    let repaired = site.boot("first", site.first);
    has_all_keys(&repaired, "newer");
    all_follow(&[&repaired], &second, 2);
    status_says(&repaired, 0, "3 routers");
}

#[test]
#[ignore = "slow"]
fn a_reinstalled_or_renumbered_coordinator_resumes_and_its_clone_follows() {
    let (site, [mut first, second, third]) = Site::start();
    succeeds(&third, "remove n2 --yes");
    first.kill();
    let mut first = site.boot("first-reinstalled", site.first);
    has_all_keys(&first, "kept");
    all_follow(&[&second, &third], &first, 1);

    let [original, image] =
        ["first-reinstalled", "first-cloned"].map(|name| site.directory.path().join(name));
    first.freeze();
    copy_directory(&original, &image);
    first.signal(rustix::process::Signal::CONT);
    let clone = site.boot("first-cloned", None);
    all_follow(&[&clone], &first, 1);
    assert_ne!(role(&clone)["router"], role(&first)["router"]);
    eventually(TIMEOUT, "the process from before the reinstall is gone", || {
        let said = status_says(&second, 0, "4 routers");
        let listed = change(&second)["cluster"]["routers"].as_array().map(Vec::len);
        let is_gone = listed == Some(4) && !said.contains("was restarted");
        is_gone.then_some(()).ok_or(said)
    });

    first.kill();
    let renumbered = site.directory.path().join("first-renumbered");
    fs::rename(original, renumbered).expect("a new name");
    let first = site.boot("first-renumbered", None);
    all_follow(&[&second, &third, &clone], &first, 1);
    succeeds(
        &clone,
        &format!("add n2={} --yes --within 40s", site.servers[2].addr()),
    );
    has_all_keys(&clone, "kept");
}

#[test]
fn routers_that_all_have_own_form_one_cluster() {
    let servers = nodes(2);
    let list = server_list(&servers);
    let routers = [(); 3].map(|()| router(&["--sharded", &list, "--coordinator", "own"]));
    all_follow(&routers.each_ref(), &routers[0], 1);
    status_says(&routers[2], 0, "3 routers");
}

#[test]
#[ignore = "slow"]
fn status_reports_two_coordinators_that_cannot_join() {
    let list_of = nodes(1);
    let list = server_list(&list_of);
    let start = |name| {
        router(&[
            "--sharded",
            &list,
            "--coordinator",
            "own",
            "--cluster",
            name,
            "--rollout-time",
            "2s",
        ])
    };
    for router in &[start("one"), start("other")] {
        status_says(router, 1, "under another coordinator");
    }
}

#[test]
fn a_stored_term_outlives_a_restart_whatever_the_option_says() {
    let directory = TempDir::new().expect("a scratch folder");
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored/router/role-1");
    copy_directory(&stored, directory.path());
    let state = directory.path().to_str().expect("a plain path");
    let router = router(&[
        "--sharded",
        "a=127.0.0.1:26001",
        "--coordinator",
        "own",
        "--state",
        state,
    ]);
    let role = role(&router);
    assert_eq!(
        (&role["coordinator"]["term"], &role["is_coordinator"]),
        (&2.into(), &false.into()),
        "{role}"
    );
    assert_eq!(role["coordinator"]["address"], "127.0.0.1:26012");
}
