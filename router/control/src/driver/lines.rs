//! The control loop's part in a move of the coordinator's role, and in succeeding earlier processes of this router.

use std::sync::Arc;

use coordination::Term;
use decisions::role::{ADDRESSES_MAX, Served, Stale, stale_keys};
use servers::clock;
use tracing::{info, warn};

use super::state::Driver;
use crate::layout::Records;
use proxy::counters::WorkerCounters;
use proxy::route::tree::Config;
use proxy::wire::request::Op;

impl Driver {
    /// Takes the line of the store. Returns whether the last view was of another one.
    pub(super) fn learn_line(&mut self, line: Option<Term>) -> bool {
        let before = std::mem::replace(&mut self.lines.stored, line);
        // A coordinator that has been upgraded continues with the same records.
        if self.lines.followed.is_none() && self.lines.stored.is_some() && !self.seen.is_joining() {
            self.adopt_line();
        }
        before.is_some() && self.lines.stored.is_some() && before != self.lines.stored
    }

    /// Notes that the records in use are those of the store.
    pub(super) fn adopt_line(&mut self) {
        self.file.is_unsaved |= self.lines.followed != self.lines.stored;
        self.lines.followed.clone_from(&self.lines.stored);
        self.offer_records();
    }

    /// Gives the records in use to a router that takes the role.
    pub(super) fn offer_records(&self) {
        if let Some(role) = &self.shared.role
            && self.serving.has_records()
        {
            role.note_followed(self.seen.followed.clone(), self.lines.followed.clone());
        }
    }

    /// The pools whose records `before` were of another line than the present ones, each with the keys that may be stale.
    pub(super) fn stale_after_takeover(&self, before: &Records) -> Vec<(String, Stale)> {
        let origins =
            [&self.lines.followed, &self.lines.stored].map(|line| line.as_ref().map(|line| &line.origin));
        let served = match origins {
            _ if !self.has_served || self.was_idle_clone() => Served::Never,
            [Some(former), now] if Some(former) != now => Served::InClusterOf(former.unix_ms),
            _ => Served::InThisCluster,
        };
        let pools = before.iter().filter_map(|(pool, was)| {
            let stale = stale_keys(was, self.seen.followed.get(pool)?, served)?;
            Some((pool.clone(), stale))
        });
        if host::without(host::Rule::LosingLinesAreCleaned) {
            return Vec::new();
        }
        pools.collect()
    }

    /// Whether this router has had a line of its own, in which no client has written. The others have then missed nothing.
    fn was_idle_clone(&self) -> bool {
        let writes = |counters: &WorkerCounters| {
            let ops = Op::ALL.into_iter().filter(|op| !matches!(op, Op::Get | Op::Gets));
            counters.flushes.get() + ops.map(|op| counters.requests.get(op)).sum::<u64>()
        };
        let presumed = self.shared.role.as_ref().zip(self.lines.followed.as_ref());
        presumed.is_some_and(|(role, line)| role.has_presumed_alone(line))
            && self.shared.proxy.registry.sum(writes) == 0
    }

    /// Tells the role where a router without a coordinator can look for its cluster. Discovery may have found other
    /// servers than the records have.
    pub(super) fn offer_servers(&self) {
        if let Some(role) = &self.shared.role
            && !self.serving.is_reachable()
        {
            let in_use = self.shared.proxy.config.load();
            let of = |config: &Config| {
                Vec::from_iter(
                    config
                        .servers()
                        .take(ADDRESSES_MAX)
                        .map(|(_, server)| Arc::clone(server)),
                )
            };
            role.note_possible_servers([of(&in_use), of(&self.own.config)].concat());
        }
    }

    /// Lets nothing wait for the processes that this router has replaced.
    pub(super) fn observe_predecessors(&mut self) {
        let is_resting = self.seen.rests_until.is_some_and(|until| clock::now() < until);
        let is_listed = self.view.routers.contains_key(&self.place.settings.id);
        let Some(cluster) = &self.shared.proxy.cluster else {
            return;
        };
        if !self.serving.is_reachable() || !is_listed || is_resting {
            return;
        }
        let settings = &self.place.settings;
        let ledger = &self.shared.proxy.invalidations;
        let found = (self.predecessors).look(settings, &self.view, &self.peers.out_of_touch, clock::now());
        for former in found.succeeds {
            info!(
                former,
                "no router runs with the former id of the state directory: this one succeeds it"
            );
            ledger.succeed(former);
        }
        let role = self.shared.role.as_ref();
        let deposed = role.and_then(|role| role.take_deposed(&self.view, &self.peers.out_of_touch));
        for process in found.ended.into_iter().chain(deposed.unwrap_or_default()) {
            ledger.give_up(process);
        }
        for (former, original) in found.originals {
            ledger.disown(former);
            warn!(
                original,
                "the state directory is a copy of that of a running router: this one goes on with its new id"
            );
        }
        let before = std::mem::replace(&mut *self.shared.twin.lock(), found.twin.clone());
        if let (None, Some(twin)) = (before, found.twin) {
            warn!(
                cluster = cluster.name,
                twin, "another router runs with the same id: see `hearth status`"
            );
        }
    }
}
