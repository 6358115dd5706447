use miss_reason::{ByReason, Reason};

use crate::{Counted, History, Kind, Measure, Point, Range, SUBJECTS_MAX, Subject, Tone};

const START: u64 = 1_766_584_800;

fn subject(name: &str) -> Subject {
    Subject::new(Kind::Server, name)
}

fn point(requests: f64) -> Point {
    Point::default()
        .with(Measure::Requests, requests)
        .with(Measure::Hits, requests * 0.9)
        .with(Measure::Misses, requests * 0.1)
        .with(Measure::Slow, requests / 1e6)
}

/// The requests per second of the first series, in a range.
fn requests(history: &History, range: Range) -> Vec<Option<f64>> {
    let view = serde_json::to_value(history.view(range)).unwrap();
    let values = view["series"][0]["requests_per_second"].as_array().unwrap();
    values.iter().map(serde_json::Value::as_f64).collect()
}

#[test]
fn an_hour_becomes_steps_of_a_day_and_of_a_week() {
    let mut history = History::default();
    for step in 0..1000 {
        let at = START + 10 * step;
        assert!(history.is_due(at));
        history.record(at, [(subject("a"), point(if step < 500 { 1.0 } else { 2.0 }))]);
        assert!(!history.is_due(at + 9));
    }
    let hour = requests(&history, Range::Hour);
    assert_eq!((hour.len(), hour[0], hour[359]), (360, Some(2.0), Some(2.0)));
    let day: Vec<f64> = requests(&history, Range::Day).into_iter().flatten().collect();
    // The view of the day has 33 complete time steps of 30 points each, plus the current step.
    assert_eq!((day.len(), day[0], day[33]), (34, 1.0, 2.0));
    assert!((day[16] - 1.333).abs() < 0.01, "{}", day[16]);
    let week: Vec<f64> = requests(&history, Range::Week).into_iter().flatten().collect();
    assert_eq!((week.len(), week[0], week[5]), (6, 1.0, 2.0));
    let view = serde_json::to_value(history.view(Range::Hour)).unwrap();
    assert_eq!(view["series"][0]["hit_rate"][5], 0.9);
    assert_eq!(view["series"][0]["p99_seconds"][5], 2e-6);
    assert!(view["series"][0]["memory_bytes"][5].is_null());
}

#[test]
fn a_pause_leaves_a_gap_and_recording_survives_a_clock_set_back() {
    let mut history = History::default();
    let mut record = |at| {
        history.record(at, [(subject("a"), point(5.0))]);
        let known = requests(&history, Range::Hour);
        (known.iter().flatten().count(), known.last().copied().flatten())
    };
    assert_eq!(record(START), (1, Some(5.0)));
    assert_eq!(record(START + 100), (2, Some(5.0)));
    assert_eq!(record(START + 50), (2, Some(5.0)));
    assert_eq!(record(START + 7200), (1, Some(5.0)));
    assert_eq!(record(START + 900_000_000), (1, Some(5.0)));
    assert_eq!(record(0), (1, Some(5.0)));
}

#[test]
fn memory_has_a_limit_and_servers_that_left_make_room() {
    let mut history = History::default();
    let many =
        |from: usize| (from..from + 2 * SUBJECTS_MAX).map(|name| (subject(&name.to_string()), point(1.0)));
    history.record(START, many(0));
    history.record(START + 10, many(0));
    assert_eq!(history.series.len(), SUBJECTS_MAX);
    assert_eq!(history.series[1].subject.name, "1");
    history.record(START + 100, many(1000));
    history.record(START + 130, many(1000));
    assert!(history.series.iter().all(|series| series.subject.name.len() == 4));
    for number in 0..5000 {
        let text = format!("{number}{}", "é".repeat(200));
        history.mark_with_cost(START + number, Tone::Bad, &text, &text);
    }
    history.record_reasons(ByReason::default());
    let longest = |series: &mut crate::Series| series.subject.name = "n".repeat(255);
    history.series.iter_mut().for_each(longest);
    assert!(history.to_bytes().len() < 1 << 20, "{}", history.to_bytes().len());
}

