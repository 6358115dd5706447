//! Passes the requests for sampled keys to the [`Tap`], for forecasts.

use miniature::Kind;
use miss_reason::{KeyHash, Tick};
use protocol::meta::SetMode;
use protocol::{Exptime, StoreVerb};
use servers::clock;

use super::follower::Outcome;
use crate::counters::Registry;
#[cfg(doc)]
use crate::counters::requests::Tap;
use crate::wire::request::KeyRequest;

/// About what a reply has beside key and value: `VALUE`, the flags, the length and the line ends.
const FRAMING_BYTES: usize = 16;

fn ttl_seconds(exptime: Exptime) -> Option<u32> {
    let seconds = match exptime.0 {
        0 => return None,
        date if date > Exptime::RELATIVE_MAX => date.saturating_sub_unsigned(clock::unix().as_secs()),
        seconds => seconds,
    };
    u32::try_from(seconds.max(0)).ok()
}

/// Notes a request before it is routed. Returns true for a get, whose reply must go to [`replied`].
pub(super) fn request(registry: &Registry, request: &KeyRequest<'_>, key: &[u8]) -> bool {
    let write = match request {
        KeyRequest::Store(store) if !matches!(store.verb, StoreVerb::Append | StoreVerb::Prepend) => {
            Some((Kind::Store, store.data.len(), store.exptime))
        }
        KeyRequest::MetaSet(set) if !matches!(set.mode, SetMode::Append | SetMode::Prepend) => {
            Some((Kind::Store, set.data.len(), set.exptime))
        }
        KeyRequest::MetaDelete(delete) if delete.invalidate => None,
        KeyRequest::Delete(_) | KeyRequest::MetaDelete(_) => Some((Kind::Delete, 0, Exptime(0))),
        KeyRequest::Touch(touch) => Some((Kind::Touch, 0, touch.exptime)),
        KeyRequest::Get { touch, .. } => touch.map(|exptime| (Kind::Touch, 0, exptime)),
        KeyRequest::MetaGet(get) => get.touch.map(|exptime| (Kind::Touch, 0, exptime)),
        _ => None,
    };
    if let Some((kind, value_bytes, exptime)) = write {
        (registry.tap).add(key.into(), kind, key.len() + value_bytes, ttl_seconds(exptime));
    }
    matches!(request, KeyRequest::Get { .. } | KeyRequest::MetaGet(_))
}

/// Notes the result of a get, whose reply has `reply_bytes`.
pub(super) fn replied(registry: &Registry, key: Box<[u8]>, outcome: Outcome, reply_bytes: usize) {
    let should_have_item = || {
        let note = registry
            .misses
            .get()
            .and_then(|log| log.sample.read(KeyHash::of(&key)));
        note.is_some_and(|note| note.has_item(Tick::from_micros(clock::micros())))
    };
    let kind = match outcome {
        Outcome::Done => Kind::Hit,
        Outcome::Miss if should_have_item() => Kind::Vanished,
        Outcome::Miss => Kind::Miss,
        Outcome::Unanswered | Outcome::Other => return,
    };
    let bytes = reply_bytes.saturating_sub(FRAMING_BYTES).max(key.len());
    registry.tap.add(key, kind, bytes, None);
}
