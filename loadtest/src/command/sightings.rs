//! Finds the hash that explains on which servers some keys were seen.

use std::collections::BTreeSet;

use placement::{HashKind, Placement, Server, Topology};

use service::number::percent;

/// The hint for servers whose keys no hash explains. A hash places keys by the names and the order of the servers.
pub(super) const NAME_THE_SERVERS: &str =
    "List them as your router or clients do, with NAME=HOST:PORT if they have names.";
/// Fewer keys say nothing about the hash.
const KEYS_MIN: usize = 20;
/// A hash fits if it predicts the server of at least this share of the keys.
const PLACED_MIN: f64 = 0.95;
/// A hash keeps similar keys together if this share of them stay on their server when the last byte changes.
const TOGETHER_MIN: f64 = 0.8;
/// For such a hash, keys count as one if they differ only in this many bytes at their end.
const ENDING_BYTES: usize = 3;

/// The name of each server, and the keys that were seen there.
pub(super) struct Sightings<'a>(pub Vec<(&'a str, &'a [Vec<u8>])>);

impl Sightings<'_> {
    /// Each key, with the number of its server.
    fn keys(&self) -> impl Iterator<Item = (usize, &Vec<u8>)> {
        let servers = self.0.iter().enumerate();
        servers.flat_map(|(server, (_, keys))| keys.iter().map(move |key| (server, key)))
    }

    /// How many of `keys` the hash puts on the server beside them, as a share of all keys that were seen.
    fn placed(&self, hash: HashKind, keys: impl Iterator<Item = (usize, impl AsRef<[u8]>)>) -> f64 {
        let servers = self.0.iter().map(|(name, _)| Server::new(*name));
        let Ok(placement) = Placement::new(&Topology::new(hash, servers)) else {
            return 0.0;
        };
        let right = keys.filter(|(server, key)| placement.owner(key.as_ref()) == *server);
        right.count() as f64 / self.keys().count() as f64
    }

    /// FNV gives hundreds of numbered keys one server, so it can fit whichever of them that server has.
    fn may_fit_by_chance(&self, hash: HashKind) -> bool {
        let similar = self.keys().filter_map(|(server, key)| {
            let (last, rest) = key.split_last()?;
            Some((server, [rest, &[last ^ 1]].concat()))
        });
        let stems = self
            .keys()
            .map(|(_, key)| &key[..key.len().saturating_sub(ENDING_BYTES)]);
        self.0.iter().filter(|(_, keys)| !keys.is_empty()).count() == 1
            && BTreeSet::from_iter(stems).len() < KEYS_MIN
            && self.placed(hash, similar) >= TOGETHER_MIN
    }

    /// Checks the hash `client`, or detects one. Returns `None` if it stays unknown.
    pub(super) fn hash(&self, client: Option<HashKind>) -> Result<Option<HashKind>, String> {
        if self.keys().count() < KEYS_MIN || self.0.len() == 1 {
            return Ok(client);
        }
        let fits = |hash| self.placed(hash, self.keys()) >= PLACED_MIN;
        let detected = || {
            let mut known = HashKind::names().filter_map(|name| name.parse().ok());
            known.find(|hash| fits(*hash) && !self.may_fit_by_chance(*hash))
        };
        match client {
            None => Ok(detected()),
            Some(client) if fits(client) => Ok(Some(client)),
            Some(client) => Err(format!(
                "{} of the keys lie where {client} puts them; {}. Check the servers. {NAME_THE_SERVERS}",
                percent(Some(self.placed(client, self.keys()))),
                detected().map_or_else(
                    || "no client that is known here places them so".to_owned(),
                    |hash| format!("they lie as {hash} puts them")
                )
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTED: [&str; 3] = ["cache1:11211", "cache2:11211", "cache3:11211"];

    /// What each server's keys alone reveal, if clients know the servers by `names`.
    fn detected(hash: HashKind, names: [&str; 3], spacing: usize) -> [Option<HashKind>; 3] {
        let placement = Placement::new(&Topology::new(hash, names.map(Server::new))).unwrap();
        [0, 1, 2].map(|recorded| {
            let keys = (0..300).map(|number| format!("user:{}", number * spacing).into_bytes());
            let seen = Vec::from_iter(keys.filter(|key| placement.owner(key) == recorded));
            let mut sightings = Sightings(LISTED.map(|name| (name, &[][..])).into());
            sightings.0[recorded].1 = &seen;
            sightings.hash(None).unwrap()
        })
    }

    #[test]
    fn similar_keys_of_one_server_name_no_hash_that_fits_by_chance() {
        assert_eq!(detected(HashKind::Rendezvous, ["a", "b", "c"], 1), [None; 3]);
    }

    #[test]
    fn one_server_reveals_a_hash_that_spreads_its_keys() {
        for (name, spacing) in [("rendezvous", 1), ("modulo-twemproxy", 3331)] {
            let hash = name.parse().unwrap();
            assert_eq!(detected(hash, LISTED, spacing), [Some(hash); 3], "{name}");
        }
    }
}
