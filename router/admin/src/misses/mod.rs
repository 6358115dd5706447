//! Finds out why the router's gets miss, and what each event has cost.
//!
//! ```text
//! workers    notes on a sample of keys, sampled misses ─┐
//! servers    statistics, and a node's findings ─────────┼─▶ judge ─▶ a reason ─▶ report
//! losses     restarts, flushes, deletes, changes ───────┘      └───▶ an event ─▶ prices
//! ```
//!
//! A round takes the misses first, and then asks for events and evidence. It thus knows all that came before them.

pub(super) mod events;
mod judge;
mod losses;
pub(super) mod past;
pub(super) mod places;
mod planned;
mod poll;
mod prices;
pub(super) mod report;
mod schedule;
pub(super) mod servers;
mod silence;
mod survivors;
mod witness;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;

use ::servers::clock;
use ::servers::server::{Address, Server};
use admin_api::misses::EventKind;
use miss_reason::{ByReason, Cause, Causes, Finding, KeyHash, Reason, Tick};
use parking_lot::Mutex;
use placement::transition::Phase;
use service::history::{History, MarkId, Tone};

use self::servers::{Plan, Servers, Visit, now};
use crate::event_line::EventLine;
use control::observer::{Figures, Line, period_seconds};
use control::shared::Shared;
use events::Event;
use judge::{Blame, Case};
pub(super) use losses::restart_line;
use losses::{Losses, Scene};
use past::{LOST_SECONDS, Past};
use places::{Place, Rings};
use prices::{Prices, Round};
use proxy::counters::WorkerCounters;
use proxy::counters::misses::{Miss, MissLog};
use proxy::route::tree::Config;
use report::{ByPrefix, Explained};
use schedule::{Outlook, Schedule};
use survivors::Survivors;
use witness::{Change, Signs};

/// How long misses wait for a sampled one while gets go on. They then count as unknown.
const UNSAMPLED_SECONDS: u32 = 30;
/// How long misses wait for the evidence of a server that has answered them, and how many may wait.
const DEFERRED_SECONDS: u32 = 20;
const DEFERRED_MAX: usize = 2048;
/// How long after an event the router may still copy or delete items for it.
const BUSY_SECONDS: u32 = 5;
/// The most pools that keep their counts after they were removed.
const FORMER_POOLS_MAX: usize = 64;
const GROW_SECONDS: u32 = 3600;

/// The router's counters at the start of a round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Counts {
    bytes_read: u64,
    gets: u64,
    misses: u64,
    /// The requests of clients that no server has answered.
    failures: u64,
}

/// What a round begins with.
pub(super) struct Taken {
    /// In microseconds.
    at: u64,
    counts: Counts,
    misses: Vec<Miss>,
    flushes: Vec<Tick>,
}

/// What a round learns from the rest of the page.
pub(super) struct News<'n> {
    pub config: &'n Config,
    /// `None` until the router has served, so that its first servers are no change.
    pub events: Option<Vec<Event>>,
    /// The pools that have had a change of servers since the last round, and whether it copies their items.
    pub warm: BTreeMap<String, bool>,
    pub wants_forecast: bool,
}

/// The state that lasts from round to round.
pub(super) struct Explainer<'e> {
    shared: &'e Shared,
    log: &'e MissLog,
    history: &'e Mutex<History>,
    explained: &'e Mutex<Explained>,
    servers: Servers,
    losses: Losses,
    prices: Prices,
    survivors: Survivors,
    past: Past,
    rings: Rings,
    counts: Counts,
    /// The gets up to the last round that had a reason for all its misses, and the time of that round.
    settled: (u64, Tick),
    /// The weights of the sampled misses in the round before, by pool and reason, and by cause.
    last_weights: (BTreeMap<(String, Reason), f64>, Causes),
    /// For how many seconds the events that this run has taken over had lasted before it.
    earlier_seconds: BTreeMap<MarkId, u32>,
    /// The sampled misses of rounds without a visit, or in which one has failed.
    deferred: Vec<Miss>,
    /// When the round before began, in microseconds. The events of a round have happened since.
    watched_at: u64,
    /// The failed requests that no outage explains so far, and the time of the last one.
    unblamed_failures: (u64, Tick),
    schedule: Schedule,
    grown: Tick,
    /// How often the router has distrusted each server, and when it last had a reason to empty it.
    distrust: HashMap<String, (u64, Option<Tick>)>,
}

