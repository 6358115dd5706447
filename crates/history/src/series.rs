//! The time series of one subject, at three resolutions.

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

/// The time series of one subject. Each resolution is a ring buffer, indexed by step number modulo its
/// length.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Series {
    pub(crate) subject: Subject,
    /// The newest step with data, at the finest resolution.
    pub(crate) newest: u64,
    pub(crate) cells: Box<[[u16; MEASURES]]>,
}

impl Series {
    pub(crate) fn new(subject: Subject) -> Self {
        Self {
            subject,
            newest: 0,
            cells: vec![[UNKNOWN; MEASURES]; STEPS].into(),
        }
    }

    fn cell(level: usize, step: u64) -> usize {
        let before: usize = LEVELS[..level].iter().map(|level| level.steps).sum();
        let steps = LEVELS[level].steps as u64;
        before + usize::try_from(step % steps).unwrap_or_default()
    }

    pub(crate) fn put(&mut self, level: usize, step: u64, point: &Point) {
        if level == 0 {
            self.newest = step;
        }
        self.cells[Self::cell(level, step)] = point.pack();
    }

    pub(crate) fn get(&self, level: usize, step: u64) -> Point {
        Point::unpack(&self.cells[Self::cell(level, step)])
    }

    pub(crate) fn clear(&mut self, level: usize, steps: &[u64]) {
        for step in steps {
            self.cells[Self::cell(level, *step)] = [UNKNOWN; MEASURES];
        }
    }

    /// Whether the series has had no data for more than two steps.
    pub(crate) fn is_idle(&self, last: u64) -> bool {
        self.newest + 2 < last
    }

    /// Computes one step of `level` by averaging the finer level's steps that are still stored. `last` is the
    /// finer level's newest step.
    pub(crate) fn merged(&self, level: usize, step: u64, last: u64) -> Point {
        let parts = LEVELS[level].seconds / LEVELS[level - 1].seconds;
        let finer = step * parts..(step + 1) * parts;
        let kept = |part: &u64| *part <= last && *part + LEVELS[level - 1].steps as u64 > last;
        let points: Vec<Point> = finer.filter(kept).map(|part| self.get(level - 1, part)).collect();
        Point::mean(&points)
    }
}

impl Series {
    /// Computes the current, incomplete step of a level from the finer steps recorded so far.
    pub(crate) fn partial(&self, level: usize, last: &[u64; LEVELS.len()]) -> Point {
        let parts = LEVELS[level].seconds / LEVELS[level - 1].seconds;
        let first = last[level] * parts;
        let points = (first..=last[level - 1]).map(|part| match level > 1 && part == last[level - 1] {
            true => self.partial(level - 1, last),
            false => self.get(level - 1, part),
        });
        Point::mean(&points.collect::<Vec<_>>())
    }
}
