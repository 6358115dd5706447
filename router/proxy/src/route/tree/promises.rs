//! Says whether a configuration keeps the promises Fresh and Warm, and why not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use admin_api::promises::Unkept;

use super::neighbours::Neighbours;
use super::reach::{self, Findings, InStep, Unreached};
use crate::route::config::defaults::Setup;
use crate::route::config::definition::Definition;
use crate::route::config::regions::keeps_prefix;
use crate::route::engine::effect::Gap;
use crate::route::engine::{Blueprint, Breaks, Effect};
use crate::route::pool::checked::{PoolView, Usage};

/// A line names at most this many reasons.
const REASONS_MAX: usize = 4;

/// Why a promise does not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// Completes "because …".
    pub why: String,
    /// Completes "Instead, …".
    pub instead: String,
    /// Whether it concerns only the keys whose writes overlap.
    pub needs_overlap: bool,
}

/// A promise holds if it has no reasons.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Promises {
    pub fresh: Vec<Reason>,
    pub warm: Vec<Reason>,
}

fn reason(why: impl Into<String>, instead: &str) -> Reason {
    Reason {
        why: why.into(),
        instead: instead.to_owned(),
        needs_overlap: false,
    }
}

/// What the promises are derived from.
pub(super) struct Routes<'c> {
    pub root: &'c Blueprint,
    pub pools: &'c [PoolView],
    pub definition: &'c Definition,
    pub setup: Setup,
}

impl Routes<'_> {
    pub(super) fn promises(&self) -> Promises {
        let mut promises = Promises::default();
        let neighbours = Neighbours::new(self.pools);
        let Findings {
            unreached,
            read_pools,
            in_step,
        } = reach::examine(self.root, self.pools, &neighbours, |pool| {
            keeps_prefix(self.definition, pool)
        })
        .unwrap_or_else(|| {
            let unknown = reason(
                "the routes have too many ways to a server to be checked",
                "use fewer named handles",
            );
            promises.fresh.push(unknown.clone());
            promises.warm.push(unknown);
            Findings::default()
        });
        promises.fresh.extend(unreached.into_iter().map(of_unreached));
        promises.fresh.extend(of_in_step(in_step));
        for (label, gap) in gaps(self.root) {
            let reasons = match gap.breaks {
                Breaks::FreshAmongRouters if !self.setup.has_coordinator => continue,
                Breaks::Fresh | Breaks::FreshAmongRouters => &mut promises.fresh,
                Breaks::Warm => &mut promises.warm,
            };
            let reason = reason(format!("{label} {}", gap.why), gap.instead);
            reasons.extend(Some(reason).filter(|reason| !reasons.contains(reason)));
        }
        for view in self.pools {
            let is_read = read_pools.contains(&view.pool.name);
            if is_read || view.pool.has_routes() {
                promises.fresh.extend(self.lets_old_values_in(view));
            }
            if is_read {
                promises.warm.extend(self.changes_cold(view, &neighbours));
            }
        }
        if !self.setup.has_state {
            let why = "the router has no state directory, so a restart forgets its pending deletes and its membership changes";
            promises
                .fresh
                .push(reason(why, "give it a writable one with --state DIR"));
        }
        if self.setup.is_cold {
            promises.warm.push(reason(
                "--migration-timeout is 0s, so no items are migrated",
                "remove that option",
            ));
        }
        promises
    }

    fn lets_old_values_in(&self, view: &PoolView) -> Option<Reason> {
        let name = &view.pool.name;
        if view.pool.has_routes() {
            let why =
                format!("pools.{name} lists routes as servers, so an edit of the list moves keys unseen");
            return (view.usage != Usage::Unused).then(|| reason(why, "list only servers there"));
        }
        (view.pool.eject.is_some() && self.setup.has_coordinator).then(|| {
            let why = format!(
                "pools.{name} has \"auto_eject_hosts\", and each router ejects servers at its own time"
            );
            reason(why, "use \"copies\" or a FailoverRoute")
        })
    }

    fn changes_cold(&self, view: &PoolView, neighbours: &Neighbours<'_>) -> Option<Reason> {
        let name = &view.pool.name;
        let has_list = |view: &PoolView| self.definition.servers(&view.pool.name).is_some();
        let shares = |other: &&PoolView| {
            // A pool that inherits its servers and their places changes with the pool that lists them.
            other.pool.name != *name && !(other.has_ring_of(view) && has_list(view) != has_list(other))
        };
        let is_heir = || {
            let mut others = neighbours.of(view);
            others.any(|other| has_list(other) && other.pool.servers == view.pool.servers)
        };
        let (why, instead) = if view.pool.eject.is_some() {
            (
                "has \"auto_eject_hosts\"".to_owned(),
                "use \"copies\" or a FailoverRoute",
            )
        } else if view.ring().is_none() {
            let instead = "use one PoolRoute with one hash, or a ReplicatedPoolRoute";
            ("has no single placement of its keys".to_owned(), instead)
        } else if let Some(other) = neighbours.of(view).find(shares) {
            (
                format!("shares servers with pools.{}", other.pool.name),
                "give each pool its own servers",
            )
        } else if self.setup.has_coordinator && !has_list(view) && !is_heir() {
            (
                "has no list of its own under \"pools\"".to_owned(),
                "list its servers there",
            )
        } else {
            return None;
        };
        Some(reason(
            format!("pools.{name} {why}, so a resize migrates no items"),
            instead,
        ))
    }
}

