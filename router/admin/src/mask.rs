//! Hides keys from a request that lacks the admin token. Only the name of a key's kind stays, as in the metrics.

use admin_api::key_text;
use serde_json::Value;
use service::admin::Sees;

use control::shared::Shared;

/// Stands for the hidden part of a key.
const HIDDEN: &str = "***";
/// The words around the patterns in the event of a delete by prefix.
const DELETED: (&str, &str) = ("The keys ", " were deleted");

/// The text of the event in which the keys with these patterns were deleted.
pub(super) fn deleted(patterns: &[String]) -> String {
    format!("{}{}{}", DELETED.0, patterns.join(", "), DELETED.1)
}

pub(super) struct Mask<'m>(pub Sees, pub &'m Shared);

impl Mask<'_> {
    fn kind(&self, key: &[u8]) -> String {
        key_text::write(self.1.proxy.registry.by_prefix.lock().prefix_of(key))
    }

    /// Masks the key in the field `field` of each row.
    pub(super) fn keys(&self, rows: &mut Value, field: &str) {
        self.each(rows, field, |key| Some(self.kind(&key_text::read(key)) + HIDDEN));
    }

    /// Masks the prefixes in events, unless they are whole kinds of keys.
    pub(super) fn events(&self, events: &mut Value) {
        let masked = |pattern: &str| {
            let start = pattern.split('*').next().unwrap_or_default();
            let kind = self.kind(&[&key_text::read(start)[..], b"0"].concat());
            match pattern.strip_suffix('*') == Some(&kind) {
                true => pattern.to_owned(),
                false => kind + HIDDEN,
            }
        };
        if self.0 != Sees::MaskedKeys {
            return;
        }
        let keys = events
            .as_array_mut()
            .into_iter()
            .flatten()
            .filter_map(|event| event.pointer_mut("/about/keys")?.as_array_mut());
        for pattern in keys.flatten() {
            *pattern = masked(pattern.as_str().unwrap_or_default()).into();
        }
        self.each(events, "text", |text| {
            // A long text has lost its end.
            let patterns = text.strip_prefix(DELETED.0)?.trim_end_matches(DELETED.1);
            Some(deleted(&Vec::from_iter(patterns.split(", ").map(masked))))
        });
    }

    fn each(&self, rows: &mut Value, field: &str, masked: impl Fn(&str) -> Option<String>) {
        if self.0 != Sees::MaskedKeys {
            return;
        }
        for row in rows.as_array_mut().into_iter().flatten() {
            if let Some(text) = row[field].as_str().and_then(&masked) {
                row[field] = text.into();
            }
        }
    }
}
