//! Compares runs with the first as the baseline, and decides which differences exceed noise.
//!
//! For repeated runs, a difference counts if the 95 % confidence intervals do not overlap. For single runs,
//! it must exceed a fixed noise estimate.

use service::number::{count, three_digits, whole};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::advice::copying_for;
use super::answers::{Answer, QUESTIONS, answers};
use super::change::{self, changes};
use super::notes::notes;
use super::overload;
use super::spans::{is_read_of_measured_phases, read, shown, twin};
use super::table::{Cell, Row as Line, Table, wrapped};
use super::verdict::Verdict;
use crate::measure::caveat::Caveat;
use crate::measure::result::RunResult;

use crate::measure::metrics::{Better, Metric, Unit, find};
use crate::measure::outcome::ThresholdEnd;
use crate::program;
use crate::quantity;
use crate::text::lower_first as lower;

/// The terminal width, in columns, that the comparison is formatted for.
const WIDTH: usize = 80;
/// The most figures that a terminal shows: as rows beside two runs, and as columns above more.
const FIGURES_MAX: (usize, usize) = (8, 4);
/// Of more than two runs, the terminal shows the sentence about each only if they all fit into so many lines.
const SENTENCE_LINES_MAX: usize = 4;
/// The difference between two single runs that is assumed to be noise. `SHARE_NOISE` is absolute and applies to
/// fractions. `NOISE` is relative and applies to other metrics.
const SHARE_NOISE: f64 = 0.01;
const NOISE: f64 = 0.25;
/// While a server is away, all reads of its keys miss. Their number varies by this fraction with the popular keys that
/// the server happens to have.
const LUCK: f64 = 0.3;
/// The gets in the smallest window of a run. The hit rate of one window has the noise of so few.
const WINDOW_GETS: f64 = 1_000.0;
/// The metrics that every table shows.
const MAIN: [&str; 2] = ["extra_reads", "hit_rate"];
/// The metrics of the worst moment. A database fails at its peak, whatever the mean is.
const PEAKS: [&str; 2] = ["hit_rate.min", "backend.peak"];
/// The metrics that decide which run is better, in order of priority. Latency comes after them, and only if
/// repeated runs or a threshold back it.
const DECIDING: [&str; 13] = [
    "mismatches",
    "stale_reads",
    "logout_rate",
    "second_holders",
    "wrong_counts",
    "metastable",
    "extra_reads",
    "passing_reads",
    "hit_rate",
    "backend.peak",
    "hit_rate.min",
    "errors",
    "capacity",
];
const LATENCIES: [&str; 5] = ["p99", "p50", "p90", "p999", "service.p99"];
/// The caveats that put the figures of a run in doubt. They come before a verdict.
const GRAVE: [Caveat; 6] = [
    Caveat::NoWorkloads,
    Caveat::Unsure,
    Caveat::StillFilling,
    Caveat::UnlikeRecording,
    Caveat::NoTimeouts,
    Caveat::NoDelay,
];
/// Student's t at 95 % for 1 to 10 degrees of freedom. Larger samples use the last value.
const STUDENT: [f64; 10] = [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23];

/// The repeated runs of one configuration in a comparison.
#[derive(Debug, Clone)]
pub(crate) struct Runs {
    pub(crate) name: String,
    pub(crate) runs: Vec<RunResult>,
}

impl Runs {
    /// Returns the group's label for answers and charts, which show only the first of its repeated runs.
    pub(super) fn name_of_first_run(&self) -> String {
        match self.runs.len() {
            1 => self.name.clone(),
            all => format!("{}, run 1 of {all}", self.name),
        }
    }
}

/// A mean and the half-width of its 95 % confidence interval.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Figure {
    mean: f64,
    within: Option<f64>,
    /// How much the figure changes if the run ends one wave of expiry earlier or later.
    wave: f64,
    /// Whether the runs had the same requests. `within` then lacks the chance that lies in the keys.
    has_one_draw: bool,
    /// Stands for the keys that each server has. `placement_noise` is how much the figure can change with other keys.
    placement: u64,
    placement_noise: f64,
    /// The lost hits that `passing_reads` leaves out as lasting. 0 for other metrics.
    lasting: f64,
    /// What one request of the run counts for, if it was a sample.
    one_in: f64,
}

#[derive(Debug)]
pub(crate) struct Comparison {
    pub title: String,
    pub sentence: String,
    /// Custom advice that replaces the default recommendation of the better run.
    pub advice: Option<String>,
    /// What the reader must know about the runs, beside their own caveats.
    pub(crate) notes: Vec<String>,
    /// Whether `sentence` begins with a warning that no run has.
    pub(crate) has_warning: bool,
    names: Vec<String>,
    rows: Vec<Row>,
    /// The latencies that repeated runs have measured, or that a threshold has judged differently.
    backed: Vec<&'static str>,
}

#[derive(Debug)]
struct Row {
    /// The row's name as `--fail-on` matches it, such as `resize.minimum`.
    name: String,
    /// The phase that the row covers, empty for the whole run, or the name of a workload.
    phase: String,
    is_of_workload: bool,
    /// Whether the row leaves out phases that the other figures of the whole run include.
    is_of_measured_phases: bool,
    metric: &'static Metric,
    cells: Vec<Option<Figure>>,
}

impl Row {
    /// Those of `groups` that differ from the best of them only by noise, the best first. `None` if all do. Without
    /// a good direction, lower counts as better.
    fn best(&self, groups: &[usize]) -> Option<Vec<usize>> {
        let figures: Vec<Figure> = self.cells.iter().copied().collect::<Option<_>>()?;
        let badness = |group: &usize| match self.metric.better {
            Better::Higher => -figures[*group].mean,
            Better::Lower | Better::Neither => figures[*group].mean,
        };
        let mut best = groups.to_vec();
        best.sort_by(|a, b| badness(a).total_cmp(&badness(b)));
        let first = *best.first()?;
        // The earlier group is the baseline, as in the table.
        best.retain(|other| {
            change(
                self.metric,
                figures[first.min(*other)],
                figures[first.max(*other)],
            ) == Change::None
        });
        (best.len() < groups.len()).then_some(best)
    }

    fn title(&self) -> String {
        match self.phase.as_str() {
            "" => self.metric.title().to_owned(),
            name if self.is_of_workload => format!("{} (workload “{name}”)", self.metric.title()),
            phase => format!("{} (phase “{phase}”)", self.metric.title()),
        }
    }
}

