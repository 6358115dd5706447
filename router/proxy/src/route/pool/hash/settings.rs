//! The hash settings of a pool, a PoolRoute or a HashRoute.

use std::sync::Arc;

use placement::{HashKind, Server, Topology, Weight};

use super::bucket::Buckets;

/// Follows the name of a hash to turn the hash stop `|#|` off.
pub const WHOLE_KEY: &str = "+whole-key";

#[derive(Default, serde::Deserialize, schemars::JsonSchema)]
struct WrittenHash {
    /// Name of the hash, from docs/reference/hashing.md. With `+whole-key` behind it, `|#|` in a key has no special
    /// meaning. Default: `Ch3`. Example: `"rendezvous"`
    hash_func: Option<String>,
    /// Text that is hashed together with the key.
    #[serde(default)]
    salt: String,
    /// Beginning of all keys that your clients do not hash, such as pymemcache's `key_prefix`. Example: `"app:"`
    #[serde(default)]
    skip_prefix: String,
    /// Two characters, as in twemproxy. If a key contains both, only the text between them is hashed. Example: `"{}"`
    hash_tag: Option<String>,
    /// A number for each child, in the order of the list. Default: equal weights.
    weights: Option<Vec<f64>>,
    /// A name for each child, which rendezvous hashes use instead of its place in the list.
    tags: Option<Vec<String>>,
}

/// Name of the hash, or an object with its settings.
#[derive(Debug, Clone, PartialEq, serde::Deserialize, schemars::JsonSchema)]
#[serde(try_from = "WrittenHash")]
#[schemars(with = "WrittenHash")]
pub struct HashSettings {
    pub kind: HashKind,
    /// Whether the file names the hash. If it does not, mcrouter takes WeightedCh3 for a pool with weights.
    pub named: bool,
    pub salt: Vec<u8>,
    /// What clients set before their keys and did not hash when they placed them by themselves.
    pub skip_prefix: Vec<u8>,
    /// Of a key that has both, only what stands between them is hashed.
    pub hash_tag: Option<[u8; 2]>,
    /// Whether the text after a hash stop is hashed too.
    pub whole_key: bool,
    pub weights: Option<Vec<Weight>>,
    pub tags: Option<Vec<String>>,
    /// Places that each child has in the list, one after the other.
    pub copies: usize,
    /// What is hashed instead of the key.
    pub buckets: Option<Arc<Buckets>>,
}

/// Without any setting, the hash is mcrouter's default.
impl Default for HashSettings {
    fn default() -> Self {
        Self {
            named: false,
            ..Self::of(HashKind::Ch3)
        }
    }
}

impl HashSettings {
    pub(crate) const fn of(kind: HashKind) -> Self {
        Self {
            kind,
            named: true,
            salt: Vec::new(),
            skip_prefix: Vec::new(),
            hash_tag: None,
            whole_key: kind.hashes_whole_keys(),
            weights: None,
            tags: None,
            copies: 1,
            buckets: None,
        }
    }

    /// The hash, as a configuration names it.
    pub(crate) fn name(&self) -> String {
        match self.whole_key && !self.kind.hashes_whole_keys() {
            true => format!("{}{WHOLE_KEY}", self.kind),
            false => self.kind.to_string(),
        }
    }

    /// A checksum of the settings other than the topology that affect placement. It is 0 if none is set.
    pub fn checksum(&self) -> u64 {
        let buckets = self.buckets.as_ref().map(|buckets| format!("{buckets:?}"));
        let takes_usual_part = self.skip_prefix.is_empty() && self.hash_tag.is_none() && !self.whole_key;
        let text = match (self.copies, buckets) {
            (1, None) if self.salt.is_empty() && takes_usual_part => return 0,
            (replicas, buckets) => format!(
                "{replicas} {} {}",
                self.salt.escape_ascii(),
                buckets.unwrap_or_default()
            ),
        };
        let text = match self.skip_prefix.as_slice() {
            [] => text,
            prefix => format!("{text} without {}", prefix.escape_ascii()),
        };
        let text = match self.hash_tag {
            None => text,
            Some(tag) => format!("{text} within {}", tag.escape_ascii()),
        };
        let text = if self.whole_key { text + WHOLE_KEY } else { text };
        placement::spooky64(text.as_bytes())
    }

    /// Builds the topology for children with these names.
    pub(crate) fn topology(&self, names: Vec<String>, weights: Option<&[Weight]>) -> Topology {
        let weights = self.weights.as_deref().or(weights);
        // As in mcrouter, servers beyond the end of the weight list get weight 0.5.
        let rest = Weight::new(0.5).unwrap_or_default();
        let names = match &self.tags {
            Some(tags) if tags.len() == names.len() => tags.clone(),
            _ => names,
        };
        Topology::new(
            self.kind,
            names.into_iter().enumerate().map(|(index, name)| match weights {
                Some(weights) => Server::weighted(name, weights.get(index).copied().unwrap_or(rest)),
                None => Server::new(name),
            }),
        )
    }
}

impl TryFrom<WrittenHash> for HashSettings {
    type Error = String;

    fn try_from(written: WrittenHash) -> Result<Self, String> {
        let (name, whole_key) = match written.hash_func.as_deref() {
            Some(written) => split_name(written).map(|(name, whole_key)| (Some(name), whole_key))?,
            None => (None, false),
        };
        let kind = match name {
            None => HashKind::Ch3,
            // The capitalized names select mcrouter's variants. Hearth's own are lowercase.
            Some("Rendezvous") => HashKind::McrouterRendezvous,
            Some("WeightedRendezvous") => HashKind::McrouterWeightedRendezvous,
            Some("WeightedCh3Rv") => {
                return Err(
                    "WeightedCh3Rv has its weights in a runtime variable, and there is no --runtime-vars-file"
                        .to_owned(),
                );
            }
            Some(name) => name.parse().map_err(|error| format!("{error}"))?,
        };
        let hash_tag = match written.hash_tag.map(|tag| <[u8; 2]>::try_from(tag.into_bytes())) {
            None => None,
            Some(Ok(tag)) => Some(tag),
            Some(Err(_)) => return Err("\"hash_tag\" must have two characters, such as \"{}\"".to_owned()),
        };
        Ok(Self {
            named: written.hash_func.is_some(),
            hash_tag,
            whole_key: whole_key || kind.hashes_whole_keys(),
            salt: written.salt.into_bytes(),
            skip_prefix: written.skip_prefix.into_bytes(),
            weights: written.weights.map(weights).transpose()?,
            tags: written.tags,
            ..Self::of(kind)
        })
    }
}

/// Returns the name of the scheme, and whether the written name asks for whole keys.
fn split_name(written: &str) -> Result<(&str, bool), String> {
    match written.split_once('+') {
        _ if written.trim().is_empty() => {
            Err("the name of the hash is empty: write one, such as \"rendezvous\"".to_owned())
        }
        // Most keys of MediaWiki contain a hash stop.
        None => Ok((written, written.trim().eq_ignore_ascii_case("mediawiki-pecl"))),
        Some((name, more))
            if more
                .trim()
                .replace('_', "-")
                .eq_ignore_ascii_case(&WHOLE_KEY[1..]) =>
        {
            Ok((name.trim(), true))
        }
        Some((name, _)) => Err(format!(
            "unknown hash {written:?}: did you mean \"{name}{WHOLE_KEY}\"?"
        )),
    }
}

/// Validates the weights from a configuration file.
pub(crate) fn weights(written: Vec<f64>) -> Result<Vec<Weight>, String> {
    let weights = written.into_iter().map(Weight::new);
    weights
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())
}
