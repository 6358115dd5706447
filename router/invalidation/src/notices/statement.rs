//! The JSON format in which a router announces its pending deletes to the other routers of its cluster.
//!
//! Each router process has one [`Statement`]. It stands at the coordinator under `notice/PROCESS`, and in a
//! [`Line`] of an item on some servers. A reader keeps the highest version that it has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::keys::scope::Pattern;
use crate::notices::in_force::InForce;

/// The ASCII bytes that are percent-encoded in announced keys. Bytes above 127 are always encoded.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b' ').add(b'"').add(b'\\');

/// A key, or a part of one. It may hold any bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Text(pub Arc<[u8]>);

impl Text {
    /// The bytes that a key takes in a JSON announcement: percent-encoded, with quotes and a comma.
    pub(crate) fn written_bytes(key: &[u8]) -> usize {
        let is_escaped = |byte: &&u8| !byte.is_ascii_graphic() || matches!(byte, b'%' | b'"' | b'\\');
        key.len() + 2 * key.iter().filter(is_escaped).count() + 3
    }
}

impl std::borrow::Borrow<[u8]> for Text {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&percent_encode(&self.0, ESCAPED))
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let written = String::deserialize(deserializer)?;
        Ok(Self(percent_decode_str(&written).collect()))
    }
}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|part| Text(part.as_slice().into())))
    }
}

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parts = Vec::<Text>::deserialize(deserializer)?;
        Ok(Self(parts.iter().map(|part| part.0.to_vec()).collect()))
    }
}

/// The name that a connection got with `hearth hello`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConnectionName {
    pub router: String,
    pub run: String,
    pub number: u64,
}

impl ConnectionName {
    /// The line `hearth VERB ROUTER RUN NUMBER`.
    pub(crate) fn command(&self, verb: &str) -> String {
        let Self { router, run, number } = self;
        let [router, run] = [router, run].map(|word| percent_encode(word.as_bytes(), ESCAPED));
        format!("hearth {verb} {router} {run} {number}\r\n")
    }
}

/// Writes that were sent on one connection and not answered. The server may still execute them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LateWrites {
    /// The name by which the writes' connection can be stopped (fenced). `None` if the server cannot do that.
    pub connection: Option<ConnectionName>,
    /// The keys of the timed-out writes. The empty key stands for all keys.
    pub keys: BTreeSet<Text>,
    /// Whether the keys are only [held](crate::holds).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hold: bool,
}

impl LateWrites {
    pub(crate) fn have(&self, key: &[u8]) -> bool {
        self.keys.contains(key) || self.keys.first().is_some_and(|first| first.0.is_empty())
    }
}

/// A notice: one router's announcement to the other routers of the keys that must be deleted from one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notice {
    /// Whether all reads from the server are blocked, because the announcing router has more pending deletes
    /// than it lists.
    pub whole: bool,
    /// Whether the announcing router reaches the server. If so, the other routers leave flushes and deletes by
    /// pattern to it, and single keys while it makes progress.
    pub reaches: bool,
    /// The keys of the announcing router's oldest pending deletes. The empty key stands for all keys.
    pub keys: BTreeSet<Text>,
    /// The sequence number of the first pending delete. A stored statement can lack it.
    pub first: Option<u64>,
    /// The sequence number of the last pending delete in `keys`.
    pub upto: u64,
    /// The timed-out writes that the server may still execute, by an id that is unique in the announcing
    /// process.
    pub late: BTreeMap<u64, LateWrites>,
    pub matching: BTreeMap<u64, Vec<Pattern>>,
}

impl Notice {
    pub(crate) fn is_of_all(&self) -> bool {
        self.keys.first().is_some_and(|first| first.0.is_empty())
    }
}

/// Which of a router's announced pending deletes have been applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub upto: u64,
    pub ids: BTreeSet<u64>,
}

impl Report {
    pub(crate) fn of_keys(upto: u64) -> Self {
        Self {
            upto,
            ids: BTreeSet::new(),
        }
    }

    pub(crate) fn of_id(id: u64) -> Self {
        Self {
            upto: 0,
            ids: BTreeSet::from([id]),
        }
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.upto = self.upto.max(other.upto);
        self.ids.extend(&other.ids);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Statement {
    /// The id in the router's `--state` directory, which its next process has too. Empty without a directory.
    pub router: String,
    /// The [position](crate::pending::position) of that directory when this process started, if it is stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found_position: Option<u64>,
    /// The position that the directory has reached since, while a notice blocks a whole server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_position: Option<u64>,
    pub version: u64,
    /// The router's pending deletes, by server address.
    #[serde(default)]
    pub notices: BTreeMap<String, Notice>,
    /// The pending deletes that this router has applied for other routers, by their process and then by server
    /// address.
    #[serde(default)]
    pub reports: BTreeMap<String, BTreeMap<String, Report>>,
    /// The ended router processes whose pending deletes this process has taken over, each with the version of
    /// its announcement.
    #[serde(default)]
    pub replaces: BTreeMap<String, u64>,
}

impl Statement {
    /// Whether the directory of this process has all pending deletes that its `predecessor` has saved in it.
    pub(crate) fn has_all_keys_of(&self, predecessor: &Self) -> bool {
        let is_restored = self.found_position.is_some()
            && self.found_position < predecessor.saved_position
            && !host::without(host::Rule::RestoredDirectoriesAreNoticed);
        !is_restored
    }
}

/// One router process's entry in the shared item on the cache servers: its pending deletes, heartbeat and
/// epochs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    pub statement: Statement,
    /// A heartbeat counter. It grows every second while other routers need it to see that the process runs.
    pub beat: u64,
    pub is_out_of_touch: bool,
    #[serde(flatten)]
    pub in_force: InForce,
}

/// The value of the routers' shared item on the cache servers: one entry for each router process.
pub(crate) type Lines = BTreeMap<String, Line>;

#[cfg(test)]
mod tests {
    use super::Text;

    #[test]
    fn a_key_of_any_bytes_survives_json() {
        let key = Text((0..=255).collect());
        let json = serde_json::to_string(&key).expect("text");
        assert_eq!(json.len() + 1, Text::written_bytes(&key.0));
        assert_eq!(serde_json::from_str::<Text>(&json).expect("a key"), key);
    }
}
