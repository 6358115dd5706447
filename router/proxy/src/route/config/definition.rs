//! The source of a configuration: the original document plus later changes to its pools' servers.
//!
//! The document never changes. The admin API, a departing server and the coordinator each create a new
//! [`Definition`] that shares it. A new document takes over the changes to settings that it has not edited.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use placement::transition::Server;
use placement::{Spread, Weight};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use servers::server::{Listed, Source, unpinned};

/// The pool settings that have one value for each server.
const LABELS: [&str; 3] = ["tags", "failure_domains", "hostnames"];

/// The pool settings that can change without the document. An edit of one setting counts for its whole group.
const CHANGEABLE: [&[&str]; 3] = [
    &["servers", "weights", LABELS[0], LABELS[1], LABELS[2]],
    &["hash"],
    &["copies"],
];

/// What a document says about the settings in `CHANGEABLE`, by pool.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WrittenLists(BTreeMap<String, Fields>);

#[derive(Debug, Clone)]
pub struct Definition {
    written: Arc<Value>,
    pools: BTreeMap<String, PoolState>,
}

/// The servers of a pool and their weights, as written in a configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServerList {
    pub servers: Vec<String>,
    pub weights: Option<Vec<f64>>,
}

/// What a pool says about one server, apart from its name, address, weight and zone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// `None` if the pool's setting counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,
    /// Its values of the settings in `LABELS`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, Value>,
}

/// The settings in the cluster's record, by pool and address.
pub type KnownSettings = BTreeMap<(String, String), Settings>;

/// The changes to a pool's servers, hash and number of replicas since the configuration file was loaded.
#[derive(Debug, Clone, Default)]
struct PoolState {
    /// The settings that were in force under the previous document. `None` stands for an absent one.
    kept: BTreeMap<&'static str, Option<Value>>,
    list: Option<ServerList>,
    hash: Option<String>,
    replicas: Option<usize>,
    /// The indexes of the document's servers that have left, in order of removal.
    left: Vec<usize>,
    /// The settings of [`LABELS`] for the servers of `list`, if they differ from the document's.
    labels: BTreeMap<&'static str, Vec<Value>>,
}

type Fields = Map<String, Value>;

/// The entries of a pool's list. An entry that is a route gives `None`.
fn entries(fields: &Fields) -> impl Iterator<Item = Option<Listed>> {
    let servers = fields
        .get("servers")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    servers.map(|entry| Listed::read(entry.as_str()?).ok())
}

fn name_of(entry: Option<Listed>) -> Option<String> {
    match entry? {
        Listed::One(server) => Some(server.name),
        Listed::Several { .. } => None,
    }
}

/// The values of the setting `key` by the names of their servers.
fn labels_by_name(fields: &Fields, key: &str) -> impl Iterator<Item = (String, Value)> + use<> {
    let labels = fields.get(key).and_then(Value::as_array).into_iter().flatten();
    let labels = entries(fields).zip(labels);
    Vec::from_iter(labels.filter_map(|(entry, label)| Some((name_of(entry)?, label.clone())))).into_iter()
}

/// Whether `server` uses TLS. The first of these counts: its own entry in `known`, the cluster's record, the entry of
/// the server which it replaces, or all entries alike.
fn tls_of(server: &Server, known: &[Listed], recorded: Option<&Settings>) -> Option<bool> {
    let single = || {
        known.iter().filter_map(|entry| match entry {
            Listed::One(server) => Some(server),
            Listed::Several { .. } => None,
        })
    };
    let own = single().find(|entry| entry.address.to_string() == server.address);
    let replaced = || {
        single()
            .find(|entry| entry.name == server.name)
            .map(|entry| entry.tls)
    };
    if let Some(tls) = own
        .map(|own| own.tls)
        .or(recorded.map(|recorded| recorded.tls))
        .or_else(replaced)
    {
        return tls;
    }
    let mut all = known.iter().map(|entry| match entry {
        Listed::One(server) => server.tls,
        Listed::Several { tls, .. } => *tls,
    });
    let first = all.next()?;
    if all.all(|tls| tls == first) { first } else { None }
}

impl ServerList {
    /// Whether the list has discovery entries, so that its servers can change while the list stays the same.
    pub fn is_discovered(&self) -> bool {
        let is_source = |server: &String| Source::PREFIXES.iter().any(|prefix| server.starts_with(prefix));
        self.servers.iter().any(is_source)
    }
}

