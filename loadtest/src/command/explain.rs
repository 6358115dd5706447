//! `explain` prints the meaning of a metric of a run, a router or a server, of a reason for misses, or of an exit code.

use service::nearest;

use super::refuse;
use crate::exit::Exit;
use crate::measure::metrics::METRICS;

/// The manual's table of the metrics that routers and servers export. It is generated from the programs.
const EXPORTED: &str = include_str!("../../../docs/reference/metrics.md");

/// The arguments of `loadtest explain`.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct ExplainArgs {
    /// Metric, reason for misses or exit code, such as `hit_rate.min`, `router_gets_total`, `remapped` or `99` [default: all metrics of runs]
    #[arg(value_name = "WORD", num_args = 0..)]
    pub word: Vec<String>,
}

/// Prints the explanation of the given term, or the table of all metrics if no term is given.
#[must_use]
pub(crate) fn main(args: &ExplainArgs) -> Exit {
    let words = &args.word;
    if words.is_empty() {
        return super::print(&table());
    }
    let asked = words.join("_").to_lowercase();
    let found = meanings(&asked);
    if !found.is_empty() {
        return super::print(&found.concat());
    }
    let names = METRICS.iter().map(|metric| metric.name);
    let near = nearest(&asked, names.chain(exported().map(|[name, ..]| name)));
    let near = near.map_or_else(String::new, |near| format!("; did you mean `{near}`?"));
    refuse(
        &format!("unknown metric or exit code `{asked}`{near}"),
        Exit::BadInput,
    )
}

/// Returns a line for each metric, miss reason or exit code that matches the name.
fn meanings(asked: &str) -> Vec<String> {
    // Examples: `steady.hit_rate.min` is a phase's metric, `recovery` is a prefix of metric names, and
    // `evicted` is a miss reason.
    let of_phase = asked.split_once('.').map_or("", |(_, metric)| metric);
    let exact = |name: &str| name == asked || name == of_phase;
    let line = |name: &str, help: &str| format!("{name}: {help}\n");
    let mut found: Vec<String> = METRICS
        .iter()
        .filter(|metric| exact(metric.name))
        .map(|metric| line(metric.name, metric.help))
        .collect();
    let reason = format!("misses.{asked}");
    found.extend(
        METRICS
            .iter()
            .filter(|metric| metric.name == reason)
            .map(|metric| line(metric.name, metric.help)),
    );
    found.extend(
        Exit::ALL
            .iter()
            .filter(|exit| exit.code().to_string() == asked)
            .map(|exit| line(asked, exit.meaning())),
    );
    if found.is_empty() {
        let family = format!("{asked}.");
        found.extend(
            METRICS
                .iter()
                .filter(|metric| metric.name.starts_with(&family))
                .map(|metric| line(metric.name, metric.help)),
        );
    }
    if found.is_empty() {
        found = exported_meanings(asked);
    }
    found
}

/// The name, type and meaning of each metric of routers and servers.
fn exported() -> impl Iterator<Item = [&'static str; 3]> {
    EXPORTED.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("| `")?.strip_suffix(" |")?.split_once(" | ")?;
        let (kind, help) = rest.split_once(" | ")?;
        Some([name.trim_end_matches('`'), kind, help])
    })
}

/// Explains a series as a query or `/metrics` writes it, or else all metrics that begin with these words.
fn exported_meanings(asked: &str) -> Vec<String> {
    let asked = asked.split('{').next().unwrap_or_default();
    let parts = ["_bucket", "_sum", "_count"];
    let histogram = parts.iter().find_map(|part| asked.strip_suffix(part));
    let family = format!("{}_", asked.trim_end_matches('_'));
    let lines = |is_meant: &dyn Fn(&str) -> bool| {
        let meant = exported().filter(|[name, ..]| is_meant(name));
        Vec::from_iter(meant.map(|[name, kind, help]| format!("{name} ({kind}): {help}\n")))
    };
    match lines(&|name| name == asked || Some(name) == histogram) {
        exact if exact.is_empty() => lines(&|name| name.starts_with(&family)),
        exact => exact,
    }
}

/// All metrics as a Markdown table.
#[must_use]
pub(crate) fn table() -> String {
    let rows = METRICS
        .iter()
        .map(|metric| format!("| `{}` | {} | {} |\n", metric.name, metric.title(), metric.help));
    format!(
        "| metric | name in reports | meaning |\n|---|---|---|\n{}",
        rows.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use super::meanings;

    #[test]
    fn the_documentation_has_the_table_as_it_is() {
        let manual = include_str!("../../../docs/reference/run-metrics.md");
        assert!(
            manual.contains(&super::table()),
            "put this into docs/reference/run-metrics.md:\n{}",
            super::table()
        );
    }

    #[test]
    fn metrics_reasons_and_exit_codes_are_explained() {
        for (asked, says) in [
            ("steady.hit_rate.min", "hit_rate.min"),
            ("recovery", "recovery.gets"),
            ("evicted", "misses.evicted"),
            ("99", "threshold"),
            (
                "router_gets_total{result=\"hit\"}",
                "router_gets_total (counter): ",
            ),
            ("cache_node_command_seconds_bucket", "(histogram)"),
            ("router_server", "router_server_evictions_total"),
        ] {
            assert!(meanings(asked).concat().contains(says), "{asked}");
        }
        assert!(meanings("nonsense").is_empty());
    }
}
