//! Marks the events that can cost hits, and remembers which keys each has hit.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use admin_api::key_text;
use admin_api::misses::{About, EventKind};
use invalidation::Pattern;
use miss_reason::{Reason, Tick};
use servers::server::{Address, Server};
use service::history::{History, MarkId, Tone};

use super::events::{BACK, Cause, Event, RESTARTED_EMPTY, RESTARTED_WITH_ITEMS, WAS_EMPTIED, listed};
use super::judge::{Keys, Loss, REFILL_SECONDS};
use super::past::{LOST_SECONDS, OpenOutage};
use super::places::Rings;
use super::witness::{Change, Signs};
use crate::event_line::EventLine;
use crate::mask;

/// The most events that later misses can be blamed on. Each can keep a ring in memory.
const LOSSES_MAX: usize = 32;
/// How long before and after its marks an outage can cause misses and lose stores.
const OUTAGE_SLACK_SECONDS: u32 = 3;
/// Within this long, a server's count of flushes can still grow from a flush or a return that is known.
const ECHO_SECONDS: u32 = 10;
/// Two runs of a router date the same restart within this many seconds.
const SAME_RESTART_SECONDS: u64 = 15;
/// A delete by prefix is recorded for each server, and may be repeated at once.
const REPEAT_SECONDS: u32 = 2;

/// The log's text for a delete by prefix. That of the dashboard has keys.
pub(super) const DELETED_BY_PREFIX: &str = "keys were deleted by prefix";
const FLUSHED_ALL: &str = "A client emptied all servers (flush_all)";
const EMPTIED: &str = "its items are lost, so each of its keys misses once, unless another replica has it";

/// The event of a server whose statistics show `change`.
pub(crate) fn restart_line(server: &Server, change: Change) -> (Tone, EventLine) {
    let (tone, event, what, effect) = match change {
        Change::RestartedEmpty => (Tone::Warn, "server_restarted", RESTARTED_EMPTY, EMPTIED),
        Change::RestartedWithItems => (
            Tone::Plain,
            "server_restarted",
            RESTARTED_WITH_ITEMS,
            "it stays warm, unless these items are outdated",
        ),
        Change::Flushed => (Tone::Warn, "server_emptied", WAS_EMPTIED, EMPTIED),
    };
    let line = EventLine {
        cause: (change == Change::Flushed).then(|| "it may have held stale values".to_owned()),
        ..EventLine::new(event, format!("{} {what}", server.name))
    };
    (tone, line.at(server).with_effect(effect))
}

/// The time and the cluster at which events are noticed.
pub(super) struct Scene<'s> {
    pub history: &'s mut History,
    pub now: Tick,
    pub now_unix: u64,
    pub servers: &'s [Arc<Server>],
    pub rings: &'s Rings,
    /// When the silence began for which a server was just marked down.
    pub silent_since: &'s dyn Fn(&str) -> Option<Tick>,
    /// The signs of all servers together, from before this round.
    pub signs: Signs,
    /// The events that were marked with a cost.
    pub opened: Vec<(MarkId, EventKind, About)>,
}

impl Scene<'_> {
    /// Marks an event that happened at `at`.
    fn mark(&mut self, at: Tick, tone: Tone, text: String, (kind, about): (EventKind, About)) -> MarkId {
        let ago = self.now.0.saturating_sub(at.0) / Tick::PER_SECOND;
        let unix = self.now_unix.saturating_sub(ago.into());
        let mark = self.history.mark_with_cost(unix, tone, text, kind.name());
        self.opened.push((mark, kind, about));
        mark
    }

    /// Marks and logs a restart from before the router's start, unless its last run has done that. Without a baseline
    /// it gets no cost, because each miss of a cold cache would count. Returns the event if its cost can still grow, which
    /// its end or a later flush of all servers rules out.
    fn mark_earlier_restart(&mut self, report: &Report<'_>, seconds_ago: u32) -> Option<MarkId> {
        let (tone, line) = restart_line(report.server, report.change);
        let kind = EventKind::Restart;
        let unix = self.now_unix.saturating_sub(seconds_ago.into());
        let since = unix.saturating_sub(SAME_RESTART_SECONDS);
        let is_flushed = self.history.find_mark(FLUSHED_ALL, unix).is_some();
        let mut marks = self.history.marks().iter();
        let mark = if marks.any(|mark| mark.text == line.text && mark.reaches(since)) {
            let mark = self.history.find_mark(&line.text, since)?;
            let (_, cost) = self.history.cost_mut(mark)?;
            if cost.normal_after_seconds.is_some() || is_flushed {
                return None;
            }
            mark
        } else {
            line.log(tone);
            if !report.has_baseline || is_flushed {
                self.history.mark(unix, tone, line.text);
                return None;
            }
            self.history.mark_with_cost(unix, tone, line.text, kind.name())
        };
        self.opened
            .push((mark, kind, about_servers(&[&report.server.name])));
        report.has_baseline.then_some(mark)
    }

    fn address(&self, name: &str) -> Option<&Address> {
        let server = self.servers.iter().find(|server| server.name == name);
        server.map(|server| &server.address)
    }
}

