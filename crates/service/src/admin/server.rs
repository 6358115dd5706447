//! Accepts the connections of an admin port, and serves HTTP on them within limits.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::serve::Listener;
use cluster_link::Admission;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connections::{Caller, Connections, Id};
use super::guard::{self, Access, Guard, Way};
use crate::listen::is_own_machine;

/// The most bytes of a request line and its headers. It fits the cookies of an authenticating reverse proxy.
const HEAD_MAX_BYTES: usize = 32 << 10;
/// The time for the headers of a connection's next request. It differs from the usual scrape intervals, so that a
/// connection does not close just as Prometheus uses it again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Serves `routes` until the future is dropped, which closes all connections. Any method other than `GET` and `HEAD` counts
/// as a change.
///
/// # Errors
/// Fails if the listener cannot be registered with tokio.
pub async fn serve(listener: std::net::TcpListener, routes: Router, access: Access) -> io::Result<()> {
    let port = Arc::new(Port::new(routes, Guard::new(access, listener.local_addr()?.ip())));
    listener.set_nonblocking(true)?;
    let mut listener = tokio::net::TcpListener::from_std(listener)?;
    let mut tasks = JoinSet::new();
    loop {
        let (stream, _peer) = Listener::accept(&mut listener).await;
        while tasks.try_join_next().is_some() {}
        tasks.spawn(Arc::clone(&port).serve(stream));
        // In a burst, a connection must get to show its token, or to close, before later ones take its place.
        tokio::task::yield_now().await;
    }
}

/// What the connections of one listener share.
struct Port {
    routes: TowerToHyperService<Router>,
    guard: Arc<Guard>,
    connections: Mutex<Connections<oneshot::Sender<()>>>,
}

impl Port {
    fn new(routes: Router, guard: Guard) -> Self {
        let guard = Arc::new(guard);
        let routes = routes.layer(from_fn_with_state(Arc::clone(&guard), guard::admit));
        Self {
            routes: TowerToHyperService::new(routes),
            guard,
            connections: Mutex::new(Connections::new()),
        }
    }

    fn connections(&self) -> MutexGuard<'_, Connections<oneshot::Sender<()>>> {
        self.connections.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(self: Arc<Self>, socket: TcpStream) {
        let (handle, displaced) = oneshot::channel();
        let id = self.connections().on_accept(handle);
        let _place = Place(&self, id);
        tokio::select! {
            _ended = self.greet_and_answer(socket, id) => {}
            _dropped = displaced => {}
        }
    }

    /// A port with a token recognises the link by the first byte.
    async fn greet_and_answer(self: &Arc<Self>, socket: TcpStream, id: Id) -> io::Result<()> {
        if let Some(token) = &self.guard.access.token
            && timeout(IDLE_TIMEOUT, cluster_link::begins_handshake(&socket)).await??
        {
            let accept = cluster_link::accept(token.keyring(), cluster_link::Port::Admin, socket, None);
            let accepted = timeout(IDLE_TIMEOUT, accept).await??;
            let admission = accepted.admission.ok_or(io::ErrorKind::PermissionDenied)?;
            self.answer(accepted.stream, id, Way::Link, Some(admission)).await;
            return Ok(());
        }
        let way = match is_own_machine(socket.peer_addr()?.ip(), socket.local_addr()?.ip()) {
            true => Way::PlainFromOwnMachine,
            false => Way::PlainFromElsewhere,
        };
        self.answer(socket, id, way, None).await;
        Ok(())
    }

    async fn answer(
        self: &Arc<Self>,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        id: Id,
        way: Way,
        admission: Option<Admission>,
    ) {
        let service = service_fn(|mut request| {
            request.extensions_mut().insert(way);
            let caller = match self.guard.is_trusted(&request) {
                true => Caller::Proven,
                false => Caller::Unproven,
            };
            self.connections().on_request(id, caller);
            let is_admitted = admission.as_ref().is_none_or(|admission| self.admits(admission));
            let response = is_admitted.then(|| self.routes.call(request));
            let port = Arc::clone(self);
            async move {
                // An error closes the connection, so that the client opens one with its new key.
                let Ok(response) = response.ok_or("the token has changed")?.await;
                port.connections().on_response(id);
                Ok::<_, &str>(response)
            }
        });
        let _ended = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(HEAD_MAX_BYTES)
            .serve_connection(TokioIo::new(stream), service)
            .await;
    }

    fn admits(&self, admission: &Admission) -> bool {
        let _notices_a_rotation = self.guard.access.token.as_ref().map(super::Token::keyring);
        admission.is_valid()
    }
}

/// Frees a connection's place when its task ends, also by a panic.
struct Place<'p>(&'p Port, Id);

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.0.connections().on_close(self.1);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::Router;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::{Instant, sleep, timeout};

    use super::{Access, Guard, HEAD_MAX_BYTES, IDLE_TIMEOUT, Port, Way};

    /// What the port sends until it closes the connection.
    async fn response_to(request: &str) -> String {
        let routes = Router::new()
            .route("/", get(async || "now"))
            .route("/watch", get(async || sleep(3 * IDLE_TIMEOUT).await));
        let port = Port::new(routes, Guard::new(Access::default(), [127, 0, 0, 1].into()));
        let (mut client, stream) = tokio::io::duplex(4 * HEAD_MAX_BYTES);
        client.write_all(request.as_bytes()).await.unwrap();
        let id = port.connections().on_accept(tokio::sync::oneshot::channel().0);
        tokio::spawn(async move {
            Arc::new(port)
                .answer(stream, id, Way::PlainFromOwnMachine, None)
                .await
        });
        let mut response = String::new();
        let closed = timeout(10 * IDLE_TIMEOUT, client.read_to_string(&mut response));
        closed.await.expect("the port closes it").unwrap();
        response
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_closed_when_it_is_idle_and_not_while_it_waits_for_a_response() {
        for (request, is_answered, timeouts) in [
            ("", false, 1),
            ("GET / HTTP/1.1\r\nUnfinished: ", false, 1),
            ("GET / HTTP/1.1\r\n\r\n", true, 1),
            ("GET /watch HTTP/1.1\r\n\r\n", true, 4),
        ] {
            let start = Instant::now();
            let response = response_to(request).await;
            assert_eq!(response.starts_with("HTTP/1.1 200"), is_answered, "{request}");
            assert_eq!(
                start.elapsed().as_secs(),
                timeouts * IDLE_TIMEOUT.as_secs(),
                "{request}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn headers_are_limited_in_size() {
        for (bytes, status) in [(HEAD_MAX_BYTES - 100, "200"), (3 * HEAD_MAX_BYTES, "431")] {
            let request = format!("GET / HTTP/1.1\r\nCookie: {}\r\n\r\n", "x".repeat(bytes));
            let response = response_to(&request).await;
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        }
    }
}
