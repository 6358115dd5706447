//! Converts a server's `watch` events into trace rows. Only `file` does I/O, and nothing reads a clock.
//!
//! A server logs lookups, including the one at the start of a `set` or `delete`. A miss and its fill become a
//! single row, because a replay fills its own misses:
//!
//! ```text
//! item_get not_found    a get, which takes size and TTL from its fill
//! item_get not_found    the lookup inside the set: no row
//! item_store            the fill: no row
//! item_get found        a get
//! item_get found        the lookup inside the next set, which becomes that set
//! item_store
//! ```

pub(crate) mod about;
pub(crate) mod file;
mod own_work;
pub(crate) mod replicas;

use std::collections::HashMap;
use std::fmt::Write as _;

use cache_node::embedded::key_prefix;

use self::own_work::{Event, OwnWork, Whose};
use self::replicas::{Replicas, Spread};
use crate::workload::trace::{self, Op};

/// The header line of a recording. It has two columns more than other traces, for [`Seen`].
pub(crate) const HEADER: &str = "time_s,key,size,op,ttl,status,group\n";
/// The most key prefixes that `record` counts separately, and the most that it names in the trace.
const PREFIXES_MAX: usize = 1_000;
const GROUPS_MAX: usize = 12;

/// Whether a recorded request hit, missed, or missed and was then filled by a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Found {
    Hit,
    /// A get missed, and a client then stored the key.
    Filled,
    Miss,
}

impl Found {
    const ALL: [Self; 3] = [Self::Hit, Self::Filled, Self::Miss];

    fn word(self) -> &'static str {
        match self {
            Self::Hit => "hit",
            Self::Filled => "filled",
            Self::Miss => "miss",
        }
    }
}

/// The extra columns of a recorded trace row: whether the request hit, and its key's prefix group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seen {
    pub found: Found,
    /// The rank of the key's prefix in [`prefixes`], from 1. 0 stands for all other keys.
    pub group: u8,
}

impl Seen {
    /// Reads the last two columns of a row.
    #[must_use]
    pub(crate) fn read(row: &str) -> Option<Self> {
        let mut columns = row.rsplit(',');
        let group = columns.next()?;
        let status = columns.next()?;
        Some(Self {
            found: Found::ALL.into_iter().find(|found| found.word() == status)?,
            group: group.parse().ok()?,
        })
    }
}

/// The prefix of a key as text that is safe to print. It is empty if the key has none.
#[must_use]
pub(crate) fn prefix_of(key: &[u8]) -> String {
    key_prefix(key, b':').escape_ascii().to_string()
}

/// Length of an anonymized key in the trace, in hexadecimal digits.
const NAME_LEN: u32 = 16;

/// Samples keys by their hash and gives them anonymous names for the trace. All servers of a recording use
/// the same instance.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    /// Seeded per recording, so that keys cannot be recovered by hashing guesses.
    hash: ahash::RandomState,
    /// Keys whose hash is above this value are not recorded.
    last: u64,
}

impl Names {
    /// Records only this fraction of the keys, each with all of its requests.
    #[must_use]
    pub(crate) fn keeping(share: f64) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "a share of all hashes"
        )]
        let last = (share.clamp(0.0, 1.0) * u64::MAX as f64) as u64;
        Self {
            hash: ahash::RandomState::new(),
            last,
        }
    }

    fn of(&self, key: &str) -> Option<u64> {
        let name = self.hash.hash_one(key.as_bytes());
        (name <= self.last).then_some(name)
    }
}

#[derive(Debug, Clone, Copy)]
struct Row {
    at_us: u64,
    key: u64,
    /// The operation, or `None` for the server's internal lookup during a fill, which no client requested.
    op: Option<Op>,
    hit: bool,
    /// Whether the lookup belongs to a write in a pool with replicas.
    is_in_turn: bool,
    /// Size of key and value in bytes. `None` for a miss, until a client stores the key.
    size: Option<u32>,
    ttl: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
struct Key {
    /// Index of the row of the key's latest lookup.
    looked_up: usize,
    /// The row of the key's previous lookup, if that was a miss that is still unfilled.
    missed: Option<usize>,
    size: Option<u32>,
    is_written: bool,
    /// The index of the key's prefix in `Recording::prefixes`.
    prefix: Option<usize>,
}

/// Number of keys kept in plain text, to detect which hash the clients use to place keys.
const SAMPLE_KEYS: usize = 200;

/// The events recorded from one server.
#[derive(Debug)]
pub(crate) struct Recording {
    names: Names,
    /// The first keys that the server was asked for, not anonymized.
    pub sample: Vec<Vec<u8>>,
    prefixes: HashMap<String, usize>,
    rows: Vec<Row>,
    keys: HashMap<u64, Key, ahash::RandomState>,
    own_work: OwnWork,
    /// The lookups that no client has asked for, other than those inside a write.
    pub(crate) left_out: u64,
    /// Number of gets that hit. Like `gets`, it excludes the server's internal lookups during writes.
    pub hits: u64,
    pub gets: u64,
}

impl Recording {
    #[must_use]
    pub(crate) fn new(names: Names) -> Self {
        Self {
            names,
            sample: Vec::new(),
            prefixes: HashMap::new(),
            rows: Vec::new(),
            keys: HashMap::default(),
            own_work: OwnWork::default(),
            left_out: 0,
            hits: 0,
            gets: 0,
        }
    }

