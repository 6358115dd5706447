//! Decides what an operator's request does to the lists of servers that this router has queued for the record.
//!
//! ```text
//!          List              desired_state::submit           the leader begins
//! none ───────────▶ queued ───────────────────────▶ stored ───────────────────▶ running ──▶ settling
//!                     ▲ Force: the same list, forced   │                           │         Abort is refused
//!                     ├────────────────────────────────┘                           │
//!                     └────── Abort: the list in use, or the one before ───────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use coordination::records::{DesiredState, PoolRecord, View};
use placement::transition::Phase;

use crate::change::differs;
use crate::deployment::{Deployment, Mode};
use crate::observed::Observed;

/// The origin of a list that an abort has requested.
pub const ABORT: &str = "POST /change/abort";

#[derive(Debug)]
pub enum Request {
    /// Replaces the queued list of a pool.
    List(String, Box<DesiredState>),
    /// Skips the checks of all waiting lists.
    Force,
    /// Cancels the waiting changes. If there are none, it takes the running ones back.
    Abort,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    NoChange,
    AlmostComplete,
}

impl Refusal {
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NoChange => "no resize is in progress",
            Self::AlmostComplete => {
                "the change is almost complete and cannot be cancelled: send a new server list instead"
            }
        }
    }
}

/// The queue of requested lists in [`Observed::wants`], with the records that decide about it.
#[derive(Debug)]
pub struct Requests<'r> {
    deployment: Deployment,
    view: &'r View,
    seen: &'r mut Observed,
}

/// Whether a pool already has all that `desired` asks for.
pub fn is_in_force(desired: &DesiredState, record: &PoolRecord) -> bool {
    !differs(desired, record) && desired.spread_after(record) == record.spread
}

/// The latest requested list of a pool, if that request is still open.
pub fn open_request<'w>(view: &'w View, seen: &'w Observed, pool: &str) -> Option<&'w DesiredState> {
    seen.wants
        .get(pool)
        .or_else(|| view.wants.get(pool).map(|desired| &desired.record))
}

impl<'r> Requests<'r> {
    pub const fn new(mode: Mode, view: &'r View, seen: &'r mut Observed) -> Self {
        Self {
            deployment: Deployment::of(mode),
            view,
            seen,
        }
    }

    /// Queues the lists that follow from `request`, and returns them by pool.
    pub fn submit(&mut self, request: Request) -> Result<BTreeMap<String, DesiredState>, Refusal> {
        let queued = match request {
            Request::List(pool, mut desired) => {
                // This edit of the file replaces one that never reached the store, so it starts where that one did.
                let replaced = self.seen.wants.get(&pool).and_then(|queued| queued.edit.as_ref());
                if let (Some((first, between)), Some((before, _))) = (replaced, &mut desired.edit)
                    && before == between
                {
                    before.clone_from(first);
                }
                BTreeMap::from_iter(self.is_needed(&pool, &desired).then_some((pool, *desired)))
            }
            Request::Force => self.forced(),
            Request::Abort => self.ways_back()?,
        };
        self.seen.wants.extend(queued.clone());
        Ok(queued)
    }

    /// In a cluster, even the list in use is needed: it replaces one that is on its way from another router.
    fn is_needed(&self, pool: &str, desired: &DesiredState) -> bool {
        let is_in_use = self
            .seen
            .followed
            .get(pool)
            .is_some_and(|record| is_in_force(desired, record));
        self.deployment.has_peers || !is_in_use || open_request(self.view, self.seen, pool).is_some()
    }

    fn forced(&self) -> BTreeMap<String, DesiredState> {
        let pools = BTreeSet::from_iter(self.view.wants.keys().chain(self.seen.wants.keys()));
        let forced = pools.into_iter().filter_map(|pool| {
            let desired = open_request(self.view, self.seen, pool)?.clone();
            Some((
                pool.clone(),
                DesiredState {
                    force: true,
                    ..desired
                },
            ))
        });
        forced.collect()
    }

