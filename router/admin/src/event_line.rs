//! The line of the log for one event: what has happened, its cause and its effect.

use servers::server::Server;
use service::history::Tone;
use tracing::{info, warn};

/// Fields that are `None` are left out.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct EventLine {
    /// Names the kind of event for filters. The texts may change in any release.
    pub event: &'static str,
    pub text: String,
    pub server: Option<String>,
    pub address: Option<String>,
    /// `soft` or `hard`, as in mcrouter's states of a server that is down.
    pub kind: Option<&'static str>,
    pub cause: Option<String>,
    pub effect: Option<String>,
    /// How long the state has lasted that ends with this event.
    pub seconds: Option<u64>,
    pub failed_requests: Option<u64>,
    pub pending_deletes: Option<u64>,
    pub hits_lost: Option<u64>,
}

pub(super) const SERVER_DOWN: &str = "server_down";
pub(super) const SERVER_UP: &str = "server_up";

impl EventLine {
    pub(super) fn new(event: &'static str, text: impl Into<String>) -> Self {
        Self {
            event,
            text: text.into(),
            ..Self::default()
        }
    }

    pub(super) fn at(self, server: &Server) -> Self {
        Self {
            server: Some(server.name.clone()),
            address: Some(server.address.to_string()).filter(|address| *address != server.name),
            ..self
        }
    }

    pub(super) fn with_effect(self, effect: &str) -> Self {
        let effect = Some(effect.to_owned());
        Self { effect, ..self }
    }

    /// Bad news is a warning.
    pub(super) fn log(&self, tone: Tone) {
        // The name of a server must not begin a line of its own.
        let text = self.text.replace(char::is_control, " ");
        macro_rules! line {
            ($level:ident, $target:literal) => {
                $level!(
                    target: $target,
                    event = self.event,
                    server = self.server,
                    address = self.address,
                    kind = self.kind,
                    cause = self.cause,
                    effect = self.effect,
                    seconds = self.seconds,
                    failed_requests = self.failed_requests,
                    pending_deletes = self.pending_deletes,
                    hits_lost = self.hits_lost,
                    "{text}"
                )
            };
        }
        match (self.event, tone) {
            // Operators' filters select the state of servers by these two targets.
            (SERVER_DOWN, _) => line!(warn, "proxy::upstream::connection"),
            (SERVER_UP, _) => line!(info, "proxy::upstream::receive"),
            (_, Tone::Warn | Tone::Bad) => line!(warn, "router::events"),
            _ => line!(info, "router::events"),
        }
    }
}
