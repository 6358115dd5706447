//! A change of a pool's servers, in phases between which every key has one owner that is read and one that is written:
//! what is written down of it, and what comes next. Knows no socket, clock or router.
//!
//! A key *moves* if its owner before the change, **O**, is not its owner after it, **N**. Keys that do not move notice
//! nothing of all this.
//!
//! ```text
//!                not confirmed in time
//!           ┌────────────────────────────┐
//!           ▼                            │
//! steady(old) ────────────────────────▶ fence ─▶ pull ─▶ settle ─▶ steady(new)
//!           ▲                            │        │        ▲
//!           │                            └────────┼────────┘ cold: nothing is copied
//!           └─────────────── fence ◀──────────────┘ given up
//! ```
//! A phase begins when all that route by the record have confirmed the one before it: what they begin goes by it, and what
//! they began earlier has ended. So nobody is ever more than one phase away from anybody else. Only a cold change leaves `fence`
//! as soon as all go by it: requests that began earlier can only have left something at O, which nobody reads any more.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::server::Weight;

/// What this code writes.
pub const FORMAT: u32 = 1;
/// What it writes of a pool whose servers change while another pool's do. Earlier releases know one such pool at a time: they do
/// not read this, and wait until it is over.
pub const FORMAT_OF_SEVERAL: u32 = 2;
/// How long a claim on a key that is being copied holds: who took it may be gone.
pub const LEASE: Duration = Duration::from_secs(5);
/// A change that is not confirmed in time is withdrawn, as what is set under moving keys is not kept meanwhile.
pub const FENCE_MAX: Duration = Duration::from_secs(2);

/// How far a change has come, and what becomes of a key that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Every key has one owner.
    Steady,
    /// O is read. Writes delete at both.
    Fence,
    /// N is read, and what it lacks is copied from O. Writes delete at O, then go to N.
    Pull,
    /// N is read. Writes delete at O, then go to N.
    Settle,
}

impl Phase {
    /// As it is written.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Steady => "steady",
            Self::Fence => "fence",
            Self::Pull => "pull",
            Self::Settle => "settle",
        }
    }
}

/// A server as all routers have to know it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Server {
    /// What placement goes by.
    pub name: String,
    /// As it is written in a configuration: `HOST:PORT`, perhaps with `:ascii:tls`, or `unix:PATH`.
    pub address: String,
    /// See [`Weight`].
    pub weight: Weight,
}

/// So many servers the former lists of a pool name together: records have to stay small.
const FORMER_SERVERS_MAX: usize = 2000;

/// By which lists the unclean servers of a pool may have got keys since they were last clean.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Former {
    /// Lists that were in force; the newest is the last.
    pub lists: Vec<Vec<Server>>,
    /// Addresses of unclean servers that may have got any key.
    pub unknown: BTreeSet<String>,
}

impl Former {
    /// Forgets lists that no longer matter when these servers are `unclean`, and the oldest ones if there are too many.
    fn prune(&mut self, unclean: &BTreeSet<String>) {
        self.unknown.retain(|address| unclean.contains(address));
        let is_of_use = |unknown: &BTreeSet<String>, list: &[Server]| {
            let mut addresses = list.iter().map(|server| &server.address);
            addresses.any(|address| unclean.contains(address) && !unknown.contains(address))
        };
        self.lists.retain(|list| is_of_use(&self.unknown, list));
        while self.lists.iter().map(Vec::len).sum::<usize>() > FORMER_SERVERS_MAX {
            let oldest = addresses(&self.lists.remove(0));
            self.unknown.extend(oldest.intersection(unclean).cloned());
            self.lists.retain(|list| is_of_use(&self.unknown, list));
        }
    }
}

