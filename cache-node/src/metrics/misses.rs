//! The misses by reason.

use miss_reason::{Reason, Tally};
use service::{exposition::Exposition, metrics};

use crate::miss_reasons::REASONS;

pub(crate) fn write(page: &mut Exposition, misses: &Tally<Reason>) {
    let of = |wanted: Reason| misses.iter().find(|(reason, _)| **reason == wanted);
    let counts = REASONS.map(|reason| (reason.name(), of(reason).map_or(0, |(_, count)| count)));
    metrics! { page;
        counter "cache_node_miss_reasons_total" by "reason" = counts,
            "Misses of gets by their reason, estimated from a sample of keys. Keys that were lost in a restart without --persist count as compulsory.";
    }
}
