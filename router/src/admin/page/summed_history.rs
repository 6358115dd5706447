//! Adds up the charts of several routers. Each has the form of `GET /history`.

use serde_json::{Value, json};

type Combine = fn(f64, f64) -> f64;

/// How the figures of two routers combine. Memory and evictions are the servers' own, and equal at all routers.
const FIGURES: [(&str, Combine); 6] = [
    ("requests_per_second", |one, other| one + other),
    ("hits_per_second", |one, other| one + other),
    ("misses_per_second", |one, other| one + other),
    ("errors_per_second", |one, other| one + other),
    ("p50_seconds", f64::max),
    ("p99_seconds", f64::max),
];

/// Adds the clients of the router with the charts `other` to `sum`. The events stay those of `sum`.
pub(super) fn add_history(sum: &mut Value, other: &Value) {
    let first_step = |view: &Value| {
        view["first_unix"]
            .as_i64()?
            .checked_div(view["step_seconds"].as_i64()?)
    };
    let Some(shift) = first_step(sum)
        .zip(first_step(other))
        .map(|(own, theirs)| own.saturating_sub(theirs))
    else {
        return;
    };
    for series in sum["series"].as_array_mut().into_iter().flatten() {
        let mut theirs = other["series"].as_array().into_iter().flatten();
        if let Some(theirs) =
            theirs.find(|one| one["kind"] == series["kind"] && one["name"] == series["name"])
        {
            add_series(series, theirs, shift);
        }
    }
    for reason in sum["reasons"].as_array_mut().into_iter().flatten() {
        let mut theirs = other["reasons"].as_array().into_iter().flatten();
        if let Some(theirs) = theirs.find(|one| one["reason"] == reason["reason"]) {
            add_steps(
                &mut reason["misses_per_second"],
                &theirs["misses_per_second"],
                shift,
                |one, other| one + other,
            );
        }
    }
}

/// Step `i` of `values` is step `i + shift` of `theirs`.
fn add_steps(values: &mut Value, theirs: &Value, shift: i64, combine: Combine) {
    let theirs = theirs.as_array().map_or(&[][..], Vec::as_slice);
    for (value, step) in values.as_array_mut().into_iter().flatten().zip(shift..i64::MAX) {
        let Ok(step) = usize::try_from(step) else { continue };
        match theirs.get(step).and_then(Value::as_f64) {
            Some(theirs) => *value = json!(value.as_f64().map_or(theirs, |own| combine(own, theirs))),
            // The other router is about to record this step. Without it, the chart would end in a fall.
            None if step == theirs.len() => *value = Value::Null,
            None => {}
        }
    }
}

fn add_series(series: &mut Value, theirs: &Value, shift: i64) {
    for (field, combine) in FIGURES {
        add_steps(&mut series[field], &theirs[field], shift, combine);
    }
    let steps = 0..series["hits_per_second"].as_array().map_or(0, Vec::len);
    let hit_rate = steps.map(|step| {
        let hits = series["hits_per_second"][step].as_f64()?;
        let gets = hits + series["misses_per_second"][step].as_f64()?;
        (gets > 0.0).then(|| hits / gets)
    });
    series["hit_rate"] = json!(hit_rate.collect::<Vec<_>>());
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::add_history;

    fn view(first_unix: u64, hits: &Value, misses: &Value) -> Value {
        let series = json!({"kind": "all", "name": "", "hits_per_second": hits, "misses_per_second": misses});
        json!({"first_unix": first_unix, "step_seconds": 10, "series": [series]})
    }

    #[test]
    fn steps_of_the_same_time_are_added_and_one_that_a_router_has_yet_to_record_is_left_out() {
        let mut sum = view(1010, &json!([null, 10, 10, 10]), &json!([null, 0, 0, 0]));
        add_history(
            &mut sum,
            &view(1000, &json!([9, 1, null, 0]), &json!([9, 1, null, 30])),
        );
        assert_eq!(sum["series"][0]["hit_rate"], json!([0.5, 1.0, 0.25, null]));
    }
}
