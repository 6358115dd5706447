//! The charts of a whole cluster, as one of its machines records them.
//!
//! Each step is added up once, when it has ended. The past thus stays as it is when a machine crashes or leaves.
//!
//! ```text
//! "hearth cluster history\n"   u32 format   u64 newest step, 984 steps × 8 × u16 of the machines
//! the sums, in the format of a history
//! u32 CRC-32 of everything before
//! ```

use miss_reason::ByReason;
use serde::{Deserialize, Serialize};

use crate::image::{Damaged, Fields, checked, put_steps};
use crate::machines::Machines;
use crate::point::{MEASURES, Measure, Point};
use crate::series::{Kind, LEVELS, Series, Step, Subject};
use crate::{History, Range, View};

const MAGIC: &[u8] = b"hearth cluster history\n";
const FORMAT: u32 = 1;

type Combine = fn(f64, f64) -> f64;

/// The figures that a machine counts for its own clients. The others are those of the servers, which all machines see.
const OF_CLIENTS: [(Measure, Combine); 6] = [
    (Measure::Requests, |one, other| one + other),
    (Measure::Hits, |one, other| one + other),
    (Measure::Misses, |one, other| one + other),
    (Measure::Errors, |one, other| one + other),
    (Measure::Median, f64::max),
    (Measure::Slow, f64::max),
];

/// The last step of one machine's history, as it travels to the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LastStep {
    /// Each subject's kind and name with its figures, as they are stored.
    series: Vec<(usize, String, [u16; MEASURES])>,
    reasons: Option<[u16; MEASURES]>,
}

impl LastStep {
    /// `None` until a step has ended since the machine's start.
    #[must_use]
    pub fn of(history: &History) -> Option<Self> {
        let step = history.last[0];
        let series = history.series.iter().filter(|series| series.newest == step);
        let series = series.map(|series| {
            let Subject { kind, name } = &series.subject;
            let point = series.get(0, step);
            (*kind as usize, name.clone(), point.pack())
        });
        let last = Self {
            series: series.collect(),
            reasons: history
                .reasons
                .as_ref()
                .map(|reasons| reasons.get(0, step).pack()),
        };
        let all = last.point(&Subject::new(Kind::All, ""))?;
        all.get(Measure::Requests).map(|_| last)
    }

    fn points(&self) -> impl Iterator<Item = (Subject, Point)> {
        self.series.iter().filter_map(|(kind, name, packed)| {
            Some((Subject::new(*Kind::ALL.get(*kind)?, name), Point::unpack(packed)))
        })
    }

    fn point(&self, subject: &Subject) -> Option<Point> {
        let mut series = self.series.iter();
        let found = series.find(|(kind, name, _)| *kind == subject.kind as usize && *name == subject.name);
        found.map(|(.., packed)| Point::unpack(packed))
    }
}

fn add_clients(sum: Point, other: Point) -> Point {
    OF_CLIENTS.into_iter().fold(sum, |sum, (measure, combine)| {
        let known = [sum, other].into_iter().filter_map(|point| point.get(measure));
        sum.with(measure, known.reduce(combine).unwrap_or(f64::NAN))
    })
}

fn without_clients(point: Point) -> Point {
    (OF_CLIENTS.into_iter()).fold(point, |point, (measure, _)| point.with(measure, f64::NAN))
}

/// The sums of all machines' figures, and how many machines each step lacks.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterHistory {
    sums: History,
    machines: Series<Option<Machines>>,
}

impl Default for ClusterHistory {
    fn default() -> Self {
        Self {
            sums: History::default(),
            machines: Series::new(Subject::new(Kind::All, "")),
        }
    }
}

impl ClusterHistory {
    /// Moves on to the step that contains `now`. The steps in between stay unrecorded.
    pub fn advance(&mut self, now: u64) {
        let target = LEVELS.map(|level| now / level.seconds);
        self.machines.advance(&self.sums.last, &target);
        self.sums.advance(now);
    }

