//! Random numbers for jitter, choices and identifiers. Do not use them for secrets.

/// Returns a random 64-bit number.
pub fn u64() -> u64 {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return crate::simulation::random();
    }
    rand::random()
}

/// Returns a random number from 0 up to, but not including, 1.
pub fn unit() -> f64 {
    const BITS: u32 = f64::MANTISSA_DIGITS;
    (u64() >> (64 - BITS)) as f64 / (1_u64 << BITS) as f64
}

/// Returns a random number from 0 up to, but not including, `n`. Returns 0 if `n` is 0.
pub fn below(n: usize) -> usize {
    usize::try_from((u128::from(u64()) * n as u128) >> 64).unwrap_or(0)
}
