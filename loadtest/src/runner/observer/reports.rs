//! Restarts, flushes and other events that several sources can report, each at another time and in its own words.

use std::collections::BTreeSet;

use admin_api::misses::{About, Event, EventKind, Misses};

use crate::measure::causes::Kind;
use crate::measure::label::{Label, Target};

/// Two sources date the same event at most this many seconds apart. An idle router asks its servers every ten.
const SAME_EVENT_SECONDS: f64 = 15.0;
/// Flushes of different servers are one event if they are reported within this many seconds.
const TOGETHER_SECONDS: f64 = 2.5;
/// A router converts the times of other routers' events anew for each answer, in whole seconds.
const CLOCK_SLACK_SECONDS: u64 = 2;
/// The most events of routers that are remembered.
const KNOWN_MAX: usize = 10_000;

/// Where a report comes from. One source reports an event once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// `stats` of the server with this name, or of the router.
    Stats(Option<String>),
    /// `GET /cluster/misses`.
    Routers,
}

/// One event, as its sources have reported it so far.
#[derive(Debug, Clone)]
pub(super) struct Report {
    sources: Vec<Source>,
    pub(super) kind: Kind,
    /// `None` for all servers, or for some that are not named.
    pub(super) servers: Option<BTreeSet<String>>,
    /// The description, unless it follows from a flush's servers.
    text: Option<String>,
    /// When the first source noticed the event, in seconds since the start of the run.
    noticed: f64,
}

impl Report {
    /// A flush that the statistics of a server or of the router show.
    pub(super) fn flush(server: Option<&str>, now: f64) -> Self {
        Self {
            sources: vec![Source::Stats(server.map(str::to_owned))],
            kind: Kind::Flush,
            servers: server.map(|name| [name.to_owned()].into()),
            text: None,
            noticed: now,
        }
    }

    /// A restart that the statistics of a server show.
    pub(super) fn restart(server: &str, now: f64) -> Self {
        Self {
            kind: Kind::Restart,
            text: Some(format!("{server} restarted")),
            ..Self::flush(Some(server), now)
        }
    }

    /// `None` for an event that costs nothing, or that the run sees sooner by itself.
    fn of_router(event: &Event, noticed: f64) -> Option<Self> {
        let text = event.text.replace(char::is_control, " ");
        let kind = event.price.as_ref()?.kind;
        let about = event.about.clone().or_else(|| about_in_words(kind, &text));
        let names = about.iter().flat_map(|about| &about.servers);
        let servers = BTreeSet::from_iter(names.map(|name| name.replace(char::is_control, " ")));
        let servers = Some(servers).filter(|servers| !servers.is_empty());
        let (kind, servers, has_words) = match (kind, about) {
            (EventKind::Flush, about) => (Kind::Flush, servers, about.is_none()),
            (EventKind::Restart, Some(about)) if about.is_emptied => (Kind::Flush, servers, false),
            (EventKind::Restart, _) => (Kind::Restart, servers, true),
            (EventKind::DeleteByPrefix, _) => (Kind::DeleteByPrefix, None, true),
            (EventKind::ColdChange | EventKind::Ejection | EventKind::Configuration, _) => {
                (Kind::Change, None, true)
            }
            _ => return None,
        };
        Some(Self {
            sources: vec![Source::Routers],
            kind,
            servers,
            text: has_words.then(|| clause(text)),
            noticed,
        })
    }

    /// The action and the label of the event. A flush reads the same whichever source was first.
    pub(super) fn words(&self) -> (&'static str, Label) {
        let names = self.servers.iter().flatten().cloned();
        match &self.text {
            Some(text) => ("seen", Label::Text(text.clone())),
            None => ("flush", Label::new("flush", Target::Servers(names.collect()))),
        }
    }

    /// Whether `other` has no server that this report lacks.
    fn covers(&self, other: &Self) -> bool {
        match (&self.servers, &other.servers) {
            (Some(own), Some(theirs)) => theirs.is_subset(own),
            (own, _) => own.is_none(),
        }
    }

    /// The seconds between this report and a later one, if both can be of the same event.
    pub(super) fn distance(&self, later: &Self) -> Option<f64> {
        let most = match self.kind {
            _ if self.covers(later) => SAME_EVENT_SECONDS,
            Kind::Flush => TOGETHER_SECONDS,
            _ => return None,
        };
        let apart = (self.noticed - later.noticed).abs();
        let is_other = !self.sources.contains(&later.sources[0]);
        (self.kind == later.kind && is_other && apart <= most).then_some(apart)
    }

