//! The tables `[workloads.NAME]`: the traffic of a site beside its `[workload]`.

use std::time::Duration;

use serde::Deserialize;

use super::overrides::Result;
use super::words::{VALUE_SIZE_MAX, between, count, share};
use super::{Phase, Size, Time, UNSAMPLED_KEYS_MAX, alpha, de, names};
use crate::document::diagnostic::Diagnostic;
use crate::document::tree::{Entry, Node, Value};
use crate::measure::metrics::METRICS;
use crate::measure::workloads::Kind;

const WORKLOADS_MAX: usize = 16;
/// The name is a part of each key.
const NAME_LEN_MAX: usize = 40;
/// The clients remember each session, lock and counter.
const TRACKED_KEYS_MAX: u64 = 1_000_000;
const LOCK_TTL: Duration = Duration::from_secs(30);
/// Servers count a TTL in whole seconds and shorten it, so an item with less may be gone at any time.
const VERIFIED_TTL_MIN: Duration = Duration::from_secs(3);
const SECOND: Duration = Duration::from_secs(1);
const WINDOW_MAX: Duration = Duration::from_hours(24);

/// A named workload. [`settings`] says which fields its kind uses.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NamedWorkload {
    #[serde(skip)]
    pub name: String,
    pub kind: Kind,
    /// Requests per second. One request is all commands of one read, page view, lock or count.
    #[serde(deserialize_with = "between::<_, 1, 1_000_000>")]
    pub rate: f64,
    /// The number of items, users, locks or limited clients.
    #[serde(default = "keys", deserialize_with = "count::<_, 1, UNSAMPLED_KEYS_MAX>")]
    pub keys: u64,
    #[serde(default = "alpha", deserialize_with = "between::<_, 0, 10>")]
    pub alpha: f64,
    #[serde(default = "value_size")]
    pub value_size: Size,
    pub ttl: Option<Time>,
    /// The shares of the visits that touch their session after each read, and that only read it. The others save it.
    #[serde(default, deserialize_with = "share")]
    pub touch: f64,
    #[serde(default, deserialize_with = "share")]
    pub read_only: f64,
    /// The mean number of requests of a visit after its first one.
    #[serde(default = "visit", deserialize_with = "between::<_, 1, 1_000_000>")]
    pub visit: f64,
    #[serde(default = "hold")]
    pub hold: Time,
    #[serde(default = "window")]
    pub window: Time,
}

fn keys() -> u64 {
    1_000
}

fn value_size() -> Size {
    Size::fixed(200.0)
}

fn visit() -> f64 {
    10.0
}

fn hold() -> Time {
    Time(Duration::from_millis(50))
}

fn window() -> Time {
    Time(Duration::from_secs(60))
}

/// The settings of a kind, beside `kind`, `rate` and `keys`.
const fn settings(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Lookaside => &["alpha", "value_size", "ttl"],
        Kind::Scan => &["value_size", "ttl"],
        Kind::Sessions => &["value_size", "ttl", "touch", "read_only", "visit"],
        Kind::Locks => &["ttl", "hold"],
        Kind::RateLimit => &["alpha", "window"],
    }
}

/// Reads the named workloads of a scenario, in the order of its file. `scale` is its `time_scale`.
pub(super) fn read(root: &Node, phases: &[Phase], scale: f64) -> Result<Vec<NamedWorkload>> {
    let Some(table) = root.get("workloads") else {
        return Ok(Vec::new());
    };
    let refuse =
        |message: &str, expected: &str| Err(Diagnostic::new(&table.origin.first_line(), message, expected));
    let Value::Table(entries) = &table.value else {
        return refuse(
            "each of the `workloads` needs a name",
            "expected tables like [workloads.sessions]",
        );
    };
    if entries.len() > WORKLOADS_MAX {
        return refuse("too many workloads", &format!("expected at most {WORKLOADS_MAX}"));
    }
    // The defaults of `[workload]` would add traffic that the user has not described.
    if !entries.is_empty() && root.get("workload").is_none() {
        return refuse(
            "named workloads run beside the site's main look-aside reads, which are missing",
            "expected [workload] with their keys, and [load] with their rate",
        );
    }
    entries.iter().map(|entry| one(entry, phases, scale)).collect()
}

