//! Logs what happens to each server, once for the whole router: its outages, and the end of its pending deletes.
//!
//! It runs with or without an admin address, and reads only the router's own state until something happens.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use invalidation::PendingStatus;
use servers::health::ServerState;
use servers::server::{Address, Server};
use servers::{clock, is_same_start};
use service::history::Tone;
use tokio::time::timeout;

use super::change;
use super::event_line::{EventLine, SERVER_DOWN, SERVER_UP};
use super::misses::events::is_down;
use super::misses::{restart_line, restarted};
use super::probe::probe;
use control::shared::Shared;
use proxy::counters::ServerCounters;
use proxy::counters::WorkerCounters;
use proxy::route::tree::Config;
use proxy::wire::failure::UpstreamError;

const PERIOD: Duration = Duration::from_secs(1);
/// How long a line waits for a server to show its error.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Without an outage, pending deletes are worth a line only if they have lasted this long.
const BACKLOG_MIN: Duration = Duration::from_secs(3);
/// The failed requests of an outage count from the start of its silence, if that is at most this many periods ago.
const PERIODS_KEPT: usize = 16;
/// The `event` of an outage that goes on when the router stops or starts.
const STILL_DOWN: &str = "server_still_down";

/// What the router knows of one server at one moment. The counts are those since its start.
#[derive(Debug, Clone, Copy)]
struct Facts {
    state: ServerState,
    times_down: u64,
    /// If it was just marked down, how long ago its silence began.
    silent_for: Duration,
    /// The requests that this server has not answered, and those of clients that no server has answered.
    errors: u64,
    failures: u64,
    timeouts: u64,
    pending: u64,
    /// Whether deletes are pending, or the server must be emptied.
    has_backlog: bool,
    enqueued: u64,
    discarded: u64,
    started_unix: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum News {
    /// It is down because of timeouts, or else because its connections fail.
    Down {
        has_timed_out: bool,
    },
    Up {
        seconds: u64,
        failed_requests: u64,
        deletes: u64,
    },
    Restarted,
    DeletesDone {
        seconds: u64,
        deletes: u64,
        discarded: u64,
    },
}

/// A state that lasts.
#[derive(Debug, Clone, Copy)]
struct Span {
    noticed: Instant,
    /// How long it had lasted by then.
    earlier: Duration,
    /// The facts just before its start.
    before: Facts,
    /// The most deletes that were pending at once. Some can be those of the router's last run.
    most_pending: u64,
}

impl Span {
    fn length(&self, now: Instant) -> Duration {
        self.earlier + (now - self.noticed)
    }

    fn deletes(&self, facts: Facts) -> u64 {
        (facts.enqueued.saturating_sub(self.before.enqueued)).max(self.most_pending)
    }

    /// A request that another replica has answered did not fail for its client.
    fn failed_requests(&self, facts: Facts) -> u64 {
        let errors = facts.errors.saturating_sub(self.before.errors);
        errors.min(facts.failures.saturating_sub(self.before.failures))
    }
}

/// Turns the facts of one server into news. It does no I/O.
struct Story {
    /// The facts of the last periods, newest first. It is never empty.
    seen: VecDeque<(Instant, Facts)>,
    down: Option<Span>,
    /// The pending deletes, and whether an outage is among their causes.
    backlog: Option<(Span, bool)>,
}

impl Facts {
    const AT_START: Self = Self {
        state: ServerState::New,
        times_down: 0,
        silent_for: Duration::ZERO,
        errors: 0,
        failures: 0,
        timeouts: 0,
        pending: 0,
        has_backlog: false,
        enqueued: 0,
        discarded: 0,
        started_unix: None,
    };
}

impl Story {
    fn new(facts: Facts, now: Instant) -> Self {
        Self {
            seen: [(now, facts)].into(),
            down: None,
            backlog: None,
        }
    }