/// The servers of a pool, and the change of them that is under way.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResizeRecord {
    /// [`FORMAT`] or [`FORMAT_OF_SEVERAL`].
    pub format: u32,
    /// Grows with every phase.
    pub epoch: u64,
    /// How far it is.
    pub phase: Phase,
    /// The change is being taken back: it goes on to what was.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Keys that move are misses: there is no [`Phase::Pull`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cold: bool,
    /// How keys are placed: a fingerprint, to be compared.
    pub hash: String,
    /// The servers before the change; none in [`Phase::Steady`].
    pub old: Vec<Server>,
    /// The servers in force, or those that the change leads to.
    pub new: Vec<Server>,
    /// Addresses of servers that may have values of keys which they do not own.
    pub unclean: BTreeSet<String>,
    /// Those of them that nobody has looked at since the pool was first heard of: what they have may be somebody else's.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unproven: BTreeSet<String>,
    /// What unclean servers may have got. Releases that do not know of it leave it out when they write the record: then that is
    /// not known of any server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Former>,
    /// Who wanted it so.
    pub cause: String,
    /// A fingerprint of what was discovered when these servers were wanted, where servers are discovered: they count until
    /// something else is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
}

/// The former name of [`ResizeRecord`].
#[doc(hidden)]
pub type Ring = ResizeRecord;

/// What is known of a phase when somebody asks whether it is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// What all begin goes by it.
    pub heard: bool,
    /// All go by it, and what they began before it has ended, leases included.
    pub confirmed: bool,
    /// Whatever is worth a copy has one, or has had its time.
    pub copied: bool,
    /// How long ago it began.
    pub lasted: Duration,
}

/// So many servers that go at once are no accident, however small their pool is.
const GONE_MAX: usize = 1;
/// And so many percent of its pool.
const GONE_PERCENT_MAX: usize = 30;

/// Servers that a change takes out, so many that it looks like an accident: half of a list was lost, or the wrong one was
/// given. Somebody has to say that it is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AlarmingLoss {
    gone: usize,
    of: usize,
}

impl AlarmingLoss {
    /// That of a change from servers at the addresses `old` to `new`, if it is one.
    pub fn between(old: &BTreeSet<String>, new: &BTreeSet<String>) -> Option<Self> {
        let (gone, of) = (old.difference(new).count(), old.len());
        (gone > GONE_MAX && gone * 100 > of * GONE_PERCENT_MAX).then_some(Self { gone, of })
    }
}

impl fmt::Display for AlarmingLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { gone, of } = self;
        write!(
            f,
            "{gone} of {of} servers would go at once: if that is meant, POST /topology with \"force\": true. That also deletes everything \
             on servers which are new here"
        )
    }
}

impl ResizeRecord {
    /// A pool that has just been heard of: nobody knows what its servers hold.
    pub fn first(epoch: u64, hash: String, servers: Vec<Server>, cause: String) -> Self {
        Self {
            format: FORMAT,
            epoch,
            phase: Phase::Steady,
            given_up: false,
            cold: false,
            hash,
            old: Vec::new(),
            unclean: addresses(&servers),
            unproven: addresses(&servers),
            former: None,
            new: servers,
            cause,
            found: None,
        }
    }

    /// The beginning of a change to `servers`.
    #[must_use]
    pub fn fence(&self, hash: String, servers: Vec<Server>, cause: String) -> Self {
        Self {
            epoch: self.epoch + 1,
            phase: Phase::Fence,
            given_up: false,
            hash,
            old: self.new.clone(),
            new: servers,
            cause,
            ..self.clone()
        }
    }

    /// What follows, if anything does yet.
    #[must_use]
    pub fn next(&self, progress: &Progress) -> Option<Self> {
        let &Progress {
            heard,
            confirmed,
            copied,
            lasted,
        } = progress;
        match self.phase {
            Phase::Steady => None,
            Phase::Fence if heard && self.cold && !self.given_up => Some(self.advanced()),
            Phase::Fence if !confirmed && !self.given_up && lasted >= FENCE_MAX => self.taken_back(),
            Phase::Pull if !copied => None,
            Phase::Fence | Phase::Pull | Phase::Settle => confirmed.then(|| self.advanced()),
        }
    }

