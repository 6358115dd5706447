//! Tracks which servers may still hold stale values of keys that earlier configurations placed there. This
//! module does no I/O. Its state is saved in the router's state file.
//!
//! A *pending clean-up* has the set of possibly stale keys that a server gets when keys move away from it. Clients no
//! longer read those keys there, so deleting them is not urgent. If the keys move back first, the clean-up is
//! *due*: reads of those keys on that server are blocked until they have been deleted.
//!
//! A server can have several *roles*: one for each pool, and for each way in which routes place that pool's keys. A key
//! that leaves one role can still be asked for in another, so it is due at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use invalidation::Rings;
use placement::selection::Selection;
use serde::{Deserialize, Serialize};
use servers::server::Address;

use proxy::route::pool::checked::{PoolView, Usage};
use proxy::route::pool::hash::ring::KeyRing;
use proxy::route::pool::transition::Moving;
use proxy::route::tree::key_ranges::KeyRanges;

/// Maximum number of hash rings that describe one server's possibly stale keys. Above it, the description is
/// simplified and covers more keys than needed.
const RINGS_MAX: usize = 8;
/// Maximum number of removed servers whose possibly stale keys are remembered. A server that was removed before
/// those is treated as unknown if it returns.
const LEFT_MAX: usize = 256;

/// The set of keys that one pool assigns to a server.
#[derive(Debug, Clone)]
pub(super) enum Share {
    /// The server owns the keys that this hash ring assigns to it.
    Of(Arc<KeyRing>),
    /// The server may hold any key.
    Any,
}

impl Share {
    /// Whether every key that `server` has by this set is also in `other`. Returns false if that cannot be proved.
    fn is_within(&self, other: &Self, server: &Address) -> bool {
        match (self, other) {
            (_, Self::Any) => true,
            (_, Self::Of(other)) if other.is_replicated() => true,
            (Self::Of(this), Self::Of(other)) => this.leaves_keys_to(server, other),
            (Self::Any, Self::Of(_)) => false,
        }
    }

    /// `None` if a `cache-node` cannot find these keys by itself.
    fn keys(&self, server: &Address) -> Option<Selection> {
        match self {
            Self::Of(ring) => ring.is_describable().then(|| ring.keys_of(server)),
            Self::Any => Some(Selection::All(Vec::new())),
        }
    }

    fn has(&self, server: &Address, key: &[u8]) -> bool {
        match self {
            Self::Of(ring) => ring.is_owner(server, key),
            Self::Any => true,
        }
    }
}

fn are_within(these: &[Share], those: &[Share], server: &Address) -> bool {
    let mut these = these.iter();
    these.all(|share| those.iter().any(|other| share.is_within(other, server)))
}

/// A share, and the name of its pool.
type Role = (String, Share);
/// A share that a server had in one of its roles, and what remains of that role.
pub(super) type Loss = (Share, Vec<Share>);

fn is_same_role((pool, share): &Role, (other_pool, other): &Role) -> bool {
    pool == other_pool
        && match (share, other) {
            (Share::Of(ring), Share::Of(other)) => ring.hashes_like(other),
            (Share::Any, Share::Any) => true,
            _ => false,
        }
}

/// The key sets that each server owns, by server address. Each set comes with the name of its pool.
#[derive(Debug, Clone, Default)]
pub(super) struct Shares(BTreeMap<String, Vec<Role>>);

