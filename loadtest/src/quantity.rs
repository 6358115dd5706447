//! Reads the numbers of scenarios and of options, as people type them and as reports print them. Each kind of number
//! has one parser.

use std::time::Duration;

use service::amount;

/// Reads a decimal number. A comma groups the digits if three follow each one. Otherwise it is the decimal point.
pub(crate) fn decimal(text: &str) -> Option<f64> {
    let text = text.trim().replace(['_', ' ', '\'', '\u{a0}', '\u{202f}'], "");
    let is_grouped_by = |mark| {
        let whole = if mark == ',' {
            text.split('.').next()
        } else {
            Some(text.as_str())
        };
        whole.is_some_and(|whole| whole.split(mark).skip(1).all(|group| group.len() == 3))
    };
    let plain = match () {
        () if text.matches('.').count() > 1 && is_grouped_by('.') => text.replace('.', ""),
        () if is_grouped_by(',') && !text.starts_with("0,") => text.replace(',', ""),
        () => text.replace(',', "."),
    };
    plain.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Reads a count or a rate, such as `3.5M`, `3,500,000` or `20k/s`.
pub(crate) fn number(text: &str) -> Option<f64> {
    let text = text.trim().to_lowercase();
    let text = text.strip_suffix("/s").unwrap_or(&text).trim_end();
    // A multiplication would turn 4.1M into 4,099,999.9999999995.
    let scaled =
        |(unit, power): (char, u8)| decimal(&format!("{}e{power}", decimal(text.strip_suffix(unit)?)?));
    decimal(text).or_else(|| {
        [('k', 3), ('m', 6), ('g', 9), ('b', 9)]
            .into_iter()
            .find_map(scaled)
    })
}

/// Reads `0.95` or `95%`. A share has no thousands, so a comma is its decimal point.
pub(crate) fn share(text: &str) -> Option<f64> {
    let text = text.trim().replace(',', ".");
    match text.strip_suffix('%') {
        Some(percent) => Some(decimal(percent)? / 100.0),
        None => decimal(&text),
    }
}

/// Reads a time with its units, such as `250ms`, `1d` or `1h30m`.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    amount::time(text).or_else(|why| sum_of_times(&text.trim().to_lowercase()).ok_or(why))
}

fn sum_of_times(mut text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    let mut last_unit = Duration::MAX;
    loop {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        text = rest.trim_start_matches(char::is_alphabetic);
        let unit = match &rest[..rest.len() - text.len()] {
            "d" | "day" | "days" => Duration::from_secs(86_400),
            unit => amount::time(&format!("1{unit}")).ok()?,
        };
        // `1m30m` is a typing mistake.
        last_unit = Some(unit).filter(|unit| *unit < last_unit)?;
        sum = sum.checked_add(Duration::try_from_secs_f64(decimal(number)? * unit.as_secs_f64()).ok()?)?;
        if text.is_empty() {
            return amount::time(&format!("{}ns", sum.as_nanos())).ok();
        }
    }
}

/// Like [`time`], where a number alone means seconds.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    decimal(text).map_or_else(|| time(text).map(|time| time.as_secs_f64()), Ok)
}

/// Reads a size with its unit, such as `2KB` or `1,024 MiB`. All units are powers of 1,024, as in memcached.
pub(crate) fn size(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic)?);
    amount::bytes(&format!("{}{unit}", decimal(number)?)).ok()
}

/// Like [`size`], where a number alone means bytes.
pub(crate) fn bytes(text: &str) -> Option<f64> {
    decimal(text).or_else(|| Some(size(text)? as f64))
}

/// Reads the limit of a metric: a share, a count, or a time in seconds. `m` means minutes here, and `M` millions.
pub(crate) fn of_metric(text: &str) -> Option<f64> {
    match text.strip_suffix("pp").or(text.strip_suffix('%')) {
        Some(percent) => Some(share(percent)? * 0.01),
        None if text.ends_with('m') => seconds(text).ok(),
        None => number(text).or_else(|| seconds(text).ok()),
    }
}

/// The parser of an option that takes a rate.
pub(crate) fn rate(text: &str) -> Result<f64, String> {
    number(text).ok_or_else(|| "expected a number, such as 5000 or 20k/s".to_owned())
}

/// Warns of `45.000`, which is 45 here, and 45,000 on many dashboards.
pub(crate) fn warn_of_point(text: &str) {
    if let Some((whole, rest)) = text.split_once('.')
        && whole != "0"
        && rest.len() == 3
        && rest.bytes().all(|byte| byte.is_ascii_digit())
    {
        eprintln!("warning: {text} has a decimal point. For thousands, write {whole}{rest}");
    }
}

/// Like [`rate`], for a rate that cannot be 0.
pub(crate) fn positive_rate(text: &str) -> Result<f64, String> {
    warn_of_point(text);
    number(text)
        .filter(|rate| (1e-3..=1e12).contains(rate))
        .ok_or_else(|| "expected a rate from 0.001 to 1000G a second, such as 5000 or 20k".to_owned())
}

/// The parser of an option that takes a count from `MIN` to `MAX`.
pub(crate) fn count<T: TryFrom<u64>, const MIN: u64, const MAX: u64>(text: &str) -> Result<T, String> {
    within(number(text), MIN, MAX).ok_or_else(|| match MAX {
        u64::MAX => format!("expected a whole number from {MIN} on, such as 5000 or 3.5M"),
        _ => format!("expected a whole number from {MIN} to {MAX}"),
    })
}

/// The parser of an option that takes any count.
pub(crate) fn any_count<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    count::<T, 0, { u64::MAX }>(text)
}

/// The parser of an option that takes up to `MAX` bytes.
pub(crate) fn length<T: TryFrom<u64>, const MAX: u64>(text: &str) -> Result<T, String> {
    within(bytes(text), 0, MAX).ok_or_else(|| match MAX {
        u64::MAX => "expected a size, such as 200 or 2KB".to_owned(),
        _ => format!(
            "expected a size up to {}, such as 200 or 2KB",
            amount::bytes_text(MAX)
        ),
    })
}

#[expect(clippy::cast_possible_truncation, reason = "whole, and within the range")]
fn within<T: TryFrom<u64>>(number: Option<f64>, least: u64, most: u64) -> Option<T> {
    let number =
        number.filter(|number| number.fract() == 0.0 && (least as f64..=most as f64).contains(number))?;
    T::try_from(number as u64).ok()
}

#[cfg(test)]
mod tests {
    use super::{any_count, bytes, seconds, time};

    #[test]
    fn each_spelling_has_its_value() {
        for text in ["4.1M", "4,100,000", "4100k/s", "4_100_000", "4.1 M", "4.1e6"] {
            assert_eq!(any_count(text), Ok(4_100_000_u64), "{text}");
        }
        for text in [
            "1h30m", "1h 30min", "90m", "1.5h", "0.0625d", "5,400s", "5400", "1h29m60s",
        ] {
            assert_eq!(seconds(text), Ok(5_400.0), "{text}");
        }
        for text in ["2KB", "2 KiB", "2k", "2048", "2,048", "2,048 B"] {
            assert_eq!(bytes(text), Some(2_048.0), "{text}");
        }
    }

    #[test]
    fn what_is_unclear_is_refused() {
        for text in [
            "",
            "30",
            "1h30",
            "1m30m",
            "-1d",
            "1h-5m",
            "d",
            "999999999999d",
            "1ö",
        ] {
            assert!(time(text).is_err(), "{text}");
        }
        for text in ["", "1.5", "-1", "k", "2KB", "inf", "1e30"] {
            assert!(any_count::<u64>(text).is_err(), "{text}");
        }
    }
}
