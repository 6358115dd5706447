//! Predicts the warm hit rate, the warm-up curve and the recovery time from the popularity of keys.
//!
//! It uses the independent reference model, in which every request picks its key independently. Real traces
//! also have keys that are read only once, which this model does not capture. For those, measure the warm-up
//! curve after a flush and use [`mixture`](super::mixture).

/// The probability distribution of requests over keys. Keys with the same probability form one class.
#[derive(Debug, Clone, PartialEq)]
pub struct Popularity {
    pub(super) classes: Vec<Class>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Class {
    /// The probability that a request is for one particular key of this class.
    pub(super) probability: f64,
    pub(super) keys: f64,
    /// The total size of all keys in this class.
    bytes: f64,
}

impl Popularity {
    /// A Zipf distribution: the key of rank `i` is requested in proportion to `i^-alpha`. Every key counts as
    /// one byte.
    pub fn zipf(keys: u32, alpha: f64) -> Self {
        let weights: Vec<f64> = (1..=keys).map(|rank| f64::from(rank).powf(-alpha)).collect();
        // Sum the smallest weights first to limit rounding errors.
        let total: f64 = weights.iter().rev().sum();
        let class = |weight| Class {
            probability: weight / total,
            keys: 1.0,
            bytes: 1.0,
        };
        Self {
            classes: weights.into_iter().map(class).collect(),
        }
    }

