//! Decides when the benchmark sends its next request: during the initial fill, in a closed loop, or on an
//! open-loop schedule.

use super::{LoadGenerator, Op, Task, Ticket};
use crate::drive::io_driver::Lines;
use crate::workload::arrival::Nanos;

/// Maximum in-flight sets per connection during the initial fill.
const FILL_BATCH: usize = 64;

impl LoadGenerator {
    pub(super) fn fill(&mut self, now: Nanos, connections: &mut impl Lines<Ticket>) {
        for line in self.lines.clone() {
            while self.open[line] < FILL_BATCH {
                let Task::Fill { next, step } = &mut self.task else {
                    return;
                };
                let key = *next;
                if key >= self.plan.keys {
                    return;
                }
                *next += *step;
                self.send_set(line, key, Op::Fill, now, now, connections);
                self.open[line] += 1;
                self.open_total += 1;
            }
        }
    }

    pub(super) fn pump_closed(&mut self, now: Nanos, connections: &mut impl Lines<Ticket>) {
        for line in self.lines.clone() {
            if self.open[line] > 0 {
                continue;
            }
            while self.open[line] < self.plan.pipeline {
                let Task::Closed { until, left } = &mut self.task else {
                    return;
                };
                if now >= *until || *left == 0 {
                    return;
                }
                *left -= 1;
                self.send_next(line, now, now, connections);
            }
        }
    }

    pub(super) fn pump_open(&mut self, now: Nanos, connections: &mut impl Lines<Ticket>) {
        loop {
            let Task::Open {
                until,
                schedule,
                max_in_flight,
            } = &mut self.task
            else {
                return;
            };
            let intended = schedule.peek();
            if intended > now || intended >= *until {
                return;
            }
            schedule.advance();
            if self.open_total >= *max_in_flight {
                self.tally.dropped += 1;
                continue;
            }
            let line = self.next_line;
            self.next_line = if line + 1 < self.lines.end {
                line + 1
            } else {
                self.lines.start
            };
            self.send_next(line, intended, now, connections);
        }
    }

    /// Returns whether the current task has no more requests to send.
    pub(super) fn exhausted(&self, now: Nanos) -> bool {
        match &self.task {
            Task::Idle => true,
            Task::Fill { next, .. } => *next >= self.plan.keys,
            Task::Closed { until, left } => now >= *until || *left == 0,
            Task::Open { until, schedule, .. } => schedule.peek() >= *until,
        }
    }
}
