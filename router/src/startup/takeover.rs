//! Takes over from a running router without refusing any client.
//!
//! The new router first lets the old one wait for its lock holders, while that one still gets all clients. It then
//! binds the same ports (`SO_REUSEPORT`), asks the old one to drain, and waits for the
//! state directory and the admin port, which only one router can hold. New clients wait in its accept queue
//! meanwhile. The old router answers its open requests and exits.

use std::path::PathBuf;
use std::time::Duration;

use servers::clock;
use service::admin::Token;
use service::admin::client::{RequestError, request, request_within};

use super::error::StartError;
use crate::timeouts::STALLED_LOCK_HOLD_MAX;

/// Extra time, beyond its drain timeout, that the old router gets to exit during a takeover.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// Poll interval while waiting for the old router to exit.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Admin paths that make a router drain and exit. Earlier releases use the second.
const LEAVE_PATHS: [&str; 2] = ["/drain", "/leave"];

/// Waits until the router with the admin address `predecessor` can stop without a delay. Releases up to 0.4.0 lack the
/// path, and [`ask_to_leave`] reports any other error.
pub(crate) fn prepare(predecessor: &str, token: Option<&Token>) {
    let timeout = STALLED_LOCK_HOLD_MAX + Duration::from_secs(1);
    let _ = request_within(timeout, "POST", predecessor, "/drain/prepare", "", token);
}

/// The state directory and the id of the router with the admin address `predecessor`. Releases up to 0.6.0 name no
/// directory.
pub(super) fn state_of(predecessor: &str, token: Option<&Token>) -> Option<(PathBuf, String)> {
    let answer = request("GET", predecessor, "/invalidations", "", token).ok()?;
    let answer: serde_json::Value = serde_json::from_str(&answer).ok()?;
    Some((
        answer["directory"].as_str()?.into(),
        answer["router"].as_str()?.to_owned(),
    ))
}

/// Asks the router with the admin address `predecessor` to drain and exit.
pub(crate) fn ask_to_leave(predecessor: &str, token: Option<&Token>) -> Result<(), RequestError> {
    let [path, former_path] = LEAVE_PATHS;
    match request("POST", predecessor, path, "", token) {
        Err(RequestError::Status { status: 404, .. }) => {
            request("POST", predecessor, former_path, "", token).map(drop)
        }
        answer => answer.map(drop),
    }
}

/// Retries `attempt` while the old router may still hold what it needs, for at most `timeout`.
pub(crate) fn patiently<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, StartError>,
) -> Result<T, StartError> {
    let deadline = clock::now() + timeout;
    loop {
        match attempt() {
            Err(error) if may_pass(&error) && clock::now() < deadline => {
                std::thread::park_timeout(POLL_EVERY)
            }
            outcome => return outcome,
        }
    }
}

fn may_pass(error: &StartError) -> bool {
    match error {
        StartError::Spool(error) => error.is_retryable(),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::ask_to_leave;

    /// Runs a fake old router that serves only the path `known`. Returns whether the request succeeded, and
    /// the paths requested.
    fn asked(known: &'static str) -> (bool, Vec<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let predecessor = std::thread::spawn(move || {
            let mut asked = Vec::new();
            while asked.len() < 2 && asked.last().is_none_or(|last| last != known) {
                let (mut stream, _) = listener.accept().unwrap();
                let mut request = [0; 1024];
                let length = stream.read(&mut request).unwrap();
                let request = String::from_utf8_lossy(&request[..length]).into_owned();
                let path = request.split(' ').nth(1).unwrap().to_owned();
                let status = if path == known {
                    "202 Accepted"
                } else {
                    "404 Not Found"
                };
                let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
                stream.write_all(answer.as_bytes()).unwrap();
                asked.push(path);
            }
            asked
        });
        let is_obeyed = ask_to_leave(&address, None).is_ok();
        (is_obeyed, predecessor.join().unwrap())
    }

    #[test]
    fn takeover_falls_back_to_the_path_of_earlier_releases() {
        assert_eq!(asked("/drain"), (true, vec!["/drain".to_owned()]));
        let both = ["/drain", "/leave"].map(str::to_owned).to_vec();
        assert_eq!(asked("/leave"), (true, both.clone()));
        assert_eq!(asked("/nothing"), (false, both));
    }
}
