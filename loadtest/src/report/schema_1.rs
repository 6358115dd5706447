//! Converts a `run.json` of schema version 1 to the current `Outcome`.

use serde_json::{Map, Value, json};

use crate::measure::outcome::{Outcome, SCHEMA_VERSION};

/// The old `run.json` schema version that this module converts.
pub(crate) const SCHEMA: u64 = 1;

/// Converts a run in the old [`SCHEMA`] to an `Outcome`.
///
/// # Errors
/// A field has the wrong type for that schema.
pub(crate) fn read(old: &Value) -> Result<Outcome, serde_json::Error> {
    let thresholds = each(&old["thresholds"], |threshold| {
        let end = if threshold["passed"] == true {
            "held"
        } else {
            "failed"
        };
        json!({ "expr": threshold["expr"], "why": threshold["why"], "detail": threshold["detail"], "end": end })
    });
    let generator = &old["generator"];
    let late = match (generator["valid"].as_bool(), generator["why"].as_str()) {
        (Some(false), why) => Value::from(why.unwrap_or("the load generator was late")),
        _ => Value::Null,
    };
    let examples = [list(&old["mismatch_examples"]), list(&old["stale_examples"])].concat();
    let new = json!({
        "schema": SCHEMA_VERSION,
        "scenario": old["scenario"],
        "description": old["description"],
        "seed": old["seed"],
        "started_unix_seconds": old["started_unix_seconds"],
        "elapsed_seconds": old["elapsed_seconds"],
        "interrupted": old["interrupted"],
        "cluster": cluster(&old["cluster"]),
        "workload": old["workload"]["describe"].as_str().unwrap_or_default(),
        "environment": environment(&old["environment"]),
        "measured": measured(old),
        "predicted": predicted(old),
        "series": each(&old["series"], row),
        "windows": each(&old["request_series"], row),
        "nodes": each(&old["nodes"], Value::clone),
        "generator": { "late": late, "cpu_seconds": generator["cpu_seconds"] },
        "examples": examples,
        "probes": each(&old["search"]["probes"], Value::clone),
        "thresholds": thresholds,
    });
    serde_json::from_value(without_null(new))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn each(value: &Value, of: impl Fn(&Value) -> Value) -> Value {
    list(value).iter().map(of).collect()
}

/// Removes null fields so that deserialization uses their defaults.
fn without_null(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(
                fields
                    .map(|(key, value)| (key, without_null(value)))
                    .collect::<Map<_, _>>(),
            )
        }
        Value::Array(items) => items.into_iter().map(without_null).collect(),
        value => value,
    }
}

fn cluster(old: &Value) -> String {
    let through = if old["router"] == true {
        ", through a router"
    } else {
        ""
    };
    format!(
        "{} nodes, {}{through}",
        list(&old["nodes"]).len(),
        old["hash"].as_str().unwrap_or("?")
    )
}

fn environment(old: &Value) -> String {
    let text = |key: &str| old[key].as_str().unwrap_or("?");
    format!(
        "loadtest {}, {} × {}; {}",
        text("loadtest_version"),
        old["cpus"],
        text("cpu_model"),
        text("command")
    )
}

