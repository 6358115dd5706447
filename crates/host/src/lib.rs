//! What a program gets from its machine: time, random numbers and files. Code that takes them from here also
//! runs in the simulation.
//!
//! ```
//! let start = host::clock::now();
//! assert!(host::random::below(6) < 6);
//! assert!(host::clock::now() >= start);
//! ```

pub mod clock;
pub mod disk;
pub mod random;

/// Whether the simulation has taken out this rule, to prove that it notices. Always false in a program.
#[inline(always)]
pub fn without(_rule: &str) -> bool {
    false
}
