//! Keeps a link to each region of the configuration, and sends what is left when the router stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::clock;
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use super::link::Link;
use super::outbox::{Outbox, Region};
use crate::ledger::Ledger;
use crate::notices::statement::Report;
use crate::pending::ack::Ack;
use crate::tasks::task::Task;

/// How often the configuration is read.
const TICK: Duration = Duration::from_secs(1);
/// How long deletes are kept for a pool that is gone, in case its removal was a mistake.
const ORPHANS_KEPT: Duration = Duration::from_secs(600);
/// How long a stopping router goes on sending if its deletes are saved, and if they are not.
const LAST_SENDS_SAVED: Duration = Duration::from_millis(500);
const LAST_SENDS: Duration = Duration::from_secs(5);
const LAST_TICK: Duration = Duration::from_millis(5);

impl Outbox {
    /// Sends deletes to the current `regions`. `stopped` resolves when no more can come, with the time that is left to
    /// send the last ones. This needs a runtime with local tasks.
    pub async fn run(
        self: Arc<Self>,
        ledger: &Ledger,
        regions: impl Fn() -> Vec<Region>,
        stopped: impl Future<Output = Duration>,
    ) {
        let work = async {
            let mut links = Vec::new();
            let time_left = tokio::select! {
                time_left = stopped => time_left,
                never = self.keep_links(ledger, regions, &mut links) => match never {},
            };
            self.finish(time_left).await;
        };
        match self.file.get() {
            Some(file) => tokio::select! {
                () = work => {}
                never = file.run() => match never {},
            },
            None => work.await,
        }
    }

    async fn keep_links(
        self: &Arc<Self>,
        ledger: &Ledger,
        regions: impl Fn() -> Vec<Region>,
        links: &mut Vec<(Region, Task)>,
    ) -> std::convert::Infallible {
        let mut orphans = BTreeMap::new();
        loop {
            let regions = regions();
            let is_damaged = std::mem::take(&mut *self.is_damaged.lock());
            links.retain(|(region, _)| regions.contains(region));
            for region in &regions {
                if is_damaged {
                    let why = "their file in the --state directory is damaged";
                    self.with_lane(&region.pool, |lane| lane.lose(&region.pool, 1, why));
                }
                self.adopt(ledger, region);
                if links.iter().all(|(linked, _)| linked != region) {
                    let link = Link {
                        outbox: Arc::clone(self),
                        region: region.clone(),
                        tls: ledger.tls.clone(),
                    };
                    links.push((region.clone(), Task::spawn(link.run())));
                }
            }
            self.drop_orphans(&regions, &mut orphans);
            let _ = timeout(TICK, self.news.notified()).await;
        }
    }

    /// Takes over the deletes that the ledger has for the region's routers. They are from a time when these were
    /// ordinary servers, and have the prefix inside the key.
    fn adopt(&self, ledger: &Ledger, region: &Region) {
        for router in &region.routers {
            let mut state = ledger.state.lock();
            let Some(account) = state.find(&router.address) else {
                continue;
            };
            if account.server.is_some() || account.backlog.is_empty() {
                continue;
            }
            for (_, key) in account.backlog.iter() {
                match memchr::memchr_iter(b'/', key).nth(2) {
                    Some(last) if key.starts_with(b"/") => {
                        self.send(&region.pool, key.split_at(last + 1), None, Ack::new(|_| {}))
                    }
                    _ => self.with_lane(&region.pool, |lane| {
                        lane.lose(&region.pool, 1, "the region has missed a flush");
                    }),
                }
            }
            let number = account.gate.number;
            let upto = account.backlog.last();
            state.remove(number, &Report::of_keys(upto));
        }
    }

