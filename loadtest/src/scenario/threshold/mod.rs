//! Threshold expressions: `resize.minimum >= 0.75 * steady.hit_rate`, `resize.p99 < 50ms`.
//!
//! ```text
//! condition = comparison { "and" comparison }        comparison = sum ( "<" | "<=" | ">" | ">=" | "==" | "!=" ) sum
//! sum       = product { ( "+" | "-" ) product }      product    = factor { ( "*" | "/" ) factor }
//! factor    = NUMBER [ UNIT ] | "never" | "true" | "false" | METRIC | ( "abs" | "min" | "max" ) "(" sum { "," sum } ")" | "(" sum ")"
//! METRIC    = [ PHASE "." ] [ "predicted." | WORKLOAD "." ] NAME
//! ```
//!
//! Checked against the metrics before anything runs, evaluated over the `Outcome` afterwards. A metric that was not measured fails its
//! threshold; "never" is infinite.

mod judge;
mod words;

use std::ops::Range;

use service::nearest;

pub(crate) use self::judge::{is_hindered_by_sample, judge};
use super::{NamedWorkload, Phase};
use crate::document::diagnostic::one_of;

use crate::measure::metrics::{Better, METRICS, Metric, Unit, View, find};
use crate::measure::outcome::Outcome;
use crate::measure::workloads::{Kind, scope};
use crate::program;
use crate::quantity;

/// Deeper parentheses than this are refused, so that no text can exhaust the stack.
const DEPTH_MAX: usize = 32;
/// From this share on, a bare limit for errors or logouts was probably meant in percent.
const LAX_SHARE: f64 = 0.1;
const COMPARISONS: [&str; 6] = ["<=", ">=", "==", "!=", "<", ">"];

/// A parse error in a threshold expression. `span` is a byte range in the expression's text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mistake {
    pub span: Range<usize>,
    pub message: String,
    pub expected: String,
}

/// A parsed threshold expression: one comparison, or several joined with `and`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Condition(Vec<(Term, &'static str, Term)>);

#[derive(Debug, Clone, PartialEq)]
enum Term {
    Number(f64, Written),
    Metric {
        /// Empty for the whole run. For a named workload, this is its [`scope`].
        phase: String,
        predicted: bool,
        metric: &'static Metric,
    },
    /// An operator or function (`+`, `-`, `*`, `/`, `abs`, `min` or `max`) applied to its operands.
    Of(&'static str, Vec<Self>),
}

/// How a number was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Written {
    /// Only digits, such as `90`.
    Bare,
    /// With a unit or as a word, such as `90%` or `never`.
    Explicit,
}

impl Term {
    fn value(&self, outcome: &Outcome) -> Option<f64> {
        match self {
            Self::Number(number, _) => Some(*number),
            Self::Metric {
                phase,
                predicted,
                metric,
            } => metric.value(&View::of(outcome, phase, *predicted)?),
            Self::Of(operator, terms) => {
                let values: Vec<f64> = terms
                    .iter()
                    .map(|term| term.value(outcome))
                    .collect::<Option<_>>()?;
                Some(match (*operator, &values[..]) {
                    ("+", [a, b]) => a + b,
                    ("-", [a, b]) => a - b,
                    ("*", [a, b]) => a * b,
                    ("/", [a, b]) => a / b,
                    ("abs", [a, ..]) => a.abs(),
                    ("min", values) => values.iter().copied().fold(f64::INFINITY, f64::min),
                    (_, values) => values.iter().copied().fold(f64::NEG_INFINITY, f64::max),
                })
            }
        }
    }

    /// The two sides of `abs(x - y)`, if the term has this form.
    fn distance(&self) -> Option<&[Self; 2]> {
        match self {
            Self::Of("abs", inner) if let [Self::Of("-", sides)] = &inner[..] => sides[..].try_into().ok(),
            _ => None,
        }
    }

    /// The metrics that this term uses.
    fn metrics(&self) -> Vec<(String, &'static Metric, &Self)> {
        match self {
            Self::Number(..) => Vec::new(),
            Self::Metric {
                phase,
                predicted,
                metric,
            } => {
                let dot = if phase.is_empty() { "" } else { "." };
                let predicted = if *predicted { "predicted." } else { "" };
                vec![(format!("{phase}{dot}{predicted}{}", metric.name), metric, self)]
            }
            Self::Of(_, terms) => terms.iter().flat_map(Self::metrics).collect(),
        }
    }
}

