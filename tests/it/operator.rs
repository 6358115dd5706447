//! Each task of an operator's day is one command of `hearth`, through any router of the cluster.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tests::{
    client::Client,
    cluster::Layout,
    eventually,
    fault::Fault,
    fleet::{Agreement, Fleet, Plan},
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: usize = 300;

/// Starts `servers` servers, of which the routers use the first two.
fn fleet(servers: usize, routers: usize, args: &[&str]) -> Fleet {
    let plan = Plan {
        layout: Layout::Sharded,
        server: Program::CacheNode,
        server_args: Vec::new(),
        servers,
        routers,
        agreement: if routers > 1 {
            Agreement::First
        } else {
            Agreement::None
        },
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
    };
    let fleet = Fleet::start(plan, &[0, 1]);
    is_well(&fleet);
    fleet
}

/// Runs `hearth` with these words. Returns its exit code, and all its output in one line.
pub(crate) fn hearth(router: &Process, words: &str) -> (i32, String) {
    let (code, output, errors) = run(router, words);
    let text = output + &errors;
    for line in text.lines() {
        // The verdict stays in one line, for `tail -n 1`.
        let is_verdict = line.starts_with("All is well") || line.starts_with("No problem was found");
        let fits = is_verdict || line.chars().count() <= 80;
        assert!(fits && !line.contains(char::is_control), "{line:?}");
    }
    (code, Vec::from_iter(text.split_whitespace()).join(" "))
}

fn run(router: &Process, words: &str) -> (i32, String, String) {
    let program = Program::Hearth.locate().expect("built");
    let output = Command::new(program)
        .args(words.split(' '))
        .env("HEARTH_ROUTER", router.admin().to_string())
        .stdin(Stdio::null())
        .output()
        .expect("hearth starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (
        output.status.code().expect("no signal"),
        text(output.stdout),
        text(output.stderr),
    )
}

#[track_caller]
fn succeeds(router: &Process, words: &str) -> Value {
    let (code, output, errors) = run(router, &format!("{words} --json"));
    assert_eq!(code, 0, "{words}: {output}{errors}");
    serde_json::from_str(&output).expect("one JSON document")
}

/// Waits until `hearth status` finds all running routers, and no problem.
#[track_caller]
pub(crate) fn is_well(fleet: &Fleet) {
    for router in fleet.running() {
        eventually(TIMEOUT, "all is well", || {
            let (code, output, _) = run(router, "status --json");
            let status: Value = serde_json::from_str(&output).expect("JSON");
            let routers = status["routers"].as_array().into_iter().flatten();
            let answering = routers.filter(|router| router["contact"] == "answers").count();
            (code == 0 && answering == fleet.running().count())
                .then_some(())
                .ok_or(output)
        });
    }
}

fn keys(prefix: &str) -> Vec<String> {
    (0..KEYS).map(|number| format!("{prefix}{number}")).collect()
}

fn store(router: &Process, prefix: &str) {
    let mut client = Client::connect(router.addr());
    keys(prefix).iter().for_each(|key| client.set(key, "value"));
}

fn hits(router: &Process, prefix: &str) -> usize {
    let values = Client::connect(router.addr()).try_get_all(&keys(prefix));
    values
        .expect("a reply")
        .expect("no error")
        .into_iter()
        .flatten()
        .count()
}

fn servers(router: &Process) -> Vec<String> {
    let topology: Value = serde_json::from_str(&scrape::get(router.admin(), "/topology").1).expect("JSON");
    let servers = topology["pools"][0]["servers"]
        .as_array()
        .expect("servers")
        .iter();
    let text = |field: &Value| field.as_str().expect("text").to_owned();
    servers
        .map(|server| format!("{}={}", text(&server["name"]), text(&server["address"])))
        .collect()
}

