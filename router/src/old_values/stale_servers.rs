//! Which servers may hold values of keys that they own no more, and which of them have to forget these before a change gives
//! them keys. It knows no socket and no clock.
//!
//! ```text
//!            another configuration: some of its keys are others' now, or all
//!   clean ────────────────────────────────────────────────────────────────────▶ unclean
//!     ▲                                                                            │
//!     └──────── the values of keys that it does not own have been deleted ─────────┘
//! ```
//! Nobody reads what an unclean server should not have, as its keys are others' or nobody's. So it serves on, and is cleaned
//! at leisure; but before a configuration under which it owns keys that it does not own now it has to be. One that does not
//! answer then is **lost**: whatever it has is worth nothing, and nobody may ask it anything until it has been emptied.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use servers::server::{Address, Server};

use super::own_keys::OwnKeys;
use super::renamed_servers::Renames;
use crate::route::pool::hash::ring::KeyRing;
use crate::route::tree::Config;
use crate::server_lists::other_routers::is_record;

/// So many rings are remembered of a server, until it is taken to have owned any key.
const RINGS_MAX: usize = 8;

/// So many servers are remembered that have left. One that left longer ago is a stranger when it returns.
const LEFT_MAX: usize = 64;

/// Keys that a server owns in a pool.
#[derive(Debug, Clone)]
enum Share {
    /// Those that the ring gives it.
    Of(Arc<KeyRing>),
    /// Any: the pool's servers hold every key, or nobody can say which.
    Any,
}

impl Share {
    /// Whether it has no keys that `other`, of the same server, does not have.
    fn is_within(&self, other: &Self) -> bool {
        match (self, other) {
            (_, Self::Any) => true,
            (Self::Of(this), Self::Of(other)) => this.only_takes_from(other),
            (Self::Any, Self::Of(_)) => false,
        }
    }

    fn has(&self, server: &Address, key: &[u8]) -> bool {
        match self {
            Self::Of(ring) => ring.owner(key) == server,
            Self::Any => true,
        }
    }
}

/// Whether `these` have no keys that `those` do not have; false where that is not sure.
fn are_within(these: &[Share], those: &[Share]) -> bool {
    these
        .iter()
        .all(|share| those.iter().any(|other| share.is_within(other)))
}

/// The servers of a configuration that own keys, and which.
fn shares(config: &Config) -> HashMap<&Address, (&Arc<Server>, Vec<Share>)> {
    let mut shares: HashMap<&Address, (&Arc<Server>, Vec<Share>)> = HashMap::new();
    for view in &config.pools {
        let servers = || view.pool.servers.iter().map(|server| (&server.address, server));
        if view.rings.is_empty() {
            for (address, server) in servers() {
                let (_, owned) = shares.entry(address).or_insert((server, Vec::new()));
                owned.push(Share::Any);
            }
        }
        let by_address: HashMap<_, _> = servers().collect();
        for ring in &view.rings {
            // Those that are out of the ring own nothing; one may be listed twice.
            let inside: HashSet<_> = ring.addresses().collect();
            for (address, server) in inside
                .iter()
                .filter_map(|address| by_address.get_key_value(address))
            {
                let (_, owned) = shares.entry(address).or_insert((server, Vec::new()));
                owned.push(Share::Of(Arc::clone(ring)));
            }
        }
    }
    shares
}

/// A server that is to forget what it should not have.
#[derive(Debug, Clone)]
pub(crate) struct Cleaning {
    pub server: Arc<Server>,
    /// What it owns now. Nothing: it is to be emptied.
    owns: Vec<Share>,
    /// What it owned before.
    owned: Vec<Share>,
    /// When the last of what it should not have may have been asked of it.
    pub since: Instant,
    /// Keys that may be deleted at all.
    own_keys: OwnKeys,
    /// Only keys are deleted that are known to be this router's, one by one.
    by_list: bool,
}

impl Cleaning {
    /// The same for a server that other programs use, too: it is never emptied at once.
    pub(crate) fn by_list(mut self) -> Self {
        self.by_list = true;
        self
    }

    /// The same, with nothing deleted but `own_keys`.
    pub(crate) fn limited_to(mut self, own_keys: &OwnKeys) -> Self {
        self.by_list |= !own_keys.are_all();
        self.own_keys = own_keys.clone();
        self
    }

    /// A server that is to be emptied.
    pub(crate) fn of_everything(server: Arc<Server>, since: Instant) -> Self {
        Self {
            server,
            owns: Vec::new(),
            owned: vec![Share::Any],
            since,
            own_keys: OwnKeys::default(),
            by_list: false,
        }
    }

    /// A server that is to keep nothing but what `ring` gives it, whoever put the rest there.
    pub(crate) fn of_all_but(server: Arc<Server>, ring: Arc<KeyRing>, since: Instant) -> Self {
        Self {
            server,
            owns: vec![Share::Of(ring)],
            owned: vec![Share::Any],
            since,
            own_keys: OwnKeys::default(),
            by_list: false,
        }
    }

