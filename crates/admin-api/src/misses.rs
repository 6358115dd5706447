//! Why reads miss, and what each event has cost.

use std::collections::BTreeMap;

use miss_reason::ByReason;
use serde::{Deserialize, Serialize};

/// `GET /misses` for one router, and `GET /cluster/misses` for all. The figures are up to two seconds old.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Misses {
    /// The time at the router that answers, in Unix seconds. Events are dated by the same clock.
    pub now_unix: u64,
    /// Whether the figures of all routers that were asked for are included.
    pub is_complete: bool,
    /// The misses since each router's start, by pool.
    pub pools: BTreeMap<String, ByReason>,
    /// The misses per second in the last minute.
    pub per_second: ByReason,
    /// What is known of these misses beyond their reasons, such as `too_large`. The advice depends on it.
    pub causes_per_second: BTreeMap<String, f64>,
    /// The gets per second in the last minute.
    pub gets_per_second: f64,
    /// Names the main reason of the last minute, and what helps. `None` without misses.
    pub sentence: Option<String>,
    /// The events of the last week, oldest first. One that several routers have seen is listed once.
    pub events: Vec<Event>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// Something that has happened to the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Event {
    /// When the router noticed the event, in Unix seconds.
    pub at: u64,
    /// For example "b restarted empty".
    pub text: String,
    /// How many events with this text the entry stands for.
    pub times: u32,
    /// `None` for an event whose cost is not counted, such as one that cannot remove items.
    pub price: Option<Price>,
    /// What an event with a price has hit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<About>,
    #[serde(flatten)]
    pub more: crate::More,
}

impl Event {
    /// Whether both say the same, apart from their times and costs. Two routers may use other words for that.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let kind = |event: &Self| event.price.as_ref().map(|price| price.kind);
        match (&self.about, &other.about) {
            (Some(own), Some(theirs)) => own == theirs && kind(self) == kind(other),
            _ => self.text == other.text,
        }
    }
}

/// What an event has hit. With none of this, it is the whole cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct About {
    /// The names of the servers of an outage, a restart or a flush, in order.
    pub servers: Vec<String>,
    /// The pool whose keys have moved.
    pub pool: Option<String>,
    /// The patterns of deleted keys, such as `user:*`. They are masked like other keys.
    pub keys: Vec<String>,
    /// Whether a router has emptied the server, which has not restarted.
    pub is_emptied: bool,
}

/// What an event has cost so far.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Price {
    pub kind: EventKind,
    /// The misses that would have been hits without the event.
    pub hits_lost: u64,
    /// The requests of clients that no server has answered during an outage. Simultaneous outages share them.
    pub failed_requests: u64,
    /// How long the event has lowered the hit rate. `None` while it still does, or until reads have shown its end.
    pub normal_after_seconds: Option<u64>,
    /// Whether a router has restarted while the event lowered its hit rate, so that later misses are not included.
    pub is_cut_short: bool,
    /// For example "about 12,400 hits lost, back to normal after 3 minutes".
    pub text: String,
}

impl Price {
    /// Whether it can still grow.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.normal_after_seconds.is_none() && !self.is_cut_short
    }
}

/// The ways in which an event can remove items, or hide them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A server does not answer, or an operator has drained it.
    Outage,
    /// A server has restarted, or the router has emptied it.
    Restart,
    /// `flush_all`, at one server or at several.
    Flush,
    /// A delete by prefix, or of all keys of a table.
    DeleteByPrefix,
    /// Keys have moved to other servers with their values.
    WarmChange,
    /// Keys have moved to other servers without their values.
    ColdChange,
    /// A failing server was taken out of its pool's ring, or put back.
    Ejection,
    /// The routes have changed, so keys may have moved to other pools.
    Configuration,
    /// A kind of a later release.
    #[default]
    #[serde(other)]
    Other,
}

impl EventKind {
    /// All kinds of this release.
    pub const ALL: &[Self] = &[
        Self::Outage,
        Self::Restart,
        Self::Flush,
        Self::DeleteByPrefix,
        Self::WarmChange,
        Self::ColdChange,
        Self::Ejection,
        Self::Configuration,
    ];

    /// The name in metrics and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::Restart => "restart",
            Self::Flush => "flush",
            Self::DeleteByPrefix => "delete_by_prefix",
            Self::WarmChange => "warm_change",
            Self::ColdChange => "cold_change",
            Self::Ejection => "ejection",
            Self::Configuration => "configuration",
            Self::Other => "other",
        }
    }

    /// The kind with this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let known = Self::ALL.iter().find(|kind| kind.name() == name);
        known.copied().unwrap_or_default()
    }
}
