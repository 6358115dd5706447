//! Reads the unit that the name of a column states, as in `Size (KiB)` and `ttl_ms`.

use service::amount;

use super::date::DAY_SECONDS;

/// Words that may stand in the brackets beside a unit, or instead of one.
const FILLERS: [&str; 8] = ["in", "since", "unix", "epoch", "1970", "utc", "gmt", "local"];

/// What a column measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantity {
    Seconds,
    Bytes,
}

/// What the name of a column says about its unit.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Unit {
    #[default]
    Unstated,
    /// So many seconds or bytes.
    Of(f64),
    /// The brackets hold something else, so the numbers of the column have no known meaning.
    Unknown,
}

impl Quantity {
    pub(super) const fn examples(self) -> &'static str {
        match self {
            Self::Seconds => "ns, us, ms, s, min, h or days",
            Self::Bytes => "B, KiB, MiB or GiB",
        }
    }

    /// The seconds or bytes of the unit with this lower-case name.
    pub(super) fn unit_called(self, word: &str) -> Option<f64> {
        if !word.chars().all(char::is_alphabetic) {
            return None;
        }
        let symbol = match word.strip_suffix('s').unwrap_or(word) {
            "day" | "d" if self == Self::Seconds => return Some(DAY_SECONDS),
            "hour" | "hr" => "h",
            "minute" | "min" => "min",
            "second" | "sec" => "s",
            "millisecond" | "milli" | "msec" => "ms",
            "microsecond" | "micro" | "usec" => "us",
            "nanosecond" | "nano" | "nsec" => "ns",
            "byte" => "B",
            "kilobyte" | "kbyte" => "KiB",
            "megabyte" | "mbyte" => "MiB",
            _ => word,
        };
        let one = format!("1{symbol}");
        match self {
            Self::Seconds => amount::time(&one).ok().map(|time| time.as_secs_f64()),
            Self::Bytes => amount::bytes(&one).ok().map(|bytes| bytes as f64),
        }
    }

    /// The unit in the brackets of a column's name, or else at its end.
    pub(super) fn unit_in(self, name: &str) -> Unit {
        let name = name.to_lowercase();
        let (name, brackets) = name.split_once(['(', '[']).unwrap_or((&name, ""));
        let stated = Vec::from_iter(words(brackets).filter(|word| !FILLERS.contains(word)));
        match stated[..] {
            [] => self.unit_at_end(name).map_or(Unit::Unstated, Unit::Of),
            [word] => self.unit_called(word).map_or(Unit::Unknown, Unit::Of),
            _ => Unit::Unknown,
        }
    }

    fn unit_at_end(self, name: &str) -> Option<f64> {
        // nginx's `msec` is in seconds.
        if name.trim() == "msec" {
            return None;
        }
        let last = words(name).next_back()?;
        let stems = ["timestamp", "time", "epoch", "ts"];
        let unit = stems.into_iter().find_map(|stem| last.strip_prefix(stem));
        self.unit_called(unit.unwrap_or(last))
    }
}

fn words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric())
        .filter(|word| !word.is_empty())
}
