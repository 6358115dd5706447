//! Adds up the charts of several routers, and marks the steps that lack some. Each has the form of `GET /history`.

use serde_json::{Value, json};
use service::history::Machines;

use crate::recorder::SHARED_SAVE_SECONDS;

type Combine = fn(f64, f64) -> f64;

const ADD: Combine = |one, other| one + other;
/// How the figures of two routers combine. Memory and evictions are the servers' own, and equal at all routers.
const OF_CLIENTS: [(&str, Combine); 6] = [
    ("requests_per_second", ADD),
    ("hits_per_second", ADD),
    ("misses_per_second", ADD),
    ("errors_per_second", ADD),
    ("p50_seconds", f64::max),
    ("p99_seconds", f64::max),
];
const OF_SERVERS: [&str; 2] = ["memory_bytes", "evictions_per_second"];
const MISSING: &str = "missing_routers";

fn steps(values: &Value) -> &[Value] {
    values.as_array().map_or(&[], Vec::as_slice)
}

/// Step `i` of `view` is step `i + shift` of `other`.
fn shift(view: &Value, other: &Value) -> Option<i64> {
    let first_step = |view: &Value| {
        view["first_unix"]
            .as_i64()?
            .checked_div(view["step_seconds"].as_i64()?)
    };
    Some(first_step(view)?.saturating_sub(first_step(other)?))
}

/// Each value of `values` with the number of its step in a view that is shifted.
fn shifted(values: &mut Value, shift: i64) -> impl Iterator<Item = (&mut Value, usize)> {
    let pairs = values.as_array_mut().into_iter().flatten().zip(shift..i64::MAX);
    pairs.filter_map(|(value, step)| Some((value, usize::try_from(step).ok()?)))
}

/// Calls `work` with each line of `view` that counts clients, the same line of `other`, and how two values combine.
fn each_line(view: &mut Value, other: &Value, mut work: impl FnMut(&mut Value, &[Value], Combine)) {
    for series in view["series"].as_array_mut().into_iter().flatten() {
        let theirs = same_series(series, other);
        for (field, combine) in OF_CLIENTS {
            work(&mut series[field], steps(&theirs[field]), combine);
        }
    }
    for reason in view["reasons"].as_array_mut().into_iter().flatten() {
        let theirs = steps(&other["reasons"])
            .iter()
            .find(|one| one["reason"] == reason["reason"]);
        let theirs = theirs.map_or(&[][..], |theirs| steps(&theirs["misses_per_second"]));
        work(&mut reason["misses_per_second"], theirs, ADD);
    }
}

fn same_series<'v>(series: &Value, view: &'v Value) -> &'v Value {
    let mut all = steps(&view["series"]).iter();
    all.find(|one| one["kind"] == series["kind"] && one["name"] == series["name"])
        .unwrap_or(&Value::Null)
}

fn update_hit_rates(view: &mut Value) {
    for series in view["series"].as_array_mut().into_iter().flatten() {
        let gets = steps(&series["hits_per_second"])
            .iter()
            .zip(steps(&series["misses_per_second"]));
        let rates = gets.map(|(hits, misses)| {
            let hits = hits.as_f64()?;
            let misses = misses.as_f64()?;
            (hits + misses > 0.0).then(|| hits / (hits + misses))
        });
        series["hit_rate"] = json!(Vec::from_iter(rates));
    }
}

/// Adds the clients of the other routers to `sum`, whose events stay. A router that has not answered is `None`.
///
/// A step that lacks a router has the figures of the rest. It has none while that router is about to record it. Unless the
/// rest are the majority, it also has none at the start of a gap, which a crash may have cut out of the router's history.
pub(super) fn add_up(sum: &mut Value, others: &[Option<Value>]) {
    let length = usize::try_from(sum["steps"].as_u64().unwrap_or(0)).unwrap_or(0);
    let silent = others.iter().filter(|other| other.is_none()).count();
    let mut missing = vec![silent; length];
    let mut is_blank = vec![false; length];
    let mut is_cut_out = vec![false; length];
    let lost_steps = SHARED_SAVE_SECONDS / sum["step_seconds"].as_u64().unwrap_or(1).max(1);
    let parts = others
        .iter()
        .flatten()
        .chain((!others.is_empty()).then_some(&*sum));
    for (part, shift) in parts.filter_map(|part| Some((part, shift(sum, part)?))) {
        let requests = steps(&same_series(&json!({"kind": "all", "name": ""}), part)["requests_per_second"]);
        let mut gap = None;
        for (place, step) in (shift..i64::MAX).take(length).enumerate() {
            let Ok(step) = usize::try_from(step) else { continue };
            match (requests.get(step), &mut gap) {
                (Some(Value::Number(_)), _) => gap = Some(0),
                (Some(_), Some(steps)) => {
                    missing[place] += 1;
                    is_cut_out[place] |= lost_steps > 0 && *steps <= lost_steps;
                    *steps += 1;
                }
                (None, _) if step == requests.len() => is_blank[place] = true,
                _ => {}
            }
        }
    }
    for (place, missing) in missing.iter().enumerate() {
        is_blank[place] |= is_cut_out[place] && 2 * missing > others.len();
    }
    for other in others.iter().flatten() {
        let Some(shift) = shift(sum, other) else { continue };
        each_line(sum, other, |values, theirs, combine| {
            for (value, step) in shifted(values, shift) {
                if let Some(theirs) = theirs.get(step).and_then(Value::as_f64) {
                    *value = json!(value.as_f64().map_or(theirs, |own| combine(own, theirs)));
                }
            }
        });
    }
    each_line(sum, &Value::Null, |values, _, _| {
        let blank = shifted(values, 0).filter(|(_, step)| is_blank.get(*step) == Some(&true));
        blank.for_each(|(value, _)| *value = Value::Null);
    });
    update_hit_rates(sum);
    sum[MISSING] = json!(missing);
}

