//! `-d`: runs in the background. The parent starts a child process and exits once the child accepts clients.
//! If the child fails to start, the parent exits with the child's code.

use std::fs::OpenOptions;
use std::io::{self, BufRead as _, BufReader};
use std::process::{Child, Command, ExitCode, Stdio};

use rustix::process::setsid;
use rustix::stdio::{dup2_stderr, dup2_stdout};

/// Starts a detached child with the same command line and waits until it is ready or exits.
pub(super) fn start() -> ExitCode {
    match spawn().and_then(until_ready) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("cache-node: cannot start in the background: {error}");
            ExitCode::FAILURE
        }
    }
}

fn spawn() -> io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--detached")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
}

fn until_ready(mut child: Child) -> io::Result<ExitCode> {
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line)?;
    }
    if line.starts_with("ready") {
        let _nobody_reads = service::print(&line);
        return Ok(ExitCode::SUCCESS);
    }
    let code = child.wait()?.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Leaves the terminal's session, so that closing the terminal does not stop the node.
pub(super) fn leave_session() {
    // `setsid` fails only for a process that already leads its group or session.
    let _leads_already = setsid();
}

/// Which inherited output streams stay open after detaching.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    /// Keep standard error open for the log (`-v`), as memcached does.
    Log,
    /// No output stream stays open, so that a caller waiting for end of output can continue.
    Nothing,
}

/// Redirects the inherited output streams to `/dev/null`, after the `ready` line.
pub(super) fn release_streams(keep: Keep) {
    let Ok(nothing) = OpenOptions::new().write(true).open("/dev/null") else {
        return;
    };
    // If redirecting to `/dev/null` fails, the streams stay open, and a caller that waits for end of output
    // waits longer.
    let _stays = dup2_stdout(&nothing);
    if keep == Keep::Nothing {
        let _stays = dup2_stderr(&nothing);
    }
}
