//! Copies the items of one server in the background, to their new owners and to owners that lack them. It talks to the
//! servers directly, with the same placeholders as a get that misses (see `route::pool::copy`).
//!
//! ```text
//! key list ─▶ moves: who needs the key ─▶ lanes, each with its own connections ─▶ batch ─▶ portions
//! ```
//!
//! Without a key list, the reads of clients move the items, and `on_demand` decides when that is enough.

mod batch;
mod estimate;
mod hits;
mod listed;
mod moves;
mod new_owner;
mod on_demand;
mod progress;
mod seen;
mod source;
mod unlisted;
mod usage;

pub use estimate::expected_seconds;
pub use hits::own_hits;
pub(super) use moves::Need;
pub use new_owner::holds_placeholders;
pub(super) use progress::Copying;
pub(super) use source::{Allowance, Source, mend};
