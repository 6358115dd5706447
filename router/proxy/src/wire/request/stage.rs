//! The requests that carry the [steps](Step) of a staged write.

use bytes::{Bytes, BytesMut};
use invalidation::{MARKER_SUFFIX, lease_of};
use protocol::stage::{Step, VALUE_MAX_BYTES};
use protocol::token::Token;

use super::{CLAIM_FLAGS, KeyRequest, Op, OwnedRequest, ReplyFormat};

/// The format that accepts every answer to a step: one with a value, and `NS`.
const STEP_REPLY: ReplyFormat = ReplyFormat::MetaArith;
/// The longest line of a store, with its key and flags.
const LINE_MAX_BYTES: usize = 512;

/// Builds the steps for the key of one request. They go over that key's connections.
pub(crate) struct Steps<'r> {
    request: &'r OwnedRequest,
    /// The name of the key's lease.
    lease: Bytes,
}

impl<'r> Steps<'r> {
    pub(crate) fn of(request: &'r OwnedRequest) -> Self {
        Self {
            request,
            lease: lease_of(&request.key).into(),
        }
    }

    /// The `prepare` of `command`. It has the command's operation and key, so that a late one is fenced like the command.
    pub(crate) fn prepare(&self, token: Token, command: &OwnedRequest) -> OwnedRequest {
        let op = if command.op.is_get() {
            Op::Touch
        } else {
            command.op
        };
        let command = &command.wire;
        self.carrying(&Step::Prepare { token, command }, op, self.request.key.clone())
    }

    /// Any other step. Like a request for the lease, it leaves no pending delete if it fails.
    pub(crate) fn other(&self, step: &Step<'_>) -> OwnedRequest {
        self.carrying(step, Op::Touch, self.lease.clone())
    }

    fn carrying(&self, step: &Step<'_>, op: Op, key: Bytes) -> OwnedRequest {
        let mut wire = BytesMut::new();
        step.encode(&mut wire, &self.lease);
        OwnedRequest {
            op,
            key,
            hashed: self.request.hashed.clone(),
            expect: STEP_REPLY,
            wire: wire.freeze(),
            note: Bytes::new(),
            from: self.request.from,
            routing_prefix: Bytes::new(),
            needs_server: false,
            is_repeat: false,
            token: None,
        }
    }
}

impl OwnedRequest {
    /// Whether a server would stage this write. Those of placeholders, markers and stale items take the leader path.
    pub(crate) fn can_be_staged(&self) -> bool {
        let lacks = |flags: protocol::meta::Flags<'_>, letters: &[u8]| {
            flags.iter().all(|flag| !letters.contains(&flag.letter))
        };
        let is_plain = |single: KeyRequest<'_>| match single {
            KeyRequest::MetaSet(set) => set.client_flags != CLAIM_FLAGS && lacks(set.flags, b"EIN"),
            KeyRequest::MetaDelete(delete) => lacks(delete.flags, b"CIx"),
            KeyRequest::MetaArith(arith) => lacks(arith.flags, b"CE"),
            KeyRequest::MetaGet(get) => lacks(get.flags, b"NRu"),
            _ => false,
        };
        if matches!(self.op, Op::Get | Op::Gets)
            || self.wire.len() > VALUE_MAX_BYTES + LINE_MAX_BYTES
            || self.key.ends_with(MARKER_SUFFIX)
            || self.op == Op::Cas && self.extends_item()
        {
            return false;
        }
        !self.expect.is_meta() || self.read(is_plain) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::OwnedRequest;

    #[test]
    fn the_usual_writes_of_all_protocols_can_be_staged() {
        for (line, expected) in [
            ("set k 0 60 1~x~", true),
            ("cas k 0 60 1 9~x~", true),
            ("gats 60 k~", true),
            ("ms k 1 c F5 T60 ME~x~", true),
            ("ms k 1 c C9~x~", true),
            ("md k~", true),
            ("ma k c v D3 N0 J9~", true),
            ("mg k c f T60~", true),
            ("mg k v N30~", false),
            ("mg k v T60 R30~", false),
            ("ms k 1 MA C9~x~", false),
            ("ms k 1 E9~x~", false),
            ("ms k 0 ME F1213355080 T5 c~~", false),
            ("md k C9~", false),
            ("md k I~", false),
            ("add k|#|hearth.misses 0 60 1~x~", false),
        ] {
            assert_eq!(OwnedRequest::spelled(line).can_be_staged(), expected, "{line}");
        }
    }
}
