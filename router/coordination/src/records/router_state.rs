//! What a router says of itself, as types. Only this file knows how the stored record, [`Router`], spells it.
//!
//! A new fact about a router becomes a field of [`RouterState`], and an entry of [`Router::finds`] in the two
//! conversions below. If other routers must understand the fact before anything relies on it, raise
//! [`PROTOCOL`](super::PROTOCOL).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Addresses, Delay, OnPartition, Router, Routes};
use crate::store::{Revision, SessionId};

/// The keys of [`Router::finds`] that are no names of pools. A router ignores those that it does not know.
const MACHINE: &str = "machine of ";
const CAUSE: &str = "cause of wait ";
const BYPASSED_KEYS: &str = "keys that routes have bypassed";
const FLUSH_DUE: &str = "end of the delay of flush_all";
const KNOWN_POOLS: &str = "pools whose records the router has";

/// How far a router takes part in its cluster.
///
/// ```text
///          applies the records             has served by an outdated list
/// Joining ────────────────────▶ InSync ─────────────────────────────────▶ CleaningUp
///                                  ▲                                          │ has deleted the old values
///                                  └───── has marked the pools ── Reporting ◀─┘
/// ```
/// A router that loses its session or its record is `Joining` again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is registered, but has not applied the records in this session. It leads only if no other router can.
    Joining,
    /// It confirms no revision, so no change begins. It requests and leads nothing.
    CleaningUp,
    /// It may have stored keys on the wrong servers, and the records of the pools do not say so yet.
    Reporting,
    InSync,
}

impl Standing {
    /// Reads another router's standing from its record. The record shows only whether that router is joining, so this
    /// also returns `InSync` for one that is `CleaningUp` or `Reporting`.
    pub const fn of(router: &Router) -> Self {
        match router.heard {
            0 => Self::Joining,
            _ => Self::InSync,
        }
    }
}

/// Why a change waits. It travels beside the text of a [`Delay`], so that no program reads the wording.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    ConfigurationDiffers,
    ForeignItems,
    ItemsNotCopied,
    NewServerSilent,
    CannotClean,
    RouterOutOfTouch,
    CoordinatorUnreachable,
    RouterUnregistered,
    RouterTooOld,
    StateUnwritable,
    ExpectedRoutersUnknown,
    CoordinatorForgot,
    #[serde(other)]
    Other,
}

/// The cause of each delay, by its text.
pub type Causes = BTreeMap<String, Cause>;

/// A reason for which the leader holds up a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wait {
    pub delay: Delay,
    /// `None` if the record names none.
    pub cause: Option<Cause>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct RouterState {
    pub name: String,
    pub protocol: u32,
    pub session: SessionId,
    /// The revision whose records route new requests. 0 while the router is [joining](Standing::Joining).
    pub applied_revision: Revision,
    /// All requests from before this revision have finished.
    pub confirmed_revision: Revision,
    pub on_partition: OnPartition,
    pub routes: Option<Routes>,
    pub addresses: Addresses,
    /// The number of replicas in the router's own configuration, for each pool that has several.
    pub replicas: BTreeMap<String, usize>,
    /// For each pool that uses discovery, a fingerprint of the servers that the router has found.
    pub discovered: BTreeMap<String, String>,
    /// The IP address that the router uses for each `HOST:PORT` with a host name.
    pub machines: BTreeMap<String, IpAddr>,
    pub waits: Vec<Wait>,
    /// The keys that earlier routes have sent past each pool, as JSON that only routers read.
    pub bypassed_keys: Option<String>,
    /// When the delay of a client's `flush_all` ends, in Unix seconds.
    pub flush_due_unix: Option<u64>,
    /// While the router joins: the pools whose records it has from before, and would give to a store that lacks them.
    pub known_pools: BTreeSet<String>,
    /// The entries that this release cannot read, or would write in another way.
    pub unknown: BTreeMap<String, String>,
}

impl RouterState {
    /// The entries of [`Router::finds`], without the unknown ones.
    fn entries(&self) -> BTreeMap<String, String> {
        let mut entries = self.discovered.clone();
        entries.extend((self.bypassed_keys.clone()).map(|keys| (BYPASSED_KEYS.to_owned(), keys)));
        entries.extend((self.flush_due_unix).map(|due| (FLUSH_DUE.to_owned(), due.to_string())));
        if !self.known_pools.is_empty() {
            let pools = Value::from_iter(self.known_pools.iter().cloned());
            entries.insert(KNOWN_POOLS.to_owned(), pools.to_string());
        }
        entries.extend(
            self.machines
                .iter()
                .map(|(address, ip)| machine_entry(address, *ip)),
        );
        for needs_force in [false, true] {
            for (index, wait) in self.waits_that(needs_force).enumerate() {
                if let Some(Ok(Value::String(code))) = wait.cause.map(serde_json::to_value) {
                    entries.insert(cause_key(needs_force, index), code);
                }
            }
        }
        entries
    }

    fn waits_that(&self, needs_force: bool) -> impl Iterator<Item = &Wait> {
        (self.waits.iter()).filter(move |wait| wait.delay.needs_force == needs_force)
    }
}