    /// A span that began `earlier` than `now`.
    fn span(&self, now: Instant, earlier: Duration) -> Span {
        let place = self.seen.iter().position(|(at, _)| now - *at >= earlier);
        Span {
            noticed: now,
            earlier,
            before: self.seen[place.unwrap_or(self.seen.len() - 1)].1,
            most_pending: 0,
        }
    }

    fn observe(&mut self, facts: Facts, now: Instant) -> Vec<News> {
        let last = self.seen[0].1;
        let mut news = Vec::new();
        if self.down.is_none() && (is_down(facts.state) || facts.times_down > last.times_down) {
            self.down = Some(self.span(now, facts.silent_for));
            let has_timed_out = match facts.state {
                ServerState::SoftTko => true,
                ServerState::HardTko => false,
                _ => facts.timeouts > last.timeouts,
            };
            news.push(News::Down { has_timed_out });
        }
        if facts.has_backlog || self.down.is_some() && facts.enqueued > last.enqueued {
            let span = self.down.unwrap_or_else(|| self.span(now, Duration::ZERO));
            let (span, after_outage) = self.backlog.get_or_insert((span, false));
            span.most_pending = span.most_pending.max(facts.pending);
            *after_outage |= self.down.is_some();
        }
        if let Some(span) = self.down.take_if(|_| !is_down(facts.state)) {
            news.push(News::Up {
                seconds: span.length(now).as_secs(),
                failed_requests: span.failed_requests(facts),
                deletes: self.backlog.map_or(0, |(backlog, _)| backlog.deletes(facts)),
            });
        }
        if (last.started_unix.zip(facts.started_unix)).is_some_and(|(one, two)| !is_same_start(one, two)) {
            news.push(News::Restarted);
        }
        if let Some((span, after_outage)) = self
            .backlog
            .take_if(|_| !facts.has_backlog && !is_down(facts.state))
            && (after_outage || span.length(now) >= BACKLOG_MIN)
        {
            news.push(News::DeletesDone {
                seconds: span.length(now).as_secs(),
                deletes: span.deletes(facts),
                discarded: facts.discarded.saturating_sub(span.before.discarded),
            });
        }
        self.seen.truncate(PERIODS_KEPT - 1);
        self.seen.push_front((now, facts));
        news
    }
}

/// The stories by the name and the address of their servers. When the router stops, it logs the outages that go on,
/// because the next run does not know their failed requests.
struct Stories(Arc<Shared>, HashMap<(String, Address), (Arc<Server>, Story)>);

impl Drop for Stories {
    fn drop(&mut self) {
        for (server, story) in self.1.values() {
            let Some(span) = story.down else { continue };
            let (_, last) = story.seen[0];
            let errors = errors(&self.0, server).max(last.errors);
            let failures = failures(&self.0).max(last.failures);
            let line = EventLine {
                seconds: Some(span.length(clock::now()).as_secs()),
                failed_requests: Some(span.failed_requests(Facts {
                    errors,
                    failures,
                    ..last
                })),
                pending_deletes: Some(last.pending),
                ..EventLine::new(
                    STILL_DOWN,
                    format!("{} is still down as the router stops", server.name),
                )
            };
            line.at(server).log(Tone::Bad);
        }
    }
}

fn has_replied(shared: &Shared, server: &str) -> bool {
    let counted = shared.proxy.registry.connections_to(server);
    counted.iter().any(|one| one.counters.replied() > 0)
}

fn failures(shared: &Shared) -> u64 {
    shared.proxy.registry.sum(WorkerCounters::failed_requests)
}

fn errors(shared: &Shared, server: &Server) -> u64 {
    let counted = shared.proxy.registry.connections_to(&server.name);
    counted.iter().map(|one| one.counters.errors.total()).sum()
}

/// `last_look` is the time of the facts before, in microseconds.
fn facts(shared: &Shared, server: &Server, pending: Option<&PendingStatus>, last_look: u64) -> Facts {
    let silent_since = shared.proxy.registry.silent_since(&server.name, last_look);
    let counted = shared.proxy.registry.connections_to(&server.name);
    let sum = |of: fn(&ServerCounters) -> u64| counted.iter().map(|one| of(&one.counters)).sum();
    let totals = pending.map(|pending| pending.totals).unwrap_or_default();
    Facts {
        state: match shared.proxy.registry.still_down.lock().contains_key(&server.name) {
            true => ServerState::HardTko,
            false => shared.proxy.registry.state(&server.name),
        },
        silent_for: Duration::from_micros(silent_since.map_or(0, |at| clock::micros().saturating_sub(at))),
        times_down: sum(|counters| counters.tkos.get()),
        errors: errors(shared, server),
        failures: failures(shared),
        timeouts: sum(|counters| counters.errors.get(UpstreamError::Timeout)),
        pending: pending.map_or(0, |pending| pending.depth),
        has_backlog: pending.is_some_and(|pending| pending.depth > 0 || pending.everything),
        enqueued: totals.enqueued,
        discarded: totals.discarded,
        started_unix: pending.and_then(|pending| pending.started_unix),
    }
}

/// Why connections to a server fail, unless it answers now. The workers only count their errors, so this opens one more.
async fn probe_error(shared: &Shared, server: &Server) -> Option<String> {
    match timeout(PROBE_TIMEOUT, probe(shared, server)).await {
        Ok(answer) => answer.err().map(|error| error.to_string()),
        Err(_silent) => Some("connections time out".to_owned()),
    }
}

async fn log(shared: &Shared, server: &Server, news: News) {
    let name = &server.name;
    let (tone, line) = match news {
        News::Down { has_timed_out } => {
            let config = shared.proxy.config.load_full();
            let has_it = |servers: &[Arc<Server>]| servers.iter().any(|one| one.name == *name);
            let mut pools = config.pools.iter().filter(|view| has_it(&view.pool.servers));
            let effect = match pools.all(|view| view.replicas() > 1) {
                true => "its keys are read from other replicas, and writes leave pending deletes",
                false => "gets of its keys miss or fail over, and writes leave pending deletes",
            };
            let (kind, cause) = match has_timed_out {
                true => (
                    "soft",
                    format!("requests timed out after {:?}", server.server_timeout),
                ),
                false => {
                    let error = probe_error(shared, server).await;
                    (
                        "hard",
                        error.unwrap_or_else(|| "connections were refused or closed".to_owned()),
                    )
                }
            };
            let line = EventLine {
                kind: Some(kind),
                cause: Some(cause),
                ..EventLine::new(SERVER_DOWN, format!("{name} is down")).with_effect(effect)
            };
            (Tone::Bad, line)
        }
        News::Up {
            seconds,
            failed_requests,
            deletes,
        } => {
            let line = EventLine {
                seconds: Some(seconds),
                failed_requests: Some(failed_requests),
                pending_deletes: Some(deletes),
                ..EventLine::new(SERVER_UP, format!("{name} is up again"))
            };
            (Tone::Good, line)
        }
        // With an admin address, the rounds that explain misses find each restart, also at an idle router.
        News::Restarted if shared.proxy.registry.misses.get().is_some() => return,
        News::Restarted => match restarted(shared, server).await {
            Ok(change) => restart_line(server, change),
            _ => (
                Tone::Warn,
                EventLine::new("server_restarted", format!("{name} restarted")),
            ),
        },
        News::DeletesDone {
            seconds,
            deletes,
            discarded,
        } => {
            let effect = match discarded {
                0 => "it holds no stale values of the writes that it missed",
                _ => "some were discarded, so it may hold stale values",
            };
            let line = EventLine {
                seconds: Some(seconds),
                pending_deletes: Some(deletes),
                ..EventLine::new("deletes_done", format!("the pending deletes of {name} are done"))
                    .with_effect(effect)
            };
            (Tone::Good, line)
        }
    };
    line.at(server).log(tone);
}

/// The servers that a resize takes out. It still needs them, so their outages matter.
fn leaving(shared: &Shared, config: &Config) -> Vec<Arc<Server>> {
    let is_resizing = !shared.change.progress.borrow().pools.is_empty();
    if !is_resizing {
        return Vec::new();
    }
    let leaving = config.pools.iter().flat_map(|view| change::leaving(shared, view));
    leaving.filter_map(|(_, server)| server).collect()
}

/// Asks the servers that were down at the end of the router's last run. The workers know nothing of them before their
/// first requests. Returns those that are still down, with their errors.
async fn ask_still_down<'s>(
    shared: &Shared,
    servers: &BTreeMap<&String, &'s Arc<Server>>,
) -> Vec<(&'s Server, String)> {
    let names = Vec::from_iter(shared.proxy.registry.still_down.lock().keys().cloned());
    let asked = names.into_iter().map(|name| {
        let server = servers.get(&name).copied();
        async move {
            let down = match server {
                // A slow server can fail the probe, and still answer the workers.
                Some(server) if !has_replied(shared, &name) => {
                    probe_error(shared, server).await.map(|error| (&**server, error))
                }
                _ => None,
            };
            if down.is_none() {
                shared.proxy.registry.still_down.lock().remove(&name);
            }
            down
        }
    });
    join_all(Vec::from_iter(asked))
        .await
        .into_iter()
        .flatten()
        .collect()
}