/// How a group of runs compares with the baseline in one metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Better,
    Worse,
    /// The metric differs, but neither direction is better.
    Other,
    None,
}

impl Change {
    /// The label printed next to a difference.
    fn word(self) -> &'static str {
        match self {
            Self::Better => "better",
            Self::Worse => "worse",
            Self::Other => "differs",
            Self::None => "within noise",
        }
    }
}

/// Returns a note that explains how the comparison tells real differences from noise.
pub(super) fn noise(groups: &[Runs]) -> String {
    let mut notes = vec!["Hit rates leave out the warm-up.".to_owned()];
    if groups.len() > 1 {
        notes.push("“Better” and “worse” mean that a difference is larger than the noise.".to_owned());
    }
    if groups.iter().any(|group| group.runs.len() == 1) {
        notes.push(format!(
            "For a single run, the noise is taken as {} point of a percentage, or {} % of any other figure. Latency is judged only in repeated runs. To measure the noise, use `{} run --repeat 3`.",
            three_digits(SHARE_NOISE * 100.0),
            three_digits(NOISE * 100.0),
            program::name()
        ));
    }
    if groups.iter().any(|group| group.runs.len() > 1) {
        notes.push(
            "For repeated runs, the table has the mean ± the noise (the 95 % confidence interval)."
                .to_owned(),
        );
    }
    notes.join(" ")
}

/// Collects the texts that `of` finds in the runs. Each names its groups, unless all have it. Of repeated runs whose
/// texts differ only in their figures, the first one speaks for all.
fn gathered(groups: &[Runs], of: impl Fn(&RunResult) -> Vec<String>) -> Vec<String> {
    let mut all: Vec<(String, Vec<&str>)> = Vec::new();
    for group in groups {
        let mut kinds = Vec::new();
        for text in group.runs.iter().flat_map(&of) {
            let kind = text.replace(|letter: char| !letter.is_alphabetic(), "");
            if kinds.contains(&kind) {
                continue;
            }
            kinds.push(kind);
            match all.iter_mut().find(|(known, _)| *known == text) {
                Some((_, names)) => names.push(&group.name),
                None => all.push((text, vec![&group.name])),
            }
        }
    }
    let named = |(text, names): (String, Vec<&str>)| match names.len() == groups.len() {
        true => text,
        false => format!("{text} That applies to {}.", listed(&names, "and")),
    };
    all.into_iter().map(named).collect()
}

/// Joins names in quotes, as in `“a”, “b” or “c”`.
fn listed(names: &[&str], word: &str) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => format!("“{}” {word} “{last}”", others.join("”, “")),
        _ => format!("“{}”", names.concat()),
    }
}

/// The caveats of a run that put its figures in doubt.
fn grave(run: &RunResult) -> Vec<String> {
    let of_simulation = |caveat: &Caveat| matches!(caveat, Caveat::NoTimeouts | Caveat::NoDelay);
    let caveats = GRAVE
        .iter()
        .filter(|caveat| run.simulated || !of_simulation(caveat));
    let texts = caveats.filter_map(|caveat| run.caveat(*caveat));
    let too_often = run
        .hits_too_often
        .then_some("The replay hits more often than the recorded traffic would.");
    texts.chain(too_often).map(str::to_owned).collect()
}

/// The notes of the runs that [`warnings`] does not have.
pub(super) fn caveats(groups: &[Runs]) -> Vec<String> {
    gathered(groups, |run| {
        let mut notes = notes(run);
        let grave = grave(run);
        notes.retain(|note| !grave.contains(note));
        notes
    })
}

/// The grave caveats of the runs, with a space after each.
fn warnings(groups: &[Runs]) -> String {
    gathered(groups, grave)
        .into_iter()
        .map(|text| text + " ")
        .collect()
}

/// Names the runs whose database fell behind, with a space after each sentence.
fn overloads(groups: &[Runs]) -> String {
    let sentences = gathered(groups, |run| Vec::from_iter(overload::sentence(run)));
    match &sentences[..] {
        [] | [_] | [_, _] => sentences.iter().flat_map(|text| [text, " "]).collect(),
        _ => {
            let has_one = |group: &&Runs| group.runs.iter().any(|run| overload::sentence(run).is_some());
            let names = Vec::from_iter(groups.iter().filter(has_one).map(|group| group.name.as_str()));
            format!(
                "The database got more reads than its capacity with {}. ",
                listed(&names, "and")
            )
        }
    }
}

/// Says which runs were late, with a space before each sentence.
pub(crate) fn lateness(groups: &[Runs]) -> String {
    let late = gathered(groups, |run| Vec::from_iter(change::lateness(run)));
    late.iter().flat_map(|text| [" ", text]).collect()
}

/// Whether the servers of a run hold each key more than once.
fn has_copies(run: &RunResult) -> bool {
    run.facts.cluster.has_copies
}

/// Names the groups that have a run that did not pass or read outdated values, with a space after each sentence.
fn failure_notes(groups: &[Runs]) -> String {
    let doubt = |group: &Runs| {
        let mut verdicts = group.runs.iter().map(|run| Verdict::of(run));
        let stale: u64 = group.runs.iter().map(change::unexpected_stale_reads).sum();
        match verdicts.find(|verdict| *verdict != Verdict::Passed) {
            Some(verdict) => Some(format!(
                "A run of “{}” ended with {}. ",
                group.name,
                verdict.word()
            )),
            None if stale > 0 => Some(format!(
                "With “{}”, {} reads returned a stale value. ",
                group.name,
                count(stale)
            )),
            None => None,
        }
    };
    groups.iter().filter_map(doubt).collect()
}

fn figure(group: &Runs, phase: &str, metric: &Metric) -> Option<Figure> {
    let read = |outcome: &RunResult| read(outcome, phase, metric);
    let values: Vec<f64> = group.runs.iter().map(read).collect::<Option<_>>()?;
    let n = values.len() as f64;
    let mean = values.iter().sum::<f64>() / n;
    let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / (n - 1.0);
    let student = values
        .len()
        .checked_sub(2)
        .map(|at| STUDENT[at.min(STUDENT.len() - 1)]);
    let first = group.runs.first()?;
    let lasting = changes(first).into_iter().filter_map(|event| {
        let counts = metric.name == "passing_reads" && (phase.is_empty() || event.phase == phase);
        if !counts {
            return None;
        }
        let effect = event.after.effect?;
        Some((effect.lost - effect.passing).max(0.0))
    });
    Some(Figure {
        mean,
        placement: placement(first),
        placement_noise: placement_noise(first, phase, metric, mean),
        lasting: lasting.sum(),
        one_in: first.one_in(),
        within: student.map(|student| student * (variance / n).sqrt()),
        wave: wave(first, metric),
        has_one_draw: !metric.of_time
            && (group.runs.iter().all(|run| run.facts.is_replay)
                || group
                    .runs
                    .iter()
                    .all(|run| run.seed != 0 && run.seed == first.seed)),
    })
}

