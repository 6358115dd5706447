//! Translates scenario files of earlier releases, whose settings, events and thresholds had other names or
//! forms.

use std::time::Duration;

use service::amount;

use super::metrics;
use crate::document::{Entry, Node, Origin, Value};
use crate::quantity;

/// Applies `--duration` to every timed `measure` phase. Returns false if there is no such phase.
pub fn set_duration(root: &mut Node, duration: &Node) -> bool {
    let mut is_set = false;
    for phase in root.get_mut("phase").map_or(&mut [][..], Node::items_mut) {
        let measures = phase.get("kind").and_then(Node::text) == Some("measure");
        if let Some(length) = phase.get_mut("duration")
            && measures
        {
            length.clone_from(duration);
            is_set = true;
        }
    }
    is_set
}

/// Maps old `--set` paths into tables that have since become single values.
#[must_use]
pub fn path(path: &str) -> &str {
    match path {
        "backend.queue.max" => "backend.queue",
        "load.retries.max" => "load.retries",
        path => path,
    }
}

/// The default number of keys in a workload.
const KEYS: f64 = 100_000.0;
/// The default request rate, per second.
const RATE: f64 = 4_000.0;

/// Rewrites an old scenario tree into the current format. Returns the settings that no longer have any
/// effect.
pub fn translate(root: &mut Node) -> Vec<String> {
    let mut lost = Lost(Vec::new());
    if let Some(theory) = take_text(root, "theory").filter(|theory| !theory.is_empty()) {
        let description = root.get("description").and_then(Node::text).unwrap_or_default();
        let both = [description, &theory].map(str::trim).join(". ");
        root.put("description", text(both.trim_start_matches(['.', ' '])));
    }
    if let Some(mut check) = take(root, "check") {
        let keys = check.take("sample_keys");
        lost.unless(
            "check.sample_keys",
            keys.is_none_or(|keys| keys.node.number() == Some(2_000.0)),
        );
    }
    if let Some(cluster) = root.get_mut("cluster") {
        translate_cluster(cluster, &mut lost);
    }
    if let Some(workload) = root.get_mut("workload") {
        translate_workload(workload, &mut lost);
    }
    if let Some(backend) = root.get_mut("backend") {
        translate_backend(backend, &mut lost);
    }
    if let Some(matrix) = take(root, "matrix") {
        translate_matrix(root, matrix, &mut lost);
    }
    let stages = root
        .get_mut("load")
        .map_or_else(Vec::new, |load| translate_load(load, &mut lost));
    if let Some(phases) = root.get_mut("phase") {
        translate_phases(phases);
    }
    let mut timeline = Timeline::of(root);
    if let Some(Value::Array(events)) = root.get_mut("event").map(|events| &mut events.value) {
        let old = std::mem::take(events);
        events.extend(
            old.into_iter()
                .flat_map(|event| timeline.translate(event, &mut lost)),
        );
    }
    if !stages.is_empty() {
        let origin = root.origin.clone();
        let stages = stages.into_iter().map(|entries| table(&origin, entries));
        match root.get_mut("event").map(|events| &mut events.value) {
            Some(Value::Array(events)) => events.extend(stages),
            _ => root.put("event", Value::Array(stages.collect())),
        }
    }
    if let Some(Value::Array(thresholds)) = root.get_mut("threshold").map(|list| &mut list.value) {
        thresholds.retain_mut(|threshold| translate_threshold(threshold, &mut lost));
    }
    lost.0
}

/// The list of obsolete settings that were ignored, without duplicates.
struct Lost(Vec<String>);

impl Lost {
    fn add(&mut self, what: &str) {
        if !self.0.iter().any(|known| known == what) {
            self.0.push(what.to_owned());
        }
    }

    /// Records the setting as ignored, unless its value matches the current behavior.
    fn unless(&mut self, what: &str, happens_anyway: bool) {
        if !happens_anyway {
            self.add(what);
        }
    }
}

fn take(node: &mut Node, key: &str) -> Option<Node> {
    node.take(key).map(|entry| entry.node)
}

fn take_text(node: &mut Node, key: &str) -> Option<String> {
    take(node, key).and_then(|node| node.text().map(str::to_owned))
}

/// Removes an obsolete setting, and records it as ignored unless its value is `usual`.
fn drop_setting(node: &mut Node, key: &str, usual: &str, path: &str, lost: &mut Lost) {
    if let Some(setting) = take(node, key) {
        let written = setting.text().map_or_else(|| setting.inline(), str::to_owned);
        let is_same = setting.number().is_some_and(|number| usual.parse() == Ok(number));
        lost.unless(path, written == usual || is_same);
    }
}

