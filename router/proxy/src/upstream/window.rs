//! Limits what a connection may have unanswered. This module does no I/O.
//!
//! The window is wide while replies are quick. It shrinks when requests spend a good part of the timeout behind each
//! other, so that further ones wait in the router, where they can still fail unsent. A server that is only far away
//! keeps its window: its replies take as long with few requests as with many. While replies take no longer than that, a
//! full window doubles in each round trip.
//!
//! Uneven replies look like a queue too. So the window keeps room for a few dozen requests until there is proof of
//! overload: requests have kept waiting in the router, or a server that keeps sending has needed more than the timeout.
//!
//! The unit is bytes: those of the request, those that its reply is expected to have, and a fixed price.

use std::time::Duration;

use servers::own_window::REQUEST_BYTES;

/// The time of such a request alone shows how far away the server is. A larger one also takes time to be carried.
const SMALL_BYTES: u32 = 32 << 10;
/// With larger values, a server runs out of bandwidth before it runs out of time for requests.
const BULKY_BYTES: usize = 24 * REQUEST_BYTES;
/// The part of the timeout that a request may spend behind others at the server.
const QUEUEING_PART: u64 = 8;
/// The server counts as busy until this many requests in a row have not had to wait in the router.
const CALM_REQUESTS: u32 = 16;
/// While it is busy, this many requests in a row must be alone and take the same time, before that counts as distance.
const ALONE_MIN: u32 = 6;
/// Times count as the same if they differ by this part of the time for queueing.
const NOISE_PART: u64 = 8;
/// While requests wait and replies are in time, the window grows by at least this part in each round trip.
const PROBE_PART: usize = 8;
/// Without proof of overload, the window has room for so many small requests and so many usual values, within a limit.
const FLOOR_REQUESTS: usize = 64;
const FLOOR_VALUES: usize = 8;
const FLOOR_MAX_BYTES: usize = 128 << 10;
/// The newest value has a weight of one over this number in the expected size.
const SMOOTHING: usize = 16;

/// What the window knows of a request that was sent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Load {
    cost: u32,
    /// The cost of this request and of all that were unanswered before it.
    backlog: u32,
}

#[derive(Debug)]
pub(crate) struct Window {
    max_bytes: usize,
    limit_bytes: usize,
    used_bytes: usize,
    value_bytes: usize,
    timeout_us: u64,
    /// The time that a reply takes without a backlog, and what a backlog may add to it.
    base_us: u64,
    queueing_us: u64,
    queueing_max_us: u64,
    /// The backlog and the time of the first slow reply since the last quick one.
    first_slow: Option<(u64, u64)>,
    /// The same for the first of the last replies that were in time, but took longer than `base_us`.
    first_timely: Option<(u64, u64)>,
    /// How many of the last requests were alone and took about the same time, and the time of the first.
    alone: (u32, u64),
    /// What `base_us` was before a distance was assumed while the server was busy.
    known_us: Option<u64>,
    /// How many more requests must be sent without a wait, until the server no longer counts as busy.
    busy_for: u32,
    /// Whether there was proof of overload since the window was last fully open.
    is_overloaded: bool,
}

