//! Decides whether a member takes over because the voters cannot elect a coordinator, as when most of them were
//! reinstalled or restored from backups.
//!
//! This automates `hearth promote`. It needs answers from a majority of the voters' machines, so no leader runs elsewhere.

use std::time::Duration;

use placement::transition::ResizeRecord;

use crate::role::{Presence, Report};

/// Voters that have their logs and reach each other have held several elections within this time.
pub(crate) const TAKEOVER_AFTER: Duration = Duration::from_secs(10);

/// What a member without its coordinator concludes from the answers of the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Outlook {
    /// It reaches more than half of the members with servers.
    pub has_majority: bool,
    pub takes_over: bool,
}

/// `others` has the signed answers of all members that this one reaches.
pub fn outlook(me: &Report, others: &[&Report], ring: &ResizeRecord) -> Outlook {
    let (Some(claim), Some(own)) = (&me.claim, &me.presence) else {
        return Outlook::default();
    };
    let kin = || {
        (others.iter().copied()).filter(|other| {
            other
                .claim
                .as_ref()
                .is_some_and(|theirs| theirs.is_of_cluster(claim))
        })
    };
    let presences = || kin().filter_map(|report| report.presence.as_ref());
    let are_most = |counts: &dyn Fn(&Presence) -> bool| {
        let runs = |address: &String| {
            presences().chain([own]).any(|presence| {
                counts(presence)
                    && presence
                        .member
                        .server
                        .iter()
                        .any(|server| server.address == *address)
            })
        };
        let lists = [&ring.old, &ring.new].into_iter().filter(|list| !list.is_empty());
        lists
            .into_iter()
            .all(|list| 2 * list.iter().filter(|server| runs(&server.address)).count() > list.len())
    };
    // A router that is no member would go on serving in a minority.
    let all_lack_it = kin()
        .chain([me])
        .all(|report| report.claim == me.claim && !report.is_in_touch() && report.presence.is_some());
    let nodes = kin().chain([me]).filter_map(|report| report.voting.as_ref());
    // A group that its founder has yet to fill is no different from a coordinator with a file.
    let nodes = nodes.filter(|voting| voting.voters.len() > 1);
    let are_most_voters = nodes.max_by_key(|voting| voting.index).is_none_or(|newest| {
        let runs = |name: &&String| presences().chain([own]).any(|one| one.voter_name() == *name);
        2 * newest.voters.iter().filter(runs).count() > newest.voters.len()
    });
    let rank = |presence: &Presence| (presence.member.name.clone(), presence.member.admin.clone());
    let is_first = own.may_lead
        && presences().all(|other| !(other.may_lead && other.has_majority) || rank(own) <= rank(other));
    let has_waited = |presence: &Presence| Duration::from_millis(presence.unheard_ms) >= TAKEOVER_AFTER;
    Outlook {
        has_majority: are_most(&|_| true),
        takes_over: all_lack_it
            && is_first
            && has_waited(own)
            && are_most(&has_waited)
            && are_most_voters
            && me.has_records,
    }
}

#[cfg(test)]
mod tests {
    use admin_api::member::{self, Member};
    use coordination::Origin;
    use placement::Weight;
    use placement::transition::Server;

    use super::*;
    use crate::role::tests::report;
    use crate::role::{Standing, Voting, founding};

    /// The report of the member `NAME`, with modifiers after `+`, and the voters that it knows after `@`. By default,
    /// the coordinator `a` has long been silent.
    fn member(text: &str) -> Report {
        let name = &text[..1];
        let has = |word| text.contains(word);
        let origin = Origin {
            unix_ms: 1,
            id: "1".to_owned(),
        };
        let claim = if has("+new") {
            None
        } else {
            Some(founding(&report("a", None, Standing::Stranded), origin))
        };
        let presence = Presence {
            member: Member {
                name: name.to_owned(),
                server: Some(member::Server {
                    name: name.to_owned(),
                    address: name.to_owned(),
                    ..Default::default()
                }),
                ..Default::default()
            },
            may_lead: !has("+unfit"),
            has_majority: !has("+lonely"),
            unheard_ms: if has("+paused") { 2000 } else { 10_000 },
            ..Presence::default()
        };
        let standing = if has("+hears") {
            Standing::Follower
        } else {
            Standing::Stranded
        };
        Report {
            presence: if has("+separate") { None } else { Some(presence) },
            voting: text.split_once('@').map(|(_, voters)| Voting {
                node: 1,
                index: voters.len() as u64,
                voters: voters.chars().map(String::from).collect(),
            }),
            ..report(name, claim, standing)
        }
    }

    #[test]
    fn only_the_first_fit_member_of_a_majority_that_hears_no_coordinator_takes_over() {
        for (pool, me, others, expected) in [
            ("abc", "b", "c", true),
            ("abc", "c", "b", false),
            ("abc", "c", "b+unfit", true),
            ("abc", "b+unfit", "c", false),
            ("abc", "b", "", false),
            ("abc", "b", "x", false),
            ("abc", "b", "c+hears", false),
            ("abc", "b", "c x+hears", false),
            ("abc", "b", "c x+separate", false),
            ("abc", "b+new", "c+new", false),
            ("abc", "b", "c+paused", false),
            ("ab", "b", "", false),
            ("abcd", "b", "c", false),
            ("abcde", "b+paused", "c d e", false),
            ("abcde", "c", "b+lonely d e", true),
            ("abc", "b@abc", "c", true),
            ("abc", "b@a", "c", true),
            ("abcdefg", "d@abcde", "e f g", false),
            ("abcdefg", "d@def", "e@abcde f g", false),
            ("abcdefg", "d@abd", "e@abdef f g", true),
        ] {
            let servers = pool.chars().map(|letter| Server {
                name: letter.into(),
                address: letter.into(),
                weight: Weight::ONE,
            });
            let ring = ResizeRecord::first(1, String::new(), servers.collect(), String::new());
            let reports = Vec::from_iter(others.split_whitespace().map(member));
            let found = outlook(&member(me), &Vec::from_iter(&reports), &ring);
            assert_eq!(found.takes_over, expected, "{me} with {others} in {pool}");
        }
    }
}
