//! Estimates how long the copying of a change will take.

/// The paces of a quick and of a slow copy, in items per second. A large item counts as one for each `ITEM_BYTES`.
const RATE_QUICK: u64 = 250_000;
const RATE_SLOW: u64 = 20_000;
const ITEM_BYTES: u64 = 4096;

/// The time for these items and bytes from each server, at the quick pace and at the slow one. `rate` is
/// `--migration-rate`.
pub fn expected_seconds(servers: &[(u64, u64)], rate: Option<u32>) -> [u64; 2] {
    let work: u64 = servers
        .iter()
        .map(|(items, bytes)| items + bytes / ITEM_BYTES)
        .sum();
    let fastest = work.div_ceil(RATE_QUICK);
    let Some(rate) = rate else {
        return [fastest, work.div_ceil(RATE_SLOW)];
    };
    let longest = servers.iter().map(|(items, _)| items.div_ceil(rate.into())).max();
    [fastest.max(longest.unwrap_or(0)); 2]
}
