//! Describes a threshold condition in words. For example, `cold.first_1k >= 0.75 * steady.hit_rate` becomes
//! "Hit rate in the first 1,000 requests after the change (cold) ≥ 0.75 × hit rate (steady)".

use service::number::three_digits;

use super::{Condition, Term};
use crate::measure::metrics::Unit;
use crate::text::lower_first as lower;

impl Condition {
    /// Describes the condition in words, using the metric titles that reports show.
    #[must_use]
    pub(crate) fn words(&self) -> String {
        let comparison = |(left, operator, right): &(Term, &'static str, Term)| {
            let unit = left
                .metrics()
                .first()
                .or(right.metrics().first())
                .map_or(Unit::Count, |(_, metric, _)| metric.unit);
            if let (Some([measured, forecast]), "<" | "<=", Term::Number(most, _)) =
                (left.distance(), *operator, right)
            {
                let most = if unit == Unit::Share {
                    format!("{} points", three_digits(most * 100.0))
                } else {
                    unit.text(*most)
                };
                let other = if forecast.is_forecast_of(measured) {
                    "the forecast".to_owned()
                } else {
                    lower(&forecast.words(unit))
                };
                return format!("{} is within {most} of {other}", measured.words(unit));
            }
            let operator = match *operator {
                "==" => "=",
                "!=" => "≠",
                "<=" => "≤",
                ">=" => "≥",
                other => other,
            };
            format!("{} {operator} {}", left.words(unit), lower(&right.words(unit)))
        };
        self.0.iter().map(comparison).collect::<Vec<_>>().join(", and ")
    }
}

impl Term {
    /// Describes the term in words. Numbers are formatted in `unit`, the unit of the compared metric.
    fn words(&self, unit: Unit) -> String {
        match self {
            Self::Number(number, _) => unit.text(*number),
            Self::Metric {
                phase,
                predicted,
                metric,
            } => {
                let scope = phase.replace('.', ", ");
                let of = [scope.as_str(), if *predicted { "forecast" } else { "" }];
                let of: Vec<&str> = of.into_iter().filter(|word| !word.is_empty()).collect();
                let of = if of.is_empty() {
                    String::new()
                } else {
                    format!(" ({})", of.join(", "))
                };
                format!("{}{of}", metric.title())
            }
            Self::Of(operator @ ("*" | "/"), terms) => {
                let factor = |term: &Self| match term {
                    Self::Number(number, _) => three_digits(*number),
                    other => lower(&other.words(unit)),
                };
                let sign = if *operator == "*" { " × " } else { " / " };
                terms.iter().map(factor).collect::<Vec<_>>().join(sign)
            }
            Self::Of(operator @ ("+" | "-"), terms) => {
                let terms = terms.iter().enumerate().map(|(at, term)| {
                    let words = term.words(unit);
                    if at == 0 { words } else { lower(&words) }
                });
                terms
                    .collect::<Vec<_>>()
                    .join(if *operator == "+" { " + " } else { " − " })
            }
            Self::Of(function, terms) => {
                let name = match *function {
                    "min" => "Lowest of",
                    "max" => "Highest of",
                    _ => "Size of",
                };
                let terms = terms.iter().map(|term| lower(&term.words(unit)));
                format!("{name} {}", terms.collect::<Vec<_>>().join(" and "))
            }
        }
    }

    /// Returns whether this term is the predicted value of the same metric and phase as `measured`.
    fn is_forecast_of(&self, measured: &Self) -> bool {
        match (self, measured) {
            (
                Self::Metric {
                    phase,
                    predicted: true,
                    metric,
                },
                Self::Metric {
                    phase: measured_phase,
                    predicted: false,
                    metric: measured,
                },
            ) => phase == measured_phase && metric == measured,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use crate::scenario::{Length, Phase, PhaseKind};

    #[test]
    fn a_condition_reads_as_words_without_the_names_of_metrics() {
        let phases = ["cold", "steady"].map(|name| Phase {
            name: name.to_owned(),
            kind: PhaseKind::Measure,
            length: Length::Requests(1),
        });
        for (expr, words) in [
            ("mismatches == 0", "Wrong values = 0"),
            ("error_rate < 1%", "Share of requests with an error < 1.0 %"),
            (
                "abs(cold.first_20k - cold.predicted.first_20k) < 1.5pp",
                "Hit rate in the first 20,000 requests after the change (cold) is within 1.5 points of the forecast",
            ),
            (
                "cold.hit_rate.min >= 0.97 * steady.hit_rate",
                "Lowest hit rate (cold) ≥ 0.97 × hit rate (steady)",
            ),
            (
                "cold.misses.remapped + steady.misses.remapped < 50",
                "Misses: the key had moved to another server (cold) + misses: the key had moved to another server (steady) < 50",
            ),
            (
                "metastable == predicted.metastable",
                "The overload outlasted its cause = the overload outlasted its cause (forecast)",
            ),
            (
                "excess_misses < 10",
                "Misses above the usual number, until the hit rate was back < 10",
            ),
        ] {
            assert_eq!(parse(expr, &phases, &[]).unwrap().words(), words, "{expr}");
        }
    }
}
