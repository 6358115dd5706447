//! The clients of a scenario's named workloads. They send in an open loop, each workload at its own rate.
//!
//! ```text
//! schedule ─▶ Pattern::begin ─▶ Client::send ─▶ Wire ─▶ Pattern::on_reply ─▶ Client::send or Client::end
//! ```
//!
//! A [`Pattern`] decides the commands of one kind of workload and verifies their replies. A [`Client`] has what all
//! kinds share: keys, values, queues and figures.

mod client;
mod locks;
mod rate_limit;
mod reads;
mod sessions;
#[cfg(test)]
mod tests;

use self::client::Client;
pub(crate) use self::client::{Command, Reply, Ticket, Verb, Wire};
use self::locks::Locks;
use self::rate_limit::RateLimit;
use self::reads::Reads;
use self::sessions::Sessions;
use super::lookaside::EXAMPLES_MAX;
use crate::measure::outcome::Outcome;
use crate::measure::workloads::Kind;
use crate::scenario::Scenario;
use crate::workload::arrival::{Arrival, Nanos, Schedule};
use crate::workload::seed::stream;

/// The commands of one kind of workload.
trait Pattern {
    /// Starts a request. Each request must reach [`Client::end`] or [`Client::fail`] once.
    fn begin(&mut self, client: &mut Client, ticket: Ticket);
    fn on_reply(&mut self, client: &mut Client, ticket: Ticket, reply: Reply<'_>);
}

struct Workload {
    client: Client,
    pattern: Box<dyn Pattern>,
    /// `None` while the load is stopped.
    schedule: Option<Schedule>,
}

/// All named workloads of a run.
pub(crate) struct Site {
    workloads: Vec<Workload>,
    seed: u64,
    arrival: Arrival,
    /// The most unfinished requests of each workload.
    in_flight_max: u64,
}

impl Site {
    /// All keys begin with `prefix`. Servers may shorten a TTL by the share `early`.
    pub(crate) fn new(scenario: &Scenario, prefix: &[u8], early: f64) -> Self {
        let seed = scenario.seed;
        let workloads = scenario.workloads.iter().enumerate().map(|(number, spec)| {
            let pattern: Box<dyn Pattern> = match spec.kind {
                Kind::Lookaside => Box::new(Reads::by_popularity(spec, seed)),
                Kind::Scan => Box::new(Reads::InOrder { next: 0 }),
                Kind::Sessions => Box::new(Sessions::new(spec)),
                Kind::Locks => Box::new(Locks::new(spec)),
                Kind::RateLimit => Box::new(RateLimit::new(spec, seed)),
            };
            Workload {
                client: Client::new(spec.clone(), number, prefix, seed, early),
                pattern,
                schedule: None,
            }
        });
        Self {
            workloads: workloads.collect(),
            seed,
            arrival: scenario.load.arrival,
            in_flight_max: scenario.load.max_in_flight,
        }
    }

    /// Starts the load, unless it runs already.
    pub(crate) fn start(&mut self, now: Nanos) {
        for Workload { client, schedule, .. } in &mut self.workloads {
            schedule.get_or_insert_with(|| {
                let random = stream(self.seed, &client.spec.name, u64::MAX);
                Schedule::new(self.arrival, client.spec.rate, now, random)
            });
        }
    }

    /// Begins no more requests. Those in flight go on.
    pub(crate) fn stop(&mut self) {
        for workload in &mut self.workloads {
            workload.schedule = None;
        }
    }

    pub(crate) fn begin_phase(&mut self, name: &str, kind: &str) {
        for workload in &mut self.workloads {
            workload.client.tally.begin_phase(name, kind);
        }
    }

    /// Lets the later requests of this workload use new keys.
    pub(crate) fn change_prefix(&mut self, name: &str) {
        for workload in &mut self.workloads {
            if workload.client.spec.name == name {
                workload.client.change_prefix();
            }
        }
    }

    /// Begins the requests that are due, and sends all commands that are.
    pub(crate) fn pump(&mut self, now: Nanos, wire: &mut impl Wire) {
        for Workload {
            client,
            pattern,
            schedule,
        } in &mut self.workloads
        {
            client.now = now;
            while let Some(schedule) = schedule.as_mut().filter(|schedule| schedule.peek() <= now) {
                if let Some(ticket) = client.admit(schedule.peek(), self.in_flight_max) {
                    pattern.begin(client, ticket);
                }
                schedule.advance();
            }
            client.flush(wire);
        }
    }

    pub(crate) fn on_reply(&mut self, now: Nanos, ticket: Ticket, reply: Reply<'_>) {
        let Workload { client, pattern, .. } = &mut self.workloads[ticket.workload];
        client.now = now;
        pattern.on_reply(client, ticket, reply);
    }

    pub(crate) fn next_wakeup(&self) -> Option<Nanos> {
        let times = self.workloads.iter().flat_map(|workload| {
            [
                workload.schedule.as_ref().map(Schedule::peek),
                workload.client.next_wakeup(),
            ]
        });
        times.flatten().min()
    }

    /// Whether a request waits for the cache. One that only holds a lock does not.
    pub(crate) fn is_waiting(&self) -> bool {
        self.workloads.iter().any(|workload| workload.client.is_waiting())
    }

    /// Adds the figures so far to those of the run.
    pub(crate) fn report(&self, outcome: &mut Outcome) {
        for Workload { client, .. } in &self.workloads {
            let figures = client.tally.figures(&client.spec.name, client.spec.kind);
            outcome.measured.add_workload(figures);
            outcome.examples.extend_from_slice(&client.examples);
        }
        outcome.examples.truncate(EXAMPLES_MAX);
    }
}
