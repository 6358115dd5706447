//! Members find each other by id, whatever happens to addresses and names.

use std::fs;
use std::io::Read as _;
use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::time::Duration;

use tests::client::Client;
use tests::network::Network;
use tests::prometheus::ops;
use tests::{eventually, ports};

use super::site::{KEYS, Site, TIMEOUT, has_server_at, hits, run, start, stop, store, words};
use crate::records::copy_directory;

#[test]
fn all_addresses_may_shift_at_once_and_an_image_of_a_retired_member_joins() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.stop(&[2, 3, 4]);
    site.boot(&[
        (3, &site.disk_of(2)),
        (4, &site.disk_of(3)),
        (5, &site.disk_of(4)),
    ]);
    site.has_servers("web2=3 web3=4 web4=5");
    site.store(3, "2");
    site.has_keys("2");

    site.hearth(3, "remove web4 --yes");
    site.stop(&[5]);
    copy_directory(site.path("state4").as_ref(), site.path("state6").as_ref());
    site.boot(&[(6, "")]);
    site.has_servers("web2=3 web3=4 web6=6");
    site.has_keys("2");
}

#[test]
fn a_stranger_at_the_address_of_a_dead_coordinator_gets_no_token() {
    let mut site = Site::warm(&[2, 3]);
    site.crash(2);
    site.status_says(3, 1, &["web2 is down"]);
    let stranger = TcpListener::bind(site.admin(2)).expect("a free address");
    let status = site.command(3, "status");
    let status = std::thread::spawn(move || run(&status));
    let mut requests = 0;
    while requests < 10 || !status.is_finished() {
        let (mut connection, _) = stranger.accept().expect("a member asks");
        let mut request = [0; 8192];
        let length = connection.read(&mut request).unwrap_or(0);
        let request = String::from_utf8_lossy(&request[..length]);
        assert!(!request.contains("0123456789abcdef"), "{request}");
        requests += usize::from(length > 0);
    }
}

#[test]
fn clients_connect_on_both_loopback_addresses_and_on_each_of_a_list() {
    let site = Site::new(&[]);
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let loopback = if has_ipv6 { "127.0.0.1 [::1]" } else { "127.0.0.1" };
    for (option, addresses) in [("", loopback), ("-l 127.0.0.8,127.0.0.9", "127.0.0.8 127.0.0.9")] {
        let admin = site.admin(1);
        let state = site.path("state");
        let port = ports::unused();
        let server = site.server(1).port();
        let member = start(&words(&format!(
            "serve --advertise {admin} --state {state} --persist off -p {port} --server-args=-p{server} {option}"
        )));
        for address in addresses.split(' ') {
            let mut client = Client::behind_router(format!("{address}:{port}").parse().expect("an address"));
            client.set("key", address);
            assert_eq!(client.get("key"), Some(address.into()));
        }
        stop(member);
    }
}

#[test]
fn the_compose_file_gives_a_member_valid_options_and_a_volume_for_its_items() {
    let text = fs::read_to_string(ops().join("docker/members.yml")).expect("a compose file");
    let value = |name| {
        text.lines()
            .find_map(|line| line.trim().strip_prefix(name))
            .expect(name)
    };
    let command: Vec<String> = serde_json::from_str(value("command: ")).expect("a list");
    let after = |option| &command[1 + command.iter().position(|word| word == option).expect(option)];
    assert!(
        after("--persist").starts_with(after("--state")),
        "only the volume outlasts a container"
    );
    assert!(
        after("--join")
            .split(',')
            .all(|name| text.contains(&format!("    hostname: {name}\n")))
    );
    // Later options win, except that each --join and -l adds to the list.
    let own = command[1..]
        .chunks(2)
        .filter(|pair| !["--join", "-l"].contains(&&*pair[0]))
        .flatten()
        .cloned();
    let site = Site::new(&[2]);
    let line = Vec::from_iter(
        ["serve".to_owned()]
            .into_iter()
            .chain(own)
            .chain(site.line(2, "").into_iter().skip(1)),
    );
    let _member = start(&line);
    site.hearth(2, "init");
}

#[test]
#[ignore = "needs root"]
fn a_member_that_boots_before_its_vpn_opens_no_server_at_its_public_address() {
    let mut network = match Network::new() {
        Ok(network) => network,
        Err(reason) => return crate::skipped("several machines", &reason),
    };
    let machines = [1, 2].map(|number| network.machine(number, Duration::ZERO));
    let site = Site::new(&[]);
    let token = format!("--admin-token {}", site.path("token"));
    let boot = |place: usize| {
        let state = site.path(&format!("state{place}"));
        let line =
            format!("serve --join 10.0.0.1,10.0.0.2 {token} --name web{place} --state {state} --persist off");
        machines[place].on(|| start(&words(&line)))
    };
    let status_says = |expected: &str| {
        eventually(TIMEOUT, expected, || {
            let (_, said) = machines[1].on(|| run(&words("status")));
            said.contains(expected).then_some(()).ok_or(said)
        });
    };
    let (_first, second) = (boot(0), boot(1));
    let (code, said) = machines[0].on(|| run(&words(&format!("init {token}"))));
    assert_eq!(code, 0, "{said}");
    let client = || machines[1].on(|| Client::behind_router(([127, 0, 0, 1], 11211).into()));
    store(&mut client(), "1");
    stop(second);

    machines[1].run(
        "ip address del 10.0.0.2/24 dev eth0; ip link add wan type veth peer name provider; ip link set wan up; \
         ip link set provider up; ip address add 203.0.113.2/24 dev wan; ip route add default via 203.0.113.254",
    );
    let _second = boot(1);
    status_says("keeps its server closed");
    assert!(
        machines[1]
            .on(|| TcpStream::connect("203.0.113.2:11212"))
            .is_err()
    );
    machines[1].run("ip address add 10.0.0.2/24 dev eth0");
    eventually(TIMEOUT, "the server has its former address", || {
        let (_, said) = machines[1].on(|| run(&words("status --json")));
        has_server_at(&said, "web1", "10.0.0.2:11212")
            .then_some(())
            .ok_or(said)
    });
    status_says("All is well.");
    assert_eq!(hits(&mut client(), "1"), KEYS);
}
