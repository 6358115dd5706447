//! Makes the replay of a recording start as warm as the recorded servers were.
//!
//! A key whose first request found it was on a server before the recording began, so the replay stores it first.
//! Full servers also had items that nobody asked for during the recording. Made-up items take their room.

use std::sync::Arc;

use service::number::percent;

use crate::drive::lookaside::{Fate, Held, Script};
use crate::forecast::{Key, habits};
use crate::measure::caveat::{Caveat, Remark};
use crate::measure::outcome::Figures;
use crate::model::item::NODE_OVERHEAD_BYTES;
use crate::record::Found;
use crate::record::about::{About, Server};
use crate::record::file::Recorded;
use crate::scenario::{ClusterSpec, Nodes};
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::mix;
use crate::workload::trace::Op;

/// Made-up items matter only if the recorded items take at least this share of the servers' memory.
const FILLED_MIN: f64 = 0.3;
/// The limits of the made-up items: their number, their bytes, and their number for each request. A recording that
/// is short beside more items does not fill even the servers' queue for new items, so it loses nothing to evictions.
const UNREAD_MAX: (f64, f64, f64) = (2e6, (1 << 30) as f64, 20.0);
/// Items that must stay are read again whenever the servers have evicted this share of their items.
const KEEP_EVERY: f64 = 0.5;
/// A replay differs from its recording if the hit rates differ by half of the misses, within these bounds, and by
/// this many gets.
const DIFFERENCE: (f64, f64) = (0.005, 0.025);
const DIFFERENT_GETS_MIN: f64 = 10.0;

/// What a replay takes from its recording.
#[derive(Debug)]
pub(super) struct Recording {
    pub(super) script: Arc<Script>,
    /// Whether each get was a hit. The list repeats with the trace.
    hits: Vec<bool>,
    /// Whether the recorded servers were stock memcached, which has no jitter.
    pub(super) is_memcached: bool,
}

/// A recording's own part of the start of a replay, before the trace is amplified or repeated.
#[derive(Debug)]
pub(super) struct Start {
    held: Vec<Held>,
    /// The keys that were new in the recording. Each further round has others.
    new: Vec<u32>,
    fates: Vec<Fate>,
    hits: Vec<bool>,
    /// The number of items that no request names.
    unread: f64,
    /// The requests in which the servers evicted as many items as they held. Infinite if they evicted none.
    turnover: f64,
    item_bytes: f64,
    is_memcached: bool,
}

/// The mean size of a trace's items, with their keys.
fn item_bytes(keys: &KeySpace) -> f64 {
    keys.footprint_bytes() as f64 / f64::from(keys.len().max(1))
}

/// The memory with which a server of the replay holds as many of the recorded keys as a recorded server did.
/// `is_cache_node` describes the servers of the replay.
pub(crate) fn memory_bytes(recorded: &Recorded, is_cache_node: bool) -> Option<f64> {
    let about = recorded.about.as_ref()?;
    // A memcached that evicts can use only the pages that it has given to the sizes in use.
    let usable = |server: &Server| match !server.is_cache_node && server.evictions > 0.0 && server.used > 0.0
    {
        true => server.used,
        false => server.memory + server.flash,
    };
    let memory = about.sum(usable) / about.servers.len() as f64;
    let used = about.sum(|server| server.used);
    let items = about.sum(|server| server.items);
    // memcached needs more memory for the same items.
    let factor = match is_cache_node && about.is_memcached() && used > 0.0 {
        true => ((item_bytes(&recorded.trace.keys) + NODE_OVERHEAD_BYTES) * items / used).clamp(0.3, 1.0),
        false => 1.0,
    };
    Some(memory * factor * about.share_of_keys())
}