    /// Builds the distribution from observed (request count, size in bytes) pairs, one per key.
    #[expect(
        clippy::cast_precision_loss,
        reason = "counts of requests and bytes are far below 2^53"
    )]
    pub fn from_keys(keys: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let mut keys: Vec<(u64, u64)> = keys.into_iter().filter(|&(requests, _)| requests > 0).collect();
        keys.sort_unstable();
        let total: u64 = keys.iter().map(|&(requests, _)| requests).sum();
        let class = |same: &[(u64, u64)]| Class {
            probability: same[0].0 as f64 / total as f64,
            keys: same.len() as f64,
            bytes: same.iter().map(|&(_, bytes)| bytes).sum::<u64>() as f64,
        };
        Self {
            classes: keys.chunk_by(|a, b| a.0 == b.0).map(class).collect(),
        }
    }

    /// Builds the distribution from (weight per key, number of keys) pairs. Weights may have any unit. Every
    /// key counts as one byte.
    pub fn from_classes(classes: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let classes: Vec<(f64, f64)> = classes
            .into_iter()
            .filter(|&(weight, keys)| weight > 0.0 && keys > 0.0)
            .collect();
        let total: f64 = classes.iter().map(|(weight, keys)| weight * keys).sum();
        let class = |(weight, keys)| Class {
            probability: weight / total,
            keys,
            bytes: keys,
        };
        Self {
            classes: classes.into_iter().map(class).collect(),
        }
    }

    /// Che's characteristic time of an LRU that holds `items` keys: the number of requests after which an
    /// unread key is evicted. It is infinite if all keys fit.
    ///
    /// Solves `sum(1 - e^(-p t)) = items` (Che, Tung and Wang 2002). Fricker, Robert and Roberts (2012)
    /// explain why this is so accurate.
    pub fn characteristic_time(&self, items: f64) -> f64 {
        self.time_to_fill(items, |class| class.keys)
    }

    /// Che's characteristic time of an LRU with a capacity in bytes. Solves
    /// `sum(size * (1 - e^(-p t))) = bytes`.
    pub fn characteristic_time_bytes(&self, bytes: f64) -> f64 {
        self.time_to_fill(bytes, |class| class.bytes)
    }

    fn time_to_fill(&self, capacity: f64, size: impl Fn(&Class) -> f64) -> f64 {
        let filled = |time: f64| self.sum(|class| size(class) * -(-class.probability * time).exp_m1());
        if capacity <= 0.0 {
            return 0.0;
        }
        if capacity >= self.sum(&size) {
            return f64::INFINITY;
        }
        least(|time| filled(time) >= capacity)
    }

    /// The steady-state hit rate of an LRU with this characteristic time: `sum(p (1 - e^(-p t)))`. Even
    /// sharding does not change it, so it also applies to a cluster's total capacity.
    pub fn hit_rate_lru(&self, characteristic_time: f64) -> f64 {
        self.hit_rate_cold(f64::INFINITY, characteristic_time)
    }

    /// The best possible hit rate, which a cache gets by always holding the `items` most popular keys.
    pub fn hit_rate_best(&self, items: f64) -> f64 {
        let mut classes: Vec<&Class> = self.classes.iter().collect();
        classes.sort_by(|a, b| b.probability.total_cmp(&a.probability));
        let mut room = items;
        let mut hits = 0.0;
        for class in classes {
            let held = class.keys.min(room);
            hits += held * class.probability;
            room -= held;
        }
        hits
    }

    /// Steady hit rate when nothing is evicted and every fill lives `requests_per_ttl` requests (total rate times TTL):
    /// `sum(p * pT / (1 + pT))`, a fill being followed by `pT` hits on average before the next miss.
    pub fn hit_rate_ttl(&self, requests_per_ttl: f64) -> f64 {
        self.sum(|class| {
            let hits_per_fill = class.probability * requests_per_ttl;
            class.keys * class.probability * hits_per_fill / (1.0 + hits_per_fill)
        })
    }

    /// The hit rate `requests` requests after a full flush: `sum(p (1 - e^(-p min(k, t))))`. Each key is
    /// refilled by its first request.
    pub fn hit_rate_cold(&self, requests: f64, characteristic_time: f64) -> f64 {
        let time = requests.min(characteristic_time);
        self.sum(|class| class.keys * class.probability * -(-class.probability * time).exp_m1())
    }

    /// The mean hit rate of the first `requests` requests after a full flush.
    pub fn hit_rate_cold_mean(&self, requests: f64, characteristic_time: f64) -> f64 {
        let rising = requests.min(characteristic_time);
        // The hits during warm-up are the requests minus the distinct keys seen, because each key misses
        // once.
        let hits = rising - self.sum(|class| class.keys * -(-class.probability * rising).exp_m1());
        let level = requests - rising;
        let hits = if level > 0.0 {
            hits + level * self.hit_rate_lru(characteristic_time)
        } else {
            hits
        };
        hits / requests
    }

    /// Requests until the hit rate is back at `target` (0.95) of warm, after a request-weighted share `cold` of the keys
    /// was lost; 0 if it never falls so low.
    ///
    /// The least `k` with `(1 - f) h_warm + f h_cold(k) >= target * h_warm`; divide by the rate for seconds. `target` is
    /// below 1.
    pub fn recovery_requests(&self, cold: f64, target: f64, characteristic_time: f64) -> f64 {
        let warm = self.hit_rate_lru(characteristic_time);
        let recovered = |requests| {
            cold * (1.0 - self.hit_rate_cold(requests, characteristic_time) / warm) <= 1.0 - target
        };
        if recovered(0.0) { 0.0 } else { least(recovered) }
    }

    /// The total number of extra backing store reads caused by losing a share `cold` of the keys:
    /// `f * integral(h_warm - h_cold)`. If all keys fit in the cache, this equals the number of keys lost.
    pub fn miss_debt(&self, cold: f64, characteristic_time: f64) -> f64 {
        cold * self.sum(|class| {
            let seen = class.probability * characteristic_time;
            let tail = if seen.is_finite() {
                seen * (-seen).exp()
            } else {
                0.0
            };
            class.keys * (-(-seen).exp_m1() - tail)
        })
    }

    pub(super) fn sum(&self, term: impl Fn(&Class) -> f64) -> f64 {
        self.classes.iter().map(term).sum()
    }
}

/// Finds the smallest `x` for which `reached` is true, to six digits, by bisection. `reached` must be
/// monotonic.
fn least(reached: impl Fn(f64) -> bool) -> f64 {
    let mut high = 1.0;
    while !reached(high) {
        high *= 2.0;
        if high == f64::INFINITY {
            return high;
        }
    }
    let mut low = high / 2.0;
    if high == 1.0 {
        low = 0.0;
    }
    while high - low > high * 1e-6 {
        let middle = f64::midpoint(low, high);
        if reached(middle) {
            high = middle;
        } else {
            low = middle;
        }
    }
    high
}
