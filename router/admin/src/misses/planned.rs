//! Turns the steps of an orderly restart into one event. This module does no I/O.
//!
//! ```text
//! web2 was stopped ─ web2 was started ─ web2 is back ─ web2 restarted with its items  ─▶  web2 restarted with its items
//! ```
//!
//! A saved history has only the text of an event, so the steps are recognised by the words that `events` declares.

use admin_api::misses::{Event, EventKind, Price};

use super::events::{
    BACK, BLIP, DOWN, RESTARTED_EMPTY, RESTARTED_WITH_ITEMS, STARTED, STOPPED, TOOK_OVER, UP, WAS_EMPTIED,
};

/// All routers have noticed a server's return within this many seconds of the first one.
const RETURN_SECONDS: u64 = 15;
/// A router records a stop in its next round, so it can do that this long after it has seen a quick return.
const LATE_STOP_SECONDS: u64 = 5;

/// One orderly restart, of which the stop is known.
struct Restart {
    server: String,
    /// The place of its event.
    place: usize,
    returned_at: Option<u64>,
    /// The words for what has become of the server's items.
    outcome: &'static str,
}

/// What `event` says of `server`.
fn words<'e>(event: &'e Event, server: &str) -> Option<&'e str> {
    event.text.strip_prefix(server)?.strip_prefix(' ')
}

fn stopped_server(event: &Event) -> Option<&str> {
    event.text.strip_suffix(STOPPED)?.strip_suffix(' ')
}

impl Restart {
    /// Takes an event of its server, and returns whether that is a step of this restart.
    fn takes(&mut self, words: &str, at: u64) -> bool {
        if matches!(words, STOPPED | DOWN | BLIP) {
            // A router that has missed the announcement reports a failure. After the return, it is one.
            return self.returned_at.is_none();
        }
        if at > self.returned_at.get_or_insert(at).saturating_add(RETURN_SECONDS) {
            return false;
        }
        self.outcome = match (self.outcome, words) {
            (RESTARTED_EMPTY, _) | (_, RESTARTED_EMPTY | WAS_EMPTIED) => RESTARTED_EMPTY,
            (RESTARTED_WITH_ITEMS, _) | (_, RESTARTED_WITH_ITEMS) => RESTARTED_WITH_ITEMS,
            _ => "restarted",
        };
        true
    }
}

fn add_price(sum: &mut Event, step: Event) {
    let Some(price) = step.price else { return };
    let began = step.at.saturating_sub(sum.at);
    let seconds = price.normal_after_seconds.map(|seconds| match seconds {
        0 => 0,
        seconds => began.saturating_add(seconds),
    });
    let sum = sum.price.get_or_insert_with(|| Price {
        kind: price.kind,
        normal_after_seconds: Some(0),
        ..Default::default()
    });
    sum.is_cut_short = (sum.is_cut_short || price.is_cut_short) && !sum.is_open() && !price.is_open();
    sum.hits_lost = sum.hits_lost.saturating_add(price.hits_lost);
    sum.failed_requests = sum.failed_requests.saturating_add(price.failed_requests);
    sum.normal_after_seconds = (sum.normal_after_seconds.zip(seconds)).map(|(one, other)| one.max(other));
    if price.kind == EventKind::Restart {
        sum.kind = EventKind::Restart;
    }
}

/// A coordinator hands its role over as it stops. That is a step too, which can be noticed before the stop.
fn drop_handovers(events: &mut Vec<Event>) {
    let stops = events.iter().filter_map(|event| {
        let ending = format!(" {TOOK_OVER} {}", stopped_server(event)?);
        Some((ending, event.at))
    });
    let stops = Vec::from_iter(stops);
    events.retain(|event| {
        let is_cause = |(ending, at): &(String, u64)| {
            event.text.ends_with(ending) && event.at.abs_diff(*at) <= RETURN_SECONDS
        };
        !stops.iter().any(is_cause)
    });
}

/// Moves each stop that was recorded after its server's return in front of that. Only an orderly stop saves the items.
fn put_stops_first(events: &mut [Event]) {
    for place in 0..events.len() {
        let Some(server) = stopped_server(&events[place]) else {
            continue;
        };
        let earlier = &events[..place];
        let last = |what, before: usize| {
            earlier[..before]
                .iter()
                .rposition(|event| words(event, server) == Some(what))
        };
        let Some(returned) = last(RESTARTED_WITH_ITEMS, place) else {
            continue;
        };
        let has_own_stop = last(STOPPED, place) > last(RESTARTED_WITH_ITEMS, returned);
        let returned_at = events[returned].at;
        if !has_own_stop && events[place].at <= returned_at.saturating_add(LATE_STOP_SECONDS) {
            events[place].at = returned_at;
            events[returned..=place].rotate_right(1);
        }
    }
}

