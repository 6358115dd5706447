//! Reports requests to `watch` clients and to the `stats detail` counters, while either is active.

use protocol::Exptime;
use protocol::meta::SetMode;

use crate::execute::{Context, Outcome, Put, Status};
use crate::prefixes::Use;
use crate::watch::Event;

/// The kind of request, in the terms of memcached's `watch` events.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    Get,
    Store {
        command: &'static str,
        exptime: Exptime,
        len: usize,
    },
    Delete {
        command: &'static str,
    },
    /// An in-place change such as touch or incr, reported as a fetch.
    Change,
}

impl Action {
    pub(super) fn of_put(cx: &Context<'_>, put: &Put<'_>) -> Self {
        let command = match put.mode {
            SetMode::Set | SetMode::Replace if put.compare.is_some() => "cas",
            SetMode::Set => "set",
            SetMode::Add => "add",
            SetMode::Replace => "replace",
            SetMode::Append => "append",
            SetMode::Prepend => "prepend",
        };
        Self::Store {
            command,
            exptime: put.exptime,
            len: cx.value_len(put.data),
        }
    }

    /// The same store with a value of this length.
    pub(super) const fn with_len(mut self, value_len: usize) -> Self {
        if let Self::Store { len, .. } = &mut self {
            *len = value_len;
        }
        self
    }
}

/// Reports a request's outcome, if watchers or `stats detail` are active.
#[inline]
pub(super) fn report(cx: &Context<'_>, key: &[u8], action: impl FnOnce() -> Action, outcome: &Outcome) {
    if cx.node.is_observed() && outcome.status != Status::Deferred {
        report_observed(cx, key, action(), outcome);
    }
}

#[cold]
fn report_observed(cx: &Context<'_>, key: &[u8], action: Action, outcome: &Outcome) {
    let watchers = &cx.node.watchers;
    let prefixes = &cx.node.prefixes;
    let found = outcome.found.map(|found| found.len);
    watchers.publish(&Event::Fetched {
        key,
        len: found,
        client: cx.client,
    });
    match action {
        Action::Change => {}
        Action::Get => prefixes.count(key, Use::Get { hit: found.is_some() }),
        Action::Store {
            command,
            exptime,
            len,
        } => {
            prefixes.count(key, Use::Set);
            watchers.publish(&Event::Stored {
                key,
                status: match outcome.status {
                    Status::Done => "stored",
                    Status::Exists => "exists",
                    Status::NotFound => "not_found",
                    Status::TooLarge => "too_large",
                    Status::OutOfMemory => "no_memory",
                    Status::NotStored | Status::NonNumeric | Status::Deferred => "not_stored",
                },
                command,
                ttl: u32::try_from(exptime.0.max(0)).unwrap_or(u32::MAX),
                len,
                client: cx.client,
            });
        }
        Action::Delete { command } => {
            prefixes.count(key, Use::Delete);
            if let Some(len) = found
                && outcome.status == Status::Done
            {
                watchers.publish(&Event::Deleted { key, command, len });
            }
        }
    }
}

/// Reports a value that the decoder rejected as too large.
#[cold]
pub(super) fn too_large(cx: &Context<'_>, key: &[u8]) {
    cx.node.watchers.publish(&Event::Stored {
        key,
        status: "too_large",
        command: "set",
        ttl: 0,
        len: 0,
        client: cx.client,
    });
}
