//! Decides when a member with the state of 0.6.0 may serve. It cannot talk to members of that release, so each side would
//! take the other for dead, and serve stale values.

use std::collections::BTreeSet;

use admin_api::member::{Code, Member};

/// A member that has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// It has the link and this member's token.
    Upgraded(Member),
    Earlier(Member),
}

/// The machines that a member waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Upgrade {
    /// The names of those that run an earlier release.
    pub earlier: BTreeSet<String>,
    /// The addresses of the servers whose machine is off, unreachable, or has another token.
    pub silent: BTreeSet<String>,
}

impl Upgrade {
    pub fn is_complete(&self) -> bool {
        self.earlier.is_empty() && self.silent.is_empty()
    }
}

/// `servers` are the addresses in the pool when `own` last ran. They may be outdated, so it is enough that another member of
/// the cluster no longer waits.
pub fn upgrade(own: &Member, servers: &BTreeSet<String>, found: &[Found]) -> Upgrade {
    let mut awaited = Upgrade {
        earlier: BTreeSet::new(),
        silent: servers.clone(),
    };
    let own_found = Found::Upgraded(own.clone());
    for found in found.iter().chain([&own_found]) {
        let (Found::Upgraded(member) | Found::Earlier(member)) = found;
        let waits = member.id == own.id
            || member
                .problems
                .iter()
                .any(|problem| problem.code == Code::UpgradeWaits);
        match found {
            _ if member.cluster.is_some() && member.cluster != own.cluster => continue,
            Found::Upgraded(_) if !waits && member.cluster.is_some() => return Upgrade::default(),
            Found::Earlier(_) if member.server.is_some() => drop(awaited.earlier.insert(member.name.clone())),
            _ => {}
        }
        if let Some(server) = &member.server {
            awaited.silent.remove(&server.address);
        }
    }
    awaited
}

#[cfg(test)]
mod tests {
    use admin_api::member::{Problem, Server};

    use super::{Code, Found, Member, upgrade};

    fn member(number: usize, word: &str) -> Member {
        let server = Server {
            address: format!("s{number}"),
            ..Server::default()
        };
        Member {
            id: number.to_string(),
            name: format!("web{number}"),
            cluster: (word != "fresh").then(|| if word == "foreign" { "other" } else { "ours" }.to_owned()),
            server: (word != "old-router").then_some(server),
            problems: Vec::from_iter((word == "waits").then(|| Problem::new(Code::UpgradeWaits, "", ""))),
            ..Member::default()
        }
    }

    #[test]
    fn a_member_waits_for_all_machines_with_servers_unless_another_has_gone_on() {
        let servers = ["s1", "s2", "s3"].map(str::to_owned).into();
        for (others, expected) in [
            ("waits waits", ""),
            ("waits fresh", ""),
            ("waits old", "web3"),
            ("waits off", "s3"),
            ("fresh off", "s3"),
            ("foreign waits", "s2"),
            ("waits waits old", "web4"),
            ("waits waits old-router", ""),
            ("off serves", ""),
        ] {
            let found = (2..)
                .zip(others.split(' '))
                .filter_map(|(number, word)| match word {
                    "off" => None,
                    "old" | "old-router" => Some(Found::Earlier(member(number, word))),
                    _ => Some(Found::Upgraded(member(number, word))),
                });
            let awaited = upgrade(&member(1, ""), &servers, &Vec::from_iter(found));
            let machines = Vec::from_iter(awaited.earlier.into_iter().chain(awaited.silent));
            assert_eq!(machines.join(" "), expected, "{others}");
        }
    }
}
