//! Decides which members vote: one of one or two, three of three or four, and else five.

use std::collections::BTreeMap;

/// In the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    Leader,
    Voter,
    /// A member that could vote.
    Spare,
    /// A voter that has stopped, is silent, or has lost its log.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The name of its server.
    pub name: String,
    pub fitness: Fitness,
}

/// Returns the places in `candidates` of those that should vote, in ascending order. `pool` has the zone of each server.
///
/// The leader stays. A voter that is gone or has left the pool stays only until another can take its place, because fewer
/// voters would outlast fewer faults once it is back.
pub fn choose_voters(pool: &BTreeMap<String, String>, candidates: &[Candidate]) -> Vec<usize> {
    let wanted = match pool.len() {
        ..3 => 1,
        3..5 => 3,
        _ => 5,
    };
    let mut chosen: Vec<usize> = Vec::new();
    while chosen.len() < wanted {
        let taken = || chosen.iter().map(|place| &candidates[*place].name);
        let ranks = candidates
            .iter()
            .enumerate()
            .filter_map(|(place, Candidate { name, fitness })| {
                let zone = pool.get(name);
                let is_eligible =
                    taken().all(|other| other != name) && (zone.is_some() || *fitness != Fitness::Spare);
                let in_zone = taken().filter(|other| pool.get(*other) == zone).count();
                let is_last_resort = (*fitness == Fitness::Gone, zone.is_none());
                is_eligible.then_some((
                    *fitness != Fitness::Leader,
                    is_last_resort,
                    in_zone,
                    *fitness,
                    name,
                    place,
                ))
            });
        match ranks.min() {
            Some((.., place)) => chosen.push(place),
            None => break,
        }
    }
    // An even number needs a larger majority, and outlasts no more faults.
    chosen.truncate(chosen.len().saturating_sub(1) | 1);
    chosen.sort_unstable();
    chosen
}

#[cfg(test)]
mod tests {
    use super::{Candidate, Fitness, choose_voters};

    /// A server is a letter, and perhaps the digit of its zone. After a candidate, `!` is the leader, `?` a spare and `-` gone.
    fn chosen(pool: &str, candidates: &str) -> String {
        let zone = |server: &str| (server[..1].to_owned(), server[server.len() - 1..].to_owned());
        let words = Vec::from_iter(candidates.split(' '));
        let candidates = Vec::from_iter(words.iter().map(|word| Candidate {
            name: word[..1].to_owned(),
            fitness: match &word[1..] {
                "!" => Fitness::Leader,
                "?" => Fitness::Spare,
                "-" => Fitness::Gone,
                _ => Fitness::Voter,
            },
        }));
        let places = choose_voters(&pool.split(' ').map(zone).collect(), &candidates);
        Vec::from_iter(places.into_iter().map(|place| words[place])).join(" ")
    }

    #[test]
    fn the_number_of_voters_is_odd_and_follows_the_pool() {
        for (pool, candidates, expected) in [
            ("a b", "a! b?", "a!"),
            ("a b c", "a! b?", "a!"),
            ("a b c", "a! b? c?", "a! b? c?"),
            ("a b c d", "a! b? c d", "a! c d"),
            ("a b c d e", "a! b c d?", "a! b c"),
            ("a b c d e f", "a! b c d? e? f?", "a! b c d? e?"),
            ("a b c d", "a! b c d e", "a! b c"),
            ("a b", "a b! c", "b!"),
        ] {
            assert_eq!(chosen(pool, candidates), expected, "{pool}: {candidates}");
        }
    }

    #[test]
    fn a_voter_that_is_gone_or_removed_stays_until_a_member_of_the_pool_can_replace_it() {
        for (pool, candidates, expected) in [
            ("a b c", "a! b c-", "a! b c-"),
            ("a b c", "a! b c- c?", "a! b c?"),
            ("a b c d", "a! b c- d?", "a! b d?"),
            ("a b d", "a! b c", "a! b c"),
            ("a b d", "a! b c d?", "a! b d?"),
            ("a b c", "a! b c- x?", "a! b c-"),
            ("b c d", "a! b c d?", "a! b c"),
        ] {
            assert_eq!(chosen(pool, candidates), expected, "{pool}: {candidates}");
        }
    }

    #[test]
    fn the_voters_are_spread_over_the_zones() {
        assert_eq!(chosen("a1 b1 c2 d3", "a! b c d?"), "a! c d?");
        assert_eq!(chosen("a1 b1 c1 d2 e2 f3 g3", "a! b c d e f? g?"), "a! b d e f?");
    }
}
