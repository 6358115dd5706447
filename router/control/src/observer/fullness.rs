//! Decides from the servers' statistics which pools with replicas are full, and how their replicas are kept alive. This
//! module does no I/O.

use std::collections::HashMap;
use std::time::Duration;

use servers::server::Address;

use super::figures::Figures;
use proxy::route::pool::replicas::full_pools::Plan;

/// A server evicts before its items take all of its limit, because the index and free room count too.
const FULL_EIGHTHS: u64 = 7;
/// A server counts as full if it would be after growing this many times as much as since the last visit.
const VISITS_AHEAD: u64 = 3;
/// A keep-alive should arrive before a new item can be evicted, which takes writes of 8 % of the memory. So the pause is
/// a second for each this many bytes of the smallest server, which suffices for writes of 12 MB/s.
const BYTES_PER_PAUSE_SECOND: f64 = 160e6;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What the last visit has found at a server.
#[derive(Debug)]
struct Seen {
    figures: Figures,
    is_full: bool,
}

#[derive(Debug, Default)]
pub(super) struct Fullness {
    servers: HashMap<Address, Seen>,
}

fn is_full(now: &Figures, before: &Figures) -> bool {
    // Between two bursts of writes, a full server evicts nothing.
    let has_evicted = now.evictions > 0 && now.item_bytes >= now.limit_bytes / 2;
    let growth = now.item_bytes.saturating_sub(before.item_bytes);
    let expected = now.item_bytes.saturating_add(growth.saturating_mul(VISITS_AHEAD));
    now.evictions > before.evictions || has_evicted || expected >= now.limit_bytes / 8 * FULL_EIGHTHS
}

impl Fullness {
    /// Takes the figures of one round of visits. A server that has not answered is forgotten.
    pub(super) fn observe<'v>(&mut self, visits: impl Iterator<Item = (&'v Address, &'v Figures)>) {
        let before = std::mem::take(&mut self.servers);
        for (address, figures) in visits {
            let earlier = before.get(address).map_or(figures, |seen| &seen.figures);
            let seen = Seen {
                is_full: is_full(figures, earlier),
                figures: figures.clone(),
            };
            self.servers.insert(address.clone(), seen);
        }
    }

    /// The plan for a pool of these servers, or `None` if none of them is full.
    pub(super) fn plan<'a>(&self, servers: impl Iterator<Item = &'a Address>) -> Option<Plan> {
        let servers = Vec::from_iter(servers.filter_map(|address| self.servers.get_key_value(address)));
        let full = servers.iter().filter(|(_, seen)| seen.is_full);
        let least_bytes = full.map(|(_, seen)| seen.figures.limit_bytes).min()?;
        let idle_times = servers
            .iter()
            .filter_map(|(_, seen)| seen.figures.idle_eviction_seconds);
        let mut periods = Vec::new();
        if let Some(shortest) = idle_times.min() {
            for (address, seen) in &servers {
                if (seen.figures.idle_eviction_seconds).is_none_or(|seconds| seconds / 2 > shortest) {
                    periods.push(((*address).clone(), shortest.div_ceil(2)));
                }
            }
        }
        #[expect(clippy::cast_precision_loss, reason = "a rough size")]
        let pause = Duration::from_secs_f64(least_bytes as f64 / BYTES_PER_PAUSE_SECOND);
        Some(Plan {
            has_lists: servers.iter().all(|(_, seen)| seen.figures.lists_first_hits),
            pause: pause.clamp(PAUSE_MIN, PAUSE_MAX),
            periods,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Address, Figures, Fullness, is_full};

    fn figures(percent: u64, evictions: u64) -> Figures {
        Figures {
            item_bytes: percent << 30,
            limit_bytes: 100 << 30,
            evictions,
            lists_first_hits: true,
            ..Figures::default()
        }
    }

    #[test]
    fn a_server_is_full_if_it_evicts_or_is_about_to() {
        for (before, now, expected) in [
            ((80, 0), (80, 0), false),
            ((10, 0), (20, 0), false),
            ((60, 0), (70, 0), true),
            ((90, 0), (90, 0), true),
            ((70, 5), (70, 5), true),
            ((30, 5), (30, 6), true),
            ((90, 5), (1, 5), false),
        ] {
            let found = is_full(&figures(now.0, now.1), &figures(before.0, before.1));
            assert_eq!(found, expected, "{before:?}, then {now:?}");
        }
    }

    #[test]
    fn servers_that_evict_much_later_than_another_list_their_hits_in_periods() {
        let addresses = ["a:1", "b:1", "c:1", "d:1"].map(|address| Address::Tcp(address.into()));
        let mut all = [Some(600), Some(900), Some(2000), None].map(|idle_eviction_seconds| Figures {
            idle_eviction_seconds,
            ..figures(90, 1)
        });
        all[3].item_bytes = 0;
        let mut fullness = Fullness::default();
        fullness.observe(addresses.iter().zip(&all));
        let plan = fullness.plan(addresses.iter()).unwrap();
        assert_eq!(plan.periods, [2, 3].map(|place| (addresses[place].clone(), 300)));
        assert_eq!((plan.has_lists, plan.pause), (true, Duration::from_secs(1)));
        assert_eq!(fullness.plan(addresses[3..].iter()), None);

        all[3].lists_first_hits = false;
        fullness.observe(addresses.iter().zip(&all));
        assert!(!fullness.plan(addresses.iter()).unwrap().has_lists);
    }
}
