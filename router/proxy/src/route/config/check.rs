//! Validates a configuration: first the pools, then each handle of the route tree.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;

use placement::Topology;
use placement::transition::Phase;
use schemars::{Schema, SchemaGenerator};
use serde::de::{DeserializeOwned, DeserializeSeed, Error};
use serde_json::{Map, Value};

use super::defaults::Defaults;
use super::definition::Definition;
use super::read;
pub(crate) use super::read::Children;
use super::read::{Context, Part, Reader};
pub(crate) use crate::route::pool::checked::Pool;
pub use config_file::error::ConfigError;
pub use config_file::error::REMARKS;
pub(crate) use config_file::error::unknown;
use config_file::runtime_vars;
use discovery::table::Query;
use invalidation::ReplicatedPool;

use super::live_state::LiveState;
use super::regions::Regions;
use crate::database::key_changes::KeyChanges;
use crate::route::engine::{Blueprint, Built};
use crate::route::pool::hash::ring::KeyRing;
use crate::route::pool::hash::settings::HashSettings;
use crate::route::state::failovers::Failovers;

/// A type of route handle: its name, description, constructor and JSON Schema.
pub struct HandleKind {
    pub name: &'static str,
    /// The description of the route handle, which is published in the documentation.
    pub about: &'static str,
    /// Parses the handle's settings and returns its blueprint.
    pub build: fn(&Value, &mut Checker<'_>) -> Built,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

/// The table of route handle types that configuration validation uses.
pub(crate) struct HandleTable {
    pub kinds: &'static [HandleKind],
    /// Handles of mcrouter that are refused, each with the reason.
    pub unsupported: &'static [(&'static str, &'static str)],
    /// Parses one entry of a list of children. An entry may expand to several route handles.
    pub children_of: fn(&Value, &mut Checker<'_>) -> Result<Vec<Blueprint>, ConfigError>,
}

/// Validates a configuration: first the pools, then each handle of the route tree.
pub struct Checker<'v> {
    pub(crate) definition: &'v Definition,
    /// The epoch of the configuration being validated.
    pub epoch: u64,
    /// The raw JSON of the pools, used to resolve `inherit`.
    pub(crate) written_pools: Option<&'v Map<String, Value>>,
    pub(crate) defaults: &'v Defaults,
    pub(crate) live: &'v LiveState,
    handles: &'static HandleTable,
    /// The JSON path being validated, such as `.route.children[1]`.
    pub(crate) path: String,
    pub(crate) pools: BTreeMap<String, Pool>,
    /// The named route handles. Each is validated once, at its first reference.
    named: BTreeMap<String, Blueprint>,
    /// The path and JSON of each entry of `named_handles`.
    definitions: BTreeMap<&'v str, (String, &'v Value)>,
    /// The paths of the definitions being read, used to detect cycles.
    open: Vec<String>,
    /// The pools in which a key has several owners.
    pub replicated: Vec<ReplicatedPool>,
    /// The hash settings and the placement of each pool that a route hashes over.
    pub placed: BTreeMap<String, (HashSettings, Topology)>,
    /// The hash rings of each pool. A pool has several if routes hash it in different ways.
    pub rings: BTreeMap<String, Vec<Arc<KeyRing>>>,
    /// The pools that some handle takes as `Pool|NAME`.
    pub listed: BTreeSet<String>,
    /// The pools whose requests are known to have another way, and those that have got the long default timeout.
    pub backed_up: &'v BTreeSet<String>,
    pub long_waiting: BTreeSet<String>,
    pub failovers: Arc<Failovers>,
    pub key_changes: KeyChanges,
    pub regions: Regions,
    /// The DNS queries needed to resolve the servers.
    pub queries: BTreeSet<Query>,
    /// Warnings about ignored settings.
    pub ignored: Vec<String>,
    /// Suggestions for improving the configuration, which `--check-config` prints.
    pub advice: BTreeSet<String>,
}

/// mcrouter settings that have no effect here, because they need a Facebook service or a feature that
/// memcached lacks. They are ignored with a warning.
const WITHOUT_EFFECT: [&str; 19] = [
    "asynclog",
    "asynclog_name",
    "default_server_load_percent",
    "disable_request_deadline_check",
    "enable_compression",
    "enable_logging",
    "enable_metaget",
    "enable_thrift_server_load",
    "failure_ttl",
    "hide_reply_flag",
    "load_ttl_ms",
    "pool_locality",
    "protocol",
    "qos",
    "retries",
    "services",
    "shadow_policy",
    "split_shard_fanout",
    "thread_local_failover",
];
/// mcrouter settings that would change behaviour but are not supported here.
const UNSUPPORTED: [&str; 12] = [
    "axonlog",
    "distribution_enabled",
    "max_outstanding",
    "max_request_latency_us",
    "port_override_cross_dc",
    "port_override_within_dc",
    "request_payload_latency",
    "security_mech_cross_dc",
    "security_mech_within_dc",
    "tko_tracker",
    "useBucketHashSelector",
    "weights",
];

/// The JSON keys that are allowed in the settings of every route handle.
pub(crate) const HANDLE: [&str; 2] = ["type", "name"];

impl<'v> Checker<'v> {
    pub(crate) fn new(
        definition: &'v Definition,
        defaults: &'v Defaults,
        live: &'v LiveState,
        handles: &'static HandleTable,
        (epoch, backed_up): (u64, &'v BTreeSet<String>),
    ) -> Result<Self, ConfigError> {
        let source = definition.written();
        let mut checker = Self {
            definition,
            epoch,
            written_pools: source.get("pools").and_then(Value::as_object),
            defaults,
            live,
            handles,
            path: String::new(),
            pools: BTreeMap::new(),
            named: BTreeMap::new(),
            definitions: BTreeMap::new(),
            open: Vec::new(),
            replicated: Vec::new(),
            placed: BTreeMap::new(),
            rings: BTreeMap::new(),
            listed: BTreeSet::new(),
            backed_up,
            long_waiting: BTreeSet::new(),
            failovers: Arc::default(),
            key_changes: KeyChanges::default(),
            regions: Regions::of(definition, defaults.route_prefix.as_deref()),
            queries: BTreeSet::new(),
            ignored: Vec::new(),
            advice: BTreeSet::new(),
        };
        if !source.is_object() {
            return Err(checker.error("expected an object".to_owned()));
        }
        if checker.written_pools.is_none() && source.get("pools").is_some() {
            let expected =
                r#"expected names with their pools, such as {"main": {"servers": ["10.0.0.1:11211"]}}"#;
            return Err(checker.error_in("pools", expected));
        }
        match source.get("named_handles") {
            None => {}
            Some(Value::Object(handles)) => {
                let places = handles.iter().map(|(name, handle)| {
                    let path = [".named_handles", &read::step(name)].concat();
                    (name.as_str(), (path, handle))
                });
                checker.definitions.extend(places);
            }
            Some(Value::Array(handles)) => {
                for (index, handle) in handles.iter().enumerate() {
                    let path = format!(".named_handles[{index}]");
                    let name = handle.get("name").and_then(Value::as_str);
                    let name = name.ok_or_else(|| ConfigError::missing_field("name"));
                    let name = checker.within(&path, |_| name)?;
                    checker.definitions.insert(name, (path, handle));
                }
            }
            Some(_) => return Err(checker.error_in("named_handles", "expected a list or an object")),
        }
        for name in checker.written_pools.into_iter().flat_map(|pools| pools.keys()) {
            checker.known_pool(name)?;
        }
        Ok(checker)
    }

    /// How many servers the largest pool has.
    pub(crate) fn servers_max(&self) -> usize {
        self.pools
            .values()
            .map(|pool| pool.servers.len())
            .max()
            .unwrap_or(1)
    }

    pub(crate) const fn defaults(&self) -> &'v Defaults {
        self.defaults
    }

