//! The three questions that a report answers first: what happened to the hit rate, what the database got, and what to do.

use serde::Serialize;

use super::table::wrapped;
use super::verdict::Verdict;
use crate::measure::event::happened;
use crate::measure::outcome::{EventSummary, Outcome, Recovery, Remedy, ThresholdEnd, ratio};
use crate::number::{count, percent, seconds, three_digits, whole};

/// One of a report's opening questions, with its answer in a few sentences.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Answer {
    pub question: &'static str,
    /// Pairs of run name and answer text. The name is empty for a single run.
    pub parts: Vec<(String, String)>,
}

impl Answer {
    pub(super) fn plain(question: &'static str, text: String) -> Self {
        Self {
            question,
            parts: vec![(String::new(), text)],
        }
    }
}

/// Formats the questions and answers as text, wrapped at `width` characters.
#[must_use]
pub(super) fn text(answers: &[Answer], width: usize) -> String {
    let mut out = String::new();
    for answer in answers {
        out += &format!("\n{}\n", answer.question);
        for (run, text) in &answer.parts {
            let run = if run.is_empty() {
                String::new()
            } else {
                format!("{run}: ")
            };
            for line in wrapped(&format!("{run}{text}"), width - 2) {
                out += &format!("  {line}\n");
            }
        }
    }
    out
}

pub(super) const QUESTIONS: [&str; 3] = [
    "What happened to the hit rate?",
    "How many extra requests did the database get, and for how long?",
    "What should I do?",
];

/// The hit rate counts as fallen only if the worst window has at least this multiple of the baseline misses.
const FALL: f64 = 1.2;
/// Reports state the rise in database reads as a multiple only up to this factor. Above it, they give the miss
/// rate or say "many times".
const TIMES_MAX: f64 = 20.0;
/// The report's headline mentions failed requests only if more than this fraction of requests failed.
const FAILED: f64 = 0.01;
/// The report gives advice if evictions or expiry make more than this fraction of reads miss.
const AVOIDABLE: f64 = 0.02;

/// Answers the report's three opening questions, in the order of [`QUESTIONS`].
#[must_use]
pub(super) fn answers(outcome: &Outcome) -> Vec<Answer> {
    let texts = [hit_rate(outcome), database(outcome), advice(outcome)];
    let both = QUESTIONS.into_iter().zip(texts);
    both.map(|(question, answer)| Answer::plain(question, answer))
        .collect()
}

/// The report's first sentence: the cost of the change, unless there is a failure to report first.
#[must_use]
pub(super) fn headline(outcome: &Outcome) -> String {
    let totals = &outcome.measured.run.totals;
    let failed = failed_share(outcome);
    let news = match Verdict::of(outcome) {
        Verdict::Interrupted => {
            return format!(
                "The run was interrupted after {}.",
                seconds(outcome.elapsed_seconds)
            );
        }
        Verdict::Broken => return "The run did not go as planned.".to_owned(),
        Verdict::WrongValues => {
            return format!("{} reads returned a wrong value.", count(totals.mismatches));
        }
        Verdict::Unanswered => {
            return format!(
                "{} of {} requests failed.",
                count(totals.failed()),
                count(totals.offered)
            );
        }
        Verdict::Failed => format!("{}. ", failed_thresholds(outcome)),
        Verdict::Void | Verdict::Passed if failed > FAILED => {
            format!("{} of the requests failed. ", percent(Some(failed)))
        }
        Verdict::Void | Verdict::Passed => String::new(),
    };
    let changes = changes(outcome);
    let balance = balance(outcome);
    let lost = if balance < 0.5 {
        "No".to_owned()
    } else {
        whole(balance)
    };
    let hits = if lost == "1" { "hit was" } else { "hits were" };
    let gained = match balance <= -1.0 {
        true => format!(" {} were gained.", whole(-balance)),
        false => String::new(),
    };
    let cost = match (&changes[..], outcome.measured.measured_totals().hit_rate()) {
        _ if !outcome.probes.is_empty() || outcome.search_end.is_some() => capacity(outcome),
        ([], Some(rate)) => format!("{} of the reads were hits.", percent(Some(rate))),
        ([], None) => "Nothing was read.".to_owned(),
        ([event], _) => format!("{lost} {hits} lost when {}.{gained}", happened(event)),
        (several, _) => format!("{lost} {hits} lost in {} changes.{gained}", several.len()),
    };
    format!("{news}{cost}")
}

/// Returns the events whose effect on the hit rate was measured.
#[must_use]
pub(super) fn changes(outcome: &Outcome) -> Vec<&EventSummary> {
    let events = outcome.measured.events.iter();
    events
        .filter(|event| event.baseline.is_some() && event.after.minimum.is_some())
        .collect()
}

