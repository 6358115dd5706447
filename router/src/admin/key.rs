//! The admin endpoint `POST /keys/inspect`, which shows what each server holds under a key. It is a POST because
//! it shows a part of the value, and so must need the token.

use std::io;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
use protocol::{Get, Key, Keys, Request, Response};
use serde::Deserialize;
use serde_json::{Value, json};
use servers::plain::connection;
use servers::server::Server;

use super::body::Posted;
use super::{Admin, Answer, answer, bad};
use crate::route::tree::explain;
use crate::shared::Shared;
use crate::wire::request::Op;

const PATIENCE: Duration = Duration::from_secs(2);
/// How many bytes of a value are shown.
const SHOWN_BYTES: usize = 64;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = r#"a JSON object such as {"key": "user:1"}"#)]
struct Question {
    key: String,
}

/// Makes the key of a text request.
fn text_key(key: &[u8]) -> Option<Keys<'_>> {
    Keys::one(Key::new(key).ok()?)
}

pub(super) async fn inspect(State(admin): State<Admin>, body: Posted) -> Answer {
    let Question { key } = body.read()?;
    if text_key(key.as_bytes()).is_none() {
        return Err(bad("key: expected 1 to 250 bytes without blanks and line ends"));
    }
    let (shared, config) = (&admin.shared, admin.shared.config.load_full());
    // A delete also reaches the servers that gets do not ask at the moment.
    let mut places = Vec::new();
    for op in [Op::Get, Op::Delete] {
        for place in explain::plan(&config, op, &key).places() {
            if !places.contains(place) {
                places.push(place.clone());
            }
        }
    }
    let copies = places.iter().map(async |(server, stored_as)| {
        let (item, error) = match read(shared, server, stored_as).await {
            Ok(item) => (item, None),
            Err(error) => (None, Some(error.to_string())),
        };
        let pool = config.servers().find(|(_, used)| used.address == server.address);
        json!({
            "server": server.name,
            "address": server.address.to_string(),
            "pool": pool.map(|(pool, _)| pool),
            "key": String::from_utf8_lossy(stored_as),
            "readable": shared.invalidations.may_read(server, stored_as),
            "item": item,
            "error": error,
        })
    });
    let copies = join_all(Vec::from_iter(copies)).await;
    Ok(answer(StatusCode::OK, &json!({"key": key, "copies": copies})))
}

/// Reads an item. It uses `get`, because `mg` would take the right to refill a stale item away from the clients.
async fn read(shared: &Shared, server: &Server, key: &[u8]) -> io::Result<Option<Value>> {
    let keys = text_key(key).ok_or_else(|| io::Error::other("the routes make the key too long"))?;
    let mut connection = connection(server, &shared.settings.tls, PATIENCE).await?;
    let get = Request::Get(Get {
        with_cas: false,
        touch: None,
        keys,
    });
    let reply = connection.ask(&get).await?;
    let (flags, data) = match reply.responses().next() {
        Some(Response::Value { flags, data, .. }) => (flags, data),
        _ if reply.kind == client::ReplyKind::Miss => return Ok(None),
        _ => return Err(reply.unexpected()),
    };
    connection.ask_for_lines(&[b"me ", key, b"\r\n"].concat()).await?;
    Ok(Some(json!({
        "bytes": data.len(),
        "flags": flags,
        "ttl_seconds": ttl_seconds(&connection.line().await?),
        "checksum": format!("{:016x}", cluster::spooky64(data)),
        "start": data[..data.len().min(SHOWN_BYTES)].escape_ascii().to_string(),
    })))
}

/// Reads the time to live from the reply to `me`. -1 means no expiry. Older versions of memcached write all times
/// with a minus sign, and the oldest do not know the command.
fn ttl_seconds(reply: &[u8]) -> Option<i64> {
    let mut words = reply.split(|byte| *byte == b' ').skip(2);
    let written = words.find_map(|word| word.strip_prefix(b"exp="))?;
    let seconds: i64 = str::from_utf8(written).ok()?.parse().ok()?;
    Some(if seconds == -1 {
        -1
    } else {
        seconds.saturating_abs()
    })
}