    /// The same, if the server got what it should not have by one of `rings`.
    pub(crate) fn placed_by(mut self, rings: Vec<Arc<KeyRing>>) -> Self {
        self.owned = rings.into_iter().map(Share::Of).collect();
        self
    }

    /// Whether it is said which keys may be deleted.
    pub(crate) fn is_limited(&self) -> bool {
        !self.own_keys.are_all()
    }

    /// Whether the server may be emptied at once.
    pub(crate) const fn is_of_everything(&self) -> bool {
        self.owns.is_empty() && !self.by_list
    }

    /// Whether the server has to be clean before anybody may ask it.
    pub(crate) const fn is_awaited(&self) -> bool {
        self.owns.is_empty()
    }

    /// Whether this router has never had a reason to put `key` there.
    pub(crate) fn is_stray(&self, key: &[u8]) -> bool {
        let has = |share: &Share| share.has(&self.server.address, key);
        !self.owns.iter().chain(&self.owned).any(has) && !is_record(key)
    }

    /// Whether the server got `key` while it owned it, and owns it no more. What came there in other ways is not ours.
    pub(crate) fn is_due(&self, key: &[u8]) -> bool {
        let has = |share: &Share| share.has(&self.server.address, key);
        !self.owns.iter().any(has) && self.owned.iter().any(has) && self.own_keys.have(key) && !is_record(key)
    }
}

/// What a change of configuration needs before it may be used.
#[derive(Debug, Default)]
pub(crate) struct Needs {
    /// In the order of their names.
    pub cleanings: Vec<Cleaning>,
    /// Servers that this router has never had.
    pub strangers: Vec<Arc<Server>>,
}

/// What is known of an unclean server.
#[derive(Debug, Clone)]
struct Known {
    since: Instant,
    /// What it owned before.
    owned: Vec<Share>,
    is_lost: bool,
    /// It is left alone until then, unless a change needs it; for good if it owns nothing.
    rests_until: Option<Instant>,
}

impl Known {
    fn new(since: Instant) -> Self {
        Self {
            since,
            owned: Vec::new(),
            is_lost: false,
            rests_until: None,
        }
    }

    fn is_due(&self, now: Instant) -> bool {
        self.rests_until.is_some_and(|until| until <= now)
    }

    fn cleaning(&self, server: &Arc<Server>, owns: &[Share]) -> Cleaning {
        // Of one that has never been asked for keys of a ring nobody can say what it has.
        if self.is_lost || self.owned.is_empty() {
            return Cleaning::of_everything(Arc::clone(server), self.since);
        }
        Cleaning {
            server: Arc::clone(server),
            owns: owns.to_vec(),
            owned: self.owned.clone(),
            since: self.since,
            own_keys: OwnKeys::default(),
            by_list: false,
        }
    }
}

/// The servers that may hold what they should not.
#[derive(Debug, Clone, Default)]
pub(crate) struct StaleServers {
    known: HashMap<Address, Known>,
    /// Servers that have owned keys.
    met: HashSet<Address>,
}

impl StaleServers {
    /// Goes on with servers by the addresses that they have now.
    pub(crate) fn rename(&mut self, renames: &Renames) {
        if renames.is_empty() {
            return;
        }
        for (from, to) in renames.iter() {
            if self.met.remove(from) {
                self.met.insert(to.clone());
            }
            if let Some(known) = self.known.remove(from) {
                self.known.insert(to.clone(), known);
            }
        }
        for share in self.known.values_mut().flat_map(|known| &mut known.owned) {
            if let Share::Of(ring) = share {
                *ring = Arc::new(ring.readdressed(|address| renames.now(address)));
            }
        }
    }

    /// Forgets servers that left long ago: names that nobody uses any more would fill the memory.
    fn forget_the_oldest(&mut self, in_use: &HashMap<&Address, (&Arc<Server>, Vec<Share>)>) {
        let left = self
            .known
            .iter()
            .filter(|(address, _)| !in_use.contains_key(*address));
        let mut left: Vec<(Instant, Address)> = left.map(|(at, known)| (known.since, at.clone())).collect();
        left.sort_by_key(|(since, _)| *since);
        let excess = left.len().saturating_sub(LEFT_MAX);
        for (_, address) in &left[..excess] {
            self.known.remove(address);
        }
        let known = &self.known;
        self.met
            .retain(|address| in_use.contains_key(address) || known.contains_key(address));
    }

