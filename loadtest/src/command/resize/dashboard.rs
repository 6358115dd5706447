//! The options of `resize` that describe a site by the figures of its dashboard.

use std::time::Duration;

use admin_api::forecast::Pool;
use service::number::count;

use crate::model::item::item_len;
use crate::model::limits::Dashboard;
use crate::quantity;
use crate::scenario::TIME_MAX;

const HEADING: &str = "Your own numbers, in place of a trace";
const NUMBER_MAX: u64 = 1_000_000_000_000_000;
pub(super) const KEY_LEN: f64 = 16.0;
const VALUE_LEN: u64 = 1 << 10;
const VALUE_LEN_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, clap::Args)]
#[group(conflicts_with = "trace", multiple = true)]
pub(super) struct DashboardArgs {
    /// Items that the cache holds now, not counting replicas. Example: --items 3.5M
    #[arg(long, value_name = "N", value_parser = |text: &str| number(text, NUMBER_MAX), help_heading = HEADING)]
    pub(super) items: Option<f64>,
    /// Keys that clients read per second, at all servers together. Example: --rate 20000
    #[arg(long, value_name = "N", value_parser = quantity::positive_rate, help_heading = HEADING)]
    pub(super) rate: Option<f64>,
    /// Share of these reads that hit. Example: --hit-rate 95%
    #[arg(long, value_name = "SHARE", value_parser = share, help_heading = HEADING)]
    pub(super) hit_rate: Option<f64>,
    /// Mean size of a value. A number alone means bytes. Example: --value-size 2KB [default: 1KB]
    #[arg(long, value_name = "SIZE", value_parser = value_size, help_heading = HEADING)]
    pub(super) value_size: Option<u64>,
    /// Size of all items: `bytes` of `stats`, added up over all servers, so with replicas. Example: --bytes 3.4GiB [default: keys of 16 bytes, and --value-size]
    #[arg(long, value_name = "SIZE", value_parser = quantity::length::<u64, { u64::MAX }>, help_heading = HEADING)]
    pub(super) bytes: Option<u64>,
    /// Share of the reads that the busiest server gets. Example: --busiest 21% [default: servers are equally busy]
    #[arg(long, value_name = "SHARE", value_parser = share, help_heading = HEADING)]
    busiest: Option<f64>,
    /// Longest usual time to live. A number alone means seconds. Example: --ttl 1h [default: items do not expire]
    #[arg(long, value_name = "TIME", value_parser = ttl, help_heading = HEADING)]
    pub(super) ttl: Option<Duration>,
    /// Reads per second that your database can take. The answer then names safe steps. Example: --database 4000
    #[arg(long, value_name = "N", value_parser = quantity::positive_rate, help_heading = HEADING)]
    pub(super) database: Option<f64>,
    /// Items that clients store per second, also after a miss. It narrows the limits. Example: --sets 1200
    #[arg(long, value_name = "N", value_parser = rate, help_heading = HEADING)]
    sets: Option<f64>,
    /// Items that all servers evict per second. 0 means that they have room. Example: --evictions 800
    #[arg(long, value_name = "N", value_parser = rate, help_heading = HEADING)]
    evictions: Option<f64>,
    /// Print only the table, without an example run
    #[arg(long, help_heading = HEADING)]
    pub(super) no_run: bool,
    /// Print all advice and all assumptions below the table
    #[arg(long, help_heading = HEADING)]
    pub(super) details: bool,
    /// Whether a running cluster has given the numbers.
    #[arg(skip)]
    pub(super) is_counted: bool,
}

impl DashboardArgs {
    /// Refuses options that mean nothing without the three main numbers.
    pub(super) fn check(&self) -> Result<(), String> {
        let main = [
            ("--items", self.items),
            ("--rate", self.rate),
            ("--hit-rate", self.hit_rate),
        ];
        let missing = Vec::from_iter(
            main.iter()
                .filter(|(_, value)| value.is_none())
                .map(|(name, _)| *name),
        );
        match missing.is_empty() || *self == Self::default() {
            true => Ok(()),
            false => Err(format!(
                "your own numbers also need {}. To take them from a running cluster, leave out --from",
                missing.join(", ")
            )),
        }
    }

    /// Whether the user has given a number on which the cluster's forecast depends.
    pub(super) fn describes_items(&self) -> bool {
        [self.items, self.hit_rate, self.evictions]
            .iter()
            .any(Option::is_some)
            || self.bytes.or(self.value_size).is_some()
    }

