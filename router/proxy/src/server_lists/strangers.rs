//! Finds the routers that use the same servers, and share no coordinator with this one. Neither then knows which writes
//! of the other a server has missed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use super::other_routers::Line;

/// The pause after which a router renews its line, give or take 30 %.
pub const COMPARISON_TICK: Duration = Duration::from_secs(15);
/// How long a comparison waits for a server. An operator who removes a silent one waits that long too.
pub(super) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// A router that runs undisturbed renews its line within this time.
const RENEWED_WITHIN: Duration =
    (COMPARISON_TICK.saturating_add(EXCHANGE_TIMEOUT)).saturating_add(Duration::from_secs(8));
/// A router that has not renewed its line for this long has ended.
const ENDED_AFTER: Duration = COMPARISON_TICK.saturating_mul(3);
/// How many processes of its own cluster a router remembers.
const MEMBERS_MAX: usize = 4096;

/// The routers on the same servers that would not follow a resize.
#[derive(Debug, PartialEq, Eq)]
pub enum Company {
    None,
    Stranger(String),
    /// This router has left a line, and may have ended since.
    Unknown(String),
}

#[derive(Debug)]
struct Sighting {
    unix: u64,
    renewed: Instant,
    is_certain: bool,
    /// Whether both routers have a coordinator.
    is_rival: bool,
    process: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Strangers {
    started_unix: u64,
    seen: BTreeMap<String, Sighting>,
    /// The processes that this router's coordinator has ever listed, and their order.
    members: BTreeSet<u64>,
    oldest_members: VecDeque<u64>,
}

impl Strangers {
    pub(super) const fn new(started_unix: u64) -> Self {
        Self {
            started_unix,
            seen: BTreeMap::new(),
            members: BTreeSet::new(),
            oldest_members: VecDeque::new(),
        }
    }

    pub(super) fn note_members(&mut self, processes: impl Iterator<Item = u64>) {
        for process in processes {
            if self.members.insert(process) {
                self.oldest_members.push_back(process);
            }
        }
        let surplus = self.oldest_members.len().saturating_sub(MEMBERS_MAX);
        for process in self.oldest_members.drain(..surplus) {
            self.members.remove(&process);
        }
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
            let known = before.remove(router);
            let is_certain = match (members, line.process) {
                (Some(members), Some(process)) if members.contains(&process) => continue,
                // It may have left the cluster just now. Only a stranger renews its line.
                (Some(_), Some(1..)) => false,
                (Some(_) | None, _) => line.unix > self.started_unix,
            };
            let unix = line.unix;
            let renewed = now;
            let sighting = match known.filter(|known| known.process == line.process) {
                // The server with the newest line may not have answered this time.
                Some(known) if known.unix >= unix => known,
                known => Sighting {
                    unix,
                    renewed,
                    is_certain: is_certain || known.is_some(),
                    is_rival: members.is_some() && line.process > Some(0),
                    process: line.process,
                },
            };
            self.seen.insert(router.clone(), sighting);
        }
        // A flush or an eviction removes the lines of routers that still run.
        before.retain(|_, known| now < known.renewed + ENDED_AFTER);
        self.seen.append(&mut before);
    }

    /// A router that has left the cluster, or has lost its session, still follows the coordinator when it can.
    pub(super) fn company(&self, now: Instant) -> Company {
        let is_outside = |(_, seen): &(&String, &Sighting)| {
            !seen
                .process
                .is_some_and(|process| self.members.contains(&process))
        };
        if let Some((router, _)) = self.running(now).find(is_outside) {
            return Company::Stranger(router.clone());
        }
        let mut outside = self.seen.iter().filter(is_outside);
        match outside.find(|(_, seen)| now < seen.renewed + RENEWED_WITHIN) {
            Some((router, _)) => Company::Unknown(router.clone()),
            None => Company::None,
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
        let (router, _) = self.running(now).next()?;
        Some((
            format!("the router {router} uses these servers too, without a common coordinator"),
            "give all routers the same --coordinator",
        ))
    }
}

#[cfg(test)]
mod tests {
    use servers::clock;

    use super::{Company, ENDED_AFTER, Line, RENEWED_WITHIN, Strangers};

    fn line(unix: u64, process: u64) -> [Line; 1] {
        [Line::read(&format!("other {unix} 1 ab 0={process:x}")).unwrap()]
    }

    #[test]
    fn a_line_from_before_the_start_holds_a_resize_back_until_it_is_renewed_or_overdue() {
        let now = clock::now();
        let mut strangers = Strangers::new(100);
        strangers.record(&line(100, 0), None, now);
        assert_eq!(strangers.company(now), Company::Unknown("other".into()));
        assert_eq!(strangers.company(now + RENEWED_WITHIN), Company::None);
        strangers.record(&line(115, 0), None, now);
        strangers.record(&[], None, now);
        assert_eq!(strangers.company(now), Company::Stranger("other".into()));
        assert_eq!(strangers.company(now + ENDED_AFTER), Company::None);
    }

    #[test]
    fn a_router_that_has_left_or_joined_the_cluster_holds_no_resize_back() {
        let now = clock::now();
        let mut strangers = Strangers::new(100);
        strangers.note_members([7, 8].into_iter());
        for unix in [110, 125] {
            strangers.record(&line(unix, 8), Some(&[7]), now);
            assert_eq!(strangers.company(now), Company::None);
        }
        strangers.record(&line(130, 0), Some(&[7]), now);
        assert_eq!(strangers.company(now), Company::Stranger("other".into()));
        strangers.record(&line(130, 9), Some(&[7, 9]), now);
        assert_eq!(strangers.company(now), Company::None);
    }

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
