//! `hearth status` and `hearth top`.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::time::Duration;

use admin_api::checks::Overview;
use host::clock;
use serde_json::json;

use crate::args;
use crate::session::{Failure, Session, pause, read};
use crate::status::{self, Cluster as _};
use crate::text::paragraph;
use crate::top;

/// How long `status` gives the cluster to settle after a server or a router has started.
const RETURN_PATIENCE: Duration = Duration::from_secs(5);
const RETURN_POLL: Duration = Duration::from_millis(200);
const REFRESH: Duration = Duration::from_secs(2);
const ERASE_SCREEN: &str = "\x1b[H\x1b[J";

pub(super) fn status(session: &Session) -> Result<ExitCode, Failure> {
    let until = clock::now() + RETURN_PATIENCE;
    let (mut answer, cluster) = loop {
        let answer = session.get("/cluster/checks")?;
        let cluster: Overview = read(&answer)?;
        if !cluster.is_settling() || until <= clock::now() {
            break (answer, cluster);
        }
        pause(RETURN_POLL);
    };
    let (problems, notes) = (status::problems(&cluster), status::notes(&cluster));
    answer["hit_rate"] = json!(status::hit_rate(&cluster));
    answer["why_reads_miss"] = json!(status::why_reads_miss(&cluster));
    let verdict = status::Verdict::of(&cluster, &problems);
    answer["ok"] = json!(verdict == status::Verdict::Well);
    (answer["problems"], answer["notes"]) = (json!(problems), json!(notes));
    session.result(&answer, &status::text(&cluster, &problems, &notes));
    Ok(ExitCode::from(verdict as u8))
}

pub(super) fn top(session: &Session, args: &args::Top) -> Result<(), Failure> {
    let is_once = args.once || session.is_json || !io::stdout().is_terminal();
    // Five tables of three rows fit on a screen of 24 lines.
    let rows = args.rows.unwrap_or(if is_once { 4 } else { 3 });
    let screen = |answer: &_| Ok(top::text(&read(answer)?, rows.into()));
    let answer = session.get("/cluster")?;
    let mut text = screen(&answer)?;
    if is_once {
        session.result(&answer, &text);
        return Ok(());
    }
    loop {
        session.say(&format!("{ERASE_SCREEN}{text}Ctrl-C ends. "));
        pause(REFRESH);
        let next = session.get("/cluster").and_then(|answer| screen(&answer));
        text = next.unwrap_or_else(|why: Failure| paragraph("Waiting: ", &why.to_string()));
    }
}
