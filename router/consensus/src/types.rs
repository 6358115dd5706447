//! The types of a group's log, and its timers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use openraft::SnapshotPolicy;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use crate::runtime::OfHost;

pub type GroupId = u64;
pub type NodeId = u64;
pub type Records = BTreeMap<String, String>;

/// The member that runs a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    pub name: String,
    pub address: String,
}

/// The records that a leader writes or removes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Change {
    /// The term of the leader whose records it was made from. In another term, it changes nothing.
    pub term: u64,
    pub records: BTreeMap<String, Option<String>>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.records.len())
    }
}

openraft::declare_raft_types!(
    pub(crate) Types:
        D = Change,
        R = bool,
        Node = Voter,
        // The default allows several leaders in a term, but a term must name one coordinator.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
        AsyncRuntime = OfHost,
);

pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Voters = alias::StoredMembershipOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Records>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;

const HEARTBEAT_MS: u64 = 200;
/// A follower begins an election after the upper limit, and a further random time between the two.
const ELECTION_MIN_MS: u64 = 800;
const ELECTION_MAX_MS: u64 = 1200;
/// A leader that no majority has answered for this long resigns, because the others may have elected another one.
pub(crate) const UNHEARD_MAX: Duration = Duration::from_millis(ELECTION_MAX_MS + ELECTION_MIN_MS);
/// The timeout of a request. `openraft` would allow an append less than a heartbeat, which no slow disk meets.
pub(crate) const REQUEST_MAX: Duration = Duration::from_millis(1500);
/// A leader resigns if a change takes longer, since its small packets alone may pass. Snapshots get this long too.
pub(crate) const COMMIT_MAX: Duration = Duration::from_secs(5);
/// The whole log is written at each change, so it is kept short: at most twice this many applied entries.
const ENTRIES_KEPT: u64 = 4;

const _: () =
    assert!(4 * HEARTBEAT_MS <= ELECTION_MIN_MS && REQUEST_MAX.as_millis() < UNHEARD_MAX.as_millis());

pub(crate) fn config() -> openraft::Config {
    openraft::Config {
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: ELECTION_MIN_MS,
        election_timeout_max: ELECTION_MAX_MS,
        enable_pre_vote: Some(true),
        backoff: Some("50ms 100ms 200ms ...400ms".to_owned()),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES_KEPT),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        max_payload_entries: ENTRIES_KEPT,
        // A leader must not panic at a revert that the counts of saves have not shown.
        allow_log_reversion: Some(true),
        ..Default::default()
    }
}