#[test]
#[ignore = "slow"]
fn changes_keep_all_hits_and_outlive_a_restart_of_the_routers() {
    for routers in [1, 2] {
        let mut fleet = fleet(4, routers, &[]);
        let last = routers - 1;
        let third = fleet.listed(&[2]).remove(0);
        let moved = format!("n1={}", fleet.link(3).addr());
        store(fleet.router(0).expect("it runs"), "k");

        let router = fleet.router(last).expect("it runs");
        let preview = &succeeds(router, &format!("add {third} --dry-run"))["pools"][0];
        let share = preview["moved_share"].as_f64().expect("a share");
        assert!(
            (0.3..0.37).contains(&share) && preview["has_room"] == true,
            "{preview}"
        );
        assert_eq!(servers(router), fleet.listed(&[0, 1]));
        succeeds(router, &format!("add {third}"));
        for (words, free) in [
            (format!("replace {moved} --yes"), 1),
            ("remove n0 --yes".to_owned(), 0),
        ] {
            let result = succeeds(fleet.router(last).expect("it runs"), &words);
            assert_eq!(result["may_switch_off"], json!([fleet.link(free).addr()]));
            fleet.kill_server(free);
        }

        (0..routers).rev().for_each(|router| fleet.stop_router(router));
        (0..routers).for_each(|router| fleet.start_router(router, &[0, 1]));
        is_well(&fleet);
        for router in fleet.running() {
            assert_eq!(servers(router), [moved.clone(), third.clone()]);
            // A router that the machine has stalled reads nothing for a moment. A lost key would stay a miss.
            eventually(TIMEOUT, "all keys are hits", || match hits(router, "k") {
                KEYS => Ok(()),
                hits => Err(format!("{hits} hits")),
            });
            eventually(TIMEOUT, "the log names the list in force", || {
                let log = router.stderr();
                log.contains(&format!("{moved},{third}")).then_some(()).ok_or(log)
            });
        }
    }
}

#[test]
fn a_mistake_or_a_missing_confirmation_changes_nothing() {
    let fleet = fleet(3, 1, &[]);
    let router = fleet.router(0).expect("it runs");
    let [first, third] = [0, 2].map(|server| fleet.link(server).addr());
    store(router, "k");
    store(fleet.server(2), "foreign");
    for (words, expected) in [
        ("remove N1 --yes".to_owned(), "did you mean `n1`"),
        (format!("remove {first} --yes"), "called `n0`"),
        (format!("replace N1={third} --yes"), "did you mean `n1`"),
        (format!("add n1={third} --yes"), "n1 exists"),
        (format!("add n2 {third} --yes"), "n2=127."),
        (format!("add n2:{third} --yes"), "n2=127."),
        (format!("add n2 = {third} --yes"), "n2=127."),
        (format!("replace n1 {third} --yes"), "n1=127."),
        (format!("add n2={third},n3={first} --yes"), "with blanks"),
        (format!("replace n1={third}, n0={first} --yes"), "with blanks"),
        ("remove n0,n1 --yes".to_owned(), "with blanks"),
        (format!("add n2={first} --yes"), "the server n0"),
        (
            format!("add n2=localhost:{} --yes", first.port()),
            "the server n0",
        ),
        (
            format!("replace n0=localhost:{} --yes", first.port()),
            "needs no replacement",
        ),
        (format!("add n2={} --dry-run", router.addr()), "of the router"),
        (format!("add n2={} --dry-run", router.admin()), "of the router"),
        (
            format!("replace n1=localhost:{} --yes", router.addr().port()),
            "of the router",
        ),
        (format!("add n2={third} --pool mian"), "did you mean `main`"),
        ("remove n0 n1 --yes".to_owned(), "no server"),
        ("delete --prefix= --yes".to_owned(), "flush_all"),
        ("delete --prefix k* --yes".to_owned(), "wildcard"),
        ("remove n1".to_owned(), "--yes"),
        (format!("replace n1={third}"), "--yes"),
        (format!("add n2={third}"), "holds 300 items"),
        ("delete --prefix k".to_owned(), "300 (100.0 %)"),
    ] {
        let (code, text) = hearth(router, &words);
        assert!(code == 2 && text.contains(expected), "{words}: {code} {text}");
    }
    let (code, _, errors) = run(router, &format!("leave N1 --router {}", router.admin()));
    assert!(code == 1 && errors.contains("did you mean `n1`"), "{errors}");
    assert_eq!(
        (servers(router), hits(router, "k")),
        (fleet.listed(&[0, 1]), KEYS)
    );

    succeeds(router, &format!("add n2={third} --yes"));
    assert_eq!((hits(router, "k"), hits(router, "foreign")), (KEYS, 0));
    for _ in 0..2 {
        let (code, _, errors) = run(router, &format!("leave n2 --router {}", router.admin()));
        assert_eq!(code, 0, "{errors}");
    }
}