fn one(entry: &Entry, phases: &[Phase], scale: f64) -> Result<NamedWorkload> {
    check_name(entry, phases)?;
    let name = &entry.key;
    let refuse = |key: &str, message: String, expected: &str| {
        let place = entry.node.get(key).map_or(&entry.key_origin, |node| &node.origin);
        Err(Diagnostic::new(&place.first_line(), message, expected))
    };
    let (Value::Table(written), Some(_), Some(_)) =
        (&entry.node.value, entry.node.get("kind"), entry.node.get("rate"))
    else {
        let kinds = Kind::ALL.map(Kind::text).join(", ");
        let expected = format!("expected [workloads.NAME] with rate = 100, and a kind of: {kinds}");
        return refuse(
            "",
            format!("workload `{name}` needs `kind` and `rate`"),
            &expected,
        );
    };
    let mut workload: NamedWorkload = de::read(&entry.node)?;
    workload.name.clone_from(name);
    let kind = workload.kind;
    let known = [&["kind", "rate", "keys"], settings(kind)].concat();
    if let Some(other) = written
        .iter()
        .find(|setting| !known.contains(&setting.key.as_str()))
    {
        let message = format!("a workload of the kind `{}` has no `{}`", kind.text(), other.key);
        return refuse(
            &other.key,
            message,
            &format!("expected one of: {}", known.join(", ")),
        );
    }
    if kind == Kind::Locks {
        workload.ttl.get_or_insert(Time(LOCK_TTL));
    }
    if let Some((key, expected)) = out_of_range(&workload) {
        return refuse(
            key,
            format!("workload `{name}` cannot have this `{key}`"),
            expected,
        );
    }
    // Sessions and locks keep their TTL, because the pauses of users and `hold` keep their length too.
    if let (Kind::Lookaside | Kind::Scan, Some(Time(ttl))) = (kind, &mut workload.ttl) {
        *ttl = ttl.mul_f64(scale).clamp(SECOND, super::TIME_MAX);
    }
    Ok(workload)
}

fn check_name(entry: &Entry, phases: &[Phase]) -> Result<()> {
    let name = entry.key.as_str();
    let begins_metric = METRICS
        .iter()
        .any(|metric| metric.name.split('.').next() == Some(name));
    let expected = if !names::is_free_name(name) || name.len() > NAME_LEN_MAX {
        "expected a lower-case letter, then up to 39 letters, digits or _, and no word like `and`"
    } else if begins_metric || phases.iter().any(|phase| phase.name == name) {
        "expected a name that no phase and no metric has, because thresholds use all three"
    } else {
        return Ok(());
    };
    let message = format!("`{name}` cannot name a workload");
    Err(Diagnostic::new(&entry.key_origin, message, expected))
}

/// The first setting that is out of range, and what it may be.
fn out_of_range(workload: &NamedWorkload) -> Option<(&'static str, &'static str)> {
    let is_tracked = !matches!(workload.kind, Kind::Lookaside | Kind::Scan);
    let ttl = workload.ttl.map_or(Duration::MAX, |ttl| ttl.0);
    let rules = [
        (
            is_tracked && workload.keys > TRACKED_KEYS_MAX,
            "keys",
            "expected at most 1,000,000",
        ),
        (
            workload.value_size.oversized(VALUE_SIZE_MAX).is_some(),
            "value_size",
            "expected at most 1 MiB, the usual limit of an item",
        ),
        (ttl < SECOND, "ttl", "expected at least 1s"),
        (
            is_tracked && ttl < VERIFIED_TTL_MIN,
            "ttl",
            "expected at least 3s, so that a loss can be told from an expiry",
        ),
        (
            workload.hold.0 >= ttl,
            "hold",
            "expected less than the `ttl` of the lock",
        ),
        (
            workload.touch + workload.read_only > 1.0 + 1e-6,
            "read_only",
            "expected that `touch` and `read_only` add up to at most 1",
        ),
        (
            !(SECOND..=WINDOW_MAX).contains(&workload.window.0),
            "window",
            "expected 1s to 1d",
        ),
    ];
    let broken = rules.into_iter().find(|(is_broken, ..)| *is_broken);
    broken.map(|(_, key, expected)| (key, expected))
}

