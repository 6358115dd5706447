//! Explains a wrong command line where clap's own tip would mislead.

use clap::Error;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use service::mistake::{mistake, stray_word};
use service::{USE_COMMAS, looks_like_server};

/// What other programs call their list of servers.
const FOREIGN_LISTS: [&str; 8] = [
    "--server",
    "--servers",
    "--node",
    "--nodes",
    "--backend",
    "--backends",
    "--hosts",
    "--upstream",
];

/// The error in one line, with a hint.
pub(crate) fn explain(error: &Error) -> String {
    if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
        && error.kind() == ErrorKind::UnknownArgument
        && FOREIGN_LISTS.contains(&option.as_str())
    {
        return format!(
            "unexpected argument '{option}' found; write --sharded SERVERS to spread the keys over them, or \
             --replicated SERVERS to store each key on all"
        );
    }
    let message = mistake(error);
    match stray_word(error) {
        Some(word) if looks_like_server(word) || word.contains(',') => {
            format!("{message}; {USE_COMMAS}: --sharded HOST:PORT,HOST:PORT")
        }
        Some(word) => format!("{message}; for a configuration file, write -c {word}"),
        None => message,
    }
}

#[cfg(test)]
mod tests {
    use super::explain;
    use crate::args::Options;

    #[test]
    fn servers_in_the_wrong_place_get_the_option_that_takes_them() {
        for (line, hint) in [
            ("--servers h:1", "--sharded SERVERS"),
            ("--nodes=h:1,h:2", "--replicated SERVERS"),
            ("--sharded h:1 h:2", "commas"),
            ("--replicated h:1, b=h:2", "commas"),
            ("--sharded h:1 , h:2", "commas"),
            ("h:1,h:2", "--sharded"),
            ("-l 127.0.0.1:11311", "-l 127.0.0.1 -p 11311"),
            ("router.json", "-c router.json"),
        ] {
            let words = ["router"].into_iter().chain(line.split(' '));
            let text = explain(&Options::read(words).unwrap_err());
            assert!(text.contains(hint) && !text.contains("similar"), "{line}: {text}");
            assert_eq!(text.contains("-c "), line.ends_with(".json"), "{line}: {text}");
        }
    }
}