fn about_servers(names: &[&str]) -> About {
    let mut servers = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
    servers.sort();
    About {
        servers,
        ..Default::default()
    }
}

fn about_pool(pool: &str) -> About {
    About {
        pool: Some(pool.to_owned()),
        ..Default::default()
    }
}

/// What a server's statistics have shown in this round.
pub(super) struct Report<'r> {
    pub server: &'r Server,
    pub change: Change,
    pub uptime_seconds: u64,
    /// The server's signs before this answer.
    pub signs_before: Signs,
    /// When the server had last answered.
    pub seen_before: Option<Tick>,
    /// Whether this router has had a reason to empty the server.
    pub is_distrusted: bool,
    /// Whether it is a member's server without items. A member sees its own server flushed before that joins.
    pub is_new: bool,
    /// Whether the server has restarted before the router's start.
    pub is_inherited: bool,
    /// Whether the share of misses from before the change is known.
    pub has_baseline: bool,
    /// Whether the server's sample of keys has outlasted its restart.
    pub has_kept_notes: bool,
}

struct Outage {
    mark: MarkId,
    began: Tick,
    ended: Option<Tick>,
    /// Whether it began before the router's start, so that no key has a note from before it.
    is_inherited: bool,
    kind: OutageKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutageKind {
    Failure,
    /// An orderly stop. An idle router may not notice it, so the restart ends the outage.
    Announced,
    /// An orderly stop for which the router has marked the server down.
    AnnouncedAndDown,
}

#[derive(Default)]
pub(super) struct Losses {
    /// Oldest first.
    pub all: Vec<Loss>,
    outages: HashMap<Address, Outage>,
    /// When the router last noticed a restart of each server.
    restarted: HashMap<Address, Tick>,
    /// When each server last lost its items.
    emptied: HashMap<Address, Tick>,
    /// When the servers last confirmed a `flush_all` of this router's clients.
    own_flush: Option<Tick>,
    /// When the statistics of all servers last showed a flush that was not known.
    reported_flush: Option<Tick>,
}

impl Losses {
    fn add(&mut self, mark: MarkId, at: Tick, keys: Keys, reason: Reason, signs: Signs) -> &mut Loss {
        if self.all.len() == LOSSES_MAX {
            self.all.remove(0);
        }
        let since = Tick(0);
        let is_certain = true;
        self.all.push(Loss {
            mark,
            at,
            since,
            keys,
            reason,
            is_certain,
            signs,
            is_inherited: false,
            could_be_warm: false,
        });
        self.all.last_mut().expect("just added")
    }

    /// The outage that has hit one of these servers, and whether all of them are in one that lasts.
    pub(super) fn outage(&self, servers: &[Address]) -> Option<(MarkId, bool)> {
        let outages = Vec::from_iter(servers.iter().filter_map(|server| self.outages.get(server)));
        let lasts = outages.len() == servers.len() && outages.iter().all(|outage| outage.ended.is_none());
        Some((outages.iter().max_by_key(|outage| outage.began)?.mark, lasts))
    }

