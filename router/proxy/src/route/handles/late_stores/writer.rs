//! The 8 bytes in front of a stored marker. A marker without the sign has random bytes there.
//!
//! | bits | content |
//! |---|---|
//! | 53 to 63 | [`SIGN`] |
//! | 33 to 52 | the marker's [`Birth`] |
//! | 32 | whether several routers have changed the marker |
//! | 0 to 31 | a random number, by which a router recognises its own write |

use crate::database::marker::lost::Birth;

const SIGN: u64 = 0x5A7;
const BIRTHS: u32 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Writer {
    pub birth: Birth,
    pub is_shared: bool,
    pub nonce: u32,
}

pub(super) fn new_birth() -> Birth {
    Birth((host::random::u64() >> 32) as u32 % (BIRTHS - 1) + 1)
}

impl Writer {
    pub(super) fn decode(number: u64) -> Self {
        let high = (number >> 32) as u32;
        let is_signed = number >> 53 == SIGN;
        Self {
            birth: if is_signed {
                Birth((high >> 1) % BIRTHS)
            } else {
                Birth::UNKNOWN
            },
            is_shared: !is_signed || high & 1 == 1,
            nonce: (number << 32 >> 32) as u32,
        }
    }

    pub(super) fn encode(self) -> u64 {
        SIGN << 53 | u64::from(self.birth.0) << 33 | u64::from(self.is_shared) << 32 | u64::from(self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::{BIRTHS, Birth, Writer};

    #[test]
    fn the_write_of_an_earlier_release_does_not_look_like_a_loss() {
        for (birth, is_shared) in [(Birth(1), true), (Birth(BIRTHS - 1), false)] {
            let writer = Writer {
                birth,
                is_shared,
                nonce: u32::MAX,
            };
            assert_eq!(Writer::decode(writer.encode()), writer);
            assert!(birth.survives(Some(Writer::decode(0x0123_4567_89AB_CDEF).birth)));
            assert!(!birth.survives(Some(Birth(2))) && !birth.survives(None));
        }
    }
}
