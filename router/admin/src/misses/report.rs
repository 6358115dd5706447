//! The misses by reason and the prices of events, as the page, the metrics and `GET /misses` show them.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use admin_api::misses::{About, Event, EventKind, Misses, Price};
use miss_reason::{ByReason, Cause, Causes, Reason, Tally, add_causes, sentence};
use serde_json::json;
use service::history::{History, MarkId};

/// The hit rate is not back to normal after an event if another one lowers it this many seconds later. An outage ends
/// like that when its server comes back empty.
const HANDOVER_SECONDS: u64 = 10;

const WINDOW: Duration = Duration::from_secs(60);
/// Two routers notice the same event within this many seconds. An idle router asks its servers every ten.
const SAME_EVENT_SECONDS: u64 = 15;

/// Misses by the prefix under which their keys are counted.
pub(crate) type ByPrefix = BTreeMap<Box<[u8]>, ByReason>;

/// What the rounds have found so far.
#[derive(Debug, Default)]
pub(crate) struct Explained {
    /// The misses since the start, by pool and reason.
    pub(super) totals: Tally<(String, Reason)>,
    /// The misses of each round in the last minute.
    recent: VecDeque<(Instant, ByPrefix, Causes)>,
    pub(super) is_server_down: bool,
    /// The events since the start, and the hits that they have cost.
    pub events: BTreeMap<EventKind, (u64, u64)>,
    /// What each of them has hit, while the history has it.
    about: BTreeMap<MarkId, About>,
    /// The requests of clients that have failed during each outage.
    pub(super) failures: BTreeMap<MarkId, u64>,
}

impl Explained {
    pub(super) fn add_event(&mut self, history: &History, (mark, kind, about): (MarkId, EventKind, About)) {
        self.events.entry(kind).or_default().0 += 1;
        self.about.insert(mark, about);
        let oldest = history.mark_ids().next();
        self.about.retain(|mark, _| Some(*mark) >= oldest);
        self.failures.retain(|mark, _| Some(*mark) >= oldest);
    }

    pub(super) fn add_round(&mut self, now: Instant, misses: ByPrefix, causes: Causes) {
        self.recent.retain(|(at, ..)| now < *at + WINDOW);
        self.recent.push_back((now, misses, causes));
    }

    /// The misses of each pool since the start.
    #[expect(clippy::cast_precision_loss, reason = "exact up to 9 quadrillion")]
    pub(crate) fn pools(&self) -> BTreeMap<String, ByReason> {
        let mut pools: BTreeMap<String, ByReason> = BTreeMap::new();
        for ((pool, reason), misses) in self.totals.iter() {
            pools.entry(pool.clone()).or_default()[*reason] = misses as f64;
        }
        pools
    }

    /// The misses per second in the last minute.
    pub(crate) fn recent(&self) -> (ByPrefix, Causes) {
        let seconds = self.recent.front().zip(self.recent.back());
        let seconds = seconds.map_or(0.0, |(first, last)| (last.0 - first.0).as_secs_f64()) + 1.0;
        let mut rates = ByPrefix::new();
        for (prefix, misses) in self.recent.iter().flat_map(|(_, misses, _)| misses) {
            *rates.entry(prefix.clone()).or_default() += misses.times(1.0 / seconds);
        }
        let mut causes = Causes::new();
        for (.., more) in &self.recent {
            add_causes(&mut causes, more, 1.0 / seconds);
        }
        causes.retain(|name, _| self.is_server_down || name != Cause::ServerDown.name());
        (rates, causes)
    }

    /// The answer of this router alone.
    pub(crate) fn report(&self, history: &History, now_unix: u64, gets_per_second: f64) -> Misses {
        let events = history
            .mark_ids()
            .zip(history.marks_with_costs())
            .map(|(id, (mark, cost))| {
                let price = cost.map(|cost| Price {
                    kind: EventKind::named(cost.kind()),
                    hits_lost: cost.hits_lost,
                    failed_requests: self.failures.get(&id).copied().unwrap_or(0),
                    normal_after_seconds: cost.normal_after_seconds.map(u64::from),
                    ..Default::default()
                });
                Event {
                    at: mark.at,
                    text: mark.text.clone(),
                    times: mark.times,
                    price,
                    about: self.about.get(&id).cloned(),
                    more: admin_api::more! {"tone": json!(mark.tone)},
                }
            });
        let mut events = Vec::from_iter(events);
        events.sort_by_key(|event| event.at);
        let (by_prefix, causes_per_second) = self.recent();
        let mut report = Misses {
            now_unix,
            is_complete: true,
            pools: self.pools(),
            per_second: sum(by_prefix.into_values()),
            causes_per_second,
            gets_per_second,
            events,
            ..Default::default()
        };
        put_into_words(&mut report);
        report
    }
}

