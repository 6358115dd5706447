//! Renders `/metrics` in the Prometheus text format. Each scrape passes the current figures to a new recorder.
//! A lasting recorder would keep the series of servers that have left.

use std::fmt::{Display, Write as _};

use axum::http::header;
use axum::response::{IntoResponse, Response};
use metrics::{Key, Label, Level, Metadata, Recorder as _};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

/// Placeholder metadata that the recorder's API requires. Nothing filters on it.
const ORIGIN: Metadata<'static> = Metadata::new("service", Level::INFO, None);

/// The value of a sample.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Figure {
    /// A non-negative integer. It is not converted to floating point, so large values stay exact.
    Whole(u64),
    Real(f64),
}

macro_rules! whole_figures {
    ($($number:ty),+) => {$(
        impl From<$number> for Figure {
            fn from(number: $number) -> Self {
                u64::try_from(number).map_or(Self::Real(number as f64), Self::Whole)
            }
        }
    )+};
}
whole_figures!(u8, u16, u32, u64, usize, i32, i64);

impl From<f64> for Figure {
    fn from(number: f64) -> Self {
        Self::Real(number)
    }
}

/// Builds the response to one Prometheus scrape, one metric at a time.
pub struct Exposition {
    recorder: PrometheusRecorder,
    /// The type of the current metric.
    kind: String,
    /// The metrics in this response so far. The last one is the current metric.
    families: Vec<Family>,
}

/// A metric with all its samples.
struct Family {
    name: String,
    /// The metric's `HELP` and `TYPE` lines.
    head: String,
    /// The samples that the recorder does not support: pre-aggregated histograms and fractional counters.
    lines: String,
}

/// Labels of a sample: names and values.
pub type Labels<'l> = &'l [(&'l str, &'l str)];

impl Default for Exposition {
    fn default() -> Self {
        Self {
            recorder: PrometheusBuilder::new().build_recorder(),
            kind: String::new(),
            families: Vec::new(),
        }
    }
}

impl Exposition {
    /// Begins a metric: its samples follow.
    pub fn metric(&mut self, name: &str, kind: &str, help: &str) {
        kind.clone_into(&mut self.kind);
        self.families.push(Family {
            name: name.to_owned(),
            head: format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"),
            lines: String::new(),
        });
        let key = name.to_owned().into();
        let about = help.to_owned().into();
        match kind {
            "counter" => self.recorder.describe_counter(key, None, about),
            "gauge" => self.recorder.describe_gauge(key, None, about),
            _ => {}
        }
    }

    /// Adds a sample to the current metric.
    pub fn record(&mut self, labels: Labels<'_>, figure: impl Into<Figure>) {
        self.add("", labels, figure.into());
    }

    /// Adds a sample under the name of the current metric, followed by `suffix`.
    fn add(&mut self, suffix: &str, labels: Labels<'_>, figure: Figure) {
        let Some(family) = self.families.last_mut() else {
            return;
        };
        let name = [&family.name, suffix].concat();
        let key = || {
            let labels = labels
                .iter()
                .map(|(name, text)| Label::new((*name).to_owned(), (*text).to_owned()));
            Key::from_parts(name.clone(), labels.collect::<Vec<_>>())
        };
        let gauge = || self.recorder.register_gauge(&key(), &ORIGIN);
        match (self.kind.as_str(), figure) {
            ("counter", Figure::Whole(count)) => {
                self.recorder.register_counter(&key(), &ORIGIN).absolute(count)
            }
            ("gauge", Figure::Whole(number)) => gauge().set(number as f64),
            ("gauge", Figure::Real(number)) => gauge().set(number),
            (_, Figure::Whole(count)) => write_line(&mut family.lines, &name, labels, count),
            (_, Figure::Real(number)) => write_line(&mut family.lines, &name, labels, number),
        }
    }

    /// Adds a sample whose value is available only as text. A value that is not a number is skipped.
    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        let text = value.to_string();
        let figure = text
            .parse()
            .map(Figure::Whole)
            .or_else(|_| text.parse().map(Figure::Real));
        if let Ok(figure) = figure {
            let suffix = self.suffix_of(name);
            self.add(suffix, labels, figure);
        }
    }

    /// Returns the suffix that `name` adds to the current metric's name. If `name` does not start with that
    /// name, begins a new metric of the same type.
    fn suffix_of<'n>(&mut self, name: &'n str) -> &'n str {
        let current = self.families.last();
        current
            .and_then(|family| name.strip_prefix(&family.name))
            .unwrap_or_else(|| {
                self.families.push(Family {
                    name: name.to_owned(),
                    head: String::new(),
                    lines: String::new(),
                });
                ""
            })
    }

    /// Adds a metric with a single unlabelled [sample](Exposition::sample).
    pub fn one(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.metric(name, kind, help);
        self.sample(name, &[], value);
    }

    /// Adds the samples of one histogram. `buckets` yields (upper bound, cumulative count).
    pub fn histogram(
        &mut self,
        name: &str,
        labels: Labels<'_>,
        buckets: impl IntoIterator<Item = (f64, u64)>,
        (sum, count): (f64, u64),
    ) {
        let base = self.suffix_of(name);
        let [bucket, of_sum, of_count] = ["_bucket", "_sum", "_count"].map(|end| [base, end].concat());
        let bounded = buckets
            .into_iter()
            .map(|(bound, up_to)| (bound.to_string(), up_to));
        for (le, up_to) in bounded.chain([("+Inf".to_owned(), count)]) {
            self.add(&bucket, &[labels, &[("le", &le)]].concat(), up_to.into());
        }
        self.add(&of_sum, labels, sum.into());
        self.add(&of_count, labels, count.into());
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = self.recorder.handle().render();
        for family in self.families.iter().filter(|family| !family.lines.is_empty()) {
            text.extend([family.head.as_str(), &family.lines]);
        }
        text
    }
}

