//! Builds the store of a new coordinator from what the routers hold.

use std::collections::BTreeMap;
use std::time::Instant;

use coordination::own::table::Table;
use coordination::records::PoolRecord;
use coordination::store::{Revision, SESSION_TTL, SessionId, Snapshot, Swap};
use coordination::{LINE, Origin, Term, line_of};
use serde::{Deserialize, Serialize};

/// The records that one router has.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Holdings {
    /// The cluster's records as this process has last read them, and the term of that coordinator.
    pub snapshot: Snapshot,
    pub read_in: Option<Term>,
    /// The whole store, from the router that has served it.
    pub table: Option<Table>,
    /// The records by which the router places keys, and their line. They outlast a restart.
    pub followed: BTreeMap<String, PoolRecord>,
    pub line: Option<Term>,
}

#[derive(Debug)]
pub enum Newest {
    /// A store that lacks nothing of what any router has.
    Whole(Table),
    Pieces {
        snapshot: Snapshot,
        rings: BTreeMap<String, PoolRecord>,
    },
}

impl Newest {
    /// Compares by term, and only then by revision or epoch. Records of the cluster `origin` come before all others.
    pub fn of(all: &[Holdings], origin: Option<&Origin>, prefix: &str) -> Self {
        let rank = |term: Option<&Term>| (term.map(|term| &term.origin) == origin, term.cloned());
        let readers = all.iter().filter(|held| held.snapshot.revision > 0);
        let best = readers
            .max_by_key(|held| {
                (
                    rank(held.read_in.as_ref()),
                    held.snapshot.revision,
                    held.table.is_some(),
                )
            })
            .cloned()
            .unwrap_or_default();
        let line = line_of(prefix, &best.snapshot);
        let best_rank = rank(best.read_in.as_ref());
        let stored = best.snapshot.records.iter().filter_map(|record| {
            let pool = record.key.strip_prefix(prefix)?.strip_prefix("ring/")?;
            let ring: PoolRecord = serde_json::from_str(&record.value).ok()?;
            Some((pool.to_owned(), (best_rank.clone(), ring)))
        });
        let mut rings = BTreeMap::from_iter(stored);
        let mut is_whole = true;
        for held in all {
            let rank = match held.line == line {
                true => best_rank.clone(),
                false => rank(held.line.as_ref()),
            };
            for (pool, ring) in &held.followed {
                let is_newer = match rings.get(pool) {
                    Some((known_rank, known)) => (&rank, ring.epoch) > (known_rank, known.epoch),
                    None => rank >= best_rank || best.snapshot.revision == 0,
                };
                if is_newer {
                    rings.insert(pool.clone(), (rank.clone(), ring.clone()));
                    is_whole = false;
                }
            }
        }
        match best.table {
            Some(table) if is_whole => Self::Whole(table),
            _ => Self::Pieces {
                snapshot: best.snapshot,
                rings: rings.into_iter().map(|(pool, (_, ring))| (pool, ring)).collect(),
            },
        }
    }

    /// The store that begins the line `term`. Its revisions exceed `first`, and all that any router has seen.
    ///
    /// Routers keep their records and get a full session, as after a restart of the coordinator, so that a change
    /// waits for those that are out of reach.
    pub fn begin_line(self, term: &Term, prefix: &str, first: Revision, now: Instant) -> Table {
        let mut table = match self {
            Self::Whole(table) => table,
            Self::Pieces { snapshot, rings } => {
                let mut table = Table::new(first.max(snapshot.revision));
                for record in snapshot.records {
                    let name = record.key.strip_prefix(prefix).unwrap_or_default();
                    let session = name
                        .strip_prefix("alive/")
                        .and_then(|id| id.parse().ok().map(SessionId));
                    session.inspect(|session| table.open_session(*session, SESSION_TTL, now));
                    // A reader belongs to a session that no record names. Its router registers again.
                    if !name.starts_with("reader/") {
                        put(&mut table, record.key, record.value, session);
                    }
                }
                // The former coordinator may have been one phase ahead, and have stored keys by it.
                for (pool, ring) in rings {
                    let ring = json(&ring.with(ring.distrusted()));
                    put(&mut table, format!("{prefix}ring/{pool}"), ring, None);
                }
                table
            }
        };
        put(&mut table, format!("{prefix}{LINE}"), json(term), None);
        table
    }
}

fn json(record: &impl Serialize) -> String {
    serde_json::to_string(record).expect("records have nothing that JSON has not")
}

fn put(table: &mut Table, key: String, value: String, session: Option<SessionId>) {
    let found = table
        .read(&key)
        .records
        .into_iter()
        .find(|record| record.key == key);
    let swap = Swap {
        key,
        expected: found.map_or(0, |record| record.revision),
        value: Some(value),
        session,
    };
    table.swap(swap).expect("its session is open");
}
