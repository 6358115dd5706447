//! Answers a report's question "What should I do?" from what the run measured.

use service::number::{count, percent, whole};

use super::change::{self, TIMES_MAX, changes, long, times_words};
use super::overload;
use super::verdict::Verdict;
use super::workloads;
use crate::measure::caveat::Caveat;
use crate::measure::description::Routing;
use crate::measure::event::clause;
use crate::measure::outcome::{EventSummary, Recovery, Remedy, ratio};
use crate::measure::remedy::RemedyKind;
use crate::measure::result::RunResult;

/// The report gives advice if evictions or expiry make more than this fraction of reads miss.
const AVOIDABLE: f64 = 0.02;
/// Changes need no plan if they cost less than this fraction of the misses of their time, and cause no peak.
const NEGLIGIBLE: f64 = 0.02;
/// A warm change may lose this many hits, to writes at the moment of the change.
const FEW: f64 = 20.0;
/// A second copy takes twice the memory. It must save this many times the reads that the migration saves.
const SECOND_COPY_SAVES: f64 = 1.25;
const RELIEVE: &str = "Give the database more capacity, or send it fewer misses";

pub(super) fn advice(outcome: &RunResult) -> String {
    let totals = &outcome.measured.run.totals;
    let first = match Verdict::of(outcome) {
        Verdict::Interrupted => return "Repeat the run, and let it finish.".to_owned(),
        Verdict::Broken => {
            let error = outcome.measured.events.iter().find_map(|event| Some((event, event.error.as_ref()?)));
            let why = error.map_or_else(String::new, |(event, why)| format!(": “{}” failed, because {why}", event.label));
            return format!("Find out why the run stopped{why}.");
        }
        Verdict::WrongValues => return "Do not use this cluster. It mixes up or damages values. The first cases are listed below.".to_owned(),
        Verdict::Unanswered if outcome.measured.metastable => return protection(outcome),
        Verdict::Unanswered if totals.backend_failed > totals.backend_reads / 2 => return "Give the database more capacity, or reduce the load. Most of its reads failed.".to_owned(),
        Verdict::Unanswered if overload::has_failed_reads(outcome) => return format!("{RELIEVE}."),
        Verdict::Unanswered => return "Check that the servers run and that clients can reach them.".to_owned(),
        _ if change::unexpected_stale_reads(outcome) > 0 => {
            let reads = count(totals.stale_reads);
            let hint = match outcome.facts.cluster.routing == Routing::Direct && !changes(outcome).is_empty() {
                true => " Without a router, a key can return to a server that still has a stale value. Hearth's router deletes such values first.",
                false => "",
            };
            let abandoned = abandoned_writes(totals.abandoned_writes);
            return format!("Find out why {reads} reads returned a stale value.{abandoned}{hint} The first cases are listed below.");
        }
        _ if outcome.caveat(Caveat::Unsure).is_some() => Some("Shorten the phases: --dry-run simulates up to 10 million requests and keys without a sample."),
        _ if outcome.caveat(Caveat::NoWorkloads).is_some() => return "Run it without --dry-run, to test the whole site.".to_owned(),
        Verdict::Failed => Some("Look at the failed expectations."),
        Verdict::Void if change::is_only_a_sample(outcome) => Some("Judge the rest with real servers and a smaller site."),
        Verdict::Void if outcome.simulated => Some("Run it without --dry-run to judge the rest."),
        Verdict::Void => Some("Repeat the run on a machine that is less busy, or with less load."),
        Verdict::Passed => change::without_timeouts(outcome).map(|_| "Run it without --dry-run, to see which requests time out."),
    };
    let longer =
        change::is_unmeasured(outcome).then_some("Make the phases before and after the change longer.");
    let shorter = outcome
        .hits_too_often
        .then_some("Record a longer trace, or make the run shorter. The reason is below.");
    let unlike = outcome.caveat(Caveat::UnlikeRecording)
        .map(|_| "Give the run the same kind and number of servers as you recorded, with the same memory. If it has them, record for longer.");
    let filling = outcome
        .caveat(Caveat::StillFilling)
        .map(|_| "Repeat the run with a warm cache, as the first lines say. A warm cache has more to lose.");
    let mut advice: Vec<String> = first
        .into_iter()
        .chain(workloads::advice(outcome))
        .chain(filling)
        .chain(longer)
        .chain(shorter)
        .chain(unlike)
        .map(str::to_owned)
        .collect();
    advice.extend(
        change::down_from_start(outcome)
            .map(|down| format!("Find out why {down}. Repeat the run when all servers of the pool answer.")),
    );
    advice.extend(change::unknown_misses(outcome).map(|misses| {
        format!("Find out why {} reads missed keys that were stored. The run has seen no event and no eviction that explains them.", count(misses))
    }));
    advice.extend(improvement(outcome));
    advice.extend(failures(outcome));
    if advice.is_empty() && overload::sentence(outcome).is_some() {
        format!("{RELIEVE}.")
    } else if advice.is_empty() && outcome.caveat(Caveat::CutShort).is_some() {
        "Make the run longer, so that all items expire in it.".to_owned()
    } else if advice.is_empty() {
        all_clear(outcome).to_owned()
    } else {
        advice.join(" ")
    }
}

