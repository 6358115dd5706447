//! Who can do what at the ports of a member that runs with its defaults.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use tests::client::Client;
use tests::network::{Machine, Network};
use tests::process::Process;
use tests::{eventually, ports, scrape};

use super::site::{Site, TIMEOUT, TOKEN, run, start, words};
use crate::manual::root;

const ADMIN: &str = "10.0.0.1:9311";
const SERVER: &str = "10.0.0.1:11212";
const OPEN_PATHS: [&str; 3] = ["/healthz", "/metrics", "/readyz"];

/// A cluster of one member at 10.0.0.1 with the item `session`, and another machine.
struct Exposed {
    _member: Process,
    own: Machine,
    other: Machine,
    site: Site,
    _network: Network,
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn status(method: &str, path: &str, headers: &str) -> u16 {
    scrape::request(address(ADMIN), method, path, headers, "").0
}

impl Exposed {
    fn start() -> Option<Self> {
        let mut network =
            (Network::new().map_err(|reason| crate::skipped("several machines", &reason))).ok()?;
        let [own, other] = [1, 2].map(|number| network.machine(number, Duration::ZERO));
        let site = Site::new(&[]);
        let (token, state) = (site.path("token"), site.path("state"));
        let line = format!("serve --join 10.0.0.1 --admin-token {token} --state {state} --persist off -t 1");
        let exposed = Self {
            _member: own.on(|| start(&words(&line))),
            own,
            other,
            site,
            _network: network,
        };
        exposed.own.on(|| {
            exposed.hearth("init");
            Client::behind_router(address("127.0.0.1:11211")).set("session", "secret");
        });
        Some(exposed)
    }

    #[track_caller]
    fn hearth(&self, command: &str) -> String {
        let token = self.site.path("token");
        let (code, said) = run(&words(&format!(
            "{command} --router {ADMIN} --admin-token {token}"
        )));
        assert_eq!(code, 0, "{said}");
        said
    }