impl From<Value> for Definition {
    fn from(written: Value) -> Self {
        Self {
            written: Arc::new(written),
            pools: BTreeMap::new(),
        }
    }
}

impl Definition {
    /// The original document, without later changes.
    pub fn written(&self) -> &Value {
        &self.written
    }

    pub fn written_lists(&self) -> WrittenLists {
        let changeable = |fields: &Fields| {
            let keys = CHANGEABLE.into_iter().flatten();
            Fields::from_iter(keys.filter_map(|key| Some(((*key).to_owned(), fields.get(*key)?.clone()))))
        };
        let pools = self.written["pools"].as_object().into_iter().flatten();
        let pools = pools.filter_map(|(name, pool)| Some((name.clone(), changeable(pool.as_object()?))));
        WrittenLists(pools.collect())
    }

    /// Takes over the servers, hash and copies of `in_force`, except where this document differs from the previous one,
    /// which has said `before`. Returns `None` if there is nothing to take over.
    pub fn keeping(&self, in_force: &Self, before: &WrittenLists) -> Option<Self> {
        let mut merged = None;
        for (name, written) in self.written_lists().0 {
            let (Some(before), Some(in_force)) = (before.0.get(&name), in_force.pool(&name)) else {
                continue;
            };
            for group in CHANGEABLE {
                let is_as_written =
                    |other: &Fields| group.iter().all(|key| other.get(*key) == written.get(*key));
                if is_as_written(before) && !is_as_written(&in_force) {
                    let kept = group.iter().map(|key| (*key, in_force.get(*key).cloned()));
                    let merged = merged.get_or_insert_with(|| self.clone());
                    merged.state(&name).kept.extend(kept);
                }
            }
        }
        merged
    }

    /// Returns a pool's current settings, without those that it inherits from another pool.
    pub(crate) fn pool(&self, name: &str) -> Option<Map<String, Value>> {
        let mut fields = self.written.get("pools")?.get(name)?.as_object()?.clone();
        if let Some(state) = self.pools.get(name) {
            state.put_into(&mut fields);
        }
        Some(fields)
    }

    /// Whether both are equal with all changes applied. It seldom has to copy a document, which can be large.
    pub fn is_same(&self, other: &Self) -> bool {
        let mut changed = self.pools.keys().chain(other.pools.keys());
        changed.all(|name| self.pool(name) == other.pool(name))
            && (Arc::ptr_eq(&self.written, &other.written) || self.to_json() == other.to_json())
    }

    /// Returns the document with all changes applied, for display and for the next start.
    pub fn to_json(&self) -> Value {
        let mut document = Value::clone(&self.written);
        for name in self.pools.keys() {
            if let Some(pool) = self.pool(name) {
                document["pools"][name] = Value::Object(pool);
            }
        }
        document
    }

    /// Whether a pool is defined in the `pools` section. Only such pools can have their servers changed.
    pub(crate) fn has_pool(&self, name: &str) -> bool {
        self.pool(name).is_some()
    }

    /// The servers that a pool lists itself, without weights. Returns `None` if the list is inherited or
    /// contains route objects.
    pub fn servers(&self, pool: &str) -> Option<ServerList> {
        let servers = serde_json::from_value(self.pool(pool)?.remove("servers")?).ok()?;
        let weights = None;
        Some(ServerList { servers, weights })
    }

    /// Like [`Self::servers`], with the pool's weights.
    pub fn weighted_servers(&self, pool: &str) -> Option<ServerList> {
        let weights = self.pool(pool)?.remove("weights");
        Some(ServerList {
            weights: weights.and_then(|weights| serde_json::from_value(weights).ok()),
            ..self.servers(pool)?
        })
    }

    /// A pool as it is now, and as the document has it.
    fn versions(&self, pool: &str) -> impl DoubleEndedIterator<Item = Fields> + use<> {
        let written = self.written["pools"][pool].as_object().cloned();
        self.pool(pool).into_iter().chain(written)
    }

    /// Replaces a pool's servers. If all of them are known, they keep their tags and other labels. In a list of the
    /// same length, the labels otherwise stay in their places. In any other list, a new server's tag is its name.
    pub fn with_list(self, pool: &str, list: ServerList) -> Self {
        let length = self.pool(pool).iter().flat_map(entries).count();
        let tagged = |entry: &String| {
            if length == list.servers.len() {
                return None;
            }
            let name = name_of(Listed::read(entry).ok())?;
            let labels = [("tags".to_owned(), Value::from(name))].into_iter().collect();
            Some(Settings { tls: None, labels })
        };
        let tagged = Vec::from_iter(list.servers.iter().map(tagged));
        self.with_labelled_list(pool, list, &Vec::from_iter(tagged.iter().map(Option::as_ref)))
    }

