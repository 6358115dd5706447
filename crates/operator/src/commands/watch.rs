//! `hearth status` and `hearth top`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use admin_api::checks::Overview;
use host::clock;
use serde_json::json;

use crate::args;
use crate::session::{Failure, Session, pause, read};
use crate::status::capacity::Capacity;
use crate::status::{self, Cluster as _};
use crate::terminal::{self, KEY_WAIT, Keys};
use crate::text::{WIDTH, paragraph, time};
use crate::top;

/// How long `status` gives the cluster to settle after a server or a router has started.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
const RETURN_POLL: Duration = Duration::from_millis(200);
const REFRESH: Duration = Duration::from_secs(2);
/// The router waits up to 2 s for the other routers, so a later answer is overdue.
const STALE_AFTER: Duration = Duration::from_secs(6);
const ROWS_ONCE: usize = 4;
const ERASE_SCREEN: &str = "\x1b[H\x1b[J";

pub(super) fn status(session: &Session) -> Result<ExitCode, Failure> {
    let until = clock::now() + RETURN_TIMEOUT;
    let (mut answer, cluster) = loop {
        let answer = session.get("/cluster/checks")?;
        let cluster: Overview = read(&answer)?;
        if !cluster.is_settling() || until <= clock::now() {
            break (answer, cluster);
        }
        pause(RETURN_POLL);
    };
    let problems = status::problems(&cluster);
    let mut notes = status::notes(&cluster);
    notes.extend(session.token_file().and_then(crate::token_file::exposure));
    let gets = status::gets(&cluster);
    answer["hit_rate"] = json!(gets.hit_rate());
    answer["hit_rate_seconds"] = json!(gets.seconds);
    answer["pending_deletes"] = json!(status::pending_deletes(&cluster));
    answer["why_reads_miss"] = json!(status::why_reads_miss(&cluster));
    let capacities =
        (cluster.pools.iter()).filter_map(|pool| Some((&pool.name, Capacity::of(pool)?.usable_bytes)));
    answer["usable_capacity_bytes"] = json!(BTreeMap::from_iter(capacities));
    let verdict = status::Verdict::of(&cluster, &problems);
    answer["ok"] = json!(verdict == status::Verdict::Well);
    for (field, finding) in status::findings::findings(&cluster) {
        answer[field] = finding;
    }
    session.result(&answer, &status::text(&cluster, &problems, &notes));
    Ok(ExitCode::from(verdict as u8))
}

pub(super) fn top(session: &Session, args: &args::Top) -> Result<(), Failure> {
    let rows = args.rows.map(usize::from);
    let answer = session.get("/cluster")?;
    let mut cluster = read(&answer)?;
    if args.once || session.is_json || !io::stdout().is_terminal() {
        session.result(&answer, &top::text(&cluster, rows.unwrap_or(ROWS_ONCE), WIDTH));
        return Ok(());
    }
    let answers = ask_repeatedly(session.clone());
    let keys = Keys::open();
    let mut answered_at = clock::now();
    let mut failure = None;
    let mut shown = String::new();
    loop {
        for answer in answers.try_iter() {
            match answer {
                Ok(new) => {
                    cluster = new;
                    answered_at = clock::now();
                    failure = None;
                }
                Err(why) => failure = Some(why.to_string()),
            }
        }
        let age = clock::now() - answered_at;
        let alarm = (failure.is_some() || age > STALE_AFTER).then(|| {
            let why = failure.as_deref().unwrap_or("the router is unreachable");
            paragraph(
                "Stale: ",
                &format!("These figures are {} old: {why}", time(age.as_secs())),
            )
        });
        let hint = if keys.is_some() {
            "q ends. "
        } else {
            "Ctrl-C ends. "
        };
        let screen = top::screen(&cluster, &alarm.unwrap_or_default(), rows, terminal::size()) + hint;
        if screen != shown {
            session.say(&format!("{ERASE_SCREEN}{screen}"));
            shown = screen;
        }
        match &keys {
            Some(keys) if keys.wants_end() => break,
            Some(_) => {}
            None => pause(KEY_WAIT),
        }
    }
    session.say("\n");
    Ok(())
}

/// Asks for the traffic in a thread, so that a router that hangs does not block the keyboard. The thread ends when it
/// finds the receiver gone.
fn ask_repeatedly(session: Session) -> Receiver<Result<admin_api::keys::Cluster, Failure>> {
    let (sender, answers) = sync_channel(1);
    std::thread::spawn(move || {
        loop {
            pause(REFRESH);
            let answer = session.get("/cluster").and_then(|answer| read(&answer));
            if sender.send(answer).is_err() {
                return;
            }
        }
    });
    answers
}
