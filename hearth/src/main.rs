//! The program `hearth`, with everything inside.

fn main() -> std::process::ExitCode {
    hearth::main()
}