    /// `recorded` has the labels of servers that this configuration does not know, in the order of `list`.
    fn with_labelled_list(mut self, pool: &str, list: ServerList, recorded: &[Option<&Settings>]) -> Self {
        let names = Vec::from_iter(list.servers.iter().map(|entry| name_of(Listed::read(entry).ok())));
        let before = Vec::from_iter(self.pool(pool).iter().flat_map(entries).map(name_of));
        let has_others = BTreeSet::from_iter(&names) != BTreeSet::from_iter(&before);
        if has_others {
            for key in LABELS {
                let versions = self.versions(pool).rev();
                let known = BTreeMap::from_iter(versions.flat_map(|fields| labels_by_name(&fields, key)));
                let labels = names.iter().enumerate().map(|(place, name)| {
                    let recorded = || (*recorded.get(place)?)?.labels.get(key);
                    known.get(name.as_ref()?).or_else(recorded).cloned()
                });
                if !known.is_empty()
                    && let Some(labels) = labels.collect::<Option<_>>()
                {
                    self.state(pool).labels.insert(key, labels);
                }
            }
        }
        self.state(pool).list = Some(list);
        self
    }

    /// Replaces a pool's hash function. Its other hash settings, such as the salt, are kept.
    pub fn with_hash(mut self, pool: &str, hash: String) -> Self {
        self.state(pool).hash = Some(hash);
        self
    }

    pub fn with_replicas(mut self, pool: &str, replicas: usize) -> Self {
        self.state(pool).replicas = Some(replicas);
        self
    }

    /// Replaces a pool's servers, copies and zones with those that the cluster has agreed on. The servers keep
    /// the settings that this configuration gives them. The others get those of `recorded`.
    pub fn with_agreed(
        self,
        pool: &str,
        servers: &[Server],
        spread: &Spread,
        recorded: &KnownSettings,
    ) -> Self {
        let Some(fields) = self.pool(pool) else {
            return self;
        };
        // Keep a `weights` setting even if all weights are equal, because its presence changes the pool's
        // default hash.
        let has_weights =
            fields.contains_key("weights") || servers.iter().any(|server| server.weight != Weight::ONE);
        let known = self
            .versions(pool)
            .flat_map(|fields| Vec::from_iter(entries(&fields).flatten()));
        let known = Vec::from_iter(known);
        let recorded = |server: &Server| {
            let address =
                unpinned(&server.address).map_or_else(|| server.address.clone(), |(plain, _)| plain);
            recorded.get(&(pool.to_owned(), address))
        };
        let written = |server: &Server| {
            let name = (server.name != server.address).then(|| format!("{}=", server.name));
            let tls = if server.address.starts_with("unix:") {
                None
            } else {
                tls_of(server, &known, recorded(server))
            };
            let security = match tls {
                Some(true) => ":ascii:tls",
                Some(false) => ":ascii:plain",
                None => "",
            };
            let zone = spread.zone(&server.name).map(|zone| format!("@{zone}"));
            [
                name.unwrap_or_default(),
                server.address.clone(),
                security.to_owned(),
                zone.unwrap_or_default(),
            ]
            .concat()
        };
        let list = ServerList {
            servers: servers.iter().map(written).collect(),
            weights: has_weights.then(|| servers.iter().map(|server| server.weight.get()).collect()),
        };
        let recorded = Vec::from_iter(servers.iter().map(recorded));
        self.with_labelled_list(pool, list, &recorded)
            .with_replicas(pool, spread.copies)
    }

    /// The address and the settings of each server that a pool lists itself.
    pub fn settings(&self, pool: &str) -> Vec<(String, Settings)> {
        let fields = self.pool(pool).unwrap_or_default();
        let settings = entries(&fields).enumerate().filter_map(|(place, entry)| {
            let Listed::One(server) = entry? else { return None };
            let label = |key: &str| Some((key.to_owned(), fields.get(key)?.get(place)?.clone()));
            let labels = LABELS.into_iter().filter_map(label).collect();
            Some((
                server.address.to_string(),
                Settings {
                    tls: server.tls,
                    labels,
                },
            ))
        });
        settings.collect()
    }