    /// Records the sum of this machine's step and those of the `others`.
    ///
    /// A step that lacks machines has the figures of the remaining ones. Unless these are the majority, the first such
    /// step has no figures of clients, because the others have served an unknown part of them.
    pub fn record(&mut self, now: u64, own: &LastStep, others: &[LastStep], machines: Machines) {
        self.advance(now);
        let step = self.sums.last[0];
        let before = self.machines.get(0, step.saturating_sub(1));
        let is_blank = machines.counted <= machines.missing
            && before.is_some_and(|before| machines.missing > before.missing);
        let sums = own.points().map(|(subject, point)| {
            let theirs = others.iter().filter_map(|other| other.point(&subject));
            let sum = match is_blank {
                true => without_clients(point),
                false => theirs.fold(point, add_clients),
            };
            (subject, sum)
        });
        self.sums.put(now, sums);
        if !is_blank {
            let mut sum = ByReason::default();
            let packed = others
                .iter()
                .chain([own])
                .filter_map(|history| history.reasons.as_ref());
            (packed.filter_map(<Option<ByReason>>::unpack)).for_each(|reasons| sum += reasons);
            self.sums.record_reasons(sum);
        }
        self.machines.put(0, step, &Some(machines));
    }

    /// Takes the steps that another machine has recorded, if they include more machines than the own ones.
    pub fn fill_from(&mut self, mut other: Self) {
        other.advance(self.sums.last[0] * LEVELS[0].seconds);
        let counted = |cell| <Option<Machines>>::unpack(cell).map_or(0.0, |machines| machines.counted);
        let cells = self.machines.cells.iter().zip(&other.machines.cells).enumerate();
        let better = cells.filter(|(_, (own, theirs))| counted(theirs) > counted(own));
        let better = Vec::from_iter(better.map(|(cell, _)| cell));
        self.machines.copy_cells(&other.machines, &better);
        for theirs in &other.sums.series {
            let known = self
                .sums
                .series
                .iter()
                .position(|series| series.subject == theirs.subject);
            if let Some(place) = known.or_else(|| self.sums.place(&theirs.subject, &[])) {
                self.sums.series[place].copy_cells(theirs, &better);
            }
        }
        if let Some(theirs) = &other.sums.reasons {
            let own = self
                .sums
                .reasons
                .get_or_insert_with(|| Series::new(theirs.subject.clone()));
            own.copy_cells(theirs, &better);
        }
    }

    /// The sums of one time range, and the machines of each of its steps.
    #[must_use]
    pub fn view(&self, range: Range) -> (View, Vec<Option<Machines>>) {
        let level = range as usize;
        let last = &self.sums.last;
        let first = (last[level] + 1).saturating_sub(LEVELS[level].steps as u64);
        (self.sums.view(range), self.machines.steps(level, first, last))
    }

