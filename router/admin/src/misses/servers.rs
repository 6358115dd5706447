//! Polls the servers for what explains their misses.
//!
//! The router visits each server once in a round. A visit has up to four steps:
//!
//! 1. It reads the server's `stats`, which show restarts, flushes, evictions and the writes of other clients.
//! 2. It asks a `cache-node` for its findings: what the node saw when the keys of this round missed.
//! 3. It copies the node's new notes, which say what last happened to each sampled key, into the router's sample.
//! 4. It reads the node's forecast, at the first visit and when the round asks for it.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use futures_util::StreamExt as _;
use miss_reason::{Finding, KeyHash, Note, PLACES, Sample, State, Tick};
use servers::clock;
use servers::server::{Address, Server};
use tokio::time::timeout;

use super::events::is_down;
use super::poll::{self, Bookmark};
use super::silence::Silence;
use super::witness::{Change, Own, Sighting, Signs, Witness};
use crate::forecast;
use control::observer::{ASK_AGAIN_SECONDS, AT_ONCE, Figures, Line, TIMEOUT, time_limit};
use control::shared::Shared;
use proxy::counters::ConnectionCounters;
use proxy::wire::reply::Kind;

/// How many notes per second the router reads from all nodes. It can save up for a whole sample.
const NOTES_PER_SECOND: i64 = 4000;
/// A note of this router is kept only if it is certainly younger than a node's, whose clock has whole seconds.
const YOUNGER_SECONDS: u32 = 3;

pub(super) fn now() -> Tick {
    Tick::from_micros(clock::micros())
}

/// What all visits of a round have in common.
pub(super) struct Plan<'p> {
    pub shared: &'p Shared,
    pub sample: &'p Sample,
    /// The hashes of the keys that have missed at each server.
    pub missed: HashMap<&'p Address, Vec<KeyHash>>,
    pub wants_forecast: bool,
    /// Whether other routers are known to use the same servers.
    pub has_peers: bool,
    /// See [`Sighting::is_busy`].
    pub is_busy: bool,
    /// Whether the next round follows so soon that connections stay open.
    pub keeps_connections: bool,
}

/// The result of a visit to a server that has answered.
pub(crate) struct Visit {
    pub figures: Figures,
    pub forecast: Option<forecast::Answer>,
    pub(super) change: Option<Change>,
    /// See [`Witness::new_limit_bytes`].
    pub(super) new_limit_bytes: Option<u64>,
    /// The server's signs before this visit.
    pub(super) signs_before: Signs,
    /// When the server had last answered. `None` at the first visit.
    pub(super) seen_before: Option<Tick>,
    pub(super) findings: HashMap<KeyHash, Finding>,
    notes_read: usize,
}

/// What the router keeps about one server from round to round.
#[derive(Default)]
struct Known {
    /// The connection of the last visit, if it was kept open.
    line: Option<Line>,
    witness: Witness,
    bookmark: Bookmark,
    /// The server's stores and deletes when its notes were last read to their end. It has no new notes until they change.
    writes_when_read: Option<(u64, u64)>,
    /// A server that does not support `stats` is not visited before this time.
    skip_until: Tick,
    /// Whether the last visit has failed or timed out.
    is_late: bool,
    /// `None` for a server that has never answered, because it may only refuse the visits. It is also `None` while the
    /// workers have marked the server down, because their probes then decide when it is up again.
    silence: Option<Silence>,
}

/// What the router knows of its servers from their statistics.
#[derive(Default)]
pub(super) struct Servers {
    known: HashMap<Address, Known>,
    /// The notes that were read beyond the rate so far, as of `paid_at`.
    notes_owed: i64,
    paid_at: Tick,
}

impl Servers {
    /// The signs of a server. Other writers leave no doubt at a node whose notes the router reads.
    pub(super) fn signs(&self, server: &Address) -> Signs {
        self.known.get(server).map(Known::signs).unwrap_or_default()
    }

    /// The signs for a key whose past a node does not know. They are those of a memcached, but for its jitter.
    pub(super) fn signs_without_notes(&self, server: &Address) -> Signs {
        self.known
            .get(server)
            .map(|known| known.witness.signs)
            .unwrap_or_default()
    }

