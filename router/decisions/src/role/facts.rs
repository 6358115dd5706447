//! What routers know about the coordinator's role, and report to each other.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::member::Member;
use coordination::Term;
use serde::{Deserialize, Serialize};

/// The most addresses of routers, and of servers, in one report or item.
pub const ADDRESSES_MAX: usize = 64;

/// The fact that a router is the coordinator in a term. A higher claim replaces a lower one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    pub term: Term,
    pub router: String,
    pub name: String,
    /// The coordinator's admin address.
    pub address: Option<String>,
    /// When a moved state directory made this claim without a witness. It may be a clone, so it yields to a coordinator
    /// that was running then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presumed_unix_ms: Option<u64>,
    /// The voters that have elected the coordinator, and will elect the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Group>,
}

/// The Raft group of a cluster with three or more members. A promotion by force ends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Group {
    pub id: u64,
    /// The number of the term in which it was founded. Raft's terms count on from there.
    pub founded_in: u64,
}

/// A member's node in the group of its claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voting {
    pub node: u64,
    /// The place in the log of the newest voters that it knows, and their names.
    pub index: u64,
    pub voters: BTreeSet<String>,
}

impl Claim {
    pub fn is_of_cluster(&self, other: &Self) -> bool {
        self.term.origin == other.term.origin
    }

    /// The claim of `router` after a promotion.
    #[must_use]
    pub fn promoted(&self, router: &Report) -> Self {
        router.claim_of(Term {
            origin: self.term.origin.clone(),
            number: self.term.number.saturating_add(1),
            promoted: router.router.clone(),
            resumed: 0,
        })
    }

    /// The claim of `router` after it has won Raft's `term` in `group`.
    #[must_use]
    pub fn elected(&self, router: &Report, group: Group, term: u64) -> Self {
        let mut claim = self.promoted(router);
        claim.term.number = group.founded_in.saturating_add(term);
        claim.group = Some(group);
        claim
    }

    /// The claim of `router` when it returns to the role. It stays the same if the followers need not notice anything.
    #[must_use]
    pub fn resumed(&self, router: &Report, has_all_records: bool) -> Self {
        let is_same = has_all_records && (&self.router, &self.address) == (&router.router, &router.address);
        if is_same {
            return self.clone();
        }
        router.claim_of(Term {
            resumed: self.term.resumed.saturating_add(1),
            ..self.term.clone()
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    /// The router is the coordinator, and no other router has a session there.
    Alone,
    Coordinator,
    Follower,
    /// The router has no coordinator, or does not reach it.
    #[serde(other)]
    Stranded,
}

/// What a router says of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The value of `--cluster`.
    pub cluster: String,
    pub router: String,
    pub name: String,
    pub address: Option<String>,
    pub claim: Option<Claim>,
    pub standing: Standing,
    /// See [`is_established`](super::is_established).
    pub is_established: bool,
    /// Whether `servers` come from a cluster's records, and not from the router's configuration.
    pub has_records: bool,
    pub servers: BTreeSet<String>,
    /// The admin addresses of the other routers.
    pub routers: BTreeSet<String>,
    /// Set if the router is a part of `hearth serve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presence: Option<Presence>,
    /// Set while it runs a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voting: Option<Voting>,
}

/// What a member says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Presence {
    pub member: Member,
    /// The address at which the pool had its server when it last looked.
    pub placed_at: Option<String>,
    /// Whether it is about to restart at an address that `--join` names.
    pub is_returning: bool,
    /// Whether it may become the coordinator: its server is in the pool, it can write its state, and it is not stopping.
    pub may_lead: bool,
    /// For how long it has been running without an answer from the coordinator.
    pub unheard_ms: u64,
    /// Whether it lacks the coordinator, and reaches more than half of the members with servers.
    pub has_majority: bool,
    pub security: Option<Security>,
    /// The id of the key that its token file gives.
    pub key: Option<String>,
}

impl Presence {
    /// The name under which the member votes: that of its place in the pool, which outlasts a new host name.
    pub fn voter_name(&self) -> &str {
        (self.member.server.as_ref()).map_or(&self.member.name, |server| &server.name)
    }
}

/// What a member's server demands of routers, and its router offers. All members need the same.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    pub authentication: bool,
    pub tls: bool,
}

impl Report {
    pub const fn is_coordinator(&self) -> bool {
        matches!(self.standing, Standing::Alone | Standing::Coordinator)
    }

    pub fn is_in_touch(&self) -> bool {
        self.standing != Standing::Stranded
    }

    pub(super) fn shares_servers(&self, other: &Self) -> bool {
        !self.servers.is_disjoint(&other.servers)
    }

