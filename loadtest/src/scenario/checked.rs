//! Validates what deserialization cannot: that the phases are consistent, that the cluster supports the
//! events, and which permission flags the run needs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use placement::HashKind;
use serde::Deserialize;
use service::nearest;

use super::overrides::{Overrides, Result, flag_origin};
use super::words::{Time, VALUE_SIZE_MAX, count};
use super::{
    Action, Backend, ClusterSpec, Event, KEYS_MAX, Length, Load, Loop, Mode, Need, NodeRef, Nodes, Offset,
    Phase, PhaseKind, Popularity, RouterSpec, Scenario, Search, Threshold, UNSAMPLED_KEYS_MAX,
    UNSAMPLED_RATE_MAX, Workload, de, members, name_of, threshold, workloads,
};
use crate::document::diagnostic::{Diagnostic, Origin, one_of};
use crate::document::tree::{Entry, Node, Value};
use crate::quantity;

/// The smallest allowed `time_scale` factor.
const TIME_SCALE_MIN: f64 = 0.000_001;
const TIME_SCALE_MAX: f64 = 10_000.0;

/// The scenario file as deserialized, before validation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    name: String,
    #[serde(default)]
    description: String,
    #[serde(default = "one", deserialize_with = "count::<_, 0, { i64::MAX as u64 }>")]
    seed: u64,
    time_scale: Option<f64>,
    #[serde(default)]
    cluster: ClusterSpec,
    #[serde(default)]
    workload: Workload,
    /// `workloads::read` reads these, because their order and their places matter.
    #[serde(default, rename = "workloads")]
    _workloads: serde::de::IgnoredAny,
    #[serde(default)]
    load: Load,
    #[serde(default)]
    backend: Backend,
    search: Option<Search>,
    phase: Vec<PhaseEntry>,
    #[serde(default)]
    event: Vec<EventEntry>,
    #[serde(default)]
    threshold: Vec<ThresholdEntry>,
    #[serde(default)]
    vary: BTreeMap<String, Vec<String>>,
}

