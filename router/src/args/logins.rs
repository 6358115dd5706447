//! Keeps the user names and passwords in command-line URLs out of error messages and debug output.

use std::ffi::OsString;
use std::fmt;

use service::logins::without_login;

use super::Options;

/// Returns clap's error for the command line with user names and passwords removed, because clap quotes the
/// arguments that it rejects.
pub(super) fn error_without_logins(args: &[OsString], error: clap::Error) -> clap::Error {
    let hidden = args
        .iter()
        .map(|arg| without_login(&arg.to_string_lossy()).into());
    let hidden: Vec<OsString> = hidden.collect();
    if hidden == args {
        return error;
    }
    let again = Options::read_words(hidden).err();
    again.unwrap_or_else(|| clap::Error::new(error.kind()))
}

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