/// Runs until the runtime stops.
pub async fn write(shared: Arc<Shared>) {
    let mut stories = Stories(Arc::clone(&shared), HashMap::new());
    let mut last_look = None;
    loop {
        shared.next_beat(PERIOD).await;
        let config = shared.proxy.config.load_full();
        let leaving = leaving(&shared, &config);
        let listed = config.servers().map(|(_, server)| server);
        let servers = BTreeMap::from_iter(leaving.iter().chain(listed).map(|server| (&server.name, server)));
        let began = shared.proxy.registry.still_down.lock().clone();
        let down_for =
            |name: &String| Some(clock::unix().saturating_sub(Duration::from_secs(*began.get(name)?)));
        let still_down = ask_still_down(&shared, &servers).await;
        if last_look.is_none() {
            for (server, error) in still_down {
                let line = EventLine {
                    cause: Some(error),
                    seconds: down_for(&server.name).map(|time| time.as_secs()),
                    ..EventLine::new(STILL_DOWN, format!("{} is still down", server.name))
                };
                line.at(server).log(Tone::Bad);
            }
        }
        let pending = shared.pending();
        let now = clock::now();
        let look = clock::micros();
        let pending = HashMap::<_, _>::from_iter(pending.iter().map(|status| (&status.server, status)));
        let mut before = std::mem::take(&mut stories.1);
        let mut lines = Vec::new();
        for (name, server) in servers {
            let key = (name.clone(), server.address.clone());
            let facts = facts(
                &shared,
                server,
                pending.get(name).copied(),
                last_look.unwrap_or(0),
            );
            let mut story = match (before.remove(&key), last_look) {
                (Some((_, story)), _) => story,
                // The workers count by name, so a replacement inherits the counts of its predecessor. They are no news.
                (None, Some(_)) => Story::new(facts, now),
                (None, None) => {
                    let story = Story::new(Facts::AT_START, now);
                    let down = down_for(name).map(|time| story.span(now, time));
                    Story { down, ..story }
                }
            };
            let news = story.observe(facts, now);
            stories.1.insert(key, (Arc::clone(server), story));
            let shared = &shared;
            lines.extend((!news.is_empty()).then_some(async move {
                for news in news {
                    log(shared, server, news).await;
                }
            }));
        }
        join_all(lines).await;
        last_look = Some(look);
    }
}