impl Start {
    /// Returns `None` for a trace that does not say which requests found their key. Gives the rows the times to
    /// live that the recording suggests. Items of more than `value_len_max` bytes are not stored.
    pub(super) fn of(recorded: &mut Recorded, value_len_max: u32) -> Option<Self> {
        let Recorded {
            trace,
            about,
            replicas,
            seen,
            keeps_misses,
            ..
        } = recorded;
        seen.first()?;
        let (keys, _) = habits(trace, seen);
        for row in trace.rows.iter_mut().filter(|row| row.op == Op::Get) {
            row.ttl_seconds = row.ttl_seconds.or(keys[row.key as usize].ttl);
        }
        let evicts = about
            .as_ref()
            .is_some_and(|about| about.sum(|server| server.evictions) > 0.0);
        // For each key: the last second in which its first item was found, and the second in which it was missed.
        let mut lives: Vec<(u32, Option<u32>, bool)> = vec![(0, None, true); keys.len()];
        for (row, seen) in trace.rows.iter().zip(&*seen) {
            let (found, missed, is_first) = &mut lives[row.key as usize];
            match seen.found {
                _ if !*is_first => {}
                Found::Hit => *found = row.at_ms / 1000,
                Found::Filled | Found::Miss => *missed = Some(row.at_ms / 1000),
            }
            *is_first &= seen.found == Found::Hit && row.op == Op::Get;
        }
        // Keys are numbered by their first request. The key that is needed last is stored first, as the oldest item.
        let numbers = (0..trace.keys.len()).rev();
        let was_there = |key: &u32| keys[*key as usize].was_there == Some(true);
        let held = numbers
            .clone()
            .filter(was_there)
            .filter(|key| trace.keys.value_len(*key) <= value_len_max);
        let held = held.map(|key| {
            let (found, missed, _) = lives[key as usize];
            let missed = if !evicts && !*keeps_misses { missed } else { None };
            let ttl = time_left(&keys[key as usize], found, missed, mix(key.into()));
            Held {
                key,
                ttl,
                is_read: true,
                kept_until: keys[key as usize].first.into(),
            }
        });
        let held: Vec<Held> = held.collect();
        let seconds = trace.rows.last()?.at_ms / 1000;
        let is_new = |key: &u32| !was_there(key) && keys[*key as usize].ttl.is_none_or(|ttl| ttl > seconds);
        let new: Vec<u32> = numbers.filter(is_new).collect();
        // The servers counted their items at the end of the recording.
        let named = held.len() + if evicts { 0 } else { new.len() };
        let items = about.as_ref().map_or(0.0, |about| {
            about.sum(|server| server.items) * about.share_of_keys() / f64::from(replicas.least())
        });
        let rows = trace.rows.iter().zip(&*seen);
        let fates = rows.clone().map(|(row, seen)| match (seen.found, *keeps_misses) {
            (Found::Hit, _) if keys[row.key as usize].is_filled => Fate::Open,
            (Found::Filled, false) => Fate::Open,
            (Found::Hit, _) | (Found::Miss, false) => Fate::Unfilled,
            (Found::Filled, true) => Fate::MissedAndFilled,
            (Found::Miss, true) => Fate::Missed,
        });
        let gets = rows.filter(|(row, _)| row.op == Op::Get);
        Some(Self {
            held,
            new,
            fates: fates.collect(),
            hits: gets.map(|(_, seen)| seen.found == Found::Hit).collect(),
            unread: (items - named as f64).max(0.0),
            turnover: about.as_ref().map_or(f64::INFINITY, |about| {
                trace.rows.len() as f64 * about.sum(|server| server.items).max(1.0)
                    / about.sum(|server| server.evictions)
            }),
            item_bytes: item_bytes(&trace.keys),
            is_memcached: about.as_ref().is_some_and(About::is_memcached),
        })
    }

    /// The start of the trace that [`Trace::amplified`](crate::workload::trace::Trace::amplified) returns.
    pub(super) fn amplified(self, times: u32) -> Self {
        let replicas = |key: u32| key * times..(key + 1) * times;
        let held = self.held.iter().flat_map(|held| {
            replicas(held.key).map(|key| Held {
                key,
                kept_until: held.kept_until * u64::from(times),
                ..*held
            })
        });
        Self {
            held: held.collect(),
            new: self.new.iter().copied().flat_map(replicas).collect(),
            fates: repeated(&self.fates, times),
            hits: repeated(&self.hits, times),
            unread: self.unread * f64::from(times),
            turnover: self.turnover * f64::from(times),
            ..self
        }
    }

    pub(super) fn new_keys(&self) -> &[u32] {
        &self.new
    }

