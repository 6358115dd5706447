//! `hearth top` in a terminal.

use std::process::Command;

use tests::process::{Process, Program};

/// Runs its arguments in a terminal. Once the first screen is there, it freezes the router, waits for the warning, and
/// types `q`.
const OPERATOR: &str = r#"
import os, pty, signal, subprocess, sys, termios
signal.alarm(90)
outer, inner = pty.openpty()
usual = termios.tcgetattr(inner)
top = subprocess.Popen(sys.argv[2:], stdin=inner, stdout=inner)
def wait_for(words):
    shown = b""
    while words not in shown: shown += os.read(outer, 4096)
wait_for(b"q ends")
os.kill(int(sys.argv[1]), signal.SIGSTOP)
wait_for(b"Stale:")
os.write(outer, b"q")
assert top.wait() == 0
assert termios.tcgetattr(inner) == usual
"#;

#[test]
#[ignore = "needs python3"]
fn top_warns_of_a_router_that_hangs_and_q_ends_it_with_the_terminal_restored() {
    if crate::lacks("python3") {
        return;
    }
    let router = Process::start(Program::Router, &["--embedded", "1"]);
    let hearth = Program::Hearth.locate().expect("built");
    let mut operator = Command::new("python3");
    operator
        .args(["-c", OPERATOR, &router.pid().to_string()])
        .arg(hearth);
    let status = operator
        .args(["top", "--router", &router.admin().to_string()])
        .status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{status:?}");
}
