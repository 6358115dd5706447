//! The coordinator as a role that moves between routers. [`decisions::role`] has the rules, and this module
//! carries them out.
//!
//! The rest of the router sees one store of records, wherever that is served:
//!
//! ```text
//! control loop, ledger ─▶ store ─▶ seat ─▶ this router's own store, or the coordinator's admin port
//!                                   ▲
//!     other routers ◀─▶ network ─▶ rounds ─▶ moves: follow, resume, found, promote, hand over
//!     servers ◀─▶ ledger ◀─▶ state ─┘          └─▶ file
//! ```

mod known;
mod seal;

mod file;
mod network;

mod state;

mod moves;
mod store;

mod rounds;

pub(crate) use file::forget;
pub(crate) use network::{Http, Network, Unanswered};
pub(crate) use rounds::{Force, PromoteError};
pub(crate) use seal::Seal;
pub(crate) use state::{Role, Setup};