    pub(super) fn is_at_address_of(&self, claim: &Claim) -> bool {
        self.address.is_some() && self.address == claim.address
    }

    pub(super) fn claim_of(&self, term: Term) -> Claim {
        Claim {
            term,
            router: self.router.clone(),
            name: self.name.clone(),
            address: self.address.clone(),
            presumed_unix_ms: None,
            group: None,
        }
    }
}

/// The item on the servers. It can be old, so it only raises a term or names routers to ask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Post {
    #[serde(default)]
    pub(super) format: PostFormat,
    pub claim: Claim,
    pub routers: BTreeSet<String>,
}

/// An item of another format does not parse, so routers ignore it. An item without this field has the first one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum PostFormat {
    #[default]
    #[serde(rename = "1")]
    First,
}

/// What a changed `--coordinator` demands. An unchanged value demands nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// It has become `own`.
    Lead,
    /// It has become the address of one router.
    Follow,
}

impl Order {
    /// `before` is the value of the last start, if the state directory has it. `named` has the addresses in `now`.
    pub fn of(before: Option<&str>, now: &str, named: &[String]) -> Option<Self> {
        match named {
            _ if before.is_none_or(|before| before == now) => None,
            [] => Some(Self::Lead),
            [_] => Some(Self::Follow),
            _ => None,
        }
    }
}

/// What a router knows of itself.
#[derive(Debug, Clone)]
pub struct Own {
    pub report: Report,
    /// Whether `--coordinator` is `own`.
    pub may_found: bool,
    pub order: Option<Order>,
    /// The claim under which the store in the state directory was last served. A copy of the directory has it too.
    pub held: Option<Claim>,
    /// The address to which the router sends its requests for the coordinator.
    pub via: Option<String>,
    /// For how long this router has reached a server, and has seen no sign of a coordinator.
    pub silence: Duration,
    /// When this process took the role, if it has.
    pub leads_since_unix_ms: Option<u64>,
}

impl Own {
    /// Whether this router has the store of its coordinator in another place than before, and no coordinator.
    pub fn awaits_witness(&self) -> bool {
        self.held.is_some() && self.held == self.report.claim && !self.report.is_in_touch()
    }

    /// Whether `claim` wrongly presumes that this router's coordinator has ended.
    pub(super) fn disproves(&self, claim: &Claim) -> bool {
        let promotion = |claim: &Claim| Term {
            resumed: 0,
            ..claim.term.clone()
        };
        let is_resumption = |mine: &Claim| mine < claim && promotion(mine) == promotion(claim);
        let was_running = match self.report.is_coordinator() {
            true => self.leads_since_unix_ms < claim.presumed_unix_ms,
            false => self.report.is_in_touch() && claim.presumed_unix_ms.is_some(),
        };
        was_running
            && self.report.claim.as_ref().is_some_and(is_resumption)
            && !host::without(host::Rule::ClonesYield)
    }

    /// Whether the role is this router's, unless the router of `claim` turns out to be running.
    pub fn may_inherit(&self, claim: &Claim) -> bool {
        claim.router == self.report.router
            || self.held.as_ref() == Some(claim)
            || self.report.is_at_address_of(claim)
    }
}

#[derive(Debug, Clone)]
pub struct Answer {
    /// The address that was asked, and whether `--coordinator` names it.
    pub via: String,
    pub is_named: bool,
    pub report: Report,
}

/// What one round of questions has found so far.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// The answers of the other routers with the same `--cluster`.
    pub answers: Vec<Answer>,
    /// The addresses of routers that have no part in the role: those that lack its admin path, and those of other
    /// clusters. The value is whether `--coordinator` names the address.
    pub without_role: Vec<(String, bool)>,
    pub posted: Vec<Claim>,
    /// Whether all who were asked have answered, or have had their time.
    pub is_complete: bool,
}

impl Heard {
    /// The answers of the routers that follow `claim`, and reach its coordinator or are it.
    pub fn in_touch_with<'h>(&'h self, claim: &'h Claim) -> impl Iterator<Item = &'h Answer> {
        let answers = self.answers.iter();
        answers
            .filter(move |answer| answer.report.claim.as_ref() == Some(claim) && answer.report.is_in_touch())
    }

    /// The answer of the coordinator of `claim`. An address that the operator has named may be the only one that works.
    pub(super) fn of_coordinator<'h>(&'h self, claim: &'h Claim) -> Option<&'h Answer> {
        let answers = self
            .in_touch_with(claim)
            .filter(|answer| answer.report.is_coordinator());
        answers.max_by_key(|answer| answer.is_named)
    }
}