fn one() -> u64 {
    1
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PhaseEntry {
    name: String,
    kind: PhaseKind,
    duration: Option<Time>,
    requests: Option<u64>,
    until: Option<Until>,
    max: Option<Time>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Until {
    Steady,
    TraceEnd,
}

#[derive(Debug, Deserialize)]
struct EventEntry {
    at: String,
    /// The number of servers that `remove_node`, `replace_node` or `stop_node` changes.
    #[serde(default = "one", deserialize_with = "count::<_, 1, 64>")]
    count: u64,
    action: Action,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ThresholdEntry {
    expr: String,
    #[serde(default)]
    why: String,
}

/// Finds the source location of a scenario setting, for error messages.
struct Places<'r>(&'r Node);

impl Places<'_> {
    fn of(&self, path: &[&str]) -> Origin {
        let node = path
            .iter()
            .try_fold(self.0, |node, key| node.get(key).ok_or(node));
        node.unwrap_or_else(|nearest| nearest).origin.first_line()
    }

    /// Returns the location of `key` in item `number` of a list, or of the item itself if it lacks that key.
    fn nth(&self, list: &str, number: usize, key: &str) -> Origin {
        let item = self.0.get(list).and_then(|list| list.items().get(number));
        let node = item.and_then(|item| item.get(key).or(Some(item)));
        node.map_or_else(|| self.0.origin.first_line(), |node| node.origin.clone())
    }

    fn refuse<T>(&self, path: &[&str], message: &str, expected: &str) -> Result<T> {
        Err(Diagnostic::new(&self.of(path), message, expected))
    }
}

/// Deserializes and validates a merged TOML tree into a `Scenario`.
pub(super) fn scenario(root: &Node, overrides: &Overrides) -> Result<Scenario> {
    // The nearest key by spelling is `replicated`, which means something else.
    if let Some(replicas) = root.get("cluster").and_then(|cluster| cluster.get("replicas")) {
        let message = "unknown key `replicas` in [cluster]";
        return Err(Diagnostic::new(
            &replicas.origin,
            message,
            "did you mean `copies`?",
        ));
    }
    let mut written = with_actions(root)?;
    let has_members = members::take(&mut written)?;
    let mut file: File = de::read(&written)?;
    if let Some(cluster) = root.get("cluster")
        && has_members
    {
        members::apply(&mut file.cluster, cluster)?;
    }
    let places = Places(root);
    // A running router stands for its servers, unless the scenario names them.
    if let (Mode::Attach, Some(RouterSpec::Running(router))) = (file.cluster.mode, &file.cluster.router)
        && root
            .get("cluster")
            .is_some_and(|cluster| cluster.get("nodes").is_none())
    {
        file.cluster.nodes = Nodes::Running(vec![router.clone()]);
    }
    let scale = time_scale(file.time_scale, &places)?;
    let phases = phases(file.phase, scale, &places)?;
    let remote = addresses(&file.cluster).map_err(|(key, message, expected)| {
        Diagnostic::new(&places.of(&["cluster", key]), message, expected)
    })?;
    let events = events(file.event, &file.cluster, &phases, scale, &places)?;
    check_load(
        &file.workload,
        &file.load,
        file.search.is_some(),
        &phases,
        &places,
    )?;
    let mut scenario = Scenario {
        name: file.name,
        description: file.description,
        seed: file.seed,
        cluster: file.cluster,
        workload: with_scaled_ttl(file.workload, scale, &places)?,
        workloads: workloads::read(root, &phases, scale)?,
        load: file.load,
        backend: file.backend,
        search: file.search,
        phases,
        events,
        thresholds: Vec::new(),
        vary: file.vary.into_iter().collect(),
        toml: root.document(),
        needs: Vec::new(),
        without_effect: Vec::new(),
    };
    check_size(&scenario, &places)?;
    scenario.needs = needs(&scenario, remote, overrides, &places);
    scenario.thresholds = thresholds(file.threshold, overrides, &scenario, &places)?;
    Ok(scenario)
}

/// Nests each event's action keys in an `action` table next to `at`, which is the shape serde expects.
fn with_actions(root: &Node) -> Result<Node> {
    let mut written = root.clone();
    let Value::Table(entries) = &mut written.value else {
        return Ok(written);
    };
    for event in entries.iter_mut().filter(|entry| entry.key == "event") {
        let Value::Array(items) = &mut event.node.value else {
            continue;
        };
        for item in items {
            let at = item.take("at");
            let is_repeated = matches!(
                item.get("do").and_then(Node::text),
                Some("remove_node" | "replace_node" | "stop_node")
            );
            let count = is_repeated.then(|| item.take("count")).flatten();
            // The action does not know `count`, so it would not suggest it.
            if is_repeated
                && let Value::Table(rest) = &item.value
                && let Some(typo) = rest.iter().find(|entry| nearest(&entry.key, ["count"]).is_some())
            {
                let message = format!("unknown key `{}` in [[event]]", typo.key);
                return Err(Diagnostic::new(
                    &typo.key_origin,
                    message,
                    "did you mean `count`?",
                ));
            }
            let action = Entry {
                key: "action".to_owned(),
                key_origin: item.origin.clone(),
                node: item.clone(),
            };
            item.value = Value::Table(at.into_iter().chain(count).chain([action]).collect());
        }
    }
    Ok(written)
}

fn time_scale(written: Option<f64>, places: &Places<'_>) -> Result<f64> {
    let scale = written.unwrap_or(1.0);
    if (TIME_SCALE_MIN..=TIME_SCALE_MAX).contains(&scale) {
        return Ok(scale);
    }
    let expected =
        format!("expected a factor from {TIME_SCALE_MIN} to {TIME_SCALE_MAX}, such as 0.5 for half as long");
    places.refuse(
        &["time_scale"],
        &format!("`time_scale` cannot be {scale}"),
        &expected,
    )
}

fn phases(entries: Vec<PhaseEntry>, scale: f64, places: &Places<'_>) -> Result<Vec<Phase>> {
    let mut phases = Vec::with_capacity(entries.len());
    for (number, entry) in entries.into_iter().enumerate() {
        let phase = phase(entry, scale, &phases).map_err(|(key, message, expected)| {
            Diagnostic::new(&places.nth("phase", number, key), message, expected)
        })?;
        phases.push(phase);
    }
    if phases.is_empty() {
        return places.refuse(
            &["phase"],
            "the scenario has no phases",
            "expected at least one [[phase]]",
        );
    }
    Ok(phases)
}

fn events(
    entries: Vec<EventEntry>,
    cluster: &ClusterSpec,
    phases: &[Phase],
    scale: f64,
    places: &Places<'_>,
) -> Result<Vec<Event>> {
    let names = node_names(cluster, &entries);
    let mut events = Vec::with_capacity(entries.len());
    let mut members = node_count(cluster);
    let mut removed = 0;
    for (number, entry) in entries.into_iter().enumerate() {
        let wrong = |key: &str, message: String, expected: String| {
            Diagnostic::new(&places.nth("event", number, key), message, expected)
        };
        let (phase, offset) =
            moment(&entry.at, phases, scale).map_err(|(message, expected)| wrong("at", message, expected))?;
        possible(&entry.action, cluster)
            .map_err(|(message, expected)| wrong("do", message, expected.to_owned()))?;
        if let Some(NodeRef::Name(name)) = entry.action.node()
            && !names.contains(name)
        {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            return Err(wrong(
                "node",
                format!("no node is called `{name}`"),
                one_of(name, &names),
            ));
        }
        if let Action::NewPrefix { workload: Some(name) } = &entry.action
            && places.0.get("workloads").and_then(|all| all.get(name)).is_none()
        {
            let expected =
                "expected the NAME of a table [workloads.NAME], or no `workload` for the keys of [workload]";
            return Err(wrong(
                "workload",
                format!("no workload is called `{name}`"),
                expected.to_owned(),
            ));
        }
        let item = places.0.get("event").and_then(|list| list.items().get(number));
        let text = item.map_or_else(String::new, Node::inline);
        if entry.count > 1 && matches!(entry.action.node(), Some(NodeRef::Name(_))) {
            let expected = "expected no `node`, or one event for each server";
            return Err(wrong(
                "count",
                "`node` names only one server".to_owned(),
                expected.to_owned(),
            ));
        }
        match entry.action {
            Action::StopNode { each, ref zone, .. } if entry.count > 1 && (each || zone.is_some()) => {
                let message = "`each` and `zone` decide by themselves which servers stop";
                return Err(wrong(
                    "count",
                    message.to_owned(),
                    "expected no `count`".to_owned(),
                ));
            }
            Action::StopNode { .. } if entry.count > names.len() as u64 => {
                let message = format!("the event stops {} of {} servers", entry.count, names.len());
                return Err(wrong("count", message, "expected a smaller number".to_owned()));
            }
            Action::AddNode { count } => members += count,
            Action::RemoveNode { .. } => removed += entry.count,
            _ => {}
        }
        let event = Event {
            phase,
            offset,
            action: entry.action,
            text: text.trim_matches(['{', '}', ' ']).to_owned(),
        };
        events.extend((0..entry.count).map(|_| event.clone()));
    }
    if members.saturating_sub(removed) < cluster.copies {
        let message = format!("the events remove {removed} of {members} servers");
        let expected = format!("expected that at least {} remain", cluster.copies);
        return places.refuse(&["event"], &message, &expected);
    }
    Ok(events)
}

fn node_count(cluster: &ClusterSpec) -> u64 {
    match &cluster.nodes {
        Nodes::Started(count) => *count as u64,
        Nodes::Running(nodes) => nodes.len() as u64,
    }
}

/// Checks that the workload is valid and that every phase can end.
fn check_load(
    workload: &Workload,
    load: &Load,
    has_search: bool,
    phases: &[Phase],
    places: &Places<'_>,
) -> Result<()> {
    let mix = workload.mix;
    if (mix.get + mix.set + mix.delete - 1.0).abs() > 1e-6 {
        return places.refuse(
            &["workload", "mix"],
            "the shares do not sum to 1",
            "expected get + set + delete = 1",
        );
    }
    for (setting, sizes, most, expected) in [
        (
            "key_size",
            &workload.key_size,
            250.0,
            "expected at most 250 bytes, the limit of the protocol",
        ),
        (
            "value_size",
            &workload.value_size,
            VALUE_SIZE_MAX,
            "expected at most 1 MiB, the usual limit of an item",
        ),
    ] {
        if let Some(share) = sizes.oversized(most)
            && !matches!(workload.popularity, Popularity::Trace { .. })
        {
            let message = format!("{:.0} % of these sizes are too large", share * 100.0);
            return places.refuse(&["workload", setting], &message, expected);
        }
    }
    if let Popularity::Histogram { buckets } = &workload.popularity {
        let keys = buckets
            .iter()
            .fold(0_u64, |sum, bucket| sum.saturating_add(bucket.keys));
        let is_asked = buckets.iter().any(|bucket| bucket.share > 0.0);
        if !is_asked || !(1..=KEYS_MAX).contains(&keys) {
            return places.refuse(
                &["workload", "popularity"],
                &format!("the buckets hold {keys} keys"),
                "expected 1 to 1,000,000,000 keys in all, and a share above 0",
            );
        }
    }
    let searches = phases.iter().any(|phase| phase.kind == PhaseKind::Search);
    if searches != has_search || (searches && load.mode == Loop::Closed) {
        let expected = "expected [search] with its `limit`, a phase with kind = \"search\", and an open loop";
        return places.refuse(&["search"], "the search is incomplete", expected);
    }
    let ends = matches!(workload.popularity, Popularity::Trace { repeat: false, .. });
    if !ends && phases.iter().any(|phase| phase.length == Length::TraceEnd) {
        return places.refuse(
            &["phase"],
            "a phase ends with the trace, but this trace does not end",
            "expected a trace without `loop`",
        );
    }
    Ok(())
}

/// Refuses a site that is too large to run whole, if no sample can stand for it.
fn check_size(scenario: &Scenario, places: &Places<'_>) -> Result<()> {
    let why = match () {
        () if scenario.cluster.mode == Mode::Attach => "on a running cluster",
        () if scenario.search.is_some() => "in a search",
        () if scenario.replays() => "of a trace",
        () if !scenario.workloads.is_empty() => "beside named workloads",
        () => return Ok(()),
    };
    let (setting, keys) = match &scenario.workload.popularity {
        Popularity::Histogram { buckets } => ("popularity", buckets.iter().map(|bucket| bucket.keys).sum()),
        Popularity::Trace { .. } => ("popularity", 0),
        _ => ("keys", scenario.workload.keys),
    };
    if keys > UNSAMPLED_KEYS_MAX {
        let message = format!("too many keys {why}");
        return places.refuse(&["workload", setting], &message, "expected at most 10,000,000");
    }
    if scenario.load.rate > UNSAMPLED_RATE_MAX {
        let message = format!("too many requests {why}");
        return places.refuse(&["load", "rate"], &message, "expected at most 1,000,000 a second");
    }
    Ok(())
}

/// Validates the workload's TTLs and multiplies them by `time_scale`.
fn with_scaled_ttl(mut workload: Workload, scale: f64, places: &Places<'_>) -> Result<Workload> {
    let Some(ttl) = &mut workload.ttl else {
        return Ok(workload);
    };
    if ttl.base.is_none() == ttl.mix.is_empty() {
        return places.refuse(
            &["workload", "ttl"],
            "the time to live is missing",
            "expected base = \"5m\" or mix = [\"1h:0.8\", \"5m:0.2\"]",
        );
    }
    if ttl.jitter.is_some_and(|jitter| !(0.0..=1.0).contains(&jitter)) {
        return places.refuse(
            &["workload", "ttl", "jitter"],
            "`jitter` is a share of the time to live",
            "expected jitter = \"10%\", or 0.1",
        );
    }
    let scaled = |time: Duration| time.mul_f64(scale).max(Duration::from_secs(1));
    ttl.base = ttl.base.map(|base| Time(scaled(base.0)));
    ttl.mix.iter_mut().for_each(|one| one.ttl = scaled(one.ttl));
    Ok(workload)
}

/// Returns the permission flags that this run needs but that were not given. `remote` is a cluster address on
/// another machine, if there is one.
fn needs(
    scenario: &Scenario,
    remote: Option<String>,
    overrides: &Overrides,
    places: &Places<'_>,
) -> Vec<Need> {
    let attached = scenario.cluster.mode == Mode::Attach;
    let changes = scenario.events.iter().position(|event| match event.action {
        Action::Exec { .. } => true,
        _ => attached && event.action.touches_cluster(),
    });
    let destroys = changes.map(|number| {
        let action = &scenario.events[number].action;
        let does = match action {
            Action::Exec { .. } => "runs a shell command with your rights",
            _ => "changes a cluster that loadtest did not start",
        };
        (
            format!("`{}` {does}", action.name()),
            places.nth("event", number, "do"),
        )
    });
    let remote = remote.map(|address| {
        (
            format!("`{address}` is not on this machine"),
            places.of(&["cluster", "nodes"]),
        )
    });
    let stores = scenario.own_prefix().is_some().then(|| {
        let why = "the run writes to a cluster that loadtest did not start".to_owned();
        (why, places.of(&["cluster"]))
    });
    let needs = [
        ("--allow-remote", overrides.allow_remote, remote),
        ("--allow-destructive", overrides.allow_destructive, destroys),
        ("--allow-writes", overrides.allow_writes, stores),
    ];
    needs
        .into_iter()
        .filter(|(_, is_given, _)| !is_given)
        .filter_map(|(flag, _, asks)| asks.map(|(why, place)| Need { flag, why, place }))
        .collect()
}

fn thresholds(
    entries: Vec<ThresholdEntry>,
    overrides: &Overrides,
    scenario: &Scenario,
    places: &Places<'_>,
) -> Result<Vec<Threshold>> {
    let mut thresholds = Vec::new();
    for (number, entry) in entries.into_iter().enumerate() {
        let place = places.nth("threshold", number, "expr");
        thresholds.push(one_threshold(entry.expr, entry.why, &place, scenario)?);
    }
    for text in &overrides.threshold {
        let place = flag_origin("--threshold", text);
        thresholds.push(one_threshold(text.clone(), String::new(), &place, scenario)?);
    }
    if scenario.cluster.mode == Mode::Attach {
        // The hit rate of an existing cluster cannot be predicted, because its contents are unknown. Drop
        // thresholds that need a prediction.
        thresholds.retain(|threshold| !threshold.condition.asks_prediction());
    }
    Ok(thresholds)
}

fn one_threshold(expr: String, why: String, place: &Origin, scenario: &Scenario) -> Result<Threshold> {
    match threshold::parse(&expr, &scenario.phases, &scenario.workloads) {
        Ok(condition) if condition.asks_prediction() && !scenario.workloads.is_empty() => {
            Err(Diagnostic::new(
                place,
                "a run with named workloads has no simulation to compare with",
                "expected a threshold without `predicted`",
            ))
        }
        Ok(condition) => Ok(Threshold { expr, why, condition }),
        Err(mistake) => {
            // Point at the error inside the expression, unless escapes have shifted the offsets.
            let quotes = place.span.len() - expr.len().min(place.span.len());
            let origin = if quotes == 2 || quotes == 0 {
                place.narrowed(quotes / 2, mistake.span)
            } else {
                place.clone()
            };
            Err(Diagnostic::new(&origin, mistake.message, mistake.expected))
        }
    }
}

/// Validates a phase. An error holds the offending key, a message and a hint.
fn phase(
    entry: PhaseEntry,
    scale: f64,
    before: &[Phase],
) -> std::result::Result<Phase, (&'static str, String, &'static str)> {
    let name = entry.name;
    if name == "t" || !super::names::is_free_name(&name) {
        let expected = "expected a lower-case letter, then letters, digits or _, and neither `t` nor a word like `and`: names are used in expressions";
        return Err(("name", format!("`{name}` cannot name a phase"), expected));
    }
    if before.iter().any(|earlier| earlier.name == name) {
        return Err((
            "name",
            format!("two phases are called `{name}`"),
            "expected different names",
        ));
    }
    let time = |time: Time| time.0.mul_f64(scale).max(Duration::from_millis(1));
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive count, saturating"
    )]
    let requests = |count: u64| ((count as f64 * scale).round() as u64).max(1);
    let length = match (entry.duration, entry.requests, entry.until, entry.max) {
        (Some(length), None, None, None) => Length::Time(time(length)),
        (None, Some(count), None, None) => Length::Requests(requests(count)),
        (None, None, Some(Until::Steady), Some(max)) => Length::Steady(time(max)),
        (None, None, Some(Until::TraceEnd), None) => Length::TraceEnd,
        _ => {
            let expected = "expected one of: duration = \"30s\", requests = 100000, until = \"trace_end\", or until = \"steady\" with max = \"120s\"";
            return Err((
                "name",
                format!("phase `{name}` needs exactly one length"),
                expected,
            ));
        }
    };
    Ok(Phase {
        name,
        kind: entry.kind,
        length,
    })
}