    /// The name in the certificates of a pool's servers, if the document finds all of them by one `dns+NAME`.
    pub(crate) fn certified_name(&self, pool: &str) -> Option<String> {
        let mut entries = entries(self.written["pools"][pool].as_object()?);
        match (entries.next()??, entries.next()) {
            (
                Listed::Several {
                    source: Source::Addresses { host, .. },
                    ..
                },
                None,
            ) => Some(host),
            _ => None,
        }
    }

    /// Removes a server from every pool that lists it explicitly.
    pub fn without_server(mut self, name: &str) -> Self {
        let is_it = |entry: &Value| {
            let listed = entry.as_str().map(Listed::read);
            matches!(listed, Some(Ok(Listed::One(server))) if server.name == name)
        };
        let written = Arc::clone(&self.written);
        for pool in written["pools"].as_object().into_iter().flat_map(Map::keys) {
            let Some(fields) = self.pool(pool) else { continue };
            let servers = fields.get("servers").and_then(Value::as_array);
            let Some(place) = servers.and_then(|servers| servers.iter().position(is_it)) else {
                continue;
            };
            let has_label = |key: &&str| fields.get(*key).is_some_and(|labels| labels.get(place).is_some());
            let state = self.state(pool);
            if state.list.is_none() || LABELS.iter().any(has_label) {
                state.left.push(place);
            }
            state.labels.values_mut().for_each(|labels| remove(labels, place));
            if let Some(list) = &mut state.list {
                remove(&mut list.servers, place);
                list.weights.iter_mut().for_each(|weights| remove(weights, place));
            }
        }
        self
    }

    fn state(&mut self, pool: &str) -> &mut PoolState {
        self.pools.entry(pool.to_owned()).or_default()
    }
}

impl PoolState {
    fn put_into(&self, fields: &mut Map<String, Value>) {
        for (key, value) in &self.kept {
            match value {
                Some(value) => fields.insert((*key).to_owned(), value.clone()),
                None => fields.shift_remove(*key),
            };
        }
        for key in ["servers", "weights"].into_iter().chain(LABELS) {
            if let Some(Value::Array(list)) = fields.get_mut(key) {
                self.left.iter().for_each(|place| remove(list, *place));
            }
        }
        fields.extend(
            self.labels
                .iter()
                .map(|(key, labels)| ((*key).to_owned(), json!(labels))),
        );
        if let Some(ServerList { servers, weights }) = &self.list {
            fields.insert("servers".to_owned(), json!(servers));
            match weights {
                Some(weights) => fields.insert("weights".to_owned(), json!(weights)),
                None => fields.shift_remove("weights"),
            };
        }
        let may_have_replicas = fields.contains_key("copies") || fields.contains_key("inherit");
        if let Some(replicas) = self
            .replicas
            .filter(|replicas| *replicas > 1 || may_have_replicas)
        {
            fields.insert("copies".to_owned(), json!(replicas));
        }
        if let Some(hash) = &self.hash {
            match fields.get_mut("hash") {
                Some(Value::Object(settings)) => settings.insert("hash_func".to_owned(), json!(hash)),
                _ => fields.insert("hash".to_owned(), json!(hash)),
            };
        }
    }
}

