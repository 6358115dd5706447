//! The request types, one variant per command. They borrow from the input buffer. The wire syntax is in
//! `parse` and `encode`.

use bytes::Bytes;

use crate::exptime::Exptime;
use crate::key::Key;
use crate::meta;
use crate::scan::{self, Blank, Positions};

/// One request of a client, borrowing from the input (protocol.txt, "Commands").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request<'a> {
    /// A retrieval command: `get`, `gets`, `gat` or `gats`.
    Get(Get<'a>),
    /// A storage command: `set`, `add`, `replace`, `append`, `prepend` or `cas`.
    Store(Store<'a>),
    /// The command `delete`.
    Delete(Delete<'a>),
    /// The command `incr` or `decr`.
    Arith(Arith<'a>),
    /// The command `touch`.
    Touch(Touch<'a>),
    /// The command `flush_all`.
    FlushAll(FlushAll),
    /// The command `version`. Its arguments are ignored.
    Version,
    /// The command `verbosity`.
    Verbosity(Verbosity),
    /// `stats` with its trimmed arguments, which are empty for plain `stats`.
    Stats(&'a [u8]),
    /// `quit`: close the connection after sending the replies to all earlier requests.
    Quit,
    /// An admin command, such as `shutdown` or `lru_crawler`.
    Admin(Admin<'a>),
    /// The meta get command, `mg`.
    MetaGet(meta::Get<'a>),
    /// The meta set command, `ms`.
    MetaSet(meta::Set<'a>),
    /// The meta delete command, `md`.
    MetaDelete(meta::Delete<'a>),
    /// The meta arithmetic command, `ma`.
    MetaArith(meta::Arith<'a>),
    /// `mn`: the server replies `MN` and immediately sends all earlier replies.
    MetaNoop,
    /// The meta debug command, `me`.
    MetaDebug(meta::Debug<'a>),
}

impl Request<'_> {
    /// Whether the client asked for no reply at all. Meta commands have quiet mode instead, which hides only some
    /// answers: [`meta::Flags::quiet`].
    #[inline]
    #[must_use]
    pub const fn noreply(&self) -> bool {
        match self {
            Self::Store(request) => request.noreply,
            Self::Delete(request) => request.noreply,
            Self::Arith(request) => request.noreply,
            Self::Touch(request) => request.noreply,
            Self::FlushAll(request) => request.noreply,
            Self::Verbosity(request) => request.noreply,
            Self::Admin(request) => request.noreply,
            Self::Get(_)
            | Self::Version
            | Self::Stats(_)
            | Self::Quit
            | Self::MetaGet(_)
            | Self::MetaSet(_)
            | Self::MetaDelete(_)
            | Self::MetaArith(_)
            | Self::MetaNoop
            | Self::MetaDebug(_) => false,
        }
    }
}

/// `get k*`, `gets k*`, `gat exptime k*`, `gats exptime k*` (protocol.txt, "Retrieval command").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Get<'a> {
    /// Set for `gets` and `gats`: the reply includes each item's cas unique.
    pub with_cas: bool,
    /// The new expiry that `gat` and `gats` give to each item that they find.
    pub touch: Option<Exptime>,
    /// One or more keys. A repeated key gets a reply for each occurrence.
    pub keys: Keys<'a>,
}

/// `<verb> k flags exptime n [unique] [noreply]` and n bytes (protocol.txt, "Storage commands").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Store<'a> {
    /// Which storage command this is.
    pub verb: StoreVerb,
    /// The item's key.
    pub key: Key<'a>,
    /// The client flags. `append` and `prepend` ignore them.
    pub flags: u32,
    /// The item's expiry. `append` and `prepend` ignore it.
    pub exptime: Exptime,
    /// The value to store, which may contain any bytes.
    pub data: &'a [u8],
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// The kind of storage command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StoreVerb {
    /// Store the item unconditionally.
    Set,
    /// Store the item only if the key does not exist.
    Add,
    /// Store the item only if the key exists.
    Replace,
    /// Append the data to the item's value.
    Append,
    /// Prepend the data to the item's value.
    Prepend,
    /// Store if the item still has this cas unique.
    Cas(u64),
}

/// `delete k [0] [noreply]` (protocol.txt, "Deletion").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delete<'a> {
    /// The item's key.
    pub key: Key<'a>,
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// `incr k delta [noreply]`, `decr k delta [noreply]` (protocol.txt, "Increment/Decrement").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arith<'a> {
    /// Whether to increment or decrement.
    pub verb: ArithVerb,
    /// The item's key.
    pub key: Key<'a>,
    /// The amount to add or subtract.
    pub delta: u64,
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// Increment or decrement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ArithVerb {
    /// `incr`: add to the value, wrapping around at 2^64.
    Incr,
    /// `decr`: subtract from the value, but not below 0.
    Decr,
}

/// `touch k exptime [noreply]` (protocol.txt, "Touch").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Touch<'a> {
    /// The item's key.
    pub key: Key<'a>,
    /// The item's new expiry.
    pub exptime: Exptime,
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// `flush_all [exptime] [noreply]` (protocol.txt, "flush_all").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushAll {
    /// When the flush takes effect. `None` means immediately.
    pub delay: Option<Exptime>,
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// `verbosity level [noreply]` (protocol.txt, "verbosity").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verbosity {
    /// The requested log level. memcached treats a level above 2 as 2.
    pub level: u32,
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// An admin command. The arguments are left unparsed, because the server decides which are valid and how to
/// report errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admin<'a> {
    /// Which admin command this is.
    pub verb: AdminVerb,
    /// The text after the command name, without surrounding spaces or a final `noreply`.
    pub args: &'a [u8],
    /// Whether the command has `noreply`, so that the server sends no reply.
    pub noreply: bool,
}

/// The name of an admin command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AdminVerb {
    /// The command `cache_memlimit MB`, which changes the memory limit.
    CacheMemlimit,
    /// The command `shutdown [graceful]`.
    Shutdown,
    /// The command `lru_crawler`, with any subcommand.
    LruCrawler,
    /// The command `lru`, with any subcommand.
    Lru,
    /// The command `slabs`, with any subcommand.
    Slabs,
    /// The command `watch`, which streams log events.
    Watch,
    /// The command `refresh_certs`, which reloads the TLS certificates.
    RefreshCerts,
    /// The command `extstore`, with any subcommand.
    Extstore,
    /// `config get cluster`: ElastiCache's auto discovery, which memcached itself does not have.
    Config,
}

/// The keys of one retrieval command, in request order. There is at least one, and each has 1 to 250 bytes
/// without a space or LF.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Keys<'a> {
    /// The keys as they appear on the command line, separated by spaces.
    wire: &'a [u8],
    /// The number of keys.
    count: usize,
}

impl<'a> Keys<'a> {
    /// Wraps already validated keys. `wire` must hold `count` keys, with no leading or trailing spaces.
    #[inline]
    pub(crate) const fn from_parts(wire: &'a [u8], count: usize) -> Self {
        Self { wire, count }
    }

    /// A list with a single key. `None` if the key cannot be sent as plain text ([`Key::is_text`]).
    #[must_use]
    pub fn one(key: Key<'a>) -> Option<Self> {
        key.is_text().then_some(Self {
            wire: key.as_bytes(),
            count: 1,
        })
    }

    /// Returns the number of keys in the retrieval command, which is at least one. A repeated key counts each
    /// time.
    #[inline]
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "there is always a key")]
    pub const fn len(self) -> usize {
        self.count
    }

    /// The first key.
    #[inline]
    #[must_use]
    pub fn first(self) -> Key<'a> {
        if self.count == 1 {
            return crate::key::checked(self.wire);
        }
        self.iter()
            .next()
            .unwrap_or_else(|| crate::key::checked(self.wire))
    }

    /// The keys in request order.
    #[inline]
    #[must_use]
    pub const fn iter(self) -> KeysIter<'a> {
        KeysIter {
            wire: self.wire,
            start: 0,
            blanks: scan::positions(self.wire),
            left: self.count,
        }
    }

    /// Splits off the first `most` keys, but at least one. Also returns the remaining keys, if any.
    #[must_use]
    pub fn split(self, most: usize) -> (Self, Option<Self>) {
        if most >= self.count {
            return (self, None);
        }
        let count = most.max(1);
        let mut keys = self.iter();
        let _ = keys.nth(count - 1);
        let (first, rest) = self.wire.split_at((keys.start - 1).min(self.wire.len()));
        let blanks = rest.iter().take_while(|byte| **byte == b' ').count();
        let rest = rest.get(blanks..).unwrap_or_default();
        (
            Self::from_parts(first, count),
            (count < self.count).then(|| Self::from_parts(rest, self.count - count)),
        )
    }

    /// The keys exactly as they appeared on the command line, including the spaces between them.
    #[inline]
    #[must_use]
    pub const fn as_wire(self) -> &'a [u8] {
        self.wire
    }
}

