//! Recognises a server among the stray words of a command line.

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
    use super::looks_like_server;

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
