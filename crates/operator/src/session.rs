//! The I/O of one command: requests to the router, the terminal, and pauses.

use std::cell::Cell;
use std::io::{self, IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use admin_api::member::Member;
use admin_api::refusal::{Code, Refusal};
use serde::de::DeserializeOwned;
use serde_json::Value;
use service::HttpFailure;
use service::admin::client::{RequestError, request_within};
use service::admin::{OWN_TOKEN, Token};

use crate::args::Target;
use crate::text::{paragraph, printable_json};

/// Longer than the router takes for its slowest answer, which may wait for DNS.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The status of a resize that the router has not begun, because it does not know yet whether another router still runs.
const TOO_EARLY: u16 = 425;
const TOO_EARLY_MAX: Duration = Duration::from_secs(40);
/// The router that a command asks if none is named.
pub(crate) const USUAL_ROUTER: &str = "127.0.0.1:9311";
/// How long a command waits to learn whether its router is a lone member.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const ERASE_LINE: &str = "\r\x1b[K";

/// Why a command failed, by what the user can do next.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The command must be corrected or confirmed. Nothing was changed.
    #[error("{0}")]
    Input(String),
    /// The router did not answer, or not yet. The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Failed(String),
    /// The command has done a part of its work. `result` describes that part for `--json`.
    #[error("{why}")]
    Incomplete { why: String, result: Box<Value> },
}

#[derive(Clone)]
pub(crate) struct Session {
    pub address: String,
    /// Whether the user has named the router.
    is_named: bool,
    token: Option<Token>,
    pub is_json: bool,
    /// Whether the last line of the terminal is a progress bar.
    has_bar: Cell<bool>,
}

impl Session {
    pub(crate) fn new(target: &Target) -> Result<Self, Failure> {
        let named = target
            .router
            .as_deref()
            .map(str::trim)
            .filter(|named| !named.is_empty());
        let address = named
            .unwrap_or(USUAL_ROUTER)
            .trim_start_matches("http://")
            .trim_end_matches('/');
        if address
            .rsplit_once(':')
            .is_none_or(|(_, port)| port.parse::<u16>().is_err())
        {
            let why = "name the admin address of a router: --router HOST:PORT, or HEARTH_ROUTER=HOST:PORT";
            return Err(Failure::Input(why.to_owned()));
        }
        let token = target.admin_token.as_deref().map(Token::new).transpose();
        Ok(Self {
            address: address.to_owned(),
            is_named: named.is_some(),
            token: token
                .map_err(|why| Failure::Input(why.to_string()))?
                .or_else(|| token_of_lone_member(address))
                .or_else(Token::usual),
            is_json: target.json,
            has_bar: Cell::new(false),
        })
    }

    /// The same session with another router of the cluster.
    pub(crate) fn at(&self, address: &str) -> Self {
        Self {
            address: address.to_owned(),
            is_named: true,
            ..self.clone()
        }
    }

    pub(crate) fn token_file(&self) -> Option<&Path> {
        self.token.as_ref().map(Token::file)
    }

