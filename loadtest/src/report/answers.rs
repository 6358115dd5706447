//! The three questions that a report answers first: what happened to the hit rate, what the database got, and what to do.

use serde::Serialize;
use service::number::{count, percent, seconds, whole};

use super::advice::advice;
use super::change::{
    self, Dip, FAILED, Hits, RUN_ENDED, TIMES_MAX, changes, costliest, failed_share, lasting, long,
    times_words, what,
};
use super::overload;
use super::verdict::Verdict;
use super::workloads;
use crate::measure::caveat::Caveat;
use crate::measure::outcome::{Recovery, ThresholdEnd};
use crate::measure::result::RunResult;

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

pub(super) const QUESTIONS: [&str; 3] = [
    "What happened to the hit rate?",
    "How many extra requests did the database get, and for how long?",
    "What should I do?",
];

/// How much of a run an outcome covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Whole,
    SoFar,
}

/// Answers the report's three opening questions, in the order of [`QUESTIONS`].
#[must_use]
pub(super) fn answers(outcome: &RunResult) -> Vec<Answer> {
    paired([
        hit_rate(outcome, Seen::Whole),
        database(outcome, Seen::Whole),
        advice(outcome),
    ])
}

/// Answers the questions for a run that goes on.
pub(super) fn answers_so_far(outcome: &RunResult) -> Vec<Answer> {
    let advice = "Wait for the end of the run. Its report has the exact cost, and the advice.".to_owned();
    paired([
        hit_rate(outcome, Seen::SoFar),
        database(outcome, Seen::SoFar),
        advice,
    ])
}

fn paired(texts: [String; 3]) -> Vec<Answer> {
    let both = QUESTIONS.into_iter().zip(texts);
    both.map(|(question, answer)| Answer::plain(question, answer))
        .collect()
}

/// The report's first sentences: the cost of the change, unless there is an overload or a failure to report first.
#[must_use]
pub(super) fn headline(outcome: &RunResult) -> String {
    match overload::sentence(outcome) {
        Some(overload) => format!("{overload} {}", news(outcome)),
        None => news(outcome),
    }
}

fn news(outcome: &RunResult) -> String {
    let totals = &outcome.measured.run.totals;
    let failed = failed_share(outcome);
    let mut news = match Verdict::of(outcome) {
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
        Verdict::Void => format!("{}, so the run is INVALID. ", why_void(outcome)),
        Verdict::Passed => String::new(),
    };
    news.extend(outcome.caveat(Caveat::Unsure).map(|doubt| format!("{doubt} ")));
    if let Some(filling) = outcome.caveat(Caveat::StillFilling) {
        news = format!("{filling} {news}");
    }
    news += &match change::unexpected_stale_reads(outcome) {
        0 => String::new(),
        1 => "1 read returned a stale value. ".to_owned(),
        reads => format!("{} reads returned a stale value. ", count(reads)),
    };
    news += &workloads::news(outcome);
    news.extend(
        outcome
            .caveat(Caveat::NoWorkloads)
            .map(|caveat| format!("{caveat} ")),
    );
    if let Some(difference) = outcome.caveat(Caveat::UnlikeRecording) {
        news += &format!("{difference} ");
    } else if outcome.hits_too_often {
        news += "This replay hits more often than the recorded traffic would. ";
    }
    news.extend(change::without_timeouts(outcome).map(|caveat| format!("{caveat} ")));
    news.extend(change::down_from_start(outcome).map(|down| format!("{down}. ")));
    if failed > FAILED {
        news += &format!("{} of the requests failed. ", percent(Some(failed)));
    }
    let changes = changes(outcome);
    let balance = change::lost_hits(outcome);
    let mut more = String::new();
    if balance < 0.5 && change::deepest_fall(outcome).is_some() {
        more += " The hit rate fell for a while, and other hits made up for that.";
    }
    more.extend(change::lateness(outcome).map(|late| format!(" {late}")));
    let cost = match (&changes[..], outcome.measured.measured_totals().hit_rate()) {
        _ if !outcome.probes.is_empty() || outcome.search_end.is_some() => capacity(outcome),
        ([], Some(rate)) => format!("{} of the reads were hits.", percent(Some(rate))),
        ([], None) => "Nothing was read.".to_owned(),
        ([event], _) => Hits(balance).sentence(&format!("when {}", what(outcome, event))) + &more,
        (several, _) => Hits(balance).sentence(&format!("in {} changes", several.len())) + &more,
    };
    match change::unknown_misses(outcome) {
        Some(misses) => format!(
            "{news}{cost} {} reads missed for an unknown reason.",
            count(misses)
        ),
        None => format!("{news}{cost}"),
    }
}

