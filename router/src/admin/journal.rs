//! Logs what happens to each server, once for the whole router: its outages, and the end of its pending deletes.
//!
//! It runs with or without an admin address, and reads only the router's own state until something happens.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use invalidation::PendingStatus;
use servers::clock;
use servers::health::ServerState;
use servers::internal::is_same_start;
use servers::server::{Address, Server};
use service::history::Tone;
use tokio::time::timeout;

use super::change;
use super::event_line::{EventLine, SERVER_DOWN, SERVER_UP};
use super::misses::events::is_down;
use super::misses::{restart_line, restarted};
use super::probe::probe;
use crate::counters::ServerCounters;
use crate::route::tree::Config;
use crate::shared::Shared;
use crate::wire::failure::UpstreamError;

const PERIOD: Duration = Duration::from_secs(1);
/// How long a line waits for a server to show its error.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Without an outage, pending deletes are worth a line only if they have lasted this long.
const BACKLOG_MIN: Duration = Duration::from_secs(3);

/// What the router knows of one server at one moment. The counts are those since its start.
#[derive(Debug, Clone, Copy)]
struct Facts {
    state: ServerState,
    times_down: u64,
    failed_requests: u64,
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
    },
    Restarted,
    DeletesDone {
        seconds: u64,
        deletes: u64,
        discarded: u64,
    },
}

/// When a state began, and the facts just before.
type Since = (Instant, Facts);

/// Turns the facts of one server into news. It does no I/O.
struct Story {
    last: Facts,
    down: Option<Since>,
    /// The pending deletes, and whether an outage is among their causes.
    backlog: Option<(Since, bool)>,
}

impl Story {
    const fn new() -> Self {
        let last = Facts {
            state: ServerState::New,
            times_down: 0,
            failed_requests: 0,
            timeouts: 0,
            pending: 0,
            has_backlog: false,
            enqueued: 0,
            discarded: 0,
            started_unix: None,
        };
        Self {
            last,
            down: None,
            backlog: None,
        }
    }

    fn observe(&mut self, facts: Facts, now: Instant) -> Vec<News> {
        let (last, mut news) = (std::mem::replace(&mut self.last, facts), Vec::new());
        if self.down.is_none() && (is_down(facts.state) || facts.times_down > last.times_down) {
            self.down = Some((now, last));
            let has_timed_out = match facts.state {
                ServerState::SoftTko => true,
                ServerState::HardTko => false,
                _ => facts.timeouts > last.timeouts,
            };
            news.push(News::Down { has_timed_out });
        }
        let is_outage = self.down.is_some();
        if facts.has_backlog || is_outage && facts.enqueued > last.enqueued {
            self.backlog.get_or_insert(((now, last), false)).1 |= is_outage;
        }
        if let Some((at, before)) = self.down.take_if(|_| !is_down(facts.state)) {
            news.push(News::Up {
                seconds: (now - at).as_secs(),
                failed_requests: facts.failed_requests.saturating_sub(before.failed_requests),
            });
        }
        if (last.started_unix.zip(facts.started_unix)).is_some_and(|(one, two)| !is_same_start(one, two)) {
            news.push(News::Restarted);
        }
        if let Some(((at, before), after_outage)) = self
            .backlog
            .take_if(|_| !facts.has_backlog && !is_down(facts.state))
            && (after_outage || now - at >= BACKLOG_MIN)
        {
            news.push(News::DeletesDone {
                seconds: (now - at).as_secs(),
                deletes: facts.enqueued.saturating_sub(before.enqueued),
                discarded: facts.discarded.saturating_sub(before.discarded),
            });
        }
        news
    }
}