    /// Takes over an outage of the router's last run.
    pub(super) fn inherit(&mut self, scene: &mut Scene<'_>, open: &OpenOutage) {
        let about = about_servers(&[&open.server]);
        scene.opened.push((open.mark, EventKind::Outage, about));
        if let Some(server) = scene.address(&open.server)
            && open.ended_unix.is_none()
        {
            let outage = Outage {
                mark: open.mark,
                began: scene.now,
                ended: None,
                is_inherited: true,
                kind: match open.is_planned {
                    true => OutageKind::Announced,
                    false => OutageKind::Failure,
                },
            };
            self.outages.insert(server.clone(), outage);
        }
    }

    /// Whether one of these servers has been down since before the router's start, or was until a moment ago.
    pub(super) fn has_inherited_outage(&self, servers: &[Address]) -> bool {
        let mut outages = servers.iter().filter_map(|server| self.outages.get(server));
        outages.any(|outage| outage.is_inherited)
    }

    /// The outages that can make requests fail now.
    pub(super) fn recent_outages(&self, now: Tick) -> impl Iterator<Item = MarkId> {
        let is_recent =
            move |outage: &&Outage| outage.ended.is_none_or(|at| now <= at.plus(OUTAGE_SLACK_SECONDS));
        self.outages.values().filter(is_recent).map(|outage| outage.mark)
    }

    pub(super) fn is_server_down(&self) -> bool {
        self.outages.values().any(|outage| outage.ended.is_none())
    }

    /// Whether the event is an outage that has not ended.
    pub(super) fn lasts(&self, mark: MarkId) -> bool {
        self.outages
            .values()
            .any(|outage| outage.mark == mark && outage.ended.is_none())
    }

    /// Marks what a comparison of the router's state has found. `before` has the rings of the last round, and `warm` the
    /// pools whose items are copied to their new servers.
    pub(super) fn of_router(
        &mut self,
        scene: &mut Scene<'_>,
        events: Vec<Event>,
        before: &Rings,
        warm: &BTreeMap<String, bool>,
    ) {
        let now = scene.now;
        let rings = scene.rings;
        let moved = rings.iter().filter_map(|(pool, after)| {
            let before = before.get(pool).filter(|before| !before.is_same(after))?;
            Some((
                pool.clone(),
                Keys::Moved(pool.clone(), [before, after].map(Arc::clone)),
            ))
        });
        let mut moved = BTreeMap::from_iter(moved);
        let is_warm = |pool: &str| warm.get(pool) == Some(&true);
        let kind = |pool: &str| match is_warm(pool) {
            true => (EventKind::WarmChange, about_pool(pool)),
            false => (EventKind::ColdChange, about_pool(pool)),
        };
        for Event { tone, text, cause } in events {
            let server = cause.server().and_then(|name| scene.address(name)).cloned();
            match (cause, server) {
                (Cause::Down(_), Some(server)) if let Some(stop) = self.lasting_stop(&server) => {
                    stop.kind = OutageKind::AnnouncedAndDown;
                }
                (Cause::Blip(name) | Cause::Up(name), Some(server))
                    if self.lasting_stop(&server).is_some() =>
                {
                    self.end_stop(scene, &name, &server);
                }
                (cause @ (Cause::Down(_) | Cause::Blip(_) | Cause::Stop(..)), Some(server)) => {
                    let about = about_servers(cause.server().as_slice());
                    let at = cause.server().and_then(scene.silent_since).unwrap_or(now);
                    let mark = scene.mark(at, tone, text, (EventKind::Outage, about));
                    self.outages.insert(
                        server.clone(),
                        Outage {
                            mark,
                            began: now,
                            ended: None,
                            is_inherited: false,
                            kind: match cause {
                                Cause::Stop(..) => OutageKind::Announced,
                                _ => OutageKind::Failure,
                            },
                        },
                    );
                    match cause {
                        Cause::Blip(_) => self.end_outage(scene, &server),
                        // A round takes its events before it visits the servers, so it can see a quick restart and
                        // leave the announcement to the next round. Nothing else would end this outage.
                        Cause::Stop(name, announced) if self.restarted.get(&server) > Some(&announced) => {
                            self.end_stop(scene, &name, &server);
                        }
                        _ => {}
                    }
                }
                (Cause::Up(_), Some(server)) => {
                    scene.history.mark(scene.now_unix, tone, text);
                    self.end_outage(scene, &server);
                }
                (Cause::Ejection(pool), _) if moved.contains_key(&pool) => {
                    let mark = scene.mark(now, tone, text, (EventKind::Ejection, about_pool(&pool)));
                    let keys = moved.remove(&pool).expect("it is there");
                    self.add(mark, now, keys, Reason::Remapped, scene.signs);
                }
                (Cause::Servers(pool), _) if moved.contains_key(&pool) || !rings.contains_key(&pool) => {
                    let mark = match is_warm(&pool) {
                        true => scene.mark(now, tone, text, kind(&pool)),
                        false => scene.mark(now, Tone::Warn, format!("{text}, cold"), kind(&pool)),
                    };
                    // Without a ring, it is not known which keys have moved.
                    let keys = moved.remove(&pool);
                    let is_certain = keys.is_some() && !is_warm(&pool);
                    let old = before.get(&pool).into_iter().flat_map(|ring| ring.addresses());
                    let is_any_down = self.outage(&Vec::from_iter(old.cloned())).is_some();
                    let loss = self.add(
                        mark,
                        now,
                        keys.unwrap_or(Keys::All),
                        Reason::Remapped,
                        scene.signs,
                    );
                    loss.is_certain = is_certain;
                    loss.could_be_warm = is_certain && !is_any_down;
                }
                (Cause::Routes, _) => {
                    let mark = scene.mark(now, tone, text, (EventKind::Configuration, About::default()));
                    self.add(mark, now, Keys::All, Reason::Remapped, scene.signs)
                        .is_certain = false;
                }
                _ => scene.history.mark(scene.now_unix, tone, text),
            }
        }
        for (pool, keys) in moved {
            let text = format!(
                "Keys of pool {pool} moved to other servers{}",
                if is_warm(&pool) { "" } else { ", cold" }
            );
            let mark = scene.mark(now, Tone::Plain, text, kind(&pool));
            self.add(mark, now, keys, Reason::Remapped, scene.signs)
                .is_certain = !is_warm(&pool);
        }
        let is_used = |address: &Address| scene.servers.iter().any(|server| server.address == *address);
        let is_recent = |at: Tick| now <= at.plus(ECHO_SECONDS);
        self.outages
            .retain(|address, outage| is_used(address) && outage.ended.is_none_or(is_recent));
        self.all
            .retain(|loss| !loss.is_inherited || now <= loss.at.plus(LOST_SECONDS));
        self.restarted.retain(|address, _| is_used(address));
        self.emptied.retain(|_, at| now <= at.plus(REFILL_SECONDS));
    }