fn failed_thresholds(outcome: &RunResult) -> String {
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

fn why_void(outcome: &RunResult) -> &'static str {
    match () {
        () if change::is_only_a_sample(outcome) => "A sample cannot judge some expectations",
        () if outcome.simulated => "Some expectations need real servers",
        () if outcome.generator.was_starved => "The machine was too busy",
        () if outcome.generator.late.is_some() => "The load generator was too slow",
        () => "Some expectations could not be judged",
    }
}

fn capacity(outcome: &RunResult) -> String {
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

fn hit_rate(outcome: &RunResult, seen: Seen) -> String {
    let course = course_of_hit_rate(outcome, seen);
    match failed_share(outcome) > FAILED {
        true => format!("{course} A read that failed counts as no hit."),
        false => course,
    }
}

fn course_of_hit_rate(outcome: &RunResult, seen: Seen) -> String {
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
    let fall = change::deepest_fall(outcome);
    let changes = changes(outcome);
    let event = fall.unwrap_or(event);
    let before = percent(change::baseline(event));
    let lowest = percent(event.after.minimum);
    let when = what(outcome, event);
    let lasting = lasting(outcome);
    let start = match (fall, changes.len()) {
        (Some(_), 1) => format!("It fell from {before} to {lowest} when {when}."),
        (Some(_), _) if event.after.earlier_baseline.is_some() => {
            format!("It fell in steps from {before} to {lowest}, and was lowest when {when}.")
        }
        (Some(_), _) => format!("It fell most when {when}: from {before} to {lowest}."),
        (None, _) if lasting.is_some() => {
            format!(
                "It was {} before {}.",
                percent(changes[0].baseline),
                what(outcome, changes[0])
            )
        }
        (None, 1) if matches!(Dip::of(outcome), Dip::Fell { .. }) => {
            format!("It was {before} before {when}, and at least {lowest} after.")
        }
        (None, 1) => format!("It stayed at {before} when {when}."),
        (None, _) if let Dip::Fell { before, lowest } = Dip::of(outcome) => {
            format!(
                "It fell only slightly, from {} to {}.",
                percent(Some(before)),
                percent(Some(lowest))
            )
        }
        (None, _) => format!(
            "It was {} before, and no change made it dip.",
            percent(changes[0].baseline)
        ),
    };
    if let Some([with, without]) = lasting {
        let which = if changes.len() == 1 { "change" } else { "changes" };
        return format!(
            "{start} At the end it was {}. Without the {which}, it would have been {}.",
            percent(Some(with)),
            percent(Some(without))
        );
    }
    match (fall, long(outcome, event.recovery())) {
        (None, _) => start,
        (Some(_), _) if event.recovery().gets() == Some(0.0) => start,
        (Some(_), Some(long)) => format!("{start} It was back after {long}."),
        (Some(_), None) => match change::observed(outcome, event) {
            (observed, RUN_ENDED) if seen == Seen::SoFar => {
                format!("{start} After {observed}, it is not back yet.")
            }
            (observed, end) => format!("{start} It was not yet back when {end}, {observed} later."),
        },
    }
}

fn database(outcome: &RunResult, seen: Seen) -> String {
    let simulated = outcome.predicted.as_ref().unwrap_or(&outcome.measured);
    let mut text = extra_reads(outcome, seen);
    match outcome.measured.run.totals.reads_after_failures() {
        0 => {}
        1 => text += " 1 read failed or timed out, and its client read the database instead.",
        reads => {
            let reads = count(reads);
            text +=
                &format!(" {reads} reads failed or timed out, and their clients read the database instead.");
        }
    }
    if let Some(limit) = simulated.miss_limit
        && !simulated.metastable
    {
        let limit = count(limit);
        text += &format!(" In the simulation, the routers limit the misses to about {limit} at a time.");
    }
    text
}

fn extra_reads(outcome: &RunResult, seen: Seen) -> String {
    let Some(event) = costliest(outcome) else {
        let reads = count(outcome.measured.run.totals.backend_reads);
        if let Some(down) = change::down_from_start(outcome) {
            return format!("That is not known, because {down}. The database got {reads} requests in all.");
        }
        let why = match change::is_unmeasured(outcome) {
            true => "That is not known, because too few reads came before or after the change.",
            false if outcome.unpredictable.is_none() && change::unknown_misses(outcome).is_none() => {
                "No server changed."
            }
            false => "The run has seen no event.",
        };
        return format!("{why} The database got {reads} requests in all.");
    };
    let all = change::all_extra_reads(outcome);
    let when = what(outcome, event);
    let peak = match change::peak(outcome).filter(|peak| peak.is_clear()) {
        Some(peak) if peak.times <= TIMES_MAX => {
            format!(
                " At the worst moment, it got {} its usual number.",
                times_words(peak.times)
            )
        }
        Some(peak) => format!(
            " At the worst moment, {} of all reads went to the database.",
            percent(Some(peak.share))
        ),
        None => String::new(),
    };
    if all < 0.5 {
        let total = match all <= -1.0 {
            true => format!("{} fewer requests than without a change", whole(-all)),
            false => "no extra requests".to_owned(),
        };
        let passing = event.cost() - event.after.effect.map_or(0.0, |effect| effect.spared.max(0.0));
        let within = long(outcome, event.after.extra_reads_within);
        let within = within.map_or_else(|| "for a while".to_owned(), |long| format!("within {long}"));
        return match passing >= 1.0 && event.after.reads_max != Some(0.0) {
            true => format!(
                "The database got {total} over the whole run. But it got {} extra requests {within} after {when}.{peak}",
                whole(passing)
            ),
            false => format!("The database got {total}."),
        };
    }
    let by_reads = changes(outcome)
        .into_iter()
        .max_by(|a, b| change::extra_reads(a).total_cmp(&change::extra_reads(b)));
    let event = by_reads.unwrap_or(event);
    let most = change::extra_reads(event);
    let when = what(outcome, event);
    let passing = event.after.effect.map_or(0.0, |effect| effect.passing.min(most));
    let saved = most - all;
    let all = whole(all);
    let most = whole(most);
    let requests = if all == "1" { "request" } else { "requests" };
    let many = if all == most {
        format!("The database got {all} extra {requests}.")
    } else if saved > 0.0 {
        let saved = whole(saved);
        format!(
            "The database got {all} extra {requests}: {most} after {when}, and {saved} fewer after the other changes."
        )
    } else {
        format!("The database got {all} extra {requests}, {most} of them after {when}.")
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
        Some(_) if within.gets() == Some(0.0) => "They were too few to lower the hit rate.".to_owned(),
        Some(long) => format!("90 % of {them} came within {long}."),
        None if passing >= 1.0 && change::for_good(outcome).is_some() => {
            format!(
                "{} of {them} were a passing cost. The others do not stop.",
                whole(passing)
            )
        }
        None => match change::observed(outcome, event).1 {
            RUN_ENDED if seen == Seen::SoFar => "They have not stopped yet.".to_owned(),
            end => format!("They had not stopped when {end}."),
        },
    };
    format!("{many} {duration}{peak}")
}

#[cfg(test)]
mod tests {
    use crate::measure::outcome::{
        After, Effect, EventSummary, Outcome, Probe, Recovery, Row, Span, ThresholdEnd, ThresholdResult,
        Totals,
    };
    use crate::report::sentences;

    fn joined(minimum: f64, extra: f64, recovery: Recovery) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.measured.events.push(EventSummary {
            action: "add_node".to_owned(),
            label: "add node node5".to_owned(),
            baseline: Some(0.9),
            after: After {
                minimum: Some(minimum),
                recovery,
                fell: extra > 0.0,
                extra_reads: Some(extra),
                extra_reads_within: if extra > 0.0 { recovery } else { Recovery::Unknown },
                ..After::default()
            },
            ..EventSummary::default()
        });
        outcome
    }

    fn headline(outcome: &Outcome) -> String {
        super::headline(&sentences::read(outcome))
    }

    fn texts(outcome: &Outcome) -> Vec<String> {
        let answers = super::answers(&sentences::read(outcome)).into_iter();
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
            endless[0].contains("not yet back when the run ended") && endless[1].contains("had not stopped"),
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
                spared: 0.0,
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
        outcome.measured.run.totals.misses_by_reason.evicted = 1;
        let database = &texts(&outcome)[1];
        for fact in ["3,000 extra", "2,000 fewer", "133 of the 5,000"] {
            assert!(database.contains(fact), "{database}");
        }
    }

    #[test]
    fn an_invalid_run_says_so_before_any_figure_and_any_advice() {
        let mut outcome = joined(0.8, 2_293.0, Recovery::Never);
        outcome.generator.was_starved = true;
        outcome.thresholds = vec![ThresholdResult {
            end: ThresholdEnd::Void,
            ..ThresholdResult::default()
        }];
        assert!(headline(&outcome).starts_with("The machine was too busy, so the run is INVALID."));
        assert!(texts(&outcome)[2].starts_with("Repeat the run"));
    }

    #[test]
    fn the_advice_is_not_nothing_if_requests_failed_or_the_cost_is_unknown() {
        let mut outcome = joined(0.895, 0.0, Recovery::Unknown);
        outcome.measured.events[0].at_seconds = 5.0;
        outcome.measured.run.totals = Totals {
            offered: 1_000,
            done: 968,
            errors: 32,
            ..Totals::default()
        };
        outcome.series = Vec::from([(1.0, 25), (6.0, 7)].map(|(t, failed)| Row {
            t,
            failed,
            ..Row::default()
        }));
        let advice = &texts(&outcome)[2];
        assert!(
            !advice.contains("Nothing")
                && advice.contains("7 requests failed after")
                && advice.contains("25 requests failed before"),
            "{advice}"
        );

        let mut short = joined(0.895, 0.0, Recovery::Unknown);
        short.measured.events[0].after = After::default();
        let texts = texts(&short);
        assert!(
            texts[1].contains("not known") && texts[2].contains("longer"),
            "{texts:?}"
        );
    }

    #[test]
    fn an_outage_of_the_router_asks_for_a_second_router_and_one_of_a_server_for_replicas() {
        for (label, remedy, other) in [
            ("outage the router", "second router", "--copies"),
            ("outage b", "--copies", "second router"),
        ] {
            let mut outcome = joined(0.0, 4_000.0, Recovery::Never);
            let event = &mut outcome.measured.events[0];
            (event.action, event.label) = ("outage".to_owned(), label.to_owned());
            outcome.measured.run.totals.misses_by_reason.node_cold = 500;
            let advice = &texts(&outcome)[2];
            assert!(advice.contains(remedy) && !advice.contains(other), "{advice}");
        }
    }

    #[test]
    fn a_replay_that_hits_too_often_says_so_first() {
        let outcome = Outcome {
            hits_too_often: true,
            ..joined(0.895, 0.0, Recovery::Unknown)
        };
        assert!(headline(&outcome).starts_with("This replay hits more often"));
        assert!(texts(&outcome)[2].contains("longer trace"));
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
    fn a_search_reports_no_capacity_that_it_did_not_find() {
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

    #[test]
    fn outdated_values_are_in_the_headline_unless_the_scenario_expects_them() {
        let mut outcome = joined(0.895, 0.0, Recovery::Unknown);
        outcome.measured.run.totals.stale_reads = 286;
        for (expr, end, is_told) in [
            ("errors == 0", ThresholdEnd::Held, true),
            ("stale_reads == 0", ThresholdEnd::Failed, true),
            ("after.stale_reads > 0", ThresholdEnd::Held, false),
            ("before.stale_reads == 0", ThresholdEnd::Held, true),
            ("stale_reads < 500", ThresholdEnd::Held, false),
        ] {
            outcome.thresholds = vec![ThresholdResult {
                expr: expr.to_owned(),
                end,
                ..ThresholdResult::default()
            }];
            assert_eq!(headline(&outcome).contains("286 reads"), is_told, "{expr}");
            assert_eq!(texts(&outcome)[2].contains("286 reads"), is_told, "{expr}");
        }
    }

    #[test]
    fn abandoned_writes_are_named_as_a_cause_of_stale_values() {
        let mut outcome = joined(0.895, 0.0, Recovery::Unknown);
        outcome.measured.run.totals.stale_reads = 117;
        assert!(!texts(&outcome)[2].contains("abandoned"));
        outcome.measured.run.totals.abandoned_writes = 31;
        let advice = &texts(&outcome)[2];
        assert!(
            advice.contains("abandoned 31") && advice.contains("load.timeout"),
            "{advice}"
        );
    }
}