fn text(text: &str) -> Value {
    Value::String(text.to_owned())
}

fn node(origin: &Origin, value: Value) -> Node {
    Node {
        origin: origin.clone(),
        value,
    }
}

fn table(origin: &Origin, entries: Vec<(&str, Value)>) -> Node {
    let entry = |(key, value): (&str, Value)| Entry {
        key: key.to_owned(),
        key_origin: origin.clone(),
        node: node(origin, value),
    };
    node(origin, Value::Table(entries.into_iter().map(entry).collect()))
}

fn time_of(node: Option<&Node>) -> Option<Duration> {
    quantity::time(node?.text()?).ok()
}

fn translate_cluster(cluster: &mut Node, lost: &mut Lost) {
    if let Some(points) = take(cluster, "vnodes") {
        let hash = cluster.get("hash").and_then(Node::text).unwrap_or("ring");
        let name = hash.split(':').next().unwrap_or_default();
        let hash = format!("{name}:{}", points.inline());
        cluster.put("hash", Value::String(hash));
    }
    if let Some(replicas) = take(cluster, "replicas") {
        let nodes = cluster.get("nodes");
        let nodes = nodes.map_or(4.0, |nodes| nodes.number().unwrap_or(nodes.items().len() as f64));
        let copies = replicas.number().unwrap_or(1.0);
        cluster.put("replicated", Value::Boolean(copies > 1.0 && copies >= nodes));
        lost.unless(
            "cluster.replicas (write cluster.copies)",
            copies <= 1.0 || copies >= nodes,
        );
    }
    match cluster.get("router").map(|router| &router.value) {
        Some(Value::Boolean(true)) => cluster.put("router", Value::Table(Vec::new())),
        Some(Value::Boolean(false)) => drop(cluster.take("router")),
        _ => {}
    }
    if let Some(router) = cluster.get_mut("router")
        && router.take("config").is_some()
    {
        lost.add("cluster.router.config");
    }
    let down = cluster
        .get("on_node_down")
        .and_then(Node::text)
        .map(str::to_owned);
    if let Some(spares) = down.as_deref().and_then(|down| down.strip_prefix("gutter(")) {
        lost.unless(
            "the number of spare nodes in cluster.on_node_down",
            spares == "1)",
        );
        cluster.put("on_node_down", text("gutter"));
    } else if down.as_deref() == Some("error") {
        lost.add("cluster.on_node_down = \"error\" (keys miss)");
        cluster.put("on_node_down", text("miss"));
    }
}

fn translate_workload(workload: &mut Node, lost: &mut Lost) {
    drop(workload.take("verify"));
    if let Some(fill @ ("write_through" | "versioned")) = workload.get("fill").and_then(Node::text) {
        lost.add(&format!("workload.fill = \"{fill}\" (misses are filled)"));
        workload.put("fill", text("lookaside"));
    }
    let keys = workload.get("keys").and_then(Node::number).unwrap_or(KEYS);
    if let Some(popularity) = workload.get_mut("popularity")
        && popularity.get("dist").and_then(Node::text) == Some("hotspot")
    {
        let share = |key, usual| popularity.get(key).and_then(Node::number).unwrap_or(usual);
        let hot = (keys * share("data", 0.2)).floor().clamp(1.0, keys);
        let requests = share("ops", 0.8);
        let buckets = [(hot, requests), (keys - hot, 1.0 - requests)];
        let buckets = buckets
            .iter()
            .filter(|(keys, _)| *keys > 0.0)
            .map(|(keys, share)| node(&popularity.origin, Value::String(format!("{keys}:{share}"))))
            .collect();
        let entries = vec![("dist", text("histogram")), ("buckets", Value::Array(buckets))];
        *popularity = table(&popularity.origin, entries);
    }
    if let Some(ttl) = workload.get_mut("ttl") {
        let by = take(ttl, "jitter_by");
        // Only earlier releases wrote an empty `mix`. Without `jitter_by`, their jitter of 0 meant the nodes' default.
        if ttl
            .get("mix")
            .is_some_and(|mix| mix.value == Value::Array(Vec::new()))
        {
            drop(ttl.take("mix"));
            if by.is_none() && ttl.get("jitter").and_then(Node::number) == Some(0.0) {
                drop(ttl.take("jitter"));
            }
        } else if ttl.get("mix").is_some() && ttl.take("base").is_some() {
            lost.add("workload.ttl.base (beside `mix`)");
        }
    }
}

