//! What an event has acted on. `run.json` and [`EventSummary`](super::outcome::EventSummary) hold this only as a
//! text, such as `add node node5`. This file writes that text and reads it back.

use std::fmt;

const ROUTER: &str = "the router";
const ZONE: &str = "zone ";
const HASH: &str = "hash ";
const IS_BACK: &str = " is back";

/// The label of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Label {
    /// `action` is a name such as `stop_node`. `restart` is set if stopped servers come back.
    Action {
        action: String,
        target: Target,
        restart: Option<Restart>,
    },
    /// The pool has changed to the hash with this name.
    Hash(String),
    /// A server or the router answers again.
    Back(Target),
    /// Words that are only shown, such as a user's mark.
    Text(String),
}

/// The part of the cluster that an event has hit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    /// The names of the servers. Empty if the event names none.
    Servers(Vec<String>),
    Zone(String),
    Router,
}

/// How a stopped server comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    Empty,
    WithItems,
}

impl Restart {
    const fn suffix(self) -> &'static str {
        match self {
            Self::Empty => " (back empty)",
            Self::WithItems => " (back with items)",
        }
    }
}

impl Target {
    pub(crate) const NONE: Self = Self::Servers(Vec::new());

    pub(crate) fn server(name: &str) -> Self {
        Self::Servers(vec![name.to_owned()])
    }
}

impl Label {
    pub(crate) fn new(action: &str, target: Target) -> Self {
        Self::Action {
            action: action.to_owned(),
            target,
            restart: None,
        }
    }

    /// Reads the stored label of an event with this action. Text of any other form stays text.
    pub(crate) fn parse(action: &str, text: &str) -> Self {
        let label = match action {
            "load" | "seen" => None,
            "set_hash" => text.strip_prefix(HASH).map(|name| Self::Hash(name.to_owned())),
            "mark" => text.strip_suffix(IS_BACK).map(|name| match name {
                ROUTER => Self::Back(Target::Router),
                name => Self::Back(Target::server(name)),
            }),
            _ => Self::parse_action(action, text),
        };
        label.unwrap_or_else(|| Self::Text(text.to_owned()))
    }

    fn parse_action(action: &str, text: &str) -> Option<Self> {
        let (text, restart) = [Restart::Empty, Restart::WithItems]
            .into_iter()
            .find_map(|restart| Some((text.strip_suffix(restart.suffix())?, Some(restart))))
            .unwrap_or((text, None));
        let names = text.strip_prefix(&action.replace('_', " "))?.trim_start();
        let target = match (action, names.strip_prefix(ZONE)) {
            ("stop_node", Some(zone)) => Target::Zone(zone.to_owned()),
            ("outage", _) if names == ROUTER => Target::Router,
            _ => Target::Servers(names.split_whitespace().map(str::to_owned).collect()),
        };
        Some(Self::Action {
            action: action.to_owned(),
            target,
            restart,
        })
    }

    pub(crate) fn target(&self) -> Option<&Target> {
        match self {
            Self::Action { target, .. } | Self::Back(target) => Some(target),
            Self::Hash(_) | Self::Text(_) => None,
        }
    }

    /// The servers that the label names.
    pub(crate) fn servers(&self) -> &[String] {
        match self.target() {
            Some(Target::Servers(names)) => names,
            _ => &[],
        }
    }

    /// Adds a server to an action on servers.
    pub(crate) fn add_server(&mut self, name: &str) {
        if let Self::Action {
            target: Target::Servers(names),
            ..
        } = self
        {
            names.push(name.to_owned());
        }
    }

    pub(crate) fn restart(&self) -> Option<Restart> {
        match self {
            Self::Action { restart, .. } => *restart,
            _ => None,
        }
    }

    /// Notes that the servers of an action come back.
    pub(crate) fn set_restart(&mut self, how: Restart) {
        if let Self::Action { restart, .. } = self {
            *restart = Some(how);
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Servers(names) => f.write_str(&names.join(" ")),
            Self::Zone(zone) => write!(f, "{ZONE}{zone}"),
            Self::Router => f.write_str(ROUTER),
        }
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Action {
                action,
                target,
                restart,
            } => {
                let gap = if *target == Target::NONE { "" } else { " " };
                let suffix = restart.map_or("", Restart::suffix);
                write!(f, "{}{gap}{target}{suffix}", action.replace('_', " "))
            }
            Self::Hash(name) => write!(f, "{HASH}{name}"),
            Self::Back(target) => write!(f, "{target}{IS_BACK}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Label, Restart, Target};

    #[test]
    fn a_label_keeps_its_stored_text_and_is_read_back() {
        let two = || Target::Servers(vec!["a".to_owned(), "b".to_owned()]);
        let stop = |target, restart| {
            let mut label = Label::new("stop_node", target);
            label.set_restart(restart);
            label
        };
        let words = |text: &str| Label::Text(text.to_owned());
        for (action, label, text) in [
            ("flush", Label::new("flush", Target::NONE), "flush"),
            ("add_node", Label::new("add_node", two()), "add node a b"),
            (
                "outage",
                Label::new("outage", Target::Router),
                "outage the router",
            ),
            (
                "stop_node",
                stop(two(), Restart::WithItems),
                "stop node a b (back with items)",
            ),
            (
                "stop_node",
                stop(Target::Zone("b".to_owned()), Restart::Empty),
                "stop node zone b (back empty)",
            ),
            ("set_hash", Label::Hash("modulo".to_owned()), "hash modulo"),
            ("mark", Label::Back(Target::server("a")), "a is back"),
            ("mark", Label::Back(Target::Router), "the router is back"),
            ("mark", words("mark  the deploy"), "mark  the deploy"),
            ("stop_node", words("kill the third"), "kill the third"),
        ] {
            assert_eq!(label.to_string(), text);
            assert_eq!(Label::parse(action, text), label);
        }
    }
}
