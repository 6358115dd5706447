//! HTTP responses shared by the status pages of the router and cache-node.

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use history::{History, Range};
use serde::{Deserialize, Serialize};

/// The query parameters of `GET /history?range=hour`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    #[serde(default)]
    pub range: Range,
}

/// The parsed query of a history request, or the parse error.
pub type HistoryQuery = Result<Query<Wanted>, QueryRejection>;

/// Responds with the metrics of the requested time range as JSON.
pub fn history(wanted: HistoryQuery, history: &History) -> Response {
    match wanted {
        Ok(Query(Wanted { range })) => json(StatusCode::OK, &history.view(range)),
        Err(_) => {
            let error = "expected ?range=hour, ?range=day or ?range=week";
            json(
                StatusCode::BAD_REQUEST,
                &serde_json::json!({"error": error, "code": "invalid"}),
            )
        }
    }
}

/// A JSON response that browsers must not cache.
pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    match serde_json::to_string(body) {
        Ok(text) => (status, headers, text + "\n").into_response(),
        Err(error) => {
            let body = serde_json::json!({"error": error.to_string(), "code": "unavailable"});
            (StatusCode::INTERNAL_SERVER_ERROR, headers, format!("{body}\n")).into_response()
        }
    }
}

/// An HTML response. Browsers must revalidate it each time, so that they show the new page after an upgrade.
pub fn html(page: &'static str) -> Response {
    let headers: [(HeaderName, &str); 4] = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CACHE_CONTROL, "no-cache"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (headers, page).into_response()
}