impl Shares {
    /// Collects the key sets of all servers in `pools`. During a change of servers, a server owns its keys in
    /// both the old and the new hash ring.
    pub(super) fn of<'c>(
        pools: impl IntoIterator<Item = &'c PoolView>,
        moving: impl Fn(&str) -> Option<Arc<Moving>>,
    ) -> Self {
        let mut shares = Self::default();
        for view in pools {
            let name = &view.pool.name;
            if view.rings.is_empty() || view.usage == Usage::Listed {
                view.pool
                    .servers
                    .iter()
                    .for_each(|server| shares.add(&server.address, name, Share::Any));
            }
            view.rings.iter().for_each(|ring| shares.add_ring(name, ring));
            moving(name)
                .iter()
                .for_each(|moving| shares.add_ring(name, &moving.before));
        }
        shares
    }

    /// What the server at `address` loses in one role when `next` follows, although other roles could hide that.
    pub(super) fn losses(&self, address: &str, next: &Self) -> Vec<Loss> {
        let server = Address::written(address);
        let now = next.0.get(address).map_or(&[][..], Vec::as_slice);
        let loss = |had: &Role| {
            let shares = |is_same| {
                let roles = now.iter().filter(move |role| is_same_role(had, role) == is_same);
                Vec::from_iter(roles.map(|(_, share)| share.clone()))
            };
            let kept = shares(true);
            let others = shares(false);
            let is_hidden = !are_within(&others, &kept, &server)
                && !are_within(std::slice::from_ref(&had.1), &kept, &server);
            // A role that no server has any more was ended by an edit of the routes.
            let goes_on = || next.0.values().flatten().any(|role| is_same_role(had, role));
            (is_hidden && goes_on() && !host::without(host::Rule::RolesAreCleaned))
                .then(|| (had.1.clone(), kept))
        };
        self.0
            .get(address)
            .into_iter()
            .flatten()
            .filter_map(loss)
            .collect()
    }

    /// The shares of the server at `address`, without the keys that only a failover or a list of `pool` brings there.
    pub(super) fn placed_at(&self, address: &str, pool: &str) -> Vec<Share> {
        let roles = || self.0.get(address).into_iter().flatten();
        let has_ring = roles().any(|(of, share)| of == pool && matches!(share, Share::Of(_)));
        let placed = roles().filter(|(of, share)| !(has_ring && of == pool && matches!(share, Share::Any)));
        placed.map(|(_, share)| share.clone()).collect()
    }

    fn add_ring(&mut self, pool: &str, ring: &Arc<KeyRing>) {
        for address in ring.addresses() {
            self.add(address, pool, Share::Of(Arc::clone(ring)));
        }
    }

    fn add(&mut self, address: &Address, pool: &str, share: Share) {
        let shares = self.0.entry(address.to_string()).or_default();
        shares.push((pool.to_owned(), share));
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub(super) fn at(&self, address: &str) -> Vec<Share> {
        let shares = self.0.get(address).into_iter().flatten();
        shares.map(|(_, share)| share.clone()).collect()
    }
}

/// The possibly stale keys that must be deleted from one server: those that it once owned, except those that it
/// has owned without interruption.
#[derive(Debug, Clone)]
pub(super) struct StaleKeys {
    address: Address,
    had: Vec<Share>,
    /// The key sets that the server owned after each change. A key is kept only if the server owned it after
    /// every change.
    keeps: Vec<Vec<Share>>,
    /// The keys that have left one of the server's roles. They are deleted whatever `keeps` says.
    losses: Vec<Loss>,
    /// The keys of `had` that routes have given back to the server's pool, each with the shares that are exempt.
    regained: Vec<(KeyRanges, Vec<Share>)>,
    /// A version number that increases whenever more keys become possibly stale on this server.
    pub version: u64,
}

impl StaleKeys {
    pub(super) fn new(address: &str, had: Vec<Share>, keeps: Vec<Share>) -> Self {
        Self {
            address: Address::written(address),
            had,
            keeps: vec![keeps],
            losses: Vec::new(),
            regained: Vec::new(),
            version: 0,
        }
    }

    pub(super) fn with_losses(self, losses: Vec<Loss>) -> Self {
        Self { losses, ..self }
    }

    /// Those of `keys` that are in the server's `shares`, and not in `exempt`.
    pub(super) fn regained(address: &str, shares: Vec<Share>, keys: &KeyRanges, exempt: Vec<Share>) -> Self {
        Self {
            regained: vec![(keys.clone(), exempt)],
            ..Self::new(address, shares.clone(), shares)
        }
    }

    /// `None` if there are no losses.
    pub(super) fn of_losses(address: &str, losses: Vec<Loss>) -> Option<Self> {
        (!losses.is_empty()).then(|| Self::new(address, Vec::new(), vec![Share::Any]).with_losses(losses))
    }

