//! The state machine and the shared record for changing a pool's servers. In each phase, every key has one
//! owner for reads and one for writes. This module does no I/O and reads no clock.
//!
//! A key *moves* if its old owner, **O**, differs from its new owner, **N**. Keys that do not move are
//! unaffected.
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
//! A phase begins when all routers have confirmed the previous one. A router confirms a phase when its new
//! requests follow that phase and its earlier requests have finished. So any two routers are at most one
//! phase apart.
//!
//! A cold change is the exception: it leaves `fence` as soon as all routers apply that phase to new requests.
//! Earlier requests can only have written to O, which is no longer read.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::server::Weight;

/// The format version of the resize records that this release writes.
pub const FORMAT: u32 = 1;
/// The record format for a pool that is resized at the same time as another pool. It has the fields of
/// format 1, and is the highest one that a router of 0.6.0 reads.
pub const FORMAT_OF_SEVERAL: u32 = 2;
/// How long a placeholder on a key that is being copied lasts. Placeholders expire because the router that holds one may
/// have died.
pub const CLAIM_TTL: Duration = Duration::from_secs(5);
/// The time limit for confirming the `fence` phase. After it the change is rolled back, because writes to
/// moving keys wait during `fence`.
pub const FENCE_MAX: Duration = Duration::from_secs(2);

/// The phase of a resize, which determines how moving keys are read and written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// Every key has one owner.
    Steady,
    /// Reads go to the old owner first. Deletes go to both owners, and other writes wait.
    Fence,
    /// Reads go to the new owner, and missing items are copied from the old owner. Writes delete the key at
    /// the old owner, then go to the new one.
    Pull,
    /// Reads go to the new owner. Writes delete the key at the old owner, then go to the new one.
    Settle,
}

impl Phase {
    /// The name of the phase in the serialized record.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Steady => "steady",
            Self::Fence => "fence",
            Self::Pull => "pull",
            Self::Settle => "settle",
        }
    }
}

/// A server entry in the resize record that all routers share.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Server {
    /// The name that is hashed to place keys.
    pub name: String,
    /// The address in configuration syntax: `HOST:PORT`, optionally with `:ascii:tls`, or `unix:PATH`.
    pub address: String,
    /// The server's relative share of the keys. See [`Weight`].
    pub weight: Weight,
}

/// Ends the `cause` of a change that was cut short. Stored records and routers of 0.6.0 spell it so.
const CUT_SHORT: &str = " (cut short)";
/// Is added to the `cause` of a change that copies from a server without a key list.
const ON_DEMAND: &str = " (only keys in use)";

/// The limit on the total number of servers in a pool's former server lists. It keeps the record small.
const FORMER_SERVERS_MAX: usize = 2000;
/// The most servers that a record remembers after their lists are gone. One that is forgotten and returns counts as a
/// stranger, so it is not used with its items.
const UNLISTED_SERVERS_MAX: usize = 1000;

/// A pool's earlier server lists. They show which stale keys a server may still hold until it is cleaned.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Former {
    /// Earlier server lists, oldest first.
    pub lists: Vec<Vec<Server>>,
    /// The addresses of servers that may hold a stale value of any key, because the earlier server lists are
    /// unknown for them.
    pub unknown: BTreeSet<String>,
}

impl Former {
    /// Drops the earlier server lists that no server with stale items (`unclean`) needs. Then drops the oldest
    /// lists until the size limit is met.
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

/// A pool's server list and the state of the resize in progress, if any.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResizeRecord {
    /// The format version of this record: [`FORMAT`] or [`FORMAT_OF_SEVERAL`].
    pub format: u32,
    /// A counter that increases with every phase change.
    pub epoch: u64,
    /// The current phase of the resize.
    pub phase: Phase,
    /// The resize is being rolled back to the old server list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Items are not copied, so moved keys become misses. [`Phase::Pull`] is skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cold: bool,
    /// A fingerprint of the hash settings, used to check that routers place keys the same way.
    pub hash: String,
    /// The servers before the change; none in [`Phase::Steady`].
    pub old: Vec<Server>,
    /// The current servers or, during a resize, the target servers.
    pub new: Vec<Server>,
    /// Addresses of servers that may have values of keys which they do not own.
    pub unclean: BTreeSet<String>,
    /// The servers that have not been checked since the pool was created. They may hold another application's
    /// data.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unproven: BTreeSet<String>,
    /// The earlier server lists, which show what stale keys each server may hold. A stored record can lack
    /// them, and any key may then be stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Former>,
    /// What requested the change, such as `POST /topology`.
    pub cause: String,
    /// With service discovery, a fingerprint of the discovery result at the time this server list was
    /// requested. The list stays in effect until discovery returns a different result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
}