impl From<&Router> for RouterState {
    fn from(router: &Router) -> Self {
        let mut waits = Vec::new();
        for (needs_force, texts) in [(false, &router.waits), (true, &router.waits_for_force)] {
            for (index, why) in texts.iter().cloned().enumerate() {
                let code = router.finds.get(&cause_key(needs_force, index));
                let cause = code.and_then(|code| serde_json::from_value(Value::from(code.as_str())).ok());
                let delay = Delay { why, needs_force };
                waits.push(Wait { delay, cause });
            }
        }
        let discovered = router.finds.iter().filter(|(_, value)| is_fingerprint(value));
        let mut state = Self {
            name: router.name.clone(),
            protocol: router.protocol,
            session: router.session,
            applied_revision: router.heard,
            confirmed_revision: router.confirmed,
            on_partition: router.on_partition,
            routes: router.routes.clone(),
            addresses: router.addresses,
            replicas: router.copies.clone(),
            discovered: discovered
                .map(|(pool, list)| (pool.clone(), list.clone()))
                .collect(),
            machines: router
                .machines()
                .map(|(address, ip)| (address.to_owned(), ip))
                .collect(),
            waits,
            bypassed_keys: router.finds.get(BYPASSED_KEYS).cloned(),
            flush_due_unix: router.finds.get(FLUSH_DUE).and_then(|due| due.parse().ok()),
            known_pools: (router.finds.get(KNOWN_POOLS))
                .and_then(|pools| serde_json::from_str(pools).ok())
                .unwrap_or_default(),
            unknown: router.finds.clone(),
        };
        let known = state.entries();
        state.unknown.retain(|key, value| known.get(key) != Some(value));
        state
    }
}

impl From<RouterState> for Router {
    fn from(state: RouterState) -> Self {
        let texts = |needs_force| {
            state
                .waits_that(needs_force)
                .map(|wait| wait.delay.why.clone())
                .collect()
        };
        let waits = texts(false);
        let waits_for_force = texts(true);
        let mut finds = state.entries();
        finds.extend(state.unknown);
        Self {
            name: state.name,
            protocol: state.protocol,
            session: state.session,
            heard: state.applied_revision,
            confirmed: state.confirmed_revision,
            on_partition: state.on_partition,
            finds,
            copies: state.replicas,
            waits,
            waits_for_force,
            routes: state.routes,
            addresses: state.addresses,
        }
    }
}

impl Router {
    /// The IP address that the router uses for each `HOST:PORT` with a host name.
    pub fn machines(&self) -> impl Iterator<Item = (&str, IpAddr)> {
        let finds = self.finds.iter();
        finds.filter_map(|(key, ip)| Some((key.strip_prefix(MACHINE)?, ip.parse().ok()?)))
    }

    pub fn add_machine(&mut self, address: &str, ip: IpAddr) {
        self.finds.extend([machine_entry(address, ip)]);
    }

    /// One entry of [`RouterState::discovered`], without converting the whole record.
    pub(super) fn discovered(&self, pool: &str) -> Option<&String> {
        self.finds.get(pool)
    }
}

fn machine_entry(address: &str, ip: IpAddr) -> (String, String) {
    (format!("{MACHINE}{address}"), ip.to_string())
}

fn cause_key(needs_force: bool, index: usize) -> String {
    format!("{CAUSE}{}{index}", if needs_force { "for force " } else { "" })
}

/// Whether [`fingerprint`](super::fingerprint) can have made this text.
fn is_fingerprint(text: &str) -> bool {
    text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with each kind of entry, as release 0.1.0 has stored it.
    const STORED: &str = r#"{"name":"r:1","knows":8,"session":7,"heard":5,"confirmed":4,"on_partition":"miss","finds":{"cause of wait 1":"new_server_silent","cause of wait for force 0":"foreign_items","end of the delay of flush_all":"1800000060","keys that routes have bypassed":"{}","machine of a:1":"192.0.2.1","main":"0badcafe"},"copies":{"main":2},"waits":["old","a"],"waits_for_force":["b"],"addresses":{"admin":null,"clients":null,"tls":null}}"#;

    fn read(text: &str) -> RouterState {
        RouterState::from(&serde_json::from_str::<Router>(text).unwrap())
    }

    #[test]
    fn each_entry_of_a_stored_record_reaches_its_field() {
        let state = read(STORED);
        assert_eq!(state.protocol, 8);
        assert_eq!((state.applied_revision, state.confirmed_revision), (5, 4));
        assert_eq!(
            state.discovered,
            [("main".to_owned(), "0badcafe".to_owned())].into()
        );
        assert_eq!(state.machines, [("a:1".to_owned(), [192, 0, 2, 1].into())].into());
        assert_eq!(state.bypassed_keys.as_deref(), Some("{}"));
        assert_eq!(state.flush_due_unix, Some(1_800_000_060));
        let waits =
            (state.waits.iter()).map(|wait| (&wait.delay.why[..], wait.delay.needs_force, wait.cause));
        let expected = [
            ("old", false, None),
            ("a", false, Some(Cause::NewServerSilent)),
            ("b", true, Some(Cause::ForeignItems)),
        ];
        assert_eq!(Vec::from_iter(waits), expected);
        assert_eq!(state.unknown, BTreeMap::new());
    }

    #[test]
    fn a_record_is_written_back_byte_for_byte_with_all_that_is_unknown() {
        for (known, later, unknown) in [
            ("", "", 0),
            (r#""main":"0bad"#, r#""mailbox":"full","main":"0bad"#, 1),
            ("foreign_items", "something_new", 1),
            ("192.0.2.1", "two machines", 1),
            ("1800000060", "soon", 1),
            (r#""knows":8"#, r#""knows":99"#, 0),
        ] {
            let text = STORED.replacen(known, later, 1);
            let state = read(&text);
            assert_eq!(state.unknown.len(), unknown, "{later}");
            assert_eq!(serde_json::to_string(&Router::from(state)).unwrap(), text);
        }
    }

    #[test]
    fn a_cause_of_a_later_release_counts_as_another_one() {
        let state = read(&STORED.replace("foreign_items", "something_new"));
        assert_eq!(state.waits[2].cause, Some(Cause::Other));
    }
}
