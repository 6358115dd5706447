//! The settings of a LeaseRoute.

use std::collections::BTreeMap;
use std::time::Duration;

use refill::Settings;
use servers::server::FailureReply;

use crate::route::engine::Blueprint;
use crate::route::pool::amounts::{TimeOrOff, Timeout};

/// Thresholds, as shares of a thread's requests, above which a key is popular or very popular.
const POPULAR: f64 = 0.0;
const VERY_POPULAR: f64 = 0.001;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Lease {
    pub(crate) target: Blueprint,
    /// What happens with a value if its key was deleted after the client missed it: `refuse` or `store`. `refuse` costs
    /// more requests for each miss, store and delete, and needs servers with meta commands. Default: `refuse`.
    #[serde(default)]
    pub(crate) old_values: OldValues,
    /// The longest time from a miss to its store. A stale set that comes later is not refused. Milliseconds, or a text
    /// with a unit. Default: 60 s. Example: `"20s"`
    pub(crate) store_within: Option<Timeout>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    pub(crate) limit: MissLimit,
}

/// How the misses that are filled at a time are limited.
#[derive(Debug, Clone, Default, PartialEq, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct MissLimit {
    /// The longest time that a client waits for another client's value, or for admission to the database.
    /// Milliseconds, or a text with a unit. Default: 200 ms. Example: `"100ms"`
    wait: Option<Timeout>,
    /// What a client gets that has waited so long, while the database is overloaded: `miss` or `error`. Default: `miss`.
    overload: Option<FailureReply>,
    /// Importance of keys by their beginning, for clients that wait: `low`, `normal` or `high`. The longest matching
    /// beginning decides. Example: `{"report:": "low"}`
    #[serde(default)]
    priorities: BTreeMap<String, Importance>,
    /// While one client fills a missing key, the others get its last value, if a server returned it no longer ago than this.
    /// Deletes through other routers do not remove that value. Default: off. Example: `"30s"`
    serve_stale: Option<TimeOrOff>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OldValues {
    #[default]
    Refuse,
    Store,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Importance {
    Low,
    #[default]
    Normal,
    High,
}

impl MissLimit {
    /// Creates the settings for limiting concurrent misses. A client whose wait times out gets `overload`.
    pub(crate) fn with(overload: FailureReply, serve_stale: Option<Duration>) -> Self {
        Self {
            overload: Some(overload),
            serve_stale: serve_stale.map(TimeOrOff::from),
            ..Self::default()
        }
    }

    pub(crate) fn serve_stale(&self) -> Option<Duration> {
        self.serve_stale?.0
    }

    pub(crate) fn settings(&self) -> Settings {
        let usual = Settings::default();
        Settings {
            wait_us: self.wait.map_or(usual.wait_us, |wait| {
                u64::try_from(wait.0.as_micros()).unwrap_or(u64::MAX)
            }),
            refuses: self.overload == Some(FailureReply::Error),
            ..usual
        }
    }

    /// The priority of a database read whose server is down. Its value cannot be cached, so it ranks one
    /// level below a normal miss of the key.
    pub(crate) fn level_without_server(&self, key: &[u8]) -> usize {
        self.level(key, 0.0).saturating_sub(1)
    }

    /// The priority of a waiting client, from its key's importance and popularity. Higher levels are served
    /// first.
    pub(crate) fn level(&self, key: &[u8], share: f64) -> usize {
        let matching = self
            .priorities
            .iter()
            .filter(|(start, _)| key.starts_with(start.as_bytes()));
        let longest = matching.max_by_key(|(start, _)| start.len());
        let importance = longest.map_or(Importance::Normal, |(_, importance)| *importance);
        3 * importance as usize + usize::from(share > POPULAR) + usize::from(share > VERY_POPULAR)
    }
}

#[cfg(test)]
mod tests {
    use super::{Importance, MissLimit};

    #[test]
    fn importance_counts_first_then_popularity_and_reads_that_fill_nothing_come_last() {
        let limit = MissLimit {
            priorities: [("session:".to_owned(), Importance::High)].into(),
            ..MissLimit::default()
        };
        let levels = [
            limit.level_without_server(b"page"),
            limit.level(b"page", 0.0),
            limit.level(b"page", 0.5),
            limit.level(b"session:1", 0.0),
        ];
        assert!(levels.is_sorted_by(|first, next| first < next), "{levels:?}");
    }
}
