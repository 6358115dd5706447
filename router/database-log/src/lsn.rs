//! Positions in PostgreSQL's log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A byte position in PostgreSQL's write-ahead log, written as `0/16B3748`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub(crate) struct Lsn(pub u64);

impl Lsn {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let part = |text: &str| match text.len() {
            1..=8 if text.bytes().all(|byte| byte.is_ascii_hexdigit()) => u64::from_str_radix(text, 16).ok(),
            _ => None,
        };
        Some(Self(part(high)? << 32 | part(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xFFFF_FFFF)
    }
}

#[cfg(test)]
mod tests {
    use super::Lsn;

    #[test]
    fn positions_are_written_as_postgresql_writes_them() {
        for text in ["0/0", "0/16B3748", "1A/FF", "FFFFFFFF/FFFFFFFF"] {
            assert_eq!(Lsn::parse(text).expect(text).to_string(), text);
        }
        assert!(Lsn::parse("0/FFFFFFFF") < Lsn::parse("1/0"));
        for wrong in ["", "0", "0/", "/0", "x/0", "0/123456789", "0/-1", "0/+1"] {
            assert_eq!(Lsn::parse(wrong), None, "{wrong}");
        }
    }
}
