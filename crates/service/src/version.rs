//! The version that the programs report.

use std::sync::LazyLock;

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

#[cfg(test)]
mod tests {
    use super::with_commit;

    #[test]
    fn a_known_commit_follows_the_release() {
        assert_eq!(with_commit("1.2.3", Some("1a2b3c4d\n")), "1.2.3+1a2b3c4d");
        assert_eq!(with_commit("1.2.3", Some("")), "1.2.3");
        assert_eq!(with_commit("1.2.3", None), "1.2.3");
    }
}
