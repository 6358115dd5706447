//! The tokens with which a `cache-node` orders the replicated writes of a key.
//!
//! A write takes the key's lease under a [`Token`], and the server runs its commands only while that token holds the lease.
//! So a command that a pause or the network has delayed cannot overlap the next write.
//!
//! ```text
//! mg hearth.under.92.LEASE q      a [`Guard`], which has no reply
//! incr k 1                        runs if token 92 holds LEASE, and gets [`BROKEN`] otherwise
//! ```
//! To any other server, a guard is a quiet get of a missing key.

use bytes::{BufMut as _, BytesMut};

use crate::encode;
use crate::meta;

/// The line of `stats` by which a server shows that it takes tokens. It counts those that were broken.
pub const STAT_BROKEN: &str = "hearth_tokens_broken";
/// The reply to a command whose token does not hold the lease. The command has had no effect.
pub const BROKEN: &[u8] = b"SERVER_ERROR the write has lost its lease: try again\r\n";

const GUARD_PREFIX: &[u8] = b"hearth.under.";

/// Names one attempt to write a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token {
    /// A random [id](crate::stage::id_of). It is the cas unique of the lease, and of the stage.
    pub id: u64,
    /// The router's Unix time in microseconds, which orders tokens. A server refuses those below its *floor*.
    pub time_us: u64,
}

/// Makes the next command of a connection depend on a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard<'a> {
    /// The id of the token.
    pub id: u64,
    /// The name of the key's lease.
    pub lease: &'a [u8],
}

impl<'a> Guard<'a> {
    /// Appends this guard.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_slice(b"mg ");
        out.put_slice(GUARD_PREFIX);
        encode::number(out, self.id);
        out.put_u8(b'.');
        out.put_slice(self.lease);
        out.put_slice(b" q\r\n");
    }

    /// The guard that this `mg` is, if any. Routers forward no `q`, so their clients cannot send one.
    #[inline]
    #[must_use]
    pub fn of(get: &meta::Get<'a>) -> Option<Self> {
        if !get.flags.has(b'q') {
            return None;
        }
        let rest = get.key.wire().strip_prefix(GUARD_PREFIX)?;
        let (id, lease) = str::from_utf8(rest).ok()?.split_once('.')?;
        Some(Self {
            id: id.parse().ok()?,
            lease: lease.as_bytes(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, Guard};
    use crate::Request;

    fn guard_in(wire: &[u8]) -> Option<Guard<'_>> {
        let Some(Request::MetaGet(get)) = crate::request(wire) else {
            panic!("{} is no mg", wire.escape_ascii());
        };
        Guard::of(&get)
    }

    #[test]
    fn a_guard_comes_back_whole() {
        let guard = Guard {
            id: u64::MAX,
            lease: b"hearth.turn.0123456789abcdef",
        };
        let mut wire = BytesMut::new();
        guard.encode(&mut wire);
        assert_eq!(guard_in(&wire), Some(guard));
    }

    #[test]
    fn other_gets_are_no_guards() {
        for line in [
            "mg hearth.under.1.a\r\n",
            "mg hearth.under.x.a q\r\n",
            "mg 1.a q\r\n",
        ] {
            assert_eq!(guard_in(line.as_bytes()), None, "{line}");
        }
    }
}
