//! The answer of `forecast` for members and for replicas: one table with a row for each other layout.

use std::collections::BTreeSet;

use admin_api::forecast::{self as api, Change, Pool, Unknown};
use serde_json::json;
use service::number::{bytes, percent, percent_range, whole};
use service::text::table;

use super::change::Planned;
use super::evidence::Evidence;
use super::words::{self, NoForecast, for_each, paragraph, resized};
use crate::command::progress;
use crate::forecast::{Fleet, Member, Model};
use crate::report::change::Usual;
use crate::report::survival::time;

/// A store cannot be simulated with less memory.
const SERVER_BYTES_MIN: f64 = (1 << 20) as f64;
/// Until then, the sampled requests include a server's first fill.
const YOUNG_SECONDS: u64 = 600;

/// A row of the table. [`Change::Other`] is the memory that the user has asked for.
#[derive(Debug, Clone, Copy)]
struct Row {
    change: Change,
    hit_rate: f64,
    /// Only a running cluster gives a range.
    range: Option<[f64; 2]>,
    /// Why it has no forecast. The hit rate is then only the lower end of its range, and is not printed.
    unknown: Option<Unknown>,
    is_extrapolated: bool,
}

#[derive(Debug)]
pub(super) struct Layouts {
    usual: Usual,
    machines: usize,
    replicas: usize,
    memory_bytes: u64,
    rows: Vec<Row>,
    /// The change on the command line, and its multiple of the memory.
    asked: Option<(Change, f64)>,
    warnings: Vec<String>,
}

fn asked(planned: &Planned) -> (Change, f64) {
    match *planned {
        Planned::Remove(_) => (Change::MachineFewer, 1.0),
        Planned::Add(_) => (Change::MachineMore, 1.0),
        Planned::Restart(_) => (Change::MachineDown, 1.0),
        Planned::Memory(0.5) => (Change::HalfTheMemory, 0.5),
        Planned::Memory(1.0) => (Change::Now, 1.0),
        Planned::Memory(2.0) => (Change::TwiceTheMemory, 2.0),
        Planned::Memory(factor) => (Change::Other, factor),
    }
}

fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A cache that is still filling looks like one that needs no more memory.
fn unsettled(pool: &Pool) -> Option<String> {
    match pool.uptime_seconds.filter(|seconds| *seconds < YOUNG_SECONDS) {
        Some(seconds) => Some(format!(
            "A server has run for only {}, so the sample is short and may include the first fill. Ask again when the \
             hit rate is steady.",
            time(seconds as f64)
        )),
        None => (pool.evictions_per_second <= 0.0).then(|| {
            "No server evicts. If the cache is still filling, ask again when its memory has stopped growing.".to_owned()
        }),
    }
}

impl Layouts {
    /// Takes the rows that a running cluster has simulated, as for its dashboard.
    pub(super) fn of_cluster(pool: &Pool, planned: Option<&Planned>) -> Result<Self, String> {
        let row = |row: &api::Row| Row {
            change: row.change,
            hit_rate: row.hit_rate,
            range: row.range,
            unknown: row.unknown,
            is_extrapolated: false,
        };
        let known = pool.rows.iter().filter(|one| one.change != Change::Other);
        let mut rows = Vec::from_iter(known.map(row));
        let asked = planned.map(asked);
        if let Some((Change::Other, factor)) = asked {
            let reach = "the forecast reaches from an eighth of the memory to four times as much";
            rows.push(row(&pool.with_memory(factor).ok_or(reach)?));
        }
        let reasons = BTreeSet::from_iter(rows.iter().filter_map(|row| row.unknown));
        let warnings = reasons.into_iter().map(|why| why.explanation().to_owned());
        Ok(Self {
            usual: Usual {
                hit_rate: pool.hit_rate,
                reads: pool.reads_per_second,
            },
            machines: pool.servers.len(),
            replicas: pool.copies,
            memory_bytes: pool.memory_bytes,
            rows,
            asked,
            warnings: warnings.chain(unsettled(pool)).collect(),
        })
    }

    /// Simulates each layout with the recorded requests.
    pub(super) fn of_recording(
        evidence: &Evidence,
        fleet: &Fleet,
        planned: Option<&Planned>,
    ) -> Result<Self, NoForecast> {
        let machines = fleet.members.len();
        let replicas = fleet.traffic.replicas;
        let asked = planned.map(asked);
        let progress = progress("computing", 16);
        let reach = asked.map_or(2.0, |(_, factor)| factor.max(2.0));
        let model = Model::fit(fleet, reach, &mut || progress.inc(1))?;
        words::check_match(&evidence.about, fleet, &model).inspect_err(|_| progress.finish_and_clear())?;
        let layouts = Change::ALL.into_iter().filter_map(|change| {
            let layout = change.layout(machines, replicas)?;
            let mut members = resized(&fleet.members, layout.memory);
            if let (Some(Planned::Remove(number)), Change::MachineFewer) = (planned, change) {
                members.remove(*number);
            }
            let new = Member {
                name: "one more".to_owned(),
                capacity: members[0].capacity,
            };
            members.resize(layout.machines, new);
            Some((change, members, layout.replicas))
        });
        let own = asked.filter(|(change, _)| *change == Change::Other);
        let mut layouts = Vec::from_iter(
            layouts.chain(own.map(|(change, factor)| (change, resized(&fleet.members, factor), replicas))),
        );
        layouts.retain(|(_, members, _)| {
            members
                .iter()
                .all(|member| member.capacity.amount() >= SERVER_BYTES_MIN)
        });
        let rows = for_each(&layouts, |(change, members, replicas)| {
            progress.inc(1);
            let hit_rate = match change {
                Change::MachineDown => model.with_one_down(),
                _ => model.level_with(members, *replicas),
            };
            hit_rate.map(|hit_rate| Row {
                change: *change,
                range: None,
                unknown: None,
                hit_rate,
                is_extrapolated: model.guess(model.room(members, *replicas)).is_some(),
            })
        })?;
        progress.finish_and_clear();
        let rooms = layouts
            .iter()
            .map(|(_, members, replicas)| model.room(members, *replicas));
        let mut warnings = evidence.warnings.clone();
        warnings.extend(words::unexplained(&model));
        warnings.extend(words::guessed(fleet, &model, rooms.clone(), "Figures with ~ are"));
        warnings.extend(words::looped(&model, rooms));
        #[expect(clippy::cast_possible_truncation, reason = "saturating")]
        let memory_bytes = (evidence.about.sum(|server| server.memory) / machines as f64) as u64;
        Ok(Self {
            usual: words::usual(fleet),
            machines,
            replicas,
            memory_bytes,
            rows,
            asked,
            warnings,
        })
    }

