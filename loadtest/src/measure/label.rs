//! What an event has acted on, and its text, such as `add node node5`.

use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) const ROUTER: &str = "the router";
pub(crate) const ZONE: &str = "zone ";
pub(crate) const HASH: &str = "hash ";
pub(crate) const IS_BACK: &str = " is back";

/// The label of an event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Target {
    /// The names of the servers. Empty if the event names none.
    Servers(Vec<String>),
    Zone(String),
    Router,
}

/// How a stopped server comes back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Restart {
    Empty,
    WithItems,
}

impl Restart {
    pub(crate) const fn suffix(self) -> &'static str {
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

    pub(crate) fn is_outage_of_router(&self) -> bool {
        *self == Self::new("outage", Target::Router)
    }

    /// Whether the event only announces a rolling restart. Each server's stop follows as an event of its own.
    pub(crate) fn is_announcement(&self) -> bool {
        *self == Self::new("stop_node", Target::NONE)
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