/// Translates the old `[load]` table, and returns its `stages` as `load` events.
fn translate_load(load: &mut Node, lost: &mut Lost) -> Vec<Vec<(&'static str, Value)>> {
    drop_setting(load, "threads", "1", "load.threads", lost);
    if let Some(arrival) = load.get("arrival").and_then(Node::text)
        && arrival.starts_with("burst(")
    {
        lost.add("load.arrival = \"burst(N)\" (arrivals are Poisson)");
        load.put("arrival", text("poisson"));
    }
    if let Some(Value::Table(_)) = load.get("retries").map(|retries| &retries.value)
        && let Some(mut retries) = take(load, "retries")
    {
        drop_setting(&mut retries, "backoff", "10ms", "load.retries.backoff", lost);
        drop_setting(&mut retries, "budget", "", "load.retries.budget", lost);
        let max = take(&mut retries, "max").map_or(Value::Integer(0), |max| max.value);
        load.put("retries", max);
    }
    let mut rate = load.get("rate").and_then(Node::number).unwrap_or(RATE);
    let mut at = Duration::ZERO;
    let mut events = Vec::new();
    for stage in take(load, "stages").iter().flat_map(Node::items) {
        let target = stage.get("target").and_then(Node::number).unwrap_or(rate);
        let over = time_of(stage.get("duration")).unwrap_or_default();
        if (target - rate).abs() > f64::EPSILON {
            events.push(vec![
                ("at", Value::String(format!("t+{}", amount::time_text(at)))),
                ("do", text("load")),
                ("rate", Value::Float(target)),
                ("over", Value::String(amount::time_text(over))),
            ]);
        }
        rate = target;
        at += over;
    }
    events
}

fn translate_backend(backend: &mut Node, lost: &mut Lost) {
    if let Some(Value::Table(_)) = backend.get("queue").map(|queue| &queue.value)
        && let Some(mut queue) = take(backend, "queue")
    {
        drop_setting(&mut queue, "order", "fifo", "backend.queue.order", lost);
        let max = take(&mut queue, "max").map_or(Value::Integer(0), |max| max.value);
        backend.put("queue", max);
    }
    for (key, usual, path) in [
        ("late_fill", "false", "backend.late_fill"),
        ("cancel", "false", "backend.cancel"),
        ("scatter", "1", "backend.scatter"),
    ] {
        drop_setting(backend, key, usual, path, lost);
    }
}

fn translate_phases(phases: &mut Node) {
    for phase in phases.items_mut() {
        let until = phase.get("until").and_then(Node::text);
        if until.is_some_and(|until| until.trim_start().starts_with("hit_rate.slope")) {
            phase.put("until", text("steady"));
        }
    }
    // Old scenarios had one search phase per rate. Keep only the first, because one phase now tries all
    // rates.
    if let Value::Array(items) = &mut phases.value {
        let mut searches = 0;
        items.retain(|phase| {
            let is_search = phase.get("kind").and_then(Node::text) == Some("search");
            searches += usize::from(is_search);
            !is_search || searches == 1
        });
    }
}

/// Translates `[matrix]` to `[vary]`, with one run per hash and case.
fn translate_matrix(root: &mut Node, mut matrix: Node, lost: &mut Lost) {
    let origin = matrix.origin.clone();
    let hashes = take(&mut matrix, "hash").map_or(Value::Array(Vec::new()), |hashes| hashes.value);
    let cases = take(&mut matrix, "case");
    let cases = cases.as_ref().map_or(&[][..], Node::items);
    let Some(first) = cases.first() else { return };
    let requests = |key, usual| {
        first
            .get(key)
            .map_or(Value::Integer(usual), |requests| requests.value.clone())
    };
    let phase = |name: &str, kind: &str, requests| {
        table(
            &origin,
            vec![("name", text(name)), ("kind", text(kind)), ("requests", requests)],
        )
    };
    let phases = vec![
        phase("fill", "warmup", requests("warm_requests", 500_000)),
        phase("steady", "baseline", requests("baseline_requests", 100_000)),
        phase("after", "measure", requests("after_requests", 100_000)),
    ];
    const OF_CASE: [&str; 6] = [
        "name",
        "nodes",
        "expected",
        "warm_requests",
        "baseline_requests",
        "after_requests",
    ];
    let event = |case: &Node| {
        let mut event = case.clone();
        OF_CASE.iter().for_each(|key| drop(event.take(key)));
        event.put("at", text("after"));
        node(&origin, Value::Array(vec![event]))
    };
    let mut vary = vec![("cluster.hash", hashes)];
    if cases.len() > 1 {
        let events = cases
            .iter()
            .map(|case| node(&origin, Value::String(event(case).inline())));
        vary.push(("event", Value::Array(events.collect())));
    }
    if let Some(nodes) = first.get("nodes").cloned() {
        lost.unless(
            "matrix.case.nodes of the later cases",
            cases
                .iter()
                .all(|case| case.get("nodes").map(Node::inline) == Some(nodes.inline())),
        );
        if root.get("cluster").is_none() {
            root.put("cluster", Value::Table(Vec::new()));
        }
        if let Some(cluster) = root.get_mut("cluster") {
            cluster.put("nodes", nodes.value);
            // Disable copying, so that moved keys start cold and the hashes can be compared.
            if let Some(router) = cluster.get_mut("router")
                && router.get("warm").is_none()
            {
                router.put("warm", Value::Boolean(false));
            }
        }
    }
    lost.unless(
        "matrix.case.expected",
        cases.iter().all(|case| case.get("expected").is_none()),
    );
    root.put("phase", Value::Array(phases));
    // Do not overwrite an existing event: `--vary` has already set it for the case that is being run.
    if root.get("event").is_none() {
        root.put("event", event(first).value);
    }
    root.put("vary", table(&origin, vary).value);
}

