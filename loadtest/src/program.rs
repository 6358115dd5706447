//! The name that the program was started under: `loadtest` in a build, `hearth` when installed. Messages use
//! it in suggested commands.

use std::sync::OnceLock;

/// The program's name in a Cargo build, as opposed to an installation.
pub(crate) const BUILT: &str = "loadtest";

static NAME: OnceLock<String> = OnceLock::new();

/// Stores the name that the program was started under. Only the first call has an effect.
pub(crate) fn started_as(name: &str) {
    if !name.is_empty() {
        // If the name is already set, keep it.
        let _ = NAME.set(name.to_owned());
    }
}

/// Returns the program's name, for use in messages and suggested commands.
#[must_use]
pub(crate) fn name() -> &'static str {
    NAME.get().map_or(BUILT, String::as_str)
}
