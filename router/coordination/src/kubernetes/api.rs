//! A client for the Kubernetes API. In a pod, it uses the pod's service account.

use std::fs;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use servers::clock;
use servers::tls::{ReloadMode, ServerFiles, Tls};
use service::http::{Lines, Response};
use tokio::time::timeout;
use url::Url;

use crate::http::{Answer, PROMPT_MAX, Question, REPLY_TIMEOUT, Secured, Servers};
use crate::store::StoreError;

/// The directory with the token, the namespace and the CA certificate of the pod's service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// How much longer than its timeout a watch may last before the connection counts as dead.
const WATCH_MARGIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Api {
    servers: Servers,
    tls: Tls,
    /// How long the last write took that succeeded or timed out.
    write_time: Mutex<Duration>,
}

impl Api {
    /// A client for the API at `url`. The default is the cluster that this pod runs in.
    pub fn new(url: Option<&str>, tls: &Tls) -> Result<Self, String> {
        let in_a_pod = || {
            let [host, port] =
                ["HOST", "PORT"].map(|part| std::env::var(format!("KUBERNETES_SERVICE_{part}")));
            Some(format!("https://{}", with_port(&host.ok()?, port.ok()?)))
        };
        let url = url.map(str::to_owned).or_else(in_a_pod);
        let url = url.ok_or("this is no pod of Kubernetes: --kubernetes-api URL says where its API is")?;
        let (address, is_secure) = api_address(&url)?;
        let secured = is_secure.then(|| Secured {
            tls: tls.clone(),
            files: ServerFiles {
                ca: Some(Path::new(ACCOUNT).join("ca.crt")),
                ..ServerFiles::default()
            },
        });
        Ok(Self {
            servers: Servers::new(vec![address], secured),
            tls: tls.clone(),
            write_time: Mutex::default(),
        })
    }

    pub async fn ask(&self, question: Question<'_>) -> Result<Answer, StoreError> {
        let answer = self.respond(question).await.map(|response| response.answer);
        if answer.is_err() {
            // A server that does not answer reads either is not slow, but gone.
            *self.write_time.lock() = Duration::ZERO;
        }
        answer
    }

    /// Sends a write. It has more timeout if the last one was slow.
    pub(super) async fn write(&self, method: &str, path: &str, body: &str) -> Result<Answer, StoreError> {
        let timeout = (self.write_time() * 3).clamp(REPLY_TIMEOUT, PROMPT_MAX);
        let question = Question {
            method,
            patience: timeout,
            ..Question::new(path, Some(body))
        };
        let sent = clock::now();
        let answer = self.respond(question).await.map(|response| response.answer);
        let took = clock::now() - sent;
        if took >= timeout || answer.as_ref().is_ok_and(|answer| answer.status.is_success()) {
            *self.write_time.lock() = took;
        }
        answer
    }

    pub(super) fn write_time(&self) -> Duration {
        *self.write_time.lock()
    }

    async fn respond(&self, question: Question<'_>) -> Result<Response, StoreError> {
        // Read the token each time, because Kubernetes rotates it.
        let authorization = of_account("token").map(|token| format!("Bearer {token}"));
        let question = Question {
            authorization: authorization.as_deref(),
            ..question
        };
        let answer = self.servers.respond(question).await;
        if answer.is_err() {
            // The cluster may have a new CA certificate. An error in it is logged there.
            let _ = self.tls.reread(ReloadMode::IfChanged);
        }
        answer
    }

    /// Waits until an object of a list changes after the resource version `version`, or for at most `longest`.
    /// `list` is a path with a query. Returns false if the API ended the watch with an error.
    pub async fn watch(&self, list: &str, version: &str, longest: Duration) -> bool {
        let is_sound = async {
            let Some(mut events) = self.events(list, version, longest).await else {
                return false;
            };
            let first = events.next().await;
            first.is_none_or(|event| !event.starts_with(br#"{"type":"ERROR""#))
        };
        timeout(longest + WATCH_MARGIN, is_sound).await.unwrap_or(false)
    }

    /// The events of such a watch, one in each line. `None` if the API refuses it.
    pub(super) async fn events(&self, list: &str, version: &str, longest: Duration) -> Option<Lines> {
        let seconds = longest.as_secs();
        let path = format!("{list}&watch=true&resourceVersion={version}&timeoutSeconds={seconds}");
        let question = Question {
            enough: |_| true,
            patience: longest + WATCH_MARGIN,
            ..Question::new(&path, None)
        };
        let response = self.respond(question).await.ok()?;
        response.answer.status.is_success().then(|| response.into_lines())
    }
}

/// The namespace of this pod. `None` outside a pod.
pub fn own_namespace() -> Option<String> {
    of_account("namespace")
}

fn of_account(file: &str) -> Option<String> {
    let text = fs::read_to_string(Path::new(ACCOUNT).join(file)).ok()?;
    Some(text.trim().to_owned())
}

/// Joins a host and a port. An IPv6 address gets brackets.
pub fn with_port(host: &str, port: impl std::fmt::Display) -> String {
    match host.contains(':') && !host.starts_with('[') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    }
}

/// Returns the `HOST:PORT` of the API's URL, and whether it uses TLS.
fn api_address(text: &str) -> Result<(String, bool), String> {
    // Check for a login in the URL first, because the next error message would show it.
    if text.contains('@') {
        return Err("the URL of the Kubernetes API cannot contain credentials".to_owned());
    }
    let url = Url::parse(text).ok();
    let url = url
        .filter(|url| ["http", "https"].contains(&url.scheme()) && url.path().trim_matches('/').is_empty());
    let address = url.and_then(|url| {
        let address = with_port(url.host_str()?, url.port_or_known_default()?);
        Some((address, url.scheme() == "https"))
    });
    address.ok_or_else(|| format!("{text:?} is not http://HOST:PORT or https://HOST:PORT"))
}

#[cfg(test)]
mod tests {
    use super::api_address;

    #[test]
    fn the_url_of_the_api_gives_its_address() {
        for (url, address, is_secure) in [
            ("http://127.0.0.1:8001/", "127.0.0.1:8001", false),
            ("https://api.local:443", "api.local:443", true),
            ("https://api.local", "api.local:443", true),
            ("https://[fd00::1]:6443", "[fd00::1]:6443", true),
        ] {
            assert_eq!(api_address(url), Ok((address.to_owned(), is_secure)));
        }
        for wrong in [
            "api.local:443",
            "ftp://h:1",
            "https://h:1/apis",
            "https://u:secret@h:1",
        ] {
            assert!(!api_address(wrong).expect_err(wrong).contains("secret"));
        }
    }
}
