//! What comes next for the servers of a pool. Whoever changes servers asks here: a router alone, and the one router that does
//! it for all routers of a cluster. It knows no socket and no clock: it is shown how things are, and answers with one step.
//!
//! Example: somebody wants the server `c` beside `a` and `b`.
//!
//! ```text
//! record of the pool                 what is known           next step
//! steady  a b                        a b c is wanted         clean c
//! steady  a b                        c is clean              record: fence
//! fence   a b ─▶ a b c               all go by it            record: pull
//! pull    a b ─▶ a b c               all go by it            copy the keys that move
//! pull    a b ─▶ a b c               they are copied         record: settle
//! settle  a b ─▶ a b c               all go by it            record: steady, a and b are unclean
//! steady  a b c                      nothing is wanted       clean a and b
//! ```
//! If requests do not end, `fence` is withdrawn after two seconds and tried again, the fourth time without copies. If `c`
//! does not answer, the plan waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use cluster::transition::{FENCE_MAX, Phase, Progress, ResizeRecord, Server};
use coordination::records::{Seen, View, Want};
use coordination::store::Revision;

/// A change that was withdrawn so often goes on without copies: that waits for no request.
const FENCES_MAX: u32 = 3;

/// A pool, and what is known of it.
pub(crate) struct Situation<'a> {
    pub pool: &'a str,
    pub ring: &'a Seen<ResizeRecord>,
    /// The servers that somebody wants next.
    pub want: Option<&'a Seen<Want>>,
    /// All requests that begin go by the ring.
    pub heard: bool,
    /// And those that began earlier have ended.
    pub confirmed: bool,
    /// Nothing else keeps a change from beginning.
    pub may_begin: bool,
}

/// What there is to do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// The pool has this ring from now on.
    Become(ResizeRecord),
    /// What is wanted is so, or comes too late: nobody has to remember it.
    Fulfilled,
    /// Copy what moves to its new owners, and go on meanwhile; tell [`Plan::copied`].
    Copy,
    /// Have a server forget what it should not have, and go on meanwhile; tell [`Plan::cleaned`] how it went.
    Clean(Cleaning),
    /// Look again when something has changed, or then.
    Wait(Option<Instant>),
}

/// A server that is to have nothing but values of keys that it owns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cleaning {
    pub pool: String,
    pub address: String,
    /// Of the ring that says what it owns.
    pub epoch: u64,
    pub of: Items,
    /// It failed before, and a change of servers waits for it: a server that does not list its keys is emptied.
    pub is_awaited: bool,
}

impl Cleaning {
    /// Whether a change of servers may wait for it. What servers have left from earlier ones is deleted in the background, until
    /// one of them is to get keys back.
    pub(crate) fn is_for_a_change(&self) -> bool {
        self.of != Items::Ours || self.is_awaited
    }
}

/// Whose a server's items are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Items {
    /// The cluster's: what the server does not own is deleted.
    Ours,
    /// The cluster's if most of them are the server's own: then the others are deleted.
    Unproven,
    /// Nobody knows, as the cluster has never had the server: it has to be empty.
    Unknown,
    /// Nobody knows, and somebody said that they may go.
    Forfeit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum CleaningState {
    /// With why it failed before, if it did.
    UnderWay(Option<String>),
    Clean,
    /// It failed for this reason, and is tried again then.
    Rests(String, Instant),
}

/// How far the servers of a pool are.
struct Readiness {
    /// Whether none that is wanted has to be cleaned any more.
    is_ready: bool,
    /// Those that have been cleaned since the ring was written.
    clean: Vec<String>,
    /// Whether others are being cleaned now.
    is_busy: bool,
    /// When one that failed is tried again.
    again: Option<Instant>,
}

/// What is remembered from one step to the next. Whoever takes over without it begins the phase anew, which does no harm.
#[derive(Debug)]
pub(crate) struct Plan {
    /// How long a change rests that was withdrawn.
    rest: Duration,
    cleanings: BTreeMap<Cleaning, CleaningState>,
    /// Epochs in which a pool is copied or has been, and whether it has.
    copies: BTreeMap<(String, u64), bool>,
    /// Pools whose last change was withdrawn, and when there may be another.
    rests: BTreeMap<String, Instant>,
    /// How often what is wanted of a pool was withdrawn; by the revision of the wish.
    withdrawn: BTreeMap<(String, Revision), u32>,
    /// When rings were first seen.
    since: BTreeMap<(String, Revision), Instant>,
}

