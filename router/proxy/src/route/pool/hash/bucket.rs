//! A PoolRoute's `bucketize` setting hashes a key to a bucket and the bucket number to a server. Data can
//! then be copied bucket by bucket. Keys with a given prefix can be limited to a few buckets.

use std::collections::BTreeMap;
use std::sync::Arc;

use config_file::error::ConfigError;
pub(crate) use placement::Buckets;
use serde::de::Error;

use crate::route::pool::amounts::Count;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Bucketizing {
    /// Assigns keys to buckets, and buckets to servers.
    #[serde(default)]
    bucketize: bool,
    total_buckets: Option<Count<1, { placement::CH3_BUCKETS_MAX as usize }>>,
    /// Number of buckets for keys with some prefixes. Example: `{"user:": 1000}`
    #[serde(default)]
    total_buckets_by_prefix: BTreeMap<String, u32>,
    /// Name of the set of buckets.
    bucketization_keyspace: Option<String>,
}

impl Bucketizing {
    /// Validates a PoolRoute's bucket settings. Returns `None` if `bucketize` is off.
    pub(crate) fn checked(self) -> Result<Option<Arc<Buckets>>, ConfigError> {
        if !self.bucketize {
            return Ok(None);
        }
        let total = self
            .total_buckets
            .ok_or_else(|| ConfigError::missing_field("total_buckets"))?;
        let total = u32::try_from(total.0).map_err(ConfigError::here)?;
        let keyspace = self.bucketization_keyspace;
        let keyspace = keyspace.ok_or_else(|| ConfigError::missing_field("bucketization_keyspace"))?;
        match Buckets::new(
            total,
            self.total_buckets_by_prefix.into_iter().collect(),
            keyspace,
        ) {
            Some(buckets) => Ok(Some(Arc::new(buckets))),
            None => Err(ConfigError::here(format_args!(
                "expected 1 to {total} buckets for each prefix"
            ))),
        }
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
