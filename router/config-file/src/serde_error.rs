//! Turns serde's errors into messages for the person who wrote the configuration file.

use std::fmt::Display;

use serde::de::{Error, Expected, Unexpected};

use super::error::{ConfigError, unknown};

/// Rephrases what serde expected, without Rust type names.
fn words(expected: &dyn Expected) -> String {
    let expected = expected.to_string();
    let names = |word: &str| expected.contains(word);
    match &*expected {
        "usize" | "u64" | "u32" | "u16" | "u8" | "i64" | "i32" => "a whole number".to_owned(),
        "f64" | "f32" => "a number".to_owned(),
        "a sequence" => "a list in square brackets".to_owned(),
        "a map" => "an object".to_owned(),
        _ if names("nonzero") => "a whole number from 1 on".to_owned(),
        _ if names("variant i") => "a name".to_owned(),
        _ if names("struct") || names("enum") || names("variant") => "an object with its settings".to_owned(),
        _ => match expected.strip_prefix("a tuple of size ") {
            Some(size) => format!("a list of {size}, such as [0, 1]"),
            None => expected,
        },
    }
}

/// Phrases serde's errors for the author of the configuration. The checker adds the path.
impl Error for ConfigError {
    fn custom<T: Display>(message: T) -> Self {
        Self::here(message)
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let expected = words(expected);
        let found = match found {
            Unexpected::Bool(_) => "a boolean",
            Unexpected::Str(_) => "a string",
            Unexpected::Seq => "a list",
            Unexpected::Map => "an object",
            Unexpected::Unit => "null",
            _ => "a number",
        };
        Self::custom(format_args!("expected {expected}, found {found}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let found = match found {
            Unexpected::Signed(number) => number.to_string(),
            Unexpected::Unsigned(number) => number.to_string(),
            Unexpected::Float(number) => number.to_string(),
            Unexpected::Str(text) => format!("{text:?}"),
            other => other.to_string(),
        };
        Self::custom(format_args!("expected {}, found {found}", words(expected)))
    }

    fn invalid_length(length: usize, expected: &dyn Expected) -> Self {
        Self::custom(format_args!(
            "expected {}, found a list of {length}",
            words(expected)
        ))
    }

    fn unknown_field(name: &str, known: &'static [&'static str]) -> Self {
        Self::custom(unknown("key", name, known))
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        Self::custom(unknown("choice", name, known))
    }

    fn missing_field(name: &'static str) -> Self {
        Self::custom(format_args!("needs {name:?}"))
    }
}
