//! The program `hearth`. It is `loadtest` under another name, which selects its help and its default command, with two
//! further commands: `serve` runs a router and a server as one member of a cluster, and `init` founds that cluster.
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

mod error;
mod exposure;
mod options;

mod directories;
mod parts;
mod ports;

mod serve;

/// Items that only the program uses. They may change in any release.
#[doc(hidden)]
pub mod internal {
    use std::cell::Cell;
    use std::process::ExitCode;

    use clap::{ArgMatches, CommandFactory as _, FromArgMatches};
    use loadtest::cli::internal::{Addition, start_with};
    use operator::internal::Init;
    use router::embedded::internal::{KeptSockets, take_stored};

    use crate::options::Options;

    thread_local! {
        /// Passes the sockets to `serve`, because the function of an [`Addition`] captures nothing.
        static KEPT_SOCKETS: Cell<KeptSockets> = Cell::default();
    }

    /// Runs the program with the command line and the environment of this process.
    #[must_use]
    pub fn start() -> ExitCode {
        // This comes before the options are parsed, so that a mistake in them refuses the clients too.
        if std::env::args_os()
            .nth(1)
            .is_some_and(|command| command == "serve")
        {
            KEPT_SOCKETS.set(take_stored());
        }
        start_with(&[
            Addition {
                command: Options::command(),
                run: |given| crate::serve::main(&read(given), KEPT_SOCKETS.take()),
            },
            Addition {
                command: Init::command(),
                run: |given| operator::internal::init(&read(given)),
            },
        ])
    }

    fn read<T: FromArgMatches>(given: &ArgMatches) -> T {
        T::from_arg_matches(given).unwrap_or_else(|error| error.exit())
    }
}
