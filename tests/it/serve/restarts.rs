//! What a restart of a member does to its clients, and to the cluster if its options have changed.

use std::fs;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use tests::process::{Process, Program};

use super::site::{KEYS, Site, TIMEOUT, hits, run, stop, store};

#[test]
fn the_service_manager_gets_the_client_sockets_and_clients_can_connect_while_the_member_is_stopped() {
    let site = Site::new(&[2]);
    let manager = UnixDatagram::bind(site.path("notify")).expect("a socket");
    manager.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let line = site.line(2, "");
    let line = Vec::from_iter(line.iter().map(String::as_str));
    let member = Process::start_with_env(Program::Hearth, &line, &[("NOTIFY_SOCKET", &site.path("notify"))]);
    let address = member.addr();
    stop(member);
    // A descriptor stays open as long as its message is unread.
    TcpStream::connect(address).expect("the socket is still open");
    let mut message = [0; 128];
    while !message.starts_with(b"READY=1") {
        manager
            .recv(&mut message)
            .expect("it reports that it listens, also before `hearth init`");
    }
}

#[test]
fn authentication_is_switched_on_for_all_members_at_once_and_costs_no_item() {
    let mut site = Site::warm(&[2, 3]);
    fs::write(site.path("users"), "shop:secret\n").expect("written");
    site.options = format!("-Y {}", site.path("users"));
    site.stop(&[3]);
    let (code, said) = run(&site.line(3, ""));
    assert!(code == 2 && said.contains("stop all members"), "{said}");

    site.stop(&[2]);
    site.boot(&[(2, ""), (3, "")]);
    site.has_servers("web2=2 web3=3");
    let mut client = site.client(3);
    client.set("login", "shop secret");
    assert_eq!(hits(&mut client, "1"), KEYS);
}

#[test]
fn a_password_is_rotated_one_machine_at_a_time() {
    let mut site = Site::new(&[2, 3, 4]);
    fs::write(site.path("users"), "old:secret\nnew:better\n").expect("written");
    site.options = format!("-Y {}", site.path("users"));
    site.found();
    let client = |site: &Site, at| {
        let mut client = site.client(at);
        client.set("login", "new better");
        client
    };
    store(&mut client(&site, 2), "1");
    fs::write(site.path("fewer"), "new:better\n").expect("written");
    site.options = format!("-Y {}", site.path("fewer"));
    for machine in [4, 3, 2] {
        site.stop(&[machine]);
        site.boot(&[(machine, "")]);
        site.has_servers("web2=2 web3=3 web4=4");
        assert_eq!(hits(&mut client(&site, 2), "1"), KEYS);
    }
}