/// Returns the number of extra database reads that an event caused.
pub(super) fn extra(event: &EventSummary) -> f64 {
    event
        .after
        .extra_reads
        .or(event.after.excess_misses)
        .unwrap_or(0.0)
}

/// The total hits lost because of all cluster changes in the run. Negative if the changes gained hits.
pub(super) fn balance(outcome: &Outcome) -> f64 {
    let lost = |event: &EventSummary| {
        event
            .after
            .effect
            .map_or_else(|| extra(event), |effect| effect.lost)
    };
    changes(outcome).into_iter().map(lost).sum()
}

/// The hit rates with and without the changes, if they still differ at the end of the run.
fn lasting(outcome: &Outcome) -> Option<[f64; 2]> {
    changes(outcome).last()?.after.effect?.lasting
}

/// Whether the run removed a server. Only then is a drop in hit rate known to be permanent: a cold server,
/// for example, may still warm up.
fn has_shrunk(outcome: &Outcome) -> bool {
    changes(outcome).iter().any(|event| event.action == "remove_node")
}

fn costliest(outcome: &Outcome) -> Option<&EventSummary> {
    changes(outcome)
        .into_iter()
        .max_by(|a, b| a.cost().total_cmp(&b.cost()))
}

/// Returns the worst window's miss rate as a multiple of the baseline miss rate, or `None` if the hit rate
/// did not fall.
fn worst(event: &EventSummary) -> Option<f64> {
    let (before, lowest) = (event.baseline?, event.after.minimum?);
    let times = (1.0 - lowest) / (1.0 - before).max(1e-6);
    (event.cost() >= 1.0 && times >= FALL).then_some(times)
}

fn failed_share(outcome: &Outcome) -> f64 {
    let totals = &outcome.measured.run.totals;
    ratio(totals.failed(), totals.offered).unwrap_or(0.0)
}

fn failed_thresholds(outcome: &Outcome) -> String {
    let failed = outcome
        .thresholds
        .iter()
        .filter(|threshold| threshold.end == ThresholdEnd::Failed);
    format!(
        "{} of {} expectations failed",
        failed.count(),
        outcome.thresholds.len()
    )
}

fn capacity(outcome: &Outcome) -> String {
    if outcome.simulated {
        return "A capacity cannot be simulated. Run the search without --dry-run.".to_owned();
    }
    let highest = outcome
        .probes
        .iter()
        .filter(|probe| probe.held)
        .map(|probe| probe.rate);
    match highest.reduce(f64::max) {
        Some(rate) if outcome.search_end.is_some_and(|end| rate >= end) => format!(
            "The search reached the end of its range: the cluster answers at least {} requests per second within the \
             latency limit. Raise `search.to` to find its capacity.",
            whole(rate)
        ),
        Some(rate) => format!(
            "The cluster answered {} requests per second within the latency limit.",
            whole(rate)
        ),
        None => match outcome.probes.first() {
            Some(first) => format!(
                "The latency limit was exceeded even at {} requests per second, where the search begins.",
                whole(first.rate)
            ),
            None => "The search tried no request rate.".to_owned(),
        },
    }
}

fn hit_rate(outcome: &Outcome) -> String {
    let Some(event) = costliest(outcome) else {
        let when = match outcome.measured.measured_phases().count() {
            0 => "over the whole run",
            _ => "without the warm-up",
        };
        return match outcome.measured.measured_totals().hit_rate() {
            Some(rate) => format!("It was {} {when}.", percent(Some(rate))),
            None => "Nothing was read from the cache.".to_owned(),
        };
    };
    let Some([with, without]) = lasting(outcome) else {
        return passing(outcome, event);
    };
    let what = if changes(outcome).len() == 1 {
        "change"
    } else {
        "changes"
    };
    let end = format!(
        "At the end it was {}. Without the {what}, it would have been {}.",
        percent(Some(with)),
        percent(Some(without))
    );
    let (before, when) = (percent(event.baseline), happened(event));
    match worst(event) {
        Some(_) => format!(
            "It fell from {before} to {} when {when}. {end}",
            percent(event.after.minimum)
        ),
        None => format!("It was {before} before {when}. {end}"),
    }
}