#[test]
#[ignore = "slow"]
fn wait_does_not_end_while_a_change_waits() {
    let fleet = fleet(3, 2, &[]);
    let router = fleet.router(1).expect("it runs");
    store(fleet.server(2), "foreign");
    let list = json!({"servers": fleet.listed(&[0, 1, 2])}).to_string();
    // The router answers this request only after some seconds, or when the change has begun.
    let _request = scrape::ask(router.admin(), "POST", "/topology", "", &list).expect("a connection");
    eventually(TIMEOUT, "status names the cure", || {
        match hearth(router, "status") {
            (1, text) if text.contains("hearth confirm") => Ok(()),
            (_, text) => Err(text),
        }
    });
    let (code, text) = hearth(router, "wait --within 1100ms");
    assert!(
        code == 1 && text.contains("n2 has 300 items") && text.contains("after 1100ms"),
        "{text}"
    );
    let other = fleet.router(0).expect("it runs").addr();
    let (code, text) = hearth(router, &format!("add n3={other} --dry-run"));
    assert!(code == 2 && text.contains("of the router"), "{text}");
    succeeds(router, "confirm --yes");
    assert_eq!(servers(router), fleet.listed(&[0, 1, 2]));
}

#[test]
fn status_shows_a_leaving_server_and_its_failure_at_once() {
    let mut fleet = fleet(2, 1, &["--migration-rate", "1"]);
    let status = |fleet: &Fleet| hearth(fleet.router(0).expect("it runs"), "status");
    let router = fleet.router(0).expect("it runs");
    store(router, "k");
    assert_eq!(hearth(router, "remove n1 --yes --within 1ms").0, 1);
    eventually(TIMEOUT, "the server is shown", || match status(&fleet) {
        (0, text) if text.contains("n1 leaving") && text.contains("migrating items") => Ok(()),
        (_, text) => Err(text),
    });
    fleet.kill_server(1);
    let (code, text) = status(&fleet);
    let problem = format!("leaving server n1 is down at {}", fleet.link(1).addr());
    assert!(code == 1 && text.contains(&problem), "{text}");
    succeeds(fleet.router(0).expect("it runs"), "confirm --cold --yes");
}

#[test]
#[ignore = "slow"]
fn status_top_and_key_show_what_the_clients_of_other_routers_do() {
    let mut fleet = fleet(2, 2, &["--copies", "2"]);
    let [used, asked] = [0, 1].map(|router| fleet.router(router).expect("it runs"));
    let mut client = Client::connect(used.addr());
    client.set("hot:\x1b[2J", "value\x07");
    client.set("large:1", "x".repeat(2000));
    // A kind of keys has a name only if it has many keys.
    let others = |number| [format!("hot:{number}"), format!("large:{number}")];
    (100..140)
        .flat_map(others)
        .for_each(|key| client.set(&key, "value"));
    let mut line = vec!["hot:\x1b[2J".to_owned(); 5];
    line.extend(["large:1", "none:1", "none:2"].map(str::to_owned));
    eventually(TIMEOUT, "status and top show the traffic", || {
        for number in (100..140).cycle().take(200) {
            let line = [&line[..], &others(number)].concat();
            client.try_get_all(&line).expect("a reply").expect("no error");
        }
        let text = hearth(asked, "status").1 + &hearth(asked, "top").1;
        let firsts = [
            ("KEYS BY REQUESTS", r"hot:\x1b[2J"),
            ("KEYS BY BYTES", "large:1"),
            ("PREFIXES BY REQUESTS", "hot:"),
            ("PREFIXES BY BYTES", "large:"),
        ];
        let mut rows = firsts
            .iter()
            .map(|(title, first)| format!("{title} SHARE REQUESTS/S BYTES/S {first} "));
        let is_shown = text.contains("Hit rate 80.0 %") && rows.all(|row| text.contains(&row));
        is_shown.then_some(()).ok_or(text)
    });
    eventually(TIMEOUT, "both copies hold the value", || {
        let (_, text) = hearth(asked, "key hot:\x1b[2J");
        (text.matches(" hit ").count() == 2 && text.contains(r"value\x07"))
            .then_some(())
            .ok_or(text)
    });

    fleet.kill_server(1);
    let (code, text) = hearth(fleet.router(1).expect("it runs"), "status");
    assert!(
        code == 1 && text.contains("n1 DOWN") && text.contains("hearth replace n1="),
        "{text}"
    );
}

