//! Items that only Hearth's own crates use. They may change in any release.

use std::sync::LazyLock;

pub use crate::http_failure::HttpFailure;
pub use crate::system_names::{ask_system, look_up, look_up_in_thread};

/// The version of Hearth, such as `0.2.0`. A build with the variable `HEARTH_COMMIT` adds that: `0.2.0+1a2b3c4d`.
#[must_use]
pub fn version() -> &'static str {
    static VERSION: LazyLock<String> =
        LazyLock::new(|| with_commit(env!("CARGO_PKG_VERSION"), option_env!("HEARTH_COMMIT")));
    &VERSION
}

fn with_commit(release: &str, commit: Option<&str>) -> String {
    match commit.map(str::trim) {
        None | Some("") => release.to_owned(),
        Some(commit) => format!("{release}+{commit}"),
    }
}

/// Whether a word of a command line has the form of a server: `HOST:PORT`, perhaps with a name before it and options
/// behind it.
#[must_use]
pub fn looks_like_server(word: &str) -> bool {
    let mut after_colons = word.split(':').skip(1);
    after_colons.any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))
}

/// The hint for a list of servers that a blank has cut in two.
pub const USE_COMMAS: &str = "separate servers with commas, and without blanks";

#[cfg(test)]
mod tests {
    use super::{looks_like_server, with_commit};

    #[test]
    fn a_known_commit_follows_the_release() {
        assert_eq!(with_commit("1.2.3", Some("1a2b3c4d\n")), "1.2.3+1a2b3c4d");
        assert_eq!(with_commit("1.2.3", Some("")), "1.2.3");
        assert_eq!(with_commit("1.2.3", None), "1.2.3");
    }

    #[test]
    fn a_server_has_a_port() {
        for word in ["h:1", "a=10.0.0.1:11211@zone", "[::1]:11211", ",h:1:ascii:tls"] {
            assert!(looks_like_server(word), "{word}");
        }
        for word in ["router.json", "file:router.json", "builtin:resize", "11211"] {
            assert!(!looks_like_server(word), "{word}");
        }
    }
}
