//! The admin endpoint `POST /keys/inspect`, which shows what each server holds under a key. It is a POST because
//! it shows a part of the value, and so must need the token.

use std::io;
use std::time::Duration;

use admin_api::key_text;
use admin_api::keys::{Inspection, Item, Place};
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
use protocol::{Get, Key, Keys, Request};
use serde::Deserialize;
use servers::plain::connection;
use servers::server::Server;

use super::body::Posted;
use super::{Admin, Answer, Refusal, answer, bad};
use control::shared::Shared;
use proxy::route::tree::explain;
use proxy::wire::reply::{Kind, Reply};
use proxy::wire::request::{Op, OwnedRequest};

const TIMEOUT: Duration = Duration::from_secs(2);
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

/// Reads the key that a request names.
pub(super) fn posted_key(body: &Posted) -> Result<Vec<u8>, Refusal> {
    let Question { key: written } = body.read()?;
    let key = key_text::read(&written);
    if Key::new(&key).is_err() || written.contains([' ', '\r', '\n']) {
        return Err(bad(
            "key: expected 1 to 250 bytes without blanks and line ends. Write a blank as \\x20",
        ));
    }
    Ok(key)
}

pub(super) async fn inspect(State(admin): State<Admin>, body: Posted) -> Answer {
    let key = posted_key(&body)?;
    let shared = &admin.shared;
    let config = admin.shared.proxy.config.load_full();
    // A delete also reaches the servers that gets do not ask at the moment.
    let mut places = Vec::new();
    for op in [Op::Get, Op::Delete] {
        for place in explain::plan(&config, op, &key).places() {
            if !places.contains(place) {
                places.push(place.clone());
            }
        }
    }
    let replicas = places.iter().map(async |(server, stored_as)| {
        let found = read(shared, server, stored_as).await;
        let pool = config.servers().find(|(_, used)| used.address == server.address);
        Place {
            server: server.name.clone(),
            address: server.address.to_string(),
            pool: pool.map(|(pool, _)| pool.to_owned()),
            key: key_text::write(stored_as),
            readable: shared.proxy.invalidations.may_read(server, stored_as),
            error: found.as_ref().err().map(ToString::to_string),
            item: found.ok().flatten(),
        }
    });
    let inspection = Inspection {
        copies: join_all(Vec::from_iter(replicas)).await,
        key: key_text::write(&key),
    };
    Ok(answer(StatusCode::OK, &inspection))
}

/// Reads an item. It uses `get` if the key allows that, because `mg` would take the right to refill a stale item away
/// from the clients.
async fn read(shared: &Shared, server: &Server, key: &[u8]) -> io::Result<Option<Item>> {
    let too_long = || io::Error::other("the key is too long");
    let sample = OwnedRequest::sample(Op::Get, key);
    let mut connection = connection(server, &shared.proxy.settings.tls, TIMEOUT).await?;
    match text_key(key) {
        Some(keys) => connection.queue(&Request::Get(Get {
            with_cas: false,
            touch: None,
            keys,
        })),
        None => {
            let request = sample.read_item().ok_or_else(too_long)?;
            connection.queue_spelled(&request.wire, request.expect);
        }
    }
    let reply = connection.reply().await?;
    let kind = reply.kind;
    let bytes = reply.bytes.clone();
    let item = match (Reply::encoded(kind, bytes)).item() {
        Some(item) => item,
        None if matches!(kind, Kind::Miss | Kind::Hit) => return Ok(None),
        None => return Err(reply.unexpected()),
    };
    connection
        .ask_for_lines(&sample.inspect().ok_or_else(too_long)?.wire)
        .await?;
    Ok(Some(Item {
        bytes: item.data.len() as u64,
        flags: item.flags,
        ttl_seconds: ttl_seconds(&connection.line().await?),
        checksum: format!("{:016x}", placement::spooky64(&item.data)),
        start: item.data[..item.data.len().min(SHOWN_BYTES)]
            .escape_ascii()
            .to_string(),
    }))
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
