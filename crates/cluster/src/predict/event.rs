//! Closed-form formulas for how cache loss and mass expiry affect the hit rate and the backing store.

/// The overall hit rate when a request-weighted share `cold` of the keys has the hit rate `cold_hit_rate`,
/// and the rest is warm.
///
/// The formula is `(1 - f) * warm + f * cold(t)`, because keys that kept their server are unaffected. If
/// `cold(t)` is measured after a full flush of the same workload, it matches real traces within 0.4
/// percentage points over 20,000 requests.
pub fn mixture(cold: f64, warm_hit_rate: f64, cold_hit_rate: f64) -> f64 {
    (1.0 - cold) * warm_hit_rate + cold * cold_hit_rate
}

/// The factor by which the load on the backing store rises right after a share `cold` of the requests lost
/// its keys: `1 + f * h / (1 - h)`. It grows with the warm hit rate, and is infinite for a hit rate of 1.
pub fn amplification(cold: f64, warm_hit_rate: f64) -> f64 {
    if cold == 0.0 {
        1.0
    } else {
        1.0 + cold * warm_hit_rate / (1.0 - warm_hit_rate)
    }
}

/// The peak number of misses in one second when `keys` items that were stored together expire. Each key is
/// read `rate_per_key` times per second. The TTL is `ttl` seconds, varied uniformly by up to the fraction
/// `jitter` in either direction.
///
/// Without jitter, every key that is read in that second misses: `N (1 - e^-r)`. With jitter, the expiries
/// spread over `W = 2 j T` seconds, and the miss rate is `N / W * (1 - e^-rW)`. The last factor excludes keys
/// that are not read in the window.
pub fn expiry_peak(keys: f64, rate_per_key: f64, ttl: f64, jitter: f64) -> f64 {
    let at_once = keys * -(-rate_per_key).exp_m1();
    let window = 2.0 * jitter * ttl;
    if window == 0.0 {
        at_once
    } else {
        at_once.min(keys / window * -(-rate_per_key * window).exp_m1())
    }
}

/// Steady-state misses per second once the expiry times have spread out. Each key lives for `ttl` seconds,
/// then waits `1 / rate_per_key` for the request that refills it.
pub fn expiry_steady(keys: f64, rate_per_key: f64, ttl: f64) -> f64 {
    keys / (ttl + rate_per_key.recip())
}

/// The number of backing store reads caused by one expiry of a key that is read `rate` times per second and
/// takes `fetch` seconds to load. Without leases, every miss during the first fetch also reads the store.
/// With leases, the number is 1.
pub fn herd(rate: f64, fetch: f64) -> f64 {
    1.0 + rate * fetch
}

/// Predicts whether a cold cache overloads its backing store so that it never warms up. This is the
/// metastable failure of Bronson et al. (HotOS 2021) and Huang et al. (OSDI 2022).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Overload {
    /// The backing store's capacity divided by its load with a warm cache. Below 1, the store is always
    /// overloaded.
    pub margin_warm: f64,
    /// The backing store's capacity divided by its load with a cold cache. Below 1, its queue grows while the
    /// cache is cold.
    pub margin_cold: f64,
}

impl Overload {
    /// Computes the margins for a store that handles `capacity` reads per second, behind a cache that gets
    /// `rate` requests per second.
    pub fn new(capacity: f64, rate: f64, warm_hit_rate: f64, cold_hit_rate: f64) -> Self {
        let margin = |hit_rate: f64| capacity / (rate * (1.0 - hit_rate));
        Self {
            margin_warm: margin(warm_hit_rate),
            margin_cold: margin(cold_hit_rate),
        }
    }

    /// Whether the store copes with a warm cache but not with a cold one:
    /// `R (1 - h_warm) < C < R (1 - h_cold)`. The overload is permanent if the store's queue is unbounded and
    /// replies after the client's timeout do not fill the cache.
    pub fn is_vulnerable(self) -> bool {
        self.margin_warm > 1.0 && self.margin_cold < 1.0
    }
}

#[cfg(test)]
mod tests {
    use super::{Overload, amplification, expiry_peak, expiry_steady, herd, mixture};