impl Condition {
    /// Whether the condition uses a predicted metric.
    #[must_use]
    pub(crate) fn asks_prediction(&self) -> bool {
        let terms = self.0.iter().flat_map(|(left, _, right)| [left, right]);
        let mut metrics = terms.flat_map(Term::metrics);
        metrics.any(|(.., term)| matches!(term, Term::Metric { predicted: true, .. }))
    }

    /// A warning for each comparison with a number that seems to lack its unit, or that no share reaches.
    pub(crate) fn missing_units(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(left, operator, right)| {
            let (metric, number, written, wants_more) = match (left, right) {
                (Term::Metric { metric, .. }, Term::Number(number, written)) => {
                    (metric, *number, *written, '>')
                }
                (Term::Number(number, written), Term::Metric { metric, .. }) => {
                    (metric, *number, *written, '<')
                }
                _ => return None,
            };
            let holds = match operator.starts_with(wants_more) || *operator == "==" {
                true => "can never hold",
                false => "always holds",
            };
            let impossible = format!("the comparison {holds}, because {} is at most", metric.name);
            match (metric.unit, written) {
                (Unit::Share, Written::Bare) if number > 1.0 => {
                    Some(format!("{impossible} 1. For percent, write {number}%"))
                }
                (Unit::Share, Written::Bare)
                    if (number >= 1.0 && !operator.starts_with([wants_more, '=', '!']))
                        || (number >= LAX_SHARE && metric.better == Better::Lower) =>
                {
                    let share = Unit::Share.text(number);
                    Some(format!("{number} means {share}. For percent, write {number}%"))
                }
                (Unit::Share, Written::Explicit) if number > 1.0 && number.is_finite() => {
                    Some(format!("{impossible} 100%"))
                }
                (Unit::Seconds, Written::Bare) if metric.needs_real_servers() && number >= 1.0 => {
                    Some(format!("{number} means seconds. Write {number}ms or {number}s"))
                }
                _ => None,
            }
        })
    }
}

