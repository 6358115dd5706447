//! The admin endpoint `POST /keys/delete-one`. It deletes a key at every place from which a client could read it.

use std::io;
use std::time::Duration;

use admin_api::key_text;
use axum::extract::State;
use axum::http::StatusCode;
use bytes::BytesMut;
use invalidation::own_items::is_own_item;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::timeout;
use tracing::info;

use super::body::Posted;
use super::key::posted_key;
use super::{Admin, Answer, Refusal, answer, bad};
use proxy::database::deletes::{Said, encode, is_key, said};

/// Longer than a write waits for a failed copy, and shorter than `hearth` waits for the answer.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn delete(State(admin): State<Admin>, body: Posted) -> Answer {
    let key = posted_key(&body)?;
    if !is_key(&key) {
        return Err(bad(
            "key: expected at most 186 bytes, because it has blanks or control characters",
        ));
    }
    if is_own_item(&key) {
        return Err(bad("key: the routers need this item for themselves"));
    }
    admin.expect_writable()?;
    info!("an operator deletes a key");
    let outcome = match admin.why_unready() {
        Some(why) => Err(why.to_owned()),
        None => (timeout(TIMEOUT, carry_out(&admin, &key)).await)
            .unwrap_or_else(|_elapsed| Err("a server has timed out".to_owned())),
    };
    outcome.map_err(|why| {
        let why = format!("the delete is not confirmed: {why}. Look at `hearth status`, and try again when the key's servers answer");
        Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
    })?;
    Ok(answer(StatusCode::OK, &json!({"key": key_text::write(&key)})))
}

/// Succeeds when no client can read the key's value any more. As for a client, the worker decides whether a pending
/// delete is enough for that.
async fn carry_out(admin: &Admin, key: &[u8]) -> Result<(), String> {
    let reply = ask_worker(admin, key).await.map_err(|error| error.to_string())?;
    let reply = reply.trim_ascii_end();
    match said(reply) {
        Said::Deleted => Ok(()),
        Said::Pending | Said::Failed | Said::Refused => Err(reply.escape_ascii().to_string()),
    }
}

async fn ask_worker(admin: &Admin, key: &[u8]) -> io::Result<Vec<u8>> {
    let stopping = || io::Error::other("the router is stopping");
    let mut stream = admin.control.workers.0.first().ok_or_else(stopping)?.connect()?;
    let mut request = BytesMut::new();
    let mut reply = Vec::new();
    encode(key, &mut request);
    stream.write_all(&request).await?;
    match BufReader::new(stream).read_until(b'\n', &mut reply).await? {
        0 => Err(stopping()),
        _ => Ok(reply),
    }
}
