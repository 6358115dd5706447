//! Why `hearth serve` ends without being asked to, or `install` or `uninstall` fails.

use std::process::ExitCode;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The options or the machine must be corrected. The text names the cause and the fix.
    #[error("{0}")]
    Refused(String),
    /// Another attempt may succeed.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Prints the error, and returns the exit code.
    pub(crate) fn report(self) -> ExitCode {
        eprintln!("hearth: {self}");
        match self {
            Self::Refused(_) => ExitCode::from(2),
            Self::Failed(_) => ExitCode::FAILURE,
        }
    }
}
