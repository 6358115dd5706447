//! Describes a configuration's key placement (each pool's hash, servers and copies) in the form that the
//! stored pool records use.

use std::collections::{BTreeMap, BTreeSet};

pub(super) use coordination::records::REPLICATED;
pub(super) use coordination::records::{ALL_SERVERS, SCATTERED, special_kind};
use coordination::records::{PoolRecord, PoolShape, Routes, Shape, fingerprint};
use decisions::{Deployment, Pool};
use invalidation::ReplicatedPool;
use placement::transition::Server;
use placement::{Spread, Weight};
use serde_json::Value;

use proxy::route::config::definition::{Definition, KnownSettings};
use proxy::route::pool::checked::{PoolView, Usage};
use proxy::route::tree::Config;

/// The name of the pool kind in which keys are spread over the servers by hash. A pool must not be sharded on
/// one router of a cluster and replicated on another.
pub(super) const SHARDED: &str = "sharded";
/// Begins the kind of a pool without a record.
const LISTED: &str = "listed ";

pub(super) type Records = BTreeMap<String, PoolRecord>;

/// A pool's hash, servers, copies and zones, which decide the owners of every key.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Placement {
    pub hash: String,
    pub servers: Vec<Server>,
    pub spread: Spread,
}

impl Placement {
    pub(super) fn of(view: &PoolView, deployment: Deployment) -> Self {
        let kind = view.hash_name();
        // In a cluster, leave out the hash's settings, because routers of 0.6.0 compare only the
        // hash's name.
        let settings = if deployment.has_peers {
            None
        } else {
            view.hashed.as_ref()
        };
        let detail = settings.map(|settings| (settings.checksum(), &settings.tags));
        let detail = detail.filter(|(checksum, tags)| *checksum != 0 || tags.is_some());
        let detail = detail.map(|detail| format!(" with settings {}", fingerprint(&detail)));
        let placed = view
            .topology
            .as_ref()
            .map_or(&[][..], |topology| &topology.servers);
        let servers = view
            .pool
            .servers
            .iter()
            .enumerate()
            .map(|(place, server)| Server {
                name: server.name.clone(),
                address: server.address.to_string(),
                weight: placed.get(place).map_or(Weight::ONE, |placed| placed.weight),
            });
        let zones = view.pool.servers.iter().zip(&view.pool.zones);
        let zones = zones.filter_map(|(server, zone)| Some((server.name.clone(), zone.clone()?)));
        Self {
            hash: match view.usage {
                Usage::AllServers => ALL_SERVERS.to_owned(),
                _ if view.is_replicated() => REPLICATED.to_owned(),
                _ => kind.unwrap_or_default() + &detail.unwrap_or_default(),
            },
            spread: Spread {
                copies: view.pool.replicas,
                zones: zones.collect(),
            },
            servers: servers.collect(),
        }
    }

    /// Returns the hash and servers of a pool record. During a change of servers, these are the new ones.
    pub(super) fn after(record: &PoolRecord) -> Self {
        Self {
            hash: record.hash.clone(),
            servers: record.new.clone(),
            spread: record.spread.clone(),
        }
    }

    /// Returns the hash and servers that a pool had before the change in `record`.
    pub(super) fn before(record: &PoolRecord) -> Self {
        Self {
            hash: record.old_hash.as_ref().unwrap_or(&record.hash).clone(),
            servers: record.old.clone(),
            spread: record.old_spread.clone(),
        }
    }

    pub(super) fn wanted(pool: &Pool) -> Self {
        Self {
            hash: pool.hash.clone(),
            servers: pool.servers.clone(),
            spread: pool.spread.clone(),
        }
    }

    /// Writes the servers, copies and zones into the definition of `pool`.
    pub(super) fn put_into(
        &self,
        definition: Definition,
        pool: &str,
        recorded: &KnownSettings,
    ) -> Definition {
        definition.with_agreed(pool, &self.servers, &self.spread, recorded)
    }
}

/// The kind of a pool whose servers are part of the routes.
fn unrecorded_kind(hash: &str, spread: &Spread) -> String {
    match hash {
        REPLICATED => REPLICATED.to_owned(),
        ALL_SERVERS => LISTED.to_owned(),
        _ if spread.copies > 1 => format!("{LISTED}{hash} with copies {}", fingerprint(spread)),
        _ => format!("{LISTED}{hash}"),
    }
}

/// Whether the pool's servers are in a record.
pub(super) fn is_recorded(shape: &PoolShape) -> bool {
    !shape.kind.starts_with(LISTED) && shape.servers.is_empty()
}