/// Describes in words what happened to the hit rate, for cluster changes without a lasting effect.
fn passing(outcome: &Outcome, event: &EventSummary) -> String {
    let (before, when, changes) = (percent(event.baseline), happened(event), changes(outcome));
    if worst(event).is_none() {
        let lowest = changes
            .iter()
            .filter_map(|event| event.after.minimum)
            .reduce(f64::min);
        return match changes.len() {
            1 if event.cost() >= 1.0 => format!(
                "It was {before} before {when}, and at least {} after.",
                percent(lowest)
            ),
            1 => format!("It stayed at {before} when {when}."),
            _ => format!("It was {} or higher after all changes.", percent(lowest)),
        };
    }
    let lowest = percent(event.after.minimum);
    let fell = if changes.len() > 1 {
        format!("It fell most when {when}: from {before} to {lowest}.")
    } else {
        format!("It fell from {before} to {lowest} when {when}.")
    };
    match (long(outcome, event.after.recovery), event.after.level) {
        (Some(long), _) => format!("{fell} It was back after {long}."),
        (_, Some(level)) => format!("{fell} It settled at {}.", percent(Some(level))),
        _ => format!("{fell} It did not come back during the run."),
    }
}

/// Formats a recovery time. For a replay it is given in reads, because seconds would depend on the machine's
/// speed.
fn long(outcome: &Outcome, after: Recovery) -> Option<String> {
    match after {
        Recovery::After { gets, .. } if outcome.is_replay() => Some(format!("{} reads", count(gets))),
        Recovery::After { seconds: after, .. } => Some(seconds(after)),
        Recovery::Never | Recovery::Unknown => None,
    }
}

fn database(outcome: &Outcome) -> String {
    let simulated = outcome.predicted.as_ref().unwrap_or(&outcome.measured);
    match simulated.miss_limit.filter(|_| !simulated.metastable) {
        Some(limit) => format!(
            "{} In the simulation, the routers limit the misses to about {} at a time.",
            extra_reads(outcome),
            count(limit)
        ),
        None => extra_reads(outcome),
    }
}

fn extra_reads(outcome: &Outcome) -> String {
    let Some(event) = costliest(outcome) else {
        let reads = count(outcome.measured.run.totals.backend_reads);
        return format!(
            "The database got no extra requests, because no server changed. It got {reads} in all."
        );
    };
    let all = balance(outcome);
    if all < 0.5 {
        let fewer = match all <= -1.0 {
            true => format!(
                "The database got {} fewer requests than without a change.",
                whole(-all)
            ),
            false => "The database got no extra requests.".to_owned(),
        };
        let within = long(outcome, event.after.extra_reads_within);
        return match within.filter(|_| event.cost() >= 1.0) {
            Some(long) => format!(
                "{fewer} But it got {} extra ones within {long} after {}.",
                whole(event.cost()),
                happened(event)
            ),
            None => fewer,
        };
    }
    let saved = extra(event) - all;
    let (all, most, when) = (whole(all), whole(extra(event)), happened(event));
    let requests = if all == "1" { "request" } else { "requests" };
    let many = if all == most {
        format!("The database got {all} extra {requests}.")
    } else if saved > 0.0 {
        let saved = whole(saved);
        format!(
            "The database got {all} extra {requests}: {most} when {when}, and {saved} fewer from the other changes."
        )
    } else {
        format!("The database got {all} extra {requests}, {most} of them when {when}.")
    };
    let within = match event.after.extra_reads_within {
        Recovery::Unknown => event.after.recovery,
        known => known,
    };
    let them = if all == most {
        "them".to_owned()
    } else {
        format!("the {most}")
    };
    let duration = match long(outcome, within) {
        Some(long) => format!("90 % of {them} came within {long}."),
        None => match event
            .after
            .effect
            .filter(|effect| effect.passing >= 1.0 && effect.lasting.is_some() && has_shrunk(outcome))
        {
            Some(effect) => format!(
                "{} of {them} were a passing cost. The others do not stop.",
                whole(effect.passing)
            ),
            None => "They had not stopped when the run ended.".to_owned(),
        },
    };
    let peak = match worst(event) {
        Some(times) if times <= TIMES_MAX => format!(
            " At the worst moment, it got {} its usual number.",
            times_words(times)
        ),
        Some(_) => {
            let misses = event.after.minimum.map(|rate| 1.0 - rate);
            format!(
                " At the worst moment, {} of all reads went to the database.",
                percent(misses)
            )
        }
        None => String::new(),
    };
    format!("{many} {duration}{peak}")
}

/// Formats a factor in words, such as `1.3 times` or `2 times`.
fn times_words(times: f64) -> String {
    format!("{} times", three_digits((times * 10.0).round() / 10.0))
}