    /// Adds another source's report of this event.
    pub(super) fn confirm(&mut self, later: Self) {
        // Only routers know whether a server has kept its items.
        let knows_more = match self.kind {
            Kind::Flush => !self.covers(&later),
            _ => later.sources == [Source::Routers],
        };
        if knows_more {
            self.servers = self
                .servers
                .take()
                .zip(later.servers)
                .map(|(own, theirs)| &own | &theirs);
            self.text = later.text;
        }
        self.sources.extend(later.sources);
    }
}

/// What a flush or a restart has hit, from the text of a router that does not say so. `None` if that gives no names.
fn about_in_words(kind: EventKind, text: &str) -> Option<About> {
    let emptied = text.strip_suffix(" was emptied");
    let list = match kind {
        EventKind::Flush => text
            .strip_prefix("A client emptied ")?
            .strip_suffix(" (flush_all)")?,
        EventKind::Restart => emptied.or(text.split(' ').next())?,
        _ => return None,
    };
    if list.ends_with(" servers") {
        return (list == "all servers").then(About::default);
    }
    let names = list.split(' ').filter(|word| *word != "and");
    Some(About {
        servers: names.map(|name| name.trim_end_matches(',').to_owned()).collect(),
        is_emptied: emptied.is_some(),
        ..Default::default()
    })
}

/// The routers' events that the run has read. An event is missing from an answer while its router does not answer.
#[derive(Debug, Default)]
pub(super) struct Known(Option<Vec<Event>>);

impl Known {
    /// Returns the events that no earlier answer had. Those of the first answer happened before the run.
    pub(super) fn news(&mut self, misses: &Misses, now: f64) -> Vec<Report> {
        let events = misses.events.iter().filter(|event| event.price.is_some());
        let Some(known) = &mut self.0 else {
            self.0 = Some(events.cloned().collect());
            return Vec::new();
        };
        let mut unmatched = Vec::from_iter(0..known.len());
        let mut news = Vec::new();
        for event in events {
            let is_same =
                |old: &Event| old.at.abs_diff(event.at) <= CLOCK_SLACK_SECONDS && old.is_like(event);
            // An entry that stands for several events has the time of the first.
            let age_seconds = match unmatched.iter().position(|place| is_same(&known[*place])) {
                Some(found) => {
                    let old = &mut known[unmatched.remove(found)];
                    if old.times >= event.times {
                        continue;
                    }
                    old.times = event.times;
                    0
                }
                None if known.len() < KNOWN_MAX => {
                    known.push(event.clone());
                    misses.now_unix.saturating_sub(event.at)
                }
                None => continue,
            };
            let noticed = now - age_seconds as f64;
            if noticed > -SAME_EVENT_SECONDS {
                news.extend(Report::of_router(event, noticed));
            }
        }
        news
    }
}

/// Makes a router's text fit into a sentence. Names of servers keep their case.
fn clause(text: String) -> String {
    match text.as_str() {
        "New configuration" => "the routes changed".to_owned(),
        _ if ["Keys ", "The ", "A "].iter().any(|word| text.starts_with(word)) => {
            crate::text::lower_first(&text)
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::Report;

    #[test]
    fn an_event_is_read_from_its_fields_or_else_from_the_words_of_an_earlier_release() {
        let read = |event: Value| {
            let report = Report::of_router(&from_value(event).unwrap(), 0.0).unwrap();
            (report.kind, report.servers)
        };
        for (kind, about, text) in [
            ("flush", json!({}), "A client emptied all servers (flush_all)"),
            (
                "flush",
                json!({"servers": ["a", "b"]}),
                "A client emptied a and b (flush_all)",
            ),
            (
                "restart",
                json!({"servers": ["b"], "is_emptied": true}),
                "b was emptied",
            ),
            ("restart", json!({"servers": ["b"]}), "b restarted empty"),
        ] {
            let typed = read(json!({"text": "Other words", "price": {"kind": kind}, "about": about}));
            assert_eq!(
                typed,
                read(json!({"text": text, "price": {"kind": kind}})),
                "{text}"
            );
            assert_eq!(typed.1.is_some(), about != json!({}), "{text}");
        }
    }
}