impl Window {
    pub(super) fn new(max_bytes: usize, timeout: Duration) -> Self {
        let timeout_us = u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX / 2);
        Self {
            max_bytes,
            limit_bytes: max_bytes,
            used_bytes: 0,
            value_bytes: 0,
            timeout_us,
            base_us: 0,
            queueing_us: timeout_us / QUEUEING_PART,
            queueing_max_us: timeout_us / QUEUEING_PART,
            first_slow: None,
            first_timely: None,
            alone: (0, 0),
            known_us: None,
            busy_for: 0,
            is_overloaded: false,
        }
    }

    /// The expected size of the reply for one key.
    #[inline]
    pub(crate) const fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// Whether the bytes of replies fill the window, and not the number of requests.
    pub(super) const fn is_filled_by_replies(&self) -> bool {
        self.value_bytes > BULKY_BYTES
    }

    #[inline]
    pub(crate) const fn limit_bytes(&self) -> usize {
        self.limit_bytes
    }

    /// The cost of a request of `len_bytes` that reads `keys` keys.
    #[inline]
    pub(super) const fn cost(&self, len_bytes: usize, keys: usize) -> usize {
        REQUEST_BYTES + len_bytes + keys * self.value_bytes
    }

    #[inline]
    pub(super) const fn has_room(&self, cost: usize) -> bool {
        self.used_bytes + cost <= self.limit_bytes
    }

    #[inline]
    pub(super) fn send(&mut self, cost: usize) -> Load {
        let cost = u32::try_from(cost).unwrap_or(u32::MAX);
        self.used_bytes += cost as usize;
        let backlog = u32::try_from(self.used_bytes).unwrap_or(u32::MAX);
        Load { cost, backlog }
    }

    /// Records that `keys` keys have had replies or new values of `len_bytes` together. Sets show that values have
    /// grown before a client reads them.
    #[inline]
    pub(crate) const fn learn(&mut self, len_bytes: usize, keys: usize) {
        let sum = self.value_bytes * (SMOOTHING - 1) + len_bytes;
        self.value_bytes = if keys <= 1 {
            sum / SMOOTHING
        } else {
            sum / (SMOOTHING - 1 + keys)
        };
    }

    /// Records a reply that has come `took_us` after its request was sent. Before that, the request has waited in the
    /// router for `waited_us`.
    #[inline]
    pub(super) fn answered(&mut self, load: Load, waited_us: u32, took_us: u64) {
        self.used_bytes -= load.cost as usize;
        if took_us > self.queueing_us || self.limit_bytes < self.max_bytes {
            self.learn_distance(load, waited_us, took_us);
            self.adapt(load, took_us);
        } else {
            self.base_us = 0;
        }
    }

    /// The requests of other connections also look like distance. If each connection believed that, they would outbid
    /// each other until the server's queue is as long as the timeout. So at a busy server, a greater distance is only
    /// assumed, and is withdrawn as soon as the replies get slower.
    #[cold]
    fn learn_distance(&mut self, Load { cost, backlog }: Load, waited_us: u32, took_us: u64) {
        let noise_us = self.queueing_us / NOISE_PART;
        self.busy_for = if waited_us > 0 {
            CALM_REQUESTS
        } else {
            self.busy_for.saturating_sub(1)
        };
        self.alone = match self.alone {
            _ if cost != backlog => (0, 0),
            (count @ 1.., first_us) if took_us.abs_diff(first_us) <= self.queueing_us / 2 => {
                (count.saturating_add(1), first_us)
            }
            _ => (1, took_us),
        };
        let is_small_and_alone = cost == backlog && cost <= SMALL_BYTES;
        let backlog = u64::from(backlog);
        let is_distance = self.first_slow.is_some_and(|(first_backlog, first_us)| {
            backlog >= 2 * first_backlog && took_us <= first_us + first_us / 4
                || 2 * backlog <= first_backlog && took_us >= first_us - first_us / 4
        });
        let has_grown_freely = self.first_timely.is_some_and(|(first_backlog, first_us)| {
            backlog >= 2 * first_backlog && took_us <= first_us + noise_us
        });
        let distance_us = took_us.min(self.timeout_us - self.timeout_us / QUEUEING_PART);
        if self.busy_for == 0 && (is_small_and_alone || is_distance) {
            self.base_us = distance_us;
            self.known_us = None;
        } else if took_us < self.base_us {
            self.base_us = took_us;
            self.known_us = self.known_us.filter(|known_us| *known_us < took_us);
        } else if let Some(known_us) = self
            .known_us
            .take_if(|_| took_us > self.base_us + self.queueing_us)
        {
            self.base_us = known_us;
            self.alone = (0, 0);
        } else if (self.alone.0 >= ALONE_MIN || has_grown_freely) && took_us > self.base_us + noise_us {
            self.known_us.get_or_insert(self.base_us);
            self.base_us = distance_us;
        }
    }

    #[cold]
    fn adapt(&mut self, Load { cost, backlog }: Load, took_us: u64) {
        let backlog = u64::from(backlog);
        let allowed_us = self.base_us + self.queueing_us;
        if took_us <= self.base_us + self.queueing_us / NOISE_PART {
            self.first_slow = None;
            self.first_timely = None;
            self.limit_bytes = (self.limit_bytes + cost as usize).min(self.max_bytes);
        } else if took_us <= allowed_us {
            self.first_slow = None;
            self.first_timely.get_or_insert((backlog, took_us));
            let cost = cost as usize;
            let limit = self.limit_bytes;
            let fitting = usize::try_from(backlog.saturating_mul(allowed_us) / took_us).unwrap_or(usize::MAX);
            // Requests come in whole numbers, so a small window that only followed `fitting` could stay as it is.
            let is_probing = self.busy_for > 0 && backlog > cost as u64;
            let least = limit + if is_probing { cost / PROBE_PART } else { 0 };
            self.limit_bytes = fitting.clamp(least, limit + cost).min(self.max_bytes);
        } else {
            self.first_timely = None;
            self.first_slow.get_or_insert((backlog, took_us));
            let fitting = usize::try_from(backlog.saturating_mul(allowed_us) / took_us).unwrap_or(usize::MAX);
            // A request that had the connection to itself has not waited behind others.
            let was_in_use = backlog > u64::from(cost) || self.used_bytes > 0 || self.busy_for > 0;
            if was_in_use && !host::without(host::Rule::WindowsShrink) {
                self.limit_bytes = self.limit_bytes.min(fitting.max(self.floor_bytes()));
            }
        }
        self.is_overloaded &= self.limit_bytes < self.max_bytes;
    }

    fn floor_bytes(&self) -> usize {
        match self.is_overloaded {
            true => 0,
            false => FLOOR_MAX_BYTES.min(FLOOR_REQUESTS * REQUEST_BYTES + FLOOR_VALUES * self.value_bytes),
        }
    }

    /// Lets the window shrink to a single request.
    pub(super) const fn note_overload(&mut self) {
        self.is_overloaded = true;
    }

    /// Aims at shorter queues at the server, in which a request spends at most `queueing`.
    pub(super) fn hurry(&mut self, queueing: Duration) {
        let queueing_us = u64::try_from(queueing.as_micros()).unwrap_or(u64::MAX);
        self.queueing_us = self.queueing_max_us.min(queueing_us);
    }

    /// Keeps the queues at the server as short as this timeout asks for.
    pub(super) fn aim_at(&mut self, timeout: Duration) {
        self.queueing_max_us = u64::try_from(timeout.as_micros()).unwrap_or(u64::MAX / 2) / QUEUEING_PART;
        self.queueing_us = self.queueing_us.min(self.queueing_max_us);
    }

    /// How long a request that is sent now may take.
    pub(super) const fn allowed(&self) -> Duration {
        Duration::from_micros(self.base_us + self.queueing_us)
    }

    /// Opens the window fully, because nothing has had to wait for a long time.
    pub(super) const fn widen(&mut self) {
        self.limit_bytes = self.max_bytes;
        self.is_overloaded = false;
    }

    /// Counts only these requests as unanswered, after others were taken back or have failed.
    pub(super) fn recount(&mut self, unanswered: impl Iterator<Item = Load>) {
        self.used_bytes = unanswered.map(|load| load.cost as usize).sum();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use host::simulation::Dice;

    use super::*;

    const MAX_BYTES: usize = 8 << 20;
    const MS: u64 = 1000;

    /// Keeps the window full for `seconds`. The server needs `work_us` for each request, and its reply travels for
    /// `distance_us`. Returns the replies and the longest time of one in the last second.
    fn saturate(window: &mut Window, (work_us, distance_us): (u64, u64), seconds: u64) -> (u64, u64) {
        let mut now = 0;
        let mut free_at = 0;
        let mut sent = VecDeque::new();
        let (mut replies, mut longest) = (0, 0);
        while now < seconds * 1000 * MS || !sent.is_empty() {
            while now < seconds * 1000 * MS && (sent.is_empty() || window.has_room(20_000)) {
                free_at = now.max(free_at) + work_us;
                sent.push_back((window.send(20_000), now, free_at + distance_us));
            }
            let (load, sent_at, due) = sent.pop_front().unwrap();
            now = due;
            window.note_overload();
            window.answered(load, u32::from(sent_at > 0), now - sent_at);
            if ((seconds - 1) * 1000 * MS..seconds * 1000 * MS).contains(&now) {
                replies += 1;
                longest = longest.max(now - sent_at);
            }
        }
        (replies, longest)
    }

    fn window() -> Window {
        Window::new(MAX_BYTES, Duration::from_secs(1))
    }

    #[test]
    fn a_saturated_server_stays_busy_and_answers_soon() {
        for (work_us, distance_us) in [
            (MS, 0),
            (20 * MS, MS),
            (5 * MS, 300 * MS),
            (5 * MS, 700 * MS),
            (100 * MS, 0),
        ] {
            let (replies, longest) = saturate(&mut window(), (work_us, distance_us), 60);
            let case = format!("{work_us} and {distance_us}: {replies} replies within {longest}");
            assert!(
                replies >= 900 * MS / work_us && longest <= distance_us + 300 * MS,
                "{case}"
            );
        }
    }

    /// Sends `count` requests at once that have not waited, and answers them after `took_us`.
    fn burst(window: &mut Window, count: usize, cost: usize, took_us: u64) {
        let loads = Vec::from_iter((0..count).map(|_| window.send(cost)));
        loads
            .into_iter()
            .for_each(|load| window.answered(load, 0, took_us));
    }

    #[test]
    fn a_server_that_is_only_far_away_keeps_a_wide_window() {
        let mut window = window();
        burst(&mut window, 400, 20_000, MS);
        (0..2).for_each(|_| burst(&mut window, 400, 20_000, 500 * MS));
        assert_eq!(window.limit_bytes(), MAX_BYTES);
    }

    #[test]
    fn uneven_replies_leave_room_for_the_requests_of_a_quiet_connection() {
        for (seed, value_bytes) in (0..100).zip([10, 4000].into_iter().cycle()) {
            let mut dice = Dice(seed);
            let mut window = window();
            (0..100).for_each(|_| window.learn(value_bytes, 1));
            let cost = window.cost(20, 1);
            for _ in 0..100 {
                burst(&mut window, 1 + dice.below(20), cost, dice.below(900) as u64 * MS);
                assert!(
                    window.has_room(if value_bytes < 100 { 50 } else { 12 } * cost),
                    "seed {seed}: {window:?}"
                );
            }
        }
    }

    #[test]
    fn every_state_reaches_the_full_window_within_a_few_round_trips() {
        for seed in 0..2000 {
            let mut dice = Dice(seed);
            let mut window = window();
            let cost = dice.pick(&[600, 20_000, 300_000]);
            let distance_us = dice.pick(&[0, 50, 200, 400, 800]) * MS;
            for _ in 0..dice.below(30) {
                let loads = Vec::from_iter((0..=dice.below(5)).map(|_| window.send(cost)));
                for load in loads {
                    window.note_overload();
                    window.answered(load, dice.pick(&[0, 1000]), dice.below(2000) as u64 * MS);
                }
            }
            // Requests wait all the time, and the server is idle.
            let mut round_trips = 0;
            while window.limit_bytes() < MAX_BYTES {
                let loads =
                    Vec::from_iter((0..(window.limit_bytes() / cost).max(1)).map(|_| window.send(cost)));
                loads
                    .into_iter()
                    .for_each(|load| window.answered(load, 1000, distance_us));
                round_trips += 1;
                let doublings = (MAX_BYTES / cost).ilog2() + 2;
                assert!(
                    round_trips <= 4 * ALONE_MIN + doublings,
                    "seed {seed}: {window:?}"
                );
            }
        }
    }

    #[test]
    fn connections_that_share_a_busy_server_do_not_outbid_each_other() {
        for (connections, work_us) in [(8, 400), (8, 8 * MS), (64, 200)] {
            let mut windows = Vec::from_iter((0..connections).map(|_| window()));
            let mut free_at = 0;
            let mut sent = VecDeque::new();
            let mut longest = 0;
            for (number, window) in windows.iter_mut().enumerate() {
                free_at += work_us;
                sent.push_back((number, window.send(2000), 0, free_at));
            }
            while let Some((number, load, sent_at, now)) =
                sent.pop_front().filter(|(.., now)| *now < 100_000 * MS)
            {
                let window = &mut windows[number];
                window.note_overload();
                window.answered(load, 1000, now - sent_at);
                longest = longest.max(now - sent_at);
                // Each reply lets up to two more requests arrive.
                for _ in 0..2 {
                    if window.used_bytes == 0 || window.has_room(2000) {
                        free_at = free_at.max(now) + work_us;
                        sent.push_back((number, window.send(2000), now, free_at));
                    }
                }
            }
            assert!(
                longest < 750 * MS,
                "{connections} connections, {work_us}: {longest}"
            );
        }
    }

    #[test]
    fn the_window_opens_again_when_the_server_is_quick() {
        let mut window = window();
        saturate(&mut window, (20 * MS, 0), 20);
        assert!(window.limit_bytes() < MAX_BYTES / 20);
        saturate(&mut window, (10, MS), 1);
        assert_eq!(window.limit_bytes(), MAX_BYTES);
    }

    #[test]
    fn the_expected_size_is_the_mean_of_the_recent_keys() {
        let mut window = window();
        window.learn(1_000_000, 1);
        assert!(window.value_bytes() < 100_000);
        window.learn(100_000_000, 100);
        assert!(window.value_bytes() > 800_000);
        (0..200).for_each(|_| window.learn(5, 1));
        assert!(window.value_bytes() < 100);
    }
}