    /// Returns the number of rows so far. The final trace may have slightly fewer.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Processes one line of `watch` output. Lines without a key are ignored, and so is the routers' own work.
    pub(crate) fn hear(&mut self, line: &str) {
        let field = |name: &str| {
            line.split(' ')
                .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        };
        let (Some(kind), Some(text)) = (field("type"), field("key")) else {
            return;
        };
        let event = match (kind, field("status")) {
            ("item_get", status) => Event::Lookup {
                is_found: status == Some("found"),
            },
            ("item_store", Some("stored")) => Event::Store {
                is_empty: field("size") == Some("0"),
            },
            ("deleted", _) => Event::Delete,
            _ => return,
        };
        let Some(at_us) = field("ts").and_then(micros) else {
            return;
        };
        let whose = self.own_work.whose(&unescaped(text), event, at_us);
        let Some(name) = self.names.of(text) else {
            return;
        };
        match whose {
            Whose::Router => return self.left_out += u64::from(matches!(event, Event::Lookup { .. })),
            Whose::Repair => return self.repair(name),
            Whose::Client | Whose::ClientWithLease => {}
        }
        if self.sample.len() < SAMPLE_KEYS && !self.keys.contains_key(&name) {
            self.sample.push(unescaped(text));
        }
        let number = |name| field(name).and_then(|value| value.parse::<u32>().ok());
        // The logged key is percent-encoded, so its real length is shorter. The `size` field covers only the
        // value.
        let escapes = text.bytes().filter(|byte| *byte == b'%').count();
        let key_len = u32::try_from(text.len() - 2 * escapes.min(text.len() / 3)).unwrap_or(0);
        let size = number("size").map(|value_len| value_len.saturating_add(key_len));
        match event {
            Event::Lookup { is_found } => {
                let size = if is_found { size } else { None };
                self.look_up(name, text, (at_us, whose), size);
            }
            Event::Store { .. } => self.write(name, Op::Set, size, number("ttl")),
            Event::Delete => self.write(name, Op::Delete, size, None),
        }
    }

    /// Leaves out the lookup of a repair, and the miss that has caused it. The client has got another copy.
    fn repair(&mut self, name: u64) {
        if let Some(key) = self.keys.get(&name).copied() {
            [Some(key.looked_up), key.missed]
                .into_iter()
                .flatten()
                .for_each(|row| self.leave_out(row));
        }
    }

    fn leave_out(&mut self, row: usize) {
        let row = &mut self.rows[row];
        if row.op.take() == Some(Op::Get) {
            self.gets -= 1;
            self.hits -= u64::from(row.hit);
            self.left_out += 1;
        }
    }

    fn look_up(&mut self, key: u64, text: &str, (at_us, whose): (u64, Whose), size: Option<u32>) {
        let row = self.rows.len();
        self.rows.push(Row {
            at_us,
            key,
            op: Some(Op::Get),
            hit: size.is_some(),
            is_in_turn: whose == Whose::ClientWithLease,
            size,
            ttl: None,
        });
        self.gets += 1;
        self.hits += u64::from(size.is_some());
        let known = self.keys.get(&key).copied();
        let prefix = known.map_or_else(|| self.prefix_number(text), |known| known.prefix);
        let is_miss = |row: &usize| self.rows[*row].op == Some(Op::Get) && self.rows[*row].size.is_none();
        let key_now = Key {
            looked_up: row,
            missed: known.map(|known| known.looked_up).filter(is_miss),
            size: size.or(known.and_then(|known| known.size)),
            is_written: known.is_some_and(|known| known.is_written),
            prefix,
        };
        self.keys.insert(key, key_now);
    }

