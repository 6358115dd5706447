//! Turns JSON that other parts of the router have written into the types of the admin API.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Reads `written` as a `T`. A debug build checks that it has every field of `T` but those in `added`, which would
/// otherwise get their defaults unnoticed.
pub(crate) fn typed<T: Serialize + DeserializeOwned + Default>(written: &Value, added: &[&str]) -> T {
    let read = T::deserialize(written);
    proxy::invariant!(read.is_ok(), "{written}");
    let read = read.unwrap_or_default();
    proxy::invariant!(
        has_all(written, &json!(read), added),
        "a field is missing in {written}"
    );
    read
}

fn has_all(written: &Value, expected: &Value, added: &[&str]) -> bool {
    match (written, expected) {
        (Value::Object(written), Value::Object(expected)) => expected.iter().all(|(name, expected)| {
            let is_there = |written| has_all(written, expected, added);
            added.contains(&name.as_str()) || written.get(name).is_some_and(is_there)
        }),
        (Value::Array(written), Value::Array(expected)) => {
            (written.iter().zip(expected)).all(|(written, expected)| has_all(written, expected, added))
        }
        _ => true,
    }
}
