//! Jump consistent hash (Lamping and Veach, 2014, arXiv:1406.2294) maps a 64-bit key hash to one of `n`
//! buckets.
//!
//! Buckets are list positions. Adding or removing servers **at the end** moves the minimum number of keys.
//! Removing a server from the middle shifts all later servers and moves about half of all keys.

/// The bucket, below `buckets`, that owns `key`. `buckets` is at least 1.
///
/// This follows the paper's arithmetic exactly (a 64-bit linear congruential generator, one double division
/// per jump), because different rounding would place keys differently.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "the paper's own casts; a jump that counts is below `buckets`, which is 32 bits"
)]
pub(super) fn bucket(mut key: u64, buckets: u32) -> u32 {
    const LCG: u64 = 2_862_933_555_777_941_757;
    let buckets = f64::from(buckets);
    let mut owner = 0.0;
    let mut next = 0.0;
    while next < buckets {
        owner = next;
        key = key.wrapping_mul(LCG).wrapping_add(1);
        next = ((owner + 1.0) * ((1_u64 << 31) as f64 / ((key >> 33) + 1) as f64)).floor();
    }
    owner as u32
}
