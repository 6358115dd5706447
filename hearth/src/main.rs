//! The program `hearth`, with everything inside. It is `loadtest` under another name, which selects its help and
//! its default command.

fn main() -> std::process::ExitCode {
    loadtest::cli::start()
}
