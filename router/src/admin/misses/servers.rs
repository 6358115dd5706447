//! One visit to each server in a round: its statistics, a node's findings for this round's misses, and its new notes.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use miss_reason::internal::{Finding, KeyHash, Note, PLACES, Sample, State, Tick};
use servers::clock;
use servers::health::ServerState;
use servers::server::{Address, Server};
use tokio::time::timeout;

use super::poll::{Bookmark, Figures, Line};
use super::witness::{Change, Own, Sighting, Signs, Witness};
use crate::admin::forecast;
use crate::counters::ConnectionCounters;
use crate::shared::Shared;
use crate::wire::reply::Kind;

/// The most servers that are visited at the same time.
pub(super) const AT_ONCE: usize = 64;
/// Timeout for a visit. A server that is marked down gets less time, because the round waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);
const DOWN_TIMEOUT: Duration = Duration::from_millis(250);
/// Seconds before a server that does not support `stats` is asked again.
const ASK_AGAIN_SECONDS: u32 = 600;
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
    pub goes_on: bool,
}

/// The result of a visit to a server that has answered.
pub(in crate::admin) struct Visit {
    pub figures: Figures,
    pub forecast: Option<forecast::Answer>,
    pub(super) change: Option<Change>,
    /// The server's signs before this visit, and the time of the last one.
    pub(super) before: (Signs, Option<Tick>),
    pub(super) findings: HashMap<KeyHash, Finding>,
    notes: usize,
}

#[derive(Default)]
struct Known {
    line: Option<Line>,
    witness: Witness,
    bookmark: Bookmark,
    /// The server's stores and deletes when its notes were last read to their end.
    read_at: Option<(u64, u64)>,
    silent_until: Tick,
    /// Whether the last visit has failed or timed out.
    is_late: bool,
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

    /// Whether the last visit to a server has brought less than the next one may.
    pub(super) fn is_late(&self, server: &Address) -> bool {
        self.known.get(server).is_some_and(|known| known.is_late)
    }

    /// Visits `servers`, and forgets all others. A server that has not answered has no visit.
    pub(super) async fn visit(
        &mut self,
        servers: &[Arc<Server>],
        plan: &Plan<'_>,
    ) -> HashMap<Address, Visit> {
        let seconds = i64::from(now().0.saturating_sub(self.paid_at.0)) / i64::from(Tick::PER_SECOND);
        self.notes_owed = (self.notes_owed - seconds.max(1) * NOTES_PER_SECOND).max(0);
        self.paid_at = now();
        let room = usize::try_from(self.notes_owed).map_or(0, |owed| PLACES.saturating_sub(owed));
        let (mut before, notes_max) = (std::mem::take(&mut self.known), room / servers.len().max(1));
        let visits = Vec::from_iter(servers.iter().map(|server| {
            let mut known = before.remove(&server.address).unwrap_or_default();
            async move {
                let visit = known.visit(server, plan, notes_max).await;
                (server.address.clone(), known, visit)
            }
        }));
        let mut visits = futures_util::stream::iter(visits).buffer_unordered(AT_ONCE);
        let mut answered = HashMap::new();
        while let Some((address, known, visit)) = visits.next().await {
            self.notes_owed += visit.as_ref().map_or(0, |visit| visit.notes.cast_signed() as i64);
            answered.extend(visit.map(|visit| (address.clone(), visit)));
            self.known.insert(address, known);
        }
        answered
    }
}