fn facts(shared: &Shared, server: &Server, pending: Option<&PendingStatus>) -> Facts {
    let counted = shared.registry.connections_to(&server.name);
    let sum = |of: fn(&ServerCounters) -> u64| counted.iter().map(|one| of(&one.counters)).sum();
    let totals = pending.map(|pending| pending.totals).unwrap_or_default();
    Facts {
        state: shared.registry.state(&server.name),
        times_down: sum(|counters| counters.tkos.get()),
        failed_requests: sum(|counters| counters.errors.total()),
        timeouts: sum(|counters| counters.errors.get(UpstreamError::Timeout)),
        pending: pending.map_or(0, |pending| pending.depth),
        has_backlog: pending.is_some_and(|pending| pending.depth > 0 || pending.everything),
        enqueued: totals.enqueued,
        discarded: totals.discarded,
        started_unix: pending.and_then(|pending| pending.started_unix),
    }
}

/// Why connections to a server fail. The workers only count their errors, so this opens one more.
async fn connection_error(shared: &Shared, server: &Server) -> String {
    match timeout(PROBE_TIMEOUT, probe(shared, server)).await {
        Ok(Err(error)) => error.to_string(),
        Ok(Ok(_)) => "connections were refused or closed".to_owned(),
        Err(_silent) => "connections time out".to_owned(),
    }
}

async fn log(shared: &Shared, server: &Server, news: News, facts: Facts) {
    let name = &server.name;
    let (tone, line) = match news {
        News::Down { has_timed_out } => {
            let config = shared.config.load_full();
            let has_it = |servers: &[Arc<Server>]| servers.iter().any(|one| one.name == *name);
            let mut pools = config.pools.iter().filter(|view| has_it(&view.pool.servers));
            let effect = match pools.all(|view| view.copies() > 1) {
                true => "its keys are read from other replicas, and writes leave pending deletes",
                false => "gets of its keys miss or fail over, and writes leave pending deletes",
            };
            let (kind, cause) = match has_timed_out {
                true => (
                    "soft",
                    format!("requests timed out after {:?}", server.server_timeout),
                ),
                false => ("hard", connection_error(shared, server).await),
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
        } => {
            let line = EventLine {
                seconds: Some(seconds),
                failed_requests: Some(failed_requests),
                pending_deletes: Some(facts.pending),
                ..EventLine::new(SERVER_UP, format!("{name} is up again"))
            };
            (Tone::Good, line)
        }
        // With an admin address, the rounds that explain misses find each restart, also at an idle router.
        News::Restarted if shared.registry.misses.get().is_some() => return,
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
    let pools = config.pools.iter().filter(|_| is_resizing);
    let leaving = pools.flat_map(|view| change::leaving(shared, view));
    leaving.filter_map(|(_, server)| server).collect()
}

/// Runs until the runtime stops.
pub(crate) async fn write(shared: Arc<Shared>) {
    let mut stories: HashMap<(String, Address), Story> = HashMap::new();
    // The workers count by name, so a replacement inherits the counts of its predecessor. They are no news.
    let mut is_first = true;
    loop {
        shared.next_beat(PERIOD).await;
        let (config, pending, now) = (shared.config.load_full(), shared.pending(), clock::now());
        let pending = HashMap::<_, _>::from_iter(pending.iter().map(|status| (&status.server, status)));
        let (leaving, listed) = (
            leaving(&shared, &config),
            config.servers().map(|(_, server)| server),
        );
        let servers = BTreeMap::from_iter(leaving.iter().chain(listed).map(|server| (&server.name, server)));
        let (mut before, mut lines) = (std::mem::take(&mut stories), Vec::new());
        for (name, server) in servers {
            let (key, facts) = (
                (name.clone(), server.address.clone()),
                facts(&shared, server, pending.get(name).copied()),
            );
            let mut story = before.remove(&key).unwrap_or_else(|| match is_first {
                true => Story::new(),
                false => Story {
                    last: facts,
                    ..Story::new()
                },
            });
            let news = story.observe(facts, now);
            stories.insert(key, story);
            let shared = &shared;
            lines.extend((!news.is_empty()).then_some(async move {
                for news in news {
                    log(shared, server, news, facts).await;
                }
            }));
        }
        join_all(lines).await;
        is_first = false;
    }
}
