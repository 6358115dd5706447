//! The time series of one subject, at three resolutions.

use std::marker::PhantomData;

use serde::Serialize;

use crate::point::{MEASURES, Point, UNKNOWN};

/// One resolution of a time series: the length of a step and the number of steps kept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Level {
    pub(crate) seconds: u64,
    pub(crate) steps: usize,
}

/// The resolutions for the last hour, day and week. A time step of each is a whole number of steps of the one
/// before.
pub(crate) const LEVELS: [Level; 3] = [
    Level {
        seconds: 10,
        steps: 360,
    },
    Level {
        seconds: 300,
        steps: 288,
    },
    Level {
        seconds: 1800,
        steps: 336,
    },
];

/// The total number of time steps that a series stores, over all resolutions.
pub(crate) const STEPS: usize = LEVELS[0].steps + LEVELS[1].steps + LEVELS[2].steps;

/// The maximum length of a subject's name, in bytes.
pub(crate) const NAME_LEN_MAX: usize = 255;

/// The type of subject that a time series describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The total over everything that the program serves.
    All,
    /// The time series describes one pool.
    Pool,
    /// The time series describes one server.
    Server,
}

impl Kind {
    pub(crate) const ALL: [Self; 3] = [Self::All, Self::Pool, Self::Server];
}

/// The pool, server or total that a time series describes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
pub struct Subject {
    /// Whether the time series describes a pool, a server or the total.
    pub kind: Kind,
    /// The name of the pool or server in the configuration.
    pub name: String,
}

impl Subject {
    /// Creates the description of a pool, server or total that has a time series. Names beyond 255 bytes are
    /// cut.
    #[must_use]
    pub fn new(kind: Kind, name: &str) -> Self {
        let name = &name[..name.floor_char_boundary(NAME_LEN_MAX)];
        Self {
            kind,
            name: name.to_owned(),
        }
    }
}

/// The figures of one time step.
pub(crate) trait Step: Sized {
    fn pack(&self) -> [u16; MEASURES];
    fn unpack(packed: &[u16; MEASURES]) -> Self;
    /// Averages several time steps into one.
    fn mean(steps: &[Self]) -> Self;
}

impl Step for Point {
    fn pack(&self) -> [u16; MEASURES] {
        self.pack()
    }

    fn unpack(packed: &[u16; MEASURES]) -> Self {
        Self::unpack(packed)
    }

    fn mean(steps: &[Self]) -> Self {
        Self::mean(steps)
    }
}

/// The time series of one subject. Each resolution is a ring buffer, indexed by step number modulo its
/// length.
#[derive(Debug, Clone)]
pub(crate) struct Series<S = Point> {
    pub(crate) subject: Subject,
    /// The newest step with data, at the finest resolution.
    pub(crate) newest: u64,
    pub(crate) cells: Box<[[u16; MEASURES]]>,
    step: PhantomData<S>,
}

impl<S> PartialEq for Series<S> {
    fn eq(&self, other: &Self) -> bool {
        (&self.subject, self.newest, &self.cells) == (&other.subject, other.newest, &other.cells)
    }
}

impl<S: Step> Series<S> {
    pub(crate) fn new(subject: Subject) -> Self {
        Self {
            subject,
            newest: 0,
            cells: vec![[UNKNOWN; MEASURES]; STEPS].into(),
            step: PhantomData,
        }
    }

    fn cell(level: usize, step: u64) -> usize {
        let before: usize = LEVELS[..level].iter().map(|level| level.steps).sum();
        let steps = LEVELS[level].steps as u64;
        before + usize::try_from(step % steps).unwrap_or_default()
    }

    pub(crate) fn put(&mut self, level: usize, step: u64, point: &S) {
        if level == 0 {
            self.newest = step;
        }
        self.cells[Self::cell(level, step)] = point.pack();
    }

    pub(crate) fn get(&self, level: usize, step: u64) -> S {
        S::unpack(&self.cells[Self::cell(level, step)])
    }

    /// Takes these cells from a series whose newest steps are the same.
    pub(crate) fn copy_cells(&mut self, other: &Self, cells: &[usize]) {
        cells
            .iter()
            .for_each(|cell| self.cells[*cell] = other.cells[*cell]);
        self.newest = self.newest.max(other.newest);
    }

    fn clear(&mut self, level: usize, steps: impl Iterator<Item = u64>) {
        for step in steps {
            self.cells[Self::cell(level, step)] = [UNKNOWN; MEASURES];
        }
    }

    /// Whether the series has had no data for more than two steps.
    pub(crate) fn is_idle(&self, last: u64) -> bool {
        self.newest + 2 < last
    }

    /// Computes one step of `level` by averaging the finer level's steps that are still stored. `last` is the
    /// finer level's newest step.
    fn merged(&self, level: usize, step: u64, last: u64) -> S {
        let parts = LEVELS[level].seconds / LEVELS[level - 1].seconds;
        let finer = step * parts..(step + 1) * parts;
        let kept = |part: &u64| *part <= last && *part + LEVELS[level - 1].steps as u64 > last;
        let points: Vec<S> = finer.filter(kept).map(|part| self.get(level - 1, part)).collect();
        S::mean(&points)
    }

    /// Computes the current, incomplete step of a level from the finer steps recorded so far.
    fn partial(&self, level: usize, last: &[u64; LEVELS.len()]) -> S {
        let parts = LEVELS[level].seconds / LEVELS[level - 1].seconds;
        let first = last[level] * parts;
        let points = (first..=last[level - 1]).map(|part| match level > 1 && part == last[level - 1] {
            true => self.partial(level - 1, last),
            false => self.get(level - 1, part),
        });
        S::mean(&points.collect::<Vec<_>>())
    }

    /// The steps `first` to `last[level]` of a level.
    pub(crate) fn steps(&self, level: usize, first: u64, last: &[u64; LEVELS.len()]) -> Vec<S> {
        let step = |step| match level > 0 && step == last[level] {
            // The newest time step is still incomplete, so compute it from the finer steps recorded so far.
            true => self.partial(level, last),
            false => self.get(level, step),
        };
        (first..=last[level]).map(step).collect()
    }

    /// Moves from the steps `last` to the steps `target`. Completed steps of each level are averaged into the next
    /// coarser level.
    pub(crate) fn advance(&mut self, last: &[u64; LEVELS.len()], target: &[u64; LEVELS.len()]) {
        if target[0] < last[0] {
            // The clock was set back, so clear the steps that are now in the future.
            for (index, level) in LEVELS.iter().enumerate() {
                self.clear(index, (target[index] + 1..=last[index]).take(level.steps));
            }
            self.newest = self.newest.min(target[0]);
            return;
        }
        for index in (1..LEVELS.len()).filter(|index| target[*index] > last[*index]) {
            let merged = self.merged(index, last[index], last[index - 1]);
            self.put(index, last[index], &merged);
        }
        for (index, level) in LEVELS.iter().enumerate() {
            self.clear(index, (last[index] + 1..=target[index]).rev().take(level.steps));
        }
    }
}
