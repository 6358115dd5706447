//! Taking over from a running router without a moment in which nobody takes clients.
//!
//! The successor opens its listeners beside its predecessor's (`SO_REUSEPORT`), tells it to leave, and waits for what
//! only one of them can have: the spool and the admin port. New clients wait in the successor's queue meanwhile; the
//! predecessor answers what it was asked and closes.

use std::time::Duration;

use servers::clock;
use service::admin::Token;
use service::admin::client::{RequestError, request};

/// How much longer than its drain timeout a predecessor may take.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// How often it is looked whether the predecessor is gone.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// How a predecessor is told to drain and end; the second path is that of earlier releases.
const LEAVE_PATHS: [&str; 2] = ["/drain", "/leave"];

/// Has the router whose admin port is at `predecessor` drain and end.
pub(crate) fn ask_to_leave(predecessor: &str, token: Option<&Token>) -> Result<(), RequestError> {
    let [path, former_path] = LEAVE_PATHS;
    match request("POST", predecessor, path, "", token) {
        Err(RequestError::Status { status: 404, .. }) => {
            request("POST", predecessor, former_path, "", token).map(drop)
        }
        answer => answer.map(drop),
    }
}

/// Tries until it succeeds or `patience` is over.
pub(crate) fn patiently<T, E>(patience: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let deadline = clock::now() + patience;
    loop {
        match attempt() {
            Err(_) if clock::now() < deadline => std::thread::park_timeout(LOOK_EVERY),
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use super::ask_to_leave;

    /// A predecessor that knows only `known`; what it was asked.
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
    fn a_predecessor_of_an_earlier_release_is_asked_in_its_words() {
        assert_eq!(asked("/drain"), (true, vec!["/drain".to_owned()]));
        let both = ["/drain", "/leave"].map(str::to_owned).to_vec();
        assert_eq!(asked("/leave"), (true, both.clone()));
        assert_eq!(asked("/nothing"), (false, both));
    }
}
