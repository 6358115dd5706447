//! Renders `/metrics` in the Prometheus text format. There is no global registry: each scrape reads the
//! current values into a new recorder.

use std::fmt::{Display, Write as _};

use axum::http::header;
use axum::response::{IntoResponse, Response};
use metrics::{Key, Label, Level, Metadata, Recorder as _};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

/// Placeholder metadata that the recorder's API requires. Nothing filters on it.
const ORIGIN: Metadata<'static> = Metadata::new("service", Level::INFO, None);

/// Builds the response to one Prometheus scrape, one metric at a time.
pub struct Exposition {
    recorder: PrometheusRecorder,
    /// The name, type and help text of the current metric.
    begun: (String, String, String),
    /// Rendered text for samples that the recorder does not support: pre-aggregated histograms and fractional
    /// counters.
    counted: String,
    /// Renamed metrics, as pairs of (old name, new name).
    renamed: &'static [(&'static str, &'static str)],
}

/// Labels of a sample: names and values.
pub type Labels<'l> = &'l [(&'l str, &'l str)];

impl Default for Exposition {
    fn default() -> Self {
        Self {
            recorder: PrometheusBuilder::new().build_recorder(),
            begun: Default::default(),
            counted: String::new(),
            renamed: &[],
        }
    }
}

impl Exposition {
    /// Creates a response that also exports renamed metrics under their old names. `renamed` has pairs of
    /// (old name, new name).
    #[must_use]
    pub fn with_former_names(renamed: &'static [(&'static str, &'static str)]) -> Self {
        Self {
            renamed,
            ..Self::default()
        }
    }

    /// Begins a metric: its samples follow.
    pub fn metric(&mut self, name: &str, kind: &str, help: &str) {
        let (key, about) = (name.to_owned().into(), help.to_owned().into());
        match kind {
            "counter" => self.recorder.describe_counter(key, None, about),
            "gauge" => self.recorder.describe_gauge(key, None, about),
            _ => {}
        }
        self.begun = (name.to_owned(), kind.to_owned(), help.to_owned());
    }

    /// Adds a sample to the current metric.
    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        let value = value.to_string();
        let key = || {
            let labels = labels
                .iter()
                .map(|(name, text)| Label::new((*name).to_owned(), (*text).to_owned()));
            Key::from_parts(name.to_owned(), labels.collect::<Vec<_>>())
        };
        match (self.begun.1.as_str(), value.parse::<u64>(), value.parse::<f64>()) {
            ("counter", Ok(count), _) => self.recorder.register_counter(&key(), &ORIGIN).absolute(count),
            ("gauge", _, Ok(value)) => self.recorder.register_gauge(&key(), &ORIGIN).set(value),
            _ => self.write(name, labels, &value),
        }
    }

    /// Renders a sample directly as text, bypassing the recorder.
    fn write(&mut self, name: &str, labels: Labels<'_>, value: &str) {
        let (metric, kind, help) = std::mem::take(&mut self.begun);
        if !help.is_empty() {
            let _ = write!(self.counted, "# HELP {metric} {help}\n# TYPE {metric} {kind}\n");
        }
        self.begun = (metric, kind, String::new());
        self.counted.push_str(name);
        for (index, (label, text)) in labels.iter().enumerate() {
            self.counted.push(if index == 0 { '{' } else { ',' });
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let _ = write!(self.counted, "{label}=\"{text}\"");
        }
        if !labels.is_empty() {
            self.counted.push('}');
        }
        let _ = writeln!(self.counted, " {value}");
    }

    /// Adds a metric with a single unlabelled sample.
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
        let bucket = format!("{name}_bucket");
        for (bound, up_to) in buckets {
            let le = bound.to_string();
            self.sample(&bucket, &[labels, &[("le", &le)]].concat(), up_to);
        }
        self.sample(&bucket, &[labels, &[("le", "+Inf")]].concat(), count);
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    /// Renders all metrics in the Prometheus text format.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = self.recorder.handle().render() + &self.counted;
        let former = self.former(&text);
        text.push_str(&former);
        text
    }

    /// Returns a copy of the lines of each renamed metric in `text`, under the metric's old name.
    fn former(&self, text: &str) -> String {
        let mut lines = String::new();
        let split = |line| -> (&str, &str, &str) {
            let (about, rest) = ["# HELP ", "# TYPE "]
                .iter()
                .find_map(|about| str::strip_prefix(line, about).map(|rest| (*about, rest)))
                .unwrap_or(("", line));
            let (name, rest) = rest.split_at(rest.find(['{', ' ']).unwrap_or(rest.len()));
            (about, name, rest)
        };
        let is_renamed = |name: &str| self.renamed.iter().any(|(_, now)| *now == name);
        let renamed: Vec<_> = text
            .lines()
            .map(split)
            .filter(|(_, name, _)| is_renamed(name))
            .collect();
        // Prometheus requires a metric's lines to be adjacent, and a metric may have several old names.
        for (former, now) in self.renamed {
            for (about, _, rest) in renamed.iter().filter(|(_, name, _)| name == now) {
                let _ = match *about {
                    "# HELP " => writeln!(lines, "{about}{former} Renamed to {now}"),
                    _ => writeln!(lines, "{about}{former}{rest}"),
                };
            }
        }
        lines
    }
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
        $page.sample($name, &[], $value);
    };
    (@samples $page:expr, $name:literal, $pairs:expr, $label:literal) => {
        for (value, sample) in $pairs {
            $page.sample($name, &[($label, value)], sample);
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
    fn a_renamed_metric_is_also_exported_under_its_old_name() {
        let mut page = Exposition::with_former_names(&[("t_old", "t_new")]);
        page.metric("t_new", "gauge", "Things.");
        page.sample("t_new", &[("pool", "a b")], 3);
        page.one("t_newer", "gauge", "Others.", 1);
        let text = page.text();
        for line in [
            "# HELP t_old Renamed to t_new",
            "# TYPE t_old gauge",
            "t_old{pool=\"a b\"} 3",
        ] {
            assert_eq!(
                text.lines().filter(|told| *told == line).count(),
                1,
                "{line} in {text}"
            );
        }
        assert!(!text.contains("t_older"), "{text}");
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
            assert!(text.lines().any(|told| told == line), "{line}: {text}");
        }
    }
}