/// The inputs for deciding whether a resize phase is finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Applied: all routers use the phase for new requests.
    pub heard: bool,
    /// All routers apply the phase, and their earlier requests and leases have ended.
    pub confirmed: bool,
    /// All items worth copying have been copied, or the time for copying is up.
    pub copied: bool,
    /// The time since the phase began.
    pub lasted: Duration,
}

/// Removing up to this many servers at once needs no confirmation, however small the pool is.
const GONE_MAX: usize = 1;
/// Removing up to this percentage of a pool at once needs no confirmation.
const GONE_PERCENT_MAX: usize = 30;

/// A change that removes so many servers that it looks like a mistake, such as a truncated or wrong list. An
/// operator must confirm it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AlarmingLoss {
    gone: usize,
    of: usize,
}

impl AlarmingLoss {
    /// Compares the addresses `old` and `new`. Returns `None` unless the change removes suspiciously many
    /// servers.
    pub fn between(old: &BTreeSet<String>, new: &BTreeSet<String>) -> Option<Self> {
        let gone = old.difference(new).count();
        let of = old.len();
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
    /// The first record of a new pool. All servers are marked as possibly holding stale items, because their
    /// contents are unknown.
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

    /// The record that starts a resize to `servers`.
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

    /// The record for the next phase, or `None` if the current phase is not finished.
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

    /// Notes that a limit or an operator has ended the copying before all items were copied. The note lasts until the
    /// next change begins.
    pub fn cut_short(&mut self) {
        self.cause.push_str(CUT_SHORT);
    }

    /// Whether the running or the last change was [cut short](Self::cut_short).
    pub fn was_cut_short(&self) -> bool {
        self.cause.ends_with(CUT_SHORT)
    }

    /// Notes that an old server does not list its keys, so that the reads of clients must move them.
    pub fn copy_on_demand(&mut self) {
        self.cause.push_str(ON_DEMAND);
    }

    /// Whether the change [copies on demand](Self::copy_on_demand) now.
    pub fn copies_on_demand(&self) -> bool {
        self.phase == Phase::Pull && self.cause.ends_with(ON_DEMAND)
    }

    /// Advances the record to the next phase unconditionally.
    #[must_use]
    pub fn advanced(&self) -> Self {
        match self.phase {
            Phase::Fence if self.given_up => self.steady(self.old.clone(), &self.new),
            // Count an epoch for the skipped `pull` phase too, so that the epoch difference shows how many
            // changes a router may have missed.
            Phase::Fence if self.cold => self.at(Phase::Pull).at(Phase::Settle),
            Phase::Fence => self.at(Phase::Pull),
            Phase::Pull => self.at(Phase::Settle),
            Phase::Settle => self.steady(self.new.clone(), &self.old),
            Phase::Steady => self.clone(),
        }
    }

    /// A copy of the record that marks every server as possibly holding a stale value of any key.
    #[must_use]
    pub fn distrusted(&self) -> Self {
        let mut distrusted = self.at(self.phase);
        distrusted.unclean.extend(addresses(&self.old));
        distrusted.unclean.extend(addresses(&self.new));
        distrusted.former = None;
        distrusted
    }

    /// Whether the record already marks every server as possibly holding a stale value of any key, as
    /// [`Self::distrusted`] does.
    pub fn is_distrusted(&self) -> bool {
        let mut all = addresses(&self.old);
        all.extend(addresses(&self.new));
        all.is_subset(&self.unclean) && all.is_subset(&self.known_former().unknown)
    }

    /// A copy of the record that marks the server at `address` as clean: it holds only keys that it owns.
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

    /// The earlier server lists under which the server at `address` may have received keys that it no longer
    /// owns. `None` if it may hold any key.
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

    /// The record that rolls the resize back. Returns `None` from `settle` onwards, because the old owners
    /// have missed too many writes. Only a new resize can undo the change then.
    #[must_use]
    pub fn taken_back(&self) -> Option<Self> {
        match self.phase {
            // No router has stored anything on a new owner yet.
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
        let recent = &addresses(&servers) | &addresses(left);
        for address in (&former.unknown - &recent).iter().skip(UNLISTED_SERVERS_MAX) {
            former.unknown.remove(address);
            steady.unclean.remove(address);
            steady.unproven.remove(address);
        }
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

/// The set of the servers' addresses.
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

    /// Runs the resize from `record` to its end. Returns a description of each phase, then the unclean
    /// servers.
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
    fn a_cancelled_change_rolls_back_to_the_old_servers() {
        let withdrawn = fence().taken_back().expect("from fence");
        assert_eq!(way(withdrawn), ["steady >ab", "{}"]);
        let pull = fence().advanced();
        let back = pull.taken_back().expect("from pull");
        assert_eq!(back.taken_back(), None, "once is enough");
        assert_eq!(way(back), ["fence ab>bc", "steady >ab", r#"{"b:1", "c:1"}"#]);
        assert_eq!(pull.advanced().taken_back(), None, "too late");
    }

    #[test]
    fn a_cold_change_copies_nothing_and_waits_only_until_all_routers_apply_it() {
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

    /// Describes the earlier lists under which `server` received keys, or returns `any` if they are unknown.
    fn placed(record: &ResizeRecord, server: &str) -> String {
        let Some(lists) = record.placed_by(&format!("{server}:1")) else {
            return "any".to_owned();
        };
        let names = |list: &[Server]| list.iter().map(|server| server.name.as_str()).collect();
        lists.into_iter().map(names).collect::<Vec<String>>().join(" ")
    }

    /// The record after a complete resize from `of` to the servers `to`.
    fn changed(of: &ResizeRecord, to: &str) -> ResizeRecord {
        let mut record = of.fence("h".to_owned(), servers(to), "test".to_owned());
        while let Some(next) = record.next(&DONE) {
            record = next;
        }
        record
    }

    #[test]
    fn the_record_tracks_the_former_lists_of_unclean_servers() {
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
    fn the_number_of_former_servers_in_a_record_is_limited() {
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
    fn a_record_stays_small_although_each_server_has_a_new_address() {
        let many =
            |round: usize| Vec::from_iter((0..300).map(|number| format!("n{round}-{number}"))).join(" ");
        let mut record = ResizeRecord::first(1, "h".to_owned(), servers(&many(0)), "flags".to_owned());
        for round in 1..30 {
            record = changed(&record, &many(round));
        }
        let remembered = record.unclean.len().max(record.unproven.len());
        assert!(
            remembered <= FORMER_SERVERS_MAX + super::UNLISTED_SERVERS_MAX,
            "{remembered}"
        );
        assert!(addresses(&servers(&many(28))).is_subset(&record.unclean));
    }

    #[test]
    fn removing_much_of_a_pool_needs_confirmation() {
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
    fn a_phase_waits_for_confirmation_and_pull_also_waits_for_copying() {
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
    fn the_record_serializes_to_the_documented_json() {
        let json = serde_json::to_string(&fence()).unwrap();
        assert_eq!(
            json,
            r#"{"format":1,"epoch":2,"phase":"fence","hash":"h","old":[{"name":"a","address":"a:1","weight":1.0},{"name":"b","address":"b:1","weight":1.0}],"new":[{"name":"b","address":"b:1","weight":1.0},{"name":"c","address":"c:1","weight":1.0}],"unclean":[],"cause":"POST /topology"}"#
        );
        assert_eq!(serde_json::from_str::<ResizeRecord>(&json).unwrap(), fence());
    }
}
