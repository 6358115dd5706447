//! `loadtest ask` and `loadtest leave`: requests to an admin address, for health checks and hooks where there is no curl.

use std::path::PathBuf;
use std::time::Duration;

use service::admin::{Token, client};

use crate::exit::Exit;
use crate::quantity;
use crate::{clock, program};

/// How long one request to leave may last. A router whose machine is lost never closes the connection.
const ATTEMPT_MAX: Duration = Duration::from_secs(10);
/// The pause before a failed request is repeated.
const REST: Duration = Duration::from_millis(500);
/// `leave` gives up when no router has answered for this long, for example because all were removed.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The arguments of `loadtest ask`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct AskArgs {
    /// Admin address and path. Example: 127.0.0.1:9111/readyz
    #[arg(value_name = "HOST:PORT/PATH")]
    pub url: String,
}

/// Sends a GET request and prints the response. Exits with 1 if there is no response or its status is not
/// 2xx.
#[must_use]
pub(crate) fn ask(args: &AskArgs) -> Exit {
    let url = args.url.trim_start_matches("http://");
    let (address, path) = url.split_at(url.find('/').unwrap_or(url.len()));
    let path = if path.is_empty() { "/" } else { path };
    print(client::request("GET", address, path, "", None))
}

/// The arguments of `loadtest leave`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct LeaveArgs {
    /// Name of the server [default: the name of this machine]
    #[arg(value_name = "SERVER")]
    pub server: Option<String>,
    /// Admin address of a router. Example: --router 127.0.0.1:9311
    #[arg(long, value_name = "HOST:PORT")]
    pub router: String,
    /// File with the admin token of the router
    #[arg(long, value_name = "FILE")]
    pub admin_token: Option<PathBuf>,
    /// Longest time to wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = quantity::time)]
    pub within: Duration,
}

/// Asks the router to remove a server from its pools, and waits until the server's items are copied to the
/// other servers.
#[must_use]
pub(crate) fn leave(args: &LeaveArgs) -> Exit {
    let token = match args.admin_token.as_deref().map(Token::new).transpose() {
        Ok(token) => token,
        Err(why) => {
            eprintln!("{}: {why}", program::name());
            return Exit::BadInput;
        }
    };
    let name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let server = args.server.clone().unwrap_or_else(name);
    let body = serde_json::json!({ "server": server }).to_string();
    print(ask_to_leave(args, &body, token.as_ref()))
}

/// Repeats the request until a router confirms or refuses it. Behind a Kubernetes Service, another router takes
/// over when one is replaced.
fn ask_to_leave(args: &LeaveArgs, body: &str, token: Option<&Token>) -> Result<String, client::RequestError> {
    let began = clock::now();
    let router = args.router.as_str();
    let mut answered = began;
    let mut has_warned = false;
    let timeout = || args.within.saturating_sub(began.elapsed()).min(ATTEMPT_MAX);
    loop {
        let error = match client::request_within(timeout(), "POST", router, "/servers/leave", body, token) {
            Err(
                error @ (client::RequestError::Io { .. }
                | client::RequestError::Status {
                    status: 502..=504, ..
                }),
            ) => error,
            outcome => return outcome,
        };
        if client::request_within(timeout(), "GET", router, "/healthz", "", None).is_ok() {
            answered = clock::now();
        } else if !std::mem::replace(&mut has_warned, true) && timeout() > REST {
            eprintln!("{}: {error}; trying again", program::name());
        }
        if timeout() <= REST || answered.elapsed() >= SILENCE_MAX {
            return Err(error);
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "this command has no runtime and nothing else to do"
        )]
        std::thread::sleep(REST);
    }
}

fn print(answer: Result<String, client::RequestError>) -> Exit {
    match answer {
        Ok(answer) => super::print(&answer),
        Err(why) => {
            eprintln!("{}: {why}", program::name());
            Exit::RunError
        }
    }
}
