//! Access control for the admin port. A member answers other machines only if they show the token or a ticket. The other
//! threat is a browser: any web page can make it send requests to loopback or internal addresses, and a page can point its
//! own host name here (DNS rebinding).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};

use super::ticket;
use crate::token::Token;

/// Paths that are served to any machine and for any `Host` header. Scrapers and probes use DNS names, and these paths
/// reveal no secrets.
const FOR_ANY_HOST: [&str; 3] = ["/healthz", "/readyz", "/metrics"];

/// The configurable access rules of an admin port.
#[derive(Debug, Clone, Default)]
pub struct Access {
    /// The token required for requests that change state or read whole keys. Without a token, only a loopback listener accepts
    /// such requests.
    pub token: Option<Token>,
    /// Host names accepted in the `Host` header, besides `localhost` and the machine's own name. IP addresses
    /// are always accepted.
    pub hosts: Vec<String>,
    pub audience: Audience,
}

/// Who may read without the token or a ticket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Audience {
    /// The operator has chosen the address of the port.
    #[default]
    AnyMachine,
    OwnMachine,
}

/// How a request has come. Each request has this as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// By the [link](cluster_link), so its sender has the token.
    Link,
    PlainFromOwnMachine,
    PlainFromElsewhere,
}

/// The access rules of one admin listener.
pub(super) struct Guard {
    pub access: Access,
    /// Whether only this machine can connect to the admin port.
    is_local: bool,
}

/// What a request may see. Each request has this as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sees {
    /// The request has the token, or the port has none.
    WholeKeys,
    /// A key can be a secret, such as the id of a session.
    MaskedKeys,
}

/// Why a request is refused. Most messages also say how to fix the problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("requests from web pages of other sites are refused")]
    ForeignOrigin,
    #[error(
        "unknown host name; use the IP address of this server (a router also accepts the names of its --admin-host)"
    )]
    ForeignHost,
    #[error("changes need the token of --admin-token; send it as `Authorization: Bearer TOKEN`")]
    NoToken,
    #[error("this path needs the token of --admin-token; send it as `Authorization: Bearer TOKEN`")]
    Private,
    #[error(
        "changes need a token, because other machines can reach this port; start the server with --admin-token FILE, or with --admin on 127.0.0.1"
    )]
    Open,
    #[error(
        "this member answers other machines only with its token or a ticket. For the dashboard, run `hearth dashboard` on a member, and open the address that it prints"
    )]
    Stranger,
}

impl Guard {
    pub(super) fn new(mut access: Access, listening_on: IpAddr) -> Self {
        let own_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        access.hosts.extend(["localhost".to_owned(), own_name]);
        Self {
            access,
            is_local: listening_on.to_canonical().is_loopback(),
        }
    }

    fn check(&self, request: &Request) -> Result<(), Refusal> {
        let text = |name: HeaderName| {
            let value = request.headers().get(name)?;
            Some(value.to_str().unwrap_or("?"))
        };
        let host = text(header::HOST);
        if let Some(origin) = text(header::ORIGIN) {
            let from = origin.split_once("://").map(|(_, from)| from);
            if from.is_none() || from != host {
                return Err(Refusal::ForeignOrigin);
            }
        }
        let token = self.access.token.as_ref();
        let is_trusted = self.is_trusted(request);
        let for_any_host = FOR_ANY_HOST.contains(&request.uri().path());
        // Browsers always send `Host`, so a request without it is not a DNS rebinding attack.
        let is_ours = host.is_none_or(|host| self.is_ours(host));
        if !is_trusted && !for_any_host && !is_ours {
            return Err(Refusal::ForeignHost);
        }
        let is_stranger = self.access.audience == Audience::OwnMachine
            && request.extensions().get() != Some(&Way::PlainFromOwnMachine);
        if is_stranger && !is_trusted && !for_any_host && !self.has_ticket(request) {
            return Err(Refusal::Stranger);
        }
        if is_trusted || [Method::GET, Method::HEAD].contains(request.method()) {
            return Ok(());
        }
        match token {
            Some(_) => Err(Refusal::NoToken),
            None if self.is_local => Ok(()),
            None => Err(Refusal::Open),
        }
    }

    fn is_ticket(&self, ticket: &str) -> bool {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        (self.access.token.as_ref()).is_some_and(|token| ticket::is_valid(ticket, token.keyring(), now))
    }

    fn has_ticket(&self, request: &Request) -> bool {
        let mut tickets = ticket::in_cookies(request.headers()).chain(ticket::in_address(request.uri()));
        tickets.any(|ticket| self.is_ticket(ticket))
    }

    /// Whether the sender of a request has the token.
    pub(super) fn is_trusted<B>(&self, request: &Request<B>) -> bool {
        if request.extensions().get() == Some(&Way::Link) {
            return true;
        }
        let header = request.headers().get(header::AUTHORIZATION);
        let secret = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let both = self.access.token.as_ref().zip(secret);
        both.is_some_and(|(token, secret)| token.is(secret.trim().as_bytes()))
    }

    /// Whether the `Host` header is an IP address or an allowed name. Any other name could be an attacker's
    /// domain that resolves to this server.
    fn is_ours(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else {
            return false;
        };
        let name = authority.host().trim_matches(['[', ']']);
        name.parse::<IpAddr>().is_ok()
            || self
                .access
                .hosts
                .iter()
                .any(|known| known.eq_ignore_ascii_case(name))
    }
}

