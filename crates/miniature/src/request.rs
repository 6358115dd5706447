//! A sampled request, and the form in which routers send each other their requests.

use std::hash::{BuildHasher as _, RandomState};

use crate::counts::Count;

/// What a client did with a key, and what a get found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Hit,
    Miss,
    /// A miss of a key that was stored, and has neither expired nor been deleted.
    Vanished,
    Store,
    Touch,
    Delete,
}

impl Kind {
    /// All kinds, by their numbers.
    const ALL: [Self; 6] = [
        Self::Hit,
        Self::Miss,
        Self::Vanished,
        Self::Store,
        Self::Touch,
        Self::Delete,
    ];

    pub(crate) const fn is_get(self) -> bool {
        matches!(self, Self::Hit | Self::Miss | Self::Vanished)
    }
}

/// One request for a sampled key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// A part of the key's hash.
    pub(crate) key: u32,
    /// The key is in the sample of one key in 2 to the power of this, and in all larger samples.
    pub(crate) level: u8,
    pub(crate) kind: Kind,
    /// 0 if the item does not expire within the reach of a log.
    pub(crate) ttl_seconds: u16,
    /// The length of key and value, for a hit or a store.
    pub(crate) bytes: u32,
    /// The time on the router's clock, which wraps around. In an [`Excerpt`], it is the age.
    pub(crate) millis: u32,
    /// The gets of all keys, sampled or not, since the request before.
    pub(crate) gets: u32,
}

const REQUEST_BYTES: usize = 20;

impl Request {
    /// All routers must use the same `hash`. Its leading zeros choose the sample, and its lowest four bits are not used.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "parts of the hash, and a clock that wraps around"
    )]
    pub fn new(hash: u64, kind: Kind, bytes: usize, ttl_seconds: Option<u32>, millis: u64) -> Self {
        Self {
            key: (hash >> 4) as u32,
            level: hash.leading_zeros() as u8,
            kind,
            ttl_seconds: ttl_seconds.map_or(0, |seconds| u16::try_from(seconds.max(1)).unwrap_or(0)),
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            millis: millis as u32,
            gets: 0,
        }
    }

    /// Whether the key is in the sample of one key in 2 to the power of `level`.
    #[must_use]
    pub fn is_in(&self, level: u32) -> bool {
        u32::from(self.level) >= level
    }

    fn write(&self, out: &mut Vec<u8>) {
        out.extend([self.level, self.kind as u8]);
        out.extend(self.ttl_seconds.to_le_bytes());
        for number in [self.key, self.bytes, self.millis, self.gets] {
            out.extend(number.to_le_bytes());
        }
    }

    fn read(bytes: &[u8; REQUEST_BYTES]) -> Option<Self> {
        let &[[level, kind, ttl_low, ttl_high], key, size, millis, gets] = bytes.as_chunks().0 else {
            return None;
        };
        Some(Self {
            key: u32::from_le_bytes(key),
            level,
            kind: *Kind::ALL.get(usize::from(kind))?,
            ttl_seconds: u16::from_le_bytes([ttl_low, ttl_high]),
            bytes: u32::from_le_bytes(size),
            millis: u32::from_le_bytes(millis),
            gets: u32::from_le_bytes(gets),
        })
    }
}

/// The newest requests of one router's log, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Excerpt {
    pub(crate) level: u8,
    /// The age from which on requests are missing. `u32::MAX` if the excerpt has had room for all.
    pub(crate) reach_millis: u32,
    pub(crate) requests: Vec<Request>,
    /// They are no part of [`Self::to_bytes`], whose form earlier releases read.
    pub counts: Vec<Count>,
}

impl Excerpt {
    /// The bytes that [`Self::from_bytes`] reads.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![self.level];
        out.extend(self.reach_millis.to_le_bytes());
        for request in &self.requests {
            request.write(&mut out);
        }
        out
    }

    /// Hashes the keys again, with a random seed that is not kept. The routers' common hash is public, so its reader could
    /// confirm a guessed key. Requests for one key still belong together.
    #[expect(clippy::cast_possible_truncation, reason = "a part of the hash")]
    pub fn mask_keys(&mut self) {
        let secret = RandomState::new();
        for request in &mut self.requests {
            request.key = secret.hash_one(request.key) as u32;
            request.level = self.level;
        }
    }

    /// `None` if the bytes are no excerpt.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (level, rest) = bytes.split_first()?;
        let (reach, rest) = rest.split_first_chunk()?;
        let (written, []) = rest.as_chunks() else {
            return None;
        };
        let mut requests = Vec::with_capacity(written.len());
        for request in written {
            requests.push(Request::read(request)?);
        }
        Some(Self {
            level: *level,
            reach_millis: u32::from_le_bytes(*reach),
            requests,
            counts: Vec::new(),
        })
    }
}

/// Keeps the requests that are `wanted`. The gets of the others pass to the next one that stays. Returns those that are left over.
pub(crate) fn thin_out(requests: &mut Vec<Request>, mut wanted: impl FnMut(&Request) -> bool) -> u32 {
    let mut gets = 0_u32;
    requests.retain_mut(|request| {
        gets = gets.saturating_add(request.gets);
        let stays = wanted(request);
        if stays {
            request.gets = std::mem::take(&mut gets);
        }
        stays
    });
    gets
}
