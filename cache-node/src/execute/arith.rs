//! Increment and decrement of numeric values.

use protocol::{ArithVerb, Exptime, stored_number};

use super::{Context, Found, Outcome, Status, assigned};
use crate::store::{Change, Item, NewItem, Read};

/// An increment or decrement request. Classic commands leave the meta-only fields unset.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arith<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) verb: ArithVerb,
    pub(crate) delta: u64,
    /// If set, the number changes only if the item has this cas unique. Zero means no check.
    pub(crate) compare: Option<u64>,
    /// The value and exptime with which a missing item is created. The delta is not applied to it.
    pub(crate) initial: Option<(u64, Exptime)>,
    /// Whether the reply includes the cas unique.
    pub(crate) returns_cas: bool,
    /// A new expiry for an existing item.
    pub(crate) touch: Option<Exptime>,
    /// The cas unique that the client wants to assign to the item (meta flag `E`).
    pub(crate) assign: Option<u64>,
}

/// The number of digits of the largest `u64`.
pub(super) const DIGITS_MAX: usize = 20;

/// Increments or decrements a value and returns the new number. The item keeps its flags, expiry and stale,
/// win and fetched bits.
pub(crate) fn arith(cx: &mut Context<'_>, request: &Arith<'_>) -> (Outcome, u64) {
    let read = if request.returns_cas {
        Read::WithCas
    } else {
        Read::Plain
    };
    let lookup = cx.store().lookup(request.key);
    let mut text = [b' '; DIGITS_MAX];
    let room = &mut text;
    let (outcome, number) = match cx.update(lookup, read, b"", |item| decide(cx, request, item, room)) {
        Ok(done) => {
            let (outcome, number) = done.result;
            (
                Outcome {
                    cas: done.cas,
                    ..outcome
                },
                number,
            )
        }
        Err(error) => return (cx.failed(error), 0),
    };
    let exptime = match outcome.found {
        Some(_) => request.touch,
        None => request.initial.map(|(_, exptime)| exptime),
    };
    if outcome.status == Status::Done
        && let Some(exptime) = exptime
    {
        cx.stored(request.key, cx.expires(exptime));
    }
    count(cx, request.verb, &outcome);
    (outcome, number)
}

/// The change to `item`, the outcome, and the new number, whose digits are written into `room`.
#[inline(always)]
pub(super) fn decide<'r>(
    cx: &Context<'_>,
    request: &Arith<'_>,
    item: Option<Item<'_>>,
    room: &'r mut [u8; DIGITS_MAX],
) -> (Change<'r>, (Outcome, u64)) {
    let Some(item) = item else {
        let Some((number, exptime)) = request.initial else {
            return (Change::Keep, (Outcome::of_read(None), 0));
        };
        let made = NewItem {
            expires: cx.expires(exptime),
            cas: assigned(request.assign),
            ..NewItem::new(digits(number, 0, room))
        };
        let mut outcome = Outcome::of_read(None);
        outcome.status = Status::Done;
        return (Change::Put(made), (outcome, number));
    };
    let mut outcome = Outcome::of_read(Some(Found::of(&item)));
    let mut refuse = |status| {
        outcome.status = status;
        (Change::Keep, (outcome, 0))
    };
    // Check in memcached's order: empty value, cas mismatch, non-numeric value.
    let Some(old_text) = item.value.as_slice().filter(|value| !value.is_empty()) else {
        return refuse(Status::NonNumeric);
    };
    let compared = request.compare.filter(|unique| *unique != 0);
    if compared.is_some_and(|unique| unique != item.cas()) {
        return refuse(Status::Exists);
    }
    let Some(old) = stored_number(old_text) else {
        return refuse(Status::NonNumeric);
    };
    let new = apply(request.verb, old, request.delta);
    let sum = NewItem {
        flags: item.flags,
        expires: request.touch.map_or(item.expires, |exptime| cx.expires(exptime)),
        cas: assigned(request.assign),
        stale: item.stale,
        win_sent: item.win_sent,
        fetched: item.fetched,
        ..NewItem::new(digits(new, old_text.len(), room))
    };
    (Change::Put(sum), (outcome, new))
}

pub(super) fn count(cx: &Context<'_>, verb: ArithVerb, outcome: &Outcome) {
    let counters = cx.counters;
    let counter = match (verb, outcome.status, outcome.found) {
        (ArithVerb::Incr, Status::Done, Some(_)) => &counters.incr_hits,
        (ArithVerb::Decr, Status::Done, Some(_)) => &counters.decr_hits,
        (ArithVerb::Incr, Status::NotFound, _) => &counters.incr_misses,
        (ArithVerb::Decr, Status::NotFound, _) => &counters.decr_misses,
        _made_or_refused => return,
    };
    counter.add(1);
}

/// Formats a number. As in memcached, a shorter number is padded with spaces to the old length, which clients
/// expect.
fn digits(number: u64, old_len: usize, room: &mut [u8; DIGITS_MAX]) -> &[u8] {
    let mut buffer = itoa::Buffer::new();
    let text = buffer.format(number).as_bytes();
    room[..text.len()].copy_from_slice(text);
    &room[..old_len.clamp(text.len(), DIGITS_MAX)]
}

/// `incr` wraps at 2^64; `decr` stops at 0.
fn apply(verb: ArithVerb, number: u64, delta: u64) -> u64 {
    match verb {
        ArithVerb::Incr => number.wrapping_add(delta),
        ArithVerb::Decr => number.saturating_sub(delta),
    }
}

#[cfg(test)]
mod tests {
    use super::{DIGITS_MAX, apply, digits, stored_number};
    use protocol::ArithVerb::{Decr, Incr};

    #[test]
    fn a_value_is_a_number_when_memcached_says_so() {
        for (value, expected) in [
            (&b"5"[..], Some(5)),
            (b"007", Some(7)),
            (b" +5 x", Some(5)),
            (b"5\0junk", Some(5)),
            (b"18446744073709551615", Some(u64::MAX)),
            (b"18446744073709551616", None),
            (b"", None),
            (b"   ", None),
            (b"-5", None),
            (b"5x", None),
            (b"x", None),
            (b"+", None),
        ] {
            assert_eq!(stored_number(value), expected, "{}", value.escape_ascii());
        }
    }

    #[test]
    fn incr_wraps_and_decr_stops() {
        assert_eq!(apply(Incr, u64::MAX, 2), 1);
        assert_eq!(apply(Decr, 5, 6), 0);
        assert_eq!(apply(Incr, 5, 0), 5);
    }

    #[test]
    fn a_number_is_padded_to_its_old_length_up_to_twenty_digits() {
        for (number, old_len, expected) in [
            (9, 2, &b"9 "[..]),
            (10, 1, b"10"),
            (u64::MAX, 1, b"18446744073709551615"),
            (7, 99, b"7                   "),
        ] {
            assert_eq!(digits(number, old_len, &mut [b' '; DIGITS_MAX]), expected);
        }
    }
}
