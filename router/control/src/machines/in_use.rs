//! The machine that this router uses for each host name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::facts::{Facts, share_port};
use crate::entries::{Entries, Machine};
use crate::layout::Records;

/// The IP addresses for each `HOST:PORT`.
pub(crate) type Machines = BTreeMap<String, Vec<IpAddr>>;

/// How many machines that it has left a router remembers for a name.
const LEFT_MAX: usize = 16;

/// What the router must do, in this order, before its workers use other machines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The server at this address is on another machine from now on.
    Moved(String, IpAddr),
    /// Empty the server at this address before it is read.
    Empty(String),
    /// A timed-out write can still reach the machine that `from` leaves. `to` gets that machine, and must wait for the
    /// write too.
    PassLateWrites { from: String, to: String },
    /// A job keeps its connections, and a copy from the former machine could bring an old value back.
    EndJobs,
    /// Build the configuration with [`InUse::machines`].
    Rebuild,
}

#[derive(Debug, Default)]
pub(crate) struct InUse {
    /// A name has no IP address while this router has left its machine, and another router may not have.
    used: Arc<Machines>,
    /// The machines that this router has used for each name before, oldest first.
    left: Machines,
    /// The machine that this router uses for each name, or waits to use. It sends no requests to another one.
    published: BTreeMap<String, IpAddr>,
    is_waiting: bool,
}

fn overlap(one: &[IpAddr], other: &[IpAddr]) -> bool {
    one.iter().any(|ip| other.contains(ip))
}

impl InUse {
    pub(crate) fn restored(used: Machines, left: Machines) -> Self {
        let used = Arc::new(used);
        Self {
            used,
            left,
            ..Self::default()
        }
    }

    pub(crate) const fn machines(&self) -> &Arc<Machines> {
        &self.used
    }

    pub(crate) const fn left(&self) -> &Machines {
        &self.left
    }

    pub(crate) const fn published(&self) -> &BTreeMap<String, IpAddr> {
        &self.published
    }

    /// Whether the router has left a machine, and waits until the other routers have.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Uses the machine in the entry of each name, or none while another router may still use the former one.
    pub(crate) fn follow(&mut self, facts: &Facts<'_>, records: &Records) -> Vec<Effect> {
        let of_others = facts.machines_of_others();
        let mut next = Machines::new();
        let mut effects = Vec::new();
        for address in facts.kept_addresses(records) {
            let Some(Machine { ips, is_unclean }) = facts.entries.machine(&address) else {
                continue;
            };
            let used = self.used.get(&address);
            let stays = used.is_some_and(|used| overlap(used, ips));
            let is_other_used = (of_others.get(&*address).into_iter().flatten()).any(|ip| !ips.contains(ip));
            let has_left = self.published.get(&address).is_some_and(|ip| ips.contains(ip));
            let is_unsure =
                used.is_some() && (!has_left || facts.has_unlisted_router() || !facts.is_reachable);
            if !stays && (is_other_used || is_unsure) {
                next.insert(address, Vec::new());
                continue;
            }
            if !stays && used.is_some() {
                effects.push(Effect::Moved(address.clone(), ips[0]));
                effects.extend(is_unclean.then(|| Effect::Empty(address.clone())));
            }
            next.insert(address, ips.clone());
        }
        effects.extend(self.late_writes(facts, &next));
        effects.extend(self.abandoned_items(&next));
        self.is_waiting = next.values().any(Vec::is_empty);
        if *self.used != next {
            let waits_anew = |(address, ips): (&String, &Vec<IpAddr>)| {
                ips.is_empty() != self.used.get(address).is_some_and(Vec::is_empty)
            };
            effects.extend(next.iter().any(waits_anew).then_some(Effect::EndJobs));
            effects.push(Effect::Rebuild);
            self.note_left(&next);
            self.used = Arc::new(next);
        }
        self.check(facts.entries);
        effects
    }

    /// Panics in tests if the router would use a machine that it must not use.
    fn check(&self, entries: &Entries) {
        for (address, ips) in self.used.iter().filter(|(_, ips)| !ips.is_empty()) {
            let recorded = entries.machine(address).map(|machine| &machine.ips);
            proxy::invariant!(recorded == Some(ips), "{address} is at the machine in its entry");
        }
        proxy::invariant!(self.left.values().all(|ips| ips.len() <= LEFT_MAX));
    }

    fn late_writes(&self, facts: &Facts<'_>, next: &Machines) -> Vec<Effect> {
        let leaving = self
            .used
            .iter()
            .filter(|(address, used)| next.get(*address) != Some(used));
        let pairs = leaving.flat_map(|(from, left)| {
            let gets_it = move |to: &&String| {
                *to != from
                    && share_port(to, from)
                    && facts.recorded(to).is_some_and(|ips| overlap(ips, left))
            };
            next.keys().filter(gets_it).map(|to| (from.clone(), to.clone()))
        });
        pairs
            .map(|(from, to)| Effect::PassLateWrites { from, to })
            .collect()
    }

    /// Two names share a machine for a while if they swap, and one of them has to wait. When that one leaves, its items
    /// stay on the other's server, and no write reaches them any more.
    fn abandoned_items(&self, next: &Machines) -> Vec<Effect> {
        let is_abandoned = |(address, ips): &(&String, &Vec<IpAddr>)| {
            let leaves_it = |(other, of_other): (&String, &Vec<IpAddr>)| {
                share_port(other, address)
                    && of_other == *ips
                    && next.get(other).is_some_and(|next| !overlap(next, ips))
            };
            next.get(*address) == Some(ips) && !ips.is_empty() && self.used.iter().any(leaves_it)
        };
        let abandoned = self.used.iter().filter(is_abandoned);
        abandoned
            .map(|(address, _)| Effect::Empty(address.clone()))
            .collect()
    }

    /// Remembers the machines that `next` no longer has, and forgets those that are in use again.
    fn note_left(&mut self, next: &Machines) {
        let Self { used, left, .. } = self;
        left.retain(|address, _| used.contains_key(address) || next.contains_key(address));
        for (address, ips) in used
            .iter()
            .filter(|(address, ips)| next.get(*address) != Some(ips))
        {
            let known = left.entry(address.clone()).or_default();
            known.retain(|ip| !ips.contains(ip));
            known.extend(ips);
            known.drain(..known.len().saturating_sub(LEFT_MAX));
        }
        for (address, known) in left.iter_mut() {
            known.retain(|ip| next.get(address).is_none_or(|ips| !ips.contains(ip)));
        }
        left.retain(|_, known| !known.is_empty());
    }

    /// Lets the other routers know which machines this one has left. Requests of earlier configurations must have
    /// ended.
    pub(crate) fn publish(&mut self, entries: &Entries) {
        let next = self.used.iter().filter_map(|(address, used)| {
            let ips = if used.is_empty() {
                &entries.machine(address)?.ips
            } else {
                used
            };
            Some((address.clone(), *ips.first()?))
        });
        self.published = next.collect();
    }
}
