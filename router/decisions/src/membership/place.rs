//! Decides what a member does about its server's place in the pool.
//!
//! A member adds its server only if it has never had a place. So a server that an operator has removed or replaced stays
//! out, also if its machine was off at the time, and the cluster needs no record of that.

use std::collections::BTreeMap;

use admin_api::member::{Code, Member, Problem, Server};
use serde::{Deserialize, Serialize};

use super::survey::Peer;

/// The entry that the pool had for a member's server when the member last looked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub name: String,
    pub address: String,
    /// Whether the state directory has since started with another host name and another address at once. It may then
    /// be an image of the machine that had this place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_inherited: bool,
}

/// A server of the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub address: String,
    pub zone: Option<String>,
    pub is_down: bool,
}

/// What a member knows of itself and its cluster.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'f> {
    pub own: &'f Member,
    /// Its server, which has the name of its place if there is one.
    pub server: &'f Server,
    pub place: Option<&'f Place>,
    pub pool: &'f [Listed],
    /// The other members of the cluster that answer.
    pub others: &'f [Peer],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The pool has the server, under this name.
    Hold(String),
    /// Add the server, or give it its zone.
    Add,
    /// Give these servers, among them the own one, their members' new addresses. A single server cannot move while
    /// another one is listed at its address.
    Move(BTreeMap<String, String>),
    /// The state directory is a copy, and its original has the place. Go on as a new member.
    BecomeNew,
    /// An operator has removed or replaced the server.
    StayOut,
    /// Another member may be about to answer.
    Wait,
    Report(Problem),
}

pub fn next(facts: Facts<'_>) -> Step {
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
        (Some(place), None, _) => without_place(place),
        (None, Some(named), _) => Step::Report(name_taken(facts, named)),
        (None, None, Some(here)) => Step::Report(address_taken(own, here)),
        (None, None, None) => Step::Add,
    }
}

/// The member that runs at the address of a listed server.
fn member_at<'f>(facts: Facts<'f>, listed: &Listed) -> Option<(&'f Member, &'f Server)> {
    let mut servers =
        (facts.others.iter()).filter_map(|other| Some((&other.member, other.member.server.as_ref()?)));
    servers.find(|(_, server)| server.address == listed.address)
}

/// The pool has the name of the member's `place` at another address than the member has.
fn elsewhere(facts: Facts<'_>, place: &Place, named: &Listed, here: Option<&Listed>) -> Step {
    let own = facts.own;
    let has_moved = named.address == place.address;
    let there = member_at(facts, named);
    let may_move = match there.filter(|(_, server)| server.name == named.name) {
        // A copy of this machine has booted first under another host name, and took itself for this one.
        Some((twin, _)) if twin.id == own.id && own.name == named.name && twin.name != named.name => true,
        Some((holder, _)) if holder.id == own.id || has_moved => return Step::BecomeNew,
        _ if !has_moved => return without_place(place),
        _ => named.is_down || there.is_some(),
    };
    let moves = moves(facts);
    match here {
        _ if !may_move => Step::Wait,
        Some(here) if !moves.contains_key(&named.name) => Step::Report(address_taken(own, here)),
        _ => Step::Move(moves),
    }
}

/// An operator has taken the place from its machine, and not from a new one that was made of its image.
const fn without_place(place: &Place) -> Step {
    if place.is_inherited {
        Step::BecomeNew
    } else {
        Step::StayOut
    }
}

/// The new address of the own server, and of all others whose members have left their places. No two servers end up at
/// one address.
fn moves(facts: Facts<'_>) -> BTreeMap<String, String> {
    let moved = |listed: &Listed| {
        let servers = facts
            .others
            .iter()
            .filter_map(|peer| Some((peer, peer.member.server.as_ref()?)));
        let mut claims = servers.filter(|(_, server)| server.name == listed.name);
        let (peer, server) = claims.next()?;
        if claims.next().is_some() {
            return None;
        }
        let presence = peer.report.as_ref()?.presence.as_ref()?;
        let had_place = presence.placed_at.as_ref() == Some(&listed.address);
        let is_vacant =
            listed.is_down || facts.server.address == listed.address || member_at(facts, listed).is_some();
        let has_moved =
            had_place && is_vacant && server.address != listed.address && peer.server_error.is_none();
        has_moved.then(|| (listed.name.clone(), server.address.clone()))
    };
    let mut moves = BTreeMap::from_iter(facts.pool.iter().filter_map(moved));
    moves.insert(facts.server.name.clone(), facts.server.address.clone());
    loop {
        let is_at = |listed: &&Listed, address| moves.get(&listed.name).unwrap_or(&listed.address) == address;
        let blocked = moves
            .iter()
            .find(|(_, address)| facts.pool.iter().filter(|listed| is_at(listed, *address)).count() > 1);
        let Some(name) = blocked.map(|(name, _)| name.clone()) else {
            return moves;
        };
        moves.remove(&name);
    }
}

