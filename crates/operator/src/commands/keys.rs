//! `hearth key` and `hearth delete`.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::keys::{Deletion, Inspection};
use admin_api::pending::Invalidations;
use host::clock;
use serde_json::json;

use crate::session::{Failure, Session, pause, read};
use crate::text::paragraph;
use crate::{args, delete, key};

/// A router that has just died cannot confirm a delete. These attempts outlast its session at the coordinator.
const RETRIES: usize = 4;
const POLL: Duration = Duration::from_millis(100);
/// How long a delete waits for the servers if it is saved, and if it would end with the router.
const SAVED_TIMEOUT: Duration = Duration::from_secs(5);
const UNSAVED_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn inspect(session: &Session, args: &args::Key) -> Result<(), Failure> {
    let answer = session.post("/keys/inspect", &json!({"key": args.key}))?;
    session.result(&answer, &key::text(&read(&answer)?));
    Ok(())
}

pub(super) fn delete(session: &Session, args: &args::Delete) -> Result<(), Failure> {
    match &args.prefix {
        Some(prefix) => delete_prefix(session, prefix, args),
        None => delete_keys(session, args),
    }
}

fn delete_keys(session: &Session, args: &args::Delete) -> Result<(), Failure> {
    let request = |path, key: &String| session.post(path, &json!({"key": key}));
    // The router refuses an invalid key here, before any is deleted.
    let before = args.keys.iter().map(|key| read(&request("/keys/inspect", key)?));
    let before: Vec<Inspection> = before.collect::<Result<_, _>>()?;
    let mut results = Vec::new();
    for (key, before) in args.keys.iter().zip(&before) {
        if args.dry_run {
            session.say(&delete::key_preview(before));
        } else {
            request("/keys/delete-one", key)?;
            session.say(&delete::key_result(before));
        }
        results.push(json!({"key": before.key, "found_at": delete::holders(before)}));
    }
    session.result(&json!({"keys": results}), "");
    Ok(())
}

fn delete_prefix(session: &Session, prefix: &str, args: &args::Delete) -> Result<(), Failure> {
    delete::check(prefix).map_err(Failure::Input)?;
    let request = |dry_run| {
        let body = json!({"prefix": prefix, "dry_run": dry_run});
        let mut answer = session.post("/keys/delete", &body);
        for _ in 0..RETRIES {
            if let Err(Failure::Unavailable(_)) = answer {
                answer = session.post("/keys/delete", &body);
            }
        }
        answer
    };
    let mut answer = request(true)?;
    let dry_run: Deletion = read(&answer)?;
    let facts = delete::preview(&dry_run);
    let warnings = json!(delete::warnings(&dry_run));
    if args.dry_run {
        answer["warnings"] = warnings;
        session.result(&answer, &facts);
        return Ok(());
    }
    session.inform(&facts);
    if !args.yes {
        session.ask(&format!(
            "Delete these keys in the cluster of {}?",
            session.address
        ))?;
    }
    let mut answer = request(false)?;
    answer["warnings"] = warnings;
    let deletion: Deletion = read(&answer)?;
    if let Some(gap) = delete::gap(&deletion) {
        return Err(Failure::Failed(gap));
    }
    session.say(&delete::result(&deletion));
    if let Some(why) = delete::stuck(&dry_run) {
        let result = Box::new(answer);
        return Err(Failure::Incomplete { why, result });
    }
    if deletion.saved && deletion.at_all_routers {
        let text = "The servers delete them in the background.";
        session.result(&answer, &paragraph("", text));
        return Ok(());
    }
    // Routers without a coordinator, and this one after a restart, read the keys until the servers have deleted them.
    let behind = await_servers(
        session,
        if deletion.saved {
            SAVED_TIMEOUT
        } else {
            UNSAVED_TIMEOUT
        },
    )?;
    answer["pending_at"] = json!(behind);
    let text = match Vec::from_iter(behind).join(", ") {
        names if names.is_empty() => "All servers have deleted them.".to_owned(),
        names if deletion.saved => format!(
            "The delete is saved, and still pending at {names}. Other routers, if there are any, can read the keys there until it is done."
        ),
        names => {
            return Err(Failure::Failed(format!(
                "the delete is still pending at {names}. The router has no state directory, so the keys return if it restarts now"
            )));
        }
    };
    session.result(&answer, &paragraph("", &text));
    Ok(())
}

/// Waits until no server has pending deletes. Returns those that still have some after `timeout`.
fn await_servers(session: &Session, timeout: Duration) -> Result<BTreeSet<String>, Failure> {
    let until = clock::now() + timeout;
    loop {
        let servers = read::<Invalidations>(&session.get("/invalidations")?)?
            .servers
            .into_iter();
        let behind = BTreeSet::from_iter(
            servers
                .filter(|server| server.pending > 0)
                .map(|server| server.server),
        );
        if behind.is_empty() || until <= clock::now() {
            return Ok(behind);
        }
        session.draw("The servers are deleting them");
        pause(POLL);
    }
}
