//! Invariant checks for the decoders and encoders, used by tests and fuzz targets on arbitrary input. Each
//! function panics if an invariant is violated. This module is not part of the stable API.

pub mod corpus;
mod frames;
mod replies;
mod requests;
mod round_trip;

pub use frames::check_frames;
pub use replies::{Replies, check_replies, replies};
pub use requests::{Event, check_requests, requests};
pub use round_trip::check_round_trip;

/// How a test splits the input into pieces before feeding it to a decoder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Feed the input in one piece.
    Whole,
    /// Feed the input one byte at a time.
    Bytes,
    /// Feed the input in pieces of 1 to 64 bytes, chosen randomly with this seed.
    Random(u64),
}

impl Cut {
    /// Returns the offsets at which the pieces of the test input end. The last one is `len`.
    fn ends(self, len: usize) -> impl Iterator<Item = usize> {
        let mut end = 0;
        let mut state = match self {
            Self::Random(seed) => seed,
            Self::Whole | Self::Bytes => 0,
        };
        let mut is_first = true;
        std::iter::from_fn(move || {
            if end == len && !is_first {
                return None;
            }
            is_first = false;
            let piece = match self {
                Self::Whole => len,
                Self::Bytes => 1,
                Self::Random(_) => {
                    // A linear congruential generator (Knuth's MMIX constants). It is random enough here, and
                    // the same on every platform.
                    state = state
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1_442_695_040_888_963_407);
                    usize::try_from(state >> 58).unwrap_or(0) + 1
                }
            };
            end = len.min(end + piece);
            Some(end)
        })
    }
}