fn of_unreached(unreached: Unreached) -> Reason {
    let reader = unreached.label.as_deref().unwrap_or("a get");
    let write = unreached.write.name();
    let reads = match &unreached.pool {
        Some(pool) => format!("{reader} reads servers of pool {pool}"),
        None => format!("{reader} keeps values in the router"),
    };
    match unreached.prefixes {
        Some([of_get, of_write]) => reason(
            format!(
                "{reads} for keys with {of_get}, and `{write}` of the same keys with {of_write} does not always get there"
            ),
            "give both the same route, as \"aliases\" of one entry in \"routes\"",
        ),
        None => reason(
            format!("{reads} that `{write}` does not always reach"),
            unreached
                .instead
                .unwrap_or("send gets and all writes to the same route"),
        ),
    }
}

/// One reason for each remedy, because mcrouter's files often name the same handle for each command.
fn of_in_step(handles: BTreeSet<InStep>) -> impl Iterator<Item = Reason> {
    let labels = BTreeMap::from_iter(
        handles
            .into_iter()
            .rev()
            .map(|handle| (handle.list_of, handle.label)),
    );
    labels.into_iter().map(|(pool, label)| Reason {
        why: format!(
            "{} can leave its children with different values when two writes of a key overlap. Writes that do not overlap are safe",
            label.as_deref().unwrap_or("an AllSyncRoute")
        ),
        instead: match pool {
            Some(pool) => format!("send gets and writes to \"ReplicatedPoolRoute|{pool}\""),
            None => "put the servers into one pool, and use \"ReplicatedPoolRoute|POOL\" or \"copies\"".to_owned(),
        },
        needs_overlap: true,
    })
}

/// The gaps that the handles below `root` state, each with the label of its handle.
fn gaps(root: &Blueprint) -> Vec<(&str, Gap)> {
    let mut found = Vec::new();
    root.visit(&mut |label, effect| {
        if let Effect::Breaks(gap, _) = effect {
            found.push((label.unwrap_or("the router"), *gap));
        }
    });
    found
}

impl Promises {
    pub fn unkept(&self) -> Vec<Unkept> {
        let unkept = self.both().into_iter().flat_map(|(name, reasons)| {
            reasons.iter().map(move |Reason { why, instead, .. }| Unkept {
                promise: name.to_owned(),
                why: why.clone(),
                instead: instead.clone(),
            })
        });
        unkept.collect()
    }

    /// Each promise with its name.
    fn both(&self) -> [(&'static str, &[Reason]); 2] {
        [("fresh", &self.fresh), ("warm", &self.warm)]
    }
}

/// One line for each promise.
impl fmt::Display for Promises {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, reasons) in self.both() {
            write!(f, "{name}: {}", if reasons.is_empty() { "yes" } else { "no," })?;
            for (place, Reason { why, instead, .. }) in reasons.iter().take(REASONS_MAX).enumerate() {
                let also = if place > 0 { " Also" } else { "" };
                write!(f, "{also} because {why}. Instead, {instead}.")?;
            }
            match reasons.len().saturating_sub(REASONS_MAX) {
                0 => writeln!(f)?,
                more => writeln!(f, " There are {more} more reasons.")?,
            }
        }
        Ok(())
    }
}