#[cfg(test)]
mod tests {
    use super::{Kind, settings};
    use crate::measure::metrics::find;
    use crate::scenario::{Length, Overrides, PhaseKind, Scenario, from_text};

    const PAGE: &str = include_str!("../../../docs/reference/workloads.md");

    fn read(more: &str) -> Result<Scenario, String> {
        let base = "name = \"t\"\nphase = [{ name = \"p\", kind = \"measure\", duration = \"9s\" }]";
        let scenario = from_text("t.toml", &format!("{base}\n{more}"), &Overrides::default());
        scenario.map_err(|mistake| mistake.to_string())
    }

    fn with(workload: &str, more: &str) -> Result<Scenario, String> {
        read(&format!(
            "workload = {{}}\nworkloads.w = {{ rate = 5, {workload} }}\n{more}"
        ))
    }

    #[test]
    fn the_manual_has_each_setting_with_its_kinds_and_its_default() {
        for kind in Kind::ALL {
            let plain = format!("kind = \"{}\"", kind.text());
            for key in settings(kind) {
                let row = PAGE.lines().find(|row| row.starts_with(&format!("| `{key}` |")));
                let cells = Vec::from_iter(row.expect(key).split(" | "));
                assert!(cells[1].contains(kind.text()), "{key}");
                if cells[2].starts_with('`') {
                    let written = with(&format!("{plain}, {key} = {}", cells[2].trim_matches('`')), "");
                    assert_eq!(written.unwrap().workloads, with(&plain, "").unwrap().workloads);
                }
            }
            for name in kind.metrics() {
                assert!(
                    find(name).is_some() && PAGE.contains(&format!("`{name}`")),
                    "{name}"
                );
            }
        }
    }

    #[test]
    fn a_site_does_not_start_with_only_the_items_of_its_main_workload() {
        let mut site = with("kind = \"scan\"", "").unwrap();
        site.phases[0].kind = PhaseKind::Warmup;
        site.phases[0].length = Length::Steady(super::SECOND);
        assert_eq!(site.warm_start(), None);
        site.workloads.clear();
        assert_eq!(site.warm_start(), Some(0));
    }

    #[test]
    fn a_mistake_in_a_workload_is_named() {
        let locks = "kind = \"locks\"";
        let expr = |expr: &str| with(locks, &format!("threshold = [{{ expr = \"{expr}\" }}]"));
        let named = |name: &str| {
            read(&format!(
                "workload = {{}}\nworkloads.{name} = {{ rate = 5, {locks} }}"
            ))
        };
        for (read, says) in [
            (with("kind = \"session\"", ""), "`sessions`"),
            (with("keys = 5", ""), "needs `kind` and `rate`"),
            (with("kind = \"scan\", hold = \"1s\"", ""), "has no `hold`"),
            (with("kind = \"locks\", hold = \"1m\"", ""), "less than the `ttl`"),
            (with("kind = \"sessions\", ttl = \"1s\"", ""), "at least 3s"),
            (
                with("kind = \"sessions\", touch = 0.6, read_only = 0.6", ""),
                "add up",
            ),
            (with("kind = \"rate_limit\", window = \"0s\"", ""), "1s to 1d"),
            (with("kind = \"scan\", value_size = \"2MiB\"", ""), "1 MiB"),
            (read("workloads.w = { rate = 5, kind = \"scan\" }"), "[workload]"),
            (named("p"), "no phase"),
            (named("misses"), "no metric"),
            (named("\"a b\""), "cannot name"),
            (expr("w.logouts == 0"), "second_holders"),
            (expr("w.p.lost_locks == 0"), "PHASE.WORKLOAD.METRIC"),
            (expr("p.logouts == 0"), "kind = \"sessions\""),
            (expr("predicted.hit_rate > 0"), "no simulation"),
            (
                with(
                    locks,
                    "event = [{ at = \"p\", do = \"new_prefix\", workload = \"x\" }]",
                ),
                "no workload",
            ),
        ] {
            let told = read.expect_err(says);
            assert!(told.contains(says), "{says}: {told}");
        }
        assert_eq!(
            expr("p.w.p99 < 1s and w.lost_locks + second_holders == 0").map(drop),
            Ok(())
        );
    }
}