/// `events` are in the order of their times.
pub(super) fn fold(mut events: Vec<Event>) -> Vec<Event> {
    const STEPS: [&str; 9] = [
        STOPPED,
        DOWN,
        BLIP,
        UP,
        BACK,
        STARTED,
        RESTARTED_EMPTY,
        RESTARTED_WITH_ITEMS,
        WAS_EMPTIED,
    ];
    drop_handovers(&mut events);
    put_stops_first(&mut events);
    let mut folded: Vec<Event> = Vec::new();
    let mut open: Vec<Restart> = Vec::new();
    for event in events {
        let step = open.iter().enumerate().find_map(|(number, restart)| {
            let words = words(&event, &restart.server)?;
            STEPS.contains(&words).then_some((number, words))
        });
        if let Some((number, words)) = step {
            let restart = &mut open[number];
            if restart.takes(words, event.at) {
                let sum = &mut folded[restart.place];
                sum.text = format!("{} {}", restart.server, restart.outcome);
                add_price(sum, event);
                continue;
            }
            open.swap_remove(number);
        }
        if let Some(server) = stopped_server(&event) {
            open.push(Restart {
                server: server.to_owned(),
                place: folded.len(),
                returned_at: None,
                outcome: STOPPED,
            });
        }
        folded.push(event);
    }
    folded
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::fold;

    /// Each event has a time, a text, and the hits that it has cost.
    fn folded(events: &[(u64, &str, u64)]) -> Vec<(String, u64)> {
        let events = events.iter().map(|(at, text, hits)| {
            from_value(json!({"at": at, "text": text, "price": {"hits_lost": hits}})).unwrap()
        });
        let events = fold(events.collect()).into_iter();
        Vec::from_iter(events.map(|event| (event.text, event.price.unwrap().hits_lost)))
    }

    #[track_caller]
    fn check(events: &[(u64, &str, u64)], expected: &[(&str, u64)]) {
        let expected = Vec::from_iter(expected.iter().map(|(text, hits)| ((*text).to_owned(), *hits)));
        assert_eq!(folded(events), expected);
    }

    #[test]
    fn an_orderly_restart_is_one_event_with_the_cost_of_all_its_steps() {
        let steps = [
            (99, "c took over as coordinator from b", 0),
            (100, "b was stopped", 5),
            (101, "b is down", 1),
            (150, "c joined", 0),
            (400, "b was started", 0),
            (400, "b restarted empty", 20),
            (402, "b is back", 0),
        ];
        check(&steps[..3], &[("b was stopped", 6)]);
        check(&steps, &[("b restarted empty", 26), ("c joined", 0)]);
    }

    #[test]
    fn a_stop_that_is_recorded_after_the_return_belongs_to_it_unless_that_has_one() {
        const STOP: &str = "b was stopped";
        const RETURN: &str = "b restarted with its items";
        let late = [
            (100, RETURN, 1),
            (101, STOP, 2),
            (101, "b is back", 0),
            (103, STOP, 0),
        ];
        check(&late[..3], &[(RETURN, 3)]);
        check(&late, &[(RETURN, 3), (STOP, 0)]);
        check(&[(100, RETURN, 0), (110, STOP, 0)], &[(RETURN, 0), (STOP, 0)]);
        let second_is_late = [(50, STOP, 0), (50, RETURN, 0), (100, RETURN, 0), (100, STOP, 0)];
        check(&second_is_late, &[(RETURN, 0), (RETURN, 0)]);
    }

    #[test]
    fn a_crash_stays_apart_also_just_after_an_orderly_restart() {
        let events = [
            (100, "b was stopped", 0),
            (101, "b restarted with its items", 0),
            (104, "b is down", 7),
            (108, "b restarted empty", 9),
            (110, "b was stopped", 0),
            (111, "b restarted with its items", 0),
        ];
        let expected = [
            ("b restarted with its items", 0),
            ("b is down", 7),
            ("b restarted empty", 9),
            ("b restarted with its items", 0),
        ];
        check(&events, &expected);
    }
}
