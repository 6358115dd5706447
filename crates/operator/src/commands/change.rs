//! The commands that change servers, and that wait for a change.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use admin_api::change::Change;
use admin_api::checks::{Overview, Report};
use admin_api::preview::Preview;
use admin_api::topology::{Server, Topology};
use host::clock;
use serde_json::{Value, json};
use service::looks_like_server;
use service::number::count;

use super::members::Members;
use crate::progress::{Bar, Goal, Losses, Verdict, Watch, steps};
use crate::session::{Failure, Session, pause, read};
use crate::text::{paragraph, sentence};
use crate::{args, coordinator, cures, preview};

pub(super) const POLL: Duration = Duration::from_millis(200);
/// How long a new server may take to answer. It has often just been started.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the look-up of its name may take. Each name server that is down adds seconds for each search domain.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the router may be away during a change, for example for a restart.
pub(super) const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// How often the progress is printed if there is no terminal.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The hint for servers that are listed as for `router --sharded`.
const USE_BLANKS: &str = "separate servers with blanks here, not with commas";

pub(super) fn add(session: &Session, args: &args::Add) -> Result<(), Failure> {
    expect_a_server_in_each(&args.servers)?;
    let members = Members::of(session)?;
    let servers = members.with_addresses(&args.servers)?;
    let body = json!({"servers": servers, "pool": args.pool, "weight": args.weight});
    edit(session, "/servers/add", body, &args.change, &members, Vec::new())
}

/// Refuses a list with commas, `NAME HOST:PORT` and `NAME:HOST:PORT`. The router would misread the address.
fn expect_a_server_in_each(words: &[String]) -> Result<(), Failure> {
    if words.iter().any(|word| {
        word.split_once(',')
            .is_some_and(|(first, _)| looks_like_server(first))
    }) {
        return Err(Failure::Input(USE_BLANKS.to_owned()));
    }
    let words = words.iter().map(|word| word.trim_matches('='));
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let by_blank = words.iter().copied().zip(words.iter().copied().skip(1));
    let is_host = |text: &str| {
        text.split_once(':').is_some_and(|(host, port)| {
            !host.is_empty()
                && !host.contains('@')
                && host.parse::<u32>().is_err()
                && port.parse::<u16>().is_ok()
        })
    };
    let by_colon = words
        .iter()
        .filter_map(|word| word.split_once(':'))
        .filter(|(name, rest)| *name != "unix" && is_host(rest));
    for (name, address) in by_blank.chain(by_colon) {
        if !name.contains([':', '=', '/', '+', '[']) && !address.contains('=') && looks_like_server(address) {
            return Err(Failure::Input(format!(
                "join a server's name and its address with = and no blanks: {name}={address}"
            )));
        }
    }
    Ok(())
}

fn remove_router(session: &Session, name: &str, args: &args::Change) -> Result<(), Failure> {
    let request = |dry_run| session.post("/routers/remove", &json!({"router": name, "dry_run": dry_run}));
    let answer = request(true)?;
    let facts = paragraph(
        "",
        &format!(
            "Another router takes over the pending deletes of {name}. A server is emptied if it has missed deletes that only {name} knew."
        ),
    );
    if args.dry_run {
        session.result(&answer, &(facts + "This was a dry run. Nothing was changed.\n"));
        return Ok(());
    }
    session.inform(&facts);
    if !args.yes {
        session.ask("Is this router gone for good?")?;
    }
    session.result(&request(false)?, "The router is removed.\n");
    Ok(())
}

pub(super) fn remove(session: &Session, args: &args::Remove) -> Result<(), Failure> {
    if let Some(name) = &args.lost_router {
        return remove_router(session, name, &args.change);
    }
    let members = Members::of(session)?;
    let servers = members.server_names(&args.servers);
    let body = json!({"servers": servers});
    edit(session, "/servers/remove", body, &args.change, &members, servers)
    // A name may contain a comma, so the router decides first.
    .map_err(|failure| match failure {
        Failure::Input(why) if args.servers.iter().any(|name| name.contains(',')) && why.contains("unknown server") => {
            Failure::Input(USE_BLANKS.to_owned())
        }
        other => other,
    })
}

pub(super) fn replace(session: &Session, args: &args::Replace) -> Result<(), Failure> {
    expect_a_server_in_each(&args.servers)?;
    let members = Members::of(session)?;
    let body = json!({"servers": members.with_addresses(&args.servers)?});
    edit(
        session,
        "/servers/replace",
        body,
        &args.change,
        &members,
        Vec::new(),
    )
}