pub(crate) fn sum(parts: impl IntoIterator<Item = ByReason>) -> ByReason {
    let mut sum = ByReason::default();
    parts.into_iter().for_each(|part| sum += part);
    sum
}

/// Adds the answer of another router. Of its events, only those with a price count.
pub(crate) fn add(sum: &mut Misses, other: Misses) {
    sum.per_second += other.per_second;
    sum.gets_per_second += other.gets_per_second;
    add_causes(&mut sum.causes_per_second, &other.causes_per_second, 1.0);
    for (pool, misses) in other.pools {
        *sum.pools.entry(pool).or_default() += misses;
    }
    let mut unmatched = Vec::from_iter(0..sum.events.len());
    for mut event in other.events {
        let Some(theirs) = &event.price else { continue };
        event.at = event
            .at
            .saturating_add(sum.now_unix)
            .saturating_sub(other.now_unix);
        let apart = |place: &usize| sum.events[*place].at.abs_diff(event.at);
        let same = unmatched
            .iter()
            .copied()
            .filter(|place| sum.events[*place].is_like(&event));
        let Some(place) = same
            .filter(|place| apart(place) <= SAME_EVENT_SECONDS)
            .min_by_key(apart)
        else {
            sum.events.push(event);
            continue;
        };
        unmatched.retain(|other| *other != place);
        let own = sum.events[place].price.get_or_insert_with(|| Price {
            kind: theirs.kind,
            ..Default::default()
        });
        own.normal_after_seconds = match (own.hits_lost, theirs.hits_lost) {
            (_, 0) => own.normal_after_seconds,
            (0, _) => theirs.normal_after_seconds,
            _ => own
                .normal_after_seconds
                .zip(theirs.normal_after_seconds)
                .map(|(one, two)| one.max(two)),
        };
        own.hits_lost = own.hits_lost.saturating_add(theirs.hits_lost);
        own.failed_requests = own.failed_requests.saturating_add(theirs.failed_requests);
    }
    sum.events.sort_by_key(|event| event.at);
    put_into_words(sum);
}

/// Makes one event of each orderly restart.
pub(crate) fn fold_restarts(report: &mut Misses) {
    report.events = super::planned::fold(std::mem::take(&mut report.events));
    put_into_words(report);
}

fn put_into_words(report: &mut Misses) {
    report.sentence = sentence(
        &report.per_second,
        &report.causes_per_second,
        report.gets_per_second,
    );
    // The times in which events have lowered the hit rate.
    let falls = report.events.iter().filter_map(|event| {
        let price = event.price.as_ref().filter(|price| price.hits_lost > 0)?;
        Some(
            event.at
                ..event
                    .at
                    .saturating_add(price.normal_after_seconds.unwrap_or(u64::MAX)),
        )
    });
    let falls = Vec::from_iter(falls);
    for (at, price) in report
        .events
        .iter_mut()
        .filter_map(|event| Some((event.at, event.price.as_mut()?)))
    {
        let is_still_low = |seconds: u64| {
            let after = at.saturating_add(seconds).saturating_add(HANDOVER_SECONDS);
            falls.iter().any(|fall| fall.contains(&after))
        };
        let lost = lost(price.hits_lost, price.failed_requests);
        price.text = match (price.hits_lost, price.normal_after_seconds) {
            (_, None) => format!("{lost} so far"),
            (0, _) => lost,
            (_, Some(0)) => format!("{lost}, too few to lower the hit rate"),
            (_, Some(seconds)) if is_still_low(seconds) => format!("{lost} in {}", lasting(seconds)),
            (_, Some(seconds)) => format!("{lost}, back to normal after {}", lasting(seconds)),
        };
    }
}

/// A failed get is also a lost hit, so the failed requests are named if there are more of them.
pub(super) fn lost(hits: u64, failed_requests: u64) -> String {
    let failed = match failed_requests {
        1 => "1 request failed".to_owned(),
        requests => format!("about {} requests failed", three_digits(requests)),
    };
    let lost = match hits {
        0 if failed_requests > 0 => return failed,
        0 => "no hits lost".to_owned(),
        1 => "about 1 hit lost".to_owned(),
        hits => format!("about {} hits lost", three_digits(hits)),
    };
    match failed_requests > hits {
        true => format!("{failed} and {lost}"),
        false => lost,
    }
}