#[test]
fn an_event_that_occurs_again_and_again_is_counted() {
    let mut history = History::default();
    for at in (0..=55).step_by(5).chain([2000]) {
        history.mark(START + at, Tone::Bad, "cache2 does not answer");
        history.mark(START + at, Tone::Good, "cache2 answers again");
    }
    let found: Vec<(u64, u32)> = history
        .marks()
        .iter()
        .map(|mark| (mark.at - START, mark.times))
        .collect();
    let single = Vec::from_iter((0..=40).step_by(5).flat_map(|at| [(at, 1); 2]));
    assert_eq!(found[..18], single);
    assert_eq!(found[18..], [(45, 3), (45, 3), (2000, 1), (2000, 1)]);
}

#[test]
fn each_of_an_operators_restarts_has_its_own_time_and_cost() {
    let mut history = History::default();
    let restarts = [0, 60, 120, 180, 240, 300].map(|at| START + at);
    for at in restarts {
        history.mark_with_cost(at, Tone::Warn, "b restarted empty", "restart");
    }
    let found = Vec::from_iter(history.marks().iter().map(|mark| (mark.at, mark.times)));
    assert_eq!(found, restarts.map(|at| (at, 1)));
}

#[test]
fn reasons_are_kept_for_a_week() {
    let mut history = History::default();
    for step in 0..6 * 8640 {
        history.record(START + 10 * step, []);
        let main = if step < 8640 {
            Reason::Expired
        } else {
            Reason::Evicted
        };
        history.record_reasons(ByReason::from_fn(|reason| if reason == main { 3.0 } else { 0.0 }));
    }
    let view = serde_json::to_value(history.view(Range::Week)).unwrap();
    let steps_with = |reason: Reason| {
        let rates = view["reasons"][reason as usize]["misses_per_second"]
            .as_array()
            .unwrap();
        rates.iter().filter(|rate| **rate == 3.0).count()
    };
    assert_eq!([Reason::Expired, Reason::Evicted].map(steps_with), [48, 5 * 48]);
}

#[test]
fn a_cost_stays_with_its_event_while_older_ones_make_room() {
    let mut history = History::default();
    let first = history.mark_with_cost(START, Tone::Warn, "first", "flush");
    let second = history.mark_with_cost(START, Tone::Warn, "second", "flush");
    (0..255).for_each(|number| history.mark(START, Tone::Plain, number.to_string()));
    assert_eq!(history.cost_mut(first), None);
    assert_eq!(history.cost_mut(second).unwrap().0.text, "second");
}

#[test]
fn counters_that_were_reset_give_no_rate() {
    let before = Counted {
        requests: 100,
        hits: 50,
        ..Counted::default()
    };
    let now = Counted {
        requests: 200,
        hits: 10,
        ..Counted::default()
    };
    let rates = now.rates(&before, 10.0);
    assert_eq!(
        (rates.get(Measure::Requests), rates.get(Measure::Hits)),
        (Some(10.0), Some(0.0))
    );
}

#[test]
fn a_file_gives_back_the_same_history_or_none() {
    let directory = tempfile::tempdir().unwrap();
    assert_eq!(crate::load(directory.path()).unwrap(), None);
    let mut history = History::default();
    history.record(
        START,
        [
            (subject("é"), point(7.0)),
            (Subject::new(Kind::All, ""), point(8.0)),
        ],
    );
    history.mark(START, Tone::Warn, "a configuration with an error");
    let restart = history.mark_with_cost(START, Tone::Warn, "b restarted empty", "restart");
    let (_, cost) = history.cost_mut(restart).unwrap();
    cost.hits_lost = 12_400;
    cost.failed_requests = 52;
    cost.about = "b".to_owned();
    cost.normal_after_seconds = Some(180);
    history.record_reasons(ByReason::from_fn(|_| 2.0));
    crate::save(directory.path(), &history).unwrap();
    crate::save(directory.path(), &history).unwrap();
    assert_eq!(crate::load(directory.path()).unwrap(), Some(history.clone()));
    let file = directory.path().join("history");
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&file, &bytes).unwrap();
    assert!(crate::load(directory.path()).is_err());
}

