//! Global transaction IDs (GTIDs), which identify a transaction on every server that replicates it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::value::uuid;

/// The largest MariaDB replication domain. A larger GTID source is a MySQL UUID.
const DOMAIN_MAX: u128 = u32::MAX as u128;
const TAG_MAX_BYTES: usize = 32;
/// Maximum number of ranges of one sequence. Above it, a set forgets its lowest range.
const RANGES_MAX: usize = 10_000;

/// The tag of a MySQL GTID, in lower case. Most GTIDs have the empty tag.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag {
    text: [u8; TAG_MAX_BYTES],
    /// Marks a source that is a UUID although it is as small as a domain of MariaDB.
    is_of_small_uuid: bool,
}

impl Tag {
    pub(super) fn new(text: &[u8]) -> Option<Self> {
        let mut tag = Self::default();
        tag.text.get_mut(..text.len())?.copy_from_slice(text);
        tag.text.make_ascii_lowercase();
        let is_valid = text
            .iter()
            .all(|letter| letter.is_ascii_alphanumeric() || *letter == b'_');
        is_valid.then_some(tag)
    }

    /// This tag in a GTID of the MySQL server `uuid`.
    pub(super) const fn of_uuid(mut self, uuid: u128) -> Self {
        self.is_of_small_uuid = uuid <= DOMAIN_MAX;
        self
    }

    fn as_str(&self) -> &str {
        std::str::from_utf8(&self.text)
            .unwrap_or_default()
            .trim_end_matches('\0')
    }
}

/// A global transaction ID (GTID): `0-1-42` in MariaDB, and `UUID:23` or `UUID:tag:23` in MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gtid {
    /// The replication domain in MariaDB, or the server's UUID in MySQL.
    pub source: u128,
    /// The tag that the session has chosen in MySQL.
    pub tag: Tag,
    /// The ID of the server that first executed the transaction. 0 in MySQL.
    pub server: u32,
    /// The transaction's number within its sequence.
    pub number: u64,
}

impl Gtid {
    /// Parses a GTID in MySQL's or MariaDB's notation. Of ranges such as `1-23:25-30`, the last number counts.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let ranges = ranges(text)?;
        let (_, last) = *ranges.last()?;
        ranges
            .iter()
            .all(|(_, gtid)| gtid.tag == last.tag)
            .then_some(last)
    }

    const fn is_of_mariadb(&self) -> bool {
        self.source <= DOMAIN_MAX && !self.tag.is_of_small_uuid
    }

    /// The source and the tag. Numbers are unique only among the transactions that have both in common.
    #[must_use]
    pub const fn sequence(&self) -> (u128, Tag) {
        (self.source, self.tag)
    }
}

/// Parses the transactions of one source. Returns the first number and the last GTID of each range.
fn ranges(text: &str) -> Option<Vec<(u64, Gtid)>> {
    let mut tag = Tag::default();
    let Some((uuid, parts)) = text.split_once(':') else {
        let mut parts = text.split('-');
        let source = u128::from(parts.next()?.parse::<u32>().ok()?);
        let server = parts.next()?.parse().ok()?;
        let number = parts.next()?.parse().ok()?;
        return parts.next().is_none().then(|| {
            vec![(
                1,
                Gtid {
                    source,
                    tag,
                    server,
                    number,
                },
            )]
        });
    };
    let digits = uuid.replace('-', "");
    let is_uuid = digits.len() == 32 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let source = is_uuid.then(|| u128::from_str_radix(&digits, 16).ok())??;
    let mut ranges = Vec::new();
    for part in parts.split(':') {
        if !part.bytes().next()?.is_ascii_digit() {
            tag = Tag::new(part.as_bytes())?;
            continue;
        }
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let server = 0;
        let number = last.parse().ok()?;
        ranges.push((
            first.parse().ok().filter(|first| *first <= number)?,
            Gtid {
                source,
                tag: tag.of_uuid(source),
                server,
                number,
            },
        ));
    }
    (!ranges.is_empty()).then_some(ranges)
}

/// A set of transactions with all its gaps, such as MySQL's `gtid_executed`.
#[derive(Debug, Default)]
pub struct Executed(Vec<(u64, Gtid)>);

