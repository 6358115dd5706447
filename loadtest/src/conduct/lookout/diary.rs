//! Turns what servers and routers report into notices and clues. Callers pass in the answers and the time.

use std::collections::{BTreeMap, HashMap};

use admin_api::misses::{EventKind, Misses};

use crate::measure::causes::{Clue, Kind, Notice, Sightings};
use crate::measure::miss_reason::Reason;

/// The most notices and clues of a run. Later ones are dropped, and their misses have an unknown reason.
const NOTICES_MAX: usize = 500;
const CLUES_MAX: usize = 500_000;
/// How many seconds before its notice an event may have begun: one that a poll shows, one that shows only after a
/// timeout, and one that a router has found in the statistics of a server.
const LEAD: [f64; 3] = [1.5, 5.0, 15.0];
/// A change of servers may move keys for this many seconds after its notice.
pub(in crate::conduct) const CHANGE_SECONDS: f64 = 5.0;
/// An outage is over after this many seconds without an error.
const CALM_SECONDS: f64 = 1.0;
/// The routers' counts of reasons are up to this many seconds old.
const COUNTS_AGE_SECONDS: f64 = 3.0;
/// The results in a router's `stats servers` that mean that a server was not available.
const UNAVAILABLE: [&str; 5] = [
    "tko",
    "connect_timeout",
    "timeout",
    "deadline_exceeded",
    "drained",
];

type Stats = HashMap<String, String>;

/// The state of a server or of the router that does not answer.
#[derive(Debug)]
struct Outage {
    notice: Option<usize>,
    last_trouble: f64,
}

/// The last answer to `stats`.
#[derive(Debug, Clone, Copy)]
struct Counters {
    at: f64,
    uptime: u64,
    flushes: u64,
    evictions: u64,
    /// Whether the sum of evictions has fallen, because a server behind the router is missing from it.
    has_fallen: bool,
}

#[derive(Debug, Default)]
pub(in crate::conduct) struct Diary {
    pub(in crate::conduct) sightings: Sightings,
    /// The addresses of the router's servers by name.
    members: Option<BTreeMap<String, String>>,
    errors: HashMap<String, u64>,
    outages: HashMap<String, Outage>,
    counters: HashMap<String, Counters>,
    /// The routers' last answer, and its time.
    misses: Option<(f64, Misses)>,
}

