//! Adds replication (`copies`) and zones to some simulated clusters. It uses a separate random generator, so
//! that a seed's other events stay the same.

use host::simulation::Dice;

use super::plan::{Cluster, Edit, End, Extra, FaultProfile, Plan, Pool, What};

impl Plan {
    pub(super) fn draw_replicas(&mut self) {
        let mut dice = Dice(self.seed.rotate_left(16) ^ 0xC0_91E5);
        let cluster = &mut self.cluster;
        if matches!(cluster.extra, Extra::Failover | Extra::Ejection) {
            return;
        }
        cluster.zones = dice.pick(&[0, 2, 3]);
        let changes_kind = self
            .events
            .iter()
            .any(|event| event.what == What::Routes(Edit::OtherKindOfPool));
        match (cluster.pool, dice.below(6)) {
            _ if changes_kind => return,
            (Pool::Replicated, 0..3) | (Pool::Sharded, 0..2) => {
                cluster.pool = Pool::Sharded;
                cluster.copies = dice.pick(&[2, 2, 3]);
            }
            (Pool::Sharded, 2) if cluster.profile != FaultProfile::Storm => cluster.pool = Pool::Replicated,
            _ => {}
        }
        let is_rolling = cluster.profile == FaultProfile::Bumpy && cluster.has_copies() && dice.one_in(2);
        if is_rolling {
            cluster.profile = FaultProfile::Rolling;
        }
        let may_change_replicas = cluster.pool == Pool::Sharded && cluster.has_changes() && dice.one_in(3);
        for event in &mut self.events {
            event.what = match event.what {
                _ if is_rolling => {
                    What::Roll(dice.below(cluster.servers), dice.pick(&[End::Orderly, End::Kill]))
                }
                What::List { router, .. } if may_change_replicas && dice.one_in(2) => {
                    What::Copies(router, 1 + dice.below(3))
                }
                other => other,
            };
        }
    }
}

impl Cluster {
    pub(super) fn has_copies(&self) -> bool {
        self.pool == Pool::Replicated || self.copies > 1
    }

    /// The zone of the server or router with this name, such as `s2`.
    pub(super) fn zone_of(&self, name: &str) -> Option<String> {
        let number: usize = name.get(1..2)?.parse().ok()?;
        Some(format!("zone{}", number.checked_rem(self.zones)?))
    }

    /// Appends `@zone` to each server entry, if the simulated cluster has zones.
    pub(super) fn in_zones(&self, servers: &[String]) -> Vec<String> {
        let in_zone = |server: &String| match self.zone_of(server) {
            Some(zone) => format!("{server}@{zone}"),
            None => server.clone(),
        };
        servers.iter().map(in_zone).collect()
    }
}
