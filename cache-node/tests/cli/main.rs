//! Black-box tests of the program's output and exit codes.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod charts;
mod command_line;
mod files;
mod life;
mod logs;
