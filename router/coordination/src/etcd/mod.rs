//! A client for the JSON gateway of etcd 3.4 or newer. The gateway encodes 64-bit numbers as strings and keys
//! and values as base64, and omits zero and false fields.

mod watches;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use service::http::Response;
use tokio::time::timeout;

use super::http::{Answer, Question, Secured, Servers};
use super::store::{Record, Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use watches::{Watch, Watches};

/// gRPC status codes, as the gateway reports them.
const NOT_FOUND: u64 = 5;
const DEADLINE_EXCEEDED: u64 = 4;
const UNAVAILABLE: u64 = 14;
/// The most prefixes whose records are kept between two reads.
const KEPT_MAX: usize = 16;

#[derive(Debug)]
pub struct Etcd {
    servers: Servers,
    login: Option<Login>,
    watches: Watches,
    /// The records that were last read under each prefix, until a change is likely.
    kept: Mutex<BTreeMap<String, Vec<Record>>>,
}

/// etcd credentials, and the current authentication token.
#[derive(Debug)]
pub struct Login {
    user: String,
    password: String,
    token: Mutex<Option<String>>,
}

impl Login {
    /// Reads the etcd login from the first line of a file, as `USER:PASSWORD`.
    pub fn read(file: &Path) -> io::Result<Self> {
        let text = String::from_utf8(service::secret_file::text(file)?).map_err(io::Error::other)?;
        let line = text.lines().map(str::trim).find(|line| !line.is_empty());
        let (user, password) = line
            .unwrap_or_default()
            .split_once(':')
            .ok_or_else(|| io::Error::other("expected USER:PASSWORD in the first line"))?;
        Ok(Self {
            user: user.to_owned(),
            password: password.to_owned(),
            token: Mutex::default(),
        })
    }
}

#[derive(Debug, Deserialize)]
struct AuthenticateAnswer {
    token: String,
}

#[derive(Debug, Deserialize)]
struct Header {
    #[serde(deserialize_with = "number")]
    revision: Revision,
}

#[derive(Debug, Deserialize)]
struct RangeAnswer {
    header: Header,
    #[serde(default)]
    kvs: Vec<KeyValue>,
    /// The number of keys in the range, whatever the request's filters are.
    #[serde(default, deserialize_with = "number")]
    count: u64,
}

#[derive(Debug, Deserialize)]
struct KeyValue {
    key: String,
    #[serde(default)]
    value: String,
    #[serde(deserialize_with = "number")]
    mod_revision: Revision,
}

#[derive(Debug, Deserialize)]
struct TxnAnswer {
    header: Header,
    #[serde(default)]
    succeeded: bool,
}

#[derive(Debug, Deserialize)]
struct GrantAnswer {
    #[serde(rename = "ID", deserialize_with = "number")]
    id: u64,
}

/// One message of a streaming response, which has one JSON object per line.
#[derive(Debug, Deserialize)]
struct Streamed<T> {
    result: T,
}

#[derive(Debug, Deserialize)]
struct KeepAliveAnswer {
    /// The remaining time of the etcd lease. etcd omits it once the lease has expired.
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

/// An error reply from etcd. Up to etcd 3.5 its text is in `error`, and from 3.6 on in `message`. On a
/// stream, `error` is an object.
#[derive(Debug, Deserialize)]
struct Failure {
    #[serde(default)]
    error: Value,
    message: Option<String>,
    code: Option<u64>,
}

impl Failure {
    /// Parses the gRPC code and message from an error body. `None` if the body is not from etcd.
    fn read(body: &[u8]) -> Option<(u64, String)> {
        let first = serde_json::Deserializer::from_slice(body)
            .into_iter::<Self>()
            .next();
        let Self { error, message, code } = first?.ok()?;
        let in_stream = |name: &str| error.get(name).and_then(Value::as_u64);
        let code = code
            .or_else(|| in_stream("grpc_code"))
            .or_else(|| in_stream("code"));
        let text = error.as_str().or_else(|| error.get("message")?.as_str());
        Some((code?, text.map(str::to_owned).or(message)?))
    }
}

/// Whether etcd rejected the token, because it expired or the users changed since it was issued.
fn is_outdated_token(answer: &Answer) -> bool {
    let says = |text: &str| Failure::read(&answer.body).is_some_and(|(_, why)| why.contains(text));
    answer.status == StatusCode::UNAUTHORIZED
        || !answer.status.is_success()
            && [
                "revision of auth store is old",
                "invalid auth token",
                "user name is empty",
            ]
            .into_iter()
            .any(says)
}

/// Whether the reply is from an etcd learner, which rejects most requests. Another member can answer.
fn is_learner(answer: &Answer) -> bool {
    let why = Failure::read(&answer.body);
    !answer.status.is_success() && why.is_some_and(|(_, why)| why.contains("not supported for learner"))
}

fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?
        .parse()
        .map_err(serde::de::Error::custom)
}

fn encode_base64(text: &str) -> String {
    BASE64.encode(text)
}

fn decode_base64(text: &str) -> Result<String, StoreError> {
    let bytes = BASE64.decode(text).ok();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| StoreError::Refused("a record is no text".to_owned()))
}