/// An owned list of keys, which can outlive the input buffer.
#[derive(Debug, Clone)]
pub struct KeysBuf {
    wire: Bytes,
    count: usize,
}

impl KeysBuf {
    /// Borrows this owned list of keys.
    #[must_use]
    pub fn as_keys(&self) -> Keys<'_> {
        Keys::from_parts(&self.wire, self.count)
    }

    /// Splits off the first `most` keys, but at least one. Also returns the remaining keys, if any.
    #[must_use]
    pub fn split(self, most: usize) -> (Self, Option<Self>) {
        let (first, rest) = self.as_keys().split(most);
        let part = |keys: Keys<'_>| Self {
            wire: self.wire.slice_ref(keys.wire),
            count: keys.count,
        };
        (part(first), rest.map(part))
    }
}

impl From<Keys<'_>> for KeysBuf {
    fn from(keys: Keys<'_>) -> Self {
        Self {
            wire: Bytes::copy_from_slice(keys.wire),
            count: keys.count,
        }
    }
}

impl<'a> IntoIterator for Keys<'a> {
    type Item = Key<'a>;
    type IntoIter = KeysIter<'a>;

    #[inline]
    fn into_iter(self) -> KeysIter<'a> {
        self.iter()
    }
}

impl std::fmt::Debug for Keys<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// The keys of a [`Keys`], in request order.
#[derive(Debug, Clone)]
pub struct KeysIter<'a> {
    wire: &'a [u8],
    /// The offset of the next key, or of a space before it.
    start: usize,
    blanks: Positions<'a, Blank>,
    /// The number of keys that the iterator has not returned yet.
    left: usize,
}

