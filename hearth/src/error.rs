//! Why `hearth serve` ends without being asked to.

use std::process::ExitCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The options or the machine must be corrected. The text names the cause and the fix.
    #[error("{0}")]
    Refused(String),
    /// Another start may succeed.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Refused(_) => ExitCode::from(2),
            Self::Failed(_) => ExitCode::FAILURE,
        }
    }
}