    /// Adds the made-up items to `keys`.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "limited")]
    pub(super) fn on(self, cluster: &ClusterSpec, keys: &mut KeySpace) -> Recording {
        let servers = match cluster.nodes {
            Nodes::Started(_) if cluster.replicated => 1.0,
            Nodes::Started(count) => count as f64 / cluster.copies as f64,
            // Made-up items would evict the items of others.
            Nodes::Running(_) => 0.0,
        };
        let room = servers * cluster.node.memory.0 as f64 / (self.item_bytes + NODE_OVERHEAD_BYTES);
        let named = self.held.len() as f64;
        let unread = self.unread.min(room - named);
        let most = UNREAD_MAX
            .0
            .min(UNREAD_MAX.1 / self.item_bytes)
            .min(UNREAD_MAX.2 * self.fates.len() as f64);
        let first = keys.len();
        if unread + named >= FILLED_MIN * room && unread <= most {
            keys.add_unread(unread as u32, (self.item_bytes - 16.0) as u32);
        }
        let unread = (first..keys.len()).map(|key| Held {
            key,
            ttl: 0,
            is_read: false,
            kept_until: 0,
        });
        Recording {
            script: Arc::new(Script {
                held: unread.chain(self.held).collect(),
                fates: self.fates,
                keep_every: match self.turnover.is_finite() {
                    true => (KEEP_EVERY * self.turnover) as u64,
                    false => 0,
                },
            }),
            hits: self.hits,
            is_memcached: self.is_memcached,
        }
    }
}

fn repeated<T: Copy>(all: &[T], times: u32) -> Vec<T> {
    all.iter().flat_map(|one| (0..times).map(|_| *one)).collect()
}

/// Draws the seconds that an item had left when the recording began. 0 means that it does not expire. The item was
/// still there in the second `found`, and gone in the second `missed`.
fn time_left(key: &Key, found: u32, missed: Option<u32>, draw: u64) -> u32 {
    let Some(latest) = key.ttl.into_iter().chain(missed).min() else {
        return 0;
    };
    let choices = u64::from(latest.saturating_sub(found)).max(1);
    found + 1 + u32::try_from(draw % choices).unwrap_or(0)
}