/// Parses a threshold expression, which may name these phases and workloads.
pub(crate) fn parse(text: &str, phases: &[Phase], workloads: &[NamedWorkload]) -> Result<Condition, Mistake> {
    let mut parser = Parser {
        text,
        at: 0,
        phases,
        workloads,
        depth: 0,
    };
    let mut comparisons = Vec::new();
    loop {
        let left = parser.sum()?;
        let Some(operator) = parser.symbol(&COMPARISONS) else {
            return Err(parser.mistake(
                "the comparison is missing",
                "expected one of: <, <=, >, >=, ==, !=",
            ));
        };
        comparisons.push((left, operator, parser.sum()?));
        if parser.rest().is_empty() {
            return Ok(Condition(comparisons));
        }
        if parser.symbol(&["and "]).is_none() {
            return Err(parser.mistake(
                "unexpected text after the condition",
                "expected the end, or `and`",
            ));
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    phases: &'a [Phase],
    workloads: &'a [NamedWorkload],
    depth: usize,
}

impl<'a> Parser<'a> {
    /// Skips whitespace and returns the remaining input.
    fn rest(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        self.at += rest.len() - rest.trim_start().len();
        rest.trim_start()
    }

    fn mistake(&mut self, message: impl Into<String>, expected: impl Into<String>) -> Mistake {
        let length = self
            .rest()
            .find(char::is_whitespace)
            .unwrap_or(self.text.len() - self.at);
        Mistake {
            span: self.at..self.at + length,
            message: message.into(),
            expected: expected.into(),
        }
    }

    /// Consumes and returns the next token if it is one of the `wanted` symbols.
    fn symbol(&mut self, wanted: &[&'static str]) -> Option<&'static str> {
        let rest = self.rest();
        let found = wanted.iter().copied().find(|symbol| rest.starts_with(symbol))?;
        self.at += found.len();
        Some(found)
    }

    fn sum(&mut self) -> Result<Term, Mistake> {
        let mut left = self.product()?;
        // Also accept an en dash or a Unicode minus, which word processors and web pages substitute for `-`.
        while let Some(operator) = self.symbol(&["+", "-", "–", "−"]) {
            let operator = if operator == "+" { "+" } else { "-" };
            left = Term::Of(operator, vec![left, self.product()?]);
        }
        Ok(left)
    }

    fn product(&mut self) -> Result<Term, Mistake> {
        let mut left = self.factor()?;
        while let Some(operator) = self.symbol(&["*", "/"]) {
            left = Term::Of(operator, vec![left, self.factor()?]);
        }
        Ok(left)
    }

    fn factor(&mut self) -> Result<Term, Mistake> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(self.mistake("nested too deeply", ""));
        }
        let rest = self.rest();
        let of_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '%');
        let word = &rest[..rest.find(|c| !of_word(c)).unwrap_or(rest.len())];
        let term = if self.symbol(&["("]).is_some() {
            let inner = self.sum()?;
            self.close()?;
            inner
        } else if word.starts_with(|c: char| c.is_ascii_digit()) {
            self.number(word)?
        } else if let Some(function) = ["abs", "min", "max"].into_iter().find(|name| *name == word) {
            self.at += word.len();
            if self.symbol(&["("]).is_none() {
                return Err(self.mistake(
                    format!("`{function}` needs values in parentheses"),
                    format!("expected {function}(…)"),
                ));
            }
            let mut terms = vec![self.sum()?];
            while self.symbol(&[","]).is_some() {
                terms.push(self.sum()?);
            }
            self.close()?;
            Term::Of(function, terms)
        } else {
            let term = match word {
                "" => return Err(self.mistake("unexpected text", "expected a metric or a number")),
                "never" => Term::Number(f64::INFINITY, Written::Explicit),
                "true" => Term::Number(1.0, Written::Explicit),
                "false" => Term::Number(0.0, Written::Explicit),
                name => self.metric(name)?,
            };
            self.at += word.len();
            term
        };
        self.depth -= 1;
        Ok(term)
    }

    fn close(&mut self) -> Result<(), Mistake> {
        match self.symbol(&[")"]) {
            Some(_) => Ok(()),
            None => Err(self.mistake("the parenthesis is not closed", "expected )")),
        }
    }

    fn number(&mut self, word: &str) -> Result<Term, Mistake> {
        let rest = self.rest();
        let is_of_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '%');
        // Inside parentheses, a comma separates the values of a function.
        let mut length = match self.depth {
            1 => rest.find(|c| !is_of_word(c) && c != ',').unwrap_or(rest.len()),
            _ => word.len(),
        };
        if rest[length..]
            .strip_prefix("/s")
            .is_some_and(|after| !after.starts_with(is_of_word))
        {
            length += "/s".len();
        }
        let word = &rest[..length];
        let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '_' | ','));
        let digits = quantity::decimal(&word[..length - unit.len()]);
        let number = quantity::of_metric(word);
        match (number, digits) {
            (Some(number), _) => {
                self.at += length;
                Ok(Term::Number(
                    number,
                    if unit.is_empty() {
                        Written::Bare
                    } else {
                        Written::Explicit
                    },
                ))
            }
            (None, None) => Err(self.mistake("not a number", "expected digits, like 0.75")),
            (None, Some(_)) => Err(self.mistake(
                format!("unknown unit `{unit}`"),
                one_of(unit, &["ms", "us", "s", "m", "h", "pp", "%", "k", "M"]),
            )),
        }
    }

    /// Resolves `METRIC` of a workload.
    fn metric_of(&mut self, phase: &str, workload: &NamedWorkload, name: &str) -> Result<Term, Mistake> {
        let names = Vec::from_iter(workload.kind.metrics());
        let Some(metric) = find(name).filter(|_| names.contains(&name)) else {
            let is_phase = |word| self.phases.iter().any(|phase| phase.name == word);
            let expected = match name.split_once('.') {
                Some((first, _)) if is_phase(first) => "expected PHASE.WORKLOAD.METRIC".to_owned(),
                _ => one_of(name, &names),
            };
            return Err(self.mistake(
                format!("workload `{}` has no metric `{name}`", workload.name),
                expected,
            ));
        };
        Ok(Term::Metric {
            phase: scope(phase, &workload.name),
            predicted: false,
            metric,
        })
    }

    /// Refuses a metric that only a kind of workload has which the scenario lacks.
    fn measurable(&mut self, term: Term) -> Result<Term, Mistake> {
        let Term::Metric { metric, .. } = &term else {
            return Ok(term);
        };
        let needed = Kind::ALL
            .into_iter()
            .find(|kind| kind.own_metrics().contains(&metric.name));
        match needed {
            Some(kind) if self.workloads.iter().all(|workload| workload.kind != kind) => Err(self.mistake(
                format!("no workload measures `{}`", metric.name),
                format!(
                    "expected a table [workloads.NAME] with kind = \"{}\"",
                    kind.text()
                ),
            )),
            _ => Ok(term),
        }
    }

    /// Resolves a word as `PHASE.METRIC` if such a phase exists. Otherwise it names a metric of the whole
    /// run, and may also contain a dot.
    fn metric(&mut self, word: &str) -> Result<Term, Mistake> {
        let phases = self.phases.iter().map(|phase| phase.name.as_str());
        let mut of_phases =
            phases.filter_map(|phase| Some((phase, word.strip_prefix(phase)?.strip_prefix('.')?)));
        let read = |phase: &str, rest: &str| {
            let name = rest.strip_prefix("predicted.").unwrap_or(rest);
            Some(Term::Metric {
                phase: phase.to_owned(),
                predicted: rest.len() != name.len(),
                metric: find(name)?,
            })
        };
        let of_phase = of_phases.next();
        let (phase, rest) = of_phase.unwrap_or(("", word));
        let workloads = self.workloads;
        if let Some((first, name)) = rest.split_once('.')
            && let Some(workload) = workloads.iter().find(|workload| workload.name == first)
        {
            return self.metric_of(phase, workload, name);
        }
        if let Some(term) = of_phase
            .and_then(|(phase, rest)| read(phase, rest))
            .or_else(|| read("", word))
        {
            return self.measurable(term);
        }
        // `servise.p99` is a misspelt metric, and `after.p99` names a phase.
        let before = |end: &str| {
            Vec::from_iter(
                METRICS
                    .iter()
                    .filter_map(|metric| metric.name.strip_suffix(end)?.strip_suffix('.')),
            )
        };
        if let Some((phase, rest)) = word.split_once('.')
            && of_phase.is_none()
            && read("", rest).is_some()
            && nearest(phase, before(rest)).is_none()
        {
            let mut phases = Vec::from_iter(self.phases.iter().map(|phase| phase.name.as_str()));
            phases.extend(workloads.iter().map(|workload| workload.name.as_str()));
            return Err(self.mistake(format!("unknown phase `{phase}`"), one_of(phase, &phases)));
        }
        let name = of_phase.map_or(word, |(_, rest)| rest);
        let names = METRICS.iter().map(|metric| metric.name);
        let phases = self.phases.iter().map(|phase| phase.name.as_str());
        let near = nearest(name, names).or(nearest(word.split('.').next().unwrap_or_default(), phases));
        let near = near.map_or_else(String::new, |near| format!("did you mean `{near}`? "));
        let expected = format!(
            "{near}expected PHASE.METRIC or a metric of the run: see `{} explain`",
            program::name()
        );
        Err(self.mistake(format!("unknown metric `{word}`"), expected))
    }
}