/// 12,400 for 12,437.
fn three_digits(number: u64) -> String {
    let unit = 10_u64.pow(number.max(1).ilog10().saturating_sub(2));
    let digits = (number.saturating_add(unit / 2) / unit * unit).to_string();
    let groups = digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
    Vec::from_iter(groups).join(",")
}

fn lasting(seconds: u64) -> String {
    match seconds {
        1 => "1 second".to_owned(),
        ..120 => format!("{seconds} seconds"),
        120..7200 => format!("{} minutes", (seconds + 30) / 60),
        _ => format!("{} hours", seconds.saturating_add(1800) / 3600),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{Misses, add};

    fn event(at: u64, text: &str, hits_lost: u64, normal: Option<u64>) -> Value {
        json!({"at": at, "text": text, "price": {"hits_lost": hits_lost, "normal_after_seconds": normal}})
    }

    #[test]
    fn an_event_that_two_routers_have_seen_is_listed_once_with_both_prices() {
        let own = [
            event(100, "b restarted empty", 6000, Some(170)),
            event(200, "d joined", 0, Some(0)),
            event(300, "b restarted empty", 5, Some(2)),
        ];
        // The other router's clock is 1,000 s ahead.
        let theirs = [
            event(1102, "b restarted empty", 6437, Some(185)),
            json!({"at": 1150, "text": "The router was started"}),
            event(1201, "d joined", 0, None),
            event(1250, "c is down", 3, Some(0)),
            event(1300, "b restarted empty", 1_234_000, None),
        ];
        let mut sum: Misses = from_value(json!({"now_unix": 500, "events": own})).unwrap();
        add(
            &mut sum,
            from_value(json!({"now_unix": 1500, "events": theirs})).unwrap(),
        );
        let texts = sum
            .events
            .iter()
            .map(|event| format!("{}: {}", event.text, event.price.as_ref().unwrap().text));
        let expected = [
            "b restarted empty: about 12,400 hits lost, back to normal after 3 minutes",
            "d joined: no hits lost",
            "c is down: about 3 hits lost, too few to lower the hit rate",
            "b restarted empty: about 1,230,000 hits lost so far",
        ];
        assert_eq!(Vec::from_iter(texts), expected);
    }

    #[test]
    fn failed_writes_are_never_called_harmless() {
        for (hits_lost, failed_requests, expected) in [
            (0, 0, "no hits lost so far"),
            (0, 30, "about 30 requests failed so far"),
            (10, 30, "about 30 requests failed and about 10 hits lost so far"),
            (30, 30, "about 30 hits lost so far"),
        ] {
            let answer = |price| {
                from_value::<Misses>(json!({"events": [{"text": "b is down", "price": price}]})).unwrap()
            };
            let mut sum = answer(json!({"hits_lost": hits_lost}));
            add(&mut sum, answer(json!({"failed_requests": failed_requests})));
            assert_eq!(sum.events[0].price.as_ref().unwrap().text, expected);
        }
    }

    #[test]
    fn the_hit_rate_is_not_back_while_the_next_event_lowers_it() {
        let events = json!([
            {"at": 100, "text": "b is away", "price": {"hits_lost": 900, "normal_after_seconds": 63}},
            {"at": 165, "text": "b restarted", "price": {"kind": "restart", "hits_lost": 500}},
        ]);
        let mut sum: Misses = from_value(json!({"events": events})).unwrap();
        add(&mut sum, Misses::default());
        let text = &sum.events[0].price.as_ref().unwrap().text;
        assert!(text.starts_with("about 900 hits lost in "), "{text}");
    }

    #[test]
    fn routers_merge_events_by_what_they_have_hit_and_not_by_their_words() {
        let count = |own: (&str, &str), theirs: (&str, &str)| {
            let [mut sum, other] = [own, theirs].map(|(text, server)| {
                let event =
                    json!({"text": text, "price": {"kind": "outage"}, "about": {"servers": [server]}});
                from_value::<Misses>(json!({"events": [event]})).unwrap()
            });
            add(&mut sum, other);
            sum.events.len()
        };
        assert_eq!(count(("b is down", "b"), ("b was down for a moment", "b")), 1);
        assert_eq!(count(("the same words", "a"), ("the same words", "b")), 2);
    }
}