impl Recording {
    /// Says so if the last phase before the first change has another hit rate than the same gets of the recording.
    pub(super) fn difference(&self, run: &Figures) -> Option<Remark> {
        let change = run.events.iter().find(|event| event.is_change());
        let phases = run.phases.iter().scan(0, |first, phase| {
            let gets = *first..*first + phase.totals.gets;
            *first = gets.end;
            Some((gets, phase.totals))
        });
        let before = phases
            .filter(|(gets, _)| !gets.is_empty() && change.is_none_or(|event| gets.end <= event.at_get));
        let (gets, totals) = before.last()?;
        let hits = self.hits.iter().cycle().skip(usize::try_from(gets.start).ok()?);
        let hits = hits
            .take(usize::try_from(totals.gets).ok()?)
            .filter(|hit| **hit)
            .count();
        let replayed = totals.hit_rate()?;
        let recorded = hits as f64 / totals.gets as f64;
        let allowed = ((1.0 - recorded) / 2.0).clamp(DIFFERENCE.0, DIFFERENCE.1);
        let difference = (replayed - recorded).abs();
        (difference > allowed && difference * totals.gets as f64 >= DIFFERENT_GETS_MIN).then(|| {
            Caveat::UnlikeRecording.with(&format!(
                ": it hits {} of the reads{}, and your servers hit {} of the same reads.",
                percent(Some(replayed)),
                if change.is_some() {
                    " before the change"
                } else {
                    ""
                },
                percent(Some(recorded))
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::forecast::{Cache, Capacity};
    use crate::record::HEADER;
    use crate::runner::{prepare, simulated};
    use crate::scenario::{Overrides, from_text};
    use crate::workload::popularity::Popularity;
    use crate::workload::seed::stream;

    /// The replay has replaced all items once by the middle of the recording, but the server had kept popular ones.
    #[test]
    fn the_replay_of_a_full_server_with_a_long_tail_hits_as_often_as_its_recording() {
        let mut server = Cache::empty(Capacity::Bytes(f64::from(16 << 20)));
        let popularity = Popularity::zipf(20_000, 0.8, 1).unwrap();
        let mut random = stream(1, "test", 0);
        let name = |key: u64| format!("{key:016x}");
        let read = |_| {
            let key = name(popularity.draw(&mut random));
            let is_hit = server.get(key.as_bytes(), 0.0);
            if !is_hit {
                server.set(key.as_bytes(), 6_000, None, 0.0);
            }
            (key, is_hit)
        };
        let gets = Vec::from_iter((0..26_000).map(read)).split_off(12_000);
        let hits = |gets: &[(String, bool)]| gets.iter().filter(|(_, is_hit)| *is_hit).count();
        let items = (0..20_000)
            .filter(|key| server.get(name(*key).as_bytes(), 0.0))
            .count();
        let mut recording = format!(
            "{HEADER}# recording keep=1 hash=rendezvous\n# server name=a program=cache-node recorded=true memory=16777216 \
             used={} flash=0 items={items} gets=14000 hits={} evictions={} hidden_deletes=0 lost=0\n",
            items * 6_024,
            hits(&gets),
            gets.len() - hits(&gets)
        );
        for (key, is_hit) in &gets {
            recording += &format!(
                "0.000,{key},6000,get,{},1\n",
                if *is_hit { ",hit" } else { "0,filled" }
            );
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, recording).unwrap();
        let text = format!(
            r#"name = "full"
            cluster = {{ nodes = 1, node = {{ memory = "16MiB" }} }}
            workload.popularity = {{ dist = "trace", file = {:?} }}
            load = {{ mode = "closed" }}
            phase = [
                {{ name = "first", kind = "warmup", requests = 5000 }},
                {{ name = "middle", kind = "measure", requests = 5000 }},
            ]"#,
            file.path()
        );
        let scenario = from_text("full.toml", &text, &Overrides::default()).unwrap();
        let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
        let replayed = outcome.measured.phases[1].totals.hits;
        let recorded = hits(&gets[5_000..10_000]);
        assert!(
            replayed.abs_diff(recorded as u64) <= 75,
            "{replayed} hits, recorded {recorded}"
        );
    }

    #[test]
    fn gets_of_size_0_stay_misses_and_all_other_gets_hit() {
        let formats = [
            ("", "TIME,KEY,6,SIZE,1,OP,0"),
            ("key,op,size,op_count,key_size\n", "KEY,OP,SIZE,1,6"),
            (
                "op_time,key,key_size,op,op_count,size,ttl\n",
                "TIME,KEY,6,OP,1,SIZE,0",
            ),
        ];
        // Keys that never exist, that were there before, that a client fills, and that vanish without a reason.
        let story = [
            ("never", "get", 0),
            ("old", "get", 200),
            ("new", "get", 0),
            ("new", "get", 0),
            ("new", "set", 200),
            ("new", "get", 200),
            ("lost", "get", 200),
            ("lost", "get", 0),
            ("lost", "get", 200),
        ];
        for (heading, form) in formats {
            let mut text = heading.to_owned();
            for (round, (key, op, size)) in (0..300).flat_map(|round| story.map(|row| (round, row))) {
                let row = form.replace("TIME", &(round / 10).to_string());
                let row = row
                    .replace("KEY", &format!("{key}{}", round % 40))
                    .replace("OP", op);
                text += &(row.replace("SIZE", &size.to_string()) + "\n");
            }
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            for load in [r#"mode = "closed""#, "rate = 20"] {
                let text = format!(
                    r#"name = "misses"
                    workload.popularity = {{ dist = "trace", file = {:?} }}
                    load = {{ {load} }}
                    phase = [{{ name = "all", kind = "measure", until = "trace_end" }}]"#,
                    file.path()
                );
                let scenario = from_text("misses.toml", &text, &Overrides::default()).unwrap();
                let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
                let totals = outcome.measured.run.totals;
                assert_eq!((totals.hits, totals.misses), (1_200, 1_200), "{form}, {load}");
                assert_eq!(totals.misses_by_reason.evicted, 0, "{form}, {load}");
            }
        }
    }
}
