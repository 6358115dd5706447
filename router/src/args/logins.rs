//! Keeps the user names and passwords in command-line URLs out of debug output.

use std::fmt;

use super::Options;

/// The debug output shows only a few command-line options, because others are URLs that can contain
/// passwords.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("config", &self.config)
            .field("coordinator", &self.coordinator)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::Options;

    #[test]
    fn options_and_their_errors_show_no_password() {
        for url in [
            "postgres://u:Xk9/@Xk9@h/d",
            "etcd://u:Xk9,Xk9@h:1",
            "u:Xk9@h:1",
            "x://u@h?password=Xk9@Xk9",
        ] {
            for flag in ["--database", "--databse", "--coordinator", "--port", "--"] {
                for words in [vec![flag, url], vec![&format!("{flag}={url}")]] {
                    let start = ["router", "--sharded", "h:1", "--invalidation-rules", "r"];
                    let shown = format!("{:?}", Options::read(start.into_iter().chain(words)));
                    assert!(!shown.contains("Xk9"), "{shown}");
                }
            }
        }
    }
}