    /// The phase behind this one.
    #[must_use]
    pub fn advanced(&self) -> Self {
        match self.phase {
            Phase::Fence if self.given_up => self.steady(self.old.clone(), &self.new),
            // Epochs are counted as if there had been a `pull`, for them to say how many changes somebody may have missed.
            Phase::Fence if self.cold => self.at(Phase::Pull).at(Phase::Settle),
            Phase::Fence => self.at(Phase::Pull),
            Phase::Pull => self.at(Phase::Settle),
            Phase::Settle => self.steady(self.new.clone(), &self.old),
            Phase::Steady => self.clone(),
        }
    }

    /// The same, with nothing known of what its servers hold.
    #[must_use]
    pub fn distrusted(&self) -> Self {
        let mut distrusted = self.at(self.phase);
        distrusted.unclean.extend(addresses(&self.old));
        distrusted.unclean.extend(addresses(&self.new));
        distrusted.former = None;
        distrusted
    }

    /// Whether [`Self::distrusted`] would say nothing new.
    pub fn is_distrusted(&self) -> bool {
        let mut all = addresses(&self.old);
        all.extend(addresses(&self.new));
        all.is_subset(&self.unclean) && all.is_subset(&self.known_former().unknown)
    }

    /// The same when the server at `address` has nothing but values of keys that it owns.
    #[must_use]
    pub fn cleaned(&self, address: &str) -> Self {
        let mut cleaned = self.clone();
        cleaned.unclean.remove(address);
        cleaned.unproven.remove(address);
        let mut former = self.known_former();
        former.prune(&cleaned.unclean);
        cleaned.former = Some(former);
        cleaned
    }

    /// The lists by which the server at `address` may have got keys that it does not own; `None` if it may have any.
    pub fn placed_by(&self, address: &str) -> Option<Vec<&[Server]>> {
        let former = self.former.as_ref()?;
        let has_it = |list: &&[Server]| list.iter().any(|server| server.address == address);
        let lists: Vec<&[Server]> = former.lists.iter().map(Vec::as_slice).filter(has_it).collect();
        let is_known = !lists.is_empty() && !former.unknown.contains(address);
        is_known.then_some(lists)
    }

    fn known_former(&self) -> Former {
        let unknown = || Former {
            lists: Vec::new(),
            unknown: self.unclean.clone(),
        };
        self.former.clone().unwrap_or_else(unknown)
    }

    /// The way back; none from `settle`, when O has missed too much: what helps then is another change.
    #[must_use]
    pub fn taken_back(&self) -> Option<Self> {
        match self.phase {
            // Nobody has stored anything at a new owner.
            Phase::Fence if !self.given_up => Some(self.steady(self.old.clone(), &[])),
            Phase::Pull => Some(Self {
                given_up: true,
                ..self.at(Phase::Fence)
            }),
            Phase::Fence | Phase::Settle | Phase::Steady => None,
        }
    }

    fn at(&self, phase: Phase) -> Self {
        Self {
            epoch: self.epoch + 1,
            phase,
            ..self.clone()
        }
    }

    fn steady(&self, servers: Vec<Server>, left: &[Server]) -> Self {
        let mut steady = self.at(Phase::Steady);
        steady.unclean.extend(addresses(left));
        let mut former = self.known_former();
        former.lists.retain(|list| list != left);
        former.lists.push(left.to_vec());
        former.prune(&steady.unclean);
        steady.former = Some(former);
        Self {
            format: FORMAT,
            given_up: false,
            cold: false,
            old: Vec::new(),
            new: servers,
            ..steady
        }
    }
}

