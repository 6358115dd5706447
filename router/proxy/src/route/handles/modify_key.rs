//! ModifyKeyRoute rewrites the key of a request. The reply carries the client's original key.

use std::borrow::Cow;
use std::rc::Rc;

use invalidation::own_items::is_own_name;
use serde_json::Value;
use std::sync::Arc;

use super::other_region;
use crate::database::key_changes::Replacement;
use crate::route::config::check::Checker;
use crate::route::config::routing_prefix::routing_prefix;
use crate::route::engine::effect::KeyChange;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct ModifyKey {
    #[schemars(with = "Blueprint")]
    target: Value,
    /// New routing prefix. An empty text removes the prefix. Example: `"/eu/west/"`
    set_routing_prefix: Option<String>,
    /// Prefix that is added to keys that do not have it. Example: `"app:"`
    #[serde(default)]
    ensure_key_prefix: KeyPart,
    /// Prefix that is removed first, from keys that have it.
    replace_key_prefix: Option<KeyPart>,
    /// Text that is added to the end of the key.
    #[serde(default)]
    set_key_suffix: KeyPart,
    /// Overwrites the beginning of the key with the new prefix, so that the key keeps its length.
    #[serde(default)]
    modify_inplace: bool,
}

/// Text without spaces or control characters.
#[derive(Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(try_from = "String")]
struct KeyPart(String);

impl TryFrom<String> for KeyPart {
    type Error = &'static str;

    fn try_from(part: String) -> Result<Self, &'static str> {
        match part.bytes().any(|byte| byte <= b' ' || byte == 0x7f) {
            true => Err("a part of a key cannot contain spaces or control characters"),
            false => Ok(Self(part)),
        }
    }
}

pub(crate) fn build(settings: ModifyKey, checker: &mut Checker<'_>) -> Built {
    let routing_prefix = match settings.set_routing_prefix.as_deref() {
        Some("") => Some(Vec::new()),
        Some(prefix) => {
            let read = routing_prefix(prefix);
            Some(read.map_err(|why| checker.error_in("set_routing_prefix", why))?)
        }
        None => None,
    };
    if let Some((pool, prefix)) = checker
        .regions
        .target(&settings.target)
        .zip(routing_prefix.as_ref())
    {
        return Ok(other_region::blueprint(pool, prefix, &checker.live.outbox));
    }
    let target: Blueprint = checker.read(".target", &settings.target)?;
    let change = Arc::new(Change {
        routing_prefix,
        ensure: settings.ensure_key_prefix.0.into_bytes(),
        replace: settings.replace_key_prefix.map(|part| part.0.into_bytes()),
        suffix: settings.set_key_suffix.0.into_bytes(),
        in_place: settings.modify_inplace,
    });
    if change.in_place && change.replace.is_some() {
        return Err(checker.error_in(
            "modify_inplace",
            "remove this or \"replace_key_prefix\": only one of them is allowed",
        ));
    }
    let changes = &mut checker.key_changes;
    changes.adds_prefix |= change.routing_prefix.is_some() || !change.ensure.is_empty();
    changes.adds_suffix |= !change.suffix.is_empty();
    if change.in_place || change.replace.is_some() {
        let old = change.replace.clone();
        let new = change.ensure.clone();
        changes.replacements.push(Replacement { old, new });
    }
    let only_adds = change.routing_prefix.is_none() && change.replace.is_none() && !change.in_place;
    let stated = KeyChange {
        text: format!("{change:?}"),
        ensures: only_adds.then(|| change.ensure.clone()),
    };
    let effect = Effect::OtherKey(stated, Box::new(Effect::to(&target)));
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(ModifyKeyRoute {
            target: builder.once(&target),
            change: Arc::clone(&change),
        })
    }))
}

/// How a key is rewritten. The result is `[/region/cluster/]prefix…suffix`.
#[derive(Debug)]
struct Change {
    /// The routing prefix that replaces the key's own, if one is set.
    routing_prefix: Option<Vec<u8>>,
    /// Prefix to add to keys that do not have it.
    ensure: Vec<u8>,
    /// Prefix to remove from keys that have it, before `ensure` is added.
    replace: Option<Vec<u8>>,
    suffix: Vec<u8>,
    /// Whether `ensure` overwrites the start of the key instead of being prepended.
    in_place: bool,
}

/// Returns the length of the key's routing prefix, `/region/cluster/`, or 0 if it has none.
fn routing_prefix_len(key: &[u8]) -> usize {
    if key.first() != Some(&b'/') {
        return 0;
    }
    memchr::memchr_iter(b'/', key).nth(2).map_or(0, |at| at + 1)
}