    /// What has to be done before `new` takes the place of `old`.
    pub(crate) fn before(&self, old: &Config, new: &Config) -> Needs {
        let (before, after) = (shares(old), shares(new));
        let mut needs = Needs::default();
        for (address, (server, shares)) in after {
            let owns = before.get(address).map_or(&[][..], |(_, owns)| owns);
            match self.known.get(address) {
                Some(known) if known.is_lost || !are_within(&shares, owns) => {
                    needs.cleanings.push(known.cleaning(server, owns));
                }
                Some(_) => {}
                None if owns.is_empty() && !self.met.contains(address) => {
                    needs.strangers.push(Arc::clone(server));
                }
                None => {}
            }
        }
        needs.cleanings.sort_by(|a, b| a.server.name.cmp(&b.server.name));
        needs.strangers.sort_by(|a, b| a.name.cmp(&b.name));
        needs
    }

    /// Takes note that `new` has taken the place of `old`.
    pub(crate) fn changed(&mut self, old: &Config, new: &Config, now: Instant) {
        let (before, after) = (shares(old), shares(new));
        for (address, (_, owned)) in before {
            self.met.insert(address.clone());
            let owns = after.get(address).map_or(&[][..], |(_, owns)| owns);
            if are_within(&owned, owns) {
                continue;
            }
            let known = self
                .known
                .entry(address.clone())
                .or_insert_with(|| Known::new(now));
            known.since = now;
            known.rests_until = (!owns.is_empty()).then_some(now);
            for share in owned {
                if !known.owned.iter().any(|other| share.is_within(other)) {
                    known.owned.push(share);
                }
            }
            if known.owned.len() > RINGS_MAX {
                known.owned = vec![Share::Any];
            }
        }
        self.forget_the_oldest(&after);
    }

    /// Whether [`Self::at_leisure`] has anything to say.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.known.values().any(|known| known.is_due(now))
    }

    /// The servers of `config` that may be cleaned while it is in use, and those that have to be emptied before anybody may
    /// ask them.
    pub(crate) fn at_leisure(&self, config: &Config, now: Instant) -> Vec<Cleaning> {
        let cleaning = |(address, (server, owns)): (&Address, (&Arc<Server>, Vec<Share>))| {
            let known = self.known.get(address)?;
            known.is_due(now).then(|| known.cleaning(server, &owns))
        };
        shares(config).into_iter().filter_map(cleaning).collect()
    }

    /// Takes note of what became of a cleaning.
    pub(crate) fn ended(&mut self, cleaning: &Cleaning, how: Ended) {
        let address = &cleaning.server.address;
        let known = match (self.known.get_mut(address), how) {
            (Some(known), _) => known,
            (None, Ended::Lost) => self
                .known
                .entry(address.clone())
                .or_insert_with(|| Known::new(cleaning.since)),
            // A change has had it cleaned meanwhile.
            (None, _) => return,
        };
        match how {
            // Another change may have taken more keys from it meanwhile.
            Ended::Clean if known.since == cleaning.since => {
                self.known.remove(address);
            }
            Ended::Clean => {}
            Ended::Lost => {
                known.is_lost = true;
                known.rests_until = Some(cleaning.since);
            }
            Ended::Refused { rests_until } => {
                known.is_lost = false;
                known.rests_until = Some(rests_until);
            }
            Ended::Unreached { rests_until } => known.rests_until = Some(rests_until),
        }
    }

    /// The names of the servers that own keys in `config` and are lost.
    pub(crate) fn lost(&self, config: &Config) -> BTreeSet<String> {
        let is_lost = |address: &Address| self.known.get(address).is_some_and(|known| known.is_lost);
        let servers = shares(config).into_iter();
        servers
            .filter(|(address, _)| is_lost(address))
            .map(|(_, (server, _))| server.name.clone())
            .collect()
    }

    /// How many servers may hold values of keys that they do not own, those that have left among them.
    pub(crate) fn count(&self) -> usize {
        self.known.len()
    }

    /// The same without those that have left: nobody asks them, and what they have does not matter until they return.
    pub(crate) fn count_in_use(&self) -> usize {
        let known = self.known.values();
        known.filter(|known| known.rests_until.is_some()).count()
    }
}

/// How a cleaning ended.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ended {
    Clean,
    /// A change needed it, and the server could not be reached.
    Lost,
    /// The server serves, and will not be cleaned: it goes on as it is.
    Refused {
        rests_until: Instant,
    },
    /// Nothing waits for it.
    Unreached {
        rests_until: Instant,
    },
}

#[cfg(test)]
mod tests {
    use servers::clock;
    use servers::server::Server;

    use super::{Ended, LEFT_MAX, Needs, StaleServers};
    use crate::route::tree::Config;

