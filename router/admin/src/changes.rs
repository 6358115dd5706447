//! The admin endpoint `POST /changes`, which receives database row changes and deletes their cache keys.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use changes::{Change, ColumnProblem, debezium};
use database_log::batch::{Batch, Stage};
use database_log::log::Role;
use database_log::sink::ChangeSink as _;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use service::histogram::Totals;

use super::{Admin, Answer, Refusal, answer, bad};
use proxy::database::{Database, Durability};

/// Maximum size of a `POST /changes` body, in bytes. It fits thousands of events with their schemas.
const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The body is parsed in pieces of at most this size, whose deletes are queued before the next is read.
const PIECE_BYTES: usize = 64 * 1024;
/// Maximum number of problems that a request collects for its reply.
const PROBLEMS_MAX: usize = 100;
/// How long a request waits for its deletes before the sender gets 503 and must retry.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Reports the change counters and how far the database log has been applied.
pub(super) async fn status(State(admin): State<Admin>) -> Response {
    answer(StatusCode::OK, &to_json(&admin))
}

/// Returns the status of cache invalidation by database changes as JSON, for the admin API and the status
/// page. It is `null` without invalidation rules.
pub(super) fn to_json(admin: &Admin) -> Value {
    let Some(database) = &admin.shared.database else {
        return Value::Null;
    };
    let counts = &database.counts;
    let log = &database.log;
    let mut delay = Totals::default();
    log.delay_us.add_to(&mut delay);
    let mut age = Totals::default();
    let sampler = database.positions.as_ref().map(|positions| &positions.sampler);
    let sampled = sampler.map(|sampler| {
        sampler.with_figures(|reads, old, age_us| {
            age_us.add_to(&mut age);
            (reads, old)
        })
    });
    let (sampled, old) = sampled.unwrap_or_default();
    let log = database.url.as_ref().map(|url| {
        json!({
            "database": url.shown(),
            "role": match (log.role(), &*log.error.lock()) {
                (Role::Disconnected, None) => "connecting",
                (role, _) => role.name(),
            },
            "error": log.problem(),
            "matches_synchronous_standby_names": log.matches_standby_names.load(std::sync::atomic::Ordering::Relaxed),
            "behind_seconds": log.behind_seconds(),
            "keys_are_misses": database.positions.as_ref().is_some_and(|positions| positions.hides_keys()),
            "backlog_bytes": log.backlog_bytes.get(),
            "transactions": log.transactions.get(),
            "gaps": log.gaps.get(),
            "delay_p99_ms": delay.quantile(0.99).div_ceil(1000),
            "sampled_reads": sampled,
            "old_reads": old,
            "old_read_p99_ms": age.quantile(0.99).div_ceil(1000),
        })
    });
    json!({
        "changes": counts.changes.get(),
        "deletes": database.deletes(),
        "failed_deletes": counts.failures.get(),
        "waiting_deletes": counts.waiting.get(),
        "rules_error": *database.rules_error.lock(),
        "rule_problems": database.rule_problems.lock().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "log": log,
    })
}

/// Handles `POST /changes`. Replies when the rows' keys have been deleted, or when their deletes are stored
/// durably.
pub(super) async fn changes(State(admin): State<Admin>, body: Body) -> Answer {
    let Some(database) = &admin.shared.database else {
        let why = "this router has no rules for changes: start it with --invalidation-rules FILE";
        return Err(Refusal(StatusCode::CONFLICT, why.to_owned()));
    };
    let mut body = Pieces {
        stream: body.into_data_stream(),
        len_bytes: 0,
    };
    let mut posted = Posted {
        database,
        batch: Batch::new(),
        changes: 0,
        problems: BTreeSet::new(),
    };
    let mut stage = posted.batch.stage();
    let read = posted.read(&mut body).await;
    posted.batch.seal();
    if let Err(refusal) = read {
        // Most senders read the reply only after they have written the whole body.
        while let Ok(Some(_)) = body.next().await {}
        return Err(refusal);
    }
    let reached = in_time(stage.wait_for(|stage| *stage >= Stage::Applied)).await?;
    drop(reached.map_err(|_stopped| later("the router is stopping"))?);
    if let Some(problem) = posted.problems.iter().find(|problem| problem.is_mistake()) {
        return Err(bad(format!("--invalidation-rules: {problem}")));
    }
    let mut reply = json!({"changes": posted.changes});
    if !posted.problems.is_empty() {
        reply["warnings"] = posted.problems.iter().map(ToString::to_string).collect();
    }
    Ok(answer(StatusCode::OK, &reply))
}

/// A request body with a size limit.
struct Pieces {
    stream: BodyDataStream,
    len_bytes: usize,
}

impl Pieces {
    async fn next(&mut self) -> Result<Option<bytes::Bytes>, Refusal> {
        if self.len_bytes <= BODY_BYTES_MAX {
            let piece = self.stream.next().await.transpose();
            let piece = piece.map_err(|error| bad(format!("the end of the request is missing: {error}")))?;
            self.len_bytes += piece.as_ref().map_or(0, bytes::Bytes::len);
            if self.len_bytes <= BODY_BYTES_MAX {
                return Ok(piece);
            }
        }
        let why = format!("the request is larger than {BODY_BYTES_MAX} bytes");
        Err(Refusal(StatusCode::PAYLOAD_TOO_LARGE, why))
    }
}

/// The changes of one request that have been read so far.
struct Posted<'d> {
    database: &'d Database,
    batch: Arc<Batch>,
    changes: usize,
    problems: BTreeSet<ColumnProblem>,
}

impl Posted<'_> {
    /// Queues the deletes for each event as it arrives. Those before an invalid event may already be done.
    async fn read(&mut self, body: &mut Pieces) -> Result<(), Refusal> {
        let mut reader = debezium::Reader::default();
        while let Some(received) = body.next().await? {
            for piece in received.chunks(PIECE_BYTES) {
                self.queue(&reader.read(piece).map_err(bad)?).await?;
            }
        }
        self.queue(reader.finish().map_err(bad)?.as_slice()).await
    }

    async fn queue(&mut self, changes: &[Change]) -> Result<(), Refusal> {
        let queued = in_time(self.database.invalidate(changes, &self.batch, Durability::Own)).await?;
        let mut problems = queued.map_err(|error| later(&error.to_string()))?;
        let rules = self.database.rules();
        for change in changes {
            let mut lacking = debezium::lacking_old_values(&rules, change);
            self.database.report(&lacking);
            problems.append(&mut lacking);
        }
        self.changes += changes.len();
        self.problems.append(&mut problems);
        // Mistakes in the rules sort first, so they stay.
        while self.problems.len() > PROBLEMS_MAX {
            self.problems.pop_last();
        }
        Ok(())
    }
}

fn later(why: &str) -> Refusal {
    Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned())
}

async fn in_time<T>(work: impl Future<Output = T>) -> Result<T, Refusal> {
    let done = tokio::time::timeout(TIMEOUT, work).await;
    done.map_err(|_elapsed| {
        later("a server has not deleted its keys yet, and the deletes are not saved: send the changes again")
    })
}