#[test]
fn a_deleted_prefix_does_not_return_after_an_outage_and_a_killed_router() {
    let mut fleet = fleet(2, 2, &[]);
    for prefix in ["shop:", "shop-"] {
        store(fleet.router(0).expect("it runs"), prefix);
    }
    fleet.link(1).set(Fault::Cut);
    eventually(TIMEOUT, "the delete is accepted", || {
        match hearth(fleet.router(1).expect("it runs"), "delete --prefix shop: --yes") {
            (0, _) => Ok(()),
            (_, text) => Err(text),
        }
    });
    fleet
        .running()
        .for_each(|router| assert_eq!(hits(router, "shop:"), 0));
    fleet.kill_router(1);
    fleet.link(1).set(Fault::None);
    for is_back in [false, true] {
        if is_back {
            fleet.start_router(1, &[0, 1]);
        }
        for router in fleet.running() {
            eventually(TIMEOUT, "the other keys are read again", || {
                let others = hits(router, "shop-");
                assert_eq!(hits(router, "shop:"), 0);
                (others == KEYS).then_some(()).ok_or(format!("{others} hits"))
            });
        }
    }
    eventually(TIMEOUT, "the server has deleted the keys", || {
        match hits(fleet.server(1), "shop:") {
            0 => Ok(()),
            left => Err(format!("{left} are left")),
        }
    });
}

#[test]
fn a_prefix_beyond_the_routers_own_keys_is_refused() {
    let fleet = fleet(2, 1, &["--own-keys", "shop:"]);
    let router = fleet.router(0).expect("it runs");
    let (code, text) = hearth(router, "delete --prefix cart: --yes");
    assert!(code == 2 && text.contains("--own-keys"), "{text}");
    succeeds(router, "delete --prefix shop:1 --yes");
}

#[test]
fn a_key_is_deleted_at_all_its_replicas_with_the_token_and_no_other_key_is() {
    let directory = tempfile::tempdir().expect("a folder");
    let token = directory.path().join("token").display().to_string();
    std::fs::write(&token, "0123456789abcdef0123456789abcdef").expect("a file");
    let nodes = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let servers = tests::cluster::server_list(&nodes);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--replicated", &servers, "--admin-token", &token],
    );
    let delete = |words: &str| format!("delete {words} --admin-token {token}");
    let mut client = Client::behind_router(router.addr());
    ["user:1", "user:10"].iter().for_each(|key| client.set(key, "v"));
    // This is the key "a b".
    client.exchange("ms YSBi 1 b\r\nv\r\n", "HD\r\n");
    assert_eq!(
        scrape::post(router.admin(), "/keys/delete-one", r#"{"key": "user:1"}"#).0,
        401
    );
    for words in [
        "delete user:1".to_owned(),
        delete("user:1 --prefix u"),
        delete(&format!("user:1 {}", "k".repeat(251))),
    ] {
        assert_eq!(run(&router, &words).0, 2, "{words}");
    }
    succeeds(&router, &delete("user:1 --dry-run"));
    assert!(hearth(&router, &delete("user:*")).1.contains("--prefix"));
    assert!(client.get("user:1").is_some());
    succeeds(&router, &delete(r"user:1 a\x20b x\x0d\x0adelete\x20user:10"));
    assert_eq!(client.ask("mg YSBi b"), "EN");
    assert!(client.get("user:1").is_none() && client.get("user:10").is_some());
    for node in &nodes {
        eventually(TIMEOUT, "the copy is gone", || {
            match Client::connect(node.addr()).get("user:1") {
                Some(value) if value == b"v" => Err("it has the value".to_owned()),
                _ => Ok(()),
            }
        });
    }
}

#[test]
fn the_delete_of_a_key_whose_server_is_down_succeeds_only_if_it_is_saved() {
    let directory = tempfile::tempdir().expect("a folder");
    let state = directory.path().display().to_string();
    for (more, wanted) in [(&[][..], 1), (&["--state", &state, "--coordinator", "own"], 0)] {
        let mut node = Process::start(Program::CacheNode, &["-t", "1"]);
        let server = node.addr().to_string();
        let router = Process::start(
            Program::Router,
            &[&["-t", "1", "--sharded", &server], more].concat(),
        );
        let ends_with = |words, wanted| {
            eventually(TIMEOUT, words, || {
                let (code, text) = hearth(&router, words);
                (code == wanted).then_some(()).ok_or(text)
            });
        };
        ends_with("wait", 0);
        ends_with("status", 0);
        node.kill();
        ends_with("delete user:1", wanted);
    }
}
