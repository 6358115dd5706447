//! The three questions that a report answers first: what happened to the hit rate, what the database got, and what to do.

use serde::Serialize;

use super::table::wrapped;
use super::verdict::Verdict;
use crate::measure::event::happened;
use crate::measure::outcome::{EventSummary, Outcome, Recovery, ThresholdEnd, ratio};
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
    let lost: f64 = changes.iter().copied().map(extra).sum();
    let lost = if lost < 0.5 { "No".to_owned() } else { whole(lost) };
    let hits = if lost == "1" { "hit was" } else { "hits were" };
    let cost = match (&changes[..], totals.hit_rate()) {
        _ if !outcome.probes.is_empty() => capacity(outcome),
        ([], Some(rate)) => format!("{} of the reads were hits.", percent(Some(rate))),
        ([], None) => "Nothing was read.".to_owned(),
        ([event], _) => format!("{lost} {hits} lost when {}.", happened(event)),
        (several, _) => format!("{lost} {hits} lost in {} changes.", several.len()),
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

fn costliest(outcome: &Outcome) -> Option<&EventSummary> {
    changes(outcome)
        .into_iter()
        .max_by(|a, b| extra(a).total_cmp(&extra(b)))
}

/// Returns the worst window's miss rate as a multiple of the baseline miss rate, or `None` if the hit rate
/// did not fall.
fn worst(event: &EventSummary) -> Option<f64> {
    let (before, lowest) = (event.baseline?, event.after.minimum?);
    let times = (1.0 - lowest) / (1.0 - before).max(1e-6);
    (extra(event) >= 1.0 && times >= FALL).then_some(times)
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
    let highest = outcome
        .probes
        .iter()
        .filter(|probe| probe.held)
        .map(|probe| probe.rate);
    match highest.reduce(f64::max) {
        Some(rate) => format!(
            "The cluster answered {} requests per second within the latency limit.",
            whole(rate)
        ),
        None => "The latency limit was exceeded at every request rate.".to_owned(),
    }
}

fn hit_rate(outcome: &Outcome) -> String {
    let Some(event) = costliest(outcome) else {
        return match outcome.measured.run.totals.hit_rate() {
            Some(rate) => format!("It was {} over the whole run.", percent(Some(rate))),
            None => "Nothing was read from the cache.".to_owned(),
        };
    };
    let (before, when, changes) = (percent(event.baseline), happened(event), changes(outcome));
    if worst(event).is_none() {
        let lowest = changes
            .iter()
            .filter_map(|event| event.after.minimum)
            .reduce(f64::min);
        return match changes.len() {
            1 => format!("It stayed at {before} when {when}."),
            _ => format!(
                "It did not fall. It was {} or higher after all changes.",
                percent(lowest)
            ),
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
    let all: f64 = changes(outcome).into_iter().map(extra).sum();
    if all < 0.5 {
        return "The database got no extra requests.".to_owned();
    }
    let (all, most, when) = (whole(all), whole(extra(event)), happened(event));
    let requests = if all == "1" { "request" } else { "requests" };
    let many = if all == most {
        format!("The database got {all} extra {requests}.")
    } else {
        format!("The database got {all} extra {requests}, {most} of them when {when}.")
    };
    let within = match event.after.extra_reads_within {
        Recovery::Unknown => event.after.recovery,
        known => known,
    };
    let duration = match long(outcome, within) {
        Some(long) => format!(
            "90 % of {} came within {long}.",
            if all == most { "them" } else { "those" }
        ),
        None => "They had not stopped when the run ended.".to_owned(),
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
    let Some(event) = costliest(outcome) else {
        return without_change(outcome);
    };
    let times = worst(event)?;
    let long = match long(outcome, event.after.recovery) {
        Some(_) if outcome.is_replay() => "until the hit rate is back".to_owned(),
        Some(long) => format!("for {long}"),
        None => "for good".to_owned(),
    };
    let times = if times > TIMES_MAX {
        "many times".to_owned()
    } else {
        times_words(times)
    };
    let plan = format!("sure that the database can answer {times} its usual number of requests {long}.");
    Some(match remedy(event) {
        "" => format!("Make {plan}"),
        remedy => format!("{remedy} Otherwise, make {plan}"),
    })
}

/// Advice on making this kind of event cost fewer hits.
fn remedy(event: &EventSummary) -> &'static str {
    match event.action.as_str() {
        "replace_node" => {
            "Keep the old server running until Hearth's router has copied its items to the new one."
        }
        "add_node" | "remove_node" => {
            "Let Hearth's router copy the items to their new server first. Then this change costs no hits."
        }
        "stop_node" | "start_node" | "network" => {
            "Keep two copies of each item, so that another server can answer."
        }
        "flush" => "Empty one server at a time.",
        "expire" => "Give items slightly different times to live, so that they do not expire together.",
        _ => "",
    }
}

fn without_change(outcome: &Outcome) -> Option<String> {
    let totals = &outcome.measured.run.totals;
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
    use crate::measure::outcome::{After, EventSummary, Outcome, Recovery, ThresholdEnd, ThresholdResult};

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
        assert!(texts(&outcome)[2].contains("copy the items"), "the advice stays");
        outcome.measured.run.totals.mismatches = 3;
        assert_eq!(headline(&outcome), "3 reads returned a wrong value.");
        assert!(texts(&outcome)[2].starts_with("Do not use this cluster."));
        outcome.interrupted = true;
        assert!(headline(&outcome).starts_with("The run was interrupted"));
    }
}
