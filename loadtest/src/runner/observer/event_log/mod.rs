//! Turns what servers and routers report into notices and clues. Callers pass in the answers and the time.

use std::collections::{BTreeMap, HashMap};

use admin_api::misses::Misses;
use servers::{Process, ServerStats};

use super::reports::{Known, Report};
use crate::measure::causes::{Clue, Kind, Notice, Observations};
use crate::measure::label::{Label, Target};
use crate::measure::miss_reason::Reason;

/// The most notices and clues of a run. Later ones are dropped, and their misses have an unknown reason.
const NOTICES_MAX: usize = 500;
const CLUES_MAX: usize = 500_000;
/// How many seconds before its notice an event may have begun: one that a poll shows, one that shows only after a
/// timeout, and one that a router has found in the statistics of a server.
const LEAD: [f64; 3] = [1.5, 5.0, 15.0];
/// A change of servers may move keys for this many seconds after its notice.
pub(in crate::runner) const CHANGE_SECONDS: f64 = 5.0;
/// An outage is over after this many seconds without an error.
const CALM_SECONDS: f64 = 1.0;
/// The routers' counts of reasons are up to this many seconds old.
const COUNTS_AGE_SECONDS: f64 = 3.0;
/// The results in a router's `stats servers` that mean that a server was not available.
/// `deadline_exceeded` is not among them: such requests were never sent, because the server was busy.
const UNAVAILABLE: [&str; 4] = ["tko", "connect_timeout", "timeout", "drained"];
/// The results that show that a server has worked.
const SERVED: [&str; 4] = ["found", "notfound", "stored", "deleted"];
/// A restart or a flush that is reported within this many seconds after a server's return belongs to its outage.
const RETURN_SECONDS: f64 = 10.0;

type Stats = HashMap<String, String>;

/// The state of a server or of the router that does not answer.
#[derive(Debug)]
struct Outage {
    notice: Option<usize>,
    last_trouble: f64,
}

/// The last answer to `stats`.
#[derive(Debug, Clone)]
struct Counters {
    at: f64,
    process: Process,
    flushes: u64,
    evictions: u64,
    /// Whether the sum of evictions has fallen, because a server behind the router is missing from it.
    has_fallen: bool,
}

#[derive(Debug, Default)]
pub(in crate::runner) struct EventLog {
    pub(in crate::runner) observations: Observations,
    /// The addresses of the router's servers by name.
    members: Option<BTreeMap<String, String>>,
    errors: HashMap<String, u64>,
    /// The servers that have not worked since the run began, with the results that they had by then.
    unproven: HashMap<String, u64>,
    outages: HashMap<String, Outage>,
    /// When each server last came back.
    returns: HashMap<String, f64>,
    /// The events that several sources can report, each with the index of its notice.
    reports: Vec<(Report, usize)>,
    known: Known,
    counters: HashMap<String, Counters>,
    /// The routers' last answer, and its time.
    misses: Option<(f64, Misses)>,
}

impl EventLog {
    fn note(
        &mut self,
        kind: Option<Kind>,
        action: &'static str,
        label: Label,
        at: f64,
        lead: f64,
    ) -> Option<usize> {
        let notices = &mut self.observations.notices;
        let until = match kind {
            Some(Kind::Outage | Kind::Absence) => f64::INFINITY,
            Some(Kind::Change) => at + CHANGE_SECONDS,
            _ => at,
        };
        (notices.len() < NOTICES_MAX).then(|| {
            notices.push(Notice {
                kind,
                action,
                label,
                at,
                lead,
                until,
            });
            notices.len() - 1
        })
    }

