//! Bodies of admin POST requests: size and depth limits, and error messages for invalid JSON.

use axum::body::{Bytes, to_bytes};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use serde::de::DeserializeOwned;

use super::{Refusal, bad};

/// Maximum size of an admin request body, in bytes. It fits a list of thousands of servers.
pub(super) const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Maximum nesting of lists and objects. Valid requests need at most three levels.
pub(super) const NESTING_MAX: usize = 16;

/// An admin request body that is within the size limit.
pub(super) struct Posted(pub(super) Bytes);

impl<S: Send + Sync> FromRequest<S> for Posted {
    type Rejection = Refusal;

    async fn from_request(request: Request, _state: &S) -> Result<Self, Refusal> {
        let body = to_bytes(request.into_body(), BODY_BYTES_MAX).await;
        body.map(Self).map_err(|error| {
            let why =
                format!("the request is larger than {BODY_BYTES_MAX} bytes, or its end is missing: {error}");
            Refusal(StatusCode::PAYLOAD_TOO_LARGE, why)
        })
    }
}

/// Returns the maximum nesting depth of lists and objects in `json`.
fn nesting(json: &[u8]) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut in_text = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if in_text => is_escaped = true,
            b'"' => in_text = !in_text,
            b'[' | b'{' if !in_text => depth += 1,
            b']' | b'}' if !in_text => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

/// Rewrites a serde error in JSON terms. Drops the line and column, because the field path is more useful.
fn plain(complaint: &str) -> String {
    const WORDS: [(&str, &str); 13] = [
        ("expected f64", "expected a number"),
        ("expected u64", "expected a whole number from 0 on"),
        ("expected usize", "expected a whole number from 0 on"),
        ("expected u32", "expected a whole number from 0 to 4294967295"),
        ("expected u16", "expected a whole number from 0 to 65535"),
        ("a sequence", "a list"),
        ("a boolean", "true or false"),
        ("a map", "an object"),
        ("found integer ", "found "),
        ("found floating point ", "found "),
        ("found boolean ", "found "),
        ("found string ", "found "),
        ("found sequence", "found a list"),
    ];
    let complaint = complaint
        .rsplit_once(" at line ")
        .map_or(complaint, |(before, _)| before);
    let complaint = &complaint.replace("invalid value: ", "invalid type: ");
    let turned = complaint
        .split_once("invalid type: ")
        .and_then(|(path, rest)| Some((path, rest.split_once(", expected ")?)));
    let Some((path, (found, expected))) = turned else {
        return complaint.to_owned();
    };
    let mut message = format!("{path}expected {expected}, found {found}");
    for (serdes, plain) in WORDS {
        message = message.replace(serdes, plain);
    }
    message
}

impl Posted {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses the body as JSON.
    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        let json = self.0.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.0);
        if nesting(json) > NESTING_MAX {
            return Err(bad(format!(
                "the request has more than {NESTING_MAX} levels of lists and objects"
            )));
        }
        // Treat an empty body as `null`, so that the error says what was expected.
        let json = if json.trim_ascii().is_empty() {
            b"null"
        } else {
            json
        };
        let mut deserializer = serde_json::Deserializer::from_slice(json);
        let read = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
            let why = error.inner();
            match why.is_syntax() || why.is_eof() {
                true => bad(format!("the request is no valid JSON: {why}")),
                false => bad(plain(&error.to_string())),
            }
        })?;
        let rest = deserializer.end();
        rest.map_err(|why| bad(format!("the request is no valid JSON: {why}")))?;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::nesting;

    #[test]
    fn brackets_in_texts_do_not_count() {
        for (json, depth) in [
            ("", 0),
            ("1", 0),
            (r#"{"a": [1, [2]], "b": []}"#, 3),
            (r#"["[[[\"[", "]"]"#, 1),
            ("]]][", 1),
        ] {
            assert_eq!(nesting(json.as_bytes()), depth, "{json}");
        }
    }
}
