//! The methods with which a run controls and inspects the look-aside client.

use std::sync::Arc;

use cache_node::embedded::Jitter;

use super::ttl::earliest_expiry;
use super::{Lookaside, Map, Pace, Return, Sight, TraceTime};
use crate::drive::other_keys::{SiteInFlight, SiteQueue};
use crate::drive::source::Source;
use crate::measure::outcome::{Row, Span};
use crate::measure::result::{Database, Load};
use crate::scenario::Backend;
use crate::workload::arrival::Nanos;
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::Shift;
use crate::workload::sizes::Distribution;

impl Lookaside {
    /// Starts the load, the schedule and the measurement windows at `now`.
    pub(crate) fn start(&mut self, pace: Pace, now: Nanos) {
        self.pace = pace;
        self.preload = None;
        self.recorder.start(now);
        self.mark = 0;
        self.running = true;
    }

    /// Continues the load after [`Lookaside::stop`], with a new schedule.
    pub(crate) fn resume(&mut self, pace: Pace) {
        self.pace = pace;
        self.running = true;
    }

    /// Sets the jitter that the client adds to the scenario's times to live.
    pub(crate) fn set_jitter(&mut self, jitter: Jitter) {
        self.jitter = jitter;
    }

    /// Lets times to live follow the clock of the trace. `ttl_factor` is the expected duration of the replay,
    /// divided by that of the trace. With `None`, they follow the clock of the servers.
    pub(crate) fn expect_pace(&mut self, ttl_factor: Option<f64>) {
        self.trace_time = ttl_factor.map(TraceTime::new);
    }

    /// The factor by which the speed of the replay is expected to change times to live.
    #[must_use]
    pub(crate) fn ttl_factor(&self) -> f64 {
        self.trace_time.as_ref().map_or(1.0, |time| time.factor)
    }

    /// Lets each request stand for `one_in` at the database. `in_flight` is the sample's share of `max_in_flight`.
    pub(crate) fn stand_for(&mut self, one_in: f64, in_flight: Option<f64>) {
        self.backing.site = Some(SiteQueue::new(one_in));
        self.site_in_flight = in_flight.map(|limit| SiteInFlight::new(limit, self.multiget));
    }

    pub(crate) fn note_event(&mut self, now: Nanos) {
        self.backing.site.iter_mut().for_each(|site| site.note_event(now));
    }