fn count(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn totals(old: &Value) -> Value {
    let mut new = old.clone();
    // Schema 1 included timeouts in the error count, so subtract them.
    new["errors"] = count(&old["errors"])
        .saturating_sub(count(&old["timeouts"]))
        .into();
    new["backend_failed"] = old["backend_timeouts"].clone();
    new
}

/// Copies a phase's latencies from the old run into `new`. An empty phase name means the whole run.
fn span(old: &Value, phase: &str, mut new: Value) -> Value {
    let latency = list(&old["latency"]).iter().find(|row| row["phase"] == phase);
    if let Some(latency) = latency {
        for (of, name) in [("response", "latency"), ("service", "service"), ("lag", "lag")] {
            new[name] = latency[of].clone();
        }
    }
    new
}

fn measured(old: &Value) -> Value {
    let phase = |phase: &Value| {
        let name = phase["name"].as_str().unwrap_or_default();
        let new = json!({
            "name": name,
            "kind": phase["kind"],
            "start_seconds": phase["start_seconds"],
            "end_seconds": phase["end_seconds"],
            "totals": totals(&phase["totals"]),
            "hit_rate_min": phase["hit_rate_min"],
            "hit_rate_max": phase["hit_rate_max"],
            "is_steady": phase["is_warm"],
            "backend_peak": phase["backend_peak"],
        });
        span(old, name, new)
    };
    let of_phases = |key: &str, pick: fn(f64, f64) -> f64| {
        let values = list(&old["phases"])
            .iter()
            .filter_map(|phase| phase[key].as_f64());
        values.reduce(pick)
    };
    let run = json!({
        "end_seconds": old["elapsed_seconds"],
        "totals": totals(&old["totals"]),
        "hit_rate_min": of_phases("hit_rate_min", f64::min),
        "hit_rate_max": of_phases("hit_rate_max", f64::max),
        "backend_peak": of_phases("backend_peak", f64::max),
    });
    json!({
        "run": span(old, "", run),
        "phases": each(&old["phases"], phase),
        "events": events(old),
        "metastable": old["generator"]["metastable"],
    })
}

fn recovery(old: &Value) -> Value {
    match old["state"].as_str() {
        Some("after") => json!({ "state": "after", "seconds": old["seconds"], "gets": old["requests"] }),
        Some("never") => json!({ "state": "never" }),
        _ => json!({ "state": "unknown" }),
    }
}

/// Converts the old run's events. Each case of an old hash comparison was a run with one event, and becomes
/// an event too.
fn events(old: &Value) -> Vec<Value> {
    let event = |card: &Value| {
        let moved = ["remap_all", "remap_measured", "remap_predicted"]
            .iter()
            .map(|from| &card[from]["key_fraction"])
            .find(|share| share.is_number());
        json!({
            "action": card["action"],
            "label": card["label"],
            "phase": card["phase"],
            "at_seconds": card["at_seconds"],
            "at_get": card["at_request"],
            "error": card["error"],
            "remapped": moved,
            "baseline": card["warm"],
            "after": {
                "minimum": card["low"],
                "recovery": recovery(&card["recovery_95"]),
                "recovery_95": recovery(&card["recovery_95"]),
                "excess_misses": card["miss_debt"],
            },
            "first_1k": card["first_1k"],
            "first_5k": card["first_5k"],
            "first_20k": card["first_20k"],
        })
    };
    let case = |case: &Value| {
        json!({
            "action": case["event"],
            "label": format!("{} under {}", case["event"].as_str().unwrap_or("?"), case["hash"].as_str().unwrap_or("?")),
            "remapped": case["remap_all"]["key_fraction"],
            "baseline": case["warm"],
            "after": { "minimum": case["first_5k"] },
            "first_5k": case["first_5k"],
            "first_20k": case["first_20k"],
        })
    };
    let cases = list(&old["cases"]).iter().map(case);
    list(&old["events"]).iter().map(event).chain(cases).collect()
}

/// Converts the old run's predictions. Schema 1 had predictions only for events.
fn predicted(old: &Value) -> Value {
    let event = |card: &Value| {
        let theory = &card["predicted"];
        theory["low"].is_number().then(|| {
            json!({
                "action": card["action"],
                "label": card["label"],
                "phase": card["phase"],
                "at_seconds": card["at_seconds"],
                "at_get": card["at_request"],
                "remapped": card["remap_predicted"]["key_fraction"],
                "baseline": card["warm"],
                "after": { "minimum": theory["low"] },
                "first_1k": theory["first_1k"],
                "first_5k": theory["first_5k"],
                "first_20k": theory["first_20k"],
            })
        })
    };
    let events: Vec<Value> = list(&old["events"]).iter().filter_map(event).collect();
    if events.is_empty() {
        return Value::Null;
    }
    let phases = each(
        &old["phases"],
        |phase| json!({ "name": phase["name"], "kind": phase["kind"] }),
    );
    json!({ "phases": phases, "events": events })
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts of a second"
)]
fn row(old: &Value) -> Value {
    let seconds = old["seconds"].as_f64().unwrap_or(1.0);
    let per_second = |key: &str| (old[key].as_f64().unwrap_or(0.0) * seconds).round().max(0.0) as u64;
    json!({
        "t": old["t"],
        "seconds": old["seconds"],
        "first_get": old["first_request"],
        "phase": old["phase"],
        "offered": per_second("rate_offered"),
        "done": per_second("rate_done"),
        "hits": old["hits"],
        "misses": old["misses"],
        "failed": count(&old["errors"]) + count(&old["dropped"]),
        "stale": old["stale"],
        "misses_by_reason": old["misses_by_reason"],
        "predicted": old["predicted"],
        "backend_reads": per_second("backend_rate"),
        "backend_queue": old["backend_queue"],
        "p50_us": old["p50_us"],
        "p99_us": old["p99_us"],
    })
}

#[cfg(test)]
mod tests {
    use super::read;
    use crate::measure::metrics::{View, find};
    use crate::measure::outcome::ThresholdEnd;

    #[test]
    fn a_run_of_an_earlier_release_has_its_figures() {
        let old = serde_json::from_str(include_str!("../../tests/run-of-schema-1.json")).unwrap();
        let outcome = read(&old).unwrap();
        let value = |phase: &str, name: &str| {
            find(name)
                .unwrap()
                .value(&View::of(&outcome, phase, false).unwrap())
        };
        assert_eq!(value("", "hit_rate"), outcome.measured.run.totals.hit_rate());
        assert!(value("", "hit_rate").unwrap() > 0.5 && value("", "p99").unwrap() > 0.0);
        assert_eq!(outcome.measured.phases.len(), 3);
        assert!(value("resize", "baseline").is_some() && value("resize", "remapped").is_some());
        assert!(
            outcome
                .thresholds
                .iter()
                .all(|threshold| threshold.end == ThresholdEnd::Held)
        );
        assert_eq!(outcome.series.len(), 2);
    }
}
