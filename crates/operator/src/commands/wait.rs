//! `hearth wait`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use admin_api::checks::Overview;
use admin_api::topology::Topology;
use host::clock;
use serde_json::json;
use service::amount::time_text;

use super::change::{ABSENCE_MAX, POLL, await_changes};
use crate::args;
use crate::session::{Failure, Session, pause, read};
use crate::status::readiness::{Readiness, endless_refills, refilled, safe_to_restart, safe_to_stop};
use crate::text::paragraph;

/// Each look asks all servers and routers, so a long wait looks less often than one for a change.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Reasons can contain figures that change, so only this many are printed while the command waits.
const REASONS_PRINTED_MAX: usize = 20;

/// What a command waits for.
struct Condition {
    judge: fn(&Overview) -> Readiness,
    /// The beginning of the error if it does not hold.
    failure: &'static str,
}

const REFILLED: Condition = Condition {
    judge: refilled,
    failure: "the replicas are not in sync",
};
const SAFE: Condition = Condition {
    judge: safe_to_stop,
    failure: "it is not safe to stop a machine",
};

const RESTART: Condition = Condition {
    judge: safe_to_restart,
    failure: "it is not safe to restart this member",
};

pub(super) fn until_restart(session: &Session, advice: &str) -> Result<(), Failure> {
    if await_condition(session, &RESTART, clock::now(), Some(Duration::ZERO)).is_err() {
        session.remark(&paragraph(
            "",
            &format!("The member restarts once that is safe. {advice}"),
        ));
        await_condition(session, &RESTART, clock::now(), None)?;
    }
    Ok(())
}

pub(super) fn wait(session: &Session, args: &args::Until) -> Result<(), Failure> {
    let began = clock::now();
    let within = args.wait.within;
    let (mut result, text) = if args.safe {
        await_condition(session, &SAFE, began, within)?;
        (
            json!({"safe": true}),
            "Any one machine can stop now.\n".to_owned(),
        )
    } else {
        let (result, mut text) = await_changes(session, &args.wait, began)?;
        if read::<Topology>(&result)?
            .pools
            .iter()
            .any(|pool| pool.copies > 1)
        {
            let cluster = await_condition(session, &REFILLED, began, within)?;
            text.extend(
                endless_refills(&cluster)
                    .iter()
                    .map(|note| paragraph("Note: ", note)),
            );
        }
        (result, text)
    };
    result["seconds"] = json!((clock::now() - began).as_secs());
    session.result(&result, &text);
    Ok(())
}

/// Returns the cluster in which `condition` holds. Two looks in a row must agree, because the answers of one look are
/// not from the same moment.
fn await_condition(
    session: &Session,
    condition: &Condition,
    began: Instant,
    within: Option<Duration>,
) -> Result<Overview, Failure> {
    let fail = |when: &str, reasons: &[String]| Failure::Incomplete {
        why: format!("{}{when}. {}", condition.failure, reasons.join(" ")),
        result: Box::new(json!({"reasons": reasons})),
    };
    let mut answered = clock::now();
    let mut last = None;
    let mut printed = BTreeSet::new();
    loop {
        let (cluster, verdict) = match session.get("/cluster/checks") {
            Ok(answer) => {
                answered = clock::now();
                let cluster = read(&answer)?;
                let verdict = (condition.judge)(&cluster);
                (cluster, verdict)
            }
            // The router's machine may be booting.
            Err(Failure::Unavailable(why)) if clock::now() < answered + ABSENCE_MAX => {
                (Overview::default(), Readiness::NotYet(vec![why]))
            }
            Err(failure) => return Err(failure),
        };
        let is_confirmed =
            last.replace(std::mem::discriminant(&verdict)) == Some(std::mem::discriminant(&verdict));
        match verdict {
            Readiness::Ready if is_confirmed => return Ok(cluster),
            Readiness::Never(reasons) if is_confirmed => return Err(fail("", &reasons)),
            Readiness::Ready | Readiness::Never(_) => pause(POLL),
            Readiness::NotYet(reasons) => {
                if let Some(within) = within.filter(|within| began + *within <= clock::now()) {
                    return Err(fail(&format!(" after {}", time_text(within)), &reasons));
                }
                for reason in reasons {
                    if printed.len() < REASONS_PRINTED_MAX && printed.insert(reason.clone()) {
                        session.remark(&paragraph("Waiting: ", &reason));
                    }
                }
                pause(LOOK_EVERY);
            }
        }
    }
}
