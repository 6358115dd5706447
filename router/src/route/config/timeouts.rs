//! How long a pool's servers may take: mcrouter's rules for pools that are far away.

use std::time::Duration;

/// mcrouter's timeouts for pools that say where they are, instead of what they say otherwise; zero: none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct LocalityTimeouts {
    /// To the router's own region and cluster (`--route-prefix`).
    pub within_cluster: Duration,
    /// To another cluster of its region.
    pub cross_cluster: Duration,
    /// To another region.
    pub cross_region: Duration,
}

impl LocalityTimeouts {
    /// How long servers in `region` and `cluster` may take, if that is what decides.
    pub(super) fn to(self, region: &str, cluster: &str, own: &str) -> Option<Duration> {
        let mut parts = own.split('/').skip(1);
        let (own_region, own_cluster) = (parts.next()?, parts.next()?);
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