impl Plan {
    pub(crate) fn new(rest: Duration) -> Self {
        Self {
            rest,
            cleanings: BTreeMap::new(),
            copies: BTreeMap::new(),
            rests: BTreeMap::new(),
            withdrawn: BTreeMap::new(),
            since: BTreeMap::new(),
        }
    }

    /// Has no change of these pools begin before `until`.
    pub(crate) fn rest(&mut self, pools: impl Iterator<Item = String>, until: Instant) {
        self.rests.extend(pools.map(|pool| (pool, until)));
    }

    /// A cleaning has ended; one that failed is tried again at `again`.
    pub(crate) fn cleaned(&mut self, cleaning: Cleaning, outcome: Result<(), String>, again: Instant) {
        let state = match outcome {
            Ok(()) => CleaningState::Clean,
            Err(why) => CleaningState::Rests(why, again),
        };
        self.cleanings.insert(cleaning, state);
    }

    /// What moved in that epoch has been copied, or has had its time.
    pub(crate) fn copied(&mut self, pool: String, epoch: u64) {
        self.copies.insert((pool, epoch), true);
    }

    /// Another router looks after the servers.
    pub(crate) fn leave_cleaning(&mut self) {
        self.cleanings.clear();
    }

    /// What changes wait for.
    pub(crate) fn waits(&self) -> Vec<String> {
        let cleanings = self.cleanings.iter();
        let awaited = cleanings.filter(|(cleaning, _)| cleaning.is_for_a_change());
        let whys = awaited.filter_map(|(_, state)| match state {
            CleaningState::UnderWay(why) => why.clone(),
            CleaningState::Clean => None,
            CleaningState::Rests(why, _) => Some(why.clone()),
        });
        whys.collect()
    }

    /// What to do next about the servers of a pool.
    pub(crate) fn next(&mut self, now_is: &Situation<'_>, now: Instant) -> Step {
        match now_is.ring.record.phase {
            Phase::Steady if now_is.confirmed => self.begin(now_is, now),
            Phase::Steady => Step::Wait(None),
            Phase::Fence | Phase::Pull | Phase::Settle => self.go_on(now_is, now),
        }
    }

    /// In the middle of a change.
    fn go_on(&mut self, now_is: &Situation<'_>, now: Instant) -> Step {
        let (pool, ring) = (now_is.pool, &now_is.ring.record);
        if now_is
            .want
            .is_some_and(|want| want.record.back && want.record.servers == ring.old)
            && let Some(back) = ring.taken_back()
        {
            return Step::Become(back);
        }
        let since = self.since.entry((pool.to_owned(), now_is.ring.revision));
        let began = *since.or_insert(now);
        let copied = self.copies.get(&(pool.to_owned(), ring.epoch)).copied();
        let progress = Progress {
            heard: now_is.heard,
            confirmed: now_is.confirmed,
            copied: copied == Some(true),
            lasted: now.saturating_duration_since(began),
        };
        if let Some(next) = ring.next(&progress) {
            if !now_is.confirmed && next.phase == Phase::Steady {
                self.rests.insert(pool.to_owned(), now + self.rest);
                let wanted = now_is.want.map_or(0, |want| want.revision);
                *self.withdrawn.entry((pool.to_owned(), wanted)).or_default() += 1;
            }
            return Step::Become(next);
        }
        if ring.phase == Phase::Pull && now_is.confirmed && copied.is_none() {
            self.copies.insert((pool.to_owned(), ring.epoch), false);
            return Step::Copy;
        }
        Step::Wait((ring.phase == Phase::Fence).then_some(began + FENCE_MAX))
    }

