//! Table-driven tests of matching replies to requests.

use super::{ParsedReply, Pipeline, Tag};
use crate::reply::ReplyFormat;

/// A tag that identifies a request by its number.
#[derive(Debug, Clone, Copy)]
struct Numbered(usize, ReplyFormat);

impl Tag for Numbered {
    fn expect(&self) -> ReplyFormat {
        self.1
    }
}

/// The expected reply format and the keys of each request.
type Asked<'a> = &'a [(ReplyFormat, &'a str)];

/// Pushes the requests in `asked`, then feeds in `bytes` in pieces of `step` bytes. Returns one word per
/// reply (request number, kind and indexes of the keys found), followed by the error, if any.
fn replies(asked: &[(ReplyFormat, &str)], bytes: &str, step: usize) -> String {
    let mut flight = Pipeline::new(1 << 20);
    for (number, (expect, keys)) in asked.iter().enumerate() {
        flight.note().extend_from_slice(keys.as_bytes());
        flight.push(Numbered(number, *expect), number as u64);
    }
    let mut said = Vec::new();
    let (mut at, mut end) = (0, 0);
    while end < bytes.len() {
        end = (end + step).min(bytes.len());
        while at < end {
            match flight.next(&bytes.as_bytes()[at..end]) {
                ParsedReply::Reply {
                    entry, kind, body, ..
                } => {
                    let values = flight.take_values();
                    let keys: Vec<String> = values.iter().map(|value| value.key.to_string()).collect();
                    said.push(format!("{}:{}[{}]", entry.tag.0, kind.name(), keys.join(",")));
                    at += body.len();
                    flight.reply_done(values);
                }
                ParsedReply::NeedMore { .. } => break,
                ParsedReply::Broken(why) => {
                    said.push(why.to_owned());
                    return said.join(" ");
                }
            }
        }
    }
    assert_eq!(at, bytes.len(), "bytes left over: {said:?}");
    said.join(" ")
}

#[test]
fn replies_find_their_requests_in_any_split() {
    use ReplyFormat::{Arith, Delete, MetaGet, MetaSet, Retrieval, Store};
    let cases: &[(Asked<'_>, &str, &str)] = &[
        (&[(Retrieval, "a")], "END\r\n", "0:miss[]"),
        (
            &[(Retrieval, "a"), (Retrieval, "b")],
            "VALUE a 0 1\r\nx\r\nEND\r\nEND\r\n",
            "0:found[0] 1:miss[]",
        ),
        (
            &[(Retrieval, "a bb c bb")],
            "VALUE bb 0 1\r\nx\r\nVALUE bb 0 1\r\nx\r\nEND\r\n",
            "0:found[1,3]",
        ),
        (
            &[(Retrieval, "ab a b")],
            "VALUE a 0 5\r\nEND\r\n\r\nVALUE b 7 0 99\r\n\r\nEND\r\n",
            "0:found[1,2]",
        ),
        (
            &[(Store, ""), (Delete, ""), (Arith, ""), (MetaSet, "")],
            "STORED\r\nNOT_FOUND\r\n12\r\nHD\r\n",
            "0:stored[] 1:not_found[] 2:number[] 3:stored[]",
        ),
        (&[(MetaGet, "")], "VA 2 f1\r\nhi\r\n", "0:found[]"),
        (
            &[(Retrieval, "a"), (Store, "")],
            "SERVER_ERROR out of memory\r\nSTORED\r\n",
            "0:remote_error[] 1:stored[]",
        ),
        // The remaining cases are replies that must be rejected, or they would reach the wrong client.
        (
            &[(Retrieval, "a")],
            "VALUE b 0 1\r\nx\r\nEND\r\n",
            "a value for a key that was not asked for",
        ),
        (
            &[(Retrieval, "a b")],
            "VALUE b 0 1\r\nx\r\nVALUE a 0 1\r\nx\r\nEND\r\n",
            "a value for a key that was not asked for",
        ),
        (
            &[(Retrieval, "aa")],
            "VALUE a 0 1\r\nx\r\nEND\r\n",
            "a value for a key that was not asked for",
        ),
        (
            &[(Retrieval, "a")],
            "STORED\r\n",
            "a reply of another kind than asked for",
        ),
        (
            &[(Store, "")],
            "END\r\n",
            "a reply of another kind than asked for",
        ),
        (
            &[(Store, "")],
            "STORED\r\nSTORED\r\n",
            "0:stored[] bytes nobody asked for",
        ),
        (
            &[],
            "ERROR Too many open connections\r\n",
            "bytes nobody asked for",
        ),
    ];
    for (asked, bytes, expected) in cases {
        for step in [1, 2, 3, 7, bytes.len()] {
            assert_eq!(
                replies(asked, bytes, step),
                *expected,
                "{bytes:?} in pieces of {step}"
            );
        }
    }
}

#[test]
fn a_late_reply_is_dropped_and_the_next_one_still_finds_its_request() {
    let mut flight = Pipeline::new(1 << 20);
    for (number, key) in ["a", "b", "c"].into_iter().enumerate() {
        flight.note().extend_from_slice(key.as_bytes());
        flight.push(Numbered(number, ReplyFormat::Retrieval), number as u64 * 10);
    }
    let (place, entry, note) = flight.give_up(5).expect("the first is older");
    assert_eq!((place, entry.tag.0, note), (0, 0, b"a".as_slice()));
    assert!(flight.give_up(5).is_none(), "the second is younger");
    assert_eq!(flight.oldest(), Some(10));

    let bytes = b"VALUE a 0 1\r\nx\r\nEND\r\nVALUE b 0 1\r\ny\r\nEND\r\n";
    let ParsedReply::Reply { given_up, body, .. } = flight.next(bytes) else {
        panic!("the late reply is a reply");
    };
    assert!(given_up);
    let rest = &bytes[body.len()..];
    flight.reply_done(Vec::new());
    let ParsedReply::Reply { entry, given_up, .. } = flight.next(rest) else {
        panic!("the next reply is a reply");
    };
    assert_eq!((entry.tag.0, given_up), (1, false));
}

#[test]
fn removing_unsent_requests_keeps_the_other_replies_matched() {
    let mut flight = Pipeline::new(1 << 20);
    for (number, key) in ["a", "bb", "ccc", "dddd"].into_iter().enumerate() {
        flight.note().extend_from_slice(key.as_bytes());
        flight.push(Numbered(number, ReplyFormat::Retrieval), number as u64);
    }
    let mut given_up = Vec::new();
    while let Some((place, entry, note)) = flight.give_up(2) {
        given_up.push((place, entry.tag.0, note.to_vec()));
    }
    assert_eq!(given_up[2], (2, 2, b"ccc".to_vec()));
    assert_eq!(flight.take_back(1), 2, "all but the first, which was sent");
    assert_eq!(flight.take_back(1), 0);
    assert_eq!((flight.len(), flight.oldest()), (2, Some(3)));
    let bytes = b"VALUE a 0 1\r\nx\r\nEND\r\nVALUE dddd 0 1\r\ny\r\nEND\r\n";
    let mut at = 0;
    let mut answered = Vec::new();
    while let ParsedReply::Reply {
        entry,
        given_up,
        body,
        ..
    } = flight.next(&bytes[at..])
    {
        at += body.len();
        answered.push((entry.tag.0, given_up));
        flight.reply_done(Vec::new());
        if flight.is_empty() {
            break;
        }
    }
    assert_eq!(answered, [(0, true), (3, false)]);
}

#[test]
fn a_lost_connection_reports_each_live_request_once() {
    let mut flight = Pipeline::new(1 << 20);
    for (number, key) in ["a", "bb", "ccc"].into_iter().enumerate() {
        flight.note().extend_from_slice(key.as_bytes());
        flight.push(Numbered(number, ReplyFormat::Retrieval), number as u64);
    }
    flight.give_up(0);
    let mut received = Vec::new();
    flight.abandon(|entry, note| received.push((entry.tag.0, note.to_vec())));
    assert_eq!(received, [(1, b"bb".to_vec()), (2, b"ccc".to_vec())]);
    assert!(flight.is_empty());
    assert!(matches!(flight.next(b"END\r\n"), ParsedReply::Broken(_)));
}

#[test]
fn a_reply_that_broke_off_anywhere_leaves_nothing_for_the_next_connection() {
    let replies = [
        (ReplyFormat::Retrieval, "VALUE a 0 3\r\nold\r\nEND\r\n"),
        (ReplyFormat::MetaGet, "VA 3 f0 t-1\r\nold\r\n"),
        (ReplyFormat::Store, "STORED\r\n"),
        (ReplyFormat::Stats, "STAT pid 1\r\nEND\r\n"),
    ];
    for (broken, text) in replies {
        for length in 0..text.len() {
            for (expect, next) in replies {
                let mut flight = Pipeline::new(1 << 20);
                flight.note().push(b'a');
                flight.push(Numbered(0, broken), 0);
                assert!(
                    matches!(
                        flight.next(&text.as_bytes()[..length]),
                        ParsedReply::NeedMore { .. }
                    ) || length == 0
                );
                flight.abandon(|_, _| {});
                flight.note().push(b'a');
                flight.push(Numbered(1, expect), 0);
                let ParsedReply::Reply { entry, body, .. } = flight.next(next.as_bytes()) else {
                    panic!("{next:?} after {:?}", &text[..length]);
                };
                assert_eq!((entry.tag.0, body), (1, next.as_bytes()));
            }
        }
    }
}

#[test]
fn notes_do_not_pile_up_on_a_connection_that_is_never_idle() {
    let mut flight = Pipeline::new(1 << 20);
    let key = [b'k'; 250];
    for round in 0..10_000 {
        flight.note().extend_from_slice(&key);
        flight.push(Numbered(round, ReplyFormat::Retrieval), 0);
        if round > 0 {
            assert!(matches!(flight.next(b"END\r\n"), ParsedReply::Reply { .. }));
        }
    }
    assert!(flight.notes.bytes.len() < 4 * super::Notes::SLACK);
}
