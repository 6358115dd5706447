//! The admin endpoint `POST /changes`, which receives database row changes and deletes their cache keys.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use changes::debezium;
use database_log::batch::{Batch, Stage};
use database_log::log::Role;
use serde_json::{Value, json};
use service::histogram::Totals;

use super::{Admin, Answer, Refusal, answer, bad};
use crate::database::Durability;

/// Maximum size of a `POST /changes` body, in bytes. It fits thousands of events with their schemas.
const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How long a request waits for its deletes before the sender gets 503 and must retry.
const PATIENCE: Duration = Duration::from_secs(5);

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
    let (counts, log) = (&database.counts, &database.log);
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
            "error": *log.error.lock(),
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
    let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| {
        let why =
            format!("the request is larger than {BODY_BYTES_MAX} bytes, or its end is missing: {error}");
        Refusal(StatusCode::PAYLOAD_TOO_LARGE, why)
    })?;
    let changes = debezium::changes(&body).map_err(bad)?;
    let later = |why: String| Refusal(StatusCode::SERVICE_UNAVAILABLE, why);
    let batch = Batch::new();
    let mut stage = batch.stage();
    let done = async {
        let ordered = database.invalidate(&changes, &batch, Durability::Own).await;
        batch.seal();
        let problems = ordered.map_err(|error| later(error.to_string()))?;
        let reached = stage.wait_for(|stage| *stage >= Stage::Applied).await;
        reached.map_err(|_stopped| later("the router is stopping".to_owned()))?;
        Ok::<_, Refusal>(problems)
    };
    let problems = tokio::time::timeout(PATIENCE, done).await.map_err(|_elapsed| {
        later("a server has not deleted its keys yet: send the changes again".to_owned())
    })??;
    match problems.iter().find(|problem| problem.is_mistake()) {
        Some(problem) => Err(bad(format!("--invalidation-rules: {problem}"))),
        None => Ok(answer(StatusCode::OK, &json!({"changes": changes.len()}))),
    }
}
