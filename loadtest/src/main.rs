//! The loadtest program, installed as `hearth`. Without arguments, `loadtest` runs the demo.

mod entry;

use std::process::ExitCode;

fn main() -> ExitCode {
    let args = std::env::args_os().collect();
    match entry::command_line(args, |name| std::env::var(name).ok()) {
        Ok(args) => loadtest::cli::main(args),
        Err(error) => {
            eprintln!("hearth: {error}");
            ExitCode::from(2)
        }
    }
}