    /// Notes an event, unless another source has reported it.
    fn report(&mut self, report: Report, now: f64, lead: f64) {
        let earlier = self.reports.iter_mut();
        let earlier = earlier.filter_map(|known| Some((known.0.distance(&report)?, known)));
        if let Some((_, (known, notice))) = earlier.min_by(|a, b| a.0.total_cmp(&b.0)) {
            known.confirm(report);
            let notice = &mut self.observations.notices[*notice];
            (notice.action, notice.label) = known.words();
            return;
        }
        let (action, label) = report.words();
        let Some(notice) = self.note(Some(report.kind), action, label, now, lead) else {
            return;
        };
        let returns = report
            .servers
            .iter()
            .flatten()
            .filter_map(|name| self.returns.get(name));
        if let Some(back) = returns.copied().find(|back| now - back < RETURN_SECONDS) {
            let notice = &mut self.observations.notices[notice];
            notice.at = back;
            notice.lead = 0.0;
        }
        self.reports.push((report, notice));
    }

    fn clue(&mut self, reason: Reason, from: f64, until: f64) {
        if self.observations.clues.len() < CLUES_MAX {
            self.observations.clues.push(Clue { reason, from, until });
        }
    }

    /// Notes whether a server or the router has answered since the last call.
    pub(super) fn health(&mut self, target: Target, has_trouble: bool, now: f64) {
        let name = &target.to_string();
        match (self.outages.get_mut(name), has_trouble) {
            (Some(outage), true) => outage.last_trouble = now,
            (Some(outage), false) if now - outage.last_trouble >= CALM_SECONDS => {
                let back = outage.last_trouble;
                self.end_outage(name, now);
                self.unproven.remove(name);
                self.returns.insert(name.clone(), back);
                self.note(None, "mark", Label::Back(target), back, 0.0);
            }
            (None, true) => {
                let notice = match self.unproven.contains_key(name) && now < LEAD[2] {
                    true => self.note(Some(Kind::Absence), "down", Label::new("down", target), 0.0, 0.0),
                    false => self.note(
                        Some(Kind::Outage),
                        "outage",
                        Label::new("outage", target),
                        now,
                        LEAD[1],
                    ),
                };
                self.outages.insert(
                    name.clone(),
                    Outage {
                        notice,
                        last_trouble: now,
                    },
                );
            }
            (_, false) => {}
        }
    }

    /// Notes whether a server that the run asks directly has answered.
    pub(super) fn server_health(&mut self, name: &str, has_trouble: bool, now: f64) {
        if has_trouble && !self.counters.contains_key(name) {
            self.unproven.insert(name.to_owned(), 0);
        }
        self.health(Target::server(name), has_trouble, now);
    }

    fn end_outage(&mut self, name: &str, now: f64) {
        if let Some(notice) = self.outages.remove(name).and_then(|outage| outage.notice) {
            self.observations.notices[notice].until = now;
        }
    }

    /// Takes a router's answer to `get __mcrouter__.pools`.
    pub(super) fn pools(&mut self, pools: &BTreeMap<String, Vec<String>>, now: f64) {
        let named = pools
            .values()
            .flatten()
            .map(|server| server.split_once(" at ").unwrap_or((server, server)));
        let members: BTreeMap<String, String> = named
            .map(|(name, address)| (name.to_owned(), address.to_owned()))
            .collect();
        let Some(before) = self.members.replace(members.clone()) else {
            return;
        };
        let joined = members.keys().filter(|name| !before.contains_key(*name));
        let left = before.keys().filter(|name| !members.contains_key(*name));
        let replaced = members
            .keys()
            .filter(|name| before.get(*name).is_some_and(|old| *old != members[*name]));
        let changes: [(_, Vec<_>); 3] = [
            ("add_node", joined.cloned().collect()),
            ("remove_node", left.cloned().collect()),
            ("replace_node", replaced.cloned().collect()),
        ];
        for (action, names) in changes.into_iter().filter(|(_, names)| !names.is_empty()) {
            let label = Label::new(action, Target::Servers(names.clone()));
            match self.routers_change_near(now) {
                Some(notice) => {
                    notice.action = action;
                    notice.label = label;
                }
                None => drop(self.note(Some(Kind::Change), action, label, now, LEAD[0])),
            }
            names
                .iter()
                .for_each(|name| self.end_outage(name, now + CALM_SECONDS));
        }
    }

