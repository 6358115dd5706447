//! Client logins for nodes and routers: the file of users, SASL logins in the binary protocol, and logins in the text
//! protocol. The crate does no network I/O.

mod users;

mod sasl;
pub mod text;

pub use sasl::{Exchange, Verdict};
pub use users::Users;

/// The log message for a login that is refused because the server requires no login. Many clients then
/// disconnect without showing an error.
pub const UNEXPECTED: &str = "refused authentication: the server has no users, so it needs no credentials; remove the user from the client, or start the server with --accept-any-login";