/// Previews an edit of the servers, asks if it is destructive, requests it and waits for it.
fn edit(
    session: &Session,
    path: &str,
    mut body: Value,
    args: &args::Change,
    members: &Members,
    absent: Vec<String>,
) -> Result<(), Failure> {
    body["dry_run"] = json!(true);
    if args.cold {
        body["how"] = json!("cold");
    }
    let shown = |preview: &Preview| {
        let text = if args.cold {
            preview::cold_text(preview)
        } else {
            preview::text(preview)
        };
        text + &members.retirement(preview).facts()
    };
    if args.dry_run {
        let answer = session.post(path, &body)?;
        let preview = read(&answer)?;
        let change = read(&session.get("/change")?)?;
        let note = match coordinator_note(&change, &preview) {
            Some(note) if members.retirement(&preview).successor.is_none() => {
                paragraph("Note: ", &sentence(&note))
            }
            _ => String::new(),
        };
        let text = shown(&preview) + &note;
        session.result(&answer, &(text + "This was a dry run. Nothing was changed.\n"));
        return Ok(());
    }
    let (previewed, preview) = await_new_servers(session, path, &body)?;
    session.inform(&shown(&preview));
    let mut at_start = preview.clone();
    if !args.yes && (args.cold || preview::needs_consent(&preview)) {
        session.ask("Make this change?")?;
        // The servers have gone on evicting while the question was open.
        at_start = read(&session.post(path, &body)?)?;
    }
    members.retirement(&preview).begin(session)?;
    body["dry_run"] = json!(false);
    body["force"] = json!(preview::empties_a_server(&preview));
    let accepted: Topology = read(&session.post(path, &body)?)?;
    let named = Vec::from_iter(
        body["servers"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str),
    );
    let is_named = |server: &&Server| {
        let name = |entry: &str| entry.split('=').next().map(str::trim) == Some(&server.name);
        named.iter().copied().any(name) || preview::joining(&preview).any(|new| new.name == server.name)
    };
    let present = accepted.pools.iter().flat_map(|pool| {
        let servers = pool.servers.iter().filter(is_named);
        servers.map(|server| (pool.name.clone(), server.clone()))
    });
    let present = present.collect();
    let moving = preview.pools.iter().filter(|pool| pool.moved_share != Some(0.0));
    let mut losses = Losses::in_pools(moving.map(|pool| pool.name.clone()));
    let (mut result, change) = follow(
        session,
        Goal { present, absent },
        &args.wait,
        clock::now(),
        &mut losses,
    )?;
    let free = BTreeSet::from_iter(preview::leaving(&preview).map(|server| (&server.name, &server.address)));
    let free = Vec::from_iter(free.into_iter().filter(|(_, address)| !is_used(&result, address)));
    let mut text = "The change is complete.\n".to_owned();
    let evicted = (!args.cold).then(|| evicted_since(session, &at_start)).flatten();
    if let Some(items) = evicted.filter(|items| *items > 0) {
        let warning = format!(
            "The servers that took keys evicted {} of their items during the change. That includes evictions for clients' writes.",
            count(items)
        );
        text += &paragraph("Warning: ", &warning);
    }
    for (name, address) in &free {
        let server = if name == address {
            (*name).clone()
        } else {
            format!("{name} at {address}")
        };
        let is_down =
            preview::leaving(&preview).any(|server| server.address == **address && server.error.is_some());
        let said = match is_down {
            true => format!("The cluster no longer uses {server}, which is down."),
            false => format!("You may switch off {server}."),
        };
        text += &paragraph("", &said);
    }
    let moves_role = Vec::from_iter(coordinator_note(&change, &preview));
    let keeps_token = Vec::from_iter(members.token_note().filter(|_| !free.is_empty()));
    let notes = [moves_role, keeps_token, accepted.notes, change.notes].concat();
    text.extend(notes.iter().map(|note| paragraph("Note: ", &sentence(note))));
    result["preview"] = previewed["pools"].clone();
    result["may_switch_off"] = json!(Vec::from_iter(free.iter().map(|(_, address)| address)));
    result["notes"] = json!(notes);
    result["evicted_items"] = json!(evicted);
    if !args.cold {
        expect_no_losses(&losses, &result)?;
    }
    session.result(&result, &text);
    Ok(())
}

/// Says so if the coordinator runs on the machine of a server that leaves, and other routers need it.
fn coordinator_note(change: &Change, preview: &Preview) -> Option<String> {
    let cluster = change
        .cluster
        .as_ref()
        .filter(|cluster| cluster.routers.len() > 1)?;
    let leaving = preview::leaving(preview).map(|server| (&*server.name, &*server.address));
    coordinator::on_machine_of(cluster.coordinator.as_ref()?, leaving)
}

