//! Runs the commands and files of the manual, with `tests/recipes/run`.

use std::process::Command;

use tests::process::Program;

use crate::manual::root;

/// The script's exit code if a page needs something that this machine lacks.
const SKIPPED: i32 = 77;

#[test]
#[ignore = "needs namespaces"]
fn each_block_of_the_manual_does_what_its_page_says_or_is_listed_as_untested() {
    if crate::lacks("python3") {
        return;
    }
    let router = Program::Router.locate().expect("a router");
    let output = Command::new(root().join("tests/recipes/run"))
        .env("HEARTH_BIN_DIR", router.parent().expect("a folder"))
        .output()
        .expect("Python starts");
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    let (passed, others): (Vec<_>, Vec<_>) = said.lines().partition(|line| line.starts_with("ok "));
    if output.status.code() == Some(SKIPPED) {
        return crate::skipped("some pages of the manual", &others.join("; "));
    }
    assert!(output.status.success(), "{}", others.join("\n"));
    assert!(passed.len() > 30, "{said}");
}