/// A number that differs between runs with another seed, another hash or another number of servers.
fn placement(run: &RunResult) -> u64 {
    let cluster = &run.facts.cluster;
    xxh3_64_with_seed(
        format!("{:?} {:?}", cluster.servers, cluster.hash).as_bytes(),
        run.seed,
    )
}

/// The part of a figure that depends on which keys a stopped server had. 0 if no server was away.
fn placement_noise(run: &RunResult, phase: &str, metric: &Metric, figure: f64) -> f64 {
    let is_meant = |name: &str| phase.is_empty() || name == phase;
    let mut outages = changes(run);
    outages.retain(|event| matches!(event.action.as_str(), "stop_node" | "network" | "outage"));
    outages.retain(|event| is_meant(&event.phase));
    let phases = run.measured.measured_phases().filter(|span| is_meant(&span.name));
    let gets = phases.map(|span| span.totals.gets).sum::<u64>().max(1) as f64;
    let misses: f64 = outages.iter().map(|event| event.cost()).sum();
    LUCK * match metric.name {
        _ if outages.is_empty() => 0.0,
        "hit_rate" => misses / gets,
        "hit_rate.min" | "minimum" | "first_1k" | "first_5k" | "first_20k" => 1.0 - figure,
        "backend.peak" | "errors" => figure,
        _ if is_of_database(metric) => misses,
        _ if metric.of_change && metric.better == Better::Lower && figure.is_finite() => figure,
        _ => 0.0,
    }
}

/// The part of a total that the largest wave of expiry makes up. 0 for a figure that is no total.
fn wave(outcome: &RunResult, metric: &Metric) -> f64 {
    let gets = outcome.measured.measured_totals().gets.max(1) as f64;
    let has_expired = outcome
        .measured
        .events
        .iter()
        .any(|event| event.action == "expire");
    match metric.name {
        // The burst after a change of servers is over when it is over.
        "passing_reads" if !has_expired => 0.0,
        "extra_reads" | "passing_reads" | "backend.reads" | "misses" | "misses.expired" => {
            change::wave(outcome)
        }
        "hit_rate" => change::wave(outcome) / gets,
        _ => 0.0,
    }
}

impl Figure {
    fn text(self, unit: Unit) -> String {
        match self.within {
            Some(within) if within.is_finite() => format!("{} ± {}", unit.text(self.mean), unit.text(within)),
            _ => unit.text(self.mean),
        }
    }
}

fn is_of_database(metric: &Metric) -> bool {
    matches!(
        metric.name,
        "extra_reads" | "passing_reads" | "backend.peak" | "backend.reads" | "misses"
    )
}

/// The latencies on which a verdict may rest. Those of single runs differ by more than any fixed noise.
fn backed_latencies(groups: &[Runs]) -> Vec<&'static str> {
    let is_repeated = groups.iter().all(|group| group.runs.len() > 1);
    let thresholds = groups
        .iter()
        .flat_map(|group| &group.runs)
        .flat_map(|run| &run.thresholds);
    let failed: Vec<&str> = thresholds
        .filter(|threshold| threshold.end == ThresholdEnd::Failed)
        .flat_map(|threshold| threshold.expr.split(|c: char| !c.is_ascii_alphanumeric()))
        .collect();
    let latencies = LATENCIES.into_iter();
    latencies
        .filter(|name| is_repeated || failed.contains(name))
        .collect()
}

fn change(metric: &Metric, before: Figure, now: Figure) -> Change {
    #[expect(clippy::float_cmp, reason = "never is never")]
    let difference = if now.mean == before.mean {
        0.0
    } else {
        now.mean - before.mean
    };
    let chance = |count: f64| 3.0 * (count * before.one_in.max(now.one_in)).sqrt();
    let assumed = match metric.unit {
        Unit::Share if matches!(metric.name, "hit_rate.min" | "minimum" | "first_1k") => {
            let rate = f64::midpoint(before.mean, now.mean);
            SHARE_NOISE.max(2.0 * (2.0 * rate * (1.0 - rate) / WINDOW_GETS).sqrt())
        }
        Unit::Share => SHARE_NOISE,
        // Small differences in counts are noise, even if large in relative terms. The first error or wrong
        // value still counts.
        Unit::Count if metric.better == Better::Neither || is_of_database(metric) => {
            (NOISE * before.mean.abs()).max(chance(before.mean.abs().max(now.mean.abs())))
        }
        Unit::Count => (NOISE * before.mean.abs()).max(chance(before.mean.abs())),
        _ => NOISE * before.mean.abs(),
    };
    let assumed = match before.placement == now.placement {
        true => assumed,
        false => assumed.max(before.placement_noise + now.placement_noise),
    };
    let noise = match before.within.zip(now.within) {
        Some((one, other)) if before.has_one_draw || now.has_one_draw => assumed.max(one + other),
        Some((one, other)) => one + other,
        None => assumed,
    };
    // A slow recovery can count as lasting in one run and as passing in the other. That saves no read.
    let noise = noise + (before.lasting - now.lasting).abs();
    match metric.better {
        _ if difference.is_nan() || difference.abs() <= noise.max(before.wave + now.wave) => Change::None,
        Better::Neither => Change::Other,
        Better::Higher if difference > 0.0 => Change::Better,
        Better::Lower if difference < 0.0 => Change::Better,
        Better::Higher | Better::Lower => Change::Worse,
    }
}

/// A `--fail-on` limit on a metric's change from the baseline, such as `hit_rate.min < -1pp` or `p99 > 10%`.
struct Limit {
    phase: String,
    metric: &'static Metric,
    is_below: bool,
    number: f64,
    /// Whether the limit is a fraction of the baseline value rather than an absolute amount.
    is_relative: bool,
}

