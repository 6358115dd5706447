//! What the gate knows about a request that missed.

/// The number of different [`Kind`]s. Prefixes with the same hash share one.
pub(super) const KINDS: usize = 32;

/// Keys with the same prefix, such as `user:` or `session:`. Each kind has its own usual response time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Kind(u8);

impl Kind {
    /// Returns the kind of a key. Its prefix runs from the first letter to the last separator before a digit.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        let name = &key[key.iter().position(u8::is_ascii_alphabetic).unwrap_or(0)..];
        let name = &name[..name.iter().position(u8::is_ascii_digit).unwrap_or(name.len())];
        let end = name.iter().rposition(|byte| !byte.is_ascii_alphabetic());
        // FNV-1a, so that all routers group the keys alike.
        let hash = name[..end.unwrap_or(0)]
            .iter()
            .fold(0x811c_9dc5_u32, |hash, byte| {
                (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
            });
        Self(hash.to_be_bytes().into_iter().fold(0, |all, byte| all ^ byte))
    }

    pub(super) fn index(self) -> usize {
        usize::from(self.0) % KINDS
    }
}

/// The misses of one request. They count as one read of the database.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The hash of each missed key.
    pub keys: &'a [u64],
    pub kind: Kind,
    /// The ID of the client's connection, if it is known.
    pub connection: Option<u64>,
    /// Whether the connection carries one request at a time. Its next miss then ends its database read.
    pub is_in_turn: bool,
    /// The ID of a request whose misses are reported in several calls.
    pub part_of: Option<u64>,
    /// False if the keys' server is down. No other client can then store their values.
    pub is_storable: bool,
    /// False if the request needs its decision at once, for example because it has already waited.
    pub may_wait: bool,
    /// False if the request has hits, which an error would discard.
    pub may_refuse: bool,
}

impl<'a> Request<'a> {
    /// Creates a request from an unknown connection, which may wait and may be refused.
    #[must_use]
    pub fn new(keys: &'a [u64]) -> Self {
        Self {
            keys,
            kind: Kind::default(),
            connection: None,
            is_in_turn: false,
            part_of: None,
            is_storable: true,
            may_wait: true,
            may_refuse: true,
        }
    }

    /// Returns the same request with other keys.
    pub(super) const fn with<'k>(&self, keys: &'k [u64]) -> Request<'k> {
        Request { keys, ..*self }
    }

    /// Returns the key whose value another client's store would complete this request with, if there is one.
    pub(super) fn only_key(&self) -> Option<u64> {
        match *self.keys {
            [key] if self.is_storable && self.part_of.is_none() => Some(key),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Kind;

    #[test]
    fn the_kind_of_a_key_ignores_its_ids() {
        let kind = |key: &str| Kind::of(key.as_bytes()).index();
        for (one, other) in [
            ("user:7", "user:8:name"),
            (":1:user:7", "user:ann"),
            ("session:ab3x", "session:9zz"),
            ("af09", "7c"),
            ("", "12"),
        ] {
            assert_eq!(kind(one), kind(other), "{one} and {other}");
        }
        assert_ne!(kind("user:7"), kind("session:7"));
    }
}
