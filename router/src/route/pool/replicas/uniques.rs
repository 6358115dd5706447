//! The cas uniques that clients see. Each replica of an item has its own, so that `gets` can read any replica.
//!
//! Two servers can give the same number to different versions of an item. A client therefore gets the number combined
//! with the server's *tag*. The key's first owner has no tag, so its cas uniques are those of a plain server.

/// Tags leave the high bits alone, so that a cas unique stays exact in a floating-point number.
const TAG_BITS: u32 = 52;

/// The tag of the server with this name. All routers must agree on it.
pub(super) fn tag_of(name: &str) -> u64 {
    cluster::spooky64(name.as_bytes()) >> (u64::BITS - TAG_BITS)
}

/// Turns a server's cas unique into the client's, or back. 0 means that the server has none.
pub(super) const fn tagged(unique: u64, tag: u64) -> u64 {
    if unique == 0 { 0 } else { unique ^ tag }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_the_same_in_every_release() {
        assert_eq!(
            [tag_of("a"), tag_of("10.0.0.1:11211")],
            [458_531_129_658_300, 735_815_566_283_892]
        );
    }
}