/// A configuration without the servers and settings of its pools, also of those that stand inside a handle.
fn without_pools(written: &Value) -> Value {
    match written {
        Value::Object(pool) if pool.contains_key("servers") => pool.get("name").cloned().unwrap_or_default(),
        Value::Object(fields) => {
            let kept = fields
                .iter()
                .filter(|(name, value)| *name != "pools" || !value.is_object());
            let sorted = BTreeMap::from_iter(kept).into_iter();
            sorted
                .map(|(name, value)| (name.clone(), without_pools(value)))
                .collect()
        }
        Value::Array(values) => values.iter().map(without_pools).collect(),
        other => other.clone(),
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Layout {
    /// The pools whose server lists are tracked in records. A router without a coordinator needs none for a pool
    /// whose items it cannot copy.
    pub pools: BTreeMap<String, Pool>,
    /// Maps each pool that has the same hash ring as another pool to that pool, whose record it shares.
    pub twins: BTreeMap<String, String>,
    pub shape: Shape,
    /// The pools that have a record now, and have none in the routes that early builds of 0.1.0 have saved.
    newly_recorded: BTreeSet<String>,
    /// In a cluster: a fingerprint of the route handles, if they choose between pools or change keys.
    pub handles: Option<String>,
}

impl Layout {
    pub(super) fn of(config: &Config, deployment: Deployment) -> Self {
        let mut layout = Self::default();
        let mut recorded: Vec<&PoolView> = Vec::new();
        let mut views: Vec<&PoolView> = config.pools.iter().collect();
        // In a cluster, a pool needs its own plain server list to get a record, because other routers must be able to
        // adopt the list.
        let has_list =
            |view: &PoolView| !deployment.has_peers || config.definition.servers(&view.pool.name).is_some();
        views.sort_by_cached_key(|view| (!has_list(view), view.pool.name.clone()));
        for view in views {
            let name = &view.pool.name;
            let Placement {
                hash,
                servers,
                spread,
            } = Placement::of(view, deployment);
            let is_empty = |pool: &ReplicatedPool| pool.name == *name && pool.servers.is_empty();
            let hash = if config.replicated.iter().any(is_empty) {
                REPLICATED.to_owned()
            } else {
                hash
            };
            let kind = |hash| special_kind(hash).unwrap_or(SHARDED).to_owned();
            let is_twin =
                |other: &&&PoolView| other.ring().zip(view.ring()).is_some_and(|(a, b)| a.is_same(b));
            let twin = if !deployment.has_peers || !has_list(view) {
                recorded.iter().find(is_twin)
            } else {
                None
            };
            let is_alone = config.is_alone(view);
            let kind = match twin {
                _ if view.pool.eject.is_some() => None,
                Some(first) if is_alone => {
                    layout.twins.insert(name.clone(), first.pool.name.clone());
                    Some(kind(&hash))
                }
                _ if !has_list(view) => None,
                _ if servers.is_empty() => Some(kind(&hash)),
                _ if is_alone || deployment.has_peers && view.usage != Usage::Unused => {
                    let hash = if is_alone { hash.as_str() } else { SCATTERED };
                    let pool = Pool {
                        hash: hash.to_owned(),
                        servers: servers.clone(),
                        spread: spread.clone(),
                        is_discovered: config
                            .definition
                            .servers(name)
                            .is_some_and(|list| list.is_discovered()),
                    };
                    layout.pools.insert(name.clone(), pool);
                    recorded.extend(is_alone.then_some(view));
                    Some(kind(hash))
                }
                _ => None,
            };
            if kind.is_some() && !(is_alone && has_list(view) && config.is_plain(view)) {
                layout.newly_recorded.insert(name.clone());
            }
            let shape = match kind {
                Some(kind) => PoolShape {
                    kind,
                    servers: Vec::new(),
                },
                None => PoolShape {
                    kind: unrecorded_kind(&hash, &spread),
                    servers,
                },
            };
            layout.shape.0.insert(name.clone(), shape);
        }
        let may_move_keys =
            deployment.has_peers && (config.pools.len() > 1 || config.key_changes.has_rewrite());
        layout.handles = may_move_keys.then(|| fingerprint(&without_pools(config.definition.written())));
        layout
    }

    /// Whether a router may go from one of the layouts to the other without the other routers.
    pub(super) fn places_like(&self, other: &Self) -> bool {
        self.shape == other.shape && self.handles == other.handles
    }

    pub(super) fn identity(&self) -> String {
        Routes::identity(&self.shape, self.handles.as_deref())
    }

    /// The name of the record that holds the server list of `pool`. `None` if the list is part of the routes.
    pub(super) fn record_of<'l>(&'l self, pool: &'l str) -> Option<&'l str> {
        is_recorded(self.shape.0.get(pool)?).then(|| self.twins.get(pool).map_or(pool, String::as_str))
    }

    /// Whether `shape` can be what such saved routes say of this pool.
    pub(super) fn had_no_record(&self, pool: &str, shape: &PoolShape) -> bool {
        self.newly_recorded.contains(pool) && !is_recorded(shape)
    }

    pub(super) fn kind_of(&self, pool: &str) -> Option<&str> {
        Some(&self.shape.0.get(pool)?.kind)
    }

    /// Adapts the pool records to the kind that these routes give each pool. A stored record keeps the former kind
    /// until all routers have switched.
    pub(super) fn adapted(&self, mut records: BTreeMap<String, PoolRecord>) -> BTreeMap<String, PoolRecord> {
        for (name, record) in &mut records {
            let pool = self.pools.get(name);
            if let Some(other) = pool.and_then(|pool| record.of_other_kind(&pool.hash, pool.spread.copies)) {
                *record = other;
            }
        }
        records
    }
}