impl<'a> Iterator for KeysIter<'a> {
    type Item = Key<'a>;

    #[inline]
    fn next(&mut self) -> Option<Key<'a>> {
        self.left = self.left.checked_sub(1)?;
        loop {
            let end = self.blanks.next().unwrap_or(self.wire.len());
            let key = self.wire.get(self.start..end)?;
            self.start = end + 1;
            // Skip the empty token between two consecutive spaces.
            if !key.is_empty() {
                return Some(crate::key::checked(key));
            }
        }
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for KeysIter<'_> {}

#[cfg(test)]
mod tests {
    use super::{Keys, KeysBuf};

    #[test]
    fn keys_are_split_anywhere_whatever_the_blanks() {
        let keys = Keys::from_parts(b"a  bb   \tc d", 4);
        for most in 0..=5 {
            let mut taken: Vec<Vec<u8>> = Vec::new();
            let mut rest = Some(KeysBuf::from(keys));
            while let Some(keys) = rest {
                let (first, behind) = keys.split(most);
                assert!((1..=most.max(1)).contains(&first.as_keys().len()));
                taken.extend(first.as_keys().iter().map(|key| key.as_bytes().to_vec()));
                rest = behind;
            }
            assert_eq!(taken, [&b"a"[..], b"bb", b"\tc", b"d"], "{most} at a time");
        }
    }
}
