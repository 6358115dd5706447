//! Decides what a member does about its server's place in the pool.
//!
//! A member adds its server only if it has never had a place. So a server that an operator has removed or replaced stays
//! out, also if its machine was off at the time, and the cluster needs no record of that.

use admin_api::member::{Code, Member, Problem, Server};
use serde::{Deserialize, Serialize};

/// The entry that the pool had for a member's server when the member last looked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub name: String,
    pub address: String,
}

/// A server of the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listed {
    pub name: String,
    pub address: String,
    pub zone: Option<String>,
    pub is_down: bool,
}

/// What a member knows of itself and its cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts<'f> {
    pub own: &'f Member,
    /// Its server, which has the name of its place if there is one.
    pub server: &'f Server,
    pub place: Option<&'f Place>,
    pub pool: &'f [Listed],
    /// The other members that answer.
    pub others: &'f [Member],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// The pool has the server, under this name.
    Hold(String),
    /// Add the server, or give it its zone.
    Add,
    /// Give the place this machine's address.
    Move,
    /// Members have exchanged their addresses. These are the new ones, in the order of the pool.
    Exchange(Vec<String>),
    /// The state directory is a copy, and its original has the place. Go on as a new member.
    BecomeNew,
    /// An operator has removed or replaced the server.
    StayOut,
    /// Another member may be about to answer.
    Wait,
    Report(Problem),
}

pub(crate) fn next(facts: Facts<'_>) -> Step {
    let Facts {
        own, server, pool, ..
    } = facts;
    let named = pool.iter().find(|listed| listed.name == server.name);
    let here = pool.iter().find(|listed| listed.address == server.address);
    match (facts.place, named, here) {
        (_, Some(named), _) if named.address == server.address => {
            match named.zone.as_ref() == Some(&server.zone) {
                true => Step::Hold(named.name.clone()),
                false => Step::Add,
            }
        }
        // An operator has added a renamed machine again.
        (Some(_), _, Some(here)) if here.name == own.name => Step::Hold(here.name.clone()),
        (Some(place), Some(named), _) => elsewhere(facts, place, named, here),
        (Some(_), None, _) => Step::StayOut,
        (None, Some(named), _) => Step::Report(name_taken(facts, named)),
        (None, None, Some(here)) => Step::Report(address_taken(own, here)),
        (None, None, None) => Step::Add,
    }
}

/// The member that runs at the address of a listed server.
fn member_at<'f>(facts: Facts<'f>, listed: &Listed) -> Option<(&'f Member, &'f Server)> {
    let mut servers = (facts.others.iter()).filter_map(|other| Some((other, other.server.as_ref()?)));
    servers.find(|(_, server)| server.address == listed.address)
}

/// The pool has the name of the member's `place` at another address than the member has.
fn elsewhere(facts: Facts<'_>, place: &Place, named: &Listed, here: Option<&Listed>) -> Step {
    let (own, has_moved) = (facts.own, named.address == place.address);
    let there = member_at(facts, named);
    let may_move = match there.filter(|(_, server)| server.name == named.name) {
        // A copy of this machine has booted first under another host name, and took itself for this one.
        Some((twin, _)) if twin.id == own.id && own.name == named.name && twin.name != named.name => true,
        Some((holder, _)) if holder.id == own.id || has_moved => return Step::BecomeNew,
        _ if !has_moved => return Step::StayOut,
        _ => named.is_down || there.is_some(),
    };
    match here {
        _ if !may_move => Step::Wait,
        None => Step::Move,
        Some(here) => exchanged(facts).map_or_else(|| Step::Report(address_taken(own, here)), Step::Exchange),
    }
}

/// The address of each listed server's member, if these are the pool's addresses in another order. No single server can
/// move then, because its new address is in use.
fn exchanged(facts: Facts<'_>) -> Option<Vec<String>> {
    let others = facts.others.iter().filter_map(|other| other.server.as_ref());
    let running = Vec::from_iter(others.chain([facts.server]));
    let address_of = |listed: &Listed| {
        let mut claims = running.iter().filter(|server| server.name == listed.name);
        let only = claims.next().filter(|_| claims.next().is_none());
        let is_listed = |server: &&&Server| facts.pool.iter().any(|it| it.address == server.address);
        only.filter(is_listed)
            .map_or(&listed.address, |server| &server.address)
            .clone()
    };
    let addresses = Vec::from_iter(facts.pool.iter().map(address_of));
    let is_kept = |listed: &Listed| addresses.contains(&listed.address);
    facts.pool.iter().all(is_kept).then_some(addresses)
}

fn name_taken(facts: Facts<'_>, named: &Listed) -> Problem {
    let (name, theirs, own) = (&named.name, &named.address, &facts.server.address);
    match member_at(facts, named).filter(|(_, server)| server.name == *name) {
        Some(_) => Problem::new(
            Code::NameTaken,
            format!("two machines have the name {name}: the member at {theirs}, and a new one at {own}"),
            "Restart the new one with another host name, or with --name.",
        ),
        None => Problem::new(
            Code::NameTaken,
            format!("the new machine at {own} is called {name}, like the server at {theirs}"),
            format!(
                "If it takes the place of that one, run `hearth replace {name}`. Otherwise restart it with another host name, or with --name."
            ),
        ),
    }
}

fn address_taken(own: &Member, here: &Listed) -> Problem {
    let (name, other, address) = (&own.name, &here.name, &here.address);
    Problem::new(
        Code::AddressTaken,
        format!("the machine {name} has the address of the server {other}, {address}"),
        format!(
            "If {other} returns at another address, this ends by itself. If it is gone for good, run `hearth remove {other}`."
        ),
    )
}