#[cfg(test)]
mod tests {
    use super::{judge, parse};
    use crate::measure::outcome::{
        Figures, Generator, Outcome, Percentiles, Probe, Span, ThresholdEnd, Totals,
    };
    use crate::measure::result::RunResult;
    use crate::scenario::{Length, Phase, PhaseKind, Threshold};

    fn phases() -> Vec<Phase> {
        let phase = |name: &str| Phase {
            name: name.to_owned(),
            kind: PhaseKind::Measure,
            length: Length::Requests(1),
        };
        ["steady", "resize"].map(phase).into()
    }

    fn outcome() -> Outcome {
        let span = |name: &str, hits| Span {
            name: name.to_owned(),
            totals: Totals {
                hits,
                misses: 100 - hits,
                errors: 3,
                ..Totals::default()
            },
            latency: Percentiles {
                p99_us: 42_000,
                ..Percentiles::default()
            },
            ..Span::default()
        };
        Outcome {
            measured: Figures {
                phases: vec![span("steady", 90), span("resize", 70)],
                ..Figures::default()
            },
            ..Outcome::default()
        }
    }

    fn end(expr: &str, outcome: &Outcome) -> (ThresholdEnd, String) {
        let condition = parse(expr, &phases(), &[]).unwrap_or_else(|mistake| panic!("{expr}: {mistake:?}"));
        let threshold = Threshold {
            expr: expr.to_owned(),
            why: String::new(),
            condition,
        };
        let mut run = RunResult {
            outcome: outcome.clone(),
            ..RunResult::default()
        };
        judge(&[threshold], &mut run);
        let result = run.thresholds.remove(0);
        (result.end, result.detail)
    }

