//! What a command does to a value. The router needs that only if the leader fails or loses the item in the middle of a
//! write. The followers then get the result from the router. This module does no I/O.

use bytes::Bytes;
use protocol::meta::{ArithMode, SetMode};
use protocol::{ArithVerb, Exptime, StoreVerb, stored_number};

use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{KeyRequest, Op, OwnedRequest, Value};

/// Whether [`effect`] needs the value from before the command.
pub(super) fn needs_value(request: &OwnedRequest) -> bool {
    matches!(request.op, Op::Incr | Op::Decr) || request.extends_item()
}

/// Whether a server refuses the command because the value is no number.
pub(super) fn is_not_numeric(request: &OwnedRequest, (_, _, data): &Value) -> bool {
    matches!(request.op, Op::Incr | Op::Decr) && stored_number(data).is_none()
}

/// The value after a command whose conditions hold, and its reply. `None` if the router cannot tell the value.
pub(super) fn effect(request: &OwnedRequest, before: Option<&Value>) -> Option<(Value, Reply)> {
    let stored = |value| Some((value, Reply::plain(Kind::Stored, request)));
    if let Some(whole) = request.whole_value() {
        return stored(whole);
    }
    let (flags, exptime, data) = before?;
    let joined = |first: &[u8], last: &[u8]| stored((*flags, *exptime, [first, last].concat().into()));
    let counted = |is_up: bool, delta: u64, touch: Option<Exptime>| {
        let number = match is_up {
            true => stored_number(data)?.wrapping_add(delta),
            false => stored_number(data)?.saturating_sub(delta),
        };
        let reply = Reply::encoded(Kind::Number, format!("{number}\r\n").into());
        let value = (*flags, touch.unwrap_or(*exptime), Bytes::from(number.to_string()));
        Some((
            value,
            if request.expect.is_meta() {
                reply.in_meta(request)
            } else {
                reply
            },
        ))
    };
    let effect = request.read(|single| match single {
        KeyRequest::Store(store) if store.verb == StoreVerb::Append => joined(data, store.data),
        KeyRequest::Store(store) if store.verb == StoreVerb::Prepend => joined(store.data, data),
        KeyRequest::MetaSet(set) if set.mode == SetMode::Append => joined(data, set.data),
        KeyRequest::MetaSet(set) if set.mode == SetMode::Prepend => joined(set.data, data),
        KeyRequest::Arith(arith) => counted(arith.verb == ArithVerb::Incr, arith.delta, None),
        KeyRequest::MetaArith(arith) => counted(arith.mode == ArithMode::Incr, arith.delta, arith.exptime),
        _ => None,
    });
    effect.flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_router_finds_the_result_of_each_command_that_leaves_a_plain_value() {
        let before = (7, Exptime(60), Bytes::from_static(b"10"));
        for (line, expected) in [
            ("incr k 5~", Some("7 60 15 15")),
            ("decr k 11~", Some("7 60 0 0")),
            ("incr k 18446744073709551615~", Some("7 60 9 9")),
            ("ma k MD D3 T9 v O1~", Some("7 9 7 VA 1 O1~7")),
            ("append k 0 0 1~x~", Some("7 60 10x STORED")),
            ("ms k 1 MP k~x~", Some("7 60 x10 HD kk")),
            ("cas k 1 2 1 99~x~", Some("1 2 x STORED")),
            ("md k I~", None),
            ("mg k N30 v~", None),
        ] {
            let found =
                effect(&OwnedRequest::spelled(line), Some(&before)).map(|((flags, exptime, data), reply)| {
                    let [data, reply] =
                        [&data, reply.bytes().unwrap()].map(|bytes| String::from_utf8_lossy(bytes));
                    format!(
                        "{flags} {} {data} {}",
                        exptime.0,
                        reply.trim_end().replace("\r\n", "~")
                    )
                });
            assert_eq!(found.as_deref(), expected, "{line}");
        }
    }
}
