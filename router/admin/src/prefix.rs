//! Turns a prefix of clients' keys into patterns for the keys on the servers. All servers get the same patterns, so a
//! prefix is refused if they would hit keys that were not meant.

use invalidation::Pattern;

use proxy::route::tree::{Config, explain};
use proxy::wire::request::Op;

/// Why a prefix cannot be deleted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TooWide {
    #[error(
        "the routes remove this prefix from the keys, so the servers cannot tell them from any others. Nothing was deleted. Use a longer prefix"
    )]
    AllKeys,
    #[error(
        "the routes store these keys as {stored}…, and deleting those would also hit the pool {pool}. Nothing was deleted. To delete them in all pools, use the prefix {stored}"
    )]
    OtherPool { stored: String, pool: String },
}

pub(super) fn patterns(config: &Config, prefix: &[u8]) -> Result<Vec<Pattern>, TooWide> {
    const REST: &[u8] = b"0";
    let sample = [prefix, REST].concat();
    let plans = [Op::Get, Op::Set, Op::Delete].map(|op| explain::plan(config, op, &sample));
    let places = || plans.iter().flat_map(|plan| plan.places());
    let changed = places().map(|(_, key)| key).find(|key| !key.starts_with(prefix));
    let mut changes = config.key_changes.clone();
    // A path such as `/api/v1/users` looks like a routing prefix, but no route has it.
    let has_whole_routing_prefix = prefix.iter().filter(|byte| **byte == b'/').count() >= 3;
    changes.strips_routing_prefix &= changed.is_some() || !has_whole_routing_prefix;
    let patterns = changes.patterns(Pattern(vec![prefix.to_vec(), Vec::new()]));
    if patterns.iter().any(|pattern| pattern.0.iter().all(Vec::is_empty)) {
        return Err(TooWide::AllKeys);
    }
    let Some(stored) = changed else {
        return Ok(patterns);
    };
    let is_reached = |pool: &str| {
        let mut servers = config.servers().filter(|(of, _)| *of == pool);
        servers.any(|(_, server)| places().any(|(reached, _)| reached.address == server.address))
    };
    match config.servers().find(|(pool, _)| !is_reached(pool)) {
        None => Ok(patterns),
        Some((pool, _)) => {
            let end = memchr::memmem::rfind(stored, REST).unwrap_or(stored.len());
            Err(TooWide::OtherPool {
                stored: admin_api::key_text::write(&stored[..end]),
                pool: pool.to_owned(),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Config, TooWide, patterns};

    fn shown(routes: &Value, pools: &[&str], prefix: &str) -> String {
        let pools = pools
            .iter()
            .map(|pool| (pool.to_string(), json!({"servers": [format!("{pool}:1")]})));
        let config = json!({"pools": serde_json::Map::from_iter(pools), "routes": routes});
        match patterns(&Config::for_tests(config).unwrap(), prefix.as_bytes()) {
            Ok(found) => {
                let found = found.iter().map(|pattern| pattern.0.join(&b'*'));
                String::from_utf8(Vec::from_iter(found).join(&b' ')).unwrap()
            }
            Err(TooWide::AllKeys) => "all keys".to_owned(),
            Err(TooWide::OtherPool { stored, pool }) => format!("{stored} in {pool}"),
        }
    }

    #[test]
    fn a_prefix_that_would_hit_all_keys_or_another_pool_is_refused() {
        let regions = json!({"/eu/a/": "PoolRoute|eu", "/us/a/": "PoolRoute|us"});
        for (prefix, expected) in [
            ("page:", "page:*"),
            ("/us/", "all keys"),
            ("/us/a/", "all keys"),
            ("/us/a/page:", "page: in eu"),
            ("/*/*/page:", "/*/*/page:* page:*"),
            ("/api/v1/users", "/api/v1/users*"),
        ] {
            assert_eq!(shown(&regions, &["eu", "us"], prefix), expected, "{prefix}");
        }
        let one = json!({"/eu/a/": "PoolRoute|eu"});
        assert_eq!(shown(&one, &["eu"], "/eu/a/page:"), "/eu/a/page:* page:*");
        let renamed = |to: &str| {
            let route = json!({"type": "ModifyKeyRoute", "target": "PoolRoute|us", "replace_key_prefix": "user:", "ensure_key_prefix": to});
            json!({"/eu/a/": {"type": "PrefixSelectorRoute", "policies": {"user:": route}, "wildcard": "PoolRoute|eu"}})
        };
        assert_eq!(shown(&renamed(""), &["eu", "us"], "user:"), "all keys");
        assert_eq!(shown(&renamed("u:"), &["eu", "us"], "user:"), "u: in eu");
    }
}