/// The items that a migration has evicted, if the servers say so. The change is complete in any case.
fn evicted_since(session: &Session, before: &Preview) -> Option<u64> {
    let mut servers = before.pools.iter().flat_map(|pool| &pool.servers);
    servers.find(|server| server.needed_bytes.is_some())?;
    let after: Overview = read(&session.get("/cluster/checks").ok()?).ok()?;
    preview::evicted(before, &after)
}

/// Fails if a change has ended before all its items were copied.
fn expect_no_losses(losses: &Losses, result: &Value) -> Result<(), Failure> {
    let Some(why) = losses.text() else {
        return Ok(());
    };
    let mut result = Box::new(result.clone());
    result["items_left"] = json!(losses.items());
    Err(Failure::Incomplete { why, result })
}

/// Whether a pool of `topology` has a server at `address`, perhaps under another name.
fn is_used(topology: &Value, address: &str) -> bool {
    let pools = read::<Topology>(topology).unwrap_or_default().pools;
    pools
        .iter()
        .flat_map(|pool| &pool.servers)
        .any(|server| server.address == address)
}

/// Previews a change until its new servers answer. A mistyped address thus leaves no change that waits for ever.
fn await_new_servers(session: &Session, path: &str, body: &Value) -> Result<(Value, Preview), Failure> {
    let began = clock::now();
    let mut has_remarked = false;
    loop {
        let answer = session.post(path, body)?;
        let preview: Preview = read(&answer)?;
        if let Some(server) = preview::joining(&preview).find(|server| server.is_being_resolved) {
            let why = server.error.as_deref().unwrap_or_default();
            if began + LOOKUP_TIMEOUT <= clock::now() {
                return Err(Failure::Failed(format!(
                    "{why}. Nothing was changed. Check the router's name servers"
                )));
            }
            if !std::mem::replace(&mut has_remarked, true) {
                session.remark(&paragraph("Waiting: ", why));
            }
            pause(POLL);
            continue;
        }
        let silent = preview::joining(&preview).find_map(|server| {
            let name = &server.name;
let address = &server.address;
let why = server.error.as_ref()?;
            Some(format!(
                "{name} is unreachable at {address}: {why}. Nothing was changed. Start the server first, or add :ascii:tls if it uses TLS"
            ))
        });
        match silent {
            None => return Ok((answer, preview)),
            Some(why) if began + START_TIMEOUT <= clock::now() => return Err(Failure::Failed(why)),
            Some(_) => session.draw("Waiting for the new server"),
        };
        pause(POLL);
    }
}

/// Waits until no change runs or waits. Returns the result for `--json`, and its text.
pub(super) fn await_changes(
    session: &Session,
    args: &args::Wait,
    began: Instant,
) -> Result<(Value, String), Failure> {
    let mut is_told = false;
    // A script may have edited the file just now. The router delays its answer while it loads.
    while read::<Change>(&session.get("/change?edits")?)?.loading {
        if let Some(within) = args.within.filter(|within| began + *within <= clock::now()) {
            return Err(not_complete(within));
        }
        if !std::mem::replace(&mut is_told, true) {
            session.remark(&paragraph(
                "Waiting: ",
                "The router is loading an edit of its file.",
            ));
        }
    }
    await_rest(session, args, Cold::Fails, began)
}

fn not_complete(within: Duration) -> Failure {
    Failure::Failed(format!(
        "the change is not complete after {}. It goes on: switch off no server before `hearth wait` ends",
        service::amount::time_text(within)
    ))
}

/// What it means for a command that a change ends without some items.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cold {
    Fails,
    WasAskedFor,
}

fn await_rest(
    session: &Session,
    args: &args::Wait,
    cold: Cold,
    began: Instant,
) -> Result<(Value, String), Failure> {
    let mut losses = Losses::default();
    let (result, change) = follow(session, Goal::default(), args, began, &mut losses)?;
    if cold == Cold::Fails {
        expect_no_losses(&losses, &result)?;
    }
    let notes = change
        .notes
        .iter()
        .map(|note| paragraph("Note: ", &sentence(note)));
    Ok((
        result,
        format!("No change runs or waits.\n{}", String::from_iter(notes)),
    ))
}