/// Context for translating old events: the phases' start times, the current request rate and the partitioned
/// nodes.
struct Timeline {
    starts: Vec<(String, Option<Duration>)>,
    rate: f64,
    cut_off: Vec<Value>,
}

impl Timeline {
    fn of(root: &Node) -> Self {
        let mut at = Some(Duration::ZERO);
        let phases = root.get("phase").map_or(&[][..], Node::items);
        let start = |phase: &Node| {
            let begins = at;
            at = at.and_then(|at| Some(at + time_of(phase.get("duration"))?));
            let name = phase.get("name").and_then(Node::text).unwrap_or_default();
            (name.to_owned(), begins)
        };
        Self {
            starts: phases.iter().map(start).collect(),
            rate: root
                .get("load")
                .and_then(|load| load.get("rate")?.number())
                .unwrap_or(RATE),
            cut_off: Vec::new(),
        }
    }

    /// Returns the event time that is `after` later than `moment`. It counts from the run's start if possible,
    /// because it may fall beyond the end of the phase.
    fn later(&self, moment: &str, after: Duration) -> String {
        let (phase, offset) = moment.split_once('+').unwrap_or((moment, "0s"));
        let Ok(offset) = quantity::time(offset) else {
            return moment.to_owned();
        };
        let start = match phase.trim() {
            "t" => Some(Duration::ZERO),
            name => self
                .starts
                .iter()
                .find(|(phase, _)| phase == name)
                .and_then(|(_, start)| *start),
        };
        match start {
            Some(start) => format!("t+{}", amount::time_text(start + offset + after)),
            None => format!("{phase}+{}", amount::time_text(offset + after)),
        }
    }

