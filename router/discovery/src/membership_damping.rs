//! Decides which discovered servers are used. Discovered lists are sometimes wrong: during a rollout, after
//! one odd answer, or when an agent is partitioned. Wrongly removing a warm server loses all its items.
//! Therefore:
//!
//! - A list applies only after it has been unchanged for a while.
//! - A server missing from the list stays as long as it answers, unless it is leaving.
//! - An unreachable server keeps its place for some time. A new server with its name takes that place at
//!   once. Where servers are named by their addresses, any new address takes the place of one that is unlisted and
//!   unreachable.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::table::{Answer, DiscoveredServer};

/// How long a discovered server list must stay unchanged before the router uses it.
pub(crate) const SETTLE: Duration = Duration::from_secs(10);

/// The health of a server that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Answers,
    Silent,
    /// The operator has asked for this server to leave.
    Leaves,
}

/// The state that delays server list changes from one discovery source, so that short fluctuations do not move
/// keys.
#[derive(Debug, Clone, Default)]
pub(crate) struct MembershipDamping {
    /// Since when each unreachable server has been silent.
    silent: BTreeMap<String, Instant>,
    /// The servers in use at the last call, each with the time at which it has joined without taking another's place.
    known: BTreeMap<String, Option<Instant>>,
}

impl MembershipDamping {
    /// Returns `used` without the servers that are unlisted and silent, as far as new ones take their places. A new
    /// server may have joined up to `replace_after` before, as in a rollout that starts a pod before it stops one.
    pub(crate) fn with_successors(
        &mut self,
        used: &[DiscoveredServer],
        found: &[DiscoveredServer],
        standing: impl Fn(&DiscoveredServer) -> Standing,
        replace_after: Duration,
        now: Instant,
    ) -> Vec<DiscoveredServer> {
        let is_in = |list: &[DiscoveredServer], name: &str| list.iter().any(|member| member.name == name);
        let joined = (!self.known.is_empty()).then_some(now);
        self.known
            .retain(|name, _| is_in(used, name) || is_in(found, name));
        for member in used {
            self.known.entry(member.name.clone()).or_insert(joined);
        }
        let mut newcomers = found.iter().filter(|member| !is_in(used, &member.name));
        let mut next = Vec::new();
        for member in used {
            if is_in(found, &member.name) || standing(member) != Standing::Silent {
                next.push(member.clone());
            } else if let Some(newcomer) = newcomers.next() {
                self.known.insert(newcomer.name.clone(), None);
                next.push(newcomer.clone());
            } else {
                let is_spare =
                    |joined: &&mut Option<Instant>| joined.is_some_and(|at| now < at + replace_after);
                let listed = self.known.iter_mut().filter(|(name, _)| is_in(found, name));
                match listed.map(|(_, joined)| joined).find(is_spare) {
                    Some(joined) => *joined = None,
                    None => next.push(member.clone()),
                }
            }
        }
        next
    }