    /// Serializes the history for a file, or for another machine.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = [MAGIC, &FORMAT.to_le_bytes()].concat();
        put_steps(&mut out, &self.machines);
        out.extend(self.sums.to_bytes());
        let checksum = crc32fast::hash(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Parses the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// Fails if the bytes have another format, or are truncated or corrupt.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Damaged> {
        let mut fields = Fields(checked(bytes)?.strip_prefix(MAGIC).ok_or(Damaged)?);
        if fields.u32()? != FORMAT {
            return Err(Damaged);
        }
        let machines = fields.steps(Subject::new(Kind::All, ""))?;
        let sums = History::from_bytes(fields.0)?;
        Ok(Self { sums, machines })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{ClusterHistory, History, Kind, LastStep, Machines, Measure, Point, Range, Subject};

    const START: u64 = 1_800_000_000;

    fn step(hits: f64, misses: f64) -> LastStep {
        let point = Point::default().with(Measure::Requests, hits + misses);
        let point = point.with(Measure::Hits, hits).with(Measure::Misses, misses);
        let mut history = History::default();
        let all = (Subject::new(Kind::All, ""), point.with(Measure::Memory, 4096.0));
        history.record(START, [all]);
        LastStep::of(&history).unwrap()
    }

    /// Two machines, of which only the first has hits. The second answers where `answers` has an `x`, and the first
    /// records nothing where it has a blank.
    fn recorded(answers: &str) -> ClusterHistory {
        let mut cluster = ClusterHistory::default();
        for (at, answer) in (START..).step_by(10).zip(answers.chars()) {
            let others = Vec::from_iter((answer == 'x').then(|| step(0.0, 40.0)));
            let missing = f64::from(u8::from(others.is_empty()));
            let machines = Machines {
                counted: 2.0 - missing,
                missing,
                ..Machines::default()
            };
            match answer {
                ' ' => cluster.advance(at),
                _ => cluster.record(at, &step(40.0, 0.0), &others, machines),
            }
        }
        cluster
    }

    fn last(cluster: &ClusterHistory, range: Range, field: &str, steps: usize) -> Value {
        let all = json!(cluster.view(range).0)["series"][0][field].take();
        let all = all.as_array().unwrap();
        json!(all[all.len() - steps..])
    }

    #[test]
    fn a_crash_leaves_the_past_as_it_was_and_costs_one_step() {
        let cluster = recorded("xx---x");
        assert_eq!(
            last(&cluster, Range::Hour, "hit_rate", 6),
            json!([0.5, 0.5, null, 1.0, 1.0, 0.5])
        );
        assert_eq!(
            last(&cluster, Range::Hour, "memory_bytes", 6),
            json!(vec![4096.0; 6])
        );
        let missing =
            |range| Vec::from_iter(cluster.view(range).1.iter().flatten().map(|point| point.missing));
        assert_eq!(missing(Range::Hour), [0.0, 0.0, 1.0, 1.0, 1.0, 0.0]);
        assert_eq!(missing(Range::Week), [0.5]);
    }

    #[test]
    fn the_chart_goes_on_while_most_machines_serve() {
        let mut cluster = ClusterHistory::default();
        for (at, missing) in (START..).step_by(10).zip([0_u8, 1, 0, 1, 2]) {
            let others = vec![step(0.0, 40.0); usize::from(2 - missing)];
            let machines = Machines {
                counted: f64::from(3 - missing),
                missing: missing.into(),
                ..Machines::default()
            };
            cluster.record(at, &step(40.0, 0.0), &others, machines);
        }
        assert_eq!(
            last(&cluster, Range::Hour, "requests_per_second", 5),
            json!([120.0, 80.0, 120.0, 80.0, null])
        );
    }

    #[test]
    fn a_machine_takes_only_better_steps_from_another() {
        let mut own = recorded("x  --xx");
        own.fill_from(recorded("xxxxx--"));
        assert_eq!(last(&own, Range::Hour, "hit_rate", 7), json!(vec![0.5; 7]));
        let mut new = recorded("      x");
        new.fill_from(recorded("xxxxx"));
        assert_eq!(
            last(&new, Range::Hour, "hit_rate", 4),
            json!([0.5, 0.5, null, 0.5])
        );
    }

    #[test]
    fn a_machine_has_no_step_right_after_its_start() {
        let mut history = History::default();
        assert_eq!(LastStep::of(&history), None);
        history.record(START, [(Subject::new(Kind::All, ""), Point::default())]);
        assert_eq!(LastStep::of(&history), None);
    }

    #[test]
    fn a_file_of_format_1_opens_whole() {
        let bytes = include_bytes!("../../../tests/stored/cluster-history-1/cluster-history");
        let cluster = ClusterHistory::from_bytes(bytes).unwrap();
        assert_eq!(cluster.to_bytes(), bytes);
        let steps = cluster.view(Range::Hour).1;
        for (counted, missing) in [(3.0, 0.0), (2.0, 1.0)] {
            let mut recorded = steps.iter().flatten();
            assert!(recorded.any(|point| (point.counted, point.missing) == (counted, missing)));
        }
    }

    #[test]
    fn the_bytes_give_the_same_history_or_an_error() {
        let cluster = recorded("xx--x");
        let mut bytes = cluster.to_bytes();
        assert_eq!(ClusterHistory::from_bytes(&bytes).as_ref(), Ok(&cluster));
        assert!(ClusterHistory::from_bytes(&bytes[..bytes.len() / 2]).is_err());
        assert!(ClusterHistory::from_bytes(&History::default().to_bytes()).is_err());
        bytes[100] ^= 1;
        assert!(ClusterHistory::from_bytes(&bytes).is_err());
    }
}