/// Replaces each step of `sum` that a member has recorded for its cluster, and adds the state of the machines.
pub(super) fn prefer_recorded(sum: &mut Value, recorded: &Value, machines: &[Option<Machines>]) {
    let Some(shift) = shift(sum, recorded) else { return };
    // The step after the last recorded one is about to be recorded.
    let is_taken = |step: usize| machines.get(step).map_or(step == machines.len(), Option::is_some);
    let take = |values: &mut Value, theirs: &[Value]| {
        for (value, step) in shifted(values, shift).filter(|(_, step)| is_taken(*step)) {
            *value = theirs.get(step).cloned().unwrap_or_default();
        }
    };
    each_line(sum, recorded, |values, theirs, _| take(values, theirs));
    for series in sum["series"].as_array_mut().into_iter().flatten() {
        let theirs = same_series(series, recorded);
        for field in OF_SERVERS {
            take(&mut series[field], steps(&theirs[field]));
        }
    }
    update_hit_rates(sum);
    let figures = |of: fn(&Machines) -> f64| {
        Vec::from_iter(machines.iter().map(|machines| json!(machines.as_ref().map(of))))
    };
    take(&mut sum[MISSING], &figures(|point| point.missing));
    let line = |of: fn(&Machines) -> f64| {
        let mut values = json!(vec![Value::Null; steps(&sum[MISSING]).len()]);
        take(&mut values, &figures(of));
        values
    };
    sum["machines"] = json!({
        "servers": line(|point| point.servers),
        "in_sync": line(|point| point.in_sync),
        "memory_bytes": line(|point| point.memory_bytes.round()),
    });
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{MISSING, Machines, add_up, prefer_recorded};

    /// Each letter is a step: `h` has only hits, `m` only misses, and a blank is unknown.
    fn view(first_unix: u64, steps: &str) -> Value {
        let line = |of: &str| {
            let value = |step: char| (step != ' ').then(|| u8::from(of.contains(step)));
            Vec::from_iter(steps.chars().map(value))
        };
        let series = json!({
            "kind": "all", "name": "",
            "hits_per_second": line("h"), "misses_per_second": line("m"), "requests_per_second": line("hm"),
        });
        json!({"first_unix": first_unix, "step_seconds": 10, "steps": steps.len(), "series": [series]})
    }

    /// The hit rate of each step in tens of percent, with `x` for 100 %, and the routers that each lacks.
    fn shown(sum: &Value) -> [String; 2] {
        let digit = |rate: &Value| match rate.as_f64() {
            None => " ".to_owned(),
            Some(rate) => format!("{:.0}", 10.0 * rate).replace("10", "x"),
        };
        let missing = |count: &Value| count.as_f64().unwrap_or(0.0).to_string();
        [
            sum["series"][0]["hit_rate"]
                .as_array()
                .unwrap()
                .iter()
                .map(digit)
                .collect(),
            sum[MISSING].as_array().unwrap().iter().map(missing).collect(),
        ]
    }

    #[test]
    fn steps_of_the_same_time_are_added_and_those_that_lack_a_router_are_marked() {
        for (own, other, expected) in [
            // The other router has yet to record the last step.
            ("hhhh", Some(view(990, "mmmm")), ["555 ", "0000"]),
            ("hhhh", Some(view(1000, "  mm")), ["xx55", "0000"]),
            ("hhhh", Some(view(1000, "m  m")), ["5  5", "0110"]),
            ("h  h", Some(view(1000, "mmmm")), ["5  5", "0110"]),
            (
                "hhhhhhhhhh",
                Some(view(1000, "m        m")),
                ["5       x5", "0111111110"],
            ),
            ("hhhh", None, ["xxxx", "1111"]),
        ] {
            let mut sum = view(1000, own);
            add_up(&mut sum, &[other]);
            assert_eq!(shown(&sum), expected);
        }
    }

    #[test]
    fn the_chart_goes_on_while_most_routers_serve() {
        let mut sum = view(1000, "hhhh");
        add_up(&mut sum, &[Some(view(1000, "m  m")), Some(view(1000, "mm m"))]);
        assert_eq!(shown(&sum), ["35 3", "0120"]);
    }

    #[test]
    fn a_recorded_step_does_not_depend_on_who_answers_now() {
        let mut sum = view(1010, "hhhh");
        add_up(&mut sum, &[None]);
        let step = |missing| {
            Some(Machines {
                missing,
                in_sync: 2.0 - missing,
                ..Machines::default()
            })
        };
        prefer_recorded(&mut sum, &view(1000, "  mm"), &[None, None, step(0.0), step(1.0)]);
        assert_eq!(shown(&sum), ["x00 ", "1010"]);
        assert_eq!(sum["machines"]["in_sync"], json!([null, 2.0, 1.0, null]));
    }
}