    /// Whether the last visit to a server has failed or timed out, so that the next one may bring more.
    pub(super) fn is_late(&self, server: &Address) -> bool {
        self.known.get(server).is_some_and(|known| known.is_late)
    }

    /// Since when the visits to a server have failed, if that is an outage.
    pub(super) fn down_since(&self, server: &Server, shared: &Shared) -> Option<Tick> {
        let silence = self.known.get(&server.address)?.silence?;
        let is_outage = silence.is_outage(replies(server, shared), server.server_timeout);
        is_outage.then_some(silence.began)
    }

    /// Whether some server has stopped answering the visits, and the workers have not marked it down.
    pub(super) fn is_any_silent(&self) -> bool {
        self.known.values().any(|known| known.silence.is_some())
    }

    /// Visits `servers`, and forgets all others. A server that has not answered has no visit.
    pub(super) async fn visit(
        &mut self,
        servers: &[Arc<Server>],
        plan: &Plan<'_>,
    ) -> HashMap<Address, Visit> {
        let notes_max = self.renew_notes_budget() / servers.len().max(1);
        let mut before = std::mem::take(&mut self.known);
        let visits = Vec::from_iter(servers.iter().map(|server| {
            let mut known = before.remove(&server.address).unwrap_or_default();
            async move {
                let began = now();
                let replies = replies(server, plan.shared);
                let visit = known.visit(server, plan, notes_max).await;
                let is_silent = visit.is_none()
                    && known.is_late
                    && known.witness.seen_at().is_some()
                    && !is_down(plan.shared.proxy.registry.state(&server.name));
                known.silence = is_silent.then(|| Silence::after_failure(known.silence, began, replies));
                (server.address.clone(), known, visit)
            }
        }));
        let mut visits = futures_util::stream::iter(visits).buffer_unordered(AT_ONCE);
        let mut answered = HashMap::new();
        while let Some((address, known, visit)) = visits.next().await {
            if let Some(visit) = visit {
                self.notes_owed += visit.notes_read.cast_signed() as i64;
                answered.insert(address.clone(), visit);
            }
            self.known.insert(address, known);
        }
        answered
    }

    /// Credits the time since the last round. Returns how many notes this round may read from all servers together.
    fn renew_notes_budget(&mut self) -> usize {
        let elapsed_ticks = now().0.saturating_sub(self.paid_at.0);
        let elapsed_seconds = i64::from(elapsed_ticks) / i64::from(Tick::PER_SECOND);
        self.notes_owed = (self.notes_owed - elapsed_seconds.max(1) * NOTES_PER_SECOND).max(0);
        self.paid_at = now();
        usize::try_from(self.notes_owed).map_or(0, |owed| PLACES.saturating_sub(owed))
    }
}

/// The replies that the workers have had from a server.
fn replies(server: &Server, shared: &Shared) -> u64 {
    let connections = shared.proxy.registry.connections_to(&server.name);
    connections.iter().map(|one| one.counters.replied()).sum()
}

/// Counts the stores and deletes of this router at a server. A request with an unknown outcome may have been either, so
/// it counts as both. These are the failed requests, and as many more as `unsure` returns for a connection.
fn own(connections: &[ConnectionCounters], unsure: fn(&ConnectionCounters) -> u64) -> Own {
    let count = |kinds: &[Kind]| {
        let mut total = 0;
        for connection in connections {
            for kind in kinds {
                total += connection.counters.replies.get(*kind);
            }
            total += connection.counters.errors.total() + unsure(connection);
        }
        total
    };
    Own {
        stores: count(&[Kind::Stored, Kind::NotStored, Kind::Exists, Kind::NotFound]),
        deletes: count(&[Kind::Deleted]),
    }
}

/// Takes a node's note into this router's sample.
fn merge(sample: &Sample, hash: KeyHash, theirs: Note) {
    let at = sample.read(hash).map_or(theirs.at, |own| own.at.max(theirs.at));
    if theirs.state != State::Unknown && at < theirs.at.plus(YOUNGER_SECONDS) {
        sample.update(hash, Note { at, ..theirs });
    }
}

impl Known {
    fn signs(&self) -> Signs {
        let mut signs = self.witness.signs;
        if self.bookmark.has_read_all() {
            signs.stored_by_others = None;
            signs.had_items = None;
        }
        signs
    }