impl Diary {
    fn note(
        &mut self,
        kind: Option<Kind>,
        action: &'static str,
        label: String,
        at: f64,
        lead: f64,
    ) -> Option<usize> {
        let notices = &mut self.sightings.notices;
        // The routers report some events that the run has seen by itself.
        let is_same = |other: &Notice| {
            other.kind == kind && (other.lead - lead).abs() > 0.0 && (other.at - at).abs() < LEAD[2]
        };
        let is_known = matches!(kind, Some(Kind::Flush | Kind::Restart)) && notices.iter().any(is_same);
        let until = match kind {
            Some(Kind::Outage) => f64::INFINITY,
            Some(Kind::Change) => at + CHANGE_SECONDS,
            _ => at,
        };
        (notices.len() < NOTICES_MAX && !is_known).then(|| {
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

    fn clue(&mut self, reason: Reason, from: f64, until: f64) {
        if self.sightings.clues.len() < CLUES_MAX {
            self.sightings.clues.push(Clue { reason, from, until });
        }
    }

    /// Notes whether a server or the router has answered since the last call.
    pub(super) fn health(&mut self, name: &str, has_trouble: bool, now: f64) {
        match (self.outages.get_mut(name), has_trouble) {
            (Some(outage), true) => outage.last_trouble = now,
            (Some(outage), false) if now - outage.last_trouble >= CALM_SECONDS => {
                let back = outage.last_trouble;
                self.end_outage(name, now);
                self.note(None, "mark", format!("{name} is back"), back, 0.0);
            }
            (None, true) => {
                let notice = self.note(
                    Some(Kind::Outage),
                    "outage",
                    format!("outage {name}"),
                    now,
                    LEAD[1],
                );
                self.outages.insert(
                    name.to_owned(),
                    Outage {
                        notice,
                        last_trouble: now,
                    },
                );
            }
            (_, false) => {}
        }
    }

    fn end_outage(&mut self, name: &str, now: f64) {
        if let Some(notice) = self.outages.remove(name).and_then(|outage| outage.notice) {
            self.sightings.notices[notice].until = now;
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
            let label = format!("{} {}", action.replace('_', " "), names.join(" "));
            self.note(Some(Kind::Change), action, label, now, LEAD[0]);
            names
                .iter()
                .for_each(|name| self.end_outage(name, now + CALM_SECONDS));
        }
    }

    /// Takes a router's answer to `stats servers`. A line ends like `up; found:3 timeout:1`.
    pub(super) fn servers(&mut self, servers: &Stats, now: f64) {
        for (name, line) in BTreeMap::from_iter(servers) {
            let (state, results) = line.split_once(';').unwrap_or((line, ""));
            let results = results.split(' ').filter_map(|result| result.split_once(':'));
            let errors = results.filter(|(result, _)| UNAVAILABLE.contains(result));
            let errors = errors
                .filter_map(|(_, count)| count.parse::<u64>().ok())
                .fold(0, u64::saturating_add);
            let has_errors = self
                .errors
                .insert(name.clone(), errors)
                .is_some_and(|before| errors > before);
            if self
                .members
                .as_ref()
                .is_none_or(|members| members.contains_key(name))
            {
                self.health(name, has_errors || state.ends_with("tko"), now);
            }
        }
    }

    /// Takes the answer to `stats` of the server with this name, or of the router if it is `None`.
    pub(super) fn stats(&mut self, server: Option<&str>, stats: &Stats, now: f64) {
        let number = |name: &str| stats.get(name).and_then(|text| text.parse().ok()).unwrap_or(0);
        let name = server.unwrap_or_default();
        let before = self.counters.get(name).copied();
        let evictions = number("evictions");
        let has_fallen = |before: Counters| {
            evictions < before.evictions || (before.has_fallen && evictions == before.evictions)
        };
        let counters = Counters {
            at: now,
            uptime: number("uptime"),
            flushes: number("cmd_flush"),
            evictions,
            has_fallen: server.is_none() && before.is_some_and(has_fallen),
        };
        self.counters.insert(name.to_owned(), counters);
        let Some(before) = before else {
            return;
        };
        let lead = now - before.at + LEAD[0];
        if evictions > before.evictions && !before.has_fallen {
            self.clue(Reason::Evicted, before.at, now);
        }
        if counters.flushes > before.flushes {
            self.note(
                Some(Kind::Flush),
                "flush",
                format!("flush {name}").trim().to_owned(),
                now,
                lead,
            );
        }
        // Servers count their uptime in whole seconds.
        if server.is_some() && (counters.uptime as f64) < before.uptime as f64 + now - before.at - 2.5 {
            self.note(
                Some(Kind::Restart),
                "seen",
                format!("{name} restarted"),
                now,
                lead,
            );
        }
    }

    /// Takes the routers' answer to `GET /cluster/misses`.
    pub(super) fn misses(&mut self, misses: Misses, now: f64) {
        self.sightings.is_complete = true;
        let Some((then, before)) = self.misses.replace((now, misses.clone())) else {
            return;
        };
        for event in &misses.events {
            let is_known = before
                .events
                .iter()
                .any(|old| (old.at, &old.text) == (event.at, &event.text) && old.times >= event.times);
            // The run sees outages and changes of the list sooner by itself.
            let kind = match event.price.as_ref().map(|price| price.kind) {
                Some(EventKind::Restart) => Kind::Restart,
                Some(EventKind::Flush) => Kind::Flush,
                Some(EventKind::DeleteByPrefix) => Kind::DeleteByPrefix,
                Some(EventKind::ColdChange | EventKind::Ejection) if !self.has_change_near(now) => {
                    Kind::Change
                }
                _ => continue,
            };
            if !is_known {
                self.note(Some(kind), "seen", clause(&event.text), now, LEAD[2]);
            }
        }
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
        let mut notices = self.sightings.notices.iter();
        notices.any(|notice| notice.kind == Some(Kind::Change) && now - notice.at < LEAD[2])
    }
}

/// Makes a router's text fit into a sentence. Names of servers keep their case.
fn clause(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    match ["All ", "Keys ", "The ", "A "]
        .iter()
        .any(|word| text.starts_with(word))
    {
        true => crate::text::lower_first(&text),
        false => text,
    }
}
