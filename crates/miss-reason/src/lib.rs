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
pub use note::{Finding, Futile, KeyHash, Note, State, Tick};
pub use reason::{Evidence, Reason, classify};
pub use sample::{Cover, PLACES, Sample};
pub use sentence::{Cause, Causes, add_causes, clause, sentence};
pub use tally::Tally;
