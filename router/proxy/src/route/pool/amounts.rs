//! Numeric setting types that reject out-of-range values during parsing.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

/// A whole number from `LEAST` to `MOST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "usize")]
#[schemars(inline, description = "", extend("minimum" = LEAST, "maximum" = MOST))]
pub(crate) struct Count<const LEAST: usize, const MOST: usize>(pub usize);

impl<const LEAST: usize, const MOST: usize> TryFrom<usize> for Count<LEAST, MOST> {
    type Error = String;

    fn try_from(count: usize) -> Result<Self, String> {
        match (LEAST..=MOST).contains(&count) {
            true => Ok(Self(count)),
            false => Err(format!("{count} is not from {LEAST} to {MOST}")),
        }
    }
}

/// A number from 0 to `MOST`.
#[derive(Debug, Clone, Copy, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(try_from = "f64")]
#[schemars(inline, description = "", extend("minimum" = 0, "maximum" = MOST))]
pub(crate) struct Number<const MOST: u32>(pub f64);

/// A fraction from 0 to 1.
pub(crate) type Share = Number<1>;

impl<const MOST: u32> TryFrom<f64> for Number<MOST> {
    type Error = String;

    fn try_from(number: f64) -> Result<Self, String> {
        match (0.0..=f64::from(MOST)).contains(&number) {
            true => Ok(Self(number)),
            false => Err(format!("{number} is not from 0 to {MOST}")),
        }
    }
}

/// A time, in milliseconds or with a unit. Example: `"200ms"`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "Value")]
#[schemars(extend("type" = ["integer", "string"]))]
pub(crate) struct Timeout(#[schemars(with = "Value")] pub Duration);

/// A time, in milliseconds or with a unit. 0 means off. Example: `"30s"`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(try_from = "Value")]
#[schemars(extend("type" = ["integer", "string"]))]
pub(crate) struct TimeOrOff(#[schemars(with = "Value")] pub Option<Duration>);

impl From<Duration> for TimeOrOff {
    fn from(time: Duration) -> Self {
        Self(Some(time).filter(|time| !time.is_zero()))
    }
}

impl TryFrom<Value> for TimeOrOff {
    type Error = String;

    fn try_from(given: Value) -> Result<Self, String> {
        time(&given).map(Self::from)
    }
}

fn time(given: &Value) -> Result<Duration, String> {
    Ok(match (given, given.as_u64()) {
        // Accept a number in quotes as milliseconds, because configuration templates often quote numbers.
        (Value::String(text), _) => match text.trim().parse() {
            Ok(milliseconds) => Duration::from_millis(milliseconds),
            Err(_) => service::amount::time(text)?,
        },
        (_, Some(milliseconds)) => Duration::from_millis(milliseconds),
        (Value::Number(number), None) if number.as_f64().is_some_and(|given| given >= 0.0) => {
            Duration::try_from_secs_f64(number.as_f64().unwrap_or_default() / 1000.0)
                .ok()
                .ok_or_else(|| format!("{number} ms is too long"))?
        }
        _ => return Err("expected milliseconds or a time such as \"200ms\"".to_owned()),
    })
}

impl TryFrom<Value> for Timeout {
    type Error = String;

    fn try_from(given: Value) -> Result<Self, String> {
        let time = time(&given)?;
        match time.is_zero() {
            true => Err("a timeout of 0 would fail every request".to_owned()),
            false => Ok(Self(time)),
        }
    }
}