impl Change {
    /// Returns the rewritten key, or `None` if the key is unchanged.
    fn of(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (own_prefix, rest) = key.split_at(routing_prefix_len(key));
        let prefix = self.routing_prefix.as_deref().unwrap_or(own_prefix);
        let replaced = self
            .replace
            .as_ref()
            .and_then(|replace| rest.strip_prefix(&**replace));
        if let Some(rest) = replaced {
            return Some([prefix, &self.ensure, rest, &self.suffix].concat());
        }
        if !rest.starts_with(&self.ensure) {
            let overwritten = if self.in_place && rest.len() >= self.ensure.len() {
                self.ensure.len()
            } else {
                0
            };
            return Some([prefix, &self.ensure, &rest[overwritten..], &self.suffix].concat());
        }
        if prefix != own_prefix || !self.suffix.is_empty() {
            return Some([prefix, rest, &self.suffix].concat());
        }
        None
    }
}

struct ModifyKeyRoute {
    target: Handle,
    change: Arc<Change>,
}

impl Route for ModifyKeyRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        // When a new routing prefix is set, the original prefix must not be restored later.
        let ends_prefix = self.change.routing_prefix.is_some() && !cx.request.routing_prefix().is_empty();
        let key = match self.change.of(cx.request.key) {
            Some(key) => key,
            None if ends_prefix => cx.request.key.to_vec(),
            None => return Step::Forward(&self.target),
        };
        if is_own_name(&key) && !is_own_name(cx.request.key) {
            return Step::Reply(cx.request.reserved_key());
        }
        match cx.request.owned().with_key(&key) {
            Some(mut renamed) => {
                if ends_prefix {
                    renamed.routing_prefix.clear();
                }
                Step::Rewrite(Rc::new(renamed), &self.target)
            }
            None => Step::Reply(
                cx.request
                    .impossible_key(b"CLIENT_ERROR the key that the route makes of this one is too long\r\n"),
            ),
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let changed = self.change.of(request.key);
        let key = changed.as_deref().unwrap_or(request.key);
        Some(format!("ModifyKeyRoute: as {}", key.escape_ascii()).into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn asked(settings: &str, line: &str) -> String {
        let route = format!(r#"{{"type": "ModifyKeyRoute", "target": "PoolRoute|A", {settings}}}"#);
        let tree = tree(&route);
        let story = tree.play(line, &[("a", &["VALUE other 0 1~x~END~"])]);
        story.lines().next().expect("asked").to_owned()
    }

    #[test]
    fn keys_are_changed_as_mcrouter_changes_them() {
        for (settings, key, sent) in [
            (r#""ensure_key_prefix": "p:""#, "k", "p:k"),
            (r#""ensure_key_prefix": "p:""#, "p:k", "p:k"),
            (r#""set_key_suffix": "@b""#, "k", "k@b"),
            (
                r#""ensure_key_prefix": "p:", "set_key_suffix": "@b""#,
                "p:k",
                "p:k@b",
            ),
            (
                r#""ensure_key_prefix": "new:", "replace_key_prefix": "old:""#,
                "old:k",
                "new:k",
            ),
            (
                r#""ensure_key_prefix": "new:", "replace_key_prefix": "old:""#,
                "k",
                "new:k",
            ),
            (
                r#""ensure_key_prefix": "ab", "modify_inplace": true"#,
                "xyz",
                "abz",
            ),
            (r#""set_routing_prefix": "/a/b/""#, "k", "/a/b/k"),
            (r#""set_routing_prefix": "/a/b/""#, "/c/d/k", "/a/b/k"),
            (r#""set_routing_prefix": """#, "/c/d/k", "k"),
            (
                r#""ensure_key_prefix": "foo", "set_routing_prefix": "/a/b/""#,
                "/b/c/o",
                "/a/b/fooo",
            ),
        ] {
            assert_eq!(
                asked(settings, &format!("get {key}~")),
                format!("a: get {sent}~"),
                "{settings}"
            );
        }
    }

    #[test]
    fn the_reply_carries_the_clients_original_key() {
        let route = r#"{"type": "ModifyKeyRoute", "target": "PoolRoute|A", "ensure_key_prefix": "p:"}"#;
        let tree = tree(route);
        assert_eq!(tree.goes("get p:k~"), "a");
        assert_eq!(
            tree.play("get k~", &[("a", &["VALUE p:k 0 1~x~END~"])]),
            "a: get p:k~\n=> VALUE k 0 1~x~END~"
        );
        assert_eq!(
            tree.play("mg k k v~", &[("a", &["VA 1 kp:k~x~"])]),
            "a: mg p:k k v~\n=> VA 1 kk~x~"
        );
        let long = "k".repeat(249);
        assert!(tree.play(&format!("get {long}~"), &[]).contains("CLIENT_ERROR"));
    }
}