pub(super) fn confirm(session: &Session, args: &args::Confirm) -> Result<(), Failure> {
    let change: Change = read(&session.get("/change")?)?;
    let report: Report = read(&session.get("/checks")?)?;
    let strangers = if args.cold {
        String::new()
    } else {
        report.unknown_contents.join(", ")
    };
    if !change.is_over() || !strangers.is_empty() {
        let mut effect = String::from(match args.cold {
            _ if change.is_over() => "",
            true => "The items that are not migrated yet will be lost. ",
            false => "The items on servers which are new to the pool will be deleted. ",
        });
        if !strangers.is_empty() {
            effect +=
                &format!("All items on {strangers} will be deleted. They may be another application's.");
        }
        decide(session, &change, effect.trim_end(), "Go on?", args.yes)?;
        if args.cold {
            let wanted = change.cluster.iter().flat_map(|cluster| cluster.wanted.keys());
            let mut pools = BTreeSet::from_iter(change.pools.keys().chain(wanted).map(Some));
            pools.extend(pools.is_empty().then_some(None));
            for pool in pools {
                session.post("/topology", &json!({"pool": pool, "how": "cold"}))?;
            }
        } else {
            session.post("/topology", &json!({"force": true}))?;
        }
    }
    let (result, text) = await_rest(
        session,
        &args.wait,
        if args.cold { Cold::WasAskedFor } else { Cold::Fails },
        clock::now(),
    )?;
    session.result(&result, &text);
    Ok(())
}

pub(super) fn abort(session: &Session, args: &args::Abort) -> Result<(), Failure> {
    let change: Change = read(&session.get("/change")?)?;
    if !change.is_over() {
        let effect = "Values that were written to moved keys during the change will be missed once.";
        decide(session, &change, effect, "Cancel the change?", args.yes)?;
        session.post("/change/abort", &Value::Null)?;
    }
    let (result, text) = await_changes(session, &args.wait, clock::now())?;
    session.result(&result, &text);
    Ok(())
}

/// Shows why a change waits and what the command does to it, and asks.
fn decide(
    session: &Session,
    change: &Change,
    effect: &str,
    question: &str,
    yes: bool,
) -> Result<(), Failure> {
    let reasons = change
        .delays
        .iter()
        .map(|delay| paragraph("The change waits: ", delay.reason()));
    let facts = String::from_iter(reasons) + &paragraph("", effect);
    session.inform(&facts);
    if yes { Ok(()) } else { session.ask(question) }
}

/// Shows the progress until `goal` is reached and no change runs or waits. Returns `GET /topology` and `GET /change`.
fn follow(
    session: &Session,
    goal: Goal,
    args: &args::Wait,
    began: Instant,
    losses: &mut Losses,
) -> Result<(Value, Change), Failure> {
    let mut watch = Watch::new(goal);
    let mut bar = Bar::default();
    let mut answered = None;
    let mut logged = began;
    let mut told = BTreeSet::new();
    loop {
        let answers = session
            .get("/topology")
            .and_then(|topology| Ok((topology, session.get("/change?leader")?)));
        let now = clock::now();
        match answers {
            Ok((topology, change)) => {
                let change: Change = read(&change)?;
                answered = Some(now);
                losses.look(&change);
                match watch.look(&read(&topology)?, &change, now) {
                    Verdict::Runs => {}
                    Verdict::Complete => {
                        losses.look_at_end(&change);
                        let seconds = (now - began).as_secs();
                        return Ok((json!({"seconds": seconds, "pools": topology["pools"]}), change));
                    }
                    Verdict::Overtaken => {
                        let why = "the change was cancelled, or another one has replaced it. Switch off no server, and run `hearth status`";
                        return Err(Failure::Failed(why.to_owned()));
                    }
                }
                let reasons = change
                    .delays
                    .iter()
                    .map(|delay| format!("{}. {}", delay.reason(), cures::of(delay)));
                for reason in reasons
                    .chain(change.doubt().map(str::to_owned))
                    .filter(|reason| told.insert(reason.clone()))
                {
                    session.remark(&paragraph("Waiting: ", &reason));
                }
                if bar.advance(&change) {
                    told.clear();
                    session.remark(&paragraph("Another change begins: ", &steps(&change)));
                }
                if !change.is_over()
                    && !session.draw(&bar.line(&change))
                    && (told.insert(bar.activity(&change)) || logged + LOG_EVERY <= now)
                {
                    session.remark(&(bar.line(&change) + "\n"));
                    logged = now;
                }
            }
            Err(Failure::Unavailable(why)) if answered.is_some_and(|at| now < at + ABSENCE_MAX) => {
                if told.insert(why.clone()) {
                    session.remark(&paragraph("Waiting: ", &why));
                }
            }
            Err(failure) => return Err(failure),
        }
        if let Some(within) = args
            .within
            .filter(|within| began + *within <= now && !watch.seems_complete())
        {
            return Err(not_complete(within));
        }
        pause(POLL);
    }
}