    fn translate(&mut self, mut event: Node, lost: &mut Lost) -> Vec<Node> {
        let origin = event.origin.clone();
        let name = event
            .get("do")
            .and_then(Node::text)
            .unwrap_or_default()
            .to_owned();
        let now = |event: &mut Node, name: &str| event.put("do", text(name));
        let usually = |event: &mut Node, key: &str, value: &str| {
            if event.get(key).is_none() {
                event.put(key, text(value));
            }
        };
        match name.as_str() {
            "kill_node" => {
                drop(event.take("signal"));
                now(&mut event, "stop_node");
            }
            "restart_node" => {
                usually(&mut event, "down", "1s");
                now(&mut event, "stop_node");
            }
            "rolling_restart" => {
                drop_setting(&mut event, "batch", "1", "rolling_restart: batch", lost);
                usually(&mut event, "down", "1s");
                usually(&mut event, "gap", "10s");
                event.put("each", Value::Boolean(true));
                now(&mut event, "stop_node");
            }
            "drain_node" => {
                drop(event.take("copy"));
                let over = take(&mut event, "over").map_or_else(|| text("60s"), |over| over.value);
                event.put("drain", over);
                now(&mut event, "remove_node");
            }
            "replace_node" => drop(event.take("spare")),
            "flush" => drop_setting(&mut event, "delay", "0s", "flush: delay", lost),
            "flush_node" => {
                usually(&mut event, "node", "last");
                now(&mut event, "flush");
            }
            "warmup_route" => {
                drop(event.take("from"));
                drop_setting(&mut event, "count", "", "warmup_route: count", lost);
                drop_setting(&mut event, "exptime", "keep", "warmup_route: exptime", lost);
            }
            "partition" => {
                if let Some(replica) = take(&mut event, "replica") {
                    event.put("node", replica.value);
                }
                drop_setting(&mut event, "direction", "both", "partition: direction", lost);
                let mode = take_text(&mut event, "mode").unwrap_or_default();
                match mode.strip_prefix("delay:") {
                    Some(delay) => event.put("delay", text(delay)),
                    None => lost.unless("partition: mode", matches!(mode.as_str(), "" | "drop")),
                }
                usually(&mut event, "node", "last");
                self.cut_off
                    .extend(event.get("node").map(|node| node.value.clone()));
                now(&mut event, "network");
            }
            "heal" => {
                let healed = match take(&mut event, "node") {
                    Some(node) => vec![node.value],
                    None => std::mem::take(&mut self.cut_off),
                };
                let heal = |node: Value| {
                    let mut event = event.clone();
                    event.put("node", node);
                    event.put("delay", text("0s"));
                    event.put("do", text("network"));
                    event
                };
                return healed.into_iter().map(heal).collect();
            }
            "slow_node" => {
                if let Some(until) = take(&mut event, "until") {
                    event.put("lasts", until.value);
                }
                now(&mut event, "network");
            }
            "expire_hot" => {
                let key = take_text(&mut event, "key").unwrap_or_default();
                let rank = key.strip_prefix("rank:").and_then(|rank| rank.parse().ok());
                event.put("rank", Value::Integer(rank.unwrap_or(1)));
                now(&mut event, "expire");
            }
            "sync_expiry" => {
                drop_setting(&mut event, "fraction", "1.0", "sync_expiry: fraction", lost);
                now(&mut event, "expire");
            }
            "popularity_shift" => {
                drop(event.take("reshuffle"));
                now(&mut event, "popularity");
            }
            "rate" => {
                if let Some(to) = take(&mut event, "to") {
                    self.rate = to.number().unwrap_or(self.rate);
                    event.put("rate", to.value);
                }
                now(&mut event, "load");
            }
            "shed" => {
                let share = take(&mut event, "fraction")
                    .and_then(|share| share.number())
                    .unwrap_or(0.0);
                let time = |event: &mut Node, key, usual| {
                    time_of(take(event, key).as_ref()).unwrap_or(Duration::from_secs(usual))
                };
                let over = time(&mut event, "over", 30);
                let ramp = time(&mut event, "ramp", 10);
                let at = event.get("at").and_then(Node::text).unwrap_or_default();
                let back = vec![
                    ("at", Value::String(self.later(at, over))),
                    ("do", text("load")),
                    ("rate", Value::Float(self.rate)),
                    ("over", Value::String(amount::time_text(ramp))),
                ];
                event.put("rate", Value::Float((self.rate * (1.0 - share)).max(1.0)));
                now(&mut event, "load");
                return vec![event, table(&origin, back)];
            }
            "http" => {
                let part = |event: &mut Node, key| take_text(event, key).unwrap_or_default();
                let url = part(&mut event, "url");
                let method = part(&mut event, "method");
                let body = part(&mut event, "body");
                let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
                let method = match (method.as_str(), body.is_empty()) {
                    ("", true) => "GET",
                    ("", false) => "POST",
                    (method, _) => method,
                };
                let data = if body.is_empty() {
                    String::new()
                } else {
                    format!(" --data-binary {}", quoted(&body))
                };
                let command = format!("curl -fsS -X {}{data} {}", quoted(method), quoted(&url));
                event.put("cmd", Value::String(command));
                now(&mut event, "exec");
            }
            _ => {}
        }
        vec![event]
    }
}

/// Translates an old threshold. Returns false if its metric is no longer measured, so that the threshold must
/// be dropped.
fn translate_threshold(threshold: &mut Node, lost: &mut Lost) -> bool {
    drop_setting(threshold, "for", "", "threshold: for", lost);
    drop_setting(threshold, "abort", "false", "threshold: abort", lost);
    let Some(expression) = threshold.get("expr").and_then(Node::text).map(str::to_owned) else {
        return true;
    };
    if metrics::is_unmeasured(&expression) {
        lost.add(&format!("the threshold `{expression}`"));
        return false;
    }
    let today = metrics::expression(&expression);
    if today != expression {
        threshold.put("expr", Value::String(today));
    }
    true
}
