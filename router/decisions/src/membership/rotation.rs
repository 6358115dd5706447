//! Decides when a member with a new token may forget the former one.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use crate::role::Presence;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rotation {
    /// All members have the new key. These are their addresses.
    Complete(BTreeSet<IpAddr>),
    /// These machines have not announced it. Each has its name if it has answered, and otherwise its IP address.
    Awaits(BTreeSet<String>),
}

/// `needed` has the addresses of the pool's servers, and the admin addresses of the routers that run. `members` are those
/// that have answered, and this one.
pub fn rotation(key: &str, needed: &BTreeSet<String>, members: &[Presence]) -> Rotation {
    let mut done = BTreeSet::new();
    let mut awaited = BTreeSet::new();
    for address in needed {
        let found = members.iter().find(|Presence { member, .. }| {
            member.admin == *address || member.server.iter().any(|server| server.address == *address)
        });
        let ip = address.parse().ok().map(|address: SocketAddr| address.ip());
        match found {
            Some(found) if found.key.as_deref() == Some(key) => done.extend(ip),
            Some(found) => drop(awaited.insert(found.member.name.clone())),
            None => drop(awaited.insert(ip.map_or_else(|| address.clone(), |ip| ip.to_string()))),
        }
    }
    match awaited.is_empty() {
        true => Rotation::Complete(done),
        false => Rotation::Awaits(awaited),
    }
}

#[cfg(test)]
mod tests {
    use admin_api::member::{Member, Server};

    use super::{Presence, Rotation, rotation};

    fn member(number: u8, key: &str) -> Presence {
        let server = Server {
            address: format!("10.0.0.{number}:11212"),
            ..Server::default()
        };
        Presence {
            member: Member {
                name: format!("web{number}"),
                admin: format!("10.0.0.{number}:9311"),
                server: Some(server),
                ..Member::default()
            },
            key: Some(key.to_owned()),
            ..Presence::default()
        }
    }

    #[test]
    fn a_rotation_waits_for_each_server_and_running_router_and_for_no_retired_machine() {
        let needed = [
            "10.0.0.1:11212",
            "10.0.0.2:11212",
            "10.0.0.2:9311",
            "10.0.0.3:9311",
        ];
        let needed = needed.map(str::to_owned).into();
        assert_eq!(
            rotation("new", &needed, &[member(1, "new"), member(3, "old")]),
            Rotation::Awaits(["10.0.0.2", "web3"].map(str::to_owned).into())
        );
        let all = [
            member(1, "new"),
            member(2, "new"),
            member(3, "new"),
            member(4, "old"),
        ];
        let staying = [1, 2, 3].map(|number| [10, 0, 0, number].into());
        assert_eq!(rotation("new", &needed, &all), Rotation::Complete(staying.into()));
    }
}
