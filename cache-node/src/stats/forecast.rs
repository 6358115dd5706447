//! `stats forecast`: the predicted misses per second at other memory limits. memcached has no such group.
//! Routers sum their servers' replies to forecast a whole pool.

use bytes::BytesMut;

use super::lines::Lines;
use crate::node::Node;
use crate::reuse::Period;

/// The multiples of the current memory limit that `stats forecast` reports. Consumers interpolate between
/// them.
const FACTORS: [f64; 15] = [
    0.125, 0.25, 0.375, 0.5, 0.625, 0.75, 0.875, 0.9375, 1.0, 1.0625, 1.125, 1.25, 1.5, 1.75, 2.0,
];

/// The same for the lines `lru_misses_per_second`.
const LRU_FACTORS: [f64; 16] = [
    0.125, 0.25, 0.375, 0.5, 0.625, 0.75, 0.875, 1.0, 1.125, 1.25, 1.5, 1.75, 2.0, 2.5, 3.0, 4.0,
];

/// Writes `misses_per_second:0.5` for all keys and `misses_per_second:0.5:user:` for the prefix `user:`.
/// Names that begin with `recent_` cover the last minute instead of the last hour. Writes nothing until enough requests were sampled.
pub(super) fn forecast(node: &Node, out: &mut BytesMut) {
    let Some(forecast) = node.forecast(Period::Hour, &FACTORS) else {
        return;
    };
    let mut lines = Lines::new(out);
    lines.line("gets_per_second", forecast.gets_per_second);
    for (factor, misses) in FACTORS.iter().zip(&forecast.misses) {
        lines.line(&format!("misses_per_second:{factor}"), misses);
    }
    if let Some(recent) = node.forecast(Period::Minute, &FACTORS) {
        lines.line("recent_gets_per_second", recent.gets_per_second);
        for (factor, misses) in FACTORS.iter().zip(&recent.misses) {
            lines.line(&format!("recent_misses_per_second:{factor}"), misses);
        }
    }
    if let Some(misses) = node.misses_lately(&LRU_FACTORS) {
        lines
            .line("sampled_misses", misses.sampled)
            .line("sampled_misses_per_second", misses.all)
            .line("unavoidable_misses_per_second", misses.unavoidable);
        for (factor, misses) in LRU_FACTORS.iter().zip(&misses.of_lru) {
            lines.line(&format!("lru_misses_per_second:{factor}"), misses);
        }
    }
    for (prefix, misses) in &forecast.prefixes {
        for (factor, misses) in FACTORS.iter().zip(misses) {
            let name = format!("misses_per_second:{factor}:{}", prefix.escape_ascii());
            lines.line(&name, misses);
        }
    }
}