/// Parses an event's `at` value: `t+60s`, `resize+0s`, `resize+20000 requests` or a bare phase name.
fn moment(
    text: &str,
    phases: &[Phase],
    scale: f64,
) -> std::result::Result<(Option<usize>, Offset), (String, String)> {
    let (origin, offset) = text.split_once('+').unwrap_or((text, "0s"));
    let phase = match origin.trim() {
        "t" => None,
        name => match phases.iter().position(|phase| phase.name == name) {
            Some(index) => Some(index),
            None => {
                let names: Vec<&str> = phases
                    .iter()
                    .map(|phase| phase.name.as_str())
                    .chain(["t"])
                    .collect();
                return Err((format!("no phase `{name}`"), one_of(name, &names)));
            }
        },
    };
    let requests = offset.strip_suffix("requests").and_then(quantity::number);
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive count, saturating"
    )]
    let offset = match (offset.parse::<Time>(), requests) {
        (Ok(time), _) => Offset::Time(time.0.mul_f64(scale)),
        (_, Some(count)) => Offset::Requests((count * scale).round() as u64),
        _ => {
            let expected = "expected \"t+60s\" (since the start), PHASE+TIME or PHASE+N requests";
            return Err((format!("`{text}` is not a time"), expected.to_owned()));
        }
    };
    let length = phase.map(|phase| phases[phase].length);
    let never = match (offset, length) {
        (Offset::Time(at), Some(Length::Time(end) | Length::Steady(end))) => at >= end,
        (Offset::Requests(at), Some(Length::Requests(end))) => at >= end,
        _ => false,
    };
    if never {
        return Err((
            format!("`{text}` is after the end of its phase"),
            "expected a time within the phase".to_owned(),
        ));
    }
    Ok((phase, offset))
}

