//! Reads the settings of a HashRoute from the configuration.

use std::sync::Arc;

use serde_json::{Map, Value};

use super::{error, latest, load_balancer, null};
use crate::route::config::check::{Checker, Children, ConfigError, Pool};
use crate::route::engine::{Blueprint, Breaks, Built, Effect};
use crate::route::pool::hash::blueprint;
use crate::route::pool::hash::placing::Placing;
use crate::route::pool::hash::settings::HashSettings;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct HashOver {
    children: Children,
    /// Returns an error instead of a miss if there are no children.
    error_on_empty: Option<bool>,
    /// Name of the hash, or an object with its settings. Example: `"rendezvous"`
    hash: Option<Value>,
    /// The same settings without an object of their own.
    #[serde(rename = "...")]
    #[schemars(flatten, with = "HashSettings")]
    beside: Map<String, Value>,
}

pub(crate) fn build(settings: HashOver, checker: &mut Checker<'_>) -> Built {
    let children = settings.children.0;
    let beside = Value::Object(settings.beside);
    let (step, hash) = match settings.hash {
        Some(hash) => {
            let null::Nothing {} = checker.settings(&beside, &["children", "error_on_empty", "hash"])?;
            (".hash", hash)
        }
        None => ("", beside),
    };
    if let Some(chosen) = chosen(&children, step, &hash, checker)? {
        return Ok(chosen);
    }
    let on_empty = settings.error_on_empty;
    let settings: HashSettings = checker.read(step, &hash)?;
    if children.is_empty() {
        return Ok(match on_empty {
            Some(false) => null::blueprint(),
            _ => error::blueprint("HashRoute with empty children"),
        });
    }
    if let Some(tags) = &settings.tags
        && tags.len() != children.len()
    {
        let why = format!("{} tags for {} children", tags.len(), children.len());
        return Err(ConfigError::here(why));
    }
    if let Some(pool) = whole_pool(&children, checker) {
        return checker.place_by_list(&pool, settings);
    }
    let mut effect = Effect::ByKey {
        rule: format!("hash {settings:?} over {}", children.len()),
        choices: Effect::each(&children),
    };
    if children.iter().any(|child| child.member_of().is_some()) {
        let why = "hashes over the servers of a pool and other children, so a resize moves their keys too";
        effect = effect.breaks(Breaks::Fresh, why, "put all these servers into one pool");
    }
    let names = (0..children.len()).map(|index| index.to_string()).collect();
    let placing = Placing::new(&settings, &settings.topology(names, None)).map_err(ConfigError::here)?;
    Ok(blueprint(
        "HashRoute".to_owned(),
        effect,
        Arc::new(placing),
        children,
        Vec::new(),
    ))
}

/// The pool whose servers are the `children`.
fn whole_pool(children: &[Blueprint], checker: &Checker<'_>) -> Option<Pool> {
    let pool = checker.pools.get(children.first()?.member_of()?)?;
    let is_whole = children.len() == pool.servers.len()
        && children.iter().all(|child| child.member_of() == Some(&pool.name));
    (is_whole && !pool.has_routes()).then(|| pool.clone())
}

/// Builds the route if `hash` is `Latest` or `LoadBalancer`, mcrouter's hash names that select a different
/// kind of handle. Otherwise returns `None`.
pub(crate) fn chosen(
    children: &[Blueprint],
    step: &str,
    hash: &Value,
    checker: &mut Checker<'_>,
) -> Result<Option<Blueprint>, ConfigError> {
    let mut settings = hash.clone();
    let name = match &mut settings {
        Value::Object(fields) => fields.shift_remove("hash_func").unwrap_or_default(),
        name => name.take(),
    };
    match name.as_str() {
        Some("Latest") => {
            let latest = checker.read(step, &settings)?;
            latest::over(children.to_vec(), latest, checker).map(Some)
        }
        Some("LoadBalancer") => {
            load_balancer::over(children.to_vec(), checker.read(step, &settings)?).map(Some)
        }
        _ => Ok(None),
    }
}