    fn prefix_number(&mut self, key: &str) -> Option<usize> {
        let prefix = prefix_of(&unescaped(key));
        let next = self.prefixes.len();
        if prefix.is_empty() || next == PREFIXES_MAX {
            return self.prefixes.get(&prefix).copied();
        }
        Some(*self.prefixes.entry(prefix).or_insert(next))
    }

    /// The number of lookups for each prefix.
    fn lookups_by_prefix(&self) -> impl Iterator<Item = (&str, usize)> {
        let mut counts = vec![0; self.prefixes.len()];
        for prefix in self.rows.iter().filter_map(|row| self.keys.get(&row.key)?.prefix) {
            counts[prefix] += 1;
        }
        let prefixes = self.prefixes.iter();
        prefixes.map(move |(prefix, number)| (prefix.as_str(), counts[*number]))
    }

    /// Records a store or a delete. The key's latest lookup was internal to this write, so it no longer
    /// counts as a get.
    fn write(&mut self, name: u64, op: Op, size: Option<u32>, ttl: Option<u32>) {
        let Some(key) = self.keys.get_mut(&name) else {
            // The lookup happened before the recording began.
            return;
        };
        key.is_written = true;
        let row = &mut self.rows[key.looked_up];
        if row.op != Some(Op::Get) {
            // The log event for this write's internal lookup was lost.
            return;
        }
        self.gets -= 1;
        self.hits -= u64::from(row.size.is_some());
        key.size = size.or(key.size);
        match key.missed.take() {
            Some(missed) if op == Op::Set => {
                row.op = None;
                let missed = &mut self.rows[missed];
                missed.size = size;
                missed.ttl = ttl;
            }
            _ => {
                row.op = Some(op);
                row.size = size;
                row.ttl = ttl;
            }
        }
    }
}

/// Finds out how many servers hold each key, and leaves each request of a client at one of them. `is_whole` says that all
/// servers were recorded.
///
/// A write goes to all replicas, and a miss to two. They stay at the server that has had the most gets of their key. The
/// servers' clocks may differ, so their times cannot pair them.
pub(crate) fn leave_out_replicas(recordings: &mut [Recording], is_whole: bool) -> Replicas {
    // For each key: its spread, and the most gets at one server with that server's number.
    let mut keys: HashMap<u64, (Spread, (usize, usize)), ahash::RandomState> = HashMap::default();
    let is_get = |row: &Row| row.op == Some(Op::Get) && !row.is_in_turn;
    for (server, recording) in recordings.iter().enumerate() {
        let mut gets: HashMap<u64, usize, ahash::RandomState> = HashMap::default();
        for row in &recording.rows {
            *gets.entry(row.key).or_default() += usize::from(is_get(row));
        }
        for (name, gets) in gets {
            let (spread, home) = keys.entry(name).or_default();
            spread.rows += gets;
            spread.servers += 1;
            spread.written_at += u32::from(recording.keys[&name].is_written);
            *home = (*home).max((gets, server));
        }
    }
    let has_leases = recordings.iter().any(|recording| recording.own_work.has_leases);
    let replicas = Replicas::of(
        &Vec::from_iter(keys.values().map(|(spread, _)| *spread)),
        has_leases,
        is_whole,
    );
    if replicas != Replicas::One {
        for (server, recording) in recordings.iter_mut().enumerate() {
            for number in 0..recording.rows.len() {
                let row = &recording.rows[number];
                let (_, (_, home)) = keys[&row.key];
                if home != server && !(is_get(row) && row.hit) {
                    recording.leave_out(number);
                }
            }
        }
    }
    replicas
}

/// Decodes a percent-encoded key.
fn unescaped(text: &str) -> Vec<u8> {
    percent_encoding::percent_decode_str(text).collect()
}

/// Parses a `SECONDS.MICROSECONDS` timestamp into microseconds. The second part is an integer without leading
/// zeros, not a decimal fraction.
fn micros(ts: &str) -> Option<u64> {
    let (seconds, micros) = ts.split_once('.')?;
    let seconds: u64 = seconds.parse().ok()?;
    seconds.checked_mul(1_000_000)?.checked_add(micros.parse().ok()?)
}

/// The prefixes with the most requests, in descending order.
#[must_use]
pub(crate) fn prefixes(recordings: &[Recording]) -> Vec<String> {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (prefix, count) in recordings.iter().flat_map(Recording::lookups_by_prefix) {
        *counts.entry(prefix).or_default() += count;
    }
    let mut ranked: Vec<(&str, usize)> = counts.into_iter().collect();
    ranked.sort_unstable_by_key(|(prefix, count)| (std::cmp::Reverse(*count), *prefix));
    let most = ranked.into_iter().take(GROUPS_MAX);
    most.map(|(prefix, _)| prefix.to_owned()).collect()
}

/// Merges the recordings into a trace and returns it with its row count. An unfilled miss gets the size that
/// its key had at another time, or else the median size.
#[must_use]
pub(crate) fn trace(recordings: &[Recording]) -> (String, u64) {
    let mut sizes: Vec<u32> = recordings
        .iter()
        .flat_map(|recording| recording.keys.values().filter_map(|key| key.size))
        .collect();
    let middle = sizes.len() / 2;
    let middle = if sizes.is_empty() {
        NAME_LEN
    } else {
        *sizes.select_nth_unstable(middle).1
    };
    let ranked = prefixes(recordings);
    let mut rows: Vec<(&Row, Option<u32>, usize)> = Vec::new();
    for recording in recordings {
        let mut groups = vec![0; recording.prefixes.len()];
        for (group, prefix) in (1..).zip(&ranked) {
            if let Some(number) = recording.prefixes.get(prefix) {
                groups[*number] = group;
            }
        }
        rows.extend(recording.rows.iter().filter(|row| row.op.is_some()).map(|row| {
            let key = &recording.keys[&row.key];
            (row, key.size, key.prefix.map_or(0, |prefix| groups[prefix]))
        }));
    }
    rows.sort_by_key(|(row, ..)| row.at_us);
    let start = rows.first().map_or(0, |(row, ..)| row.at_us);
    let mut out = HEADER.to_owned();
    for (row, size, group) in &rows {
        trace::write_row(
            &mut out,
            (row.at_us - start) / 1000,
            &format!("{:016x}", row.key),
            u64::from(row.size.or(*size).unwrap_or(middle)),
            row.op.unwrap_or(Op::Get),
            row.ttl,
        );
        let found = match (row.hit, row.op, row.size) {
            (true, ..) => Found::Hit,
            (false, Some(Op::Get), Some(_)) => Found::Filled,
            (false, ..) => Found::Miss,
        };
        // Remove the row's line ending, to append the `status` and `group` columns.
        out.pop();
        let _ = writeln!(out, ",{},{group}", found.word());
    }
    (out, rows.len() as u64)
}

#[cfg(test)]
mod tests {
    use invalidation::lease_of;

