//! Limits what a connection may have unanswered. This module does no I/O.
//!
//! The window is wide while replies are quick. It shrinks when requests spend a good part of the timeout behind each
//! other, so that further ones wait in the router, where they can still fail unsent. A server that is only far away
//! keeps its window: its replies take as long with few requests as with many.
//!
//! The unit is bytes: those of the request, those that its reply is expected to have, and a fixed price.

use std::time::Duration;

/// What a request costs apart from its bytes.
const REQUEST_BYTES: usize = 512;
/// The time of such a request alone shows how far away the server is. A larger one also takes time to be carried.
const SMALL_BYTES: u32 = 32 << 10;
/// The part of the timeout that a request may spend behind others at the server.
const QUEUEING_PART: u64 = 8;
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
    /// The backlog and the time of the first slow reply since the last quick one.
    first_slow: Option<(u64, u64)>,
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
            first_slow: None,
        }
    }

    /// The expected size of the reply for one key.
    #[inline]
    pub(crate) const fn value_bytes(&self) -> usize {
        self.value_bytes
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

    /// Records a reply that has come `took_us` after its request was sent.
    #[inline]
    pub(super) fn answered(&mut self, load: Load, took_us: u64) {
        self.used_bytes -= load.cost as usize;
        if took_us > self.queueing_us || self.limit_bytes < self.max_bytes {
            self.adapt(load, took_us);
        } else {
            self.base_us = 0;
        }
    }

    #[cold]
    fn adapt(&mut self, Load { cost, backlog }: Load, took_us: u64) {
        let is_alone = cost == backlog && cost <= SMALL_BYTES;
        let backlog = u64::from(backlog);
        let is_distance = self.first_slow.is_some_and(|(first_backlog, first_us)| {
            backlog >= 2 * first_backlog && took_us <= first_us + first_us / 4
                || 2 * backlog <= first_backlog && took_us >= first_us - first_us / 4
        });
        if is_alone || is_distance || took_us < self.base_us {
            self.base_us = took_us.min(self.timeout_us - self.timeout_us / QUEUEING_PART);
        }
        let allowed_us = self.base_us + self.queueing_us;
        if took_us <= allowed_us {
            self.first_slow = None;
            let fitting = backlog.saturating_mul(allowed_us) / took_us.max(1);
            let grown = (self.limit_bytes + cost as usize).min(self.max_bytes);
            self.limit_bytes =
                usize::try_from(fitting).map_or(grown, |fitting| fitting.clamp(self.limit_bytes, grown));
        } else {
            self.first_slow.get_or_insert((backlog, took_us));
            let fitting = usize::try_from(backlog.saturating_mul(allowed_us) / took_us).unwrap_or(usize::MAX);
            if !host::without(host::Rule::WindowsShrink) {
                self.limit_bytes = self.limit_bytes.min(fitting);
            }
        }
    }

    /// Aims at shorter queues at the server while clients give up after `patience`.
    pub(super) fn hurry(&mut self, patience: Duration) {
        let patience_us = u64::try_from(patience.as_micros()).unwrap_or(u64::MAX);
        self.queueing_us = (self.timeout_us / QUEUEING_PART).min(patience_us / 2);
    }

    /// How long a request that is sent now may take.
    pub(super) const fn allowed(&self) -> Duration {
        Duration::from_micros(self.base_us + self.queueing_us)
    }

    /// Opens the window fully, because nothing has had to wait for a long time.
    pub(super) const fn widen(&mut self) {
        self.limit_bytes = self.max_bytes;
    }

    /// Counts only these requests as unanswered, after others were taken back or have failed.
    pub(super) fn recount(&mut self, unanswered: impl Iterator<Item = Load>) {
        self.used_bytes = unanswered.map(|load| load.cost as usize).sum();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MAX_BYTES: usize = 8 << 20;
    const MS: u64 = 1000;

    /// Keeps the window full for `seconds`. The server needs `work_us` for each request, and its reply travels for
    /// `distance_us`. Returns the replies and the longest time of one in the last second.
    fn saturate(window: &mut Window, (work_us, distance_us): (u64, u64), seconds: u64) -> (u64, u64) {
        let (mut now, mut free_at, mut sent) = (0, 0, VecDeque::new());
        let (mut replies, mut longest) = (0, 0);
        while now < seconds * 1000 * MS || !sent.is_empty() {
            while now < seconds * 1000 * MS && (sent.is_empty() || window.has_room(20_000)) {
                free_at = now.max(free_at) + work_us;
                sent.push_back((window.send(20_000), now, free_at + distance_us));
            }
            let (load, sent_at, due) = sent.pop_front().unwrap();
            now = due;
            window.answered(load, now - sent_at);
            if ((seconds - 1) * 1000 * MS..seconds * 1000 * MS).contains(&now) {
                (replies, longest) = (replies + 1, longest.max(now - sent_at));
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

    #[test]
    fn a_server_that_is_only_far_away_keeps_a_wide_window() {
        let mut window = window();
        saturate(&mut window, (1, MS), 1);
        saturate(&mut window, (1, 500 * MS), 3);
        assert_eq!(window.limit_bytes(), MAX_BYTES);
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
