//! Tests of request encoding and of matching replies to tickets.

use client::ReplyKind;

use super::{Item, Requests};
use crate::drive::io_driver::{At, Core, Failure, Lines};
use crate::workload::arrival::Nanos;

const AT: At = At { now: 0, line: 0 };

/// A core that logs every callback. Its tickets are the keys.
#[derive(Default)]
struct Heard(Vec<String>);

impl Core for Heard {
    type Ticket = &'static str;

    fn value(&mut self, _: At, ticket: &'static str, flags: u32, data: &[u8]) {
        self.0.push(format!("{ticket}={}/{flags}", data.escape_ascii()));
    }
    fn miss(&mut self, _: At, ticket: &'static str) {
        self.0.push(format!("{ticket} miss"));
    }
    fn done(&mut self, _: At, ticket: &'static str, reply: ReplyKind) {
        self.0.push(format!("{ticket} {reply:?}"));
    }
    fn failed(&mut self, _: At, ticket: &'static str, why: Failure) {
        self.0.push(format!("{ticket} {why:?}"));
    }
    fn won(&mut self, _: At, ticket: &'static str, cas: u64) {
        self.0.push(format!("{ticket} won {cas}"));
    }
    fn lost(&mut self, _: At, ticket: &'static str) {
        self.0.push(format!("{ticket} lost"));
    }
    fn pump(&mut self, _: Nanos, _: &mut impl Lines<&'static str>) {}
    fn next_wakeup(&self) -> Option<Nanos> {
        None
    }
    fn wants_attention(&self) -> bool {
        false
    }
}

fn asked(all: &[&'static str]) -> Requests<&'static str> {
    let mut requests = Requests::default();
    for (now, request) in (0..).zip(all) {
        let (verb, key) = request.split_once(' ').unwrap();
        match verb {
            "get" => {
                let mut keys = key.split(' ');
                requests.multiget(
                    |out| {
                        let key = keys.next()?;
                        out.extend_from_slice(key.as_bytes());
                        Some(key)
                    },
                    now,
                );
            }
            "lease" => requests.get_or_lease(key.as_bytes(), 2, key, now),
            "set" => {
                let item = Item {
                    key: key.as_bytes(),
                    flags: 3,
                    exptime: 0,
                    value_len: 2,
                    lease: None,
                };
                requests.set(&item, |out| out.extend_from_slice(b"vv"), key, now);
            }
            _ => requests.delete(key.as_bytes(), key, now),
        }
    }
    requests
}

fn check(all: &[&'static str], replies: &str, expected: &[&str]) {
    for step in [1, 7, 10_000] {
        let mut requests = asked(all);
        let mut heard = Heard::default();
        let broke = replies.as_bytes().chunks(step).any(|piece| {
            requests.input().extend_from_slice(piece);
            requests.read(&mut heard, AT).is_err()
        });
        if broke {
            heard.0.push("broken".into());
            requests.reset(Failure::Nonsense, &mut heard, AT);
        }
        assert_eq!(heard.0, expected, "in pieces of {step}: {all:?} {replies:?}");
    }
}

#[test]
fn replies_find_their_requests_however_they_are_cut() {
    check(
        &["get a", "set b", "delete c", "get d"],
        "VALUE a 5 2\r\nxy\r\nEND\r\nSTORED\r\nNOT_FOUND\r\nEND\r\n",
        &["a=xy/5", "b Stored", "c NotFound", "d miss"],
    );
    check(
        &["get a b c", "get d"],
        "VALUE b 0 1\r\nB\r\nEND\r\nEND\r\n",
        &["a miss", "b=B/0", "c miss", "d miss"],
    );
    check(
        &["get a b", "get d"],
        "VALUE b 0 1\r\nB\r\nEND\r\nVALUE d 0 0\r\n\r\nEND\r\n",
        &["a miss", "b=B/0", "d=/0"],
    );
}

#[test]
fn errors_answer_the_request_they_stand_for() {
    check(
        &["get a", "set b", "get c"],
        "SERVER_ERROR down\r\nERROR\r\nEND\r\n",
        &["a Refused", "b Refused", "c miss"],
    );
    check(
        &["get a b c", "get d"],
        "VALUE a 0 1\r\nA\r\nSERVER_ERROR x\r\nEND\r\n",
        &["a=A/0", "b Refused", "c Refused", "d miss"],
    );
}

#[test]
fn a_lease_is_a_value_won_or_lost() {
    check(
        &["lease a", "lease b", "lease c", "lease d", "set e", "lease f"],
        "VA 2 f7 c1\r\nxy\r\nVA 0 f0 c9 W\r\n\r\nVA 0 f0 c9 Z\r\n\r\nEN\r\nEXISTS\r\nVA 1 f3 c4 Z X\r\nz\r\n",
        &["a=xy/7", "b won 9", "c lost", "d miss", "e Exists", "f=z/3"],
    );
    check(&["lease a"], "END\r\n", &["broken", "a Nonsense"]);
    check(&["get a"], "EN\r\n", &["broken", "a Nonsense"]);
    let mut requests: Requests<&'static str> = Requests::default();
    let item = Item {
        key: b"k",
        flags: 3,
        exptime: 60,
        value_len: 2,
        lease: Some(77),
    };
    requests.set(&item, |out| out.extend_from_slice(b"vv"), "k", 0);
    requests.get_or_lease(b"k", 2, "k", 0);
    assert_eq!(requests.unsent(), b"ms k 2 F3 T60 C77\r\nvv\r\nmg k v f c N2\r\n");
}

#[test]
fn a_reply_that_does_not_match_its_request_breaks_the_connection() {
    check(
        &["get a", "get b"],
        "VALUE z 0 1\r\nZ\r\nEND\r\n",
        &["broken", "a Nonsense", "b Nonsense"],
    );
    check(&["get a"], "STORED\r\n", &["broken", "a Nonsense"]);
    check(&["set a"], "END\r\n", &["broken", "a Nonsense"]);
    check(&["get a"], "END\r\nEND\r\n", &["a miss", "broken"]);
    check(
        &["get a"],
        "VALUE a 0 1\r\nA\r\nVALUE a 0 1\r\nA\r\nEND\r\n",
        &["broken", "a Nonsense"],
    );
}

#[test]
fn a_late_reply_is_read_and_dropped() {
    let mut requests = asked(&["get a", "set b", "get c"]);
    let mut heard = Heard::default();
    requests.give_up(1, &mut heard, AT);
    requests.give_up(1, &mut heard, AT);
    assert_eq!(heard.0, ["a Timeout", "b Timeout"]);
    assert_eq!(requests.oldest(), Some(0));
    requests
        .input()
        .extend_from_slice(b"VALUE a 0 1\r\nA\r\nEND\r\nSTORED\r\nEND\r\n");
    assert_eq!(requests.read(&mut heard, AT), Ok(()));
    assert_eq!(heard.0, ["a Timeout", "b Timeout", "c miss"]);
    assert!(requests.oldest().is_none());
}

#[test]
fn requests_are_spelled_as_the_protocol_says() {
    let mut requests = asked(&["get a b", "set c", "delete d"]);
    requests.multiget(|_| None, 9);
    assert_eq!(requests.unsent(), b"get a b\r\nset c 3 0 2\r\nvv\r\ndelete d\r\n");
    requests.sent(9);
    assert!(requests.unsent().starts_with(b"set c"));
}
