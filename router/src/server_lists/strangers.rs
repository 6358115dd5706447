//! Finds the routers that use the same servers, and share no coordinator with this one. Neither then knows which writes
//! of the other a server has missed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::other_routers::Line;

/// A router that has not renewed its line for this long has ended. It does so about every 15 s.
const ENDED_AFTER: Duration = Duration::from_secs(45);

#[derive(Debug)]
struct Sighting {
    unix: u64,
    renewed: Instant,
    is_certain: bool,
    /// Whether it is of an earlier release, which does not say whether it has this router's coordinator.
    may_be_member: bool,
    /// Whether both routers have a coordinator.
    is_rival: bool,
}

#[derive(Debug)]
pub(super) struct Strangers {
    started_unix: u64,
    seen: BTreeMap<String, Sighting>,
}

impl Strangers {
    pub(super) const fn new(started_unix: u64) -> Self {
        let seen = BTreeMap::new();
        Self { started_unix, seen }
    }

    /// Takes the lines on the servers. `members` has the processes of this router's cluster, if it has a coordinator.
    pub(super) fn record(&mut self, lines: &[Line], members: Option<&[u64]>, now: Instant) {
        let mut newest = BTreeMap::<&String, &Line>::new();
        for line in lines {
            let known = newest.entry(&line.router).or_insert(line);
            *known = if line.unix > known.unix { line } else { *known };
        }
        let mut before = std::mem::take(&mut self.seen);
        for (router, line) in newest {
            let is_certain = match (members, line.process) {
                (Some(members), Some(process)) if members.contains(&process) => continue,
                // It may have left the cluster just now. Only a stranger renews its line.
                (Some(_), Some(1..)) => false,
                (Some(_) | None, _) => line.unix > self.started_unix,
            };
            let unix = line.unix;
            let renewed = now;
            let sighting = match before.remove(router) {
                Some(known) if known.unix == unix => known,
                known => Sighting {
                    unix,
                    renewed,
                    is_certain: is_certain || known.is_some(),
                    may_be_member: members.is_some() && line.process.is_none(),
                    is_rival: members.is_some() && line.process > Some(0),
                },
            };
            self.seen.insert(router.clone(), sighting);
        }
    }

    fn running(&self, now: Instant) -> impl Iterator<Item = (&String, &Sighting)> {
        (self.seen.iter()).filter(move |(_, seen)| seen.is_certain && now < seen.renewed + ENDED_AFTER)
    }

    /// A router that has another coordinator.
    pub(super) fn rival(&self, now: Instant) -> Option<String> {
        let (router, _) = self.running(now).find(|(_, seen)| seen.is_rival)?;
        Some(router.clone())
    }

    /// Why Fresh does not hold, and what to do.
    pub(super) fn reason(&self, now: Instant) -> Option<(String, &'static str)> {
        let (router, seen) = self.running(now).min_by_key(|(_, seen)| seen.may_be_member)?;
        Some(match seen.may_be_member {
            true => (
                format!("the router {router} uses these servers too, and runs an earlier release"),
                "finish the upgrade",
            ),
            false => (
                format!("the router {router} uses these servers too, without a common coordinator"),
                "give all routers the same --coordinator",
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use servers::clock;

    use super::{ENDED_AFTER, Line, Strangers};

    #[test]
    fn only_a_running_router_without_the_same_coordinator_is_a_stranger() {
        let alone = None;
        let cluster = Some(&[7][..]);
        // The other router's process, the times of its line at two looks, and whether it counts after each.
        for (members, process, times, expected) in [
            (alone, Some(0), [110, 110], [true, true]),
            (alone, None, [110, 125], [true, true]),
            (alone, Some(0), [90, 90], [false, false]),
            (alone, Some(8), [90, 105], [false, true]),
            (cluster, Some(0), [110, 125], [true, true]),
            (cluster, Some(7), [110, 125], [false, false]),
            (cluster, None, [110, 125], [true, true]),
            (cluster, Some(8), [110, 110], [false, false]),
            (cluster, Some(8), [110, 125], [false, true]),
        ] {
            let mut strangers = Strangers::new(100);
            let now = clock::now();
            let found = times.map(|unix| {
                let mut line = Line::read(&format!("other {unix} 1 ab")).unwrap();
                line.process = process;
                strangers.record(&[line], members, now);
                strangers.reason(now).is_some()
            });
            assert_eq!(found, expected, "{members:?} {process:?} {times:?}");
            let is_rival = members.is_some() && process == Some(8) && expected[1];
            assert_eq!(
                strangers.rival(now).is_some(),
                is_rival,
                "{members:?} {process:?}"
            );
            assert_eq!(strangers.reason(now + ENDED_AFTER), None);
        }
    }
}
