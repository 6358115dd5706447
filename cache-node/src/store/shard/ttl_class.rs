//! TTL classes group items with similar TTLs into the same segments. A segment then tends to expire as a
//! whole, so its memory is reclaimed without searching for single expired items.

/// The number of TTL classes into which a shard groups its segments.
pub(super) const CLASSES: usize = 4;

/// The maximum TTL in seconds of each TTL class except the last: 1 minute, 15 minutes and 4 hours. The last
/// class holds longer TTLs and items that never expire.
const LONGEST: [u32; CLASSES - 1] = [60, 15 * 60, 4 * 60 * 60];

/// Returns the TTL class at time `now` for an item that expires at `expires`, where zero means never.
#[inline]
pub(super) fn class_of(expires: u32, now: u32) -> usize {
    if expires == 0 {
        return CLASSES - 1;
    }
    let ttl = expires.saturating_sub(now);
    LONGEST
        .iter()
        .position(|&longest| ttl <= longest)
        .unwrap_or(CLASSES - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_class_follows_the_seconds_left() {
        for (expires, class) in [
            (0, 3),
            (90, 0),
            (160, 0),
            (161, 1),
            (1000, 1),
            (1001, 2),
            (14_500, 2),
            (14_501, 3),
        ] {
            assert_eq!(class_of(expires, 100), class, "expires at {expires}");
        }
    }
}