/// Names the writes that timed out as a cause of stale values, with a space before it. Empty if there were none.
fn abandoned_writes(writes: u64) -> String {
    let noun = match writes {
        0 => return String::new(),
        1 => "write",
        _ => "writes",
    };
    format!(
        " Clients abandoned {} {noun} after their timeout, and such a write can land after a later one, as on memcached. \
         Raise `load.timeout`, and the timeout of your own clients.",
        count(writes)
    )
}

fn all_clear(outcome: &RunResult) -> &'static str {
    let is_planned = |event: &&EventSummary| {
        let planned = [
            "add_node",
            "remove_node",
            "replace_node",
            "set_hash",
            "warmup_route",
        ];
        planned.contains(&event.action.as_str())
    };
    match &changes(outcome)[..] {
        [] => "Nothing. This run shows no problem.",
        _ if !outcome
            .measured
            .events
            .iter()
            .filter(|event| event.is_change())
            .all(|event| is_planned(&event)) =>
        {
            "Keep this setup. No request failed, and the database's load stayed about the same."
        }
        [_] => "Nothing. You can make this change at any time of the day.",
        _ => "Nothing. You can make these changes at any time of the day.",
    }
}

/// Advice on failed requests. Those before the first change have another cause than those after it.
fn failures(outcome: &RunResult) -> Vec<String> {
    let all = outcome.measured.run.totals.failed();
    let failed = |number: u64| {
        format!(
            "{} {} failed",
            count(number),
            if number == 1 { "request" } else { "requests" }
        )
    };
    let events = outcome
        .events()
        .filter(|(event, _)| event.action != "mark" && event.action != "down");
    // A run notices an outage only after the first requests have failed.
    let starts = Vec::from_iter(
        events.map(|(event, facts)| facts.began_seconds - f64::from(event.action == "outage")),
    );
    let first = starts.iter().copied().reduce(f64::min);
    let after = first.map_or(0, |began| {
        let earlier = outcome
            .series
            .iter()
            .filter(|row| row.t + row.seconds <= began + 1e-6);
        all.saturating_sub(earlier.map(|row| row.failed).sum())
    });
    let mut advice = Vec::new();
    if after > 0 {
        let which = if starts.len() > 1 {
            "first change"
        } else {
            "change"
        };
        let remedy = match overload::has_failed_reads(outcome) {
            true => RELIEVE,
            false => "Check that your clients cope with errors",
        };
        advice.push(format!("{remedy}: {} after the {which}.", failed(after)));
    }
    if all > after && change::down_from_start(outcome).is_none() {
        let when = if first.is_some() { " before any change" } else { "" };
        advice.push(match overload::has_failed_reads(outcome) && after == 0 {
            true => format!("{RELIEVE}: {}{when}.", failed(all)),
            false => format!("Find out why {}{when}.", failed(all - after)),
        });
    }
    if all > 0 && outcome.generator.was_starved {
        advice.push("This machine was busy, which can cause such failures.".to_owned());
    }
    advice
}