impl Executed {
    /// Parses a comma-separated list of GTIDs. Returns `None` if any of them is not recognized.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let sources = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        Some(Self(sources.map(ranges).collect::<Option<Vec<_>>>()?.concat()))
    }

    /// Whether the transaction is in the set.
    #[must_use]
    pub fn contains(&self, gtid: Gtid) -> bool {
        let mut ranges = self
            .0
            .iter()
            .filter(|(_, last)| last.sequence() == gtid.sequence());
        ranges.any(|(first, last)| (*first..=last.number).contains(&gtid.number))
    }
}

/// The transactions of one sequence.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Numbers {
    /// The transaction with the highest number.
    last: Gtid,
    /// The first and the last number of each range, in ascending order. Ranges do not touch.
    ranges: Vec<(u64, u64)>,
}

/// A set of transactions.
///
/// In MySQL it can have gaps, because Group Replication gives each member its own block of numbers. In MariaDB, the
/// last transaction of a domain stands for all earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Gtids(BTreeMap<(u128, Tag), Numbers>);

impl Gtids {
    /// Parses a comma-separated list of GTIDs. Returns `None` if any of them is not recognized.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut set = Self::default();
        for (first, last) in Executed::parse(text)?.0 {
            set.add_range(first, last);
        }
        Some(set)
    }

    /// Adds a transaction. In MariaDB, it becomes the last one of its domain.
    pub fn add(&mut self, gtid: Gtid) {
        self.add_range(gtid.number, gtid);
    }

    /// Adds all transactions of another set.
    pub fn add_all(&mut self, other: &Self) {
        for (first, last) in other.ranges() {
            if !(last.is_of_mariadb() && self.has_range(first, last)) {
                self.add_range(first, last);
            }
        }
    }

    fn add_range(&mut self, first: u64, last: Gtid) {
        let ranges = Vec::new();
        let numbers = self.0.entry(last.sequence()).or_insert(Numbers { last, ranges });
        let ranges = &mut numbers.ranges;
        if last.is_of_mariadb() {
            ranges.clear();
            ranges.push((0, last.number));
            numbers.last = last;
            return;
        }
        let from = ranges.partition_point(|(_, end)| end.saturating_add(1) < first);
        let to = ranges.partition_point(|(start, _)| *start <= last.number.saturating_add(1));
        let join = |(first, last): (u64, u64), (start, end): &(u64, u64)| (first.min(*start), last.max(*end));
        let joined = ranges[from..to].iter().fold((first, last.number), join);
        ranges.splice(from..to, [joined]);
        if ranges.len() > RANGES_MAX {
            ranges.remove(0);
        }
        numbers.last.number = numbers.last.number.max(last.number);
    }

    /// The first number and the last transaction of each range.
    fn ranges(&self) -> impl Iterator<Item = (u64, Gtid)> {
        self.0.values().flat_map(|Numbers { last, ranges }| {
            ranges
                .iter()
                .map(|&(first, number)| (first, Gtid { number, ..*last }))
        })
    }

    fn has_range(&self, first: u64, last: Gtid) -> bool {
        self.0
            .get(&last.sequence())
            .is_some_and(|Numbers { ranges, .. }| {
                let found = ranges.get(ranges.partition_point(|(_, end)| *end < last.number));
                found.is_some_and(|(start, _)| *start <= first)
            })
    }

    /// Whether the transaction is in the set.
    #[must_use]
    pub fn contains(&self, gtid: Gtid) -> bool {
        self.has_range(gtid.number, gtid)
    }

    /// Whether all transactions of `other` are in the set.
    #[must_use]
    pub fn contains_all(&self, other: &Self) -> bool {
        other.ranges().all(|(first, last)| self.has_range(first, last))
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the last GTID of each sequence.
    pub fn iter(&self) -> impl Iterator<Item = Gtid> {
        self.0.values().map(|numbers| numbers.last)
    }

    /// Encodes the GTID set as a MySQL replica sends it. See `Gtid_set::encode` in MySQL's source.
    #[must_use]
    pub fn encoded(&self) -> Vec<u8> {
        let has_tags = self.iter().any(|gtid| !gtid.tag.as_str().is_empty());
        let count = self.0.len() as u64;
        // The format with tags has its version, 1, in the first and the last byte of the count.
        let count = if has_tags { 1 << 56 | count << 8 | 1 } else { count };
        let mut out = count.to_le_bytes().to_vec();
        for Numbers { last, ranges } in self.0.values() {
            out.extend(last.source.to_be_bytes());
            if has_tags {
                let tag = last.tag.as_str();
                out.push(u8::try_from(tag.len() << 1).unwrap_or_default());
                out.extend(tag.as_bytes());
            }
            out.extend((ranges.len() as u64).to_le_bytes());
            for (first, last) in ranges {
                out.extend(first.to_le_bytes());
                out.extend(last.saturating_add(1).to_le_bytes());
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

/// Formats the GTID in the notation of MySQL or MariaDB.
impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag.as_str() {
            _ if self.is_of_mariadb() => write!(f, "{}-{}-{}", self.source, self.server, self.number),
            "" => write!(f, "{}:{}", uuid(self.source), self.number),
            tag => write!(f, "{}:{tag}:{}", uuid(self.source), self.number),
        }
    }
}

/// Formats the GTID set in the notation of MySQL or MariaDB.
impl fmt::Display for Gtids {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = |(first, last): &(u64, u64)| match first == last {
            true => format!(":{last}"),
            false => format!(":{first}-{last}"),
        };
        let sequence = |Numbers { last, ranges }: &Numbers| match last.to_string().rsplit_once(':') {
            Some((name, _)) => name.to_owned() + &ranges.iter().map(range).collect::<String>(),
            None => last.to_string(),
        };
        f.write_str(&self.0.values().map(sequence).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::{Executed, Gtid, Gtids, Tag};

    #[test]
    fn a_small_uuid_is_no_domain_of_mariadb() {
        let text = "00000000-0000-0000-0000-000000000001:1-2:7,00000000-0000-0000-0000-000000000001:tag:4";
        let set = Gtids::parse(text).expect("valid");
        assert_eq!(set.to_string(), text);
        let has = |gtid: &str| set.contains(Gtid::parse(gtid).expect("valid"));
        assert!(has("00000000-0000-0000-0000-000000000001:7"));
        assert!(!has("00000000-0000-0000-0000-000000000001:5") && !has("1-0-7"));
        assert_eq!(Gtids::parse("1-0-7").expect("valid").to_string(), "1-0-7");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_set_holds_exactly_the_transactions_that_were_added(
            added in prop::collection::vec((1..60_u64, 0..4_u64), 0..20),
        ) {
            let range = |first: u64, last: u64| {
                Gtids::parse(&format!("aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee:{first}-{last}")).expect("valid")
            };
            let (mut set, mut numbers) = (Gtids::default(), BTreeSet::new());
            for (first, more) in added {
                set.add_all(&range(first, first + more));
                numbers.extend(first..=first + more);
            }
            prop_assert_eq!(Gtids::parse(&set.to_string()), Some(set.clone()));
            for (first, last) in (1..65).flat_map(|first| [(first, first), (first, first + 3)]) {
                let expected = (first..=last).all(|number| numbers.contains(&number));
                prop_assert_eq!(set.contains_all(&range(first, last)), expected);
            }
        }
    }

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
                tag: Tag::default(),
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
            (&format!("{uuid}:1-5:7"), format!("{uuid}:1-5:7")),
            (
                &format!("{uuid}:1-5:Shop_1:1-2"),
                format!("{uuid}:1-5,{uuid}:shop_1:1-2"),
            ),
        ] {
            let mut gtids = Gtids::parse(text).expect(text);
            assert_eq!(gtids.to_string(), shown);
            gtids.add(Gtid::parse("0-3-50").expect("valid"));
            assert!(gtids.to_string().starts_with("0-3-50"), "{gtids}");
        }
        assert_eq!(Gtids::parse("0-1-42,me"), None);
    }

    #[test]
    fn each_tag_numbers_its_own_transactions() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        let executed = Executed::parse(&format!("{uuid}:1-5:7:shop:1-2,\n{uuid}:eu:9")).expect("valid");
        for (text, is_in) in [
            ("5", true),
            ("6", false),
            ("SHOP:2", true),
            ("shop:3", false),
            ("eu:9", true),
            ("us:1", false),
        ] {
            let gtid = Gtid::parse(&format!("{uuid}:{text}")).expect(text);
            assert_eq!(executed.contains(gtid), is_in, "{text}");
        }
    }

    #[test]
    fn a_replica_names_ranges_without_their_end() {
        let gtids = Gtids::parse("00000001-0000-0000-0000-000000000002:1-7:10").expect("valid");
        let mut expected = vec![1, 0, 0, 0, 0, 0, 0, 0];
        expected.extend([0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2]);
        for number in [2_u8, 1, 8, 10, 11] {
            expected.extend([number, 0, 0, 0, 0, 0, 0, 0]);
        }
        assert_eq!(gtids.encoded(), expected);
    }
}
