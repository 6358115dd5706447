//! The program `loadtest`. Without arguments, it runs the demo.

fn main() -> std::process::ExitCode {
    loadtest::main(std::env::args_os().collect())
}