    /// `pool: servers` of each pool, hashed by rendezvous.
    fn config(pools: &str) -> Config {
        let mut text = Vec::new();
        let mut routes = Vec::new();
        for pool in pools.split("; ") {
            let (name, servers) = pool.split_once(": ").unwrap();
            let servers: Vec<String> = servers
                .split(' ')
                .map(|name| format!("\"{name}={name}:1\""))
                .collect();
            let (hash, route) = match name {
                "replicated" => ("", "ReplicatedPoolRoute"),
                _ => (r#", "hash": "rendezvous""#, "PoolRoute"),
            };
            text.push(format!(
                r#""{name}": {{"servers": [{}]{hash}}}"#,
                servers.join(", ")
            ));
            routes.push(format!(r#""/{name}/x/": "{route}|{name}""#));
        }
        let text = format!(
            r#"{{"pools": {{{}}}, "routes": {{{}}}}}"#,
            text.join(", "),
            routes.join(", ")
        );
        Config::for_tests(config_file::parse(&text).unwrap()).unwrap()
    }

    /// What each of these configurations needs before it takes the place of the one before it: `name` for a server that is
    /// to be emptied, `name-` for one that keeps its own, `name?` for a stranger.
    fn check(configs: &[&str]) -> Vec<String> {
        let mut unclean = StaleServers::default();
        let configs: Vec<Config> = configs.iter().map(|pools| config(pools)).collect();
        let steps = configs.windows(2).map(|pair| {
            let Needs { cleanings, strangers } = unclean.before(&pair[0], &pair[1]);
            let mut told = Vec::new();
            for cleaning in &cleanings {
                let stays = if cleaning.is_of_everything() { "" } else { "-" };
                told.push(format!("{}{stays}", cleaning.server.name));
                unclean.ended(cleaning, Ended::Clean);
            }
            told.extend(strangers.iter().map(|server| format!("{}?", server.name)));
            unclean.changed(&pair[0], &pair[1], clock::now());
            told.join(" ")
        });
        steps.collect()
    }

    #[test]
    fn a_server_that_returns_is_emptied_and_the_others_forget_what_was_its() {
        assert_eq!(
            check(&["p: a b c", "p: a b", "p: a b c", "p: a b"]),
            ["", "c", "a- b-"]
        );
    }

    #[test]
    fn a_server_that_is_added_and_taken_out_leaves_nothing_behind() {
        assert_eq!(
            check(&["p: a b", "p: a b c", "p: a b", "p: a", "p: a b c"]),
            ["c?", "a- b-", "", "b c"],
            "taking one out gives the others keys and takes none"
        );
    }

    #[test]
    fn servers_that_change_pools_keep_what_they_own() {
        assert_eq!(check(&["old: a b; new: c d", "old: c d; new: a b"]), [""]);
        assert_eq!(check(&["p: a; q: a b", "p: a; q: a", "p: a; q: a b"]), ["", "b"]);
    }

    #[test]
    fn a_replica_is_emptied_when_it_returns_and_at_no_other_time() {
        assert_eq!(
            check(&[
                "replicated: a b",
                "replicated: a",
                "replicated: a b",
                "replicated: a b c"
            ]),
            ["", "b", "c?"]
        );
    }

    #[test]
    fn servers_that_left_long_ago_are_forgotten() {
        let mut unclean = StaleServers::default();
        let mut last = config("p: a b");
        for number in 0..3 * LEFT_MAX {
            let next = config(&format!("p: a pod-{number}"));
            unclean.changed(&last, &next, clock::now());
            last = next;
        }
        assert_eq!(unclean.count(), LEFT_MAX + 1, "and a, which has given keys away");
        assert_eq!(
            unclean.count_in_use(),
            1,
            "those that left are not asked for anything"
        );
        assert!(unclean.met.len() <= LEFT_MAX + 2);
        let Needs { cleanings, strangers } = unclean.before(&last, &config("p: a pod-190 pod-1"));
        let names = |server: &Server| server.name.clone();
        let cleaned: Vec<_> = cleanings.iter().map(|cleaning| names(&cleaning.server)).collect();
        assert_eq!(
            cleaned,
            ["a", "pod-190"],
            "one that left a moment ago is still known"
        );
        assert_eq!(
            strangers.iter().map(|server| names(server)).collect::<Vec<_>>(),
            ["pod-1"]
        );
    }

    #[test]
    fn only_what_came_while_it_was_owned_is_deleted() {
        let [small, large] = ["p: a b", "p: a b c"].map(config);
        let mut unclean = StaleServers::default();
        unclean.changed(&small, &large, clock::now());
        let due = unclean.at_leisure(&large, clock::now());
        assert_eq!(due.len(), 2, "a and b");
        for key in (0..300).map(|key| format!("key-{key}")) {
            let owner = |config: &Config| config.pools[0].rings[0].owner(key.as_bytes()).clone();
            for cleaning in &due {
                let address = &cleaning.server.address;
                let moved = owner(&small) == *address && owner(&large) != *address;
                assert_eq!(cleaning.is_due(key.as_bytes()), moved, "{key} on {address}");
            }
        }
    }
}
