//! The misses by reason and the prices of events, as the page, the metrics and `GET /misses` show them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use admin_api::misses::{About, Event, EventKind, Misses, Price};
use miss_reason::{ByReason, Cause, Causes, Reason, Tally, add_causes, sentence};
use serde_json::json;
use service::history::{History, MarkId};

use super::events::{DOWN, RESIZE_ENDED, STOPPED, UP};

/// The hit rate is not back to normal after an event if another one lowers it this many seconds later. An outage ends
/// like that when its server comes back empty.
const HANDOVER_SECONDS: u64 = 10;

const WINDOW: Duration = Duration::from_secs(60);
/// Two routers notice the same event within this many seconds. An idle router asks its servers every ten.
const SAME_EVENT_SECONDS: u64 = 15;

/// Misses by the prefix under which their keys are counted.
pub(crate) type ByPrefix = BTreeMap<Box<[u8]>, ByReason>;

/// A router's figures per second in the last minute.
#[derive(Debug, Default)]
pub(crate) struct Rates {
    pub gets: f64,
    pub misses: ByReason,
    pub causes: Causes,
}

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
    /// Those of them that the history still has. Only their costs can grow.
    counted: BTreeSet<MarkId>,
}

impl Explained {
    pub(super) fn add_event(
        &mut self,
        history: &mut History,
        (mark, kind, about): (MarkId, EventKind, About),
    ) {
        self.events.entry(kind).or_default().0 += 1;
        if let Some((_, cost)) = history.cost_mut(mark) {
            cost.about = json!(about).to_string();
        }
        self.counted.insert(mark);
        let oldest = history.mark_ids().next();
        self.counted.retain(|mark| Some(*mark) >= oldest);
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

    /// The misses per second in the `period` before `now`, which is at most about a minute.
    pub(crate) fn recent(&self, now: Instant, period: Duration) -> (ByPrefix, Causes) {
        let seconds = period.as_secs_f64();
        let rounds = self.recent.iter().filter(|(at, ..)| now < *at + period);
        let mut rates = ByPrefix::new();
        for (prefix, misses) in rounds.clone().flat_map(|(_, misses, _)| misses) {
            *rates.entry(prefix.clone()).or_default() += misses.times(1.0 / seconds);
        }
        let mut causes = Causes::new();
        for (.., more) in rounds {
            add_causes(&mut causes, more, 1.0 / seconds);
        }
        causes.retain(|name, _| self.is_server_down || name != Cause::ServerDown.name());
        (rates, causes)
    }

    /// The answer of this router alone.
    pub(crate) fn report(&self, history: &History, now_unix: u64, rates: Rates) -> Misses {
        let events = history
            .mark_ids()
            .zip(history.marks_with_costs())
            .map(|(id, (mark, cost))| {
                let price = cost.map(|cost| Price {
                    kind: EventKind::named(cost.kind()),
                    hits_lost: cost.hits_lost,
                    failed_requests: cost.failed_requests,
                    normal_after_seconds: cost.normal_after_seconds.map(u64::from),
                    is_cut_short: cost.normal_after_seconds.is_none() && !self.counted.contains(&id),
                    ..Default::default()
                });
                Event {
                    at: mark.at,
                    text: mark.text.clone(),
                    times: mark.times,
                    price,
                    about: cost.and_then(|cost| serde_json::from_str(&cost.about).ok()),
                    more: admin_api::more! {"tone": json!(mark.tone)},
                }
            });
        let mut events = Vec::from_iter(events);
        events.sort_by_key(|event| event.at);
        let mut report = Misses {
            now_unix,
            is_complete: true,
            pools: self.pools(),
            per_second: rates.misses,
            causes_per_second: rates.causes,
            gets_per_second: rates.gets,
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

/// Whether an event without a price ends an earlier one.
fn is_end(event: &Event) -> bool {
    event.text == RESIZE_ENDED || event.text.ends_with(UP)
}

/// Whether `first` began an outage, and nothing else is `known` of its server until the time `later`. A router that is
/// idle or starts meanwhile notices the outage only then.
fn lasts<'e>(first: &Event, later: u64, mut known: impl Iterator<Item = &'e Event>) -> bool {
    let Some(server) = [DOWN, STOPPED]
        .iter()
        .find_map(|words| first.text.strip_suffix(words))
    else {
        return false;
    };
    !known.any(|event| {
        let words = event.text.strip_prefix(server);
        words.is_some_and(|words| !matches!(words, DOWN | STOPPED)) && (first.at..=later).contains(&event.at)
    })
}

/// Adds the price of the same event at another router.
fn add_price(own: &mut Price, theirs: &Price) {
    let is_any_open = own.is_open() || theirs.is_open();
    let ends = [own.normal_after_seconds, theirs.normal_after_seconds];
    (own.normal_after_seconds, own.is_cut_short) = match (own.hits_lost, theirs.hits_lost, ends) {
        // A router without reads never sees the end, so one that has seen it decides.
        (0, 0, [None, None]) => (None, own.is_cut_short || theirs.is_cut_short),
        (0, 0, [one, other]) => (one.or(other), false),
        (_, 0, _) => (own.normal_after_seconds, own.is_cut_short),
        (0, ..) => (theirs.normal_after_seconds, theirs.is_cut_short),
        (.., [Some(one), Some(other)]) => (Some(one.max(other)), false),
        _ => (None, !is_any_open),
    };
    own.hits_lost = own.hits_lost.saturating_add(theirs.hits_lost);
    own.failed_requests = own.failed_requests.saturating_add(theirs.failed_requests);
}

/// Adds the answer of another router. Of its events, only those with a price and their ends count.
pub(crate) fn add(sum: &mut Misses, other: Misses) {
    sum.per_second += other.per_second;
    sum.gets_per_second += other.gets_per_second;
    add_causes(&mut sum.causes_per_second, &other.causes_per_second, 1.0);
    for (pool, misses) in other.pools {
        *sum.pools.entry(pool).or_default() += misses;
    }
    let mut events = other.events;
    for event in &mut events {
        event.at = event
            .at
            .saturating_add(sum.now_unix)
            .saturating_sub(other.now_unix);
    }
    let mut unmatched = Vec::from_iter(0..sum.events.len());
    for event in events
        .iter()
        .filter(|event| event.price.is_some() || is_end(event))
    {
        let apart = |place: &usize| sum.events[*place].at.abs_diff(event.at);
        let is_same = |place: &usize| {
            let own = &sum.events[*place];
            let (first, second) = if own.at <= event.at {
                (own, event)
            } else {
                (event, own)
            };
            own.is_like(event)
                && (apart(place) <= SAME_EVENT_SECONDS
                    || lasts(first, second.at, sum.events.iter().chain(&events)))
        };
        let Some(place) = unmatched.iter().copied().filter(is_same).min_by_key(apart) else {
            sum.events.push(event.clone());
            continue;
        };
        unmatched.retain(|other| *other != place);
        let own = &mut sum.events[place];
        if own.at.saturating_sub(event.at) > SAME_EVENT_SECONDS {
            own.at = event.at;
        }
        match (&mut own.price, &event.price) {
            (Some(own), Some(theirs)) => add_price(own, theirs),
            (None, theirs) => own.price.clone_from(theirs),
            (Some(_), None) => {}
        }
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
        let price = (event.price.as_ref()).filter(|price| price.hits_lost > 0 && !price.is_cut_short)?;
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
            (0, None) if price.is_cut_short => lost,
            (_, None) if price.is_cut_short => format!("{lost} before a router restarted"),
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

    use service::history::Tone;

    use super::{About, ByReason, Duration, EventKind, Explained, History, Misses, Rates, add, sum};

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

    /// The lines of the dashboard, for the events of two routers.
    fn merged(own: &Value, theirs: &Value) -> Vec<String> {
        let [mut sum, other] =
            [own, theirs].map(|events| from_value::<Misses>(json!({"events": events})).unwrap());
        add(&mut sum, other);
        let line = |event: &super::Event| match &event.price {
            Some(price) => format!("{}: {}", event.text, price.text),
            None => event.text.clone(),
        };
        sum.events.iter().map(line).collect()
    }

    #[test]
    fn an_idle_router_takes_the_end_of_an_event_from_the_others() {
        let own = json!([event(100, "b is down", 0, None)]);
        let theirs = json!([event(101, "b is down", 0, Some(0)), {"at": 150, "text": "b is up again"}]);
        assert_eq!(
            merged(&own, &theirs),
            ["b is down: no hits lost", "b is up again"]
        );
        assert_eq!(
            merged(&theirs, &theirs),
            ["b is down: no hits lost", "b is up again"]
        );
    }

    #[test]
    fn an_outage_that_a_router_notices_late_is_listed_once() {
        let late = json!([event(400, "b is down", 2, None)]);
        let lasting = json!([event(100, "b is down", 5, None)]);
        assert_eq!(merged(&late, &lasting), ["b is down: about 7 hits lost so far"]);
        let ended = json!([event(100, "b is down", 5, Some(9)), {"at": 110, "text": "b is up again"}]);
        assert_eq!(merged(&late, &ended).len(), 3);
    }

    #[test]
    fn an_event_keeps_its_cost_and_ends_when_the_router_restarts() {
        let mut history = History::default();
        let mut explained = Explained::default();
        let mark = history.mark_with_cost(100, Tone::Bad, "b is down", "outage");
        let about = About {
            servers: vec!["b".to_owned()],
            ..About::default()
        };
        explained.add_event(&mut history, (mark, EventKind::Outage, about.clone()));
        let (_, cost) = history.cost_mut(mark).unwrap();
        cost.hits_lost = 8;
        cost.failed_requests = 52;
        let restored = History::from_bytes(&history.to_bytes()).unwrap();
        for (explained, history, ending) in [
            (explained, history, "so far"),
            (Explained::default(), restored, "before a router restarted"),
        ] {
            let event = explained.report(&history, 200, Rates::default()).events.remove(0);
            assert_eq!(event.about.as_ref(), Some(&about));
            let expected = format!("about 52 requests failed and about 8 hits lost {ending}");
            assert_eq!(event.price.unwrap().text, expected);
        }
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

    #[test]
    fn the_rate_of_misses_covers_its_period_however_few_rounds_there_were() {
        let start = servers::clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut explained = Explained::default();
        let misses = [(Box::default(), ByReason::from_fn(|_| 120.0))];
        explained.add_round(at(10), misses.into(), [].into());
        let rate = |now| {
            let (by_prefix, _) = explained.recent(at(now), Duration::from_secs(60));
            sum(by_prefix.into_values())[miss_reason::Reason::Evicted]
        };
        assert_eq!([rate(69), rate(71)], [2.0, 0.0]);
    }
}