/// Advice for a cache that stays cold because its database stays overloaded.
fn protection(outcome: &RunResult) -> String {
    const CAUSE: &str =
        "The database stayed overloaded after the cause was gone, so the cache could not fill again.";
    const PROTECT: &str = "Start the routers with `--protect-database error`. Clients must not read the database after that error, and Dalli 5 must use `miss` instead.";
    match outcome
        .protected
        .as_ref()
        .map(|run| (run.metastable, run.miss_limit))
    {
        Some((true, _)) => format!(
            "Give the database more capacity, or reduce the load. {CAUSE} In a simulation, `--protect-database error` is not enough."
        ),
        Some((false, Some(limit))) => format!(
            "{PROTECT} {CAUSE} In a simulation, the cache becomes warm again with a limit of about {} misses at a time.",
            count(limit)
        ),
        Some((false, None)) | None => format!("{PROTECT} {CAUSE}"),
    }
}

/// Advice on reducing database load, if the run suggests any.
fn improvement(outcome: &RunResult) -> Vec<String> {
    if outcome.measured.metastable {
        return vec![protection(outcome)];
    }
    let mut advice: Vec<String> = match &outcome.remedies {
        Some(_) => {
            let is_needless = |kind, one: &Remedy| {
                kind == RemedyKind::SecondCopy && copying_for(outcome, one.before - one.after).is_some()
            };
            outcome
                .remedies()
                .filter(|(kind, one)| !is_needless(*kind, one))
                .map(|(_, one)| remedy(one))
                .collect()
        }
        None => by_events(outcome)
            .into_iter()
            .chain(by_reasons(outcome))
            .collect(),
    };
    advice.extend(without_warmup_route(outcome));
    let make = if advice.is_empty() || outcome.remedies.is_none() {
        "Make"
    } else {
        "Otherwise, make"
    };
    advice
        .extend(needed(outcome).map(|needed| format!("{make} sure that the database can answer {needed}.")));
    advice
}

/// The remedy that lets the router migrate the items, if it saves about as many database reads as a second replica does.
pub(super) fn copying_for(outcome: &RunResult, second_copy_saves: f64) -> Option<&Remedy> {
    let (_, copying) = outcome
        .remedies()
        .find(|(kind, _)| *kind == RemedyKind::CopyItems)?;
    (second_copy_saves < SECOND_COPY_SAVES * (copying.before - copying.after)).then_some(copying)
}

/// Advice for a change with `WarmUpRoute` that has lost hits.
fn without_warmup_route(outcome: &RunResult) -> Option<String> {
    let is_costly = |event: &EventSummary| event.action == "warmup_route" && event.cost() >= 1.0;
    changes(outcome).into_iter().any(is_costly).then(|| {
        "Replace servers with `hearth replace`, so that the router migrates all their items. This run used mcrouter's \
         WarmUpRoute, which migrates only the items that clients read in the meantime."
            .to_owned()
    })
}

/// How many reads the database must answer after the changes, and for how long.
fn needed(outcome: &RunResult) -> Option<String> {
    // The usual number of a cache that is still filling is far too high, so each multiple of it is too low.
    if outcome.caveat(Caveat::StillFilling).is_some() {
        return None;
    }
    let peak = change::peak(outcome)?;
    let for_good = change::for_good(outcome);
    let more = |times: f64| format!("{:.0} % more requests", (times - 1.0) * 100.0);
    let at_first = match peak.times {
        times if times > TIMES_MAX => {
            format!("{} of the reads that go to the cache", percent(Some(peak.share)))
        }
        times if peak.is_clear() => format!("{} its usual number of requests", times_words(times)),
        times => more(times),
    };
    let Some(times) = for_good else {
        let is_negligible =
            change::all_extra_reads(outcome) < NEGLIGIBLE * outcome.measured.misses_during_changes();
        let matters = peak.is_clear() || (peak.times >= 1.01 && !is_negligible);
        return matters.then(|| format!("{at_first} {}", how_long(outcome)));
    };
    let lasting = match change::lasting(outcome) {
        Some([with, _]) if times > TIMES_MAX => {
            format!("{} of the reads that go to the cache", percent(Some(1.0 - with)))
        }
        _ if times >= 2.0 => format!("{} its usual number", times_words(times)),
        _ => more(times),
    };
    Some(match peak.is_clear() && peak.times > times {
        true => format!("{at_first} at first, and {lasting} for good"),
        false => format!("{lasting} for good"),
    })
}

