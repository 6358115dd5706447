//! Parses and formats amounts with units, such as `200ms`, `1.5h`, `64MiB` and `2.5%`. Flags, configuration
//! files and scenarios all use this syntax.

use std::time::Duration;

/// The units of one kind of amount: time, size or share.
struct Units {
    kind: &'static str,
    example: &'static str,
    /// The unit to suggest when a number has none.
    usual: &'static str,
    /// Each unit's name and its size in the smallest unit. The units used for output come first, largest
    /// first.
    names: &'static [(&'static str, u64)],
}

/// Time units, in nanoseconds.
const TIME: Units = Units {
    kind: "time",
    example: "200ms",
    usual: "s",
    names: &[
        ("h", 3_600_000_000_000),
        ("m", 60_000_000_000),
        ("s", 1_000_000_000),
        ("ms", 1_000_000),
        ("us", 1_000),
        ("ns", 1),
        ("min", 60_000_000_000),
        ("µs", 1_000),
    ],
};

/// Size units, in bytes. All are powers of 1024, as in memcached and Docker.
const SIZE: Units = Units {
    kind: "size",
    example: "64MiB",
    usual: "MiB",
    names: &[
        ("TiB", 1 << 40),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
        ("B", 1),
        ("t", 1 << 40),
        ("g", 1 << 30),
        ("m", 1 << 20),
        ("k", 1 << 10),
        ("TB", 1 << 40),
        ("GB", 1 << 30),
        ("MB", 1 << 20),
        ("kB", 1 << 10),
        // The following size units are spelled as in Kubernetes.
        ("Ti", 1 << 40),
        ("Gi", 1 << 30),
        ("Mi", 1 << 20),
        ("Ki", 1 << 10),
    ],
};

/// The percent unit, in thousandths.
const SHARE: Units = Units {
    kind: "share",
    example: "10%",
    usual: "%",
    names: &[("%", 10)],
};

/// Parses a duration with its unit.
///
/// # Errors
/// Returns a message for the user if the unit is missing or the text is not a duration.
pub fn time(text: &str) -> Result<Duration, String> {
    TIME.read(text).map(Duration::from_nanos)
}

/// Parses a size with its unit, such as `64MiB`, into bytes.
///
/// # Errors
/// Returns a message for the user if the unit is missing or the text is not a size.
pub fn bytes(text: &str) -> Result<u64, String> {
    SIZE.read(text)
}

/// Parses a percentage, such as `2.5%`, into thousandths.
///
/// # Errors
/// Returns a message for the user if the unit is missing or the text is not a percentage.
pub fn share(text: &str) -> Result<u64, String> {
    SHARE.read(text)
}

/// The shortest text that [`time`] reads as this time.
#[must_use]
pub fn time_text(time: Duration) -> String {
    TIME.write(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX))
}

/// The shortest text that [`bytes`] reads as this size.
#[must_use]
pub fn bytes_text(bytes: u64) -> String {
    SIZE.write(bytes)
}

impl Units {
    fn read(&self, text: &str) -> Result<u64, String> {
        let text = text.trim();
        let digits = text.find(|c: char| !(c.is_ascii_digit() || "._".contains(c)));
        let (number, unit) = text.split_at(digits.unwrap_or(text.len()));
        let unit = unit.trim_start();
        let kind = self.kind;
        let example = self.example;
        let usual = self.usual;
        if number.is_empty() {
            return Err(format!("expected a {kind} such as `{example}`, not `{text}`"));
        }
        if unit.is_empty() {
            return Err(format!(
                "`{text}` has no unit; write `{text}{usual}`, for example"
            ));
        }
        let known = self
            .names
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(unit));
        let Some((_, size)) = known else {
            let names: Vec<&str> = self.names.iter().map(|(name, _)| *name).collect();
            return Err(format!(
                "`{unit}` is no unit of {kind}; expected one of {}",
                names.join(", ")
            ));
        };
        times(number, *size).ok_or_else(|| {
            format!("expected a {kind} such as `{example}`; `{text}` is not one, or is too large")
        })
    }

    fn write(&self, amount: u64) -> String {
        let largest = self.names.iter().find(|(_, size)| amount.is_multiple_of(*size));
        match largest {
            Some((unit, size)) if amount > 0 => format!("{}{unit}", amount / size),
            _ => format!("0{}", self.usual),
        }
    }
}

/// Multiplies the decimal `number`, which may have a fraction, by `size` and rounds the result.
fn times(number: &str, size: u64) -> Option<u64> {
    let number = number.replace('_', "");
    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let parts = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from(digits.checked_mul(size.into())?.checked_add(parts / 2)? / parts).ok()
}

#[cfg(test)]
mod tests {
    use super::{bytes, bytes_text, share, time, time_text};
    use std::time::Duration;

    #[test]
    fn an_amount_is_a_number_and_its_unit() {
        for (text, micros) in [
            ("200ms", 200_000),
            ("1.5h", 5_400_000_000),
            ("2 m", 120_000_000),
            ("2min", 120_000_000),
            ("0s", 0),
            ("0.25ms", 250),
            ("4.999999999999999us", 5),
            ("7µs", 7),
        ] {
            assert_eq!(time(text), Ok(Duration::from_micros(micros)), "{text}");
        }
        for (text, expected) in [
            ("1m", 1 << 20),
            ("1 GiB", 1 << 30),
            ("1.5KiB", 1536),
            ("2kb", 2048),
            ("1_000B", 1000),
        ] {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        assert_eq!([share("10%"), share("2.5%")], [Ok(100), Ok(25)]);
    }

    #[test]
    fn errors_explain_what_is_wrong_with_an_amount() {
        for (text, says) in [
            ("64", "`64MiB`"),
            ("1x", "no unit of size"),
            ("MiB", "expected a size"),
            ("", "expected a size"),
            ("-1k", "expected a size"),
            ("1.2.3k", "expected a size"),
            ("99999999999t", "too large"),
        ] {
            let error = bytes(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
        }
        assert!(time("5").unwrap_err().contains("`5s`"));
    }

    #[test]
    fn what_is_written_reads_back_the_same() {
        for text in ["90s", "2h", "250ms", "1001us", "3ns", "0s"] {
            assert_eq!(time_text(time(text).unwrap()), text);
        }
        for text in ["64MiB", "1025KiB", "100B", "0MiB"] {
            assert_eq!(bytes_text(bytes(text).unwrap()), text);
        }
    }
}