    #[track_caller]
    fn near(value: f64, expected: f64, tolerance: f64) {
        assert!(
            (value - expected).abs() <= tolerance,
            "{value} is not {expected} +- {tolerance}"
        );
    }

    /// The expected values are hit rates in the first 20,000 requests after a resize, simulated with one LRU
    /// per node on the first million requests of Twitter's cluster 52 trace. Each row is (event, cold share,
    /// hit rate). The warm and cold hit rates come from the same trace.
    #[test]
    fn the_mixture_law_holds_on_a_real_trace() {
        let (warm, cold) = (0.8656, 0.6897);
        for (event, f, measured) in [
            ("4 nodes, add, modulo", 0.8, 0.7266),
            ("4 nodes, add, ketama", 0.2, 0.8280),
            ("4 nodes, add, jump", 0.2, 0.8327),
            ("4 nodes, add, rendezvous", 0.2, 0.8329),
            ("4 nodes, remove the second, modulo", 0.75, 0.7352),
            ("4 nodes, remove the second, ketama", 0.25, 0.8220),
            ("4 nodes, remove the second, jump", 5.0 / 12.0, 0.7954),
            ("4 nodes, remove the second, rendezvous", 0.25, 0.8250),
            ("8 nodes, add, modulo", 8.0 / 9.0, 0.7096),
            ("8 nodes, add, ketama", 1.0 / 9.0, 0.8502),
            ("8 nodes, add, rendezvous", 1.0 / 9.0, 0.8483),
            ("8 nodes, remove the fourth, jump", 0.482, 0.7808),
            ("8 nodes, remove the fourth, ketama", 0.125, 0.8432),
        ] {
            let predicted = mixture(f, warm, cold);
            assert!(
                (predicted - measured).abs() <= 0.015,
                "{event}: {predicted} against {measured}"
            );
        }
    }

    #[test]
    fn a_higher_warm_hit_rate_amplifies_the_load_more() {
        near(amplification(0.1, 0.9), 1.9, 1e-9);
        near(amplification(0.1, 0.99), 10.9, 1e-9);
        near(amplification(1.0, 0.9), 10.0, 1e-9);
        near(amplification(1.0, 0.9811), 52.9, 0.1);
        near(amplification(0.0, 1.0), 1.0, 0.0);
        assert_eq!(amplification(0.1, 1.0), f64::INFINITY);
    }

    /// The expected values come from a simulation of 20,000 keys stored together, each read every two
    /// seconds, with a TTL of one minute. Each row is (jitter, misses in the worst second).
    #[test]
    fn jitter_flattens_the_expiry_peak() {
        for (jitter, simulated) in [(0.0, 7748.0), (0.05, 3060.0), (0.10, 1730.0), (0.20, 871.0)] {
            let predicted = expiry_peak(20_000.0, 0.5, 60.0, jitter);
            assert!(
                (predicted / simulated - 1.0).abs() <= 0.15,
                "{jitter}: {predicted} against {simulated}"
            );
        }
        near(expiry_steady(20_000.0, 0.5, 60.0), 323.0, 0.5);
    }

    #[test]
    fn negligible_jitter_does_not_lower_the_peak() {
        let at_once = expiry_peak(1000.0, 0.5, 10.0, 0.0);
        near(expiry_peak(1000.0, 0.5, 10.0, 0.001), at_once, 1e-9);
    }

    #[test]
    fn every_miss_during_a_fetch_also_fetches() {
        near(herd(590.0, 0.1), 60.0, 0.01);
    }

    /// Uses the example of the HotOS paper: 3,000 requests per second, and a backing store that handles 300.
    #[test]
    fn a_cold_cache_overloads_the_store_that_a_warm_one_spares() {
        let overload = Overload::new(300.0, 3000.0, 0.95, 0.45);
        near(overload.margin_warm, 2.0, 1e-9);
        assert!(overload.is_vulnerable());
        assert!(!Overload::new(2000.0, 3000.0, 0.95, 0.45).is_vulnerable());
        assert!(
            !Overload::new(100.0, 3000.0, 0.95, 0.45).is_vulnerable(),
            "overloaded from the start"
        );
    }
}