#[cfg(test)]
mod tests {
    use admin_api::build;

    use super::*;

    /// `HOST/ID:SERVER=ADDRESS`
    fn member(text: &str) -> Member {
        let [name, id, server, address] = Vec::from_iter(text.split(['/', ':', '=']))[..] else {
            panic!("{text}");
        };
        build!(Member {
            name: name.to_owned(),
            id: id.to_owned(),
            server: Some(build!(Server {
                name: server.to_owned(),
                address: address.to_owned(),
                zone: name.to_owned(),
            })),
        })
    }

    /// `NAME=ADDRESS`, with `!` behind a server that is down. Its zone is its name.
    fn listed(text: &str) -> Listed {
        let (name, address) = text.split_once('=').unwrap();
        Listed {
            name: name.to_owned(),
            address: address.trim_end_matches('!').to_owned(),
            zone: Some(name.to_owned()),
            is_down: text.ends_with('!'),
        }
    }

    #[test]
    fn membership_follows_the_machines() {
        // The event, the member, the address of its place, the pool, the other members, and the step.
        for (event, own, place, pool, others, expected) in [
            ("it is new", "c/3:c=3", "", "a=1 b=2", "a/1:a=1", "Add"),
            ("it has joined", "c/3:c=3", "", "a=1 c=3", "", "Hold c"),
            ("it reboots", "c/3:c=3", "3", "a=1 c=3!", "", "Hold c"),
            ("it is reinstalled", "c/9:c=3", "", "a=1 c=3", "", "Hold c"),
            (
                "… at another address",
                "c/9:c=9",
                "",
                "a=1 c=3!",
                "",
                "hearth replace c",
            ),
            (
                "… under another name",
                "x/9:x=3",
                "",
                "a=1 c=3",
                "",
                "hearth remove c",
            ),
            (
                "it has another's name",
                "c/9:c=9",
                "",
                "a=1 c=3",
                "c/3:c=3",
                "two machines",
            ),
            ("it is renamed", "x/3:c=3", "3", "a=1 c=3", "", "Add"),
            ("it has a new address", "c/3:c=9", "3", "a=1 c=3!", "", "Move"),
            ("… and a new name", "x/3:c=9", "3", "a=1 c=3!", "", "Move"),
            (
                "… and another has its old one",
                "c/3:c=9",
                "3",
                "a=1! c=3",
                "a/1:a=3",
                "Move",
            ),
            (
                "… which is another's",
                "a/1:a=3",
                "1",
                "a=1! c=3",
                "",
                "hearth remove c",
            ),
            (
                "… who is about to move",
                "a/1:a=3",
                "1",
                "a=1! c=3",
                "c/3:c=9",
                "ends by itself",
            ),
            (
                "two exchange addresses",
                "a/1:a=3",
                "1",
                "a=1 b=2 c=3",
                "c/3:c=1",
                "Exchange 3 2 1",
            ),
            (
                "three do",
                "a/1:a=2",
                "1",
                "a=1 b=2 c=3",
                "b/2:b=3 c/3:c=1",
                "Exchange 2 3 1",
            ),
            ("it is removed", "c/3:c=3", "3", "a=1 b=2", "", "StayOut"),
            (
                "… and gets a new address",
                "c/3:c=9",
                "3",
                "a=1 b=2",
                "",
                "StayOut",
            ),
            ("… and is added again", "c/3:c=9", "3", "a=1 c=9", "", "Hold c"),
            ("… under its new name", "x/3:c=3", "3", "a=1 x=3", "", "Hold x"),
            ("it is replaced", "c/3:c=3", "3", "a=1 c=9", "c/9:c=9", "StayOut"),
            ("… by one that is down", "c/3:c=3", "3", "a=1 c=9!", "", "StayOut"),
            ("it is a clone", "x/3:c=9", "3", "a=1 c=3", "c/3:c=3", "BecomeNew"),
            (
                "… with the same name",
                "c/3:c=9",
                "3",
                "a=1 c=3",
                "c/3:c=3",
                "BecomeNew",
            ),
            (
                "… of a reinstalled one",
                "x/3:c=9",
                "3",
                "a=1 c=3",
                "c/8:c=3",
                "BecomeNew",
            ),
            (
                "… of one that it cannot ask",
                "x/3:c=9",
                "3",
                "a=1 c=3",
                "",
                "Wait",
            ),
            (
                "its clone has booted first",
                "c/3:c=3",
                "3",
                "a=1 c=9",
                "x/3:c=9",
                "Move",
            ),
            (
                "it is that clone",
                "x/3:c=9",
                "9",
                "a=1 c=3",
                "c/3:c=3",
                "BecomeNew",
            ),
        ] {
            let own = member(own);
            let server = own.server.as_ref().unwrap();
            let place = (!place.is_empty()).then(|| Place {
                name: server.name.clone(),
                address: place.to_owned(),
            });
            let step = next(Facts {
                own: &own,
                server,
                place: place.as_ref(),
                pool: &Vec::from_iter(pool.split(' ').map(listed)),
                others: &Vec::from_iter(others.split_whitespace().map(member)),
            });
            let is_expected = match &step {
                Step::Report(problem) => problem.what.contains(expected) || problem.cure.contains(expected),
                Step::Hold(name) => expected == format!("Hold {name}"),
                Step::Exchange(addresses) => expected == format!("Exchange {}", addresses.join(" ")),
                other => expected == format!("{other:?}"),
            };
            assert!(is_expected, "{event}: {step:?}");
        }
    }
}
