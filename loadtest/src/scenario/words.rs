//! Parsers for scenario values such as `"250ms"`, `"64MiB"` and `"uniform:100,900"`. A number without its
//! required unit is an error.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, de};

use super::{NodeRef, Nodes, RouterSpec, Routers, Ttl};
use crate::quantity;
use crate::workload::sizes::Distribution;

/// The longest duration that a scenario may specify.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(30 * 86_400);

/// The share of generated keys or values that may be too large. They are the tail of a distribution, and are cut.
const OVERSIZED_MAX: f64 = 0.1;
/// The usual limit of an item, in bytes.
pub(super) const VALUE_SIZE_MAX: f64 = (1 << 20) as f64;

/// A duration, such as `"30s"`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Time(pub Duration);

/// A memory size, such as `"64MiB"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bytes(pub u64);

/// A distribution of sizes, in bytes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Size(pub Distribution);

/// A distribution of latencies, in seconds.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Latency(pub Distribution);

/// One entry of a TTL mix. `"60s:0.3"` means that 30 % of the stores get a TTL of 60 s.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct TtlShare {
    pub ttl: Duration,
    pub share: f64,
}

/// A histogram bucket. `"1000:0.7"` means that 1,000 keys share 70 % of the requests equally.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Bucket {
    pub keys: u64,
    pub share: f64,
}

impl Size {
    pub(super) fn fixed(bytes: f64) -> Self {
        Self(Distribution::Fixed(bytes))
    }

    /// The share of the sizes above `most` bytes, if that is more than the tail of a distribution.
    pub(super) fn oversized(&self, most: f64) -> Option<f64> {
        Some(self.0.share_above(most)).filter(|share| *share > OVERSIZED_MAX)
    }
}

impl Latency {
    pub(super) fn exponential(mean: f64) -> Self {
        Self(Distribution::Exponential { mean })
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        quantity::time(text)
            .ok()
            .filter(|time| *time <= TIME_MAX)
            .map(Self)
            .ok_or_else(|| {
                "expected a time with its unit, like \"30s\", \"250ms\", \"5m\", up to \"30d\"".to_owned()
            })
    }
}

impl FromStr for Bytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = quantity::size(text).filter(|bytes| *bytes >= 1 << 20);
        bytes
            .map(Self)
            .ok_or_else(|| "expected a size of 1MiB or more with its unit, like \"64MiB\"".to_owned())
    }
}

impl FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Distribution::parse(text, quantity::bytes).map(Self)
    }
}

impl FromStr for Latency {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = |text: &str| Some(text.parse::<Time>().ok()?.0.as_secs_f64());
        Distribution::parse(text, seconds)
            .map(Self)
            .map_err(|names| format!("{names}, with times like 5ms"))
    }
}

impl FromStr for TtlShare {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = text.split_once(':').and_then(|(ttl, share)| {
            let ttl = ttl.parse::<Time>().ok()?.0;
            let share = quantity::share(share)?;
            (ttl >= Duration::from_secs(1) && (0.0..=1.0).contains(&share)).then_some(Self { ttl, share })
        });
        read.ok_or_else(|| "expected TTL:SHARE, like 12h:0.07".to_owned())
    }
}

impl FromStr for Bucket {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = text
            .split_once([':', ';'])
            .or(text.split_once(','))
            .and_then(|(keys, share)| {
                let keys = quantity::any_count(keys).ok()?;
                if share.contains(',') {
                    return None;
                }
                let share = quantity::share(share)?;
                (keys > 0 && (0.0..1e15).contains(&share)).then_some(Self { keys, share })
            });
        read.ok_or_else(|| "expected KEYS:SHARE, like 1000:0.7".to_owned())
    }
}

impl FromStr for NodeRef {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "last" => Self::Last,
            "random" => Self::Random,
            "hottest" => Self::Hottest,
            name => Self::Name(name.to_owned()),
        })
    }
}

/// Deserializes a string and parses it with the type's `FromStr`.
pub(super) fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<T, D::Error> {
    struct Word;
    impl Visitor<'_> for Word {
        type Value = String;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a word in quotes, with its unit if it has one")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<String, E> {
            Ok(text.to_owned())
        }
    }
    from.deserialize_str(Word)?.parse().map_err(D::Error::custom)
}