#[test]
fn a_file_of_format_1_opens_whole() {
    let bytes = include_bytes!("../../../tests/stored/history-1/history");
    let history = History::from_bytes(bytes).unwrap();
    // Format 2 has the same fields after its number, and then its own.
    let from = b"hearth history\n".len() + 4;
    let to = bytes.len() - 4;
    assert_eq!(history.to_bytes()[from..to], bytes[from..to]);
    let view = serde_json::to_value(history.view(Range::Hour)).unwrap();
    assert!(
        view["series"][0]["hit_rate"]
            .as_array()
            .unwrap()
            .contains(&0.5.into())
    );
    assert!(history.marks_with_costs().map(|(_, cost)| cost).eq([None, None]));
}

#[test]
fn a_file_of_format_2_without_failed_requests_opens_whole() {
    let bytes = include_bytes!("../../../tests/stored/history-2/history");
    let history = History::from_bytes(bytes).unwrap();
    let content = &bytes[..bytes.len() - 4];
    assert!(history.to_bytes().starts_with(content));
    let costs = Vec::from_iter(history.marks_with_costs().filter_map(|(_, cost)| cost));
    assert!(
        costs
            .iter()
            .any(|cost| cost.kind() == "outage" && cost.hits_lost > 0)
    );
    assert!(
        costs
            .iter()
            .all(|cost| cost.failed_requests == 0 && cost.about.is_empty())
    );
}

#[test]
fn the_largest_history_fits_into_a_file() {
    let mut history = History::default();
    let subjects = (0..SUBJECTS_MAX).map(|number| (subject(&format!("{number:0255}")), point(1.0)));
    history.record(START, subjects);
    history.record_reasons(ByReason::default());
    for number in 0..crate::MARKS_MAX {
        let mark = history.mark_with_cost(START, Tone::Bad, format!("{number:0200}"), &"k".repeat(24));
        history.cost_mut(mark).unwrap().1.about = "a".repeat(128);
    }
    let directory = tempfile::tempdir().unwrap();
    crate::save(directory.path(), &history).unwrap();
    assert!(crate::load(directory.path()).unwrap() == Some(history));
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_and_times_cause_no_panic(
        mut bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..200),
        times in proptest::collection::vec(0_u64..u64::MAX, 0..20),
    ) {
        let checksum = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        let _ = History::from_bytes(&bytes);
        let mut history = History::default();
        for at in times {
            history.record(at, [(subject("a"), point(1.0))]);
            let _ = (history.view(Range::Day), history.view(Range::Week));
        }
    }
}

#[test]
fn an_alert_is_marked_once_when_its_condition_has_lasted() {
    let mut history = History::default();
    for step in 0..500 {
        // First one minute of errors, too short for an alert. Later, ten minutes of errors, misses and high
        // latency.
        let is_bad = (400..460).contains(&step);
        let errors = if is_bad || (100..106).contains(&step) {
            20.0
        } else {
            0.0
        };
        let figures = point(1000.0).with(Measure::Errors, errors);
        let figures = match is_bad {
            true => figures.with(Measure::Misses, 400.0).with(Measure::Slow, 0.2),
            false => figures,
        };
        let subjects = [Subject::new(Kind::All, ""), subject("a")];
        history.record(START + 10 * step, subjects.map(|subject| (subject, figures)));
    }
    let marks: Vec<_> = history.marks().iter().collect();
    let steps: Vec<u64> = marks.iter().map(|mark| (mark.at - START) / 10).collect();
    assert_eq!(steps, [411, 411, 429], "{marks:?}");
    for (mark, words) in marks.iter().zip(["fail", "hit rate", "a is slow"]) {
        assert!(mark.text.contains(words), "{marks:?}");
    }
}
