//! Serves a coordination store on the admin port, for other routers that use
//! `--coordinator http://HOST:PORT`.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, Query};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped};

#[derive(Debug, Deserialize)]
struct ReadQuery {
    prefix: String,
}

#[derive(Debug, Deserialize)]
struct WatchQuery {
    prefix: String,
    after: Revision,
}

/// The reply to a successful write to the store, with the new revision.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Written {
    pub revision: Revision,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SessionOrder {
    pub ttl_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OpenSession {
    pub id: SessionId,
}

type Answer<T> = Result<Json<T>, StoreError>;

/// The store's HTTP routes. They rely on the admin port's access control.
pub fn routes(store: Arc<dyn Store>) -> Router {
    routes_by_term(Arc::new(move |_| Arc::clone(&store)))
}

/// Returns the store for a router that follows the term with this digest. One that follows none names none.
pub type StoreOfTerm = Arc<dyn Fn(Option<String>) -> Arc<dyn Store> + Send + Sync>;

pub fn routes_by_term(stores: StoreOfTerm) -> Router {
    Router::new()
        .route("/store", get(read))
        .route("/store/swap", post(swap))
        .route("/store/watch", get(watch))
        .route("/store/session", post(open_session))
        .route("/store/session/renew", post(renew))
        .with_state(stores)
}

/// The store that a request asks for with its parameter `term`.
struct Asked(Arc<dyn Store>);

impl FromRequestParts<StoreOfTerm> for Asked {
    type Rejection = std::convert::Infallible;

    async fn from_request_parts(request: &mut Parts, stores: &StoreOfTerm) -> Result<Self, Self::Rejection> {
        let mut parameters = request.uri.query().unwrap_or_default().split('&');
        let term = parameters.find_map(|parameter| parameter.strip_prefix("term="));
        Ok(Self(stores(term.map(str::to_owned))))
    }
}

async fn read(Asked(store): Asked, Query(asked): Query<ReadQuery>) -> Answer<Snapshot> {
    Ok(Json(store.read(&asked.prefix).await?))
}

async fn swap(Asked(store): Asked, Json(swap): Json<Swap>) -> Result<Response, StoreError> {
    Ok(match store.swap(swap).await? {
        Swapped::Done(revision) => Json(Written { revision }).into_response(),
        Swapped::Refused => StatusCode::CONFLICT.into_response(),
    })
}

async fn watch(Asked(store): Asked, Query(asked): Query<WatchQuery>) -> Answer<()> {
    store.watch(&asked.prefix, asked.after).await.map(Json)
}

async fn open_session(Asked(store): Asked, Json(order): Json<SessionOrder>) -> Answer<OpenSession> {
    let id = store.open_session(Duration::from_millis(order.ttl_ms)).await?;
    Ok(Json(OpenSession { id }))
}

async fn renew(Asked(store): Asked, Json(session): Json<OpenSession>) -> Answer<()> {
    store.renew(session.id).await.map(Json)
}

impl IntoResponse for StoreError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::SessionEnded => StatusCode::GONE,
            Self::Refused(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Unreachable(_) => StatusCode::BAD_GATEWAY,
        };
        (status, format!("{self}\n")).into_response()
    }
}