macro_rules! words {
    ($($word:ty),*) => {$(
        impl<'de> Deserialize<'de> for $word {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                parsed(from)
            }
        }
    )*};
}

words!(Time, Bytes, Latency, TtlShare, Bucket, NodeRef);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct NumberOrWord;
        impl Visitor<'_> for NumberOrWord {
            type Value = Size;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a number of bytes, or a distribution like \"uniform:100,900\"")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Size, E> {
                self.visit_str(&number.to_string())
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Size, E> {
                self.visit_str(&number.to_string())
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Size, E> {
                text.parse().map_err(E::custom)
            }
        }
        from.deserialize_any(NumberOrWord)
    }
}

impl<'de> Deserialize<'de> for Nodes {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct CountOrList;
        impl<'de> Visitor<'de> for CountOrList {
            type Value = Nodes;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "1 to {}, or a list of \"NAME=HOST:PORT\"", super::NODES_MAX)
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Nodes, E> {
                let count = usize::try_from(number).ok();
                count
                    .filter(|count| (1..=super::NODES_MAX).contains(count))
                    .map(Nodes::Started)
                    .ok_or_else(|| E::invalid_value(de::Unexpected::Signed(number), &self))
            }

            /// Accepts a quoted node count, or the address of a single node.
            fn visit_str<E: Error>(self, text: &str) -> Result<Nodes, E> {
                match text.trim().parse() {
                    Ok(number) => self.visit_i64(number),
                    Err(_) if text.contains(':') => Ok(Nodes::Running(vec![text.to_owned()])),
                    Err(_) => Err(E::invalid_type(de::Unexpected::Str(text), &self)),
                }
            }

            fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<Nodes, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(items)).map(Nodes::Running)
            }
        }
        from.deserialize_any(CountOrList)
    }
}

impl<'de> Deserialize<'de> for RouterSpec {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct TableOrAddress;
        impl<'de> Visitor<'de> for TableOrAddress {
            type Value = RouterSpec;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a table like {}, or \"HOST:PORT\" of a router that runs")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<RouterSpec, E> {
                Ok(RouterSpec::Running(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<RouterSpec, A::Error> {
                Routers::deserialize(de::value::MapAccessDeserializer::new(entries)).map(RouterSpec::Started)
            }
        }
        from.deserialize_any(TableOrAddress)
    }
}

/// Deserializes a TTL setting, where `"5m"` is short for `{ base = "5m" }`.
pub(super) fn ttl<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Ttl>, D::Error> {
    struct TableOrTime;
    impl<'de> Visitor<'de> for TableOrTime {
        type Value = Ttl;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a time with its unit like \"5m\", or a table like { base = \"5m\", jitter = 0.1 }")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Ttl, E> {
            Ok(Ttl {
                base: Some(text.parse().map_err(E::custom)?),
                mix: Vec::new(),
                jitter: None,
            })
        }

        fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Ttl, A::Error> {
            Ttl::deserialize(de::value::MapAccessDeserializer::new(entries))
        }
    }
    from.deserialize_any(TableOrTime).map(Some)
}

/// Deserializes an integer and checks that it is within `MIN..=MAX`.
pub(super) fn count<'de, D: Deserializer<'de>, const MIN: u64, const MAX: u64>(
    from: D,
) -> Result<u64, D::Error> {
    let number = i64::deserialize(from)?;
    u64::try_from(number)
        .ok()
        .filter(|number| (MIN..=MAX).contains(number))
        .ok_or_else(|| D::Error::custom(format_args!("expected a whole number from {MIN} to {MAX}")))
}

/// Deserializes a float and checks that it is within `MIN..=MAX`.
pub(super) fn between<'de, D: Deserializer<'de>, const MIN: u32, const MAX: u32>(
    from: D,
) -> Result<f64, D::Error> {
    let number = f64::deserialize(from)?;
    if (f64::from(MIN)..=f64::from(MAX)).contains(&number) {
        Ok(number)
    } else {
        Err(D::Error::custom(format_args!(
            "expected a number from {MIN} to {MAX}"
        )))
    }
}

pub(super) fn share<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
    between::<D, 0, 1>(from)
}

pub(super) fn one() -> u64 {
    1
}

pub(super) fn yes() -> bool {
    true
}