    /// The outage of a server that was stopped in good order, and is not back yet.
    fn lasting_stop(&mut self, server: &Address) -> Option<&mut Outage> {
        let outage = self.outages.get_mut(server)?;
        (outage.ended.is_none() && outage.kind != OutageKind::Failure).then_some(outage)
    }

    fn end_stop(&mut self, scene: &mut Scene<'_>, name: &str, server: &Address) {
        scene
            .history
            .mark(scene.now_unix, Tone::Plain, format!("{name} {BACK}"));
        self.end_outage(scene, server);
    }

    fn end_outage(&mut self, scene: &Scene<'_>, server: &Address) {
        let Some(outage) = self
            .outages
            .get_mut(server)
            .filter(|outage| outage.ended.is_none())
        else {
            return;
        };
        outage.ended = Some(scene.now);
        let mark = outage.mark;
        let since = outage.began.minus(OUTAGE_SLACK_SECONDS);
        let keys = Keys::OfServers(vec![server.clone()], Arc::clone(scene.rings));
        self.add(mark, scene.now, keys, Reason::Unavailable, scene.signs)
            .since = since;
    }

    /// Notes that the last change of a pool has gone on without some of its items.
    pub(super) fn cut_short(&mut self, pool: &str) {
        let is_of_pool = |loss: &&mut Loss| matches!(&loss.keys, Keys::Moved(of, _) if of == pool);
        if let Some(loss) = self.all.iter_mut().rev().find(is_of_pool) {
            loss.is_certain = true;
        }
    }

    /// Marks a `flush_all` of this router's clients that takes effect at `due`.
    pub(super) fn own_flush(&mut self, scene: &mut Scene<'_>, due: Tick) {
        self.own_flush = Some(scene.now);
        // A silent server delays the confirmation, so the statistics of the others can be first.
        if self.reported_flush.take().is_none_or(|at| at < due) {
            self.flush_of_all(scene, due);
        }
    }

