//! Stores metrics of the last hour, day and week, and related events, for the charts on the status pages.
//!
//! ```text
//! counters ─▶ Counted::rates ─▶ Point ─▶ History::record ─▶ 10 s steps ─▶ 5 min steps ─▶ 30 min steps
//!                                        History::mark  ─▶ events           │
//!                                                                           ▼
//!                                                             View (JSON), to_bytes (a file)
//! ```
//!
//! A history always uses less than 1 MiB. It reads no clock: callers pass the Unix time.

mod file;
mod marks;
mod point;

mod series;

mod alerts;
mod image;
mod view;

use std::collections::VecDeque;

pub use file::{load, save};
pub use image::Damaged;
pub use marks::{Mark, Tone};
pub use point::{Counted, Measure, Point};
pub use series::{Kind, Subject};
pub use view::{Range, View};

use marks::{MARKS_MAX, REPEAT_SECONDS, REPEATS_MAX, TEXT_LEN_MAX};
use series::{LEVELS, Series};

/// The maximum number of subjects (pools, servers and the total) in a history. Each uses 15,744 bytes. The
/// manual's limits table quotes this number.
pub const SUBJECTS_MAX: usize = 58;

/// Time series of metrics for each pool and server, plus a list of events.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct History {
    series: Vec<Series>,
    /// The number of the newest time step at each resolution: its Unix time divided by the length of a step.
    last: [u64; LEVELS.len()],
    marks: VecDeque<Mark>,
}

impl History {
    /// Whether a new time step has begun at the finest resolution, so that [`record`](Self::record) should be
    /// called.
    #[must_use]
    pub fn is_due(&self, now: u64) -> bool {
        now / LEVELS[0].seconds != self.last[0]
    }

    /// Records each subject's metrics since the last call, and adds an event for each alert that starts now.
    /// If there are too many subjects, the first ones are kept.
    pub fn record(&mut self, now: u64, points: impl IntoIterator<Item = (Subject, Point)>) {
        self.advance(now);
        let step = self.last[0];
        let mut current = Vec::new();
        for (subject, point) in points {
            let known = self.series.iter().position(|series| series.subject == subject);
            let Some(index) = known.or_else(|| self.place(&subject, &current)) else {
                continue;
            };
            self.series[index].put(0, step, &point);
            current.push(index);
            for (tone, text) in alerts::beginning(&self.series[index], &self.last) {
                self.mark(now, tone, text);
            }
        }
    }

    /// Adds a series for a new subject and returns its index. If the history is full, replaces the series
    /// that has been idle longest.
    fn place(&mut self, subject: &Subject, current: &[usize]) -> Option<usize> {
        let new = Series::new(subject.clone());
        if self.series.len() < SUBJECTS_MAX {
            self.series.push(new);
            return Some(self.series.len() - 1);
        }
        let last = self.last[0];
        let gone = (0..self.series.len()).filter(|index| !current.contains(index));
        let index = gone
            .filter(|index| self.series[*index].is_idle(last))
            .min_by_key(|index| self.series[*index].newest)?;
        self.series[index] = new;
        Some(index)
    }

    /// Advances to the time step that contains `now`. Completed steps of each level are averaged into the
    /// next coarser level.
    fn advance(&mut self, now: u64) {
        let target = LEVELS.map(|level| now / level.seconds);
        if target[0] < self.last[0] {
            // The clock was set back, so clear the steps that are now in the future.
            for (index, level) in LEVELS.iter().enumerate() {
                let ahead = (target[index] + 1..=self.last[index]).take(level.steps);
                let steps: Vec<u64> = ahead.collect();
                self.series
                    .iter_mut()
                    .for_each(|series| series.clear(index, &steps));
            }
            self.series
                .iter_mut()
                .for_each(|series| series.newest = series.newest.min(target[0]));
            self.last = target;
            return;
        }
        for (index, new) in target.iter().enumerate().skip(1) {
            let complete = self.last[index];
            if *new > complete {
                for series in &mut self.series {
                    let merged = series.merged(index, complete, self.last[index - 1]);
                    series.put(index, complete, &merged);
                }
            }
        }
        for (index, level) in LEVELS.iter().enumerate() {
            let new: Vec<u64> = (self.last[index] + 1..=target[index])
                .rev()
                .take(level.steps)
                .collect();
            self.series
                .iter_mut()
                .for_each(|series| series.clear(index, &new));
        }
        self.last = target;
    }

    /// Records an event. Frequent repeats of an event increase its count instead of adding entries.
    pub fn mark(&mut self, at: u64, tone: Tone, text: impl Into<String>) {
        let mut text = text.into();
        text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
        let recent = self.marks.iter_mut().rev();
        let recent = recent.take_while(|mark| mark.at.saturating_add(REPEAT_SECONDS) >= at);
        let mut same: Vec<&mut Mark> = recent.filter(|mark| mark.text == text).collect();
        if same.len() >= REPEATS_MAX {
            same[0].times = same[0].times.saturating_add(1);
            return;
        }
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
        }
        self.marks.push_back(Mark {
            at,
            tone,
            text,
            times: 1,
        });
    }

    /// The events, oldest first.
    #[must_use]
    pub fn marks(&self) -> &VecDeque<Mark> {
        &self.marks
    }

    /// The metrics and events of one time range, ready for serializing as JSON.
    #[must_use]
    pub fn view(&self, range: Range) -> View {
        View::new(self, range)
    }
}

#[cfg(test)]
mod tests;
