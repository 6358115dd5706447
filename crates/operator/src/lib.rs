//! The operator's commands of `hearth`. They act on a cluster through the admin address of one router.
//!
//! The modules up to `status` turn the router's answers into decisions and text, and do no I/O.

mod args;
mod cures;
mod text;

mod coordinator;
mod delete;
mod key;
mod preview;
mod progress;
mod top;

mod status;

mod session;
mod terminal;

mod commands;

pub use args::Command;
pub use commands::run;

/// Items that only Hearth's own crates use. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::args::{Init, Promote};
    pub use crate::commands::{init, run_promote};
    pub use crate::status::findings::findings;

    /// Sends `GET path` to the router that the operator's commands would ask.
    ///
    /// # Errors
    /// Says why there is no answer, and what to do.
    pub fn get(
        router: Option<String>,
        admin_token: Option<std::path::PathBuf>,
        path: &str,
    ) -> Result<serde_json::Value, String> {
        let target = crate::args::Target {
            router,
            admin_token,
            json: false,
        };
        let answer = crate::session::Session::new(&target).and_then(|session| session.get(path));
        answer.map_err(|failure| failure.to_string())
    }
}
