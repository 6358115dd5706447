//! The token: `hearth token`, its rotation, and members that have another one.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tests::client::Client;
use tests::eventually;
use tests::process::Program;

use super::site::{KEYS, Site, TIMEOUT, TOKEN, hits, run, words};

const NEW_TOKEN: &str = "fedcba9876543210fedcba9876543210";

/// Runs `hearth token --set`, and returns its exit code.
fn set(file: &str, token: &str) -> Option<i32> {
    let mut command = Command::new(Program::Hearth.locate().expect("built"));
    command.args(["token", "--set", "--admin-token", file]);
    let mut process = command
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    (process.stdin.take().expect("a pipe").write_all(token.as_bytes())).expect("sent");
    process.wait().expect("it ends").code()
}

fn own_file(site: &Site, number: u8) -> String {
    site.path(&format!("token{number}"))
}

fn boot(site: &mut Site, numbers: &[u8]) {
    let options = Vec::from_iter(
        numbers
            .iter()
            .map(|number| format!("--admin-token {}", own_file(site, *number))),
    );
    site.boot(&Vec::from_iter(
        numbers.iter().copied().zip(options.iter().map(String::as_str)),
    ));
}

/// Three members with all keys, each with a token file of its own.
fn three_members() -> Site {
    let mut site = Site::new(&[2, 3, 4]);
    for number in [2, 3, 4] {
        fs::write(own_file(&site, number), TOKEN).expect("written");
    }
    boot(&mut site, &[2, 3, 4]);
    site.hearth(2, "init");
    site.store(2, "1");
    site
}

fn accepts(site: &Site, number: u8, token: &str) -> bool {
    let mut client = Client::connect(super::link::relay(site.server(number), token));
    client.try_send(b"version\r\n").is_ok() && client.try_read_line().is_ok()
}

#[test]
fn the_command_creates_a_private_token_once_and_saves_only_a_valid_one() {
    let site = Site::new(&[]);
    let file = site.path("etc/token");
    fs::create_dir(site.path("etc")).expect("created");
    let print = || run(&words(&format!("token --admin-token {file}")));
    let (code, first) = print();
    assert_eq!((code, first.len(), print().1), (0, 64, first.clone()));
    assert_eq!(fs::metadata(&file).expect("created").mode() & 0o077, 0);
    for wrong in [
        "",
        "0123456789abcdef",
        "bash: hearth: command not found, or something else",
    ] {
        assert_eq!((set(&file, wrong), print().1), (Some(2), first.clone()));
    }
    assert_eq!(set(&file, &format!("{TOKEN}\r\n")), Some(0));
    assert_eq!(print().1, TOKEN);
    assert_eq!(
        run(&words(&format!("token --new --admin-token {file}"))),
        (0, String::new())
    );
    assert!(![TOKEN, &first].contains(&&*print().1));

    fs::write(site.path("token"), &TOKEN[..31]).expect("written");
    let (code, said) = run(&site.line(2, "--join 127.0.0.2:1"));
    assert!(
        code == 2 && said.contains("32 to") && said.contains("hearth token"),
        "{said}"
    );
}

#[test]
fn a_rotation_fails_no_request_outlasts_a_restart_and_ends_the_former_token() {
    let mut site = three_members();
    set(&own_file(&site, 2), NEW_TOKEN);
    site.status_says(3, 1, &["web2 has a new admin token", "web3 and web4"]);
    site.hearth(3, "wait --safe");
    site.stop(&[3]);
    set(&own_file(&site, 3), NEW_TOKEN);
    boot(&mut site, &[3]);
    site.status_says(
        3,
        1,
        &["web3 has a new admin token, and accepts the former one until the new one has reached web4."],
    );
    site.has_keys("1");

    let is_over = AtomicBool::new(false);
    std::thread::scope(|threads| {
        for mut client in [2, 3, 4].map(|at| site.client(at)) {
            let is_over = &is_over;
            threads.spawn(move || {
                let began = tests::clock::now();
                let key = format!("own:{}", client.stream().peer_addr().expect("connected").ip());
                while !is_over.load(Relaxed) && began.elapsed() < TIMEOUT {
                    assert_eq!(client.try_set(&key, 0, b"1").expect("a reply"), "STORED");
                    assert_eq!(hits(&mut client, "1"), KEYS);
                }
            });
        }
        assert!([2, 3, 4].iter().all(|at| accepts(&site, *at, TOKEN)));
        set(&own_file(&site, 4), NEW_TOKEN);
        eventually(TIMEOUT, "the former token is refused", || {
            let accepting = [2, 3, 4].into_iter().find(|at| accepts(&site, *at, TOKEN));
            accepting.map_or(Ok(()), |at| Err(format!("web{at} accepts it")))
        });
        site.has_servers("web2=2 web3=3 web4=4");
        is_over.store(true, Relaxed);
    });
    assert!([2, 3, 4].iter().all(|at| accepts(&site, *at, NEW_TOKEN)));
}

#[test]
fn a_member_whose_token_the_others_refuse_returns_no_stale_value() {
    let mut site = three_members();
    site.stop(&[4]);
    site.store(2, "2");
    // It has lost its former key too.
    let saved = site.path("state4/member.json");
    let mut member: serde_json::Value =
        serde_json::from_slice(&fs::read(&saved).expect("saved")).expect("JSON");
    member["keys"] = serde_json::json!([]);
    fs::write(&saved, member.to_string()).expect("written");
    set(&own_file(&site, 4), NEW_TOKEN);
    boot(&mut site, &[4]);
    let mut client = site.client(4);
    assert_eq!(client.get("key:0"), None);
    site.status_says(4, 1, &["another admin token", "Fewer than half"]);
    assert_eq!(hits(&mut client, "2"), 0);

    set(&own_file(&site, 4), TOKEN);
    site.has_servers("web2=2 web3=3 web4=4");
    site.has_keys("2");
}