    #[test]
    fn a_distance_is_shown_as_the_value_and_its_range() {
        let detail = "measured 70.0 %, expected 85.0 % to 95.0 %".to_owned();
        for expr in [
            "abs(resize.hit_rate - 90%) < 5pp",
            "abs(resize.hit_rate - steady.hit_rate) <= 0.05",
        ] {
            assert_eq!(end(expr, &outcome()), (ThresholdEnd::Failed, detail.clone()));
        }
    }

    #[test]
    fn a_percentage_or_a_latency_without_its_unit_gets_a_warning() {
        for (expr, expected) in [
            ("hit_rate.min >= 90", Some("never")),
            ("errors == 0 and 90 < resize.hit_rate", Some("never")),
            ("error_rate < 5", Some("always")),
            ("error_rate < 1", Some("write 1%")),
            ("0.5 >= error_rate", Some("write 0.5%")),
            ("hit_rate < 1", Some("write 1%")),
            ("error_rate < 0.01 and hit_rate > 0.5 and hit_rate >= 1", None),
            ("hit_rate.min >= 90%", None),
            ("hit_rate * 100 >= 90", None),
            ("errors < 90", None),
            ("hit_rate >= 150%", Some("at most 100%")),
            ("resize.p99 < 5", Some("5ms")),
            ("20 > lag.p99", Some("20ms")),
            ("p99 < 5s and p50 < 0.002 and p100 < never", None),
            ("elapsed < 90", None),
        ] {
            let warning = parse(expr, &phases(), &[]).unwrap().missing_units().next();
            assert_eq!(warning.is_some(), expected.is_some(), "{expr}");
            assert!(
                warning.unwrap_or_default().contains(expected.unwrap_or_default()),
                "{expr}"
            );
        }
    }

    #[test]
    fn expressions_mean_what_they_say() {
        let outcome = outcome();
        for (expr, holds) in [
            ("resize.hit_rate >= 0.75 * steady.hit_rate", true),
            ("resize.hit_rate >= steady.hit_rate - 1pp", false),
            ("resize.hit_rate >= steady.hit_rate – 1pp", false),
            ("abs(resize.hit_rate - 70%) < 0.5pp and resize.misses == 30", true),
            ("resize.p99 < 50ms and resize.p99 > 41ms", true),
            ("min(steady.hit_rate, resize.hit_rate) * (1 + 1) > 1.3", true),
            ("resize.misses < never", true),
            ("resize.misses + 2 * 10 <= 49", false),
        ] {
            let expected = if holds {
                ThresholdEnd::Held
            } else {
                ThresholdEnd::Failed
            };
            assert_eq!(end(expr, &outcome).0, expected, "{expr}");
        }
        let (end, detail) = end("resize.predicted.hit_rate > 0", &outcome);
        assert_eq!(end, ThresholdEnd::Failed);
        assert!(detail.contains("not measured: Hit rate"), "{detail}");
    }