/// Appends the line of one sample.
fn write_line(lines: &mut String, name: &str, labels: Labels<'_>, value: impl Display) {
    lines.push_str(name);
    for (index, (label, text)) in labels.iter().enumerate() {
        lines.push(if index == 0 { '{' } else { ',' });
        let text = text
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('\n', "\\n");
        let _ = write!(lines, "{label}=\"{text}\"");
    }
    if !labels.is_empty() {
        lines.push('}');
    }
    let _ = writeln!(lines, " {value}");
}

impl std::fmt::Debug for Exposition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text())
    }
}

impl IntoResponse for Exposition {
    fn into_response(self) -> Response {
        let kind = "text/plain; version=0.0.4; charset=utf-8";
        ([(header::CONTENT_TYPE, kind)], self.text()).into_response()
    }
}

/// Writes metrics, a line each: `gauge "NAME" = VALUE, "HELP.";`, or with a label: `gauge "NAME" by "LABEL" = PAIRS, "HELP.";`.
#[macro_export]
macro_rules! metrics {
    (@samples $page:expr, $name:literal, $value:expr) => {
        $page.record(&[], $value);
    };
    (@samples $page:expr, $name:literal, $pairs:expr, $label:literal) => {
        for (value, sample) in $pairs {
            $page.record(&[($label, value)], sample);
        }
    };
    ($page:expr; $($kind:ident $name:literal $(by $label:literal)? = $value:expr, $help:literal;)+) => {
        $(
            $page.metric($name, stringify!($kind), $help);
            $crate::metrics!(@samples $page, $name, $value $(, $label)?);
        )+
    };
}

#[cfg(test)]
mod tests {
    use super::Exposition;

    #[test]
    fn a_fractional_counter_has_one_head_even_if_a_sample_is_whole() {
        let mut page = Exposition::default();
        crate::metrics! { page;
            counter "t_seconds_total" by "mode" = [("user", 0.5), ("system", 0.0)], "Time.";
        }
        let text = page.text();
        let name = "t_seconds_total";
        let samples = format!("{name} counter\n{name}{{mode=\"user\"}} 0.5\n{name}{{mode=\"system\"}} 0\n");
        assert!(text.contains(&samples), "{text}");
        assert_eq!(text.matches(&format!("# TYPE {name}")).count(), 1, "{text}");
    }

    #[test]
    fn labels_are_escaped_and_buckets_add_up() {
        let mut page = Exposition::default();
        page.metric("t_seconds", "histogram", "Time.");
        page.histogram(
            "t_seconds",
            &[("pool", "a\"\\\n")],
            [(0.001, 2), (0.5, 3)],
            (0.25, 4),
        );
        let expected = r#"# HELP t_seconds Time.
# TYPE t_seconds histogram
t_seconds_bucket{pool="a\"\\\n",le="0.001"} 2
t_seconds_bucket{pool="a\"\\\n",le="0.5"} 3
t_seconds_bucket{pool="a\"\\\n",le="+Inf"} 4
t_seconds_sum{pool="a\"\\\n"} 0.25
t_seconds_count{pool="a\"\\\n"} 4
"#;
        assert_eq!(page.text(), expected);
    }

    #[test]
    fn the_metrics_macro_writes_help_type_and_samples() {
        let mut page = Exposition::default();
        crate::metrics! { page;
            gauge "t_up" = 1, "Up.";
            counter "t_total" by "part" = [("a", 1), ("b", 2)], "Parts.";
        }
        let text = page.text();
        for line in [
            "# HELP t_up Up.",
            "# TYPE t_up gauge",
            "t_up 1",
            "# TYPE t_total counter",
            r#"t_total{part="a"} 1"#,
            r#"t_total{part="b"} 2"#,
        ] {
            assert!(text.lines().any(|written| written == line), "{line}: {text}");
        }
    }
}