    pub(crate) fn get(&self, path: &str) -> Result<Value, Failure> {
        self.request("GET", path, "")
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value, Failure> {
        self.request("POST", path, &body.to_string())
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Result<Value, Failure> {
        let ask = || request_within(TIMEOUT, method, &self.address, path, body, self.token.as_ref());
        let is_early = |answer: &Result<_, _>| {
            matches!(
                answer,
                Err(RequestError::Status {
                    status: TOO_EARLY,
                    ..
                })
            )
        };
        let deadline = host::clock::now() + TOO_EARLY_MAX;
        let mut answer = ask();
        if is_early(&answer) {
            let why =
                "another router has used these servers lately, and may still run. This takes up to 25 s.";
            self.remark(&paragraph("Waiting: ", why));
        }
        while is_early(&answer) && host::clock::now() < deadline {
            pause(Duration::from_secs(1));
            answer = ask();
        }
        let answer = answer.map_err(|error| self.explain(error))?;
        serde_json::from_str(&answer).map_err(|_no_json| self.no_router())
    }

    fn no_router(&self) -> Failure {
        Failure::Input(format!(
            "{} is not the admin address of a router. Use the address of its option --admin",
            self.address
        ))
    }

    fn explain(&self, error: RequestError) -> Failure {
        let address = &self.address;
        let (status, body) = match error {
            RequestError::Io { source, .. } if HttpFailure::of(&source) == Some(HttpFailure::NoHttp) => {
                return self.no_router();
            }
            // A port for clients closes the connection when it gets HTTP. So does a router that stops.
            RequestError::Io { source, .. } if HttpFailure::of(&source) == Some(HttpFailure::ClosedEarly) => {
                let why = format!(
                    "{address} has closed the connection. Is it the --admin address of a running router?"
                );
                return Failure::Unavailable(why);
            }
            RequestError::Io { source, .. } if !self.is_named => {
                return Failure::Unavailable(format!(
                    "no router answers at {address}: {source}. Start `hearth serve` or the router on this machine, or name the admin address of a router with --router HOST:PORT, or HEARTH_ROUTER=HOST:PORT"
                ));
            }
            RequestError::Io { source, .. } => {
                return Failure::Unavailable(format!("the router at {address} is unreachable: {source}"));
            }
            RequestError::Status { status, body, .. } => (status, body),
        };
        let refusal = serde_json::from_str::<Refusal>(&body)
            .ok()
            .filter(|refusal| !refusal.error.is_empty());
        let code = refusal.as_ref().map(|refusal| refusal.code);
        let is_routers = refusal.is_some();
        let why = refusal.map_or(body, |refusal| refusal.error);
        match status {
            401 => Failure::Input(match self.token_file() {
                None => "the router needs its token, and this user can read none: add --admin-token FILE, set HEARTH_ADMIN_TOKEN_FILE, or run this as root on a member".to_owned(),
                Some(file) => format!(
                    "the router needs its token, and has not accepted that of {}: give the current one as --admin-token FILE. If the router still runs 0.6.0, use the `hearth` of that release",
                    file.display()
                ),
            }),
            404 if code == Some(Code::UnknownPath) => Failure::Failed(format!(
                "the router at {address} is too old for this command: upgrade it"
            )),
            404 if !is_routers => self.no_router(),
            400..500 => Failure::Input(why),
            _ => Failure::Unavailable(why),
        }
    }

    /// Prints a part of the result for people. With `--json` it prints nothing.
    pub(crate) fn say(&self, text: &str) {
        if !self.is_json {
            self.erase_bar();
            // The command goes on if nobody reads its output.
            let _ = service::print(text);
        }
    }

    /// Prints what the user must know before a step. With `--json` it goes to the standard error.
    pub(crate) fn inform(&self, facts: &str) {
        match self.is_json {
            true => self.remark(facts),
            false => self.say(facts),
        }
    }

    /// Prints the result: `json` with `--json`, and else `text`.
    pub(crate) fn result(&self, json: &Value, text: &str) {
        self.erase_bar();
        let json = self.is_json.then(|| printable_json(&format!("{json:#}\n")));
        let _ = service::print(json.as_deref().unwrap_or(text));
    }

    /// Prints a message that is no part of the result.
    pub(crate) fn remark(&self, text: &str) {
        self.erase_bar();
        let _ = write!(io::stderr(), "{text}");
    }

    /// Draws a progress bar over the last one. Returns false if there is no terminal for it.
    pub(crate) fn draw(&self, bar: &str) -> bool {
        if io::stderr().is_terminal() {
            self.remark(bar);
            self.has_bar.set(true);
        }
        self.has_bar.get()
    }

    pub(crate) fn erase_bar(&self) {
        if self.has_bar.take() {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
    }

    /// Asks a question, and fails unless the answer is yes.
    pub(crate) fn ask(&self, question: &str) -> Result<(), Failure> {
        self.remark(&format!(
            "{} ",
            paragraph("", &format!("{question} [y/N]")).trim_end()
        ));
        let mut answer = String::new();
        let length = io::stdin().read_line(&mut answer).unwrap_or(0);
        if length == 0 || !io::stdin().is_terminal() {
            self.remark("\n");
        }
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ if length == 0 => Err(Failure::Input(
                "nothing was changed. In a script, add --yes".to_owned(),
            )),
            _ => Err(Failure::Input("nothing was changed".to_owned())),
        }
    }
}

/// The token that a lone member on this machine has created in its state directory, if this user may read it. Any program
/// can listen there, so no file of another name is read.
pub(crate) fn token_of_lone_member(address: &str) -> Option<Token> {
    let is_loopback = address
        .parse()
        .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if !is_loopback && !address.starts_with("localhost:") {
        return None;
    }
    let answer = request_within(LOOKUP_TIMEOUT, "GET", address, "/member", "", None).ok()?;
    let file = serde_json::from_str::<Member>(&answer).ok()?.token_file?;
    Token::new(Some(Path::new(&file)).filter(|file| file.ends_with(OWN_TOKEN))?).ok()
}

/// Reads the parts of an answer that a command needs.
pub(crate) fn read<T: DeserializeOwned>(answer: &Value) -> Result<T, Failure> {
    T::deserialize(answer).map_err(|why| Failure::Failed(format!("cannot read the router's answer: {why}")))
}

#[expect(
    clippy::disallowed_methods,
    reason = "a command has one thread and no runtime"
)]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Sends `GET path` to the router that the operator's commands would ask.
///
/// # Errors
/// Says why there is no answer, and what to do.
pub fn get(
    router: Option<String>,
    admin_token: Option<std::path::PathBuf>,
    path: &str,
) -> Result<Value, String> {
    let target = Target {
        router,
        admin_token,
        json: false,
    };
    let answer = Session::new(&target).and_then(|session| session.get(path));
    answer.map_err(|failure| failure.to_string())
}