impl Limit {
    fn parse(text: &str, phases: &[&str]) -> Result<Self, String> {
        let form = || {
            format!(
                "--fail-on {text}: expected METRIC < CHANGE or METRIC > CHANGE, such as 'hit_rate.min < -1pp' or 'p99 > 10%'"
            )
        };
        let (name, change) = text.split_at(text.find(['<', '>']).ok_or_else(form)?);
        let name = name.trim();
        let phase = phases
            .iter()
            .find(|phase| !phase.is_empty() && name.starts_with(&format!("{phase}.")));
        let phase = phase.copied().unwrap_or_default();
        let metric = name[phase.len()..].trim_start_matches('.');
        let metric = find(metric);
        let change_text = change[1..].trim().replace('−', "-");
        let sign = if change_text.starts_with('-') { -1.0 } else { 1.0 };
        let size = quantity::of_metric(change_text.strip_prefix(['-', '+']).unwrap_or(&change_text));
        let number = sign * size.ok_or_else(form)?;
        let is_relative = change_text.ends_with('%');
        Ok(Self {
            phase: phase.to_owned(),
            metric: metric.ok_or_else(|| format!("--fail-on {text}: unknown metric `{name}`"))?,
            is_below: change.starts_with('<'),
            number,
            is_relative,
        })
    }
}

/// Describes each `--fail-on` violation by the groups after the first. `wanted` is a metric name prefix,
/// whose metrics may not worsen beyond noise, or a metric with an explicit limit.
///
/// # Errors
/// `wanted` cannot be parsed.
pub(crate) fn violations(
    groups: &[Runs],
    comparison: &Comparison,
    wanted: &str,
) -> Result<Vec<String>, String> {
    if !wanted.contains(['<', '>']) {
        return Ok(comparison.worse(wanted));
    }
    let Some((baseline, others)) = groups.split_first() else {
        return Ok(Vec::new());
    };
    let phases = baseline.runs.first().map_or(&[][..], |run| &run.measured.phases);
    let mut phases: Vec<&str> = phases.iter().map(|phase| phase.name.as_str()).collect();
    let workloads = baseline.runs.iter().flat_map(|run| &run.measured.workloads);
    phases.extend(workloads.map(|workload| workload.name.as_str()));
    let limit = Limit::parse(wanted, &phases)?;
    let unit = limit.metric.unit;
    let judge = |group: &Runs| {
        // A metric missing from either group counts as a violation.
        let figures =
            figure(baseline, &limit.phase, limit.metric).zip(figure(group, &limit.phase, limit.metric));
        let Some((before, now)) = figures else {
            return Some(format!("{}: not measured ({wanted})", group.name));
        };
        #[expect(clippy::float_cmp, reason = "never is never")]
        let change = if now.mean == before.mean {
            0.0
        } else {
            now.mean - before.mean
        };
        let most = if limit.is_relative {
            limit.number * before.mean.abs()
        } else {
            limit.number
        };
        let is_broken = if limit.is_below {
            change < most
        } else {
            change > most
        };
        is_broken.then(|| {
            format!(
                "{}: {} instead of {} ({wanted})",
                group.name,
                unit.text(now.mean),
                unit.text(before.mean)
            )
        })
    };
    Ok(others.iter().filter_map(judge).collect())
}

