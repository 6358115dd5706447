//! `hearth promote`

use std::time::Duration;

use admin_api::change::Change;
use admin_api::coordinator::{How, Promotion};
use host::clock;
use serde_json::json;

use crate::args::Promote;
use crate::coordinator;
use crate::session::{Failure, Session, pause, read};

const POLL: Duration = Duration::from_millis(100);
/// How long the command waits until the new coordinator follows its own records.
const SETTLE_MAX: Duration = Duration::from_secs(10);

pub(super) fn promote(session: &Session, args: &Promote) -> Result<(), Failure> {
    let request = |body| session.post("/coordinator/promote", &body);
    let answer = request(json!({"dry_run": true}))?;
    let plan: Promotion = read(&answer)?;
    let facts = coordinator::plan(&plan).map_err(Failure::Input)?;
    if plan.how == How::Unchanged && !plan.in_minority {
        session.result(&answer, &facts);
        return Ok(());
    }
    if args.dry_run {
        session.result(&answer, &(facts + "This was a dry run. Nothing was changed.\n"));
        return Ok(());
    }
    session.inform(&facts);
    let force = plan.how != How::HandOver || plan.in_minority;
    if force && !args.yes {
        session.ask(match plan.how {
            How::TakeOver => "Take over?",
            How::Upgrade => "Go on without them?",
            _ => "Serve in a minority?",
        })?;
    }
    let answer = request(json!({"force": force}))?;
    if plan.how == How::Upgrade {
        let done = "The upgraded members start. Run `hearth status` to see what else they need.\n";
        session.result(&answer, done);
        return Ok(());
    }
    let until = clock::now() + SETTLE_MAX;
    while let Some(why) = read::<Change>(&session.get("/change")?)?.doubt() {
        if until <= clock::now() {
            let why = format!("{} is the coordinator, but {why}. Run `hearth status`", plan.name);
            return Err(Failure::Failed(why));
        }
        pause(POLL);
    }
    session.result(&answer, &coordinator::done(&read(&answer)?));
    Ok(())
}