    fn name(&self, change: Change) -> String {
        let layout = change.layout(self.machines, self.replicas);
        match (change, layout) {
            (Change::Now, _) => "now".to_owned(),
            (Change::MachineDown, _) => "one machine down".to_owned(),
            (Change::MachineFewer | Change::MachineMore, Some(layout)) => counted(layout.machines, "machine"),
            (Change::HalfTheMemory, _) => "half the memory".to_owned(),
            (Change::TwiceTheMemory, _) => "twice the memory".to_owned(),
            (Change::ReplicaFewer | Change::ReplicaMore, Some(layout)) => counted(layout.replicas, "replica"),
            _ => format!(
                "{} times the memory",
                self.asked.map_or(1.0, |(_, factor)| factor)
            ),
        }
    }

    /// The first sentence: on the change that the user has named, or else on twice the memory.
    fn headline(&self) -> String {
        let change = self.asked.map_or(Change::TwiceTheMemory, |(change, _)| change);
        let today = percent(Some(self.usual.hit_rate));
        let row = self
            .rows
            .iter()
            .find(|row| row.change == change && change != Change::Now);
        if let Some(why) = row.and_then(|row| row.unknown) {
            let name = self.name(change);
            return format!(
                "{today} of the reads hit. With {name}, there is no forecast: {}.",
                why.label()
            );
        }
        match row.map(|row| percent(Some(row.hit_rate))) {
            Some(then) if then != today => format!(
                "With {}, {then} of the reads hit instead of {today}.",
                self.name(change)
            ),
            Some(_) => format!(
                "With {}, {today} of the reads hit, as they do now.",
                self.name(change)
            ),
            None => format!("{today} of the reads hit."),
        }
    }

    /// `database` is the reads that it can take in a second.
    pub(super) fn text(&self, database: Option<f64>) -> String {
        let mut rows = vec![
            ["", "hit rate", "range", "database reads a second"]
                .map(str::to_owned)
                .to_vec(),
        ];
        let reads = |row: &Row| self.usual.misses(row.hit_rate);
        let width = self
            .rows
            .iter()
            .filter(|row| row.unknown.is_none())
            .map(|row| whole(reads(row)).len())
            .max()
            .unwrap_or(0);
        rows.extend(self.rows.iter().map(|row| {
            if let Some(why) = row.unknown {
                return vec![
                    self.name(row.change),
                    format!("{:>8}", "unknown"),
                    String::new(),
                    why.label().to_owned(),
                ];
            }
            let times = Some(self.usual.cell(row.hit_rate))
                .filter(|cell| row.change != Change::Now && cell.ends_with('×'));
            let is_too_much = database.is_some_and(|capacity| reads(row) > capacity);
            vec![
                self.name(row.change),
                format!(
                    "{:>8}",
                    format!(
                        "{}{}",
                        if row.is_extrapolated { "~" } else { "" },
                        percent(Some(row.hit_rate))
                    )
                ),
                match row.range {
                    Some(range) if row.change != Change::Now => percent_range(range),
                    _ => String::new(),
                },
                format!(
                    "{:>width$}  {:6}{}",
                    whole(reads(row)),
                    times.unwrap_or_default(),
                    if is_too_much { "  too many" } else { "" }
                ),
            ]
        }));
        if self.rows.iter().all(|row| row.range.is_none()) {
            rows.iter_mut().for_each(|cells| drop(cells.remove(2)));
        }
        let cluster = format!(
            "The cluster has {} of {} and {}. Its clients read {} keys a second.",
            counted(self.machines, "machine"),
            bytes(self.memory_bytes),
            counted(self.replicas, "replica"),
            whole(self.usual.reads)
        );
        format!(
            "{}\n{}\n{}{}",
            paragraph(&self.headline(), ""),
            table(&[], &rows),
            paragraph(&cluster, ""),
            words::warnings(self.warnings.clone())
        )
    }

    pub(super) fn json(&self) -> String {
        let row = |row: &Row| json!({"change": row.change, "hit_rate": row.hit_rate, "range": row.range, "unknown": row.unknown, "database_reads": self.usual.misses(row.hit_rate)});
        let document = json!({
            "machines": self.machines,
            "copies": self.replicas,
            "memory_bytes": self.memory_bytes,
            "reads_per_second": self.usual.reads,
            "rows": Vec::from_iter(self.rows.iter().map(row)),
            "warnings": self.warnings,
        });
        format!("{document:#}\n")
    }
}