    fn flush_of_all(&mut self, scene: &mut Scene<'_>, at: Tick) {
        let line = EventLine::new("flush", FLUSHED_ALL);
        let line = line.with_effect("each key misses once");
        line.log(Tone::Warn);
        let mark = scene.mark(at, Tone::Warn, line.text, (EventKind::Flush, About::default()));
        self.add(mark, at, Keys::All, Reason::Invalidated, scene.signs);
    }

    /// Marks a delete by prefix, or of the keys of a table.
    pub(super) fn matching(&mut self, scene: &mut Scene<'_>, patterns: Vec<Pattern>, at: Tick) {
        let is_same = |loss: &&mut Loss| matches!(&loss.keys, Keys::Matching(known) if *known == patterns);
        if let Some(loss) = self
            .all
            .iter_mut()
            .rev()
            .find(is_same)
            .filter(|loss| at <= loss.at.plus(REPEAT_SECONDS))
        {
            loss.at = loss.at.max(at);
            return;
        }
        let written = |part: &Vec<u8>| key_text::write(part);
        let shown = Vec::from_iter(
            patterns
                .iter()
                .map(|one| Vec::from_iter(one.0.iter().map(written)).join("*")),
        );
        let text = mask::deleted(&shown);
        let about = About {
            keys: shown,
            ..Default::default()
        };
        let line = EventLine::new("delete_by_prefix", DELETED_BY_PREFIX);
        line.with_effect("each of these keys misses once")
            .log(Tone::Plain);
        let mark = scene.mark(at, Tone::Warn, text, (EventKind::DeleteByPrefix, about));
        self.add(
            mark,
            at,
            Keys::Matching(patterns),
            Reason::Invalidated,
            scene.signs,
        );
    }

    /// Marks the restarts and flushes that servers have reported. `answered` servers were asked with success.
    pub(super) fn of_servers(&mut self, scene: &mut Scene<'_>, reports: &[Report<'_>], answered: usize) {
        let all = answered.max(2).min(scene.servers.len());
        let mut emptied = reports.iter().filter(|report| report.change == Change::Flushed);
        // If a client has emptied the others, it has also emptied a server that has just returned.
        let is_flush_of_all = emptied.clone().count() >= all
            && emptied.any(|report| !report.is_new && !self.may_have_emptied(report));
        let mut flushed = Vec::new();
        for report in reports {
            let name = &report.server.name;
            let address = &report.server.address;
            if report.change != Change::Flushed {
                self.restarted.insert(address.clone(), scene.now);
                let stop = self.lasting_stop(address);
                if stop.is_some_and(|stop| stop.kind == OutageKind::Announced) {
                    self.end_stop(scene, name, address);
                }
            }
            let is_echo = self
                .own_flush
                .is_some_and(|at| Some(at.plus(1)) >= report.seen_before);
            // memcached overstates its uptime by 2 s.
            let ago = u32::try_from(report.uptime_seconds.saturating_sub(3)).unwrap_or(u32::MAX);
            let at = match report.change {
                Change::RestartedEmpty | Change::RestartedWithItems => scene.now.minus(ago),
                Change::Flushed if is_echo => continue,
                // The router empties a returning server, even if that has just restarted.
                Change::Flushed if !is_flush_of_all && self.is_returning_empty(address, scene.now) => {
                    continue;
                }
                Change::Flushed if !is_flush_of_all && self.may_have_emptied(report) => scene.now,
                Change::Flushed => {
                    flushed.push(report);
                    continue;
                }
            };
            let at = at.max(report.seen_before.unwrap_or_default());
            let is_certain = report.change != Change::RestartedWithItems;
            let mut signs = report.signs_before;
            let mark = if report.is_inherited {
                if !report.has_kept_notes {
                    signs.had_items = Some(scene.now);
                }
                let Some(mark) = scene.mark_earlier_restart(report, ago) else {
                    continue;
                };
                mark
            } else {
                let (tone, line) = restart_line(report.server, report.change);
                let mut about = about_servers(&[name]);
                about.is_emptied = report.change == Change::Flushed;
                line.log(tone);
                scene.mark(at, tone, line.text, (EventKind::Restart, about))
            };
            let keys = self.keys_of(scene, &[report]);
            let loss = self.add(mark, at, keys, Reason::NodeCold, signs);
            loss.is_certain = is_certain;
            loss.is_inherited = report.is_inherited;
        }
        match flushed[..] {
            _ if flushed.iter().all(|report| report.is_new) => {}
            _ if flushed.len() >= all => {
                self.reported_flush = Some(scene.now);
                self.flush_of_all(scene, scene.now);
            }
            _ => {
                let names = Vec::from_iter(flushed.iter().map(|report| report.server.name.as_str()));
                let text = format!("A client emptied {} (flush_all)", listed(&names));
                EventLine::new("flush", &text)
                    .with_effect("each of their keys misses once")
                    .log(Tone::Warn);
                let mark = scene.mark(
                    scene.now,
                    Tone::Warn,
                    text,
                    (EventKind::Flush, about_servers(&names)),
                );
                let keys = self.keys_of(scene, &flushed);
                self.add(mark, scene.now, keys, Reason::Invalidated, scene.signs);
            }
        }
    }