fn advice(outcome: &Outcome) -> String {
    let totals = &outcome.measured.run.totals;
    match Verdict::of(outcome) {
        Verdict::Interrupted => return "Repeat the run, and let it finish.".to_owned(),
        Verdict::Broken => {
            let error = outcome.measured.events.iter().find_map(|event| Some((event, event.error.as_ref()?)));
            let why = error.map_or_else(String::new, |(event, why)| format!(": “{}” failed, because {why}", event.label));
            return format!("Find out why the run stopped{why}.");
        }
        Verdict::WrongValues => return "Do not use this cluster. It mixes up or damages values. The first cases are listed below.".to_owned(),
        Verdict::Unanswered => return "Check that the servers run and that clients can reach them.".to_owned(),
        _ if totals.stale_reads > 0 => {
            let reads = count(totals.stale_reads);
            return format!("Find out why {reads} reads returned an outdated value. The first cases are listed below.");
        }
        Verdict::Failed | Verdict::Void | Verdict::Passed => {}
    }
    match (Verdict::of(outcome), improvement(outcome)) {
        (Verdict::Failed, Some(advice)) => format!("Look at the failed expectations below. {advice}"),
        (Verdict::Failed, None) => "Look at the failed expectations below.".to_owned(),
        (_, Some(advice)) => advice,
        (Verdict::Void, None) if outcome.simulated => {
            "Run it without --dry-run to judge the rest.".to_owned()
        }
        (Verdict::Void, None) => "Repeat the run on a machine that is less busy.".to_owned(),
        (_, None) => match changes(outcome).len() {
            0 => "Nothing. This run shows no problem.".to_owned(),
            1 => "Nothing. You can make this change at any time of the day.".to_owned(),
            _ => "Nothing. You can make these changes at any time of the day.".to_owned(),
        },
    }
}

