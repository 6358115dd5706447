//! The cas uniques that clients see. Each replica of an item has its own, so that `gets` can read any replica.
//!
//! Two servers can give the same number to different versions of an item. A client therefore gets the number combined
//! with the server's *tag*. The key's first owner has no tag, so its cas uniques are those of a plain server.

/// Tags leave the high bits alone, so that a cas unique stays exact in a floating-point number.
const TAG_BITS: u32 = 52;
/// Some clients keep only 32 bits, so a cas unique that fits them gets only that part of the tag.
const SHORT_MAX: u64 = u32::MAX as u64;
/// Every tag has this bit, which servers reach only after gigabytes of writes.
const MARK_BIT: u32 = 31;

/// The tag of the server with this name. All routers must agree on it.
pub(super) fn tag_of(name: &str) -> u64 {
    placement::spooky64(name.as_bytes()) >> (u64::BITS - TAG_BITS) | 1 << MARK_BIT
}

/// Turns a server's cas unique into the client's, or back. 0 means that the server has none.
pub(super) const fn tagged(unique: u64, tag: u64) -> u64 {
    let short_tag = tag & SHORT_MAX;
    if unique == 0 || unique == short_tag {
        unique
    } else if unique <= SHORT_MAX || unique ^ tag <= SHORT_MAX {
        unique ^ short_tag
    } else {
        unique ^ tag
    }
}

/// How unlikely it is that a server has issued this number. A client's cas unique with the wrong tag removed is large.
pub(super) const fn oddness(untagged: u64) -> u64 {
    untagged >> MARK_BIT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_the_same_in_every_process() {
        assert_eq!(
            [tag_of("a"), tag_of("10.0.0.1:11211")],
            [458_531_129_658_300 | 1 << 31, 735_815_566_283_892 | 1 << 31]
        );
    }

    #[test]
    fn a_tag_can_be_removed_and_keeps_a_unique_within_32_or_53_bits() {
        let tag = tag_of("a");
        let edges = [
            1,
            1 << 30,
            SHORT_MAX,
            1 << 52,
            tag,
            tag & SHORT_MAX,
            tag & !SHORT_MAX,
        ];
        for unique in edges.into_iter().flat_map(|edge| [edge - 1, edge, edge + 1]) {
            let seen = tagged(unique, tag);
            assert_eq!(tagged(seen, tag), unique);
            assert_eq!(seen <= SHORT_MAX, unique <= SHORT_MAX, "{unique}");
            assert_eq!(seen == 0, unique == 0);
            assert!(seen < 1 << 53);
            assert_eq!(tagged(unique, 0), unique);
        }
    }
}