    /// Whether a router has had a reason to empty the server.
    fn may_have_emptied(&self, report: &Report<'_>) -> bool {
        report.is_distrusted || self.outages.contains_key(&report.server.address)
    }

    fn is_returning_empty(&self, server: &Address, now: Tick) -> bool {
        let is_empty = self
            .emptied
            .get(server)
            .is_some_and(|at| now <= at.plus(ECHO_SECONDS));
        is_empty && self.outages.contains_key(server)
    }

    /// The keys that are lost with these servers, because their other replicas are lost or away too.
    fn keys_of(&mut self, scene: &Scene<'_>, reports: &[&Report<'_>]) -> Keys {
        let addresses = reports.iter().map(|report| report.server.address.clone());
        let mut lost = Vec::from_iter(addresses);
        for report in reports {
            if report.change != Change::RestartedWithItems {
                self.emptied.insert(report.server.address.clone(), scene.now);
            }
        }
        let has_copies = |address: &&Address| {
            let mut rings = scene.rings.values().filter(|ring| ring.has_copies());
            rings.any(|ring| ring.addresses().any(|other| other == *address))
        };
        lost.extend(
            self.emptied
                .keys()
                .chain(self.outages.keys())
                .filter(has_copies)
                .cloned(),
        );
        Keys::OfServers(lost, Arc::clone(scene.rings))
    }
}

#[cfg(test)]
mod tests {
    use super::super::events::{DOWN, STOPPED};
    use super::*;

    /// What a router learns of the server `b` in one round.
    #[derive(Clone, Copy)]
    enum Step {
        /// Its member has announced a stop, at this second.
        Stop(u32),
        Restart,
        Down,
    }

    /// Returns the texts of the marks, and whether an outage lasts. Each step has its second.
    fn after(steps: &[(u32, Step)]) -> (Vec<String>, bool) {
        let servers = [Server::for_tests("b=127.0.0.1:1")];
        let rings = Rings::default();
        let mut history = History::default();
        let mut losses = Losses::default();
        for &(second, step) in steps {
            let mut scene = Scene {
                history: &mut history,
                now: Tick::START.plus(second),
                now_unix: 1000 + u64::from(second),
                servers: &servers,
                rings: &rings,
                silent_since: &|_| None,
                signs: Signs::default(),
                opened: Vec::new(),
            };
            let (tone, what, cause) = match step {
                Step::Stop(at) => (
                    Tone::Plain,
                    STOPPED,
                    Cause::Stop("b".to_owned(), Tick::START.plus(at)),
                ),
                Step::Down => (Tone::Bad, DOWN, Cause::Down("b".to_owned())),
                Step::Restart => {
                    losses.of_servers(&mut scene, &[restart_of(&servers[0])], 1);
                    continue;
                }
            };
            let text = format!("b {what}");
            let events = vec![Event { tone, text, cause }];
            losses.of_router(&mut scene, events, &rings, &BTreeMap::new());
        }
        let texts = history.marks().iter().map(|mark| mark.text.clone());
        (texts.collect(), losses.is_server_down())
    }

