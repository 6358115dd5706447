//! Global transaction IDs (GTIDs), which identify a transaction on every server that replicates it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A global transaction ID (GTID): `0-1-42` in MariaDB, `3E11FA47-71CA-11E1-9E33-C80AA9429562:23` in MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gtid {
    /// The replication domain in MariaDB, or the server's UUID in MySQL. Transaction numbers only grow within
    /// one source.
    pub source: u128,
    /// The ID of the server that first executed the transaction. 0 in MySQL.
    pub server: u32,
    /// The transaction's sequence number within its source.
    pub number: u64,
}

/// The largest MariaDB replication domain. A larger GTID source is a MySQL UUID.
const DOMAIN_MAX: u128 = u32::MAX as u128;

impl Gtid {
    /// Parses a GTID in MySQL's or MariaDB's notation.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Some((uuid, numbers)) = text.split_once(':') {
            // Tagged GTIDs are rejected, because each tag numbers its transactions separately.
            let has_tag = numbers
                .bytes()
                .any(|byte| byte.is_ascii_alphabetic() || byte == b'_');
            // For ranges such as 1-23:25-30, use the last number.
            let number = numbers.rsplit([':', '-']).next().filter(|_| !has_tag)?;
            let digits: String = uuid.chars().filter(|letter| *letter != '-').collect();
            let is_uuid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            let source = is_uuid.then(|| u128::from_str_radix(&digits, 16).ok())??;
            return Some(Self {
                source,
                server: 0,
                number: number.parse().ok()?,
            });
        }
        let mut parts = text.split('-');
        let domain: u32 = parts.next()?.parse().ok()?;
        let (server, number) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        parts.next().is_none().then_some(Self {
            source: u128::from(domain),
            server,
            number,
        })
    }
}

/// The last transaction of each source. Each entry also covers all earlier transactions of its source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Gtids(BTreeMap<u128, Gtid>);

impl Gtids {
    /// Parses a comma-separated list of GTIDs. Returns `None` if any of them is not recognized.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut all = Self::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            all.add(Gtid::parse(part)?);
        }
        Some(all)
    }

    /// Records a GTID as the latest transaction of its source.
    pub fn add(&mut self, gtid: Gtid) {
        self.0.insert(gtid.source, gtid);
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the latest GTID of each source.
    pub fn iter(&self) -> impl Iterator<Item = Gtid> {
        self.0.values().copied()
    }

    /// Encodes the GTID set as a MySQL replica sends it. See `Gtid_set::encode` in MySQL's source.
    #[must_use]
    pub fn encoded(&self) -> Vec<u8> {
        let mut out = (self.0.len() as u64).to_le_bytes().to_vec();
        for gtid in self.0.values() {
            out.extend(gtid.source.to_be_bytes());
            // Each source has one interval of transaction numbers, from 1 to its latest transaction.
            for number in [1, 1, gtid.number + 1] {
                out.extend(number.to_le_bytes());
            }
        }
        out
    }
}

impl TryFrom<String> for Gtids {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("{text:?} is no list of transactions"))
    }
}

impl From<Gtids> for String {
    fn from(gtids: Gtids) -> Self {
        gtids.to_string()
    }
}

/// Formats the GTID set in the notation of MySQL or MariaDB.
impl fmt::Display for Gtids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, gtid) in self.0.values().enumerate() {
            if place > 0 {
                f.write_str(",")?;
            }
            if gtid.source <= DOMAIN_MAX {
                write!(f, "{}-{}-{}", gtid.source, gtid.server, gtid.number)?;
                continue;
            }
            let hex = format!("{:032x}", gtid.source);
            let parts = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
            write!(f, "{}:1-{}", parts.join("-"), gtid.number)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Gtid, Gtids};

    #[test]
    fn numbers_of_transactions_are_read_as_the_databases_write_them() {
        let uuid = 0x3E11_FA47_71CA_11E1_9E33_C80A_A942_9562;
        for (text, gtid) in [
            ("0-1-42", Some((0, 1, 42))),
            ("3E11FA47-71CA-11E1-9E33-C80AA9429562:23", Some((uuid, 0, 23))),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", Some((uuid, 0, 23))),
            (
                "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23:25",
                Some((uuid, 0, 25)),
            ),
            ("0-1", None),
            ("0-1-2-3", None),
            ("0/16B3748", None),
            ("x:1", None),
            ("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5:tag:1-3", None),
        ] {
            let gtid = gtid.map(|(source, server, number)| Gtid {
                source,
                server,
                number,
            });
            assert_eq!(Gtid::parse(text), gtid, "{text}");
        }
    }

    #[test]
    fn lists_are_written_as_they_are_read() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        for (text, shown) in [
            ("", String::new()),
            ("0-1-42", "0-1-42".to_owned()),
            ("1-2-7, 0-1-42", "0-1-42,1-2-7".to_owned()),
            (&format!("{uuid}:1-5:7"), format!("{uuid}:1-7")),
        ] {
            let mut gtids = Gtids::parse(text).expect(text);
            assert_eq!(gtids.to_string(), shown);
            gtids.add(Gtid::parse("0-3-50").expect("valid"));
            assert!(gtids.to_string().starts_with("0-3-50"), "{gtids}");
        }
        assert_eq!(Gtids::parse("0-1-42,me"), None);
    }

    #[test]
    fn a_replica_names_ranges_without_their_end() {
        let gtids = Gtids::parse("00000001-0000-0000-0000-000000000002:1-7").expect("valid");
        let mut expected = vec![1, 0, 0, 0, 0, 0, 0, 0];
        expected.extend([0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
        for number in [1_u8, 1, 8] {
            expected.extend([number, 0, 0, 0, 0, 0, 0, 0]);
        }
        assert_eq!(gtids.encoded(), expected);
    }
}
