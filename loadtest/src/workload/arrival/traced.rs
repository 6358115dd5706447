//! Schedules requests with the gaps between a trace's timestamps.

use std::sync::Arc;

use crate::workload::trace::Row;

/// Yields a trace's gaps as multiples of their mean, looping forever. Many traces have only whole seconds, so
/// rows with equal timestamps are spread evenly until the next timestamp.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Traced {
    rows: Arc<[Row]>,
    position: usize,
    /// The index after the last row with the current timestamp. Those rows are spread evenly, `gap` apart.
    moment_end: usize,
    gap: f64,
    mean_ms: f64,
}

impl Traced {
    /// Creates the gap sequence for these rows. Returns `None` if they all have the same timestamp.
    pub(super) fn new(rows: Arc<[Row]>) -> Option<Self> {
        let first = rows.first()?.at_ms;
        let last = rows.iter().map(|row| row.at_ms).max()?;
        let before_last = rows.iter().position(|row| row.at_ms == last)?;
        (last > first).then(|| Self {
            mean_ms: f64::from(last - first) / before_last as f64,
            rows,
            position: 0,
            moment_end: 0,
            gap: 1.0,
        })
    }

    pub(super) fn mean_ms(&self) -> f64 {
        self.mean_ms
    }

    /// Returns the gap from the current row to the next, as a multiple of the mean gap, and advances.
    pub(super) fn next_gap(&mut self) -> f64 {
        if self.position >= self.rows.len() {
            self.position = 0;
            self.moment_end = 0;
        }
        if self.position >= self.moment_end {
            let at = self.rows[self.position].at_ms;
            // A timestamp that goes backwards is treated as equal to the current one.
            let rest = &self.rows[self.position..];
            (self.moment_end, self.gap) = match rest.iter().position(|row| row.at_ms > at) {
                Some(n) => {
                    let lasts_ms = f64::from(rest[n].at_ms - at);
                    (self.position + n, lasts_ms / n as f64 / self.mean_ms)
                }
                None => (self.rows.len(), 1.0),
            };
        }
        self.position += 1;
        self.gap
    }
}

#[cfg(test)]
mod tests {
    use crate::workload::arrival::Schedule;
    use crate::workload::seed::stream;
    use crate::workload::trace::{Op, Row};

    fn schedule(times_ms: &[u32], speed: f64) -> Option<Schedule> {
        let row = |at_ms: &u32| Row {
            at_ms: *at_ms,
            key: 0,
            value_len: 0,
            op: Op::Get,
            ttl_seconds: None,
        };
        let schedule = Schedule::traced(
            times_ms.iter().map(row).collect(),
            speed,
            stream(1, "arrivals", 0),
        )?;
        Some(schedule.starting_at(1_000))
    }

    fn first_ms(mut schedule: Schedule, count: usize) -> Vec<u64> {
        let mut at = || {
            let at = schedule.peek();
            schedule.advance();
            (at - 1_000 + 500) / 1_000_000
        };
        (0..count).map(|_| at()).collect()
    }

    #[test]
    fn requests_are_as_far_apart_as_in_the_trace_and_those_of_one_moment_are_spread() {
        let times = [0, 100, 1000, 1000, 1000, 1000, 2000];
        let expected = [0, 100, 1000, 1250, 1500, 1750, 2000];
        assert_eq!(first_ms(schedule(&times, 1.0).unwrap(), 7), expected);
        let twice = expected.map(|at| at / 2);
        assert_eq!(first_ms(schedule(&times, 2.0).unwrap(), 7), twice);
    }

    #[test]
    fn the_schedule_loops_and_ignores_backward_timestamps() {
        // After the last row, the trace restarts with the mean gap of 500 ms.
        assert_eq!(
            first_ms(schedule(&[0, 500, 400, 1500], 1.0).unwrap(), 6),
            [0, 500, 1000, 1500, 2000, 2500]
        );
        assert!(schedule(&[7, 7, 7], 1.0).is_none());
        assert!(schedule(&[], 1.0).is_none());
    }

    #[test]
    fn its_rate_can_be_changed_like_any_other() {
        let mut schedule = schedule(&[0, 100, 200, 300], 1.0).unwrap();
        assert!((schedule.rate() - 10.0).abs() < 1e-9);
        schedule.set_rate(100.0, 1_000);
        assert_eq!(first_ms(schedule, 4), [0, 10, 20, 30]);
    }
}