/// The range for a single key.
fn exactly(key: &str) -> Value {
    json!({"key": encode_base64(key)})
}

/// The range of all keys that begin with `prefix`.
fn range(prefix: &str) -> Value {
    let mut end = prefix.as_bytes().to_vec();
    // This cannot overflow, because UTF-8 never contains the byte 0xFF.
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    json!({"key": encode_base64(prefix), "range_end": BASE64.encode(end)})
}

impl Etcd {
    /// Creates a client for the etcd cluster with these client `addresses` (`HOST:PORT`).
    pub fn new(addresses: Vec<String>, secured: Option<Secured>, login: Option<Login>) -> Self {
        Self {
            servers: Servers::new(addresses, secured),
            login,
            watches: Watches::default(),
            kept: Mutex::default(),
        }
    }

    /// Sends an authenticated request, and logs in again if the token has expired.
    async fn ask_as_user(&self, question: Question<'_>) -> Result<Response, StoreError> {
        let question = Question {
            is_elsewhere: is_learner,
            ..question
        };
        let Some(login) = &self.login else {
            return self.servers.respond(question).await;
        };
        let known = login.token.lock().clone();
        let is_known = known.is_some();
        let token = match known {
            Some(token) => token,
            None => self.log_in(login).await?,
        };
        let ask = |token: String| async move {
            let authorization = Some(token.as_str());
            let question = Question {
                authorization,
                ..question
            };
            self.servers.respond(question).await
        };
        let response = ask(token).await?;
        if is_known && is_outdated_token(&response.answer) {
            return ask(self.log_in(login).await?).await;
        }
        Ok(response)
    }

    async fn log_in(&self, login: &Login) -> Result<String, StoreError> {
        let who = json!({"name": login.user, "password": login.password}).to_string();
        let path = "/v3/auth/authenticate";
        let question = Question {
            is_elsewhere: is_learner,
            ..Question::new(path, Some(&who))
        };
        let answer = self.servers.ask(question).await?;
        let AuthenticateAnswer { token } = read_answer(path, &answer)?;
        *login.token.lock() = Some(token.clone());
        Ok(token)
    }

    async fn ask<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, StoreError> {
        let body = body.to_string();
        let response = self.ask_as_user(Question::new(path, Some(&body))).await?;
        read_answer(path, &response.answer)
    }
}

fn read_answer<T: DeserializeOwned>(path: &str, answer: &Answer) -> Result<T, StoreError> {
    let unread = match serde_json::from_slice(&answer.body) {
        Ok(read) if answer.status.is_success() => return Ok(read),
        Ok(_) => None,
        Err(error) => Some(error),
    };
    Err(match (Failure::read(&answer.body), unread) {
        (Some((NOT_FOUND, why)), _) if why.contains("lease") => StoreError::SessionEnded,
        (Some((DEADLINE_EXCEEDED | UNAVAILABLE, why)), _) => StoreError::Unreachable(why),
        (Some((_, why)), _) => StoreError::Refused(why),
        (None, Some(error)) if answer.status.is_success() => {
            StoreError::Refused(format!("{path}: {error}: {}", answer.text()))
        }
        (None, _) => StoreError::Refused(format!(
            "no JSON gateway answers ({}): it takes etcd 3.4 or newer, and with a configuration file `enable-grpc-gateway: true` there",
            answer.text()
        )),
    })
}

