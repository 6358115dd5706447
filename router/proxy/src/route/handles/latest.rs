//! LatestRoute sends all keys to one child, chosen by the hash of this host, and fails over to a few others.

use super::failover;
use super::failover::Failover;
use crate::route::config::check::{Checker, Children};
use crate::route::engine::{Blueprint, Built};

/// Default number of children to try, as in mcrouter.
const FAILOVER_COUNT: usize = 5;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct LatestRoute {
    children: Children,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    latest: Latest,
}

/// Settings that this has as a handle and as a hash.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Latest {
    /// Number of children that may be tried. Default: 5.
    failover_count: Option<usize>,
    /// Text that is hashed together with the name of the host and the place of the child.
    #[serde(default)]
    salt: String,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    failover: Failover,
}

pub(crate) fn build(LatestRoute { children, latest }: LatestRoute, checker: &mut Checker<'_>) -> Built {
    over(children.0, latest, checker)
}

pub(crate) fn over(children: Vec<Blueprint>, latest: Latest, checker: &mut Checker<'_>) -> Built {
    // Sort by the hash of (host, child index, salt), highest first. Each host gets its own order, which is
    // stable when children are appended or dropped from the end.
    let host = checker.host_id();
    let salt = &latest.salt;
    let mut order: Vec<(u32, Blueprint)> = children
        .iter()
        .cloned()
        .enumerate()
        .map(|(index, child)| (crc32(&format!("{host}/{index}/{salt}")), child))
        .collect();
    order.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank));
    order.truncate(latest.failover_count.unwrap_or(FAILOVER_COUNT).max(1));
    let chosen = order.into_iter().map(|(_, child)| child).collect();
    let chosen = failover::over(chosen, latest.failover, checker)?;
    Ok(super::host_id::chosen_among(children, chosen, checker))
}

/// CRC-32 (IEEE 802.3). The slow bitwise form is enough for a few children at configuration time.
fn crc32(text: &str) -> u32 {
    !text.bytes().fold(!0_u32, |crc, byte| {
        (0..8).fold(crc ^ u32::from(byte), |crc, _| {
            (crc >> 1) ^ (0xedb8_8320 & (crc & 1).wrapping_neg())
        })
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn crc32_matches_the_standard_check_value() {
        assert_eq!(super::crc32("123456789"), 0xcbf4_3926);
    }
}