    /// Forgets the pools that are no regions any more. `since` has the times at which they went.
    fn drop_orphans(&self, regions: &[Region], since: &mut BTreeMap<String, Instant>) {
        let now = clock::now();
        let is_known = |pool: &str| regions.iter().any(|region| region.pool == pool);
        since.retain(|pool, _| !is_known(pool));
        self.lanes.lock().retain(|pool, lane| {
            if is_known(pool) {
                return true;
            }
            let count = lane.queue.len() as u64;
            lane.is_connected = false;
            lane.error = Some("the routes no longer send deletes to this pool".to_owned());
            if count > 0 && now < *since.entry(pool.clone()).or_insert(now) + ORPHANS_KEPT {
                return true;
            }
            if count > 0 {
                lane.lose(pool, count, "their pool has left the configuration");
            }
            if let Some(file) = self.file.get() {
                lane.queue.names().for_each(|name| file.remove(&name.0));
            }
            false
        });
    }

    async fn finish(&self, time_left: Duration) {
        let file = self.file.get();
        let is_saved = async || match file {
            Some(file) if !self.lanes.lock().is_empty() => file.is_complete().await,
            _ => false,
        };
        let has_saved = is_saved().await;
        let timeout = if has_saved { LAST_SENDS_SAVED } else { LAST_SENDS };
        let until = clock::now() + timeout.min(time_left);
        let has_deletes = || self.lanes.lock().values().any(|lane| lane.queue.len() > 0);
        while has_deletes() && clock::now() < until {
            sleep(LAST_TICK).await;
        }
        let has_saved = is_saved().await && has_saved;
        for (pool, lane) in self.lanes.lock().iter().filter(|(_, lane)| lane.queue.len() > 0) {
            let count = lane.queue.len();
            match has_saved {
                true => warn!(
                    pool,
                    count,
                    "deletes for another region wait in the --state directory: start the router again with it"
                ),
                false => error!(
                    pool,
                    count,
                    "deletes for another region are lost, because the router stops and has not saved them in --state. That region may return stale values: flush it"
                ),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use host::disk::Disk;
    use servers::server::Server;

    use super::{BTreeMap, Ledger, ORPHANS_KEPT, Outbox, Region};

    fn waiting(outbox: &Outbox) -> Vec<String> {
        let shown = |name: &[u8]| String::from_utf8_lossy(name).replace('\n', ",");
        outbox.with_lane("there", |lane| {
            lane.queue.names().map(|name| shown(&name.0)).collect()
        })
    }

    #[test]
    fn stored_deletes_are_loaded_and_outlast_their_pool_for_a_while() {
        let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/stored/router/regions-1");
        let (directory, disk) = (
            tempfile::tempdir().expect("a folder"),
            Disk::start().expect("a thread"),
        );
        fs::copy(stored.join("regions.keys"), directory.path().join("regions.keys")).expect("copied");
        let outbox = Outbox::default();
        (outbox.open(1 << 20, Some((directory.path(), &disk)))).expect("it opens");
        let mut since = BTreeMap::new();
        outbox.drop_orphans(&[], &mut since);
        assert_eq!(
            waiting(&outbox),
            ["there,/other/region/,a b", "there,/other/region/,user:1"]
        );
        // A machine that has just started has no earlier instant.
        if let Some(long_ago) = since["there"].checked_sub(ORPHANS_KEPT) {
            outbox.drop_orphans(&[], &mut BTreeMap::from([("there".to_owned(), long_ago)]));
            assert!(outbox.statuses().is_empty());
        }
    }

    #[test]
    fn deletes_that_were_pending_for_the_routers_as_ordinary_servers_are_taken_over() {
        let ledger = Ledger::for_tests();
        let outbox = Outbox::default();
        let router = Server::for_tests("far:1");
        ledger.miss(&router, b"/other/region/user/1");
        let region = Region {
            pool: "there".to_owned(),
            routers: vec![router.clone()],
        };
        outbox.adopt(&ledger, &region);
        assert_eq!(waiting(&outbox), ["there,/other/region/,user/1"]);
        assert!(ledger.may_read(&router, b"/other/region/user/1"));
    }
}