    /// In `steady`: has servers cleaned, and begins the change that is wanted.
    fn begin(&mut self, now_is: &Situation<'_>, now: Instant) -> Step {
        let ring = &now_is.ring.record;
        match now_is.want.map(|want| &want.record) {
            Some(want) if want.servers == ring.new && want.force && !ring.unproven.is_empty() => {
                return Step::Become(ResizeRecord {
                    unproven: BTreeSet::new(),
                    ..ring.clone()
                });
            }
            Some(want) if want.servers == ring.new || want.back => return Step::Fulfilled,
            _ => {}
        }
        let Readiness {
            is_ready,
            clean,
            is_busy,
            again,
        } = match self.clean(now_is, now) {
            ControlFlow::Continue(readiness) => readiness,
            ControlFlow::Break(step) => return step,
        };
        let cleaner = clean
            .iter()
            .fold(ring.clone(), |ring, address| ring.cleaned(address));
        // All at once: each ring that is written has to reach every router.
        if !clean.is_empty() && !is_busy {
            return Step::Become(cleaner);
        }
        if let Some(rests) = self.rests.get(now_is.pool).filter(|until| **until > now) {
            return Step::Wait(again.into_iter().chain([*rests]).min());
        }
        let Some(want) = now_is.want.filter(|_| is_ready && now_is.may_begin) else {
            return Step::Wait(again);
        };
        let withdrawn = self.withdrawn.get(&(now_is.pool.to_owned(), want.revision));
        let Want {
            servers,
            from,
            found,
            cold,
            ..
        } = want.record.clone();
        Step::Become(ResizeRecord {
            found,
            cold: cold || withdrawn.is_some_and(|times| *times >= FENCES_MAX),
            ..cleaner.fence(ring.hash.clone(), servers, from)
        })
    }

    /// Has the servers cleaned that the pool has, or is to get, one step at a time.
    fn clean(&mut self, now_is: &Situation<'_>, now: Instant) -> ControlFlow<Step, Readiness> {
        let ring = &now_is.ring.record;
        let want = now_is.want.map(|want| &want.record);
        let wanted = want.map_or(&[][..], |want| &want.servers);
        let mut readiness = Readiness {
            is_ready: true,
            clean: Vec::new(),
            is_busy: false,
            again: None,
        };
        for address in addresses(wanted).chain(addresses(&ring.new)) {
            let is_wanted = addresses(wanted).any(|wanted| wanted == address);
            let of = match want {
                _ if ring.unproven.contains(address) => Items::Unproven,
                _ if ring.unclean.contains(address) => Items::Ours,
                _ if addresses(&ring.new).any(|known| known == address) => continue,
                Some(want) if want.force => Items::Forfeit,
                _ => Items::Unknown,
            };
            let mut cleaning = Cleaning {
                pool: now_is.pool.to_owned(),
                address: address.to_owned(),
                epoch: ring.epoch,
                of,
                is_awaited: false,
            };
            let has_failed = matches!(self.cleanings.get(&cleaning), Some(CleaningState::Rests(..)));
            cleaning.is_awaited = has_failed && want.is_some() && of == Items::Ours;
            let before = match self.cleanings.get(&cleaning) {
                Some(CleaningState::Clean) if [Items::Ours, Items::Unproven].contains(&of) => {
                    readiness.clean.push(address.to_owned());
                    continue;
                }
                Some(CleaningState::Clean) => continue,
                Some(CleaningState::Rests(_, until)) if *until > now => {
                    readiness.again = readiness.again.into_iter().chain([*until]).min();
                    readiness.is_ready &= !is_wanted;
                    continue;
                }
                Some(CleaningState::UnderWay(_)) => {
                    readiness.is_busy = true;
                    readiness.is_ready &= !is_wanted;
                    continue;
                }
                Some(CleaningState::Rests(why, _)) => Some(why.clone()),
                None => None,
            };
            let state = CleaningState::UnderWay(before);
            self.cleanings.insert(cleaning.clone(), state);
            return ControlFlow::Break(Step::Clean(cleaning));
        }
        ControlFlow::Continue(readiness)
    }