    pub(crate) fn host_id(&self) -> &str {
        &self.defaults.host_id
    }

    /// The JSON path being validated.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Runs `read` with `step` appended to the current path. An error without a path gets that path.
    pub(crate) fn within<T>(
        &mut self,
        step: &str,
        read: impl FnOnce(&mut Self) -> Result<T, ConfigError>,
    ) -> Result<T, ConfigError> {
        let outside = self.path.len();
        self.path.push_str(step);
        let read = read(self).map_err(|error| match error.path.is_empty() {
            true => self.error(error.message),
            false => error,
        });
        self.path.truncate(outside);
        read
    }

    fn error(&self, message: String) -> ConfigError {
        let path = match self.path.trim_start_matches('.') {
            "" => "config",
            path => path,
        };
        ConfigError {
            path: path.to_owned(),
            message,
        }
    }

    /// Creates an error for the setting `key` under the current path.
    pub(crate) fn error_in(&self, key: &str, message: impl Into<String>) -> ConfigError {
        let path = [&self.path, &*read::step(key)].concat();
        ConfigError {
            path: path.trim_start_matches('.').to_owned(),
            message: message.into(),
        }
    }

    /// Deserializes `value` at the current path plus `step`, which may be empty.
    pub(crate) fn read<S: DeserializeOwned>(&mut self, step: &str, value: &Value) -> Result<S, ConfigError> {
        self.within(step, |checker| checker.read_as(value, PhantomData))
    }