impl Etcd {
    /// Reads one record from etcd. This needs read permission only for that key.
    pub async fn read_key(&self, key: &str) -> Result<(Option<Record>, Revision), StoreError> {
        let mut found = self.read_range(&exactly(key)).await?;
        Ok((found.records.pop(), found.revision))
    }

    /// Returns when `key` may have changed after revision `since`, or after a timeout.
    pub async fn watch_key(&self, key: &str, since: Revision) -> Result<(), StoreError> {
        self.watch_range(exactly(key), since).await
    }

    async fn read_range(&self, range: &Value) -> Result<Snapshot, StoreError> {
        let found: RangeAnswer = self.ask("/v3/kv/range", range).await?;
        let record = |found: KeyValue| {
            Ok(Record {
                key: decode_base64(&found.key)?,
                value: decode_base64(&found.value)?,
                revision: found.mod_revision,
            })
        };
        Ok(Snapshot {
            revision: found.header.revision,
            records: found.kvs.into_iter().map(record).collect::<Result<_, _>>()?,
        })
    }

    /// The store's revision, if `known` still are all records under `prefix`. The answer does not grow with them.
    ///
    /// A write gives a record a higher revision than the newest known one, and a delete lowers the number of keys.
    /// After a return from a backup, the newest known record is missing.
    async fn confirm(&self, prefix: &str, known: &[Record]) -> Result<Option<Revision>, StoreError> {
        let Some(newest) = known.iter().max_by_key(|record| record.revision) else {
            return Ok(None);
        };
        let mut newer = range(prefix);
        newer["min_mod_revision"] = json!(newest.revision.to_string());
        newer["keys_only"] = json!(true);
        let found: RangeAnswer = self.ask("/v3/kv/range", &newer).await?;
        let is_same = matches!(&found.kvs[..], [only]
            if only.mod_revision == newest.revision && only.key == encode_base64(&newest.key));
        Ok((is_same && found.count == known.len() as u64).then_some(found.header.revision))
    }

    async fn watch_range(&self, watched: Value, since: Revision) -> Result<(), StoreError> {
        let slot = self.watches.slot(&watched);
        let failures = self.servers.failures();
        let mut slot = slot.lock().await;
        slot.take_if(|watch| !watch.covers(since, failures));
        let changed = async {
            let watch = match &mut *slot {
                Some(watch) => watch,
                None => slot.insert(self.open_watch(watched, since, failures).await?),
            };
            watch.changed(since).await;
            self.kept.lock().clear();
            Ok(())
        };
        // The caller reads again after a timeout too.
        timeout(WATCH_MAX, changed).await.unwrap_or(Ok(()))
    }

    async fn open_watch(
        &self,
        mut watched: Value,
        since: Revision,
        failures: u64,
    ) -> Result<Watch, StoreError> {
        watched["start_revision"] = json!((since + 1).to_string());
        let body = json!({"create_request": watched}).to_string();
        let question = Question {
            enough: |answer| answer.contains(&b'\n'),
            patience: Duration::MAX,
            ..Question::new("/v3/watch", Some(&body))
        };
        let lines = self.ask_as_user(question).await?.into_lines();
        Ok(Watch::new(lines, since, failures))
    }
}