impl<'e> Explainer<'e> {
    pub(super) fn new(
        shared: &'e Shared,
        history: &'e Mutex<History>,
        explained: &'e Mutex<Explained>,
        past: Past,
    ) -> Self {
        Self {
            shared,
            log: shared.proxy.registry.misses.get_or_init(MissLog::default),
            history,
            explained,
            servers: Servers::default(),
            losses: Losses::default(),
            prices: Prices::default(),
            survivors: Survivors::default(),
            past,
            rings: Rings::default(),
            counts: Counts::default(),
            settled: (0, now()),
            last_weights: Default::default(),
            earlier_seconds: BTreeMap::new(),
            deferred: Vec::new(),
            watched_at: 0,
            unblamed_failures: (0, now()),
            schedule: Schedule::default(),
            grown: now(),
            distrust: HashMap::new(),
        }
    }

    /// Takes the misses for the next round.
    pub(super) fn take(&mut self) -> Taken {
        let registry = &self.shared.proxy.registry;
        let (mut misses, flushes) = self.log.take();
        misses.append(&mut self.deferred);
        let counts = Counts {
            bytes_read: registry.sum(|worker| worker.bytes_read.get()),
            gets: registry.sum(|worker| worker.get_hits.get() + worker.get_misses.get()),
            misses: registry.sum(|worker| worker.get_misses.get()),
            failures: registry.sum(WorkerCounters::failed_requests),
        };
        Taken {
            at: clock::micros(),
            counts,
            misses,
            flushes,
        }
    }

    /// The names of the servers whose outages only the visits have shown.
    pub(super) fn silent_servers(&self) -> BTreeSet<String> {
        let config = self.shared.proxy.config.load();
        let servers = config.servers().map(|(_, server)| server);
        let silent = servers.filter(|server| self.servers.down_since(server, self.shared).is_some());
        silent.map(|server| server.name.clone()).collect()
    }

    /// Marks the new events, and explains the misses. Returns the answers of the servers, if it has asked them.
    pub(super) async fn round(&mut self, taken: Taken, news: News<'_>) -> Option<HashMap<Address, Visit>> {
        let shared = self.shared;
        let config = news.config;
        let by_address =
            HashMap::<_, _>::from_iter(config.servers().map(|(_, server)| (&server.address, server)));
        let servers = Vec::from_iter(by_address.into_values().cloned());
        let before = std::mem::replace(&mut self.rings, places::rings(config));
        let (events, before) = (news.events).map_or_else(Default::default, |events| (events, before));
        let has_events = !events.is_empty();
        self.inherit_outages(&servers);
        self.mark(&servers, |losses, scene| {
            losses.of_router(scene, events, &before, &news.warm);
            let cut_short = shared.change.progress.borrow().cut_short.clone();
            cut_short.iter().for_each(|pool| losses.cut_short(pool));
            taken.flushes.iter().for_each(|due| losses.own_flush(scene, *due));
            for (patterns, at) in shared.proxy.invalidations.take_recent_patterns() {
                let ago = u64::try_from(clock::since(at).as_micros()).unwrap_or(u64::MAX);
                losses.matching(
                    scene,
                    patterns,
                    Tick::from_micros(clock::micros().saturating_sub(ago)),
                );
            }
        });
        self.watched_at = taken.at;
        self.count_failures(taken.counts.failures);
        let routers = shared.routers();
        let has_peers = routers > 1;
        let is_active = taken.counts != self.counts || !taken.misses.is_empty() || has_peers;
        let is_busy = self.is_busy();
        let is_due = self.schedule.visits(Outlook {
            seconds: period_seconds(config),
            misses: taken.counts.misses.saturating_sub(self.counts.misses),
            routers: routers as u64,
            is_active,
            has_news: has_events || news.wants_forecast || is_busy && is_active,
        });
        if !is_due && !taken.misses.is_empty() {
            self.deferred = taken.misses;
            self.counts = taken.counts;
            (self.explained.lock()).add_round(clock::now(), ByPrefix::new(), Causes::new());
            return None;
        }
        let places = Vec::from_iter(
            taken
                .misses
                .iter()
                .map(|miss| &*miss.key)
                .map(places::finder(config)),
        );
        let mut visits = None;
        if is_due {
            let plan = Plan {
                shared,
                sample: &self.log.sample,
                missed: hashes_by_server(&taken.misses, &places),
                wants_forecast: news.wants_forecast,
                has_peers,
                is_busy,
                keeps_connections: is_active,
            };
            let answered = visits.insert(self.servers.visit(&servers, &plan).await);
            self.mark_changes(&servers, answered);
            self.mark_new_limits(&servers, answered);
        }
        self.explained.lock().is_server_down = self.losses.is_server_down();
        let counts = taken.counts;
        match self.lacks_evidence(&taken.misses, &places) {
            true => self.deferred = taken.misses,
            false => self.explain(&taken, &places, (config, visits.as_ref())),
        }
        self.counts = counts;
        if self.grown.plus(GROW_SECONDS) <= now() {
            self.grown = now();
            self.log.sample.grow(now());
        }
        visits
    }

