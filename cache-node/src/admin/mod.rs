//! The read-only admin HTTP server: dashboard, metrics and health checks.

mod page;
mod reports;

use std::net::TcpListener;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
pub use reports::Reports;
use service::admin::{self, Access, pages};

/// Serves the admin HTTP routes until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, reports: Reports) -> std::io::Result<()> {
    let routes = Router::new()
        .route("/", get(async || pages::html(page::html())))
        .route(
            "/history",
            get(async |State(reports): State<Reports>, range| {
                pages::history(range, &reports.recorder.read().history)
            }),
        )
        .route(
            "/status",
            get(async |State(reports): State<Reports>| {
                let sentence = reports.misses().sentence(&reports.node);
                pages::json(StatusCode::OK, &page::status(&reports.node, sentence.as_deref()))
            }),
        )
        .route(
            "/contents",
            get(async |State(reports): State<Reports>| pages::json(StatusCode::OK, &reports.contents())),
        )
        .route(
            "/metrics",
            get(async |State(reports): State<Reports>| reports.metrics()),
        )
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readiness))
        .with_state(reports);
    // All routes are read-only, so no token is needed.
    admin::serve(listener, routes, Access::default()).await
}

async fn readiness(State(reports): State<Reports>) -> impl IntoResponse {
    if reports.node.is_draining() {
        return (StatusCode::SERVICE_UNAVAILABLE, "draining\n");
    }
    (StatusCode::OK, "ready\n")
}