/// The names of all nodes that exist at any time in the run.
fn node_names(cluster: &ClusterSpec, events: &[EventEntry]) -> Vec<String> {
    let first = match &cluster.nodes {
        Nodes::Running(nodes) => {
            let names = nodes.iter().chain(&cluster.spares);
            return names.map(|text| name_of(text).to_owned()).collect();
        }
        Nodes::Started(first) => *first,
    };
    let added = events.iter().map(|event| match event.action {
        Action::AddNode { count } => usize::try_from(count).expect("64 at most"),
        Action::WarmupRoute { on: true } => first,
        _ => 0,
    });
    let all = first + added.sum::<usize>();
    (1..=all).map(|number| format!("node{number}")).collect()
}

/// Checks that the cluster supports an action. For example, loadtest can stop only nodes that it started.
fn possible(action: &Action, cluster: &ClusterSpec) -> std::result::Result<(), (String, &'static str)> {
    let name = action.name();
    let attached = cluster.mode == Mode::Attach;
    let routed = cluster.router.is_some();
    let only = matches!(&cluster.nodes, Nodes::Started(1));
    let refuse = |why: &str, expected| Err((format!("`{name}` {why}"), expected));
    match action {
        _ if cluster.has_members() && !members::allow(action) => refuse(
            "needs routers and servers that run apart",
            "expected members = false and router = {} in [cluster]",
        ),
        Action::StopNode { .. }
        | Action::StartNode { .. }
        | Action::ReplaceNode { .. }
        | Action::Network { .. }
        | Action::WarmupRoute { .. }
            if attached =>
        {
            refuse(
                "needs nodes that loadtest started",
                "expected mode = \"managed\"; or drive your orchestrator with `exec`",
            )
        }
        Action::AddNode { count }
            if attached && cluster.spares.len() < usize::try_from(*count).unwrap_or(usize::MAX) =>
        {
            refuse(
                "needs nodes that run already",
                "expected spares = [\"NAME=HOST:PORT\"] in [cluster]",
            )
        }
        Action::AddNode { .. } | Action::RemoveNode { .. } | Action::SetHash { .. }
            if attached && routed && cluster.admin.is_none() =>
        {
            refuse(
                "changes the router's list of nodes",
                "expected the router's admin address in [cluster]: admin = \"127.0.0.1:9101\"",
            )
        }
        Action::RemoveNode { .. } if cluster.has_only_router() => refuse(
            "needs the names of the router's servers",
            "expected a scenario file with nodes = [\"NAME=HOST:PORT\", …] in [cluster]",
        ),
        Action::RemoveNode { .. } if only => refuse("would leave no node", "expected nodes = 2 or more"),
        Action::StopNode { warm: true, .. } if cluster.mode == Mode::Embedded => refuse(
            "cannot keep the memory of a server that runs inside loadtest",
            "expected mode = \"managed\", or warm = false",
        ),
        Action::StopNode { warm: true, .. } if cluster.node.program.is_some() => refuse(
            "can keep the memory of cache-node only",
            "expected no `program`, or warm = false",
        ),
        Action::StopNode {
            down: None,
            each: true,
            ..
        } => refuse("would leave no node", "expected down = \"1s\""),
        Action::StopNode { zone: Some(zone), .. } if !cluster.zone_names().any(|known| known == zone) => {
            refuse(
                "names no zone of the cluster",
                "expected \"a\" or \"b\" with zones = 2 in [cluster]",
            )
        }
        Action::StopNode {
            zone: Some(_),
            each,
            node,
            ..
        } if *each || *node != NodeRef::Last => refuse(
            "stops all nodes of `zone` together",
            "expected no `node` and no `each`",
        ),
        Action::WarmupRoute { .. } if !routed || cluster.has_copies() => refuse(
            "needs a router before a sharded pool",
            "expected router = {}, and no `replicated` or `copies` in [cluster]",
        ),
        Action::Backend {
            capacity: None,
            latency: None,
            fail: None,
        } => refuse(
            "changes nothing",
            "expected capacity = 100, latency = \"50ms\" or fail = 0.1",
        ),
        _ => Ok(()),
    }
}