/// How long the database's load stays high. The slowest recovery counts.
fn how_long(outcome: &RunResult) -> String {
    let mut costly = changes(outcome);
    costly.retain(|event| event.cost() >= 1.0);
    // These items expire long after their event, so the time since the event says nothing.
    if costly.iter().all(|event| event.action == "expire") {
        return "while the keys expire".to_owned();
    }
    let with_gets = |event: &&EventSummary| match event.recovery() {
        back @ Recovery::After { gets, .. } if gets > 0 => Some((gets, back)),
        Recovery::After { .. } | Recovery::Never | Recovery::Unknown => None,
    };
    let recoveries: Option<Vec<_>> = costly.iter().map(with_gets).collect();
    let slowest = recoveries.into_iter().flatten().max_by_key(|(gets, _)| *gets);
    match slowest.and_then(|(_, back)| long(outcome, back)) {
        Some(long) if costly.len() > 1 => format!("for up to {long} after each change"),
        Some(long) => format!("for {long}"),
        None => "until the hit rate is back".to_owned(),
    }
}

fn remedy(remedy: &Remedy) -> String {
    let when = if remedy.is_of_peak {
        " in its busiest second"
    } else {
        ""
    };
    format!(
        "{} In a simulation, the database then gets {} requests{when} instead of {}.",
        remedy.advice,
        whole(remedy.after),
        whole(remedy.before)
    )
}

/// Advice on the costly events of a cluster that cannot be simulated.
fn by_events(outcome: &RunResult) -> Vec<String> {
    let totals = &outcome.measured.run.totals;
    let is_many =
        |misses: u64| misses as f64 > (NEGLIGIBLE * outcome.measured.misses_during_changes()).max(FEW);
    let first_outage = |of_router: bool| {
        outcome
            .events()
            .find(|(event, facts)| event.action == "outage" && facts.label.is_outage_of_router() == of_router)
    };
    let outages = [true, false].into_iter().filter_map(first_outage).map(|(event, facts)| {
        let help = match is_many(totals.misses_by_reason.node_cold) {
            _ if facts.label.is_outage_of_router() => {
                " Run a second router, and let clients switch to it. Replicas do not help here."
            }
            true => " With two replicas of each item (`hearth router --copies 2`), another server can answer. With `--persist DIR`, a cache-node keeps its items over a clean restart.",
            false => "",
        };
        format!("Find out why {}.{help}", clause(&event.action, &facts.label))
    });
    // After evictions, a warm change looks like a cold one.
    let was_cold = is_many(totals.misses_by_reason.remapped) && totals.misses_by_reason.evicted == 0;
    let cold = was_cold.then(|| "Keys moved without their values. Let Hearth's router migrate the items, as `hearth add` and `hearth remove` do.".to_owned());
    outages.chain(cold).collect()
}

/// Returns advice based on why reads missed, such as eviction or expiry, for a run that cannot be simulated.
fn by_reasons(outcome: &RunResult) -> Option<String> {
    let totals = outcome.measured.measured_totals();
    let share = |misses| ratio(misses, totals.gets).unwrap_or(0.0);
    let evicted = share(totals.misses_by_reason.evicted);
    let expired = share(totals.misses_by_reason.expired);
    if evicted > AVOIDABLE {
        return Some(format!(
            "Give the cache more memory. {} of the reads missed because their item was evicted.",
            percent(Some(evicted))
        ));
    }
    (expired > AVOIDABLE).then(|| {
        format!(
            "Store items for a longer time. {} of the reads missed because their item had expired.",
            percent(Some(expired))
        )
    })
}