    /// The next server list, given the list in use (`used`) and the discovered list (`found`), unchanged
    /// since `since`.
    pub(crate) fn next(
        &mut self,
        used: &[DiscoveredServer],
        (found, since): (&[DiscoveredServer], Instant),
        standing: impl Fn(&DiscoveredServer) -> Standing,
        replace_after: Duration,
        now: Instant,
    ) -> Answer {
        let standings: BTreeMap<&str, Standing> = used
            .iter()
            .map(|member| (member.name.as_str(), standing(member)))
            .collect();
        let is_silent = |name: &str| standings.get(name) == Some(&Standing::Silent);
        self.silent.retain(|name, _| is_silent(name));
        for name in standings.keys().filter(|name| is_silent(name)) {
            self.silent.entry((*name).to_owned()).or_insert(now);
        }
        let leaves = |member: &DiscoveredServer| member.is_leaving || standing(member) == Standing::Leaves;
        if now < since + SETTLE {
            return Answer::members(used.iter().filter(|member| !leaves(member)).cloned());
        }
        let is_named = |member: &DiscoveredServer| found.iter().any(|other| other.name == member.name);
        let stays = |member: &&DiscoveredServer| match standings[member.name.as_str()] {
            Standing::Answers => true,
            Standing::Silent => now < self.silent[&member.name] + replace_after,
            Standing::Leaves => false,
        };
        let kept = used.iter().filter(|member| !is_named(member)).filter(stays);
        let joined = found.iter().filter(|member| !leaves(member));
        Answer::members(joined.chain(kept).cloned())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use servers::clock;

    use super::{MembershipDamping, SETTLE, Standing};
    use crate::table::DiscoveredServer;

    const REPLACE_AFTER: Duration = Duration::from_secs(600);

    /// Parses test servers written as `name` or `name@address`. A trailing `-` marks a server that is
    /// shutting down.
    fn members(list: &str) -> Vec<DiscoveredServer> {
        let member = |text: &str| {
            let (text, is_leaving) = match text.strip_suffix('-') {
                Some(text) => (text, true),
                None => (text, false),
            };
            let (name, address) = text.split_once('@').unwrap_or((text, text));
            DiscoveredServer {
                name: name.to_owned(),
                address: address.to_owned(),
                zone: None,
                weight: None,
                is_leaving,
            }
        };
        list.split_whitespace().map(member).collect()
    }

    /// Returns the next server list when `used` is in use and discovery has reported `found` for the time
    /// `age`. The servers in `silent` have not replied for the time `quiet`. Those in `leaving` were asked to
    /// leave.
    fn check(
        used: &str,
        found: &str,
        age: Duration,
        (silent, quiet): (&str, Duration),
        leaving: &str,
    ) -> String {
        let standing = |member: &DiscoveredServer| match member.name.as_str() {
            name if silent.contains(name) => Standing::Silent,
            name if leaving.contains(name) => Standing::Leaves,
            _ => Standing::Answers,
        };
        let mut settling = MembershipDamping::default();
        let (used, found) = (members(used), members(found));
        let began = clock::now();
        let mut at = |now| settling.next(&used, (&found, now - age), standing, REPLACE_AFTER, now);
        at(began);
        at(began + quiet).describe().join(" ")
    }

    #[test]
    fn a_list_changes_little_by_itself() {
        let young = SETTLE / 2;
        let old = SETTLE;
        let all_answer = ("", Duration::ZERO);
        assert_eq!(
            check("a b", "a b c", young, all_answer, ""),
            "a b",
            "it may be odd"
        );
        assert_eq!(check("a b", "a b c", old, all_answer, ""), "a b c");
        assert_eq!(check("a b c", "a", old, all_answer, ""), "a b c", "they answer");
        assert_eq!(
            check("a b c", "a b c-", old, all_answer, ""),
            "a b",
            "it says so itself"
        );
        assert_eq!(
            check("a b c", "a b c", old, all_answer, "c"),
            "a b",
            "somebody says so"
        );
        assert_eq!(
            check("a b c", "a b c", old, ("c", REPLACE_AFTER), ""),
            "a b c",
            "it is named"
        );
    }

    #[test]
    fn a_new_address_takes_the_place_of_one_that_is_unlisted_and_silent() {
        let mut damping = MembershipDamping::default();
        let now = clock::now();
        let mut next = |used: &str, found: &str, silent: &str| {
            let standing = |member: &DiscoveredServer| match silent.contains(&member.name) {
                true => Standing::Silent,
                false => Standing::Answers,
            };
            let next = damping.with_successors(&members(used), &members(found), standing, REPLACE_AFTER, now);
            Vec::from_iter(next.into_iter().map(|member| member.name)).join(" ")
        };
        assert_eq!(next("a b", "a", "b"), "a b", "it may return");
        assert_eq!(next("a b", "a c", ""), "a b", "it answers");
        assert_eq!(next("a b", "a c", "b"), "a c");
        assert_eq!(next("a c", "c", "a"), "a c", "c has its place already");
        assert_eq!(next("a c d", "c d", "a"), "c d", "d has joined before");
    }

    #[test]
    fn a_silent_server_keeps_its_place_for_a_while_and_its_successor_has_it_at_once() {
        let silent = ("b", REPLACE_AFTER / 2);
        assert_eq!(check("a b", "a", SETTLE, silent, ""), "a b");
        assert_eq!(check("a b", "a b@new", SETTLE, silent, ""), "a new");
        assert_eq!(check("a b", "a", SETTLE, ("b", REPLACE_AFTER), ""), "a");
    }
}
