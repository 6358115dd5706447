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

mod reason;

mod by_reason;

pub use by_reason::ByReason;
pub use reason::{Evidence, Reason, classify};