    /// Takes the numbers that the user has not given from a running cluster, which is to have `copies` replicas.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "bytes")]
    pub(super) fn complete(&mut self, pool: &Pool, replicas: u64) {
        let bytes = pool.item_bytes as f64 * replicas as f64 / pool.copies.max(1) as f64;
        if self.items.is_none() && self.value_size.is_none() {
            self.bytes.get_or_insert(bytes as u64);
        }
        self.items.get_or_insert(pool.items);
        self.rate.get_or_insert(pool.reads_per_second);
        self.hit_rate.get_or_insert(pool.hit_rate);
        self.evictions.get_or_insert(pool.evictions_per_second);
        self.busiest
            .get_or_insert(pool.busiest.max(1.0 / pool.servers.len() as f64));
        self.is_counted = true;
    }

    /// `None` if the user has given no figures.
    pub(super) fn site(&self) -> Option<Dashboard> {
        Some(Dashboard {
            items: self.items?,
            reads: self.rate?,
            hit_rate: self.hit_rate?,
            ttl_seconds: self.ttl.filter(|ttl| !ttl.is_zero()).map(|ttl| ttl.as_secs_f64()),
            sets: self.sets,
            evictions: self.evictions,
            busiest: self.busiest,
        })
    }

    /// The mean length of a key with its value, if the servers hold `stored` items with their replicas.
    pub(super) fn item_len(&self, stored: f64, is_cache_node: bool) -> f64 {
        match self.bytes {
            Some(bytes) => item_len(bytes as f64 / stored, is_cache_node),
            None => KEY_LEN + self.value_size.unwrap_or(VALUE_LEN) as f64,
        }
    }
}

fn rate(text: &str) -> Result<f64, String> {
    quantity::number(text)
        .filter(|rate| *rate >= 0.0)
        .ok_or_else(|| "expected 0 or more a second, such as 800 or 2k".to_owned())
}

fn number(text: &str, most: u64) -> Result<f64, String> {
    quantity::warn_of_point(text);
    quantity::number(text)
        .filter(|number| (1.0..=most as f64).contains(number))
        .ok_or_else(|| {
            format!(
                "expected a number from 1 to {}, such as 20000 or 3.5M",
                count(most)
            )
        })
}

/// Reads `95%`, `95` or `0.95`.
fn share(text: &str) -> Result<f64, String> {
    let read = quantity::share(text).map(|share| match share > 1.0 && !text.contains('%') {
        true => share / 100.0,
        false => share,
    });
    read.filter(|share| (0.0..=1.0).contains(share))
        .ok_or_else(|| "expected a share from 0% to 100%, such as 95%".to_owned())
}

fn value_size(text: &str) -> Result<u64, String> {
    let bytes = quantity::length::<u64, { u64::MAX }>(text)?;
    (bytes <= VALUE_LEN_MAX)
        .then_some(bytes)
        .ok_or_else(|| "expected at most 1 MiB, the usual limit of an item".to_owned())
}

/// A time to live of 0 means that items do not expire, as in memcached.
fn ttl(text: &str) -> Result<Duration, String> {
    let time = quantity::seconds(text)
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.filter(|time| time.is_zero() || (Duration::from_secs(1)..=TIME_MAX).contains(time))
        .ok_or_else(|| "expected a time from 1s to 30d, such as 5m or 1h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::{number, share, ttl, value_size};

    #[test]
    fn numbers_are_read_as_dashboards_show_them() {
        for text in [
            "3.5M",
            "3,5m",
            "3500k",
            "3,500,000",
            "3.500.000",
            "3_500_000",
            " 3.5 M",
            "3.5e6",
        ] {
            assert_eq!(number(text, 1 << 30), Ok(3.5e6), "{text}");
        }
        for text in ["95%", "95", "0.95", "95,0 %", "0,950"] {
            assert_eq!(share(text), Ok(0.95), "{text}");
        }
        for text in ["24h", "1d", "86400", "1440M"] {
            assert_eq!(ttl(text).map(|time| time.as_secs()), Ok(86_400), "{text}");
        }
        assert_eq!([value_size("2KB"), value_size("2048")], [Ok(2_048), Ok(2_048)]);
    }

    #[test]
    fn what_no_cache_has_is_refused() {
        assert!(
            ["0", "-1", "many", "inf", "2G", ""]
                .iter()
                .all(|text| number(text, 1 << 30).is_err())
        );
        assert!(
            ["101%", "-3%", "nan", "high"]
                .iter()
                .all(|text| share(text).is_err())
        );
        assert!(["31d", "20ms", "soon"].iter().all(|text| ttl(text).is_err()));
        assert!(value_size("2MB").is_err());
    }
}