impl Comparison {
    /// Compares groups of runs, with the first as the baseline. There must be at least one group, and all
    /// must have the same phases.
    #[must_use]
    pub(crate) fn of(groups: &[Runs]) -> Self {
        let first = groups
            .first()
            .and_then(|group| group.runs.first())
            .expect("there is a run");
        let phases = first
            .measured
            .phases
            .iter()
            .filter(|phase| phase.kind == "measure");
        let phases: Vec<&str> = std::iter::once("")
            .chain(phases.map(|phase| phase.name.as_str()))
            .chain(
                first
                    .measured
                    .workloads
                    .iter()
                    .map(|workload| workload.name.as_str()),
            )
            .collect();
        let row = |phase: &&str, metric: &'static Metric| {
            let cells: Vec<_> = groups.iter().map(|group| figure(group, phase, metric)).collect();
            let dot = if phase.is_empty() { "" } else { "." };
            let is_of_workload = first.measured.workload_of(phase).is_some();
            cells.iter().any(Option::is_some).then(|| Row {
                name: format!("{phase}{dot}{}", metric.name),
                phase: (*phase).to_owned(),
                is_of_workload,
                is_of_measured_phases: (phase.is_empty() || is_of_workload)
                    && is_read_of_measured_phases(metric)
                    && first.measured.measured_phases.is_some(),
                metric,
                cells,
            })
        };
        let rows = phases
            .iter()
            .flat_map(|phase| shown().filter_map(move |metric| row(phase, metric)));
        let mut comparison = Self {
            title: format!(
                "{}: {}",
                first.scenario,
                groups
                    .iter()
                    .map(|group| group.name.as_str())
                    .collect::<Vec<_>>()
                    .join(", ")
            ),
            sentence: String::new(),
            advice: None,
            notes: Vec::new(),
            has_warning: false,
            names: groups.iter().map(|group| group.name.clone()).collect(),
            rows: rows.collect(),
            backed: backed_latencies(groups),
        };
        let sentences = (1..groups.len()).map(|group| comparison.sentence_of(groups, group));
        let sentence = match groups {
            [only] => format!("{}: the means of {} runs.", only.name, only.runs.len()),
            _ => sentences.collect::<Vec<_>>().join(" "),
        };
        let first_words = overloads(groups) + &failure_notes(groups) + &warnings(groups);
        comparison.sentence = format!("{first_words}{sentence}{}", lateness(groups));
        let mut runs = groups.iter().flat_map(|group| &group.runs);
        if groups.len() > 1
            && runs.any(|run| run.caveat(Caveat::CutShort).is_some())
            && comparison.is_about_hits()
        {
            comparison.sentence = first_words + "The runs ended before all items had expired.";
            comparison.advice =
                Some("Make the runs longer. These figures depend on where they end.".to_owned());
        }
        comparison
    }

    /// Takes the verdict from longer simulations of the same groups, if it differs or the runs have none.
    pub(crate) fn correct_by(&mut self, groups: &[Runs], longer: &[Runs]) {
        let other = Self::of(longer);
        let best = |comparison: &Self| {
            let (_, mut best) = comparison.best()?;
            best.sort_unstable();
            Some(best)
        };
        let differs = best(&other).is_some() && best(self) != best(&other);
        if self.is_about_hits() && (self.advice.is_some() || differs) {
            let why = "The items expire in waves, so these figures depend on where the runs end.";
            self.sentence = format!(
                "{}{}In a longer simulation, {}",
                overloads(groups),
                failure_notes(groups),
                other.sentence
            );
            self.advice = Some(format!(
                "{} That is the result of a longer simulation. {why}",
                other.better_one(longer)
            ));
        }
    }

    /// Whether nothing graver than hits and database reads decides between the groups.
    fn is_about_hits(&self) -> bool {
        self.best()
            .is_none_or(|(row, _)| is_of_database(row.metric) || row.metric.name.starts_with("hit_rate"))
    }

    /// Rows in which a group differs from the baseline by more than noise.
    fn changes(&self, group: usize) -> impl Iterator<Item = (&Row, Change, Figure, Figure)> {
        self.rows.iter().filter_map(move |row| {
            let before = row.cells[0]?;
            let now = row.cells[group]?;
            let change = change(row.metric, before, now);
            (change != Change::None).then_some((row, change, before, now))
        })
    }

    /// Like [`change`], but a latency that nothing backs is neither better nor worse. Nor is the time of a recovery
    /// if the runs cost the same.
    fn judged(&self, row: &Row, before: Figure, now: Figure) -> Change {
        let is_latency = row.metric.of_time && row.metric.unit == Unit::Seconds;
        match change(row.metric, before, now) {
            Change::Better | Change::Worse if is_latency && !self.backed.contains(&row.metric.name) => {
                Change::Other
            }
            Change::Better | Change::Worse
                if row.metric.name.starts_with("recovery") && self.best().is_none() =>
            {
                Change::Other
            }
            change => change,
        }
    }

    /// The rows on which a verdict may rest, the most important first. The whole run comes before its phases.
    fn deciding_rows(&self) -> impl Iterator<Item = &Row> {
        let rank = |row: &Row| {
            DECIDING
                .iter()
                .chain(&self.backed)
                .position(|name| *name == row.metric.name)
        };
        let mut rows: Vec<&Row> = self.rows.iter().filter(|row| rank(row).is_some()).collect();
        rows.sort_by_key(|row| (row.metric.of_time, !row.phase.is_empty(), rank(row)));
        rows.into_iter()
    }

    fn sentence_of(&self, groups: &[Runs], group: usize) -> String {
        let name = &self.names[group];
        let differences = self.deciding_rows().filter_map(|row| {
            let before = row.cells[0]?;
            let now = row.cells[group]?;
            let [old, new] = [before, now].map(|figure| row.metric.unit.text(figure.mean));
            let change = change(row.metric, before, now);
            (change != Change::None).then(|| {
                (
                    row,
                    change,
                    format!("{} {new} instead of {old}", lower(&row.title())),
                )
            })
        });
        let mut differences: Vec<_> = differences.collect();
        // The tiles and the answers have the dip of the change. The worst window of all would be a second lowest rate.
        let repeats_dip = |row: &Row, group: usize| match change::Dip::of(&groups[group].runs[0]) {
            change::Dip::Fell { lowest, .. } => {
                row.cells[group].is_some_and(|cell| Unit::Share.text(cell.mean) == Unit::Share.text(lowest))
            }
            change::Dip::Level { .. } => false,
            change::Dip::Unknown => true,
        };
        if differences
            .iter()
            .any(|(row, ..)| row.metric.name != "hit_rate.min")
        {
            differences.retain(|(row, ..)| {
                row.metric.name != "hit_rate.min" || (repeats_dip(row, 0) && repeats_dip(row, group))
            });
        }
        let Some(((first, verdict, figures), others)) = differences.split_first() else {
            let is_judged = |&(row, _, before, now): &(&Row, Change, Figure, Figure)| {
                matches!(self.judged(row, before, now), Change::Better | Change::Worse)
            };
            return match self.changes(group).find(is_judged) {
                Some(_) => format!("{name}: the hit rate and the database reads differ only by noise."),
                None => format!("{name}: no figure is better or worse by more than the noise."),
            };
        };
        let mut sentence = format!("{name} is {}: {figures}", verdict.word());
        let peaks = others.iter().filter(|(row, change, _)| {
            change == verdict && row.phase == first.phase && PEAKS.contains(&row.metric.name)
        });
        peaks.for_each(|(.., figures)| sentence += &format!("; {figures}"));
        match others.iter().find(|(_, change, _)| change != verdict) {
            Some((_, change, figures)) => {
                format!("{sentence}. In one way it is {}: {figures}.", change.word())
            }
            None => sentence + ".",
        }
    }

    /// Describes each metric whose name starts with `wanted` and in which a group is worse than the baseline.
    #[must_use]
    pub(crate) fn worse(&self, wanted: &str) -> Vec<String> {
        let worse = |group: usize| {
            let rows = self
                .changes(group)
                .filter(|(row, change, ..)| *change == Change::Worse && row.name.starts_with(wanted));
            rows.map(move |(row, _, before, now)| {
                let unit = row.metric.unit;
                format!(
                    "{}: {} {} instead of {}",
                    self.names[group],
                    lower(row.metric.title()),
                    now.text(unit),
                    before.text(unit)
                )
            })
        };
        (1..self.names.len()).flat_map(worse).collect()
    }

    /// Formats the comparison for a terminal, with the wording of the HTML page. The advice comes last, where the
    /// reader is when the output ends.
    #[must_use]
    pub(crate) fn text(&self, groups: &[Runs]) -> String {
        let paragraph = |text: &str| wrapped(text, WIDTH).join("\n") + "\n";
        let mut first = paragraph(&self.sentence);
        if groups.len() > 2 && first.lines().count() > SENTENCE_LINES_MAX {
            first = paragraph(&format!(
                "{}{} {} are compared.{}",
                overloads(groups),
                groups.len(),
                if groups[0].runs[0].simulated {
                    "simulations"
                } else {
                    "runs"
                },
                lateness(groups)
            ));
        }
        let (table, left_out) = self.short_table();
        let mut text = format!("{first}\n{}\n", table.text(WIDTH));
        if left_out > 0 {
            text += &paragraph(&format!(
                "The page of a comparison has {left_out} more of these figures."
            ));
        }
        text.extend(caveats(groups).iter().map(|note| paragraph(note)));
        let advice = self
            .answers(groups)
            .into_iter()
            .skip(2)
            .flat_map(|answer| answer.parts);
        text.extend(advice.map(|(_, advice)| paragraph(&format!("{} {advice}", QUESTIONS[2]))));
        text
    }

    /// The most important rows of the table, and the number of the others that are not quiet. More than two groups
    /// get a row each.
    fn short_table(&self) -> (Table, usize) {
        let Table { columns, mut rows } = self.table();
        rows.retain(|row| !row.is_quiet);
        let deciding = Vec::from_iter(self.deciding_rows().map(|row| row.name.as_str()));
        // The logouts of a whole run depend on how long it was quiet, so those of its phases come before other figures.
        let logouts = Vec::from_iter(
            deciding
                .iter()
                .copied()
                .filter(|name| name.ends_with("logout_rate")),
        );
        let order = || MAIN.iter().chain(&logouts).chain(&deciding);
        rows.sort_by_key(|row| order().position(|name| *name == row.name).unwrap_or(usize::MAX));
        let most = if columns.len() > 2 {
            FIGURES_MAX.1
        } else {
            FIGURES_MAX.0
        };
        let left_out = rows.len().saturating_sub(most);
        rows.truncate(most);
        if columns.len() <= 2 {
            return (Table { columns, rows }, left_out);
        }
        let of_group = |(group, title): (usize, String)| Line {
            name: String::new(),
            title,
            help: "",
            cells: rows.iter().map(|row| Cell::new(&row.cells[group].text)).collect(),
            is_quiet: false,
        };
        let table = Table {
            rows: columns.into_iter().enumerate().map(of_group).collect(),
            columns: rows.iter().map(|row| row.title.clone()).collect(),
        };
        (table, left_out)
    }

    /// The table's heading.
    pub(super) fn heading(&self) -> &'static str {
        if self.names.len() > 1 {
            "What differs"
        } else {
            "All figures"
        }
    }

    /// Returns the phrase that explains why rows are hidden from the table.
    pub(super) fn quiet(&self) -> &'static str {
        if self.names.len() > 1 {
            "within the noise or cannot be compared"
        } else {
            "zero"
        }
    }

    /// Summarizes the hit rate, the extra database reads and the advice for the first run of each group. With
    /// several groups, the advice says which to choose.
    #[must_use]
    pub(super) fn answers(&self, groups: &[Runs]) -> Vec<Answer> {
        let mut all = QUESTIONS.map(|question| Answer {
            question,
            parts: Vec::new(),
        });
        for group in groups {
            for (answer, of_group) in all.iter_mut().zip(answers(&group.runs[0])) {
                let parts = of_group.parts.into_iter();
                answer
                    .parts
                    .extend(parts.map(|(_, text)| (group.name_of_first_run(), text)));
            }
        }
        if groups.len() > 1 {
            let problems = failure_notes(groups) + &warnings(groups);
            let advice = match &self.advice {
                Some(advice) => problems + advice,
                None if problems.is_empty() => self.better_one(groups),
                None => format!(
                    "{problems}First read the reports of the runs that have a problem. If their figures hold, {}",
                    lower(&self.better_one(groups))
                ),
            };
            all[2] = Answer::plain(QUESTIONS[2], advice);
        }
        all.into()
    }

    fn all(&self) -> Vec<usize> {
        (0..self.names.len()).collect()
    }

    /// The first deciding row in which the groups differ, and the best groups. Later rows decide among equal ones.
    fn best(&self) -> Option<(&Row, Vec<usize>)> {
        let mut rows = self.deciding_rows();
        let (first, best) = rows.find_map(|row| Some((row, row.best(&self.all())?)))?;
        Some((
            first,
            rows.fold(best, |best, row| row.best(&best).unwrap_or(best)),
        ))
    }

    /// The title of the metric that decides the comparison, and each group's figure.
    pub(super) fn deciding_figures(&self) -> Option<(&'static str, Vec<String>)> {
        let (row, _) = self.best()?;
        let figures = row
            .cells
            .iter()
            .flatten()
            .map(|figure| row.metric.unit.text(figure.mean));
        Some((row.metric.title(), figures.collect()))
    }

    /// Which of the groups to prefer.
    fn better_one(&self, groups: &[Runs]) -> String {
        if let Some((row, best)) = self.best() {
            let copying = self.is_about_hits().then(|| Self::copying_instead(groups, &best));
            return format!(
                "Choose {}{}{}",
                self.against_others(row, &best),
                self.drawback(best[0]),
                copying.flatten().unwrap_or_default()
            );
        }
        let mut moved = self.rows.iter().filter(|row| row.metric.name == "remapped");
        match moved.find_map(|row| Some((row, row.best(&self.all())?))) {
            Some((row, best)) if self.names.iter().all(|name| name.contains("hash=")) => format!(
                "Choose {} The hits are the same here, because the router migrates the items that move. To see the \
                 cost without migration, give `{} run` the option `--set cluster.router.warm=false`.",
                self.against_others(row, &best),
                program::name()
            ),
            _ => "Choose freely. The hit rate, the database reads and their worst moments differ only by noise."
                .to_owned(),
        }
    }

    /// Adds that migration helps about as much, if the best groups have replicas and another one has changed cold.
    fn copying_instead(groups: &[Runs], best: &[usize]) -> Option<String> {
        let is_copied = best.iter().all(|best| has_copies(&groups[*best].runs[0]));
        let winner = &groups[best[0]];
        let mut others = groups
            .iter()
            .filter(|group| is_copied && !has_copies(&group.runs[0]));
        others.find_map(|other| {
            let [own, best] = [other, winner].map(|group| change::all_extra_reads(&group.runs[0]));
            let copying = copying_for(&other.runs[0], own - best)?;
            Some(format!(
                " The change was cold with “{}”. In a simulation of that run, Hearth's router saves {} of its {} extra \
                 database reads without a second replica, by migrating the items to their new server.",
                other.name,
                whole((copying.before - copying.after).min(own)),
                whole(own)
            ))
        })
    }

    /// Names the best groups, and sets their figures in a row against those of the others.
    fn against_others(&self, row: &Row, best: &[usize]) -> String {
        let text =
            |group: usize| row.cells[group].map_or_else(String::new, |one| row.metric.unit.text(one.mean));
        let others = (0..self.names.len()).filter(|group| !best.contains(group));
        let others: Vec<String> = others
            .map(|group| format!("{} with “{}”", text(group), self.names[group]))
            .collect();
        let names = Vec::from_iter(best.iter().map(|group| self.names[*group].as_str()));
        format!(
            "{}{}. {}: {} instead of {}.",
            listed(&names, "or"),
            if best.len() > 1 {
                ", which differ only by noise"
            } else {
                ""
            },
            row.title(),
            Vec::from_iter(best.iter().map(|group| text(*group))).join(" or "),
            others.join(", ")
        )
    }

    /// Names a deciding metric in which another group is better than this one.
    fn drawback(&self, group: usize) -> String {
        let beaten = self.deciding_rows().find_map(|row| {
            let own = row.cells[group]?;
            let mut others = row
                .cells
                .iter()
                .zip(&self.names)
                .filter_map(|(cell, name)| Some(((*cell)?, name)));
            let (other, name) =
                others.find(|(other, _)| change(row.metric, own, *other) == Change::Better)?;
            let [own, other] = [own, other].map(|figure| row.metric.unit.text(figure.mean));
            Some(format!(
                " But “{name}” is better in one way. {}: {other} instead of {own}.",
                row.title()
            ))
        });
        beaten.unwrap_or_default()
    }

    /// Returns whether a row has only differences within the noise or missing values. With a single group,
    /// returns whether the value is zero or missing.
    fn is_quiet(row: &Row) -> bool {
        match &row.cells[..] {
            [only] => only.is_none_or(|figure| figure.mean == 0.0),
            [before, others @ ..] => others.iter().all(|now| {
                let figures = before.zip(*now);
                figures.is_none_or(|(before, now)| change(row.metric, before, now) == Change::None)
            }),
            [] => true,
        }
    }

    /// Builds the comparison table, with each metric once and its difference from the baseline. Rows within
    /// the noise are collapsed, except for the main metrics.
    #[must_use]
    pub(crate) fn table(&self) -> Table {
        let mut phases: Vec<&str> = self.rows.iter().map(|row| row.phase.as_str()).collect();
        phases.dedup();
        // Omit phase rows that repeat the whole run's values. A single measured phase is nearly the whole
        // run, so list its row only if it shows a difference that the whole run hides.
        let repeats = |row: &Row, of_run: &Row| {
            of_run.cells == row.cells
                || (phases.len() == 2 && (Self::is_quiet(row) || !Self::is_quiet(of_run)))
        };
        let is_new = |row: &&Row| {
            let of_run = self
                .rows
                .iter()
                .find(|other| other.phase.is_empty() && other.metric == row.metric);
            row.phase.is_empty() || !of_run.is_some_and(|of_run| repeats(row, of_run))
        };
        let has_twin = |row: &Row| {
            let mut twins = self
                .rows
                .iter()
                .filter(|other| Some(other.metric) == twin(row.metric));
            twins.any(|other| other.phase == row.phase && other.cells == row.cells)
        };
        let rows = self
            .rows
            .iter()
            .filter(is_new)
            .filter(|row| !has_twin(row))
            .map(|row| {
                let cells = row.cells.iter().enumerate().map(|(group, figure)| {
                    let pair = if group > 0 {
                        row.cells[0].zip(*figure)
                    } else {
                        None
                    };
                    Cell {
                        text: figure.map_or_else(|| "–".to_owned(), |figure| figure.text(row.metric.unit)),
                        note: pair.map_or_else(String::new, |(before, now)| {
                            difference(row.metric.unit, before.mean, now.mean)
                        }),
                        verdict: pair.map_or("", |(before, now)| self.judged(row, before, now).word()),
                    }
                });
                let is_quiet = Self::is_quiet(row) && !MAIN.contains(&row.name.as_str());
                let mut line = Line::of(row.metric, cells.collect(), is_quiet);
                line.name.clone_from(&row.name);
                line.title = row.title()
                    + if row.is_of_measured_phases {
                        " in the measured phases"
                    } else {
                        ""
                    };
                line
            });
        Table {
            rows: rows.collect(),
            columns: self.names.clone(),
        }
    }
}

