//! Reads the settings of an ErrorRoute from the configuration.

use crate::route::config::check::{Checker, unknown};
use crate::route::engine::Built;
pub(crate) use crate::route::pool::error::blueprint;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Error {
    /// Text after `SERVER_ERROR`. Example: `"maintenance"`
    response: Option<String>,
    /// Result of mcrouter whose text is returned. Example: `"mc_res_timeout"`
    result: Option<String>,
}

pub(crate) fn build(settings: Error, checker: &mut Checker<'_>) -> Built {
    let text = match (settings.response, settings.result) {
        (Some(response), _) => response,
        (None, Some(result)) => match RESULTS.iter().find(|(name, _)| *name == result) {
            Some((_, text)) => (*text).to_owned(),
            None => {
                let why = unknown("result", &result, &RESULTS.map(|(name, _)| name));
                return Err(checker.error_in("result", why));
            }
        },
        (None, None) => String::new(),
    };
    if text.chars().any(char::is_control) {
        return Err(checker.error_in("response", "the text must not contain a line break"));
    }
    Ok(blueprint(&text))
}

/// mcrouter's result names and their error texts.
const RESULTS: [(&str, &str); 11] = [
    ("mc_res_aborted", "aborted"),
    ("mc_res_busy", "307 busy"),
    ("mc_res_connect_error", "connection error"),
    ("mc_res_connect_timeout", "connection timeout"),
    ("mc_res_local_error", "local error"),
    ("mc_res_ooo", "out of order"),
    ("mc_res_remote_error", "remote error"),
    ("mc_res_shutdown", "301 shutdown"),
    ("mc_res_timeout", "timeout"),
    ("mc_res_tko", "unavailable"),
    ("mc_res_try_again", "302 try again"),
];

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn it_answers_its_text_or_what_mcrouter_calls_the_result() {
        for (settings, text) in [
            (r#""response": "no""#, "no"),
            (r#""result": "mc_res_busy""#, "307 busy"),
            (r#""enable_logging": false"#, "local error"),
        ] {
            let story = tree(&format!(r#"{{"type": "ErrorRoute", {settings}}}"#)).play("get k~", &[]);
            assert_eq!(story, format!("=> SERVER_ERROR {text}~"));
        }
    }
}
