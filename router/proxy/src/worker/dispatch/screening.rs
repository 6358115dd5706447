//! Finds the requests of clients that must not reach a server.
//!
//! | request | why |
//! |---|---|
//! | for one of the routers' [own items](invalidation::own_items) | a client could let old values in |
//! | with a NUL in its line | memcached 1.6.18 ends the line there, and then executes the value as commands |
//! | a [step of a staged write](protocol::stage) | the server would run the command inside it, for any key and past the routes |

use invalidation::own_items::{HELLO, is_own_name};
use protocol::encode::response as lines;
use protocol::stage::resembles_step;

use crate::wire::ids::ClientId;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{KeyRequest, RequestRef};
use crate::worker::Core;

const STEP_REFUSED: &[u8] = b"CLIENT_ERROR these client flags are reserved for routers\r\n";

/// Whether a request for `key` may have to be refused. This runs for every request.
#[inline]
pub(super) fn is_suspect(single: &KeyRequest<'_>, key: &[u8]) -> bool {
    is_own_name(key) || sends_nul(single, key) || sends_step(single)
}

#[inline]
fn sends_step(single: &KeyRequest<'_>) -> bool {
    matches!(single, KeyRequest::MetaSet(set) if resembles_step(set))
}

/// For a text as short as a key, this takes fewer instructions than `memchr`.
#[inline]
pub(super) fn has_nul(bytes: &[u8]) -> bool {
    // Without an early end, the compiler checks all these bytes in one step.
    let is_in = |bytes: &[u8]| bytes.iter().fold(false, |found, byte| found | (*byte == 0));
    let is_in_ends = |first: &[u8], last: &[u8]| is_in(first) | is_in(last);
    match bytes.len() {
        length @ 8..=16 => is_in_ends(&bytes[..8], &bytes[length - 8..][..8]),
        length @ 17..=32 => is_in_ends(&bytes[..16], &bytes[length - 16..][..16]),
        length @ 33..=64 => is_in_ends(&bytes[..32], &bytes[length - 32..][..32]),
        _ => memchr::memchr(0, bytes).is_some(),
    }
}

#[inline]
fn sends_nul(single: &KeyRequest<'_>, key: &[u8]) -> bool {
    let (key, flags) = match single {
        KeyRequest::MetaGet(get) => (get.key, get.flags),
        KeyRequest::MetaSet(set) => (set.key, set.flags),
        KeyRequest::MetaDelete(delete) => (delete.key, delete.flags),
        KeyRequest::MetaArith(arith) => (arith.key, arith.flags),
        KeyRequest::MetaDebug(debug) => (debug.key, debug.flags),
        _ => return has_nul(key),
    };
    has_nul(key.wire()) || has_nul(flags.as_wire())
}

/// Whether this is how routers begin their work on a marker. Those of earlier releases send no [`HELLO`].
fn is_routers_marker_read(single: &KeyRequest<'_>, key: &[u8]) -> bool {
    key.ends_with(invalidation::MARKER_SUFFIX)
        && matches!(single, KeyRequest::MetaGet(get) if get.flags.as_wire() == b"t f c v")
}

impl Core {
    /// The reply to a [suspect](is_suspect) request, unless it may go to the servers.
    #[cold]
    pub(super) fn refusal(&mut self, id: ClientId, single: &KeyRequest<'_>, key: &[u8]) -> Option<Reply> {
        let request = RequestRef::new(single, key, 0);
        if sends_nul(single, key) {
            return Some(match single {
                KeyRequest::Get { .. } => request.nothing(),
                _ => Reply::said(Kind::ClientError, lines::BAD_COMMAND_LINE),
            });
        }
        // Routers send steps only to servers, so one in front of this router needs no exception.
        if sends_step(single) {
            return Some(Reply::said(Kind::ClientError, STEP_REFUSED));
        }
        let client = self.sessions.clients.get_mut(id)?;
        let is_hello = key == HELLO.as_bytes();
        client.is_router |= is_hello && request.op.is_get() || is_routers_marker_read(single, key);
        (is_hello || !client.is_router).then(|| request.reserved_key())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_nul_is_found_at_every_place_and_no_other_byte_passes_for_one() {
        for (length, other) in (0..70).flat_map(|length| (1..=u8::MAX).map(move |other| (length, other))) {
            let text = vec![other; length];
            assert!(!super::has_nul(&text), "{text:?}");
            for place in 0..length {
                let mut text = text.clone();
                text[place] = 0;
                assert!(super::has_nul(&text), "{text:?}");
            }
        }
    }
}
