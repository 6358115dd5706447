//! Finds the pools that belong to other regions, from the way in which the routes use them.
//!
//! A pool holds the routers of another region if it has `keep_routing_prefix`, and each of its uses has this form:
//!
//! ```text
//! "operation_policies": {"delete" or "set":            no read can get there
//!   AllInitialRoute or AllAsyncRoute                   no client gets the reply
//!     ModifyKeyRoute with only "set_routing_prefix"    the request is meant for a router
//!       PoolRoute|POOL
//! ```
//! The pools must be known before the first handle is built, so this reads the JSON. A mistake in it is left to the
//! checker.

use std::collections::{BTreeMap, BTreeSet};

use config_file::error::REMARKS;
use invalidation::Region;
use serde_json::{Map, Value};

use super::definition::Definition;
use super::routing_prefix::routing_prefix;
use crate::route::pool::checked::Pool;

/// The checker refuses routes long before they are this deep.
const DEPTH_MAX: usize = 1024;
/// The longest routing prefix for another region.
pub(crate) const PREFIX_MAX_BYTES: usize = 250;

/// The pools of other regions, by name.
#[derive(Debug, Default)]
pub struct Regions {
    /// The pools of routers that get deletes.
    pub routers: BTreeSet<String>,
    /// The names that only the routes of other regions' prefixes use.
    pub distant: BTreeSet<String>,
}

impl Regions {
    /// `own_prefix` is that of `--route-prefix`.
    pub(crate) fn of(definition: &Definition, own_prefix: Option<&str>) -> Self {
        let source = definition.written();
        let pools = source["pools"].as_object().into_iter().flat_map(Map::values);
        let lists = pools.filter_map(|pool| pool.get("servers"));
        let uses = Uses::of(
            source,
            [&source["route"], &source["routes"]].into_iter().chain(lists),
        );
        let routers = uses.queued.difference(&uses.other);
        let routers = routers.filter(|pool| keeps_prefix(definition, pool));
        Self {
            routers: routers.map(|pool| (*pool).to_owned()).collect(),
            distant: own_prefix.map(|own| distant(source, own)).unwrap_or_default(),
        }
    }

    /// The name of the pool, if `target` is the route to another region's routers.
    pub(crate) fn target<'v>(&self, target: &'v Value) -> Option<&'v str> {
        plain_pool(target).filter(|pool| self.routers.contains(*pool))
    }

    /// Takes the pools of routers out of the cluster's `pools`.
    pub(crate) fn take_from(&self, pools: &mut BTreeMap<String, Pool>) -> Vec<Region> {
        let taken = self.routers.iter().filter_map(|name| pools.remove(name));
        let region = |pool: Pool| Region {
            pool: pool.name,
            routers: pool.servers,
        };
        taken.map(region).collect()
    }
}

/// Whether a pool has `keep_routing_prefix`, perhaps by inheritance, and lists no routes as servers.
pub(crate) fn keeps_prefix(definition: &Definition, name: &str) -> bool {
    let parent = |pool: &Map<String, Value>| definition.pool(pool.get("inherit")?.as_str()?);
    let line = || std::iter::successors(definition.pool(name), parent).take(DEPTH_MAX);
    let setting = |key| {
        line()
            .find_map(|mut pool| pool.shift_remove(key))
            .unwrap_or_default()
    };
    let is_route = |server: &Value| server.as_str().is_none_or(|text| text.contains('|'));
    setting("keep_routing_prefix") == true
        && !(setting("servers").as_array()).is_some_and(|servers| servers.iter().any(is_route))
}

fn distant(source: &Value, own_prefix: &str) -> BTreeSet<String> {
    let region = |prefix: &str| prefix.trim_matches('/').split('/').next().map(str::to_owned);
    let is_own = |prefix: &str| region(prefix) == region(own_prefix);
    let routes: Vec<(bool, &Value)> = match &source["routes"] {
        Value::Object(routes) => routes
            .iter()
            .map(|(prefix, route)| (is_own(prefix), route))
            .collect(),
        list => {
            let has_own = |aliases: &Vec<Value>| aliases.iter().filter_map(Value::as_str).any(is_own);
            let entries = list.as_array().into_iter().flatten();
            (entries.map(|entry| (entry["aliases"].as_array().is_some_and(has_own), &entry["route"])))
                .collect()
        }
    };
    let [near, far] = [true, false].map(|wanted| {
        let routes = routes.iter().filter(|(is_own, _)| *is_own == wanted);
        Uses::of(source, routes.map(|(_, route)| *route)).other
    });
    far.difference(&near).map(|name| (*name).to_owned()).collect()
}

