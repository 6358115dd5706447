//! The control loop's view of pools that keep several replicas of each key: which keys each server has missed,
//! and how many complete copies each pool has.

use std::collections::BTreeMap;

use coordination::records::PoolRecord;
use decisions::{Copies, Job, Outcome};
use invalidation::Gaps;
use placement::transition::Server;
use tracing::warn;

use super::state::Driver;
use crate::change_status::PoolReplicas;
use crate::progress_log::progress;

impl Driver {
    /// Collects the keys whose writes each replica has missed from the ledger of pending deletes, and reports
    /// them to the crate `decisions`.
    pub(super) fn observe_gaps(&mut self) {
        let config = self.shared.proxy.config.load();
        let mut taken: BTreeMap<String, Gaps> = BTreeMap::new();
        let has_copies = |pool: &str| self.seen.followed.get(pool).is_some_and(PoolRecord::has_copies);
        let replicas = config
            .servers()
            .filter(|(pool, _)| has_copies(pool))
            .map(|(pool, server)| {
                let address = server.address.to_string();
                // Take no newly missed keys while a job is copying missed keys to this server. The job works on
                // its own copy of the list, and clears the server's list when it ends.
                let is_mended =
                    |job: &Job| matches!(job, Job::Mend { address: mended, .. } if *mended == address);
                let new = match self.jobs.running().any(is_mended) {
                    true => Gaps::default(),
                    false => (taken.entry(address.clone()))
                        .or_insert_with(|| self.shared.proxy.invalidations.take_gaps(server))
                        .clone(),
                };
                ((pool.to_owned(), address), new)
            });
        let replicas = replicas.collect();
        self.seen.gaps = self.refills.update(replicas);
    }

    /// Lets the workers know which servers are being refilled.
    pub(super) fn show_filling(&self) {
        let filling = &self.shared.proxy.live.filling;
        filling.update(|pool, address| {
            let record = self
                .layout
                .record_of(pool)
                .and_then(|record| self.seen.followed.get(record));
            record.is_some_and(|record| !record.contents.get(address).is_some_and(|known| known.is_full))
        });
    }

    /// Counts the wanted and the complete copies of each pool that stores keys on several servers. Logs
    /// changes since `before`, the previous result.
    pub(super) fn count_replicas(
        &self,
        before: &BTreeMap<String, PoolReplicas>,
    ) -> BTreeMap<String, PoolReplicas> {
        let pools = self.layout.shape.0.keys().filter_map(|pool| {
            let name = self.layout.record_of(pool)?;
            let record = self
                .seen
                .followed
                .get(name)
                .filter(|record| record.has_copies())?;
            Some((pool.clone(), self.replicas_of(name, record)))
        });
        let pools: BTreeMap<String, PoolReplicas> = pools.collect();
        for (pool, now) in &pools {
            match before.get(pool).filter(|before| before.full != now.full) {
                Some(_) if now.full >= now.wanted => {
                    progress!(self.shared.is_founding(); pool, copies = now.full, "all replicas are in sync")
                }
                Some(before) if now.full < before.full => {
                    warn!(
                        pool,
                        full = now.full,
                        wanted = now.wanted,
                        "the pool has fewer replicas in sync"
                    );
                }
                _ => {}
            }
        }
        pools
    }

    fn replicas_of(&self, pool: &str, record: &PoolRecord) -> PoolReplicas {
        let pending = self.shared.pending();
        let is_behind = |server: &Server| {
            let mut pending = pending
                .iter()
                .filter(|status| status.depth > 0 || status.is_stale);
            self.refills.gaps(pool, &server.address).is_some()
                || pending.any(|status| status.server == server.name)
        };
        let is_filling = |server: &&Server| match record.contents.get(&server.address) {
            Some(known) => !known.is_silent && (!known.is_full || is_behind(server)),
            None => false,
        };
        let Copies { wanted, full } = Copies::of(record, |server| !is_behind(server));
        let filling = record.new.iter().filter(is_filling);
        let known_full = record.contents.iter().filter(|(_, known)| known.is_full);
        let mut unlisted = Vec::new();
        let mut refusing = Vec::new();
        for (job, (outcome, _)) in &self.seen.outcomes {
            match (job, outcome) {
                (Job::Fill { pool: of, source, .. }, Outcome::Refused(_)) if of == pool => {
                    unlisted.push(self.name_of(source));
                }
                (
                    Job::Watch {
                        pool: of, address, ..
                    },
                    Outcome::Refused(_) | Outcome::Proxy,
                ) if of == pool => {
                    refusing.push(self.name_of(address));
                }
                _ => {}
            }
        }
        PoolReplicas {
            unlisted,
            refusing,
            full_runs: known_full
                .map(|(address, known)| (address.clone(), known.run.clone()))
                .collect(),
            wanted,
            full,
            filling: filling.map(|server| server.name.clone()).collect(),
        }
    }
}
