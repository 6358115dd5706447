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

mod marks;
mod point;

mod series;

mod alerts;
mod image;
mod machines;
mod reasons;
mod view;

mod cluster;

mod file;

use std::collections::VecDeque;

use miss_reason::ByReason;

pub use cluster::{ClusterHistory, LastStep};
pub use file::{load, load_cluster, save, save_cluster};
pub use image::Damaged;
pub use machines::Machines;
pub use marks::{Cost, Mark, MarkId, Tone};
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
    /// The misses of all clients by reason, once some were recorded.
    reasons: Option<Series<Option<ByReason>>>,
    marks: VecDeque<Mark>,
    /// The cost of each of `marks`.
    costs: VecDeque<Option<Cost>>,
    /// How many events have made room for newer ones in this process.
    dropped_marks: u64,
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
        self.record_with_suffix(now, points, "");
    }

    /// Like [`Self::record`], for one machine of several. Each alert ends with `suffix`.
    pub fn record_with_suffix(
        &mut self,
        now: u64,
        points: impl IntoIterator<Item = (Subject, Point)>,
        suffix: &str,
    ) {
        for index in self.put(now, points) {
            for (tone, text) in alerts::beginning(&self.series[index], &self.last) {
                self.mark(now, tone, text + suffix);
            }
        }
    }

    /// Returns the places of the series that have got a point.
    fn put(&mut self, now: u64, points: impl IntoIterator<Item = (Subject, Point)>) -> Vec<usize> {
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
        }
        current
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

    /// Records the misses per second by reason, for the time step of the last [`record`](Self::record).
    pub fn record_reasons(&mut self, per_second: ByReason) {
        let reasons = self
            .reasons
            .get_or_insert_with(|| Series::new(Subject::new(Kind::All, "")));
        reasons.put(0, self.last[0], &Some(per_second));
    }

    /// Advances to the time step that contains `now`.
    fn advance(&mut self, now: u64) {
        let target = LEVELS.map(|level| now / level.seconds);
        for series in &mut self.series {
            series.advance(&self.last, &target);
        }
        if let Some(reasons) = &mut self.reasons {
            reasons.advance(&self.last, &target);
        }
        self.last = target;
    }

    /// Records an event. Frequent repeats of an event increase its count instead of adding entries.
    pub fn mark(&mut self, at: u64, tone: Tone, text: impl Into<String>) {
        self.add_mark(at, tone, text.into());
    }

    /// Like [`mark`](Self::mark), for an event that can cost hits. `kind` is a short word for what has happened.
    pub fn mark_with_cost(&mut self, at: u64, tone: Tone, text: impl Into<String>, kind: &str) -> MarkId {
        let place = self.add_mark(at, tone, text.into());
        self.costs[place].get_or_insert_with(|| Cost::nothing(kind));
        MarkId(self.dropped_marks + place as u64)
    }

    /// Returns the place of the event's entry.
    fn add_mark(&mut self, at: u64, tone: Tone, mut text: String) -> usize {
        text.truncate(text.floor_char_boundary(TEXT_LEN_MAX));
        let recent = self.marks.iter().enumerate().rev();
        let recent = recent.take_while(|(_, mark)| mark.at.saturating_add(REPEAT_SECONDS) >= at);
        let same = Vec::from_iter(
            recent
                .filter(|(_, mark)| mark.text == text)
                .map(|(place, _)| place),
        );
        if same.len() >= REPEATS_MAX {
            self.marks[same[0]].times = self.marks[same[0]].times.saturating_add(1);
            return same[0];
        }
        if self.marks.len() == MARKS_MAX {
            self.marks.pop_front();
            self.costs.pop_front();
            self.dropped_marks += 1;
        }
        self.marks.push_back(Mark {
            at,
            tone,
            text,
            times: 1,
        });
        self.costs.push_back(None);
        self.marks.len() - 1
    }

    /// An event and its cost, to update that. `None` if newer events have taken its place.
    pub fn cost_mut(&mut self, mark: MarkId) -> Option<(&Mark, &mut Cost)> {
        let place = usize::try_from(mark.0.checked_sub(self.dropped_marks)?).ok()?;
        Some((self.marks.get(place)?, self.costs.get_mut(place)?.as_mut()?))
    }

    /// The newest event with a cost that has this text, and [reaches](Mark::reaches) `since`.
    #[must_use]
    pub fn find_mark(&self, text: &str, since: u64) -> Option<MarkId> {
        let mut marks = self.marks.iter().zip(&self.costs);
        let place =
            marks.rposition(|(mark, cost)| cost.is_some() && mark.text == text && mark.reaches(since))?;
        Some(MarkId(self.dropped_marks + place as u64))
    }

    /// Each subject with the times and metrics of the hour up to the last [`record`](Self::record), oldest first.
    pub fn last_hour(&self) -> impl Iterator<Item = (&Subject, Vec<(u64, Point)>)> {
        let first = (self.last[0] + 1).saturating_sub(LEVELS[0].steps as u64);
        self.series.iter().map(move |series| {
            let times = (first..).map(|step| step * LEVELS[0].seconds);
            (
                &series.subject,
                times.zip(series.steps(0, first, &self.last)).collect(),
            )
        })
    }

    /// The events with their costs, oldest first.
    pub fn marks_with_costs(&self) -> impl Iterator<Item = (&Mark, Option<&Cost>)> {
        self.marks.iter().zip(self.costs.iter().map(Option::as_ref))
    }

    /// The names of the events, oldest first.
    pub fn mark_ids(&self) -> impl Iterator<Item = MarkId> {
        (self.dropped_marks..).map(MarkId).take(self.marks.len())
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