    /// Whether a server that owns the key sets `shares` could be asked for one of its possibly stale keys.
    pub(super) fn is_due_with(&self, shares: &[Share]) -> bool {
        !self.losses.is_empty()
            || !self.regained.is_empty()
            || !self
                .keeps
                .iter()
                .all(|keeps| are_within(shares, keeps, &self.address))
    }

    /// Whether the server is certain to still own every key that it owned, so that nothing needs to be deleted.
    pub(super) fn is_void(&self) -> bool {
        !self.is_due_with(&self.had)
    }

    fn widen(&mut self, other: Self) {
        for share in other.had {
            if !self.had.iter().any(|had| share.is_within(had, &self.address)) {
                self.had.push(share);
            }
        }
        for keeps in other.keeps {
            self.keeps
                .retain(|earlier| !are_within(&keeps, earlier, &self.address));
            self.keeps.push(keeps);
        }
        if self.had.len() > RINGS_MAX {
            self.had = vec![Share::Any];
        }
        self.regained.extend(other.regained);
        if self.regained.len() > RINGS_MAX {
            let keys = KeyRanges::union(self.regained.iter().map(|(keys, _)| keys));
            self.regained = vec![(keys, Vec::new())];
        }
        self.losses.extend(other.losses);
        if self.losses.len() > 4 * RINGS_MAX {
            self.losses = vec![(Share::Any, Vec::new())];
        }
        if self.keeps.len() > RINGS_MAX || self.keeps.iter().any(Vec::is_empty) {
            self.keeps = vec![Vec::new()];
        }
    }

    fn has(&self, shares: &[Share], key: &[u8]) -> bool {
        shares.iter().any(|share| share.has(&self.address, key))
    }

    fn keys_of(&self, shares: &[Share]) -> Option<Selection> {
        let keys = shares.iter().map(|share| share.keys(&self.address));
        keys.collect::<Option<_>>().map(Selection::Any)
    }

    fn kept(&self) -> Option<Vec<Selection>> {
        self.keeps.iter().map(|keeps| self.keys_of(keeps)).collect()
    }
}

impl Rings for StaleKeys {
    fn is_due(&self, key: &[u8]) -> bool {
        let is_regained =
            || (self.regained.iter()).any(|(keys, exempt)| keys.has(key) && !self.has(exempt, key));
        self.has(&self.had, key) && (!self.keeps.iter().all(|keeps| self.has(keeps, key)) || is_regained())
            || self
                .losses
                .iter()
                .any(|(had, kept)| had.has(&self.address, key) && !self.has(kept, key))
    }

    fn is_stray(&self, key: &[u8]) -> bool {
        !self.has(&self.had, key) && !self.keeps.iter().any(|keeps| self.has(keeps, key))
    }

    fn keeps_nothing(&self) -> bool {
        let is_all = |(had, kept): &Loss| matches!(had, Share::Any) && kept.is_empty();
        let regains_all =
            |(keys, exempt): &(KeyRanges, Vec<Share>)| *keys == KeyRanges::all() && exempt.is_empty();
        self.keeps.iter().any(Vec::is_empty)
            || self.losses.iter().any(is_all)
            || self.regained.iter().any(regains_all)
    }

    fn due_keys(&self) -> Option<Selection> {
        if !self.regained.is_empty() {
            return None;
        }
        let moved = self.keys_of(&self.had)?.without(Selection::All(self.kept()?));
        if self.losses.is_empty() {
            return Some(moved);
        }
        let lost = self
            .losses
            .iter()
            .map(|(had, kept)| Some(had.keys(&self.address)?.without(self.keys_of(kept)?)));
        lost.chain([Some(moved)])
            .collect::<Option<_>>()
            .map(Selection::Any)
    }