/// Removes the entry at `place` if there is one. Lists of weights and tags may be shorter than the list of
/// servers.
fn remove<T>(list: &mut Vec<T>, place: usize) {
    if place < list.len() {
        list.remove(place);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Definition, ServerList};
    use crate::route::tree::Config;

    fn definition(pool: &Value) -> Definition {
        let pools = json!({"A": pool, "heir": {"inherit": "A"}});
        let route = json!({"type": "AllSyncRoute", "children": ["PoolRoute|A", "PoolRoute|heir"]});
        json!({"pools": pools, "route": route}).into()
    }

    fn list(servers: &[&str]) -> ServerList {
        ServerList {
            servers: servers.iter().map(|server| (*server).to_owned()).collect(),
            weights: None,
        }
    }

    #[test]
    fn a_server_leaves_with_its_weight_and_its_labels() {
        let pool =
            json!({"servers": ["a=h:1", "b=h:2", "c=h:3"], "weights": [1, 2, 3], "tags": ["x", "y", "z"]});
        let rest = definition(&pool).without_server("a").without_server("c");
        let expected = json!({"servers": ["b=h:2"], "weights": [2], "tags": ["y"]});
        assert_eq!(rest.to_json()["pools"]["A"], expected);
        assert_eq!(rest.written()["pools"]["A"], pool, "the document stays as it is");
    }

    #[test]
    fn a_server_that_is_added_to_a_pool_with_tags_has_its_name_as_its_tag() {
        let pool = json!({"servers": ["a=h:1", "b=h:2"], "tags": ["x", "y"]});
        for (servers, tags) in [
            (&["a=h:1", "b=h:2", "c=h:3"][..], json!(["x", "y", "c"])),
            (&["a=h:1", "c=h:3"], json!(["x", "y"])),
        ] {
            let list = ServerList {
                servers: servers.iter().map(|server| (*server).to_owned()).collect(),
                weights: None,
            };
            let changed = definition(&pool).with_list("A", list);
            assert_eq!(changed.to_json()["pools"]["A"]["tags"], tags, "{servers:?}");
        }
    }

    #[test]
    fn agreed_servers_keep_their_settings() {
        let agreed = |pool: Value, servers: &[(&str, &str)]| {
            let server = |(name, address): &(&str, &str)| placement::transition::Server {
                name: (*name).to_owned(),
                address: (*address).to_owned(),
                weight: placement::Weight::ONE,
            };
            let servers = Vec::from_iter(servers.iter().map(server));
            let definition = definition(&pool).with_agreed(
                "A",
                &servers,
                &placement::Spread::default(),
                &Default::default(),
            );
            definition.to_json()["pools"]["A"].take()
        };
        let mixed =
            json!({"servers": ["a=h:1:ascii:tls", "b=h:2", "c=h:3:ascii:tls"], "tags": ["x", "y", "z"]});
        assert_eq!(
            agreed(mixed, &[("b", "h:2"), ("c", "h:4")]),
            json!({"servers": ["b=h:2", "c=h:4:ascii:tls"], "tags": ["y", "z"]})
        );
        assert_eq!(
            agreed(json!({"servers": ["srv+cache:ascii:tls"]}), &[("h:1", "h:1")]),
            json!({"servers": ["h:1:ascii:tls"]})
        );
    }

    #[test]
    fn a_server_that_only_another_router_s_file_has_keeps_its_settings() {
        let newer = json!({"servers": ["a=h:1", "b=h:2:ascii:tls"], "tags": ["x", "y"]});
        let recorded = definition(&newer).settings("A").into_iter();
        let recorded = recorded.map(|(address, settings)| (("A".to_owned(), address), settings));
        let servers = [("a", "h:1"), ("b", "h:2")].map(|(name, address)| placement::transition::Server {
            name: name.to_owned(),
            address: address.to_owned(),
            weight: placement::Weight::ONE,
        });
        let older = definition(&json!({"servers": ["a=h:1"], "tags": ["x"]}));
        let followed = older.with_agreed("A", &servers, &placement::Spread::default(), &recorded.collect());
        assert_eq!(followed.to_json()["pools"]["A"], newer);
    }

    #[test]
    fn a_server_without_a_weight_can_leave() {
        let pool = json!({"servers": ["a=h:1", "b=h:2"], "weights": [1]});
        let rest = definition(&pool).without_server("b").to_json();
        assert_eq!(rest["pools"]["A"], json!({"servers": ["a=h:1"], "weights": [1]}));
    }

    #[test]
    fn servers_that_come_and_go_leave_nothing_behind() {
        let mut definition = definition(&json!({"servers": ["a=h:1"]}));
        for _ in 0..100 {
            definition = definition
                .with_list("A", list(&["a=h:1", "b=h:2"]))
                .without_server("b");
        }
        assert_eq!(definition.servers("A"), Some(list(&["a=h:1"])));
        assert!(definition.pools["A"].left.is_empty());
    }

    #[test]
    fn what_is_saved_defines_the_same_and_heirs_follow() {
        let pool = json!({"servers": ["a=h:1", "b=h:2"], "hash": {"hash_func": "rendezvous", "salt": "s"}});
        let changed = definition(&pool).with_list("A", list(&["a=h:1", "c=h:3", "d=h:4"]));
        let changed = changed.with_hash("A", "ketama".to_owned()).without_server("a");
        let saved = changed.to_json();
        assert_eq!(
            saved["pools"]["A"]["hash"],
            json!({"hash_func": "ketama", "salt": "s"})
        );
        let [used, reread] =
            [changed, saved.into()].map(|definition| Config::for_tests(definition).expect("good"));
        let servers: Vec<_> = used
            .servers()
            .map(|(pool, server)| format!("{pool} {}", server.name))
            .collect();
        assert_eq!(servers, ["A c", "A d", "heir c", "heir d"]);
        assert_eq!(used.checksum(), reread.checksum());
    }
}