    /// Returns `None` if the server is skipped, or does not answer `stats`.
    async fn visit(&mut self, server: &Server, plan: &Plan<'_>, notes_max: usize) -> Option<Visit> {
        if now() < self.skip_until {
            self.is_late = false;
            return None;
        }
        // The visit counts as failed until its last step has succeeded.
        self.is_late = true;
        // The server's figures include at least the writes that it has answered by now, and at most those that were sent
        // when the figures arrive.
        let connections = plan.shared.proxy.registry.connections_to(&server.name);
        let own_least = own(&connections, |_connection| 0);
        let answer = timeout(
            time_limit(server, plan.shared),
            Figures::read(self.line.take(), server, plan.shared),
        )
        .await
        .ok()?;
        let (mut line, figures) = match answer {
            Ok(answer) => answer,
            Err(error) if error.kind() != io::ErrorKind::Unsupported => return None,
            Err(_is_proxy) => {
                self.skip_until = now().plus(ASK_AGAIN_SECONDS);
                self.is_late = false;
                return None;
            }
        };
        let signs_before = self.signs();
        let seen_before = self.witness.seen_at();
        let at = now();
        let own_most = own(&connections, |connection| connection.counters.inflight());
        let change = self.witness.observe(Sighting {
            figures: figures.clone(),
            at,
            own: [own_least, own_most],
            is_busy: plan.is_busy,
        });
        if matches!(change, Some(Change::RestartedEmpty | Change::RestartedWithItems)) {
            self.bookmark = Bookmark::default();
            self.writes_when_read = None;
        }

        let mut visit = Visit {
            figures,
            forecast: None,
            change,
            new_limit_bytes: self.witness.new_limit_bytes,
            signs_before,
            seen_before,
            findings: HashMap::new(),
            notes_read: 0,
        };
        let asked = timeout(
            TIMEOUT,
            self.ask_more(&mut line, &mut visit, server, plan, notes_max),
        )
        .await;
        self.is_late = !matches!(asked, Ok(Ok(())));
        self.line = if plan.keeps_connections && !self.is_late {
            Some(line)
        } else {
            None
        };
        Some(visit)
    }

    /// Adds the findings and the forecast to `visit`, and copies the new notes.
    async fn ask_more(
        &mut self,
        line: &mut Line,
        visit: &mut Visit,
        server: &Server,
        plan: &Plan<'_>,
        notes_max: usize,
    ) -> io::Result<()> {
        if let Some(level) = visit.figures.sample_level {
            // The node can only explain the keys that it has sampled too.
            plan.sample.shrink_to(level);
            if let Some(hashes) = plan.missed.get(&server.address) {
                let findings = poll::findings(line, hashes).await?;
                visit.findings.extend(hashes.iter().copied().zip(findings));
            }
            // After a crash, only a copy of the notes tells the keys that other routers had stored from new ones.
            let has_other_writers =
                plan.has_peers || self.witness.signs.is_shared(now()) || self.signs().has_unseen(now());
            if has_other_writers {
                self.copy_notes(line, visit, plan.sample, notes_max).await?;
            }
        }
        let is_first_visit = visit.seen_before.is_none();
        if plan.wants_forecast || is_first_visit {
            // This answer stays if the request fails.
            visit.forecast = Some(forecast::Answer::Unknown);
            visit.forecast = Some(forecast::ask(line, &visit.figures.process).await?);
        }
        Ok(())
    }

    /// Merges the node's new notes into `sample`, part by part, until none is left or `notes_max` are read.
    async fn copy_notes(
        &mut self,
        line: &mut Line,
        visit: &mut Visit,
        sample: &Sample,
        notes_max: usize,
    ) -> io::Result<()> {
        let writes = Some((visit.figures.stores, visit.figures.deletes));
        while self.writes_when_read != writes && visit.notes_read < notes_max {
            let merge_note = |hash, note| merge(sample, hash, note);
            visit.notes_read +=
                poll::notes(line, &mut self.bookmark, sample.level(), now(), merge_note).await?;
            self.writes_when_read = if self.bookmark.has_rest() { None } else { writes };
        }
        Ok(())
    }
}