    /// Adds the failed requests of this round to the outages. A server is marked down only after its first failures.
    /// A member in a minority refuses requests without sending any, so its failures wait for the visits to show the outage.
    fn count_failures(&mut self, total: u64) {
        let (waiting, last) = &mut self.unblamed_failures;
        if last.plus(BUSY_SECONDS) < now() && !self.servers.is_any_silent() {
            *waiting = 0;
        }
        if total > self.counts.failures {
            *waiting = *waiting + total - self.counts.failures;
            *last = now();
        }
        let outages = Vec::from_iter(self.losses.recent_outages(now()));
        if !outages.is_empty() && *waiting > 0 {
            let failures = std::mem::take(waiting);
            let mut history = self.history.lock();
            // A request that needed two servers has failed once, so simultaneous outages share the count.
            let count = outages.len() as u64;
            for (mark, turn) in outages.into_iter().zip(total..) {
                if let Some((_, cost)) = history.cost_mut(mark) {
                    cost.failed_requests += (failures + turn % count) / count;
                }
            }
        }
    }

    /// Goes on counting for the outages that the router's last run has left open.
    fn inherit_outages(&mut self, servers: &[Arc<Server>]) {
        for outage in std::mem::take(&mut self.past.outages) {
            self.mark(servers, |losses, scene| losses.inherit(scene, &outage));
            self.prices
                .set_usual(outage.mark, self.past.usual_share.unwrap_or(0.0));
            let until = outage.ended_unix.unwrap_or_else(|| clock::unix().as_secs());
            let seconds = u32::try_from(until.saturating_sub(outage.began_unix)).unwrap_or(u32::MAX);
            self.earlier_seconds.insert(outage.mark, seconds);
        }
    }

    /// Whether the misses should wait for another round, because a busy server has not answered the visit in time.
    fn lacks_evidence(&self, misses: &[Miss], places: &[Place]) -> bool {
        let is_late = |server: &Address| {
            self.servers.is_late(server)
                && self
                    .losses
                    .outage(std::slice::from_ref(server))
                    .is_none_or(|(_, lasts)| !lasts)
        };
        let mut answered = misses.iter().zip(places).filter(|(miss, _)| !miss.is_unanswered);
        misses.len() <= DEFERRED_MAX
            && now() < self.settled.1.plus(DEFERRED_SECONDS)
            && answered.any(|(_, place)| place.servers.iter().any(is_late))
    }

    /// Whether the router copies or deletes items beside its workers. It also notes the servers that it may empty.
    fn is_busy(&mut self) -> bool {
        let progress = self.shared.change.progress.borrow().clone();
        let pending = self.shared.pending();
        let mut before = std::mem::take(&mut self.distrust);
        for status in &pending {
            let (count, at) = before.remove(&status.server).unwrap_or_default();
            let is_emptied = status.everything
                || status.totals.distrusted > count
                || progress.withheld.contains(&status.server)
                || progress.cleaning.contains(&status.server);
            let distrust = (status.totals.distrusted, is_emptied.then(now).or(at));
            self.distrust.insert(status.server.clone(), distrust);
        }
        progress.phase != Phase::Steady
            || progress.unclean > 0
            || progress
                .replicas
                .values()
                .any(|replicas| !replicas.filling.is_empty())
            || pending.iter().any(|status| status.depth > 0 && !status.is_closed)
            || self
                .losses
                .all
                .iter()
                .any(|loss| (loss.at..=loss.at.plus(BUSY_SECONDS)).contains(&now()))
    }