#[async_trait]
impl Store for Etcd {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let known = self.kept.lock().remove(prefix).unwrap_or_default();
        let found = match self.confirm(prefix, &known).await? {
            Some(revision) => Snapshot {
                revision,
                records: known,
            },
            None => self.read_range(&range(prefix)).await?,
        };
        let mut kept = self.kept.lock();
        if found.records.len() > 1 && kept.len() < KEPT_MAX {
            kept.insert(prefix.to_owned(), found.records.clone());
        }
        Ok(found)
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        self.kept.lock().clear();
        let key = encode_base64(&swap.key);
        let change = match swap.value {
            Some(value) => json!({"request_put": {
                "key": key,
                "value": encode_base64(&value),
                "lease": swap.session.map_or(0, |session| session.0).to_string(),
            }}),
            None => json!({"request_delete_range": {"key": key}}),
        };
        let expected = swap.expected.to_string();
        let transaction = json!({
            "compare": [{"target": "MOD", "key": key, "result": "EQUAL", "mod_revision": expected}],
            "success": [change],
        });
        let answer: TxnAnswer = self.ask("/v3/kv/txn", &transaction).await?;
        Ok(match answer.succeeded {
            true => Swapped::Done(answer.header.revision),
            false => Swapped::Refused,
        })
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        self.watch_range(range(prefix), since).await
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        let seconds = ttl.as_secs().max(1).to_string();
        let lease: GrantAnswer = self.ask("/v3/lease/grant", &json!({"TTL": seconds})).await?;
        Ok(SessionId(lease.id))
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        let order = json!({"ID": session.0.to_string()});
        let renewed: Streamed<KeepAliveAnswer> = self.ask("/v3/lease/keepalive", &order).await?;
        let lives = renewed.result.ttl.is_some_and(|ttl| ttl != "0");
        lives.then_some(()).ok_or(StoreError::SessionEnded)
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::Value;

    use super::{Answer, is_learner, is_outdated_token, read_answer};
    use crate::store::StoreError;

    fn answer(status: u16, body: &str) -> Answer {
        Answer {
            status: StatusCode::from_u16(status).unwrap(),
            body: body.into(),
        }
    }

    #[test]
    fn errors_are_understood_in_the_words_of_each_version() {
        let refused = |why: &str| StoreError::Refused(why.to_owned());
        for (status, body, expected) in [
            (400, r#"{"error":"no","message":"no","code":3}"#, refused("no")),
            (400, r#"{"code":3,"message":"no","details":[]}"#, refused("no")),
            (
                404,
                r#"{"code":5,"message":"requested lease not found"}"#,
                StoreError::SessionEnded,
            ),
            (
                404,
                r#"{"error":"requested lease not found","code":5}"#,
                StoreError::SessionEnded,
            ),
            (
                503,
                r#"{"code":14,"message":"no leader"}"#,
                StoreError::Unreachable("no leader".to_owned()),
            ),
            (
                200,
                r#"{"error":{"grpc_code":3,"http_code":400,"message":"no"}}"#,
                refused("no"),
            ),
            (
                200,
                r#"{"error":{"code":3,"message":"no","details":[]}}"#,
                refused("no"),
            ),
        ] {
            let got = read_answer::<super::RangeAnswer>("/v3/kv/range", &answer(status, body)).unwrap_err();
            assert_eq!(got.to_string(), expected.to_string(), "{status} {body}");
            assert_eq!(
                std::mem::discriminant(&got),
                std::mem::discriminant(&expected),
                "{body}"
            );
        }
        for body in ["404 page not found", r#"{"error": "unknown path"}"#] {
            let other = read_answer::<Value>("/v3/kv/range", &answer(404, body)).unwrap_err();
            assert!(other.to_string().contains("gateway"), "{other}");
        }
    }

    #[test]
    fn it_is_known_when_another_token_or_another_member_helps() {
        for (status, body, token, member) in [
            (
                401,
                r#"{"error":"etcdserver: invalid auth token","code":16}"#,
                true,
                false,
            ),
            (
                400,
                r#"{"error":"etcdserver: revision of auth store is old","code":3}"#,
                true,
                false,
            ),
            (
                400,
                r#"{"code":3,"message":"etcdserver: revision of auth store is old"}"#,
                true,
                false,
            ),
            (
                400,
                r#"{"code":9,"message":"etcdserver: rpc not supported for learner"}"#,
                false,
                true,
            ),
            (
                403,
                r#"{"code":7,"message":"etcdserver: permission denied"}"#,
                false,
                false,
            ),
            (200, r#"{"kvs":[]}"#, false, false),
        ] {
            let answer = answer(status, body);
            assert_eq!(
                (is_outdated_token(&answer), is_learner(&answer)),
                (token, member),
                "{body}"
            );
        }
    }
}
