//! mcrouter's server timeouts by region and cluster.

use std::time::Duration;

/// Timeouts that override `server_timeout` for pools with a region and cluster, as in mcrouter. Zero means no
/// override.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocalityTimeouts {
    /// The timeout for servers in the router's own region and cluster, as given by `--route-prefix`.
    pub within_cluster: Duration,
    /// The timeout for servers in another cluster of the router's region.
    pub cross_cluster: Duration,
    /// The timeout for servers in another region.
    pub cross_region: Duration,
}

impl LocalityTimeouts {
    /// Returns the timeout override for servers in `region` and `cluster`, if any. `own` is the router's
    /// routing prefix.
    pub(super) fn to(self, region: &str, cluster: &str, own: &str) -> Option<Duration> {
        let mut parts = own.split('/').skip(1);
        let own_region = parts.next()?;
        let own_cluster = parts.next()?;
        let timeout = match (region == own_region, cluster == own_cluster) {
            (true, true) => self.within_cluster,
            (true, false) => self.cross_cluster,
            (false, _) => self.cross_region,
        };
        (!timeout.is_zero()).then_some(timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::LocalityTimeouts;

    #[test]
    fn a_pool_that_is_far_away_has_the_time_of_its_distance() {
        let ms = Duration::from_millis;
        let distances = LocalityTimeouts {
            within_cluster: Duration::ZERO,
            cross_cluster: ms(20),
            cross_region: ms(300),
        };
        for (region, cluster, timeout) in [
            ("eu", "a", None),
            ("eu", "b", Some(ms(20))),
            ("us", "a", Some(ms(300))),
        ] {
            assert_eq!(
                distances.to(region, cluster, "/eu/a/"),
                timeout,
                "{region} {cluster}"
            );
        }
        assert_eq!(distances.to("eu", "a", "/././"), Some(ms(300)));
    }
}