    fn ticket_url(&self) -> String {
        let said = self.other.on(|| self.hearth("dashboard"));
        said.split(' ').next().expect("an address").to_owned()
    }
}

/// The paths that the source of the router registers.
fn admin_paths() -> BTreeSet<String> {
    let mut grep = Command::new("grep");
    grep.args([
        "-rhzoP",
        r#"(?s)(\.route\(\s*|const PATH: &str = )"\K/[^"]*"#,
        "--include=*.rs",
    ]);
    let found = grep.arg(root().join("router")).output().expect("grep runs");
    let text = String::from_utf8_lossy(&found.stdout);
    text.split_terminator('\0').map(str::to_owned).collect()
}

#[test]
#[ignore = "needs root"]
fn no_admin_route_but_the_probes_answers_another_machine_without_proof() {
    let Some(exposed) = Exposed::start() else { return };
    let paths = admin_paths();
    assert!(paths.len() > 50 && paths.contains("/store/swap"), "{paths:?}");
    let wrong = "Authorization: Bearer 0123456789abcdef\r\nCookie: hearth_ticket=9999999999.AAAA\r\n";
    exposed.other.on(|| {
        let requests = paths
            .iter()
            .flat_map(|path| ["GET", "POST"].map(|method| (method, path.as_str())));
        let answered = requests
            .filter(|(method, path)| ["", wrong].map(|headers| status(method, path, headers)) != [401; 2]);
        assert_eq!(Vec::from_iter(answered), OPEN_PATHS.map(|path| ("GET", path)));
        assert!(scrape::get(address(ADMIN), "/").1.contains("hearth dashboard"));
    });
}

#[test]
#[ignore = "needs root"]
fn the_manuals_table_says_who_can_do_what() {
    let Some(exposed) = Exposed::start() else { return };
    let url = exposed.ticket_url();
    let ticket = format!(
        "Cookie: hearth_ticket={}\r\n",
        url.split_once('=').expect("a ticket").1
    );
    let bearer = format!("Authorization: Bearer {TOKEN}\r\n");
    let at_server = |request: &str| Client::connect(address(SERVER)).ask(request);
    // The columns of the table.
    let tried = |machine: &Machine, headers: &str| {
        machine.on(|| {
            [
                OPEN_PATHS.iter().all(|path| status("GET", path, headers) == 200),
                status("GET", "/cluster", headers) == 200,
                [
                    status("GET", "/store?prefix=/", headers),
                    status("POST", "/member/ticket", headers),
                ] == [200; 2],
                at_server("mg session") == "HD",
                at_server("touch session 900") == "TOUCHED",
            ]
        })
    };
    let by_link = exposed.other.on(|| {
        let linked = |request: &str| Client::connect(super::link::relay(address(SERVER), TOKEN)).ask(request);
        [
            OPEN_PATHS.iter().all(|path| status("GET", path, "") == 200),
            exposed.hearth("status").contains("machine"),
            exposed.hearth("key session").contains("secret"),
            linked("mg session") == "HD",
            linked("touch session 900") == "TOUCHED",
        ]
    });
    let found = [
        by_link,
        tried(&exposed.own, ""),
        tried(&exposed.other, &bearer),
        tried(&exposed.other, &ticket),
        tried(&exposed.other, ""),
    ];
    for page in ["docs/operate/security.md", "SECURITY.md"] {
        let text = fs::read_to_string(root().join(page)).expect("a page");
        let rows = text
            .lines()
            .filter(|line| line.ends_with("| yes |") || line.ends_with("| no |"));
        let rows = rows.map(|row| Vec::from_iter(row.split('|').skip(2).take(5).map(|cell| cell == " yes ")));
        assert_eq!(Vec::from_iter(rows), found, "{page}");
    }
    let refusal = exposed.other.on(|| at_server("flush_all"));
    assert!(
        refusal.starts_with("SERVER_ERROR") && refusal.contains("members"),
        "{refusal}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_browser_on_another_machine_shows_the_dashboard_only_with_a_ticket() {
    let Some(exposed) = Exposed::start() else { return };
    let render = |url: &str| exposed.other.on(|| browser::render(url, &[]));
    let Some(refused) = render(&format!("http://{ADMIN}/")) else {
        return;
    };
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    assert!(refused.html.contains("hearth dashboard"), "{}", refused.html);
    // The server's address comes from a later request of the page, which has only the cookie.
    let html = render(&exposed.ticket_url())
        .expect("it ran before")
        .without_messages();
    assert!(html.contains(&name) && html.contains(SERVER), "{html}");
}

#[test]
fn an_agent_on_the_same_machine_reads_and_changes_nothing() {
    let site = Site::warm(&[2]);
    let mut agent = Client::behind_router(site.server(2));
    let too_large = format!("set key:1 0 0 2000000\r\n{}", "x".repeat(2_000_000));
    let large = format!("set key:1 0 0 200000\r\n{}", "x".repeat(200_000));
    let changes = "delete key:1~incr key:1 1~gat -1 key:1~mg key:1 T-1~mg new N9~md key:1~flush_all~stats reset~hearth epoch a 1";
    for change in changes.split('~').chain([&*large, &*too_large]) {
        assert!(agent.ask(change).contains("ERROR"), "{change:.40}");
    }
    agent.send("delete key:1 noreply\r\n");
    assert_eq!(agent.get("key:1"), Some(b"1".into()));
    assert!(agent.stat("curr_items") > 0);
    assert!(agent.ask("lru_crawler metadump all").starts_with("key="));
    assert_eq!(Client::connect(site.server(2)).ask("watch fetchers"), "OK");

    let mut binary = Client::connect(site.server(2));
    binary.send([&[0x80, 0x08][..], &[0; 22]].concat());
    let reply = binary.try_read_exact(8).expect("a reply to the flush");
    assert_ne!(reply[6..], [0, 0]);
    site.has_keys("1");
}

#[test]
fn idle_connections_without_the_token_lock_no_member_out_of_a_server() {
    let mut site = Site::new(&[2]);
    site.options = "--server-args=-c64".to_owned();
    site.found();
    let connect = |_| TcpStream::connect(site.server(2)).expect("connected");
    let _silent = Vec::from_iter((0..100).map(connect));
    let mut readers = Vec::from_iter((0..100).map(|_| {
        let mut reader = Client::connect(site.server(2));
        (reader.ask("version").starts_with("VERSION"), reader)
    }));
    readers.retain(|(is_served, _)| *is_served);
    assert_eq!(readers.len(), 32);
    assert!(
        Client::connect(site.linked(2))
            .ask("version")
            .starts_with("VERSION")
    );
}

#[test]
fn many_members_at_once_get_their_own_replies_of_any_size() {
    let site = Site::warm(&[2]);
    std::thread::scope(|threads| {
        for number in 0..8_usize {
            let mut client = Client::connect(site.linked(2));
            threads.spawn(move || {
                let sizes = [0, 1, 1900, 2100, 4050, 4100, 16_400, 70_000, 900_000];
                for (round, size) in sizes.iter().cycle().skip(number).take(45).enumerate() {
                    let value = Vec::from_iter((0..*size).map(|at| b"abcdefg"[(at + round + number) % 7]));
                    client.set(&format!("own:{number}"), &value);
                    assert!(
                        client.get(&format!("own:{number}")) == Some(value),
                        "{size} bytes"
                    );
                }
            });
        }
    });
}

#[test]
fn only_the_owner_of_a_lone_member_can_change_it() {
    let site = Site::new(&[]);
    let (admin, state) = (site.admin(1), site.path("state"));
    let (port, server) = (ports::unused(), site.server(1).port());
    let line =
        format!("serve --advertise {admin} --state {state} --persist off -p {port} --server-args=-p{server}");
    let member = start(&words(&line));
    let mut client = Client::behind_router(member.addr());
    client.set("session", "1");
    assert_eq!(scrape::post(address(&admin), "/drain", "{}").0, 401);
    let (code, said) = run(&words(&format!("delete session --router {admin}")));
    assert_eq!(code, 0, "{said}");
    eventually(TIMEOUT, "the key is deleted", || {
        client.get("session").map_or(Ok(()), |_| Err(said.clone()))
    });
}
