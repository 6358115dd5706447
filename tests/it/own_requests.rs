//! Watching the servers does not cost routers times servers.

use std::path::Path;
use std::process::Command;

use tests::process::Program;

#[test]
#[ignore = "counts for 30 s"]
fn ten_routers_ask_a_server_for_statistics_at_most_ten_times_a_second() {
    let program = Program::Router.locate().expect("the router is built");
    let output = Command::new("python3")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/own-requests"))
        .arg("10")
        .env("HEARTH_BIN_DIR", program.parent().expect("it lies in a folder"))
        .output();
    let Ok(output) = output else {
        return crate::skipped("the routers' own requests", "no python3 on PATH");
    };
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}
