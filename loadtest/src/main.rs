//! The program `loadtest`. Without arguments, it runs the demo.

fn main() -> std::process::ExitCode {
    loadtest::cli::start()
}
