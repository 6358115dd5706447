//! Members with the state of 0.6.0 wait for each other.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use std::thread;

use serde_json::{Value, json};
use tests::scrape;

use super::site::{Site, run, start};
use crate::manual::root;

/// Three stopped members with all keys, whose `member.json` is that of 0.6.0.
fn stopped_site() -> Site {
    let mut site = Site::warm(&[2, 3, 4]);
    site.stop(&[2, 3, 4]);
    for number in [2, 3, 4] {
        let mut member = saved(&site, number);
        member["format"] = 1.into();
        member.as_object_mut().expect("an object").remove("keys");
        fs::write(file(&site, number), format!("{member:#}")).expect("written");
    }
    site
}

fn file(site: &Site, number: u8) -> String {
    site.path(&format!("state{number}/member.json"))
}

fn saved(site: &Site, number: u8) -> Value {
    serde_json::from_slice(&fs::read(file(site, number)).expect("saved")).expect("JSON")
}

/// Answers as the admin port of 0.6.0 does, until it gets the byte `q`.
fn answer_as_earlier_release(listener: &TcpListener, member: &Value) {
    for mut connection in listener.incoming().map_while(Result::ok) {
        let mut request = [0; 4096];
        let _ = connection.read(&mut request);
        let _ = match request[0] {
            b'q' => return,
            b'G' => write!(connection, "HTTP/1.1 200 OK\r\n\r\n{member}"),
            _ => write!(connection, "HTTP/1.1 400 Bad Request\r\n\r\n"),
        };
    }
}

#[test]
fn an_upgraded_member_serves_and_changes_nothing_until_all_are_upgraded() {
    let mut site = stopped_site();
    let before = saved(&site, 2);
    let listener = TcpListener::bind(site.admin(4)).expect("a free address");
    let member = json!({"id": "4", "name": "web4", "cluster": before["cluster"], "server": {"address": site.server(4)}});
    let earlier = thread::spawn(move || answer_as_earlier_release(&listener, &member));
    let line = site.line(2, "");
    let first = thread::spawn(move || start(&line));
    site.status_says(2, 1, &["web4, which runs 0.6.0", &site.server(3).to_string()]);
    assert_eq!(
        scrape::get(site.admin(2).parse().expect("an address"), "/readyz").0,
        503
    );
    let (code, said) = run(&site.command(2, "promote --yes"));
    assert!(code == 2 && said.contains("web4"), "{said}");
    assert!(TcpStream::connect(site.server(2)).is_err());
    assert_eq!(saved(&site, 2), before);

    (TcpStream::connect(site.admin(4)).and_then(|mut last| last.write_all(b"q"))).expect("sent");
    earlier.join().expect("no panic");
    site.boot(&[(3, ""), (4, "")]);
    site.running.insert(2, first.join().expect("it starts"));
    site.has_servers("web2=2 web3=3 web4=4");
    site.has_keys("1");
    assert_eq!(saved(&site, 2)["format"], 2);
}

#[test]
#[ignore = "slow"]
fn promote_lets_upgraded_members_go_on_without_a_dead_machine() {
    let mut site = stopped_site();
    let starts = [2, 3]
        .map(|number| site.line(number, ""))
        .map(|line| thread::spawn(move || start(&line)));
    let only_dead = format!("waits for the machine of {}, which is off", site.server(4));
    site.status_says(3, 1, &[&only_dead]);
    site.hearth(3, "promote --yes");
    site.running.extend(
        [2, 3]
            .into_iter()
            .zip(starts.map(|start| start.join().expect("it starts"))),
    );
    site.status_says(2, 1, &["web4 is down"]);
    site.boot(&[(4, "")]);
    site.has_servers("web2=2 web3=3 web4=4");
    site.has_keys("1");
}

#[test]
fn the_package_replaces_a_clustered_member_of_an_earlier_release_only_after_a_confirmation() {
    let root_of_machine = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| root_of_machine.path().join(name);
    for directory in ["var/lib/hearth", "etc/hearth"] {
        fs::create_dir_all(path(directory)).expect("created");
    }
    let install = |sample: &str| -> Output {
        let sample = root().join("tests/stored").join(sample).join("member.json");
        fs::copy(sample, path("var/lib/hearth/member.json")).expect("copied");
        let mut script = Command::new("/bin/sh");
        script
            .arg(root().join("ops/package/preinstall"))
            .env("PATH", "/usr/bin:/bin")
            .env("DPKG_ROOT", root_of_machine.path());
        script.output().expect("it runs")
    };
    assert!(install("member-2").status.success());
    let refused = install("member-5b81bfc");
    let steps = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && steps.contains("touch /etc/hearth/upgrade-together"),
        "{steps}"
    );
    fs::write(path("etc/hearth/upgrade-together"), "").expect("written");
    assert!(install("member-5b81bfc").status.success());
}
