//! The read-only admin HTTP server: dashboard, metrics and health checks.

mod page;

use std::net::TcpListener;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use parking_lot::{Mutex, MutexGuard};
use service::admin::{self, Access, pages};

use crate::contents::MemoryReport;
use crate::metrics;
use crate::node::Node;
use crate::recorder::{Recorded, Recorder};

/// A cached memory report with the Unix time at which it was built.
type Dated = (u64, Arc<MemoryReport>);

/// State shared by the HTTP handlers.
#[derive(Clone)]
struct Admin {
    node: Arc<Node>,
    recorder: Arc<Recorder>,
    /// The cached memory report, so that several viewers cost no more than one.
    contents: Arc<Mutex<Option<Dated>>>,
}

/// Serves the admin HTTP routes until the future is dropped.
pub(crate) async fn serve(
    listener: TcpListener,
    node: Arc<Node>,
    recorder: Arc<Recorder>,
) -> std::io::Result<()> {
    let routes = Router::new()
        .route("/", get(async || pages::html(page::html())))
        .route(
            "/history",
            get(async |State(admin): State<Admin>, range| {
                pages::history(range, &admin.recorder.read().history)
            }),
        )
        .route(
            "/status",
            get(async |State(admin): State<Admin>| {
                pages::json(
                    StatusCode::OK,
                    &page::status(&admin.node, admin.misses().sentence(&admin.node).as_deref()),
                )
            }),
        )
        .route(
            "/contents",
            get(async |State(admin): State<Admin>| {
                pages::json(StatusCode::OK, &page::contents(&admin.contents()))
            }),
        )
        .route(
            "/metrics",
            get(async |State(admin): State<Admin>| {
                let mut page = metrics::exposition(&admin.node);
                metrics::memory::write(&mut page, &admin.contents());
                metrics::misses::write(&mut page, &admin.misses().misses);
                page
            }),
        )
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readiness))
        .with_state(Admin {
            node,
            recorder,
            contents: Arc::default(),
        });
    // All routes are read-only, so no token is needed.
    admin::serve(listener, routes, Access::default()).await
}

async fn readiness(State(admin): State<Admin>) -> impl IntoResponse {
    if admin.node.is_draining() {
        return (StatusCode::SERVICE_UNAVAILABLE, "draining\n");
    }
    (StatusCode::OK, "ready\n")
}

/// How long the memory report is cached.
const CONTENTS_SECONDS: u64 = 5;

impl Admin {
    /// The recorded figures, with a reason for all misses up to now.
    fn misses(&self) -> MutexGuard<'_, Recorded> {
        let mut recorded = self.recorder.read();
        recorded.explain_misses(&self.node);
        recorded
    }

    fn contents(&self) -> Arc<MemoryReport> {
        let (now, mut kept) = (self.node.now().0, self.contents.lock());
        match &*kept {
            Some((at, contents)) if now < at + CONTENTS_SECONDS => Arc::clone(contents),
            _ => {
                let ages: Vec<u64> = self.recorder.read().ages.iter().copied().collect();
                let contents = Arc::new(MemoryReport::of(&self.node, ages));
                *kept = Some((now, Arc::clone(&contents)));
                contents
            }
        }
    }
}
