//! The `cache-node` binary. All logic is in the library, which `loadtest` also uses.

use std::process::ExitCode;

fn main() -> ExitCode {
    cache_node::embedded::process_main(std::env::args_os())
}