    /// Forgets what was remembered of records that are over.
    pub(crate) fn forget_what_is_over(&mut self, view: &View) {
        let is_now = |pool: &str, epoch| {
            view.rings
                .get(pool)
                .is_some_and(|ring| ring.record.epoch == epoch)
        };
        let is_of_use = |Cleaning { pool, address, .. }: &Cleaning| {
            let wanted = view.wants.get(pool).map(|want| &want.record.servers);
            let used = view.rings.get(pool).map(|ring| &ring.record.new);
            wanted
                .into_iter()
                .chain(used)
                .any(|servers| addresses(servers).any(|other| other == address))
        };
        self.cleanings
            .retain(|cleaning, _| is_now(&cleaning.pool, cleaning.epoch) && is_of_use(cleaning));
        self.copies.retain(|(pool, epoch), _| is_now(pool, *epoch));
        self.withdrawn
            .retain(|(pool, wanted), _| view.wants.get(pool).is_some_and(|want| want.revision == *wanted));
        self.since.retain(|(pool, revision), _| {
            view.rings
                .get(pool)
                .is_some_and(|ring| ring.revision == *revision)
        });
    }
}

fn addresses(servers: &[Server]) -> impl Iterator<Item = &str> {
    servers.iter().map(|server| server.address.as_str())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster::Weight;
    use cluster::transition::{FENCE_MAX, ResizeRecord, Server};
    use coordination::records::{Seen, Want};
    use servers::clock;

    use super::{FENCES_MAX, Plan, Situation, Step};

    fn servers(names: &str) -> Vec<Server> {
        let server = |name: &str| Server {
            name: name.to_owned(),
            address: name.to_owned(),
            weight: Weight::ONE,
        };
        names.split(' ').map(server).collect()
    }

    fn describe(ring: &ResizeRecord) -> String {
        let names = |servers: &[Server]| -> String {
            let names = servers.iter().map(|server| server.name.as_str());
            names.collect::<Vec<_>>().join(" ")
        };
        let change = match ring.old.is_empty() {
            true => names(&ring.new),
            false => format!("{} -> {}", names(&ring.old), names(&ring.new)),
        };
        let cold = if ring.cold { " cold" } else { "" };
        format!("{}{cold}: {change}", ring.phase.name())
    }

    /// What the plan says until nothing is left to do, each step done at once; but requests end in a fence only if they `end`.
    fn steps(end: bool) -> Vec<String> {
        let mut plan = Plan::new(Duration::from_secs(1));
        let mut first = ResizeRecord::first(1, String::new(), servers("a b"), "test".to_owned());
        first.unclean.clear();
        first.unproven.clear();
        let mut ring = Seen {
            revision: 1,
            record: first,
        };
        let mut want = Some(Seen {
            revision: 1,
            record: Want::nothing_but(servers("a b c"), "test"),
        });
        let (mut now, mut steps) = (clock::now(), Vec::new());
        loop {
            let situation = Situation {
                pool: "main",
                ring: &ring,
                want: want.as_ref(),
                heard: true,
                confirmed: end || ring.record.phase != cluster::transition::Phase::Fence,
                may_begin: true,
            };
            match plan.next(&situation, now) {
                Step::Become(next) => {
                    steps.push(describe(&next));
                    ring = Seen {
                        revision: next.epoch,
                        record: next,
                    };
                }
                Step::Fulfilled => {
                    steps.push("fulfilled".to_owned());
                    want = None;
                }
                Step::Copy => {
                    steps.push("copy".to_owned());
                    plan.copied("main".to_owned(), ring.record.epoch);
                }
                Step::Clean(cleaning) => {
                    steps.push(format!("clean {}", cleaning.address));
                    plan.cleaned(cleaning, Ok(()), now);
                }
                Step::Wait(Some(until)) => now = until.max(now + FENCE_MAX / 4),
                Step::Wait(None) => return steps,
            }
        }
    }

    #[test]
    fn a_server_is_added_as_the_example_says() {
        let change = [
            "clean c",
            "fence: a b -> a b c",
            "pull: a b -> a b c",
            "copy",
            "settle: a b -> a b c",
            "steady: a b c",
            "fulfilled",
        ];
        assert_eq!(steps(true)[..change.len()], change);
    }

    #[test]
    fn a_change_that_requests_hold_up_goes_on_without_copies_in_the_end() {
        let steps = steps(false);
        let warm = steps.iter().filter(|step| *step == "fence: a b -> a b c");
        assert_eq!(warm.count(), FENCES_MAX as usize);
        assert!(
            steps.contains(&"settle cold: a b -> a b c".to_owned()),
            "{steps:?}"
        );
        assert!(!steps.contains(&"copy".to_owned()));
    }
}