/// The stores and deletes of this router at a server. `unsure` counts for each of them.
fn own(counted: &[ConnectionCounters], unsure: fn(&ConnectionCounters) -> u64) -> Own {
    let sum = |kinds: &[Kind]| {
        let of = |one: &ConnectionCounters| {
            kinds
                .iter()
                .map(|kind| one.counters.replies.get(*kind))
                .sum::<u64>()
        };
        counted
            .iter()
            .map(|one| of(one) + one.counters.errors.total() + unsure(one))
            .sum()
    };
    Own {
        stores: sum(&[Kind::Stored, Kind::NotStored, Kind::Exists, Kind::NotFound]),
        deletes: sum(&[Kind::Deleted]),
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
            (signs.stored_by_others, signs.had_items) = (None, None);
        }
        signs
    }

    async fn visit(&mut self, server: &Server, plan: &Plan<'_>, notes_max: usize) -> Option<Visit> {
        self.is_late = self.silent_until <= now();
        if !self.is_late {
            return None;
        }
        let time_limit = match plan.shared.registry.state(&server.name) {
            ServerState::SoftTko | ServerState::HardTko => DOWN_TIMEOUT,
            _ => TIMEOUT,
        };
        let counted = plan.shared.registry.connections_to(&server.name);
        let least = own(&counted, |_| 0);
        let (mut line, figures) = match timeout(time_limit, self.figures(server, plan.shared))
            .await
            .ok()?
        {
            Ok((line, figures)) if figures.limit_bytes > 0 => (line, figures),
            Err(error) if error.kind() != io::ErrorKind::Unsupported => return None,
            // The server reports no memory limit, so it is probably another router.
            _ => {
                (self.silent_until, self.is_late) = (now().plus(ASK_AGAIN_SECONDS), false);
                return None;
            }
        };
        let before = (self.signs(), self.witness.seen_at());
        let change = self.witness.observe(Sighting {
            figures: figures.clone(),
            at: now(),
            own: [least, own(&counted, |one| one.counters.inflight())],
            is_busy: plan.is_busy,
        });
        if matches!(change, Some(Change::RestartedEmpty | Change::RestartedWithItems)) {
            (self.bookmark, self.read_at) = Default::default();
        }
        let mut visit = Visit {
            figures,
            forecast: None,
            change,
            before,
            findings: HashMap::new(),
            notes: 0,
        };
        let asked = timeout(
            TIMEOUT,
            self.ask_more(&mut line, &mut visit, (server, plan), notes_max),
        )
        .await;
        self.is_late = !matches!(asked, Ok(Ok(())));
        self.line = (plan.goes_on && !self.is_late).then_some(line);
        Some(visit)
    }

    /// Reads the statistics. The connection of the last round may have ended with its server's process.
    async fn figures(&mut self, server: &Server, shared: &Shared) -> io::Result<(Line, Figures)> {
        if let Some(mut line) = self.line.take()
            && let Ok(figures) = line.figures().await
        {
            return Ok((line, figures));
        }
        let mut line = Line::open(server, &shared.settings.tls, TIMEOUT).await?;
        let figures = line.figures().await?;
        Ok((line, figures))
    }

    async fn ask_more(
        &mut self,
        line: &mut Line,
        visit: &mut Visit,
        (server, plan): (&Server, &Plan<'_>),
        notes_max: usize,
    ) -> io::Result<()> {
        if let Some(level) = visit.figures.sample_level {
            // The node can only explain the keys that it has sampled too.
            plan.sample.shrink_to(level);
            if let Some(hashes) = plan.missed.get(&server.address) {
                visit
                    .findings
                    .extend(hashes.iter().copied().zip(line.findings(hashes).await?));
            }
            // After a crash, only a copy of the notes tells the keys that other routers had stored from new ones.
            let is_wanted =
                plan.has_peers || self.witness.signs.is_shared(now()) || self.signs().has_unseen(now());
            let writes = Some((visit.figures.stores, visit.figures.deletes));
            while is_wanted && self.read_at != writes && visit.notes < notes_max {
                let each = |hash, note| merge(plan.sample, hash, note);
                visit.notes += line
                    .notes(&mut self.bookmark, (plan.sample.level(), now()), each)
                    .await?;
                self.read_at = writes.filter(|_| !self.bookmark.has_rest());
            }
        }
        if plan.wants_forecast || visit.before.1.is_none() {
            visit.forecast = Some(forecast::Answer::Unknown);
            if visit.figures.process.contents_id.is_some() {
                visit.forecast = Some(forecast::Answer::read(
                    &line.connection.stats_of(b"forecast").await?,
                ));
            }
        }
        Ok(())
    }
}