    fn ways_back(&self) -> Result<BTreeMap<String, DesiredState>, Refusal> {
        let records = || self.seen.followed.iter();
        let back = |(pool, record): (&String, &PoolRecord)| (pool.clone(), self.way_back(record));
        let waiting = records().filter(|(pool, record)| {
            let desired = open_request(self.view, self.seen, pool);
            record.phase == Phase::Steady && desired.is_some_and(|desired| differs(desired, record))
        });
        let waiting = BTreeMap::from_iter(waiting.map(back));
        if !waiting.is_empty() || self.seen.offer.is_some() {
            return Ok(waiting);
        }
        let running = || records().filter(|(_, record)| record.phase != Phase::Steady);
        let early = BTreeMap::from_iter(
            running()
                .filter(|(_, record)| record.taken_back().is_some())
                .map(back),
        );
        match running().next() {
            None => Err(Refusal::NoChange),
            Some(_) if early.is_empty() => Err(Refusal::AlmostComplete),
            Some(_) => Ok(early),
        }
    }

    /// The request for the list that a pool had before its waiting or running change.
    fn way_back(&self, record: &PoolRecord) -> DesiredState {
        let is_running = record.phase != Phase::Steady;
        let (hash, servers, spread) = if is_running {
            (
                record.old_hash.as_ref().unwrap_or(&record.hash),
                &record.old,
                &record.old_spread,
            )
        } else {
            (&record.hash, &record.new, &record.spread)
        };
        DesiredState {
            back: is_running,
            hash: (self.deployment.configuration_is_desired_state).then(|| hash.clone()),
            spread: Some(spread.clone()),
            unix_ms: self.seen.unix_ms,
            ..DesiredState::nothing_but(servers.clone(), ABORT)
        }
    }
}

#[cfg(test)]
mod tests {
    use coordination::records::{DesiredState, View};
    use placement::Weight;
    use placement::transition::{ResizeRecord, Server};

    use super::{Refusal, Request, Requests};
    use crate::{Mode, Observed};

    fn servers(names: &str) -> Vec<Server> {
        let server = |name: char| Server {
            name: name.into(),
            address: format!("{name}:1"),
            weight: Weight::ONE,
        };
        names.chars().map(server).collect()
    }

    #[test]
    fn a_request_queues_the_list_that_fits_the_phase() {
        use Request::{Abort, Force};
        let steady = ResizeRecord::first(1, String::new(), servers("a"), String::new());
        let pull = steady
            .fence(String::new(), servers("ab"), String::new())
            .advanced();
        let list = |names| {
            Request::List(
                "p".to_owned(),
                Box::new(DesiredState::nothing_but(servers(names), "")),
            )
        };
        // The result has the servers, `force` and `back`.
        for (what, record, waiting, request, expected) in [
            (
                "another list",
                &steady,
                None,
                list("ab"),
                Ok(Some(("ab", false, false))),
            ),
            ("the list in use", &steady, None, list("a"), Ok(None)),
            (
                "it replaces a waiting one",
                &steady,
                Some("ab"),
                list("a"),
                Ok(Some(("a", false, false))),
            ),
            ("force", &steady, Some("ab"), Force, Ok(Some(("ab", true, false)))),
            ("nothing to force", &steady, None, Force, Ok(None)),
            (
                "abort a waiting list",
                &steady,
                Some("ab"),
                Abort,
                Ok(Some(("a", false, false))),
            ),
            (
                "abort the copying",
                &pull,
                None,
                Abort,
                Ok(Some(("a", false, true))),
            ),
            (
                "abort too late",
                &pull.advanced(),
                None,
                Abort,
                Err(Refusal::AlmostComplete),
            ),
            ("nothing to abort", &steady, None, Abort, Err(Refusal::NoChange)),
        ] {
            let mut seen = Observed::default();
            seen.followed.insert("p".to_owned(), record.clone().into());
            seen.wants
                .extend(waiting.map(|names| ("p".to_owned(), DesiredState::nothing_but(servers(names), ""))));
            let queued = Requests::new(Mode::Alone, &View::default(), &mut seen).submit(request);
            let found = queued.map(|mut queued| queued.remove("p"));
            if let Ok(Some(desired)) = &found {
                assert_eq!(seen.wants["p"], *desired, "{what}");
            }
            let found =
                found.map(|desired| desired.map(|desired| (desired.servers, desired.force, desired.back)));
            let expected =
                expected.map(|desired| desired.map(|(names, force, back)| (servers(names), force, back)));
            assert_eq!(found, expected, "{what}");
        }
    }
}