/// Advice for a cache that stays cold because its database stays overloaded.
fn protection(outcome: &Outcome) -> String {
    const CAUSE: &str =
        "The database stayed overloaded after the cause was gone, so the cache could not fill again.";
    const PROTECT: &str = "Start the routers with `--protect-database error`. Clients must not read the database after that error.";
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
fn improvement(outcome: &Outcome) -> Option<String> {
    if outcome.measured.metastable {
        return Some(protection(outcome));
    }
    let remedies = match &outcome.remedies {
        Some(remedies) => remedies.iter().map(remedy).collect(),
        None => Vec::from_iter(by_reasons(outcome)),
    };
    let plan = plan(outcome).map(|plan| match remedies.is_empty() {
        true => format!("Make {plan}"),
        false => format!("Otherwise, make {plan}"),
    });
    let advice: Vec<String> = remedies.into_iter().chain(plan).collect();
    (!advice.is_empty()).then(|| advice.join(" "))
}

/// Returns advice on how much read capacity the database needs to absorb the cluster changes.
fn plan(outcome: &Outcome) -> Option<String> {
    let amount = |times: f64| match times > TIMES_MAX {
        true => "many times".to_owned(),
        false => times_words(times),
    };
    let event = costliest(outcome)?;
    let for_good = lasting(outcome).filter(|[with, without]| with < without && has_shrunk(outcome));
    let for_good = for_good.map(|[with, without]| (1.0 - with) / (1.0 - without).max(1e-6));
    let (times, long) = match (worst(event), for_good) {
        (None, None) => return None,
        (None, Some(times)) => {
            return Some(format!(
                "sure that the database can answer {:.0} % more requests for good.",
                (times - 1.0) * 100.0
            ));
        }
        (Some(peak), Some(times)) => (peak, format!("at first, and {} for good", amount(times))),
        (Some(peak), None) => match long(outcome, event.after.recovery) {
            Some(long) if !outcome.is_replay() => (peak, format!("for {long}")),
            _ => (peak, "until the hit rate is back".to_owned()),
        },
    };
    Some(format!(
        "sure that the database can answer {} its usual number of requests {long}.",
        amount(times)
    ))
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

/// Returns advice based on why reads missed, such as eviction or expiry, for a run that cannot be simulated.
fn by_reasons(outcome: &Outcome) -> Option<String> {
    let totals = outcome.measured.measured_totals();
    let share = |misses| ratio(misses, totals.gets).unwrap_or(0.0);
    let (evicted, expired) = (
        share(totals.misses_by_reason.evicted),
        share(totals.misses_by_reason.expired),
    );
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

#[cfg(test)]
mod tests {
    use super::{answers, headline};
    use crate::measure::outcome::{
        After, Effect, EventSummary, Outcome, Probe, Recovery, Span, ThresholdEnd, ThresholdResult, Totals,
    };

    fn joined(minimum: f64, extra: f64, recovery: Recovery) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.measured.events.push(EventSummary {
            action: "add_node".to_owned(),
            label: "add node node5".to_owned(),
            baseline: Some(0.9),
            after: After {
                minimum: Some(minimum),
                recovery,
                extra_reads: Some(extra),
                extra_reads_within: if extra > 0.0 { recovery } else { Recovery::Unknown },
                ..After::default()
            },
            ..EventSummary::default()
        });
        outcome
    }

    fn texts(outcome: &Outcome) -> Vec<String> {
        let answers = answers(outcome).into_iter();
        answers.map(|answer| answer.parts[0].1.clone()).collect()
    }

    #[test]
    fn the_three_questions_are_answered_in_sentences() {
        let after = |seconds| Recovery::After { seconds, gets: 1 };
        let costly = joined(0.8, 2_293.0, after(38.0));
        assert_eq!(headline(&costly), "2,293 hits were lost when node5 joined.");
        assert_eq!(
            texts(&costly)[..2],
            [
                "It fell from 90.0 % to 80.0 % when node5 joined. It was back after 38 s.",
                "The database got 2,293 extra requests. 90 % of them came within 38 s. At the worst moment, it got 2 times its usual number."
            ]
        );
        assert!(texts(&costly)[2].ends_with("can answer 2 times its usual number of requests for 38 s."));
        let free = joined(0.895, 0.0, after(1.0));
        assert_eq!(headline(&free), "No hits were lost when node5 joined.");
        assert_eq!(
            texts(&free),
            [
                "It stayed at 90.0 % when node5 joined.",
                "The database got no extra requests.",
                "Nothing. You can make this change at any time of the day."
            ]
        );
        let endless = texts(&joined(0.5, 9_000.0, Recovery::Never));
        assert!(
            endless[0].contains("did not come back") && endless[1].contains("had not stopped"),
            "{endless:?}"
        );
    }

    #[test]
    fn a_change_that_gains_hits_is_named_when_it_hides_the_cost_of_another() {
        let event = |lost: f64, passing| {
            let mut event = joined(0.89, lost.max(0.0), Recovery::Never)
                .measured
                .events
                .remove(0);
            let lasting = Some([0.88, 0.9]);
            event.after.effect = Some(Effect {
                lost,
                passing,
                lasting,
            });
            event
        };
        let mut outcome = Outcome::default();
        outcome.measured.events = vec![event(-2_000.0, 0.0), event(5_000.0, 133.0)];
        assert!(
            !texts(&outcome).concat().contains("for good"),
            "no server has left"
        );
        outcome.measured.events[1].action = "remove_node".to_owned();
        let database = &texts(&outcome)[1];
        for fact in ["3,000 extra", "2,000 fewer", "133 of the 5,000"] {
            assert!(database.contains(fact), "{database}");
        }
    }

    #[test]
    fn the_headline_leaves_out_the_warm_up() {
        let phase = |kind: &str, hits| Span {
            kind: kind.to_owned(),
            totals: Totals {
                gets: 100,
                hits,
                misses: 100 - hits,
                ..Totals::default()
            },
            ..Span::default()
        };
        let mut outcome = Outcome::default();
        outcome.measured.phases = vec![phase("warmup", 10), phase("baseline", 80), phase("measure", 90)];
        assert_eq!(headline(&outcome), "90.0 % of the reads were hits.");
    }

    #[test]
    fn a_search_claims_no_capacity_that_it_did_not_find() {
        let search = |simulated, rate| {
            headline(&Outcome {
                simulated,
                search_end: Some(5_000.0),
                probes: vec![Probe {
                    rate,
                    held: true,
                    ..Probe::default()
                }],
                ..Outcome::default()
            })
        };
        assert!(search(false, 4_000.0).contains("answered 4,000"));
        assert!(search(false, 5_000.0).contains("end of its range"));
        assert!(search(true, 5_000.0).contains("cannot be simulated"));
    }

    #[test]
    fn worse_news_than_lost_hits_comes_first() {
        let mut outcome = joined(0.8, 2_293.0, Recovery::Never);
        outcome.thresholds = vec![ThresholdResult {
            end: ThresholdEnd::Failed,
            ..ThresholdResult::default()
        }];
        assert!(
            headline(&outcome).starts_with("1 of 1 expectations failed. 2,293 hits"),
            "{}",
            headline(&outcome)
        );
        assert!(texts(&outcome)[2].contains("Make sure"), "the advice stays");
        outcome.measured.run.totals.mismatches = 3;
        assert_eq!(headline(&outcome), "3 reads returned a wrong value.");
        assert!(texts(&outcome)[2].starts_with("Do not use this cluster."));
        outcome.interrupted = true;
        assert!(headline(&outcome).starts_with("The run was interrupted"));
    }
}
