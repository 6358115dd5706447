//! Hides the user names and passwords of URLs in messages.

/// Returns the offset in `text` at which a password begins, after a setting name such as `password=`.
pub fn password_setting(text: &str) -> Option<usize> {
    let text = text.to_ascii_lowercase();
    let names = ["password=", "password:", "passwd=", "pass=", "pwd="];
    names
        .iter()
        .filter_map(|name| Some(text.find(name)? + name.len()))
        .min()
}

/// Replaces anything in `text` that may be a user name or password with `***`. The text need not be a valid
/// URL.
pub fn without_login(text: &str) -> String {
    let setting = password_setting(text);
    let Some(at) = text.rfind('@') else {
        return setting.map_or_else(|| text.to_owned(), |value| format!("{}***", &text[..value]));
    };
    let after_scheme = text.find(':').filter(|colon| text[*colon..].starts_with("://"));
    let after_flag = if text.starts_with("--") {
        text.find(['=', ' '])
    } else {
        None
    };
    let start = after_scheme
        .map(|colon| colon + 3)
        .or(after_flag.map(|sign| sign + 1));
    let start = start.filter(|start| *start <= at).unwrap_or(0);
    match setting {
        Some(value) if value <= at => format!("{}***@", &text[..start.min(value)]),
        Some(value) => format!("{}***{}***", &text[..start], &text[at..value]),
        None => format!("{}***{}", &text[..start], &text[at..]),
    }
}