    /// Lets `work` mark events, and opens their accounts.
    fn mark(&mut self, servers: &[Arc<Server>], work: impl FnOnce(&mut Losses, &mut Scene<'_>)) {
        let signs = servers.iter().map(|server| self.servers.signs(&server.address));
        let registry = &self.shared.proxy.registry;
        let after = self.watched_at;
        let silent_since = |name: &str| {
            let for_workers = registry.silent_since(name, after).map(Tick::from_micros);
            for_workers.or_else(|| {
                let server = servers.iter().find(|server| server.name == name)?;
                self.servers.down_since(server, self.shared)
            })
        };
        let mut history = self.history.lock();
        let mut scene = Scene {
            history: &mut history,
            now: now(),
            now_unix: clock::unix().as_secs(),
            servers,
            rings: &self.rings,
            silent_since: &silent_since,
            signs: signs.reduce(Signs::and).unwrap_or_default(),
            opened: Vec::new(),
        };
        work(&mut self.losses, &mut scene);
        for (mark, kind, about) in scene.opened {
            // An event that lost hits before this router's restart keeps its duration, even if it loses no more.
            if let Some((marked, cost)) = scene.history.cost_mut(mark)
                && cost.hits_lost > 0
                && marked.times == 1
            {
                let seconds = u32::try_from(scene.now_unix.saturating_sub(marked.at)).unwrap_or(u32::MAX);
                self.earlier_seconds.insert(mark, seconds);
            }
            self.prices.open(mark, scene.now);
            self.log.expect_losses(scene.now);
            self.explained
                .lock()
                .add_event(scene.history, (mark, kind, about));
        }
    }

    fn mark_changes(&mut self, servers: &[Arc<Server>], visits: &HashMap<Address, Visit>) {
        let reports = servers.iter().filter_map(|server| {
            let visit = visits.get(&server.address)?;
            let distrusted = self.distrust.get(&server.name).and_then(|(_, at)| *at);
            let figures = &visit.figures;
            let now_unix = clock::unix().as_secs();
            let is_inherited = self
                .past
                .has_restarted(&server.name, figures.uptime_seconds(), now_unix);
            Some(losses::Report {
                server,
                is_inherited,
                has_baseline: !is_inherited || self.past.usual_share.is_some(),
                has_kept_notes: figures.is_sample_restored,
                change: visit
                    .change
                    .or(is_inherited.then(|| witness::restarted(figures)))?,
                uptime_seconds: visit.figures.uptime_seconds(),
                signs_before: visit.signs_before,
                seen_before: visit.seen_before,
                is_new: self.shared.proxy.settings.member.is_some() && visit.signs_before.is_empty,
                is_distrusted: distrusted.is_some_and(|at| Some(at.plus(BUSY_SECONDS)) >= visit.seen_before),
            })
        });
        let mut reports = Vec::from_iter(reports);
        reports.sort_by_key(|report| &report.server.name);
        if !reports.is_empty() {
            self.mark(servers, |losses, scene| {
                losses.of_servers(scene, &reports, visits.len())
            });
            for loss in self.losses.all.iter().filter(|loss| loss.is_inherited) {
                self.prices
                    .set_usual(loss.mark, self.past.usual_share.unwrap_or(0.0));
            }
        }
    }

    /// Each router sees a new limit itself. The event has no price, so a cluster's list takes it from no other router.
    fn mark_new_limits(&self, servers: &[Arc<Server>], visits: &HashMap<Address, Visit>) {
        let limits = servers
            .iter()
            .filter_map(|server| Some((&*server.name, visits.get(&server.address)?.new_limit_bytes?)));
        for text in events::new_limits(limits) {
            self.history
                .lock()
                .mark(clock::unix().as_secs(), Tone::Plain, text);
        }
    }

    fn judge(
        &self,
        miss: &Miss,
        place: &Place,
        visits: Option<&HashMap<Address, Visit>>,
    ) -> (Reason, Option<Cause>, Option<Blame>) {
        let answered = || place.servers.iter().filter_map(|server| visits?.get(server));
        let hash = KeyHash::of(&place.key);
        let findings = answered().filter_map(|visit| visit.findings.get(&hash).copied());
        let finding = findings
            .max_by_key(|finding| (!matches!(finding, Finding::Nothing | Finding::Unknown), *finding));
        let signs = place.servers.iter().map(|server| match finding {
            Some(Finding::Unknown) => self.servers.signs_without_notes(server),
            _ => self.servers.signs(server),
        });
        // One worker can still count a server as down that has answered another.
        let outage = self.losses.outage(&place.servers);
        let mut signs = signs.reduce(Signs::and).unwrap_or_default();
        if self.losses.has_inherited_outage(&place.servers) {
            signs.had_items = Some(now());
        }
        let case = Case {
            miss,
            place,
            finding: finding.unwrap_or(Finding::Nothing),
            signs,
            outage: outage.map(|(mark, lasts)| (mark, lasts && answered().next().is_none())),
            losses: &self.losses.all,
        };
        let (reason, blame) = case.judge();
        let is_young = |visit: &Visit| {
            visit.figures.uptime_seconds() < LOST_SECONDS.into() && !visit.figures.is_sample_restored
        };
        let young = (reason == Reason::Compulsory && answered().any(is_young)).then_some(Cause::YoungServer);
        (reason, case.cause(reason).or(young), blame)
    }

    /// Divides the exact number of misses by the sampled ones, and updates the prices.
    #[expect(clippy::cast_precision_loss, reason = "the gets of some seconds")]
    fn explain(
        &mut self,
        taken: &Taken,
        places: &[Place],
        (config, visits): (&Config, Option<&HashMap<Address, Visit>>),
    ) {
        let mut weights = BTreeMap::new();
        let mut by_prefix = ByPrefix::new();
        let mut blamed = Vec::new();
        let mut causes = Causes::new();
        let mut verdicts = Vec::new();
        self.survivors.begin_round(&self.losses.all, &self.rings);
        for (miss, place) in taken.misses.iter().zip(places) {
            let (reason, cause, blame) = self.judge(miss, place, visits);
            let known = (cause != Some(Cause::Reboot)).then_some(reason);
            self.survivors.count(place, known, miss.get.weight);
            verdicts.push((miss, place, reason, cause, blame));
        }
        let estimates = self.survivors.end_round();
        for (miss, place, reason, cause, blame) in verdicts {
            let weight = miss.get.weight;
            let mut reasons = ByReason::default();
            reasons[reason] = weight;
            if cause == Some(Cause::Reboot)
                && let Some(shares) = estimates.get(&place.pool)
            {
                reasons = shares.times(weight);
            } else if let Some(cause) = cause {
                *causes.entry(cause.name().to_owned()).or_default() += weight;
            }
            let prefix = self.shared.proxy.registry.by_prefix.lock().prefix_of(&miss.key);
            for reason in Reason::ALL.into_iter().filter(|reason| reasons[*reason] > 0.0) {
                *weights.entry((place.pool.clone(), reason)).or_default() += reasons[reason];
            }
            *by_prefix.entry(prefix.into()).or_default() += reasons;
            blamed.extend(blame.map(|blame| (blame, weight)));
        }
        let mut explained = self.explained.lock();
        let misses = explained.totals.rest(taken.counts.misses);
        let last_weights = std::mem::replace(&mut self.last_weights, (weights.clone(), causes.clone()));
        if weights.is_empty() && misses > 0 {
            // Without a sample of their own, these are the last misses of a burst, or the first of some rare ones.
            (weights, causes) = last_weights;
            let may_get_sample =
                taken.counts.gets > self.counts.gets && now() < self.settled.1.plus(UNSAMPLED_SECONDS);
            if weights.is_empty() && may_get_sample {
                return explained.add_round(clock::now(), by_prefix, causes);
            } else if weights.is_empty() {
                let pool = config.pools.first().map(|view| view.pool.name.clone());
                weights.insert((pool.unwrap_or_default(), Reason::Unknown), 1.0);
            }
            let other_keys = by_prefix.entry(Box::default()).or_default();
            weights
                .iter()
                .for_each(|((_, reason), weight)| other_keys[*reason] += weight);
        }
        let scale = explained.totals.divide(taken.counts.misses, &weights);
        by_prefix
            .values_mut()
            .for_each(|misses| *misses = misses.times(scale));
        causes.values_mut().for_each(|misses| *misses *= scale);
        explained.add_round(clock::now(), by_prefix, causes);
        if explained.totals.iter().count() > Reason::COUNT * (config.pools.len() + FORMER_POOLS_MAX) {
            explained.totals.retain(|(pool, _)| config.pool(pool).is_some());
        }
        drop(explained);
        blamed.iter_mut().for_each(|(_, weight)| *weight *= scale);
        let (gets_before, _) = std::mem::replace(&mut self.settled, (taken.counts.gets, now()));
        let round = Round {
            gets: taken.counts.gets.saturating_sub(gets_before) as f64,
            misses: misses as f64,
            blamed,
        };
        for bill in self.prices.add(&round, now(), |mark| self.losses.lasts(mark)) {
            self.book(bill.mark, bill.more_hits, bill.normal);
        }
        // At the usual level of misses, a key without a note is far more often new than lost before the router's start.
        (self.losses.all).retain(|loss| !loss.is_inherited || !self.prices.is_normal(loss.mark));
    }

    /// Adds to an event's cost in the history and in the metrics.
    fn book(&self, mark: MarkId, more_hits: u64, normal: Option<Option<Tick>>) {
        let mut history = self.history.lock();
        let Some((marked, cost)) = history.cost_mut(mark) else {
            return;
        };
        cost.hits_lost += more_hits;
        let age = u32::try_from(clock::unix().as_secs().saturating_sub(marked.at)).unwrap_or(u32::MAX);
        let lasted = |felt: Tick| {
            age.saturating_sub(now().0.saturating_sub(felt.0) / Tick::PER_SECOND)
                .max(1)
        };
        // The first result stays, because the two clocks round differently each time.
        let was_open = cost.normal_after_seconds.is_none();
        let earlier = match self.earlier_seconds.get(&mark) {
            Some(seconds) if cost.hits_lost > 0 => *seconds,
            _ => 0,
        };
        cost.normal_after_seconds =
            normal.map(|felt| cost.normal_after_seconds.unwrap_or(felt.map_or(earlier, lasted)));
        let kind = EventKind::named(cost.kind());
        if let Some(seconds) = cost.normal_after_seconds
            && was_open
        {
            let what = match kind {
                EventKind::DeleteByPrefix => losses::DELETED_BY_PREFIX,
                _ => &marked.text,
            };
            let failures = cost.failed_requests;
            let line = EventLine {
                failed_requests: (failures > 0).then_some(failures),
                hits_lost: Some(cost.hits_lost),
                seconds: Some(seconds.into()),
                ..EventLine::new(
                    "cost",
                    format!(
                        "cost of \"{what}\", {age} s ago: {}",
                        report::lost(cost.hits_lost, failures)
                    ),
                )
            };
            line.log(Tone::Plain);
        }
        self.explained.lock().events.entry(kind).or_default().1 += more_hits;
    }
}

/// Asks a server that has restarted whether it has kept its items.
pub(super) async fn restarted(shared: &Shared, server: &Server) -> io::Result<Change> {
    let mut line = Line::open(server, &shared.proxy.settings.tls, server.server_timeout).await?;
    Ok(witness::restarted(&Figures::of(&line.read().await?)))
}

/// The hashes of the keys that each server was asked for without success.
fn hashes_by_server<'p>(misses: &[Miss], places: &'p [Place]) -> HashMap<&'p Address, Vec<KeyHash>> {
    let mut hashes: HashMap<_, Vec<_>> = HashMap::new();
    for (_, place) in misses.iter().zip(places).filter(|(miss, _)| !miss.is_unanswered) {
        for server in &place.servers {
            hashes.entry(server).or_default().push(KeyHash::of(&place.key));
        }
    }
    hashes
}