fn kind(handle: &Value) -> &str {
    handle["type"].as_str().unwrap_or_default().trim()
}

fn has_only(handle: &Value, keys: &[&str]) -> bool {
    let is_allowed =
        |key: &String| keys.contains(&&**key) || REMARKS.iter().any(|mark| key.starts_with(mark));
    handle
        .as_object()
        .is_some_and(|fields| fields.keys().all(is_allowed))
}

/// The pool of a PoolRoute without settings.
fn plain_pool(route: &Value) -> Option<&str> {
    let (kind, pool) = match route {
        Value::String(text) => text.split_once('|')?,
        _ if has_only(route, &["type", "pool"]) => (kind(route), route["pool"].as_str()?),
        _ => return None,
    };
    (kind.trim() == "PoolRoute").then_some(pool.trim())
}

/// The pool to which a ModifyKeyRoute sends its keys with a routing prefix and no other change.
fn prefixed_pool(handle: &Value) -> Option<&str> {
    let prefix = routing_prefix(handle["set_routing_prefix"].as_str()?).ok()?;
    let is_plain = prefix.len() <= PREFIX_MAX_BYTES && prefix.iter().all(u8::is_ascii_graphic);
    let is_meant = kind(handle) == "ModifyKeyRoute"
        && has_only(handle, &["type", "name", "target", "set_routing_prefix"]);
    if is_plain && is_meant {
        plain_pool(&handle["target"])
    } else {
        None
    }
}

/// Which requests reach a place in the routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Any,
    Writes,
    BackgroundWrites,
}

/// The names that some routes use. A text that only looks like a pool's name counts too, and keeps that pool ordinary.
#[derive(Default)]
struct Uses<'v> {
    /// The pools that are used in the form for another region.
    queued: BTreeSet<&'v str>,
    other: BTreeSet<&'v str>,
    named: BTreeMap<&'v str, &'v Value>,
    followed: BTreeSet<(&'v str, Reach)>,
}

impl<'v> Uses<'v> {
    fn of(source: &'v Value, routes: impl Iterator<Item = &'v Value>) -> Self {
        let mut uses = Self::default();
        uses.note_names(source);
        let named = source["named_handles"].as_object().into_iter().flatten();
        uses.named
            .extend(named.map(|(name, handle)| (name.as_str(), handle)));
        routes.for_each(|route| uses.visit(route, Reach::Any, 0));
        uses
    }

    fn note_names(&mut self, value: &'v Value) {
        if let Some(name) = value["name"].as_str()
            && !kind(value).is_empty()
        {
            self.named.insert(name, value);
        }
        let inner = value.as_object().into_iter().flat_map(Map::values);
        (inner.chain(value.as_array().into_iter().flatten())).for_each(|inner| self.note_names(inner));
    }

    fn visit(&mut self, value: &'v Value, reach: Reach, depth: usize) {
        let below = reach.min(Reach::Writes);
        let depth = depth + 1;
        match value {
            _ if depth > DEPTH_MAX => {}
            Value::String(text) => match self.named.get(text.trim()) {
                Some(handle) if self.followed.insert((text.trim(), reach)) => {
                    self.visit(handle, reach, depth)
                }
                _ => self.other.extend(text.rsplit('|').next().map(str::trim)),
            },
            Value::Array(items) => items.iter().for_each(|item| self.visit(item, below, depth)),
            _ if reach == Reach::BackgroundWrites
                && let Some(pool) = prefixed_pool(value) =>
            {
                self.queued.insert(pool);
            }
            Value::Object(fields) => {
                for (key, inner) in fields {
                    self.visit_setting(value, (key, inner), below, depth);
                }
            }
            _ => {}
        }
    }