    fn stray_keys(&self) -> Option<Selection> {
        let known = self.kept()?.into_iter().chain([self.keys_of(&self.had)?]);
        Some(Selection::Not(Box::new(Selection::Any(known.collect()))))
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(into = "SavedCleanUps", from = "SavedCleanUps")]
pub(super) struct PendingCleanUps {
    /// The key sets that each server owns in the current configuration.
    pub shares: Shares,
    by_address: BTreeMap<String, StaleKeys>,
    version: u64,
}

impl PendingCleanUps {
    /// Switches to the key ownership `next`, and marks the keys that servers lose as possibly stale, except in
    /// pools that the cluster tracks (`are_recorded`). Returns the removed servers.
    pub(super) fn advance(&mut self, next: Shares, are_recorded: impl Fn(&str) -> bool) -> Vec<String> {
        let before = std::mem::replace(&mut self.shares, next);
        let mut left = Vec::new();
        for address in before.0.keys() {
            if let Some(stale) = StaleKeys::of_losses(address, before.losses(address, &self.shares)) {
                self.add(stale);
            }
        }
        for (address, had) in before.0 {
            let keeps = self.shares.at(&address);
            left.extend(keeps.is_empty().then(|| address.clone()));
            let had = had.into_iter().filter(|(pool, _)| !are_recorded(pool));
            let had: Vec<Share> = had.map(|(_, share)| share).collect();
            if !are_within(&had, &keeps, &Address::written(&address)) {
                self.add(StaleKeys::new(&address, had, keeps));
            }
        }
        let mut gone: Vec<(u64, String)> = self
            .by_address
            .iter()
            .filter(|(address, _)| !self.shares.0.contains_key(*address))
            .map(|(address, stale)| (stale.version, address.clone()))
            .collect();
        gone.sort();
        for (_, address) in &gone[..gone.len().saturating_sub(LEFT_MAX)] {
            self.by_address.remove(address);
        }
        left
    }

    pub(super) fn add(&mut self, stale: StaleKeys) {
        self.version += 1;
        let known = self.by_address.entry(stale.address.to_string());
        let known = known
            .and_modify(|known| known.widen(stale.clone()))
            .or_insert(stale);
        known.version = self.version;
    }

    /// Marks a server as free of stale keys, unless more keys have become possibly stale since `version`.
    pub(super) fn settle(&mut self, address: &str, version: u64) {
        if self.get(address).is_some_and(|stale| stale.version == version) {
            self.by_address.remove(address);
        }
    }

