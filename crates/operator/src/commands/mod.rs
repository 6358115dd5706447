//! Carries out the commands: asks the router, and prints what the modules below make of its answers.

mod change;
mod dashboard;
mod init;
mod keys;
mod members;
mod promote;
mod token;
mod wait;
mod watch;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::json;

use crate::args::{Command, Init, Promote, Target, TokenArgs};
use crate::session::{Failure, Session};
use crate::text::{paragraph, printable_json};

/// Runs a command. The exit code is 0 for success, 1 for a failure or a problem of the cluster, and 2 if the input
/// was wrong or not confirmed. `status` returns 3 if it has found no problem, but could not ask all routers.
pub fn run(command: &Command) -> ExitCode {
    run_at(command.target(), |session| carry_out(session, command))
}

/// Runs `hearth promote`, with the exit codes of [`run`].
pub fn run_promote(args: &Promote) -> ExitCode {
    run_at(&args.target, |session| {
        promote::promote(session, args).map(|()| ExitCode::SUCCESS)
    })
}

/// Runs `hearth init`, with the exit codes of [`run`].
pub fn init(args: &Init) -> ExitCode {
    run_at(&args.target, |session| {
        init::init(session, args).map(|()| ExitCode::SUCCESS)
    })
}

/// Runs `hearth token`, with the exit codes of [`run`].
pub fn token(args: &TokenArgs) -> ExitCode {
    token::token(args).map_or_else(|failure| report(&failure), |()| ExitCode::SUCCESS)
}

/// Waits until the member at `admin` may restart. If that takes time, it prints why, and once the `advice`.
///
/// # Errors
/// The member does not answer, or refuses the token.
pub fn await_safe_restart(
    admin: SocketAddr,
    admin_token: Option<PathBuf>,
    advice: &str,
) -> Result<(), String> {
    let target = Target {
        router: Some(admin.to_string()),
        admin_token,
        json: false,
    };
    let waited = Session::new(&target).and_then(|session| wait::until_restart(&session, advice));
    waited.map_err(|failure| failure.to_string())
}

fn report(failure: &Failure) -> ExitCode {
    eprint!("{}", paragraph("hearth: ", &failure.to_string()));
    ExitCode::from(if matches!(failure, Failure::Input(_)) {
        2
    } else {
        1
    })
}

fn run_at(target: &Target, command: impl FnOnce(&Session) -> Result<ExitCode, Failure>) -> ExitCode {
    let outcome = Session::new(target).and_then(|session| {
        let outcome = command(&session);
        session.erase_bar();
        outcome
    });
    outcome.unwrap_or_else(|failure| {
        let code = report(&failure);
        if target.json {
            let mut result = match &failure {
                Failure::Incomplete { result, .. } => (**result).clone(),
                _ => json!({}),
            };
            result["error"] = json!(failure.to_string());
            let _ = service::print(&printable_json(&format!("{result:#}\n")));
        }
        code
    })
}

fn carry_out(session: &Session, command: &Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Status(_) => return watch::status(session),
        Command::Dashboard(_) => dashboard::dashboard(session),
        Command::Top(args) => watch::top(session, args),
        Command::Add(args) => change::add(session, args),
        Command::Remove(args) => change::remove(session, args),
        Command::Replace(args) => change::replace(session, args),
        Command::Wait(args) => wait::wait(session, args),
        Command::Confirm(args) => change::confirm(session, args),
        Command::Abort(args) => change::abort(session, args),
        Command::Key(args) => keys::inspect(session, args),
        Command::Delete(args) => keys::delete(session, args),
    }?;
    Ok(ExitCode::SUCCESS)
}
