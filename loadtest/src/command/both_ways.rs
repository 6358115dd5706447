//! The demo, which runs when no command is given. It adds a server to a warm cluster under load and removes
//! another one, once with plain consistent hashing and once with Hearth.

use std::path::Path;

use super::{refuse, run};
use crate::exit::Exit;
use crate::measure::metrics::Unit;
use crate::measure::outcome::ratio;
use crate::measure::result::RunResult;
use crate::report::compare::{Comparison, Runs};
use crate::report::{self, Artefacts, Verdict, change, page, terminal_chart};
use crate::runner;
use crate::scenario::{self, Overrides};

const SCENARIO: &str = "builtin:demo";
/// The two demo variants: a label, and whether items are copied to the new server.
const WAYS: [(&str, bool); 2] = [("consistent hashing", false), ("Hearth", true)];
/// The demo passes if Hearth loses at most this fraction of the hits that plain consistent hashing loses. Such
/// a loss is not visible in the chart.
const LOST_MAX: f64 = 0.05;

const BEFORE: &str = "\
A fifth cache server joins four warm ones, and then one leaves, while clients
send 600,000 requests of a real trace. This happens twice, in about two minutes:
  1. with consistent hashing, where keys move without their values
  2. with Hearth, which migrates the items to their new server
";

/// Runs both demo variants and charts their hit rates.
#[must_use]
pub(crate) fn main() -> Exit {
    both().unwrap_or_else(|exit| exit)
}

fn both() -> Result<Exit, Exit> {
    eprintln!("{BEFORE}");
    let of = |warm: bool| {
        let overrides = Overrides {
            set: vec![format!("cluster.router.warm={warm}")],
            ..Overrides::default()
        };
        scenario::load(SCENARIO, &overrides).map_err(|diagnostic| refuse(&diagnostic, Exit::RunError))
    };
    let failed = |error: report::ArtefactError| refuse(&error, Exit::RunError);
    let directory = Artefacts::create(Path::new("runs"), "demo", &of(true)?.toml).map_err(failed)?;
    let mut prepared = runner::prepare(&of(true)?).map_err(run::report_run_error)?;
    // The second run is the remedy for the first, so no remedy needs a simulation.
    prepared.advises = false;
    let mut groups = Vec::new();
    for (name, warm) in WAYS {
        let mut scenario = of(warm)?;
        name.clone_into(&mut scenario.name);
        let outcome = run::in_one_line(&scenario, Some(prepared.clone()), directory.folder())?;
        let exit = Verdict::of(&outcome).exit();
        if exit != Exit::Pass {
            eprint!("{}", report::card::text(&outcome));
            return Err(exit);
        }
        groups.push(Runs {
            name: name.to_owned(),
            runs: vec![outcome],
        });
    }
    let outcomes = [0, 1].map(|group: usize| &groups[group].runs[0]);
    let [usual, ours] = outcomes.map(|run| terminal_chart::lost(run));
    let mut comparison = Comparison::of(&groups);
    "A server joins a warm cluster, and one leaves".clone_into(&mut comparison.title);
    let sentences = [("Adding", "join"), ("Removing", "leave")].map(|(change, phase)| {
        let [usual, ours] = outcomes.map(|outcome| Unit::Count.text(lost_in(outcome, phase)));
        format!("{change} a server cost {usual} hits with consistent hashing, and {ours} with Hearth.")
    });
    comparison.sentence = sentences.join(" ");
    let command = super::typed_name();
    let is_kept = ours as f64 <= usual as f64 * LOST_MAX;
    comparison.advice = is_kept.then(|| format!(
        "Add and remove servers at any time of the day. With Hearth, your database does not notice. To forecast a change of your own servers, run \
         `{command} forecast --servers A,B,C --add D`."
    ));
    let [usual_windows, our_windows] = outcomes.map(windows_after_join);
    let caption = caption(&usual_windows, &our_windows);
    report::write(&directory.report_html(), &page::comparison(&groups, &comparison)).map_err(failed)?;
    let printed = super::print(&format!(
        "\n{}{}{}\n\nYour own change: {command} resize --from 5 --to 3\nreport: {}\n",
        terminal_chart::titled("Hit rate", &[(WAYS[0].0, outcomes[0])], (WAYS[1].0, outcomes[1])),
        caption.unwrap_or_default(),
        sentences.join("\n"),
        directory.report_html().display()
    ));
    Ok(match (printed, is_kept) {
        (Exit::Pass, false) => Exit::ThresholdFailed,
        (printed, _) => printed,
    })
}

/// The hits that the change of a phase has cost, also in later phases.
fn lost_in(outcome: &RunResult, phase: &str) -> f64 {
    let events = outcome
        .measured
        .events
        .iter()
        .filter(|event| event.phase == phase);
    events.map(change::lost_by).fold(0.0, |sum, hits| sum + hits)
}

/// Hits and misses of each whole window of gets after the server has joined.
fn windows_after_join(outcome: &RunResult) -> Vec<(u64, u64)> {
    let join = outcome.measured.events.first().map_or(0, |event| event.at_get);
    let after = outcome.windows.iter().filter(|row| row.first_get >= join);
    let whole = outcome.windows.iter().map(|row| row.done).max().unwrap_or(0);
    after
        .filter(|row| row.done == whole)
        .map(|row| (row.hits, row.misses))
        .collect()
}

/// Builds the demo chart's caption.
fn caption(usual: &[(u64, u64)], ours: &[(u64, u64)]) -> Option<String> {
    let misses = |windows: &[(u64, u64)]| windows.iter().map(|window| window.1).sum::<u64>();
    let our_hits: u64 = ours.iter().map(|window| window.0).sum();
    let normal = ratio(our_hits, our_hits + misses(ours))?;
    let rates = usual
        .iter()
        .filter_map(|&(hits, misses)| ratio(hits, hits + misses));
    let lowest = rates.reduce(f64::min)?;
    let more_reads = ratio(misses(usual).saturating_sub(misses(ours)), misses(ours))?;
    Some(format!(
        "With Hearth, the hit rate is {:.0} %. With consistent hashing it falls to {:.0} %,\n\
         and the database gets {:.0} % more reads in the rest of the run.\n",
        normal * 100.0,
        lowest * 100.0,
        more_reads * 100.0
    ))
}

#[cfg(test)]
mod tests {
    use super::{RunResult, caption, lost_in};
    use crate::measure::outcome::{Effect, EventSummary};

    #[test]
    fn a_change_has_the_cost_that_the_page_shows() {
        let mut event = EventSummary {
            phase: "join".to_owned(),
            ..EventSummary::default()
        };
        event.after.effect = Some(Effect {
            lost: 2_400.0,
            ..Effect::default()
        });
        let on_page = event.extra_reads();
        let mut run = RunResult::default();
        run.measured.events.push(event);
        assert_eq!(Some(lost_in(&run, "join")), on_page);
    }

    #[test]
    fn the_caption_counts_all_misses() {
        let text = caption(&[(820, 180), (860, 140)], &[(860, 140), (860, 140)]).expect("a caption");
        for figure in ["is 86 %", "to 82 %", "14 % more"] {
            assert!(text.contains(figure), "{text}");
        }
        assert_eq!(caption(&[], &[]), None);
    }
}
