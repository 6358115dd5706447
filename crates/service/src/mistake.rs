//! Shortens a clap error to one line. It drops the usage block and rewords the messages of Rust's number and
//! address parsers.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Error messages of Rust's parsers, each with a replacement that users understand.
const PARSERS: [(&str, &str); 6] = [
    ("invalid digit found in string", "expected a whole number"),
    (
        "cannot parse integer from empty string",
        "expected a whole number",
    ),
    (
        "number too large to fit in target type",
        "the number is too large",
    ),
    ("invalid float literal", "expected a number"),
    (
        "invalid IP address syntax",
        "expected an IP address, such as 127.0.0.1",
    ),
    (
        "invalid socket address syntax",
        "expected an address and a port, such as 127.0.0.1:9101",
    ),
];

/// Formats a command line error as one line, including clap's tip if there is one.
#[must_use]
pub fn mistake(error: &Error) -> String {
    let text = error.to_string();
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    let wanted = lines.take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"));
    let words: Vec<&str> = wanted.collect();
    let mut message = words.join("; ").split_whitespace().collect::<Vec<_>>().join(" ");
    for (parser, meaning) in PARSERS {
        message = message.replace(parser, meaning);
    }
    message.trim_start_matches("error: ").to_owned()
}

/// Returns the unexpected positional argument, if that is what caused the error.
#[must_use]
pub fn stray_word(error: &Error) -> Option<&str> {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(word))
            if error.kind() == ErrorKind::UnknownArgument && !word.starts_with('-') =>
        {
            Some(word)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, value_parser};

    fn error(words: &[&str]) -> clap::Error {
        let port = Arg::new("port").long("port").value_parser(value_parser!(u16));
        let command = Command::new("program").arg(port);
        command.try_get_matches_from(words).unwrap_err()
    }

    #[test]
    fn an_error_is_reported_in_one_plain_line() {
        let message = super::mistake(&error(&["program", "--port", "x"]));
        assert!(
            message.contains("'x'") && message.contains("whole number"),
            "{message}"
        );
        assert!(
            !message.contains('\n') && !message.contains("--help"),
            "{message}"
        );
    }

    #[test]
    fn an_unexpected_positional_argument_is_detected() {
        assert_eq!(super::stray_word(&error(&["program", "a.json"])), Some("a.json"));
        assert_eq!(super::stray_word(&error(&["program", "--prt", "1"])), None);
        assert_eq!(super::stray_word(&error(&["program", "--port", "x"])), None);
    }
}