/// Validates the cluster's addresses and router settings, and returns the first remote address. An error
/// holds the offending key, a message and a hint.
fn addresses(
    cluster: &ClusterSpec,
) -> std::result::Result<Option<String>, (&'static str, String, &'static str)> {
    let mut remote = None;
    let attached = cluster.mode == Mode::Attach;
    let running: &[String] = match (&cluster.nodes, attached) {
        (Nodes::Running(nodes), true) if !nodes.is_empty() => nodes,
        (Nodes::Started(_), false) => &[],
        _ => {
            return Err((
                "nodes",
                "`nodes` does not fit the mode of the cluster".to_owned(),
                "expected a number, or for mode = \"attach\" a list of \"NAME=HOST:PORT\"",
            ));
        }
    };
    let router = match (&cluster.router, attached) {
        (Some(RouterSpec::Running(address)), true) => Some(address),
        (Some(RouterSpec::Started(_)), false) | (None, _) => None,
        _ => {
            return Err((
                "router",
                "`router` does not fit the mode of the cluster".to_owned(),
                "expected router = {}, or for mode = \"attach\" its address",
            ));
        }
    };
    for text in running
        .iter()
        .chain(&cluster.spares)
        .chain(router)
        .chain(&cluster.admin)
    {
        let address = text.split_once('=').map_or(text.as_str(), |(_, address)| address);
        let host = address
            .rsplit_once(':')
            .filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        let Some((host, _)) = host else {
            return Err((
                "nodes",
                format!("`{text}` is not an address"),
                "expected HOST:PORT, like 127.0.0.1:11211",
            ));
        };
        let loopback = host == "localhost"
            || address
                .parse::<SocketAddr>()
                .is_ok_and(|address| address.ip().is_loopback());
        if !loopback {
            remote.get_or_insert_with(|| text.clone());
        }
    }
    if cluster.router.is_none() && (cluster.has_copies() || cluster.fails_over()) {
        return Err((
            "router",
            "a replicated pool, replicas, a failover and a gutter need a router".to_owned(),
            "expected router = {}",
        ));
    }
    let count = node_count(cluster);
    if cluster.copies > 1
        && (cluster.replicated || cluster.hash != HashKind::Rendezvous || cluster.fails_over())
    {
        return Err((
            "copies",
            "`copies` decides by itself where a key is".to_owned(),
            "expected no `replicated`, `hash` and `on_node_down`",
        ));
    }
    if let Some((key, _)) = [("copies", cluster.copies), ("zones", cluster.zones)]
        .iter()
        .find(|(_, asked)| *asked > count)
    {
        return Err((
            key,
            format!("there are more {key} than nodes"),
            "expected a smaller number, or more nodes",
        ));
    }
    if cluster.replicated && cluster.fails_over() {
        return Err((
            "on_node_down",
            "`on_node_down` has no effect on replicated servers, which all have the same keys".to_owned(),
            "expected no `on_node_down`",
        ));
    }
    Ok(remote)
}