    use super::{Names, Recording, Replicas, leave_out_replicas, trace};

    fn recorded(lines: &str) -> Recording {
        let mut recording = Recording::new(Names::keeping(1.0));
        lines.lines().for_each(|line| recording.hear(line.trim()));
        recording
    }

    /// Returns the trace rows without the key column, because anonymized keys differ between recordings.
    fn rows(recordings: &[Recording]) -> Vec<String> {
        let (text, count) = trace(recordings);
        let rows: Vec<String> = text
            .lines()
            .skip(1)
            .map(|row| {
                let (time, rest) = row.split_once(',').unwrap();
                format!("{time},{}", rest.split_once(',').unwrap().1)
            })
            .collect();
        assert_eq!(rows.len() as u64, count);
        rows
    }

    // Events as logged by memcached 1.6.18 and cache-node. The fraction .90000 means 90 ms.
    const FILLED: &str = "\
        ts=1797506596.90000 gid=1 type=item_get key=user%3A1 status=not_found clsid=0 cfd=17 size=0
        ts=1797506596.100000 gid=2 type=item_get key=user%3A1 status=not_found clsid=0 cfd=17 size=0
        ts=1797506596.100010 gid=3 type=item_store key=user%3A1 status=stored cmd=set ttl=300 clsid=1 cfd=17 size=50
        ts=1797506597.0 gid=4 type=item_get key=user%3A1 status=found clsid=1 cfd=17 size=50";

    #[test]
    fn a_miss_and_its_fill_are_one_get() {
        let recording = recorded(FILLED);
        assert_eq!((recording.hits, recording.gets), (1, 2));
        assert_eq!(recording.sample, [b"user:1"]);
        assert_eq!(
            rows(&[recording]),
            ["0.000,56,get,300,filled,1", "0.910,56,get,,hit,1"]
        );
    }