/// Where the servers are.
pub fn addresses(servers: &[Server]) -> BTreeSet<String> {
    servers.iter().map(|server| server.address.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        AlarmingLoss, FENCE_MAX, FORMER_SERVERS_MAX, Phase, Progress, ResizeRecord, Server, addresses,
    };
    use crate::server::Weight;

    fn servers(names: &str) -> Vec<Server> {
        let server = |name: &str| Server {
            name: name.to_owned(),
            address: format!("{name}:1"),
            weight: Weight::ONE,
        };
        names.split(' ').map(server).collect()
    }

    fn describe(record: &ResizeRecord) -> String {
        let names = |servers: &[Server]| {
            let names: Vec<&str> = servers.iter().map(|server| server.name.as_str()).collect();
            names.join("")
        };
        format!(
            "{} {}>{}",
            record.phase.name(),
            names(&record.old),
            names(&record.new)
        )
    }

    fn fence() -> ResizeRecord {
        let mut record = ResizeRecord::first(1, "h".to_owned(), servers("a b"), "flags".to_owned());
        record.unclean.clear();
        record.unproven.clear();
        record.fence("h".to_owned(), servers("b c"), "POST /topology".to_owned())
    }

    const DONE: Progress = Progress {
        heard: true,
        confirmed: true,
        copied: true,
        lasted: Duration::ZERO,
    };

    /// The phases from `record` on, each as soon as it may begin.
    fn way(mut record: ResizeRecord) -> Vec<String> {
        let mut way = vec![describe(&record)];
        while let Some(next) = record.next(&DONE) {
            assert_eq!(next.epoch, record.epoch + 1);
            way.push(describe(&next));
            record = next;
        }
        way.push(format!("{:?}", record.unclean));
        way
    }

    #[test]
    fn a_change_goes_through_its_phases_and_leaves_the_old_servers_unclean() {
        assert_eq!(
            way(fence()),
            [
                "fence ab>bc",
                "pull ab>bc",
                "settle ab>bc",
                "steady >bc",
                r#"{"a:1", "b:1"}"#
            ]
        );
    }

    #[test]
    fn a_change_that_is_given_up_goes_back_the_way_it_came() {
        let withdrawn = fence().taken_back().expect("from fence");
        assert_eq!(way(withdrawn), ["steady >ab", "{}"]);
        let pull = fence().advanced();
        let back = pull.taken_back().expect("from pull");
        assert_eq!(back.taken_back(), None, "once is enough");
        assert_eq!(way(back), ["fence ab>bc", "steady >ab", r#"{"b:1", "c:1"}"#]);
        assert_eq!(pull.advanced().taken_back(), None, "too late");
    }

    #[test]
    fn a_cold_change_copies_nothing_and_waits_only_until_all_have_heard_of_it() {
        let cold = ResizeRecord {
            cold: true,
            ..fence()
        };
        let unconfirmed = Progress {
            confirmed: false,
            copied: false,
            ..DONE
        };
        let settle = cold.next(&unconfirmed).expect("all have heard of it");
        assert_eq!(describe(&settle), "settle ab>bc");
        assert_eq!(settle.epoch, cold.epoch + 2, "counted like a warm one");
        assert_eq!(settle.next(&unconfirmed), None, "O may still be written to");
        assert_eq!(way(settle)[1..], ["steady >bc", r#"{"a:1", "b:1"}"#]);
        let unheard = Progress {
            heard: false,
            ..unconfirmed
        };
        assert_eq!(cold.next(&unheard), None);
        let late = Progress {
            lasted: FENCE_MAX,
            ..unheard
        };
        assert_eq!(
            cold.next(&late).map(|record| describe(&record)),
            Some("steady >ab".to_owned())
        );
    }

    /// As it was given to `server` by which lists; `any` if that is not known.
    fn placed(record: &ResizeRecord, server: &str) -> String {
        let Some(lists) = record.placed_by(&format!("{server}:1")) else {
            return "any".to_owned();
        };
        let names = |list: &[Server]| list.iter().map(|server| server.name.as_str()).collect();
        lists.into_iter().map(names).collect::<Vec<String>>().join(" ")
    }

    /// The record once `of` has changed to these servers.
    fn changed(of: &ResizeRecord, to: &str) -> ResizeRecord {
        let mut record = of.fence("h".to_owned(), servers(to), "test".to_owned());
        while let Some(next) = record.next(&DONE) {
            record = next;
        }
        record
    }

    #[test]
    fn it_is_known_by_which_lists_servers_got_what_they_are_to_forget() {
        let first = ResizeRecord::first(1, "h".to_owned(), servers("a b"), "flags".to_owned());
        assert_eq!(placed(&first, "a"), "any", "nobody has looked at it yet");
        let clean = first.cleaned("a:1").cleaned("b:1");
        let record = changed(&changed(&clean, "b c"), "c d");
        let of_all = ["a", "b", "c"].map(|server| placed(&record, server));
        assert_eq!(of_all, ["ab", "ab bc", "bc"]);
        let record = changed(&record.cleaned("b:1"), "b c");
        let of_unclean = ["a", "c", "d"].map(|server| placed(&record, server));
        assert_eq!(of_unclean, ["ab", "bc cd", "cd"]);
        assert_eq!(placed(&record.distrusted(), "c"), "any");
        let written_by_an_older_release = ResizeRecord {
            former: None,
            ..record
        };
        let next = changed(&written_by_an_older_release, "c e");
        assert_eq!(placed(&next, "c"), "any");
        assert_eq!(placed(&next, "b"), "bc", "it was clean");
    }

    #[test]
    fn a_record_names_only_so_many_former_servers() {
        let many = |first: usize| {
            let names: Vec<String> = (first..first + 300).map(|number| format!("n{number}")).collect();
            names.join(" ")
        };
        let mut record = ResizeRecord::first(1, "h".to_owned(), servers(&many(0)), "flags".to_owned());
        record.unclean.clear();
        for first in 1..20 {
            record = changed(&record, &many(first));
        }
        let former = record.former.as_ref().expect("it is known");
        assert_eq!(former.lists.len(), FORMER_SERVERS_MAX / 300);
        assert_eq!(placed(&record, "n0"), "any", "it left too long ago");
        assert_ne!(placed(&record, "n317"), "any");
    }

    #[test]
    fn who_takes_out_much_of_a_pool_is_asked_whether_that_is_meant() {
        for (old, new, gone) in [
            ("a b", "a", None),
            ("a b", "c d", Some(2)),
            ("a b c d e f g", "a b c d e", None),
            ("a b c d e f", "a b c d x y z", Some(2)),
            ("a b c d", "a b c d e f", None),
        ] {
            let loss = AlarmingLoss::between(&addresses(&servers(old)), &addresses(&servers(new)));
            assert_eq!(loss.map(|loss| loss.gone), gone, "{old} to {new}");
        }
    }

    #[test]
    fn a_phase_waits_for_all_and_pull_for_the_copies() {
        let unconfirmed = Progress {
            confirmed: false,
            ..DONE
        };
        let uncopied = Progress {
            copied: false,
            ..DONE
        };
        let late = Progress {
            lasted: FENCE_MAX,
            ..unconfirmed
        };
        let phases = [fence(), fence().advanced(), fence().advanced().advanced()];
        let next = |progress| {
            phases
                .each_ref()
                .map(|record| record.next(&progress).map(|next| next.phase))
        };
        assert_eq!(next(unconfirmed), [None; 3]);
        assert_eq!(next(uncopied), [Some(Phase::Pull), None, Some(Phase::Steady)]);
        assert_eq!(
            next(late),
            [Some(Phase::Steady), None, None],
            "a fence costs what is set meanwhile"
        );
    }

    #[test]
    fn it_is_written_as_the_documents_say() {
        let json = serde_json::to_string(&fence()).unwrap();
        assert_eq!(
            json,
            r#"{"format":1,"epoch":2,"phase":"fence","hash":"h","old":[{"name":"a","address":"a:1","weight":1.0},{"name":"b","address":"b:1","weight":1.0}],"new":[{"name":"b","address":"b:1","weight":1.0},{"name":"c","address":"c:1","weight":1.0}],"unclean":[],"cause":"POST /topology"}"#
        );
        assert_eq!(serde_json::from_str::<ResizeRecord>(&json).unwrap(), fence());
    }

    #[test]
    fn the_former_name_still_works() {
        let record = super::Ring { ..fence() };
        assert_eq!(record, fence());
    }
}
