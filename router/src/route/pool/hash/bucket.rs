//! A PoolRoute's `bucketize` setting hashes a key to a bucket and the bucket number to a server. Data can
//! then be copied bucket by bucket. Keys with a given prefix can be limited to a few buckets.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::{ch3_bucket, hashed_part};
use config_file::error::ConfigError;
use serde::de::Error;

use crate::route::pool::amounts::Count;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Bucketizing {
    /// Assigns keys to buckets, and buckets to servers.
    #[serde(default)]
    bucketize: bool,
    total_buckets: Option<Count<1, { cluster::CH3_BUCKETS_MAX as usize }>>,
    /// Number of buckets for keys with some prefixes. Example: `{"user:": 1000}`
    #[serde(default)]
    total_buckets_by_prefix: BTreeMap<String, u32>,
    /// Name of the set of buckets.
    bucketization_keyspace: Option<String>,
}

/// The validated bucket settings of a pool.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Buckets {
    total: u32,
    /// Number of buckets for the keys of each prefix, longest prefix first.
    by_prefix: Vec<(String, u32)>,
    keyspace: String,
}

impl Buckets {
    /// Validates a PoolRoute's bucket settings. Returns `None` if `bucketize` is off.
    pub(crate) fn of(given: Bucketizing) -> Result<Option<Arc<Self>>, ConfigError> {
        if !given.bucketize {
            return Ok(None);
        }
        let total = given
            .total_buckets
            .ok_or_else(|| ConfigError::missing_field("total_buckets"))?;
        let total = u32::try_from(total.0).map_err(ConfigError::here)?;
        let mut by_prefix: Vec<_> = given.total_buckets_by_prefix.into_iter().collect();
        if by_prefix.iter().any(|(_, few)| !(1..=total).contains(few)) {
            return Err(ConfigError::here(format_args!(
                "expected 1 to {total} buckets for each prefix"
            )));
        }
        by_prefix.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
        let keyspace = given.bucketization_keyspace;
        let keyspace = keyspace.ok_or_else(|| ConfigError::missing_field("bucketization_keyspace"))?;
        Ok(Some(Arc::new(Self {
            total,
            by_prefix,
            keyspace,
        })))
    }

    /// Returns a key's bucket. Text after a hash stop is ignored.
    pub(super) fn bucket(&self, key: &[u8]) -> u32 {
        let part = hashed_part(key);
        let shared = self
            .by_prefix
            .iter()
            .find(|(prefix, _)| part.starts_with(prefix.as_bytes()));
        match shared {
            Some((prefix, few)) => {
                let stands_for = format!("{prefix}{}", ch3_bucket(part, *few));
                ch3_bucket(stands_for.as_bytes(), self.total)
            }
            None => ch3_bucket(part, self.total),
        }
    }

    pub(super) fn keyspace(&self) -> &str {
        &self.keyspace
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::{POOLS, Recording, tree};

    fn route(settings: &str) -> Recording {
        tree(&format!(
            r#"{{"type": "PoolRoute", "pool": "AB", "hash": "WeightedCh3", "bucketize": true,
                 "bucketization_keyspace": "test", "total_buckets": 1000{settings}}}"#
        ))
    }

    #[test]
    fn keys_of_a_bucket_go_together() {
        let bucketized = route("");
        let mut homes = std::collections::HashMap::new();
        for key in 0..3000 {
            let line = format!("get k{key}~");
            let plan = bucketized.plan(&line);
            let (_, bucket) = plan.split_once("bucket ").expect("a bucket");
            let bucket = bucket.split(' ').next().expect("a number").to_owned();
            let home = bucketized.goes(&line);
            assert_eq!(*homes.entry(bucket).or_insert(home.clone()), home, "{plan}");
        }
        assert!(homes.len() > 800 && homes.values().any(|home| home == "a"));
    }

    #[test]
    fn keys_of_a_prefix_share_a_few_buckets() {
        let few = route(r#", "total_buckets_by_prefix": {"few": 3, "fewer": 1}"#);
        let buckets = |prefix: &str| {
            let plans = (0..300).map(|key| few.plan(&format!("get {prefix}{key}~")));
            let buckets: std::collections::HashSet<String> = plans
                .map(|plan| plan.split_once("bucket ").expect("a bucket").1[..4].to_owned())
                .collect();
            buckets.len()
        };
        assert_eq!((buckets("few"), buckets("fewer")), (3, 1));
        assert!(buckets("other") > 100);
    }

    #[test]
    fn invalid_bucket_settings_are_reported_with_their_path() {
        for (settings, complaint) in [
            (r#""bucketize": true"#, "route: needs \"total_buckets\""),
            (r#""bucketize": 1"#, "route.bucketize: expected a boolean"),
            (
                r#""bucketize": true, "total_buckets": 0, "bucketization_keyspace": "x""#,
                "route.total_buckets: 0 is not from 1 to",
            ),
            (
                r#""bucketize": true, "total_buckets": 10, "bucketization_keyspace": "x", "total_buckets_by_prefix": {"a": 11}"#,
                "expected 1 to 10 buckets",
            ),
            (
                r#""bucketize": true, "total_buckets": 10, "bucketization_keyspace": "x", "hash": "Crc32""#,
                "route.bucketize: only WeightedCh3",
            ),
        ] {
            let config =
                format!(r#"{{{POOLS}, "route": {{"type": "PoolRoute", "pool": "AB", {settings}}}}}"#);
            let source = config_file::parse(&config).expect("JSON");
            let error = crate::route::tree::Config::for_tests(source).err().expect("odd");
            assert!(error.to_string().contains(complaint), "{settings}: {error}");
        }
    }
}
