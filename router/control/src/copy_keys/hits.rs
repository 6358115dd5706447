//! Adds up the hits on moving keys at all routers. The leading router may have no clients of its own.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde::Deserialize;
use servers::clock;
use service::admin::client;

use super::on_demand::Hits;
use crate::shared::Shared;

/// The time between two readings, and the longest wait for another router.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// The most other routers that are asked.
const ASKED_MAX: usize = 64;

/// The part of `GET /change` that is read.
#[derive(Deserialize)]
struct Answer {
    process: String,
    moving_hits: Hits,
}

/// The hits at this router since its start.
pub fn own_hits(shared: &Shared) -> Hits {
    let counters = &shared.change.moving;
    Hits {
        old: counters.old.load(Relaxed),
        new: counters.new.load(Relaxed),
    }
}

#[derive(Default)]
pub(super) struct AllHits {
    sum: Hits,
    /// The last counters of each router's process.
    known: HashMap<String, Hits>,
    read_at: Option<Instant>,
}

impl AllHits {
    /// Returns counters that never fall. A router that does not answer adds its hits when it answers again.
    pub(super) async fn read(&mut self, shared: &Shared) -> Hits {
        if self.read_at.is_some_and(|at| clock::now() < at + TICK / 2) {
            return self.sum;
        }
        let view = shared
            .proxy
            .cluster
            .as_ref()
            .map(|cluster| cluster.view.lock().clone());
        let view = view.unwrap_or_default();
        let own = &shared.control_settings.id;
        let others = view.routers.iter().filter(|(process, _)| *process != own);
        let others = others.filter_map(|(process, seen)| Some((process, seen.record.addresses.admin?)));
        let answers = others.take(ASKED_MAX).map(async |(process, address)| {
            let token = shared.proxy.settings.tls.member_token();
            let body = client::send(TICK, "GET", &address.to_string(), "/change", "", token).await;
            let answer: Answer = serde_json::from_str(&body.ok()?).ok()?;
            (answer.process == *process).then_some((answer.process, answer.moving_hits))
        });
        let answers = join_all(answers).await.into_iter().flatten();
        for (process, hits) in answers.chain([(own.clone(), own_hits(shared))]) {
            let added = hits.since(self.known.insert(process, hits).unwrap_or(hits));
            self.sum.old += added.old;
            self.sum.new += added.new;
        }
        self.known
            .retain(|process, _| process == own || view.routers.contains_key(process));
        self.read_at = Some(clock::now());
        self.sum
    }
}
