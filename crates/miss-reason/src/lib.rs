//! Why a read missed. The load tester, the router and `cache-node` collect their own [`Evidence`], and
//! [`classify`] turns it into one [`Reason`].
//!
//! ```
//! use miss_reason::{Evidence, Reason, classify};
//!
//! let evidence = Evidence::NONE.with(Reason::Evicted, true).with(Reason::Expired, true);
//! assert_eq!(classify(evidence), Reason::Expired);
//! assert_eq!(classify(Evidence::NONE), Reason::Unknown);
//! ```

mod note;
mod reason;
mod tally;

mod by_reason;
mod sample;

mod sentence;

pub use by_reason::ByReason;
pub use reason::{Evidence, Reason, classify};

/// The sample of keys that the router and `cache-node` keep, and their advice. Both can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::note::{Finding, Futile, KeyHash, Note, State, Tick};
    pub use crate::sample::{Cover, PLACES, Sample};
    pub use crate::sentence::{Cause, Causes, add_causes, clause, sentence};
    pub use crate::tally::Tally;
}