    fn restart_of(server: &Server) -> Report<'_> {
        Report {
            server,
            change: Change::RestartedWithItems,
            uptime_seconds: 0,
            signs_before: Signs::default(),
            seen_before: None,
            is_distrusted: false,
            is_new: false,
            is_inherited: false,
            has_baseline: true,
            has_kept_notes: true,
        }
    }

    #[test]
    fn a_crash_after_an_orderly_restart_is_a_failure_in_whichever_order_that_was_recorded() {
        let in_order = [(10, Step::Stop(10)), (11, Step::Restart)];
        let stop_is_late = [(11, Step::Restart), (12, Step::Stop(10))];
        for restart in [in_order, stop_is_late] {
            let (texts, is_down) = after(&restart);
            assert!(!is_down, "{texts:?}");
            let (texts, is_down) = after(&[&restart[..], &[(60, Step::Down)]].concat());
            assert!(is_down, "{texts:?}");
            assert_eq!(texts.last().unwrap(), "b is down");
        }
    }

    #[test]
    fn a_router_that_starts_does_not_count_the_last_restart_of_a_crash_loop_again() {
        let servers = [Server::for_tests("b=127.0.0.1:1")];
        let mut history = History::default();
        for at in (1000..=1400).step_by(20) {
            history.mark_with_cost(at, Tone::Plain, "b restarted with its items", "restart");
        }
        let before = history.marks().clone();
        let mut scene = Scene {
            history: &mut history,
            now: Tick::START,
            now_unix: 1430,
            servers: &servers,
            rings: &Rings::default(),
            silent_since: &|_| None,
            signs: Signs::default(),
            opened: Vec::new(),
        };
        let mark = scene.mark_earlier_restart(&restart_of(&servers[0]), 30);
        assert_eq!(*history.marks(), before);
        assert_eq!(mark, history.mark_ids().last());
    }

    #[test]
    fn an_earlier_restart_does_not_end_the_next_stop() {
        let (texts, is_down) = after(&[(10, Step::Restart), (12, Step::Stop(11)), (13, Step::Down)]);
        assert!(is_down);
        assert_eq!(texts, ["b restarted with its items", "b was stopped"]);
    }

    #[test]
    fn a_router_that_starts_takes_over_no_restart_that_has_ended_or_was_flushed_away() {
        let servers = [Server::for_tests("b=127.0.0.1:1")];
        for (end, flushed_at, is_taken) in [(None, 900, true), (Some(5), 900, false), (None, 1100, false)] {
            let mut history = History::default();
            let restart = history.mark_with_cost(1000, Tone::Plain, "b restarted with its items", "restart");
            history.cost_mut(restart).unwrap().1.normal_after_seconds = end;
            history.mark_with_cost(flushed_at, Tone::Warn, FLUSHED_ALL, "flush");
            let mut scene = Scene {
                history: &mut history,
                now: Tick::START,
                now_unix: 1200,
                servers: &servers,
                rings: &Rings::default(),
                silent_since: &|_| None,
                signs: Signs::default(),
                opened: Vec::new(),
            };
            let mark = scene.mark_earlier_restart(&restart_of(&servers[0]), 200);
            assert_eq!((mark.is_some(), scene.opened.len()), (is_taken, is_taken.into()));
        }
    }

    #[test]
    fn a_flush_of_all_includes_a_server_that_has_just_returned() {
        let servers = ["a=127.0.0.1:1", "b=127.0.0.1:2", "c=127.0.0.1:3"].map(Server::for_tests);
        let reports = servers.each_ref().map(|server| Report {
            change: Change::Flushed,
            is_distrusted: server.name == "a",
            ..restart_of(server)
        });
        let mut history = History::default();
        let mut scene = Scene {
            history: &mut history,
            now: Tick::START,
            now_unix: 1000,
            servers: &servers,
            rings: &Rings::default(),
            silent_since: &|_| None,
            signs: Signs::default(),
            opened: Vec::new(),
        };
        Losses::default().of_servers(&mut scene, &reports, 3);
        let texts = history.marks().iter().map(|mark| &mark.text);
        assert_eq!(Vec::from_iter(texts), [FLUSHED_ALL]);
    }
}
