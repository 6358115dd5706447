//! The answers of the router's admin API, as the router writes them and `hearth` reads them.
//!
//! An answer only gains fields. A missing field has its default, so that a router of an earlier release can be
//! asked. The field `more` of a type holds what only scripts and the page read. Each problem has a code beside its
//! text, and programs decide by the code.

pub mod coordinator;
pub mod forecast;
pub mod gets;
pub mod key_text;
pub mod keys;
pub mod member;
pub mod misses;
pub mod overload;
pub mod pending;
pub mod promises;
pub mod refusal;
pub mod topology;

pub mod change;
pub mod preview;

pub mod checks;

/// The fields of an answer that `hearth` does not read.
pub type More = serde_json::Map<String, serde_json::Value>;

/// Builds [`More`] from the content of a JSON object.
#[macro_export]
macro_rules! more {
    ($($fields:tt)*) => {
        match ::serde_json::json!({$($fields)*}) {
            ::serde_json::Value::Object(fields) => fields,
            _ => $crate::More::new(),
        }
    };
}
