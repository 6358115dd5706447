//! Deprecated items, for programs that were written for an earlier release.

use std::time::Duration;

/// The encoding of a private key file.
#[deprecated(note = "use `certificates::KeyFormat`")]
pub type KeyFormat = certificates::KeyFormat;

/// Reads a size in bytes: a number with `k`, `m`, `g` or `t` (any of `KiB`, `K`, `kb` too; all powers of 1024).
/// If `bare` is true, a number without a unit means bytes.
#[deprecated(note = "use `service::amount::bytes`")]
pub fn parse_bytes(text: &str, bare: bool) -> Result<u64, String> {
    let (number, unit) = split(text);
    if number.is_empty() {
        return Err(format!("`{text}` is not a size such as `64MiB`"));
    }
    let shift = match unit.to_ascii_lowercase().as_str() {
        "" if bare => 0,
        "" => return Err(format!("`{text}` has no unit; write for example `{text}MiB`")),
        "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        other => {
            return Err(format!(
                "`{other}` is no unit of size; expected B, KiB, MiB, GiB or TiB"
            ));
        }
    };
    let number: u64 = number
        .parse()
        .map_err(|_not_a_number| format!("`{text}` is not a size such as `64MiB`"))?;
    number
        .checked_mul(1 << shift)
        .ok_or_else(|| format!("`{text}` is too large"))
}

/// Reads a time span: a whole number with `ms`, `s`, `m` or `h`.
#[deprecated(note = "use `service::amount::time`")]
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let (number, unit) = split(text);
    if number.is_empty() {
        return Err(format!("`{text}` is not a time such as `200ms`"));
    }
    let millis = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        "" => return Err(format!("`{text}` has no unit; write for example `{text}s`")),
        other => return Err(format!("`{other}` is no unit of time; expected ms, s, m or h")),
    };
    let number: u64 = number
        .parse()
        .map_err(|_not_a_number| format!("`{text}` is not a time such as `200ms`"))?;
    number
        .checked_mul(millis)
        .map(Duration::from_millis)
        .ok_or_else(|| format!("`{text}` is too long"))
}

fn split(text: &str) -> (&str, &str) {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    (number, unit.trim())
}