/// Middleware that rejects requests that break the access rules and passes on the rest.
pub(super) async fn admit(State(guard): State<Arc<Guard>>, mut request: Request, next: Next) -> Response {
    let sees = match guard.access.token.is_none() || guard.is_trusted(&request) {
        true => Sees::WholeKeys,
        false => Sees::MaskedKeys,
    };
    request.extensions_mut().insert(sees);
    let ticket = ticket::in_address(request.uri()).filter(|ticket| guard.is_ticket(ticket));
    let mut response = match (guard.check(&request), ticket.map(ticket::cookie)) {
        // The redirect takes the ticket out of the browser's address bar.
        (Ok(()), Some(cookie)) => ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response(),
        (Ok(()), None) => next.run(request).await,
        (Err(refusal @ Refusal::Stranger), _) if request.uri().path() == "/" => {
            (StatusCode::UNAUTHORIZED, format!("Hearth: {refusal}.\n")).into_response()
        }
        (Err(refusal), _) => refusal.into_response(),
    };
    // Forbid framing, to prevent clickjacking.
    let deny = HeaderValue::from_static("DENY");
    response.headers_mut().insert(header::X_FRAME_OPTIONS, deny);
    response
}

/// Middleware for routes whose answers can contain keys, and cannot mask them.
pub async fn private(request: Request, next: Next) -> Response {
    match request.extensions().get() {
        Some(Sees::WholeKeys) => next.run(request).await,
        _ => Refusal::Private.into_response(),
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let (status, code) = match self {
            Self::NoToken | Self::Private | Self::Stranger => (StatusCode::UNAUTHORIZED, "unauthorized"),
            Self::ForeignOrigin | Self::ForeignHost | Self::Open => (StatusCode::FORBIDDEN, "forbidden"),
        };
        let headers = [
            (header::CONTENT_TYPE, "application/json"),
            (header::WWW_AUTHENTICATE, "Bearer"),
        ];
        // The error messages contain no character that needs escaping in JSON.
        (
            status,
            headers,
            format!("{{\"error\": \"{self}\", \"code\": \"{code}\"}}\n"),
        )
            .into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::http::Request;

    use super::{Access, Guard, Refusal};
    use crate::admin::Token;

    const SECRET: &str = "0123456789abcdef";

    /// Checks the guard's decision on `request`, written as `METHOD PATH` followed by one header per line.
    #[track_caller]
    fn check(guard: &Guard, request: &str, expected: Result<(), Refusal>) {
        let mut lines = request.lines();
        let (method, path) = lines.next().unwrap().split_once(' ').unwrap();
        let mut built = Request::builder().method(method).uri(path);
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            built = built.header(name, value);
        }
        let request_built = built.body(Body::empty()).unwrap();
        assert_eq!(guard.check(&request_built), expected, "{request}");
    }

    #[test]
    fn a_page_of_another_site_is_refused_whatever_it_asks() {
        let access = Access {
            hosts: vec!["router.example".to_owned()],
            ..Access::default()
        };
        let local = Guard::new(access, [127, 0, 0, 1].into());
        for (request, expected) in [
            ("GET /topology\nHost: 127.0.0.1:9311", Ok(())),
            ("POST /topology\nHost: localhost:9311", Ok(())),
            (
                "POST /topology\nHost: [::1]:9311\nOrigin: http://[::1]:9311",
                Ok(()),
            ),
            ("GET /topology", Ok(())),
            (
                "POST /topology\nHost: Router.example:9311\nOrigin: http://Router.example:9311",
                Ok(()),
            ),
            (
                "POST /topology\nHost: evil.example:9311",
                Err(Refusal::ForeignHost),
            ),
            ("GET /config\nHost: evil.example:9311", Err(Refusal::ForeignHost)),
            (
                "GET /config\nHost: 127.0.0.1.evil.example",
                Err(Refusal::ForeignHost),
            ),
            ("GET /config\nHost: ", Err(Refusal::ForeignHost)),
            ("GET /metrics\nHost: node1:9111", Ok(())),
            (
                "POST /topology\nHost: 127.0.0.1:9311\nOrigin: http://evil.example",
                Err(Refusal::ForeignOrigin),
            ),
            (
                "GET /metrics\nHost: 127.0.0.1:9311\nOrigin: http://127.0.0.1:8000",
                Err(Refusal::ForeignOrigin),
            ),
            (
                "POST /drain\nHost: 127.0.0.1:9311\nOrigin: null",
                Err(Refusal::ForeignOrigin),
            ),
            (
                "POST /drain\nHost: evil.example:9311\nOrigin: http://evil.example:9311",
                Err(Refusal::ForeignHost),
            ),
        ] {
            check(&local, request, expected);
        }
    }

    #[test]
    fn a_change_needs_a_token_where_others_can_reach_the_port() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        std::fs::write(&file, SECRET).unwrap();
        let access = Access {
            token: Some(Token::new(&file).unwrap()),
            ..Access::default()
        };
        let everywhere = [0, 0, 0, 0].into();
        let (open, closed) = (
            Guard::new(Access::default(), everywhere),
            Guard::new(access.clone(), everywhere),
        );
        let local = Guard::new(access, [127, 0, 0, 1].into());
        let change = "POST /topology\nHost: 10.0.0.1:9311";
        let wrong = format!("{change}\nAuthorization: Bearer {SECRET}x");
        let right = format!("{change}\nAuthorization: Bearer {SECRET}");
        let by_name = format!("GET /config\nHost: router.example\nAuthorization: Bearer {SECRET}");
        check(&open, change, Err(Refusal::Open));
        check(&open, &right, Err(Refusal::Open));
        check(&open, "GET /topology\nHost: 10.0.0.1:9311", Ok(()));
        for guard in [&closed, &local] {
            check(guard, change, Err(Refusal::NoToken));
            check(guard, &wrong, Err(Refusal::NoToken));
            check(guard, &right, Ok(()));
            check(guard, &by_name, Ok(()));
        }
    }
}