    /// Why a sample cannot show whether requests of its site fail.
    pub(crate) fn doubt_of_sample(&self, now: Nanos) -> Option<&'static str> {
        match (&self.backing.site, &self.site_in_flight) {
            (Some(queue), _) if queue.is_unsure(now, self.backing.limits()) => {
                Some("it has too few reads to show whether the database stays within its capacity")
            }
            (Some(_), _) if self.backing.hides_failures() => {
                Some("it has too few reads to see the database fail")
            }
            (_, Some(in_flight)) if in_flight.is_unsure() => {
                Some("the clients came too close to `max_in_flight`")
            }
            _ => None,
        }
    }

    pub(crate) fn has_sample_overloaded_backend(&self) -> bool {
        self.backing.site.as_ref().is_some_and(|site| site.was_overloaded)
    }

    /// The load of the database, if it ever had a limit. Each read of the run stands for `one_in` of the site.
    pub(crate) fn database(&self, phases: &[Span], one_in: f64) -> Option<Database> {
        // A site that is repeated has a database for each repetition.
        let of_site = |&(from, capacity): &(f64, f64)| (from, capacity * one_in.min(1.0));
        let capacities = Vec::from_iter(self.backing.capacities.iter().map(of_site));
        let (_, first) = *capacities.iter().find(|(_, capacity)| *capacity > 0.0)?;
        let counts = |row: &&Row| {
            let is_warm_up = phases
                .iter()
                .any(|phase| phase.name == row.phase && phase.kind == "warmup");
            row.seconds > 0.9 && (self.backing.was_overloaded || !is_warm_up)
        };
        let loads = self.recorder.series().iter().filter(counts).filter_map(|row| {
            let (_, capacity) = capacities
                .iter()
                .rfind(|(from, _)| *from <= row.t + row.seconds / 2.0)?;
            (*capacity > 0.0).then(|| (row.backend_reads as f64 * one_in / row.seconds, *capacity))
        });
        let peak = loads.max_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)));
        let (peak_reads, peak_capacity) = peak.unwrap_or((0.0, first));
        // One second of a sample exceeds the capacity by chance alone.
        let is_certain = self.backing.site.is_none() || self.has_sample_overloaded_backend();
        let load = match () {
            () if self.backing.was_overloaded => Load::Overloaded,
            () if is_certain && peak_reads > peak_capacity => Load::Queued,
            () => Load::Within,
        };
        Some(Database {
            capacities,
            peak_reads,
            peak_capacity,
            load,
        })
    }

    pub(crate) fn backend(&self) -> Backend {
        self.backing.spec()
    }

    /// Stops issuing new requests.
    pub(crate) fn stop(&mut self) {
        self.running = false;
        self.mark = u64::MAX;
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running
    }

    /// Sets the request count at which the load generator notifies the run. See [`Lookaside::at_mark`].
    pub(crate) fn set_mark(&mut self, issued: u64) {
        self.mark = issued;
    }

    /// Returns whether the request count given to `set_mark` has been reached and, in a closed loop, all
    /// requests have finished.
    #[must_use]
    pub(crate) fn at_mark(&self) -> bool {
        self.issued >= self.mark && (self.is_open_loop() || self.open == 0)
    }

    #[must_use]
    pub(crate) fn issued(&self) -> u64 {
        self.issued
    }

    /// Returns the number of unfinished requests.
    #[must_use]
    pub(crate) fn in_flight(&self) -> usize {
        self.open
    }

    /// Whether nothing is in flight and the client has stopped or run out of requests.
    #[must_use]
    pub(crate) fn idle(&self) -> bool {
        self.open == 0 && (!self.running || self.source.is_empty())
    }

    #[must_use]
    pub(crate) fn is_open_loop(&self) -> bool {
        matches!(self.pace, Pace::Open { .. })
    }

    /// Changes the request rate. Has no effect in a closed loop.
    pub(crate) fn set_rate(&mut self, rate: f64, now: Nanos) {
        if let Pace::Open { schedule, .. } = &mut self.pace {
            schedule.set_rate(rate, now);
        }
    }

    #[must_use]
    pub(crate) fn rate(&self) -> Option<f64> {
        match &self.pace {
            Pace::Open { schedule, .. } => Some(schedule.rate()),
            Pace::Closed { .. } => None,
        }
    }

    /// Changes which keys are popular.
    pub(crate) fn shift_popularity(&mut self, shift: Shift) {
        self.source.shift(shift);
    }

    pub(crate) fn keys(&self) -> &Arc<KeySpace> {
        &self.keys
    }

    /// Gives each key a name under which it was never stored. Its version goes on, as its row in the database does.
    pub(crate) fn rename(&mut self, keys: Arc<KeySpace>, owners: Arc<[u16]>, now: Nanos) {
        for key in 0..keys.len() {
            self.states[key as usize].stored = false;
            self.saw(key, Sight::Absent, now);
        }
        self.keys = keys;
        self.map.owners = owners;
        self.renamed_at = now;
    }

    /// Changes the backing store's settings. `None` keeps the current value.
    pub(crate) fn change_backend(
        &mut self,
        now: Nanos,
        capacity: Option<f64>,
        latency: Option<&Distribution>,
        fail: Option<f64>,
    ) {
        self.backing.change(now, capacity, latency, fail);
    }

    /// Records that an event touched these keys. They expire in `ttl` seconds, or immediately for `None`.
    pub(crate) fn touched(&mut self, keys: &[u32], ttl: Option<u32>, now: Nanos) {
        let this_second = now / 1_000_000_000;
        for key in keys {
            // A touch does not bring back an item that has expired.
            if (1..=this_second).contains(&self.states[*key as usize].expires_at.into())
                && self.trace_time.is_none()
            {
                continue;
            }
            let second = match (ttl, self.trace_second()) {
                (None, _) => 1,
                (Some(ttl), 0) => earliest_expiry(now, ttl, self.early),
                (Some(ttl), second) => second.saturating_add(ttl),
            };
            self.expire_at(*key, second);
        }
    }

    #[must_use]
    pub(crate) fn map(&self) -> &Map {
        &self.map
    }

    pub(crate) fn map_mut(&mut self) -> &mut Map {
        &mut self.map
    }

    /// Sets new key owners. Returns the fraction of the keys read so far that changed owner.
    pub(crate) fn assign(&mut self, owners: Arc<[u16]>) -> Option<f64> {
        let asked = (0..owners.len()).filter(|key| self.states[*key].gets > 0);
        let (all, moved) = asked.fold((0, 0), |(all, moved), key| {
            (all + 1, moved + u64::from(owners[key] != self.map.owners[key]))
        });
        self.map.owners = owners;
        crate::measure::outcome::ratio(moved, all)
    }

    /// The keys that these owners move back to the node that has last stored them.
    pub(crate) fn coming_home<'a>(&'a self, owners: &'a [u16]) -> impl Iterator<Item = u32> + 'a {
        let moves = (0..).zip(self.map.owners.iter().zip(owners)).zip(&self.states);
        moves.filter_map(|((key, (old, new)), state)| (old != new && state.home.node == *new).then_some(key))
    }

    /// Notes that these keys have lost their items by moving, whichever node owns them.
    pub(crate) fn note_moved(&mut self, keys: &[u32]) {
        keys.iter()
            .for_each(|key| self.states[*key as usize].home.node = u16::MAX);
    }

    /// Returns the number of gets sent so far for each key.
    pub(crate) fn gets_per_key(&self) -> impl ExactSizeIterator<Item = u32> {
        self.states.iter().map(|state| state.gets)
    }

    /// Returns the keys whose store was acknowledged and that have not been deleted since.
    #[must_use]
    pub(crate) fn stored_keys(&self) -> Vec<u32> {
        let stored = (0..)
            .zip(&self.states)
            .filter(|(_, state)| state.stored && !state.deleted);
        stored
            .map(|(key, _)| key)
            .filter(|key| !self.is_lone(*key))
            .collect()
    }

    /// Starts timing a restarted node until its first hit.
    pub(crate) fn expect_return(&mut self, node: usize, started: Nanos) {
        self.returns.push(Return {
            node,
            started,
            took: None,
            has_hit: false,
        });
    }

    /// Returns the time from each node restart to that node's first hit, in restart order.
    pub(crate) fn returns(&self) -> impl Iterator<Item = Nanos> {
        self.returns.iter().map(|one| one.took.unwrap_or_default())
    }

    #[must_use]
    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Returns the backing store's capacity in reads per second, or `None` if it is unlimited.
    #[must_use]
    pub(crate) fn backend_capacity(&self) -> Option<f64> {
        self.backing.capacity()
    }
}