    pub(super) fn get(&self, address: &str) -> Option<&StaleKeys> {
        self.by_address.get(address)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    pub(super) fn has_regained_keys(&self) -> bool {
        self.in_use().any(|(_, stale, _)| !stale.regained.is_empty())
    }

    /// Returns the configured servers that may hold stale keys, each with those keys and whether clients could
    /// request one of them.
    pub(super) fn in_use(&self) -> impl Iterator<Item = (&String, &StaleKeys, bool)> {
        let used = self.by_address.iter();
        let used = used.filter(|(address, _)| self.shares.0.contains_key(*address));
        used.map(|(address, stale)| (address, stale, stale.is_due_with(&self.shares.at(address))))
    }

    /// The addresses of all servers that are in use, or whose possibly stale keys are still tracked.
    pub(super) fn met(&self) -> BTreeSet<String> {
        self.shares
            .0
            .keys()
            .chain(self.by_address.keys())
            .cloned()
            .collect()
    }

    /// Replaces server addresses that are now written differently, such as `localhost` for `127.0.0.1`, and
    /// keeps the servers' state.
    pub(super) fn rename(&mut self, renames: &BTreeMap<String, String>) {
        if renames.is_empty() {
            return;
        }
        let now = |address: &str| renames.get(address).map_or(address, String::as_str).to_owned();
        let mut saved = SavedCleanUps::from(std::mem::take(self));
        for ring in &mut saved.rings {
            *ring = ring.readdressed(|address| Address::written(&now(&address.to_string())));
        }
        saved.shares = saved
            .shares
            .into_iter()
            .map(|(at, shares)| (now(&at), shares))
            .collect();
        // What another server has left under the new spelling says nothing about this one.
        let is_taken = |at: &String| renames.values().any(|new| new == at) && !renames.contains_key(at);
        saved.clean_ups.retain(|at, _| !is_taken(at));
        saved.clean_ups = saved
            .clean_ups
            .into_iter()
            .map(|(at, stale)| (now(&at), stale))
            .collect();
        *self = saved.into();
    }
}

/// The on-disk form of [`PendingCleanUps`], which stores each hash ring once. A key set is stored as the index of its
/// ring, or as `None` for all keys.
#[derive(Serialize, Deserialize)]
struct SavedCleanUps {
    rings: Vec<KeyRing>,
    shares: BTreeMap<String, Vec<(String, Option<usize>)>>,
    #[serde(rename = "doubts")]
    clean_ups: BTreeMap<String, SavedStaleKeys>,
}

#[derive(Serialize, Deserialize)]
struct SavedStaleKeys {
    had: Vec<Option<usize>>,
    keeps: Vec<Vec<Option<usize>>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    losses: Vec<(Option<usize>, Vec<Option<usize>>)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regained: Vec<(KeyRanges, Vec<Option<usize>>)>,
    version: u64,
}

impl From<PendingCleanUps> for SavedCleanUps {
    fn from(clean_ups: PendingCleanUps) -> Self {
        let mut rings: Vec<Arc<KeyRing>> = Vec::new();
        let mut index = |share: &Share| {
            let Share::Of(ring) = share else { return None };
            let known = rings
                .iter()
                .position(|known| Arc::ptr_eq(known, ring) || known.is_same(ring));
            known.or_else(|| {
                rings.push(Arc::clone(ring));
                Some(rings.len() - 1)
            })
        };
        let mut shares = BTreeMap::new();
        for (address, of_pools) in clean_ups.shares.0 {
            let of_pools = of_pools.into_iter().map(|(pool, share)| (pool, index(&share)));
            shares.insert(address, of_pools.collect());
        }
        let mut saved = BTreeMap::new();
        for (address, stale) in clean_ups.by_address {
            let losses = stale
                .losses
                .iter()
                .map(|(had, kept)| (index(had), kept.iter().map(&mut index).collect()));
            let losses = losses.collect();
            let mut indexes = |shares: &Vec<Share>| shares.iter().map(&mut index).collect();
            let had = indexes(&stale.had);
            let regained = stale
                .regained
                .iter()
                .map(|(keys, exempt)| (keys.clone(), indexes(exempt)));
            let regained = regained.collect();
            let keeps = stale.keeps.iter().map(indexes).collect();
            let version = stale.version;
            saved.insert(
                address,
                SavedStaleKeys {
                    had,
                    keeps,
                    losses,
                    regained,
                    version,
                },
            );
        }
        Self {
            rings: rings.iter().map(|ring| KeyRing::clone(ring)).collect(),
            shares,
            clean_ups: saved,
        }
    }
}

impl From<SavedCleanUps> for PendingCleanUps {
    fn from(saved: SavedCleanUps) -> Self {
        let rings: Vec<Arc<KeyRing>> = saved.rings.into_iter().map(Arc::new).collect();
        let share = |index: Option<usize>| {
            let ring = index.and_then(|index| rings.get(index));
            ring.map_or(Share::Any, |ring| Share::Of(Arc::clone(ring)))
        };
        let all = |indexes: Vec<Option<usize>>| indexes.into_iter().map(share).collect();
        let shares = saved.shares.into_iter().map(|(address, of_pools)| {
            let of_pools = of_pools.into_iter().map(|(pool, index)| (pool, share(index)));
            (address, of_pools.collect())
        });
        let version = saved.clean_ups.values().map(|stale| stale.version).max();
        let clean_ups = saved.clean_ups.into_iter().map(|(address, stale)| {
            let stale = StaleKeys {
                address: Address::written(&address),
                had: all(stale.had),
                keeps: stale.keeps.into_iter().map(all).collect(),
                losses: stale
                    .losses
                    .into_iter()
                    .map(|(had, kept)| (share(had), all(kept)))
                    .collect(),
                regained: (stale.regained.into_iter())
                    .map(|(keys, exempt)| (keys, all(exempt)))
                    .collect(),
                version: stale.version,
            };
            (address, stale)
        });
        Self {
            shares: Shares(shares.collect()),
            by_address: clean_ups.collect(),
            version: version.unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use invalidation::Rings as _;
    use serde_json::json;

    use super::{LEFT_MAX, PendingCleanUps, Shares};
    use proxy::route::tree::Config;

    /// Returns the key sets that each server owns in a test pool, which is written as `a b c` or `replicated
    /// a b`.
    fn shares(pool: &str) -> Shares {
        let (route, names) = match pool.strip_prefix("replicated ") {
            Some(names) => (json!("ReplicatedPoolRoute|p"), names),
            None => (
                json!({"type": "PoolRoute", "pool": "p", "hash": {"hash_func": "rendezvous", "salt": "s"}}),
                pool,
            ),
        };
        let servers: Vec<String> = names.split(' ').map(|name| format!("{name}:1")).collect();
        let config = Config::for_tests(json!({"pools": {"p": {"servers": servers}}, "route": route}));
        Shares::of(&config.unwrap().pools, |_| None)
    }

    /// Returns the servers' possibly stale keys after a router has used each of these test pools in turn. The
    /// state is saved and reloaded after each, as in a restart.
    fn after<'p>(pools: impl IntoIterator<Item = &'p str>) -> PendingCleanUps {
        pools
            .into_iter()
            .fold(PendingCleanUps::default(), |mut clean_ups, pool| {
                clean_ups.advance(shares(pool), |_| false);
                serde_json::from_value(serde_json::to_value(clean_ups).unwrap()).unwrap()
            })
    }

    #[test]
    fn a_clean_up_is_due_when_its_server_gets_keys_back() {
        for (pools, due) in [
            ("a b; a b c", ""),
            ("a b; a b c; a b c d", ""),
            ("a b; a b c; a b", "a keeps some, b keeps some"),
            ("a b c; a b; a b c", "c keeps none"),
            ("a b; replicated a b", ""),
            (
                "replicated a b; a b; replicated a b",
                "a keeps some, b keeps some",
            ),
            ("replicated a b; replicated a; replicated a b", "b keeps none"),
        ] {
            let clean_ups = after(pools.split("; "));
            let found = clean_ups
                .in_use()
                .filter(|(.., is_due)| *is_due)
                .map(|(address, stale, _)| {
                    let keeps = if stale.keeps_nothing() { "none" } else { "some" };
                    format!("{} keeps {keeps}", address.trim_end_matches(":1"))
                });
            assert_eq!(Vec::from_iter(found).join(", "), due, "{pools}");
        }
    }

    #[test]
    fn a_server_forgets_exactly_the_keys_that_it_had_and_lost_at_some_time() {
        let pools = ["a b", "a b c", "a c", "a b c d", "a d", "a b"];
        let clean_ups = after(pools);
        let all = pools.map(|pool| shares(pool).at("a:1"));
        let stale = clean_ups.get("a:1").unwrap();
        for key in (0..2000).map(|number| format!("key:{number}").into_bytes()) {
            let had = all.each_ref().map(|shares| stale.has(shares, &key));
            let was_lost = had.windows(2).any(|pair| pair == [true, false]);
            assert!(stale.is_due(&key) || !was_lost, "{had:?}");
            assert!(
                !stale.is_due(&key) || had.contains(&true) && had.contains(&false),
                "{had:?}"
            );
            assert_eq!(stale.is_stray(&key), !had.contains(&true));
        }
    }

    #[test]
    fn a_cleaning_settles_only_the_keys_that_it_began_with() {
        let mut clean_ups = after(["a b", "a b c"]);
        let began_with = clean_ups.get("a:1").unwrap().version;
        clean_ups.advance(shares("a b c d"), |_| false);
        clean_ups.settle("a:1", began_with);
        let version = clean_ups.get("a:1").expect("it has lost more keys since").version;
        clean_ups.settle("a:1", version);
        assert!(clean_ups.get("a:1").is_none());
    }

    #[test]
    fn only_the_last_servers_that_left_are_remembered() {
        let mut clean_ups = PendingCleanUps::default();
        for number in 0..LEFT_MAX + 3 {
            clean_ups.advance(shares(&format!("s{number}")), |_| false);
        }
        assert_eq!(clean_ups.met().len(), LEFT_MAX + 1);
        assert!(clean_ups.get("s1:1").is_none() && clean_ups.get("s2:1").is_some());
    }
}