    #[test]
    fn a_late_generator_voids_what_asks_about_time_and_nothing_else() {
        let late = Outcome {
            generator: Generator {
                late: Some("90 ms".to_owned()),
                ..Generator::default()
            },
            ..outcome()
        };
        assert_eq!(end("resize.p99 < 1ms", &late).0, ThresholdEnd::Void);
        assert_eq!(end("resize.hit_rate > 0.6", &late).0, ThresholdEnd::Held);
        assert_eq!(end("resize.errors == 0", &late).0, ThresholdEnd::Failed);
        // A rate that passed in a search counts even if the generator was late.
        let probes = vec![Probe {
            rate: 2000.0,
            held: true,
            ..Probe::default()
        }];
        let search = Outcome { probes, ..late };
        assert_eq!(end("capacity >= 1000", &search).0, ThresholdEnd::Held);
        assert_eq!(end("capacity >= 3000", &search).0, ThresholdEnd::Void);
    }

    #[test]
    fn a_busy_machine_voids_what_would_hold_without_it_except_wrong_values() {
        let mut busy = outcome();
        busy.predicted = Some(busy.measured.clone());
        busy.measured.phases[1].totals = Totals {
            hits: 10,
            misses: 90,
            stale_reads: 1,
            ..Totals::default()
        };
        assert_eq!(end("resize.hit_rate > 0.6", &busy).0, ThresholdEnd::Failed);
        busy.generator.was_starved = true;
        assert_eq!(end("resize.hit_rate > 0.6", &busy).0, ThresholdEnd::Void);
        assert_eq!(end("resize.hit_rate > 0.8", &busy).0, ThresholdEnd::Failed);
        assert_eq!(end("resize.stale_reads == 0", &busy).0, ThresholdEnd::Failed);
        // A running cluster has no simulation.
        busy.predicted = None;
        busy.measured.run.totals.timeouts = 5;
        assert_eq!(end("requests.failed == 0", &busy).0, ThresholdEnd::Void);
    }

    #[test]
    fn a_simulation_judges_no_latency_and_no_capacity() {
        let simulated = Outcome {
            simulated: true,
            ..outcome()
        };
        for expr in ["resize.p99 < 1s", "capacity >= 1000"] {
            assert_eq!(end(expr, &simulated).0, ThresholdEnd::Void, "{expr}");
        }
    }

    #[test]
    fn a_mistake_says_where_and_what_would_be_right() {
        for (expr, at, says) in [
            ("resize.hit_rat > 1", 0, "hit_rate"),
            ("resise.hit_rate > 1", 0, "resize"),
            ("resise.hit_rate.min > 1", 0, "`resize`"),
            ("after.hit_rate.min > 1", 0, "unknown phase `after`"),
            ("servise.p99 < 1s", 0, "`service.p99`"),
            ("hit_rate 1", 9, "=="),
            ("hit_rate > 5 parsecs", 13, "and"),
            ("hit_rate > 5x", 11, "pp"),
            ("(hit_rate > 1", 10, ")"),
            ("hit_rate >", 10, "a metric"),
            ("max hit_rate > 1", 4, "max("),
        ] {
            let mistake = parse(expr, &phases(), &[]).unwrap_err();
            assert_eq!(mistake.span.start, at, "{expr}: {mistake:?}");
            let told = format!("{} {}", mistake.message, mistake.expected);
            assert!(told.contains(says), "{expr}: {told}");
        }
        let deep = "(".repeat(1_000);
        assert!(parse(&deep, &phases(), &[]).unwrap_err().message.contains("deep"));
    }

    #[test]
    fn one_failed_comparison_fails_the_threshold_whatever_the_others_are() {
        let simulated = Outcome {
            simulated: true,
            ..outcome()
        };
        let mut late = outcome();
        late.generator.late = Some("90 ms".to_owned());
        for run in [simulated, late] {
            for (expr, expected) in [
                (
                    "resize.hit_rate > 99.9% and resize.p99 < 50ms",
                    ThresholdEnd::Failed,
                ),
                (
                    "resize.p99 < 50ms and resize.hit_rate > 99.9%",
                    ThresholdEnd::Failed,
                ),
                ("resize.p99 < 50ms and resize.hit_rate > 1%", ThresholdEnd::Void),
                (
                    "1h30m == 90m and 3,500,000 == 3.5M and 20k/s == max(1,20000)",
                    ThresholdEnd::Held,
                ),
            ] {
                assert_eq!(end(expr, &run).0, expected, "{expr}");
            }
        }
    }
}