    /// Takes a router's answer to `stats servers`. A line ends like `up; found:3 timeout:1`.
    pub(super) fn servers(&mut self, servers: &Stats, now: f64) {
        let is_first = self.errors.is_empty();
        for (name, line) in BTreeMap::from_iter(servers) {
            let (state, results) = line.split_once(';').unwrap_or((line, ""));
            let sum = |names: &[&str]| {
                let results = results.split(' ').filter_map(|result| result.split_once(':'));
                let counts = results.filter(|(result, _)| names.contains(result));
                counts
                    .filter_map(|(_, count)| count.parse::<u64>().ok())
                    .fold(0, u64::saturating_add)
            };
            let errors = sum(&UNAVAILABLE);
            let served = sum(&SERVED);
            if is_first {
                self.unproven.insert(name.clone(), served);
            } else if self.unproven.get(name).is_some_and(|before| *before != served) {
                self.unproven.remove(name);
            }
            let has_errors = self
                .errors
                .insert(name.clone(), errors)
                .is_some_and(|before| errors > before);
            if self
                .members
                .as_ref()
                .is_none_or(|members| members.contains_key(name))
            {
                self.health(Target::server(name), has_errors || state.ends_with("tko"), now);
            }
        }
    }

    /// Takes the answer to `stats` of the server with this name, or of the router if it is `None`.
    pub(super) fn stats(&mut self, server: Option<&str>, stats: &ServerStats, now: f64) {
        let name = server.unwrap_or_default();
        let before = self.counters.remove(name);
        let evictions = stats.evictions.from_lru.unwrap_or(0);
        let has_fallen = |before: &Counters| {
            evictions < before.evictions || (before.has_fallen && evictions == before.evictions)
        };
        let counters = Counters {
            at: now,
            process: stats.process.clone(),
            flushes: stats.flushes,
            evictions,
            has_fallen: server.is_none() && before.as_ref().is_some_and(has_fallen),
        };
        self.counters.insert(name.to_owned(), counters.clone());
        let Some(before) = before else {
            return;
        };
        let lead = now - before.at + LEAD[0];
        if evictions > before.evictions && !before.has_fallen {
            self.clue(Reason::Evicted, before.at, now);
        }
        if counters.flushes > before.flushes {
            self.report(Report::flush(server, now), now, lead);
        }
        if let Some(server) = server
            && counters.process.has_restarted_since(&before.process)
        {
            self.report(Report::restart(server, now), now, lead);
        }
    }

    /// Takes the routers' answer to `GET /cluster/misses`.
    pub(super) fn misses(&mut self, misses: Misses, now: f64) {
        self.observations.is_complete = true;
        for report in self.known.news(&misses, now) {
            // The run sees a change of the list by itself, and names its servers.
            if report.kind != Kind::Change || !self.has_change_near(now) {
                self.report(report, now, LEAD[2]);
            }
        }
        let Some((then, before)) = self.misses.replace((now, misses.clone())) else {
            return;
        };
        for (counted, reason) in [
            (miss_reason::Reason::Evicted, Reason::Evicted),
            (miss_reason::Reason::Remapped, Reason::Remapped),
            (miss_reason::Reason::NodeCold, Reason::NodeCold),
            (miss_reason::Reason::Unavailable, Reason::NodeCold),
        ] {
            let sum = |misses: &Misses| misses.pools.values().map(|pool| pool[counted]).sum::<f64>();
            if misses.is_complete && before.is_complete && sum(&misses) > sum(&before) {
                self.clue(reason, then - COUNTS_AGE_SECONDS, now);
            }
        }
    }

    fn has_change_near(&self, now: f64) -> bool {
        let mut notices = self.observations.notices.iter();
        notices.any(|notice| notice.kind == Some(Kind::Change) && now - notice.at < LEAD[2])
    }

    /// A change that the routers have reported just before the run saw the new list.
    fn routers_change_near(&mut self, now: f64) -> Option<&mut Notice> {
        let mut changes = self
            .observations
            .notices
            .iter_mut()
            .filter(|notice| notice.kind == Some(Kind::Change));
        changes.rfind(|notice| notice.action == "seen" && now - notice.at < LEAD[0])
    }
}

#[cfg(test)]
mod tests;
