//! The addresses on which a member listens, and the check that they are free.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use router::embedded::member::Ports;

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// `listen` has the words of `-l`.
pub(crate) fn of(listen: &[String], router: &router::Options, admin: SocketAddr) -> Result<Ports, String> {
    let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let words = match listen {
        // `--router-args` may have set the address.
        [] if router.listen != LOOPBACK[0] => vec![router.listen.to_string()],
        [] => vec!["localhost".to_owned()],
        words => words.to_vec(),
    };
    Ok(Ports {
        clients: clients(&words, router.port, &LOOPBACK[..=usize::from(has_ipv6)])?,
        // The operator's commands look there by default.
        local_admin: (!admin.ip().is_loopback()).then_some((LOOPBACK[0], admin.port()).into()),
    })
}

/// Reads addresses and host names, each with an optional port, as memcached does.
fn clients(words: &[String], port: u16, loopback: &[IpAddr]) -> Result<Vec<SocketAddr>, String> {
    let mut all = Vec::new();
    for word in words
        .iter()
        .map(|word| word.trim())
        .filter(|word| !word.is_empty())
    {
        let with_port = word
            .rsplit_once(':')
            .filter(|(host, _)| host.ends_with(']') || !host.contains(':'));
        let (host, port) = with_port
            .and_then(|(host, port)| Some((host, port.parse().ok()?)))
            .unwrap_or((word, port));
        let ips = match host.trim_matches(['[', ']']) {
            "*" => vec![Ipv6Addr::UNSPECIFIED.into()],
            "localhost" => loopback.to_vec(),
            host => (service::ask_system(host).map(|found| found.iter().map(SocketAddr::ip).collect()))
                .map_err(|_unknown| {
                    format!("-l: {word:?} is not an address of this machine, such as 127.0.0.1 or ::")
                })?,
        };
        all.extend(ips.into_iter().map(|ip| SocketAddr::new(ip, port)));
    }
    // `::` includes IPv4.
    let covers = |wide: &SocketAddr, narrow: &SocketAddr| {
        wide.ip().is_unspecified()
            && wide.port() == narrow.port()
            && (wide.is_ipv6() || narrow.is_ipv4())
            && wide != narrow
    };
    let mut needed = Vec::new();
    for address in all
        .iter()
        .filter(|address| !all.iter().any(|wide| covers(wide, address)))
    {
        needed.extend(Some(*address).filter(|address| !needed.contains(address)));
    }
    Some(needed)
        .filter(|needed| !needed.is_empty())
        .ok_or_else(|| "-l names no address. Is its variable unset?".to_owned())
}

pub(crate) fn expect_free(
    clients: &[SocketAddr],
    admin: &[SocketAddr],
    server: &[SocketAddr],
) -> Result<(), String> {
    let for_clients = "If memcached still runs, stop it: `systemctl disable --now memcached`. \
                       The same goes for hearth-cache-node. To run both for a while, choose another port with -p";
    let for_admin =
        "Stop the other router or member on this machine, or choose another port with --advertise IP:PORT";
    let for_server =
        "Find the process with `ss -lntp` and stop it, or choose another port with --server-args '-p PORT'";
    for (addresses, fix) in [(clients, for_clients), (admin, for_admin), (server, for_server)] {
        let is_taken = |address: &&SocketAddr| {
            TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        };
        if let Some(address) = addresses.iter().find(is_taken) {
            return Err(format!("another process listens on {address}. {fix}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{LOOPBACK, clients};

    #[test]
    fn each_address_of_the_list_gets_one_socket() {
        for (list, expected) in [
            ("localhost", "127.0.0.1:7 [::1]:7"),
            ("127.0.0.1, ::1,,localhost", "127.0.0.1:7 [::1]:7"),
            ("10.0.0.1:8,[::1]:9", "10.0.0.1:8 [::1]:9"),
            ("127.0.0.1,0.0.0.0,::1", "0.0.0.0:7 [::1]:7"),
            ("0.0.0.0,::", "[::]:7"),
        ] {
            let found = clients(&Vec::from_iter(list.split(',').map(str::to_owned)), 7, &LOOPBACK).unwrap();
            assert_eq!(
                Vec::from_iter(found.iter().map(ToString::to_string)).join(" "),
                expected
            );
        }
        assert!(
            clients(&[String::new()], 7, &LOOPBACK)
                .unwrap_err()
                .contains("no address")
        );
    }
}
