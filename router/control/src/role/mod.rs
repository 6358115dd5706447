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
//!     other voters ◀─▶ network ─▶ voting ─▶ office: the seat of an elected member
//! ```

mod known;
mod seal;

mod file;
mod network;

mod state;

mod moves;
mod store;

mod office;
mod voting;

mod rounds;

pub use file::forget;
pub use network::Http;
pub use network::Network;
pub use network::Unanswered;
pub use rounds::Force;
pub use rounds::PromoteError;
pub use seal::Seal;
pub use state::Role;
pub use state::Setup;