    fn visit_setting(
        &mut self,
        handle: &'v Value,
        (key, value): (&str, &'v Value),
        reach: Reach,
        depth: usize,
    ) {
        match (key, value) {
            ("name" | "type", _) if !kind(handle).is_empty() => {}
            ("operation_policies", Value::Object(policies)) => {
                // Without a default, other commands borrow the route of `set`.
                let has_default = handle.get("default_policy").is_some();
                for (op, route) in policies {
                    let is_write = op == "delete" || op == "set" && has_default;
                    self.visit(route, if is_write { Reach::Writes } else { reach }, depth);
                }
            }
            ("children", Value::Array(children)) if reach == Reach::Writes => {
                for (place, child) in children.iter().enumerate() {
                    let is_background = matches!(
                        (kind(handle), place),
                        ("AllAsyncRoute", _) | ("AllInitialRoute", 1..)
                    );
                    self.visit(
                        child,
                        if is_background {
                            Reach::BackgroundWrites
                        } else {
                            reach
                        },
                        depth,
                    );
                }
            }
            _ => self.visit(value, reach, depth),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::Regions;

    fn found(mut config: Value, own_prefix: Option<&str>) -> Regions {
        config["pools"] = json!({
            "here": {"servers": ["h:1"]},
            "there": {"servers": ["t:1"], "keep_routing_prefix": true},
            "heir": {"inherit": "there"},
        });
        Regions::of(&config.into(), own_prefix)
    }

    #[test]
    fn a_pool_is_another_region_only_if_no_client_reads_it_or_waits_for_it() {
        let to = |pool: &str| json!({"type": "ModifyKeyRoute", "set_routing_prefix": "/a/b/", "target": format!("PoolRoute|{pool}")});
        let all = |kind: &str, other: Value| json!({"type": kind, "children": ["PoolRoute|here", other]});
        let on = |op: &str, route: Value, default: &str| json!({"type": "OperationSelectorRoute", "default_policy": default, "operation_policies": {op: route}});
        let here = "PoolRoute|here";
        let initial = |other| all("AllInitialRoute", other);
        let mut with_suffix = to("there");
        with_suffix["set_key_suffix"] = "x".into();
        for (route, expected) in [
            (on("delete", initial(to("there")), here), "there"),
            (on("set", all("AllAsyncRoute", to("heir")), here), "heir"),
            (on("delete", initial("named".into()), here), "there"),
            (on("delete", initial("named".into()), "named"), ""),
            (on("delete", initial(to("there")), "PoolRoute|there"), ""),
            (on("delete", initial(to("there")), "AllSyncRoute|Pool|there"), ""),
            (on("delete", initial(to("here")), "NullRoute"), ""),
            (on("delete", initial("PoolRoute|there".into()), here), ""),
            (on("delete", initial(with_suffix), here), ""),
            (on("delete", all("AllSyncRoute", to("there")), here), ""),
            (on("delete", initial(all("FailoverRoute", to("there"))), here), ""),
            (on("delete", to("there"), here), ""),
            (on("incr", initial(to("there")), here), ""),
            (initial(to("there")), ""),
            ("circle".into(), ""),
        ] {
            let config = json!({"route": route, "named_handles": {"named": to("there"), "circle": "circle"}});
            assert_eq!(
                Vec::from_iter(found(config, None).routers).join(" "),
                expected,
                "{route}"
            );
        }
    }

    #[test]
    fn a_pool_is_distant_if_only_the_prefixes_of_other_regions_lead_to_it() {
        let routes = json!({"/east/app/": "PoolRoute|here", "/west/app/": "PoolRoute|there", "/west/wan/": "PoolRoute|here"});
        for (own, expected) in [
            (Some("/east/app/"), "there"),
            (Some("/west/app/"), ""),
            (None, ""),
        ] {
            let distant = found(json!({"routes": routes}), own).distant;
            assert_eq!(Vec::from_iter(distant).join(" "), expected, "{own:?}");
        }
    }
}
