//! Lets the linker put the functions of a request side by side. The build scripts of the programs use it.
//!
//! On an ordinary day, a thread sleeps between two requests and wakes with cold caches. Each page of code that it then
//! touches costs more than the instructions on it. `tests/bench/link-order` writes the list in `hot.ld`. A function
//! that the list lacks stays where it was, so an outdated list only costs CPU time.

use std::env::var;
use std::path::PathBuf;
use std::process::Command;

const ARGUMENT: &str = concat!("-T", env!("CARGO_MANIFEST_DIR"), "/hot.ld");

/// Passes the list to the linker of a release build, if that can read it.
pub fn apply() {
    println!("cargo::rerun-if-changed=build.rs");
    let is = |name, value| var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") && links() == Some(true) {
        println!("cargo::rustc-link-arg-bins={ARGUMENT}");
    }
}

/// Links an empty program with the list. Some linkers, such as mold and gold, refuse it.
fn links() -> Option<bool> {
    let directory = PathBuf::from(var("OUT_DIR").ok()?);
    std::fs::write(directory.join("probe.rs"), "fn main() {}").ok()?;
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let output = Command::new(var("RUSTC").ok()?)
        .current_dir(directory)
        .args(["probe.rs", "--target", &var("TARGET").ok()?])
        .args(flags.split_terminator('\x1f'))
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .arg(format!("-Clink-arg={ARGUMENT}"))
        .output();
    Some(output.ok()?.status.success())
}