/// Formats a signed difference, such as `−4.3 points` or `+120`. It is empty if both values print the same,
/// or are not finite numbers.
fn difference(unit: Unit, before: f64, now: f64) -> String {
    let difference = now - before;
    let size = match unit {
        _ if unit.text(before) == unit.text(now) || !difference.is_finite() => return String::new(),
        Unit::Flag => return String::new(),
        Unit::Share => format!("{} points", three_digits(difference.abs() * 100.0)),
        _ => unit.text(difference.abs()),
    };
    format!("{}{size}", if difference < 0.0 { '−' } else { '+' })
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Runs, violations};
    use crate::measure::caveat::Caveat;
    use crate::measure::outcome::{Span, Totals};
    use crate::measure::result::RunResult;

    fn group(name: &str, hits: &[u64]) -> Runs {
        let run = |hits: &u64| {
            let mut outcome = RunResult::default();
            outcome.measured.run.totals = Totals {
                hits: *hits,
                misses: 10_000 - hits,
                ..Totals::default()
            };
            outcome
        };
        Runs {
            name: name.to_owned(),
            runs: hits.iter().map(run).collect(),
        }
    }

    #[test]
    fn what_repeated_runs_differ_by_anyway_is_no_change() {
        let noisy = Comparison::of(&[
            group("a", &[9_000, 9_300, 8_700]),
            group("b", &[8_800, 8_900, 9_100]),
        ]);
        assert_eq!(
            noisy.sentence,
            "b: no figure is better or worse by more than the noise."
        );
        let quiet = Comparison::of(&[
            group("a", &[9_000, 9_002, 8_998]),
            group("b", &[8_950, 8_952, 8_948]),
        ]);
        assert!(
            quiet
                .sentence
                .starts_with("b is worse: hit rate 89.5 % instead of 90.0 %"),
            "{}",
            quiet.sentence
        );
        assert_eq!(quiet.worse("hit_rate").len(), 1);
        let cells = &quiet.table().rows[0].cells;
        assert!(
            cells[0].text.contains('±') && cells[1].note == "−0.5 points",
            "{cells:?}"
        );
    }

    #[test]
    fn a_change_beyond_a_limit_is_reported() {
        let groups = [group("a", &[9_000]), group("b", &[8_950]), group("c", &[8_000])];
        let comparison = Comparison::of(&groups);
        for (wanted, count) in [
            ("hit_rate < -1pp", 1),
            ("hit_rate<-0.1pp", 2),
            ("hit_rate < -1%", 1),
            ("hit_rate > 0", 0),
            ("misses > 100%", 0),
        ] {
            assert_eq!(
                violations(&groups, &comparison, wanted).unwrap().len(),
                count,
                "{wanted}"
            );
        }
        for wrong in ["hit_rat < 1", "hit_rate < lots"] {
            assert!(
                violations(&groups, &comparison, wrong)
                    .unwrap_err()
                    .contains(wrong)
            );
        }
    }

    #[test]
    fn a_comparison_leaves_out_the_warm_up_and_first_names_a_run_that_did_not_pass() {
        let mut groups = [group("a", &[9_000]), group("b", &[5_000])];
        for (group, hits) in groups.iter_mut().zip([80, 90]) {
            let totals = Totals {
                gets: 100,
                hits,
                misses: 100 - hits,
                ..Totals::default()
            };
            let kind = "measure".to_owned();
            group.runs[0].measured.phases = vec![Span {
                name: "after".to_owned(),
                kind,
                totals,
                ..Span::default()
            }];
        }
        assert!(
            Comparison::of(&groups)
                .sentence
                .starts_with("b is better: hit rate 90.0 % instead of 80.0 %")
        );
        groups[1].runs[0].measured.run.totals.mismatches = 1;
        let text = Comparison::of(&groups).text(&groups);
        assert!(
            text.starts_with("A run of “b” ended with FAIL.") && !text.contains("Choose"),
            "{text}"
        );
    }

    #[test]
    fn any_number_of_runs_fits_a_terminal() {
        for count in 1..9 {
            let groups = (0..count).map(|at| {
                group(
                    &format!("cluster.hash=rendezvous{at}"),
                    &[9_000 - 500 * at, 9_010 - 500 * at],
                )
            });
            let groups: Vec<Runs> = groups.collect();
            let text = Comparison::of(&groups).text(&groups);
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
            assert!(text.lines().count() <= 30 && text.contains("90.1 % ±"), "{text}");
        }
    }

    #[test]
    fn the_hit_rate_is_shown_with_its_difference_also_within_the_noise() {
        let mut groups = [group("a", &[9_000]), group("b", &[8_950])];
        groups[1].runs[0].measured.run.totals.misses_by_reason.evicted = 1;
        groups[0].runs[0].measured.run.latency.p99_us = 500;
        let table = Comparison::of(&groups).table();
        let shown: Vec<_> = table.rows.iter().filter(|row| !row.is_quiet).collect();
        assert_eq!(
            shown.len(),
            1,
            "one more miss is chance, and one latency is no difference: {shown:?}"
        );
        let cell = &shown[0].cells[1];
        assert_eq!(
            (cell.note.as_str(), cell.verdict),
            ("−0.5 points", "within noise")
        );
    }

    #[test]
    fn of_single_runs_half_a_point_is_noise_and_three_are_not() {
        let single = |hits| Comparison::of(&[group("a", &[9_000]), group("b", &[hits])]);
        assert_eq!(
            single(8_950).sentence,
            "b: no figure is better or worse by more than the noise."
        );
        assert!(single(9_300).sentence.starts_with("b is better"));
        assert!(single(9_300).worse("").is_empty());
    }

    /// Two groups of runs with the same hit rate. `change` gets each run's phase and the number of its group.
    fn with_phase(runs: usize, change: impl Fn(&mut Span, usize)) -> [Runs; 2] {
        [0, 1].map(|number| {
            let mut group = group(["a", "b"][number], &vec![9_000; runs]);
            for run in &mut group.runs {
                run.measured.run.totals.gets = 10_000;
                // The warm-up has the busiest second of the whole run.
                run.measured.run.backend_peak = Some(2_500.0);
                let mut phase = Span {
                    name: "after".to_owned(),
                    kind: "measure".to_owned(),
                    ..run.measured.run.clone()
                };
                change(&mut phase, number);
                run.measured.run.latency = phase.latency;
                run.measured.phases = vec![phase];
            }
            group
        })
    }

    #[test]
    fn a_peak_decides_between_runs_with_the_same_mean() {
        let changes: [fn(&mut Span, usize); 2] = [
            |phase, group| phase.backend_peak = Some([1_950.0, 434.0][group]),
            |phase, group| phase.hit_rate_min = Some([0.36, 0.83][group]),
        ];
        for change in changes {
            let groups = with_phase(1, change);
            let text = Comparison::of(&groups).text(&groups);
            assert!(
                text.starts_with("b is better") && text.contains("Choose “b”"),
                "{text}"
            );
        }
    }

    #[test]
    fn latency_decides_only_in_repeated_runs_or_by_a_threshold() {
        let slower = |runs| with_phase(runs, |phase, group| phase.latency.p99_us = [500, 900][group]);
        let mut single = slower(1);
        let comparison = Comparison::of(&single);
        let text = comparison.text(&single);
        assert!(
            text.starts_with("b: no figure") && text.contains("Choose freely"),
            "{text}"
        );
        assert!(!comparison.worse("p99").is_empty(), "--fail-on still sees it");
        assert!(
            Comparison::of(&slower(3))
                .sentence
                .starts_with("b is worse: latency")
        );
        let failed = crate::measure::outcome::ThresholdResult {
            expr: "after.p99 < 0.7ms".to_owned(),
            ..Default::default()
        };
        single[1].runs[0].set_thresholds(vec![(failed, String::new(), String::new())]);
        assert!(Comparison::of(&single).sentence.contains("b is worse: latency"));
    }

    fn flowing(text: &str) -> String {
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// The end of a comparison's output, from its last question on.
    fn verdict(groups: &[Runs]) -> String {
        let text = flowing(&Comparison::of(groups).text(groups));
        text.rsplit_once("What should I do? ").unwrap().1.to_owned()
    }

    #[test]
    fn equal_runs_share_the_first_place_at_the_end_of_the_output() {
        let groups = [group("a", &[8_000]), group("b", &[8_990]), group("c", &[9_000])];
        assert_eq!(
            verdict(&groups),
            "Choose “c” or “b”, which differ only by noise. Hit rate: 90.0 % or 89.9 % instead of 80.0 % with “a”."
        );
    }

    #[test]
    fn repeating_a_trace_does_not_make_a_small_difference_certain() {
        let mut groups = [group("a", &[9_000; 3]), group("b", &[9_010; 3])];
        let runs = groups.iter_mut().flat_map(|group| &mut group.runs);
        runs.for_each(|run| run.facts.is_replay = true);
        assert!(verdict(&groups).starts_with("Choose freely"));
    }

    #[test]
    fn the_warnings_of_any_run_are_repeated_once() {
        let mut groups = [group("a", &[9_000; 3]), group("b", &[8_000; 3])];
        for (at, run) in groups[1].runs.iter_mut().enumerate().skip(1) {
            run.add_caveats([
                Caveat::UnlikeRecording.with(&format!(" by {at} %.")),
                format!("A note {at}.").into(),
            ]);
        }
        let text = flowing(&Comparison::of(&groups).text(&groups));
        let warning = "The replay differs from your recording by 1 %. That applies to “b”. ";
        assert!(
            text.starts_with(warning) && verdict(&groups).starts_with(warning),
            "{text}"
        );
        assert_eq!(text.matches("A note").count(), 1, "{text}");
    }
}