    #[test]
    fn writes_take_the_look_up_inside_them() {
        let written = "\
            ts=1.0 gid=5 type=item_get key=user%3A1 status=found clsid=1 cfd=17 size=50
            ts=1.5 gid=6 type=item_store key=user%3A1 status=stored cmd=set ttl=0 clsid=1 cfd=17 size=60
            ts=2.0 gid=7 type=item_get key=user%3A1 status=found clsid=1 cfd=17 size=60
            ts=2.1 gid=8 type=deleted key=user%3A1 cmd=delete clsid=1 size=60
            ts=3.0 gid=9 type=item_get key=user%3A1 status=found clsid=1 cfd=17 size=60
            ts=3.1 gid=10 type=item_store key=user%3A1 status=not_stored cmd=add ttl=0 clsid=1 cfd=17 size=1";
        let recording = recorded(written);
        assert_eq!(
            (recording.hits, recording.gets),
            (1, 1),
            "an add that finds its key is a look"
        );
        assert_eq!(
            rows(&[recording]),
            [
                "0.000,66,set,0,hit,1",
                "1.000,66,delete,,hit,1",
                "2.000,66,get,,hit,1"
            ]
        );
    }

    #[test]
    fn a_miss_and_its_fill_in_a_pool_with_replicas_are_one_get() {
        let names = Names::keeping(1.0);
        let mut servers = [(); 3].map(|()| Recording::new(names.clone()));
        for number in 0..9 {
            let key = format!("user:{number}");
            let lease = lease_of(key.as_bytes());
            let get = |key: &str, status| format!("type=item_get key={key} status={status} size=5");
            let store =
                |key: &str, size| format!("type=item_store key={key} status=stored ttl=0 size={size}");
            let begin = [
                get(&key, "not_found"),
                get(&lease, "not_found"),
                store(&lease, 1),
                get(&key, "not_found"),
            ];
            let claim = [get(&key, "not_found"), store(&key, 0)];
            let end = [
                get(&key, "found"),
                store(&key, 5),
                get(&lease, "found"),
                format!("type=deleted key={lease}"),
            ];
            let later = [
                get("hearth.debts", "found"),
                get("k|#|hearth.misses", "found"),
                get(&key, "found"),
            ];
            let (leader, follower) = (
                [&begin[..], &end, &later].concat(),
                [&begin[..], &claim, &end].concat(),
            );
            for (server, lines) in [(number % 3, leader), ((number + 1) % 3, follower)] {
                lines
                    .iter()
                    .for_each(|line| servers[server].hear(&format!("ts={number}.0 {line}")));
            }
        }
        assert_eq!(leave_out_replicas(&mut servers, true), Replicas::Exactly(2));
        let rows = rows(&servers);
        let count = |end| rows.iter().filter(|row| row.ends_with(end)).count();
        assert_eq!(
            (rows.len(), count("get,0,filled,1"), count("get,,hit,1")),
            (18, 9, 9),
            "{rows:?}"
        );
        assert_eq!(leave_out_replicas(&mut servers[..1], false), Replicas::Several);
    }

    #[test]
    fn a_key_never_stored_gets_the_median_size() {
        let missed = "ts=1797506596.95000 gid=1 type=item_get key=gone status=not_found clsid=0 cfd=9 size=0\nskipped=7\nOK";
        let rows = rows(&[recorded(FILLED), recorded(missed)]);
        assert_eq!(
            rows,
            [
                "0.000,56,get,300,filled,1",
                "0.005,56,get,,miss,0",
                "0.910,56,get,,hit,1"
            ]
        );
    }

    #[test]
    fn a_share_of_the_keys_is_kept_with_all_their_requests() {
        let mut recording = Recording::new(Names::keeping(0.25));
        for second in 0..3 {
            for key in 0..4_000 {
                recording.hear(&format!(
                    "ts={second}.{key} type=item_get key=k{key} status=found size=5"
                ));
            }
        }
        assert_eq!(recording.len(), 3 * recording.keys.len());
        assert!(
            (800..1_200).contains(&recording.keys.len()),
            "{}",
            recording.keys.len()
        );
    }

    #[test]
    fn what_is_recorded_is_a_trace() {
        let (text, _) = trace(&[recorded(FILLED)]);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let read = trace::Trace::open(file.path(), None).unwrap();
        assert_eq!((read.rows.len(), read.keys.len()), (2, 1));
        assert_eq!(
            (read.rows[0].value_len, read.rows[0].ttl_seconds),
            (40, Some(300))
        );
    }
}