fn name_taken(facts: Facts<'_>, named: &Listed) -> Problem {
    let name = &named.name;
    let theirs = &named.address;
    let own = &facts.server.address;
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
    let name = &own.name;
    let other = &here.name;
    let address = &here.address;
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

    use super::*;
    use crate::role::{Presence, Report, Standing};

    /// `HOST/ID:SERVER=ADDRESS`
    fn member(text: &str) -> Member {
        let [name, id, server, address] = Vec::from_iter(text.split(['/', ':', '=']))[..] else {
            panic!("{text}");
        };
        Member {
            name: name.to_owned(),
            id: id.to_owned(),
            server: Some(Server {
                name: server.to_owned(),
                address: address.to_owned(),
                zone: name.to_owned(),
            }),
            ..Default::default()
        }
    }

    /// A member, and after `<` the address of its place, if it reports one.
    fn peer(text: &str) -> Peer {
        let (text, place) = text
            .split_once('<')
            .map_or((text, None), |(text, place)| (text, Some(place)));
        let presence = place.map(|place| Presence {
            placed_at: Some(place.to_owned()),
            ..Presence::default()
        });
        let report = Some(Report {
            presence,
            ..crate::role::tests::report("r", None, Standing::Follower)
        });
        Peer {
            member: member(text),
            report,
            server_error: None,
        }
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
        // The event, the member, the address of its place (with `*` if inherited), the pool, the other members, and the step.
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
            ("it has a new address", "c/3:c=9", "3", "a=1 c=3!", "", "Move c=9"),
            ("… and a new name", "x/3:c=9", "3", "a=1 c=3!", "", "Move c=9"),
            (
                "… and another has its old one",
                "c/3:c=9",
                "3",
                "a=1! c=3",
                "a/1:a=3<1",
                "Move a=3 c=9",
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
                "c/3:c=1<3",
                "Move a=3 c=1",
            ),
            (
                "three do",
                "a/1:a=2",
                "1",
                "a=1 b=2 c=3",
                "b/2:b=3<2 c/3:c=1<3",
                "Move a=2 b=3 c=1",
            ),
            (
                "all shift by one",
                "a/1:a=2",
                "1",
                "a=1! b=2 c=3",
                "b/2:b=3<2 c/3:c=4<3",
                "Move a=2 b=3 c=4",
            ),
            (
                "… and one is missing",
                "a/1:a=2",
                "1",
                "a=1! b=2 c=3",
                "b/2:b=3<2",
                "hearth remove b",
            ),
            (
                "all are renumbered",
                "a/1:a=7",
                "1",
                "a=1! b=2! c=3!",
                "b/2:b=8<2 c/3:c=9<3",
                "Move a=7 b=8 c=9",
            ),
            (
                "… beside a namesake",
                "a/1:a=7",
                "1",
                "a=1! b=2! c=3",
                "b/8:b=8< c/3:c=3<3",
                "Move a=7",
            ),
            (
                "it is an image of a retired one",
                "x/3:c=9",
                "3*",
                "a=1 b=2",
                "",
                "BecomeNew",
            ),
            (
                "… of a replaced one",
                "x/3:c=9",
                "3*",
                "a=1 c=4",
                "c/4:c=4",
                "BecomeNew",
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
                "Move c=3",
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
                address: place.trim_end_matches('*').to_owned(),
                is_inherited: place.ends_with('*'),
            });
            let step = next(Facts {
                own: &own,
                server,
                place: place.as_ref(),
                pool: &Vec::from_iter(pool.split(' ').map(listed)),
                others: &Vec::from_iter(others.split_whitespace().map(peer)),
            });
            let is_expected = match &step {
                Step::Report(problem) => problem.what.contains(expected) || problem.cure.contains(expected),
                Step::Hold(name) => expected == format!("Hold {name}"),
                Step::Move(moves) => {
                    moves.iter().fold("Move".to_owned(), |text, (name, to)| {
                        format!("{text} {name}={to}")
                    }) == expected
                }
                other => expected == format!("{other:?}"),
            };
            assert!(is_expected, "{event}: {step:?}");
        }
    }
}