    pub(crate) fn read_as<'j, S: DeserializeSeed<'j>>(
        &mut self,
        value: &'j Value,
        seed: S,
    ) -> Result<S::Value, ConfigError> {
        seed.deserialize(Reader {
            value,
            checker: self,
            elsewhere: &[],
        })
    }

    /// Deserializes settings from an object. The keys in `elsewhere` are read by other code and are not
    /// reported as unknown.
    pub(crate) fn settings<S: DeserializeOwned>(
        &mut self,
        value: &Value,
        elsewhere: &[&'static str],
    ) -> Result<S, ConfigError> {
        S::deserialize(Reader {
            value,
            checker: self,
            elsewhere,
        })
    }

    /// Adds a warning, for the log and `--check-config`, about a setting that may not work as its author
    /// expects.
    pub(crate) fn add_warning(&mut self, key: &str, what: impl Into<String>) {
        self.ignored.push(self.error_in(key, what).to_string());
    }

    /// Handles a mistake that mcrouter would ignore. It is a warning in lenient mode and an error otherwise.
    pub(crate) fn leave_out(&mut self, mistake: ConfigError) -> Result<(), ConfigError> {
        if !self.defaults.lenient {
            return Err(mistake);
        }
        self.ignored.push(mistake.to_string());
        Ok(())
    }

    /// Reads one route handle, written as an object with a `type`, as a name, or as `Type|argument`.
    pub(crate) fn route(&mut self, value: &Value) -> Result<Blueprint, ConfigError> {
        if let Some(pool) = self.listed_pool(value)? {
            return match pool.members().as_slice() {
                [only] => Ok(only.clone()),
                servers => Err(ConfigError::here(format_args!(
                    "expected one route handle, but Pool is a list of {} servers: use it only for \"children\"",
                    servers.len()
                ))),
            };
        }
        match value {
            Value::String(text) => match (self.named(text.trim())?, text.split_once('|')) {
                (Some(found), _) => Ok(found),
                (None, Some((kind, argument))) => self.handle(kind.trim(), &argument.trim().into()),
                (None, None) => self.handle(text.trim(), &Value::Null),
            },
            Value::Object(fields) => {
                let kind = fields
                    .get("type")
                    .ok_or_else(|| ConfigError::missing_field("type"))?;
                let kind: String = self.read(".type", kind)?;
                let blueprint = self.handle(kind.trim(), value)?;
                if let Some(name) = fields.get("name") {
                    let name = self.read(".name", name)?;
                    self.named.insert(name, blueprint.clone());
                }
                Ok(blueprint)
            }
            _ => Err(ConfigError::here("expected one route handle")),
        }
    }

    /// Returns the named route handle `name`, if the configuration defines it.
    fn named(&mut self, name: &str) -> Result<Option<Blueprint>, ConfigError> {
        if let Some(found) = self.named.get(name) {
            return Ok(Some(found.clone()));
        }
        let Some((path, definition)) = self.definitions.get(name).cloned() else {
            return Ok(None);
        };
        let blueprint = self.defined(&path, |checker| checker.route(definition))?;
        self.named.insert(name.to_owned(), blueprint.clone());
        Ok(Some(blueprint))
    }

    /// Runs `read` on the definition at the path `place`. Fails if the definition refers to itself.
    pub(crate) fn defined<T>(
        &mut self,
        place: &str,
        read: impl FnOnce(&mut Self) -> Result<T, ConfigError>,
    ) -> Result<T, ConfigError> {
        let outside = std::mem::take(&mut self.path);
        let is_open = self.open.iter().any(|open| open == place);
        self.open.push(place.to_owned());
        let read = self.within(place, |checker| match is_open {
            true => Err(ConfigError::here("this refers to itself")),
            false => read(checker),
        });
        self.open.pop();
        self.path = outside;
        read
    }

    fn handle(&mut self, kind: &str, settings: &Value) -> Result<Blueprint, ConfigError> {
        if let Some(handle) = self.handles.kinds.iter().find(|handle| handle.name == kind) {
            let blueprint = (handle.build)(settings, self)?;
            blueprint.set_label(|| format!("the {kind} at {}", self.path.trim_start_matches('.')));
            return Ok(blueprint);
        }
        let why = match self.handles.unsupported.iter().find(|(name, _)| *name == kind) {
            Some((_, why)) => format!("{kind} is not supported: {why}"),
            None if self.written_pools.is_some_and(|pools| pools.contains_key(kind)) => format!(
                "{kind:?} is a pool, not a route handle: write \"PoolRoute|{kind}\" to hash keys over its servers, \
                 or \"Pool|{kind}\" to list them as children"
            ),
            None => {
                let names = self.handles.kinds.iter().map(|handle| handle.name);
                let names: Vec<&str> = names.chain(self.definitions.keys().copied()).collect();
                unknown("route handle", kind, &names)
            }
        };
        Err(match settings.is_object() {
            true => self.error_in("type", why),
            false => ConfigError::here(why),
        })
    }

    /// Parses a handle's children. Nested lists are flattened, a `Pool` expands to its servers, and an empty
    /// string means no children.
    pub(crate) fn children(&mut self, value: &Value) -> Result<Vec<Blueprint>, ConfigError> {
        if let Some(pool) = self.listed_pool(value)? {
            return Ok(pool.members());
        }
        match value {
            Value::Array(_) => {
                let lists: Vec<Children> = self.read("", value)?;
                Ok(lists.into_iter().flat_map(|children| children.0).collect())
            }
            Value::String(text) if text.is_empty() => Ok(Vec::new()),
            _ => (self.handles.children_of)(value, self),
        }
    }

    /// Returns the pool that `value` names, if it is `Pool|NAME` or an object of type `Pool`.
    fn listed_pool(&mut self, value: &Value) -> Result<Option<Pool>, ConfigError> {
        let pool = match value {
            Value::String(text) => match text.trim_start().strip_prefix("Pool|") {
                Some(name) => self.known_pool(name)?,
                None => return Ok(None),
            },
            Value::Object(fields) if value["type"] == "Pool" => match fields.get("pool") {
                Some(pool) => self.read(".pool", pool)?,
                None => self.pool(value)?,
            },
            _ => return Ok(None),
        };
        pool.expect_no_stale_values()?;
        if pool.replicas > 1 {
            return Err(ConfigError::here(format_args!(
                "pool {0:?} has \"copies\", which a plain list of its servers would ignore: use PoolRoute|{0}",
                pool.name
            )));
        }
        self.listed.insert(pool.name.clone());
        // A server that joins is read only when it has its items.
        Ok(Some(match self.change_of_all(&pool.name) {
            Some((Phase::Fence | Phase::Pull, moving)) => pool.with_servers(&moving.servers),
            _ => pool,
        }))
    }
}

impl Context for Checker<'_> {
    fn make(&mut self, part: Part, value: &Value) -> Result<Box<dyn Any>, ConfigError> {
        Ok(match part {
            Part::Route => Box::new(self.route(value)?),
            Part::Routes => Box::new(Children(self.children(value)?)),
            Part::Pool => Box::new(self.pool(value)?),
        })
    }

    fn read_within<'j, S: DeserializeSeed<'j>>(
        &mut self,
        step: &str,
        value: &'j Value,
        seed: S,
    ) -> Result<S::Value, ConfigError> {
        self.within(step, |checker| checker.read_as(value, seed))
    }

    fn empty_setting(&mut self, name: &str) {
        self.add_warning(name, "this setting is empty, so its default applies");
    }

    fn unknown_key(&mut self, name: &str, known: &[&str]) -> Result<(), ConfigError> {
        if REMARKS.iter().any(|mark| name.starts_with(mark)) || runtime_vars::is_named_by(name) {
            return Ok(());
        }
        if WITHOUT_EFFECT.contains(&name) {
            let warning = self.error_in(name, "this setting of mcrouter has no effect here");
            self.ignored.push(warning.to_string());
            return Ok(());
        }
        let known: Vec<&str> = known.iter().copied().filter(|known| *known != "...").collect();
        let why = match UNSUPPORTED.contains(&name) {
            true => "this setting of mcrouter is not supported".to_owned(),
            false => unknown("key", name, &known),
        };
        self.leave_out(self.error_in(name, why))
    }
}
