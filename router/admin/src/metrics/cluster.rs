//! Metrics of a member, of the coordinator, and of changes that several routers make together.

use std::sync::Arc;

use admin_api::member::Code;
use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

pub(super) fn member(page: &mut Exposition, shared: &Shared) {
    let Some(presence) = &shared.proxy.settings.member else {
        return;
    };
    let is_full = (presence.borrow().member.problems.iter()).any(|problem| problem.code == Code::DiskFull);
    metrics! { page;
        gauge "router_state_disk_full" = u8::from(is_full),
            "1 while the disk of the state directory is full or read-only. Only at a member of hearth serve";
    }
}

pub(super) fn cluster(page: &mut Exposition, shared: &Shared) {
    let Some(cluster) = &shared.proxy.cluster else {
        return;
    };
    let view = Arc::clone(&cluster.view.lock());
    let rings = cluster.rings.lock();
    metrics! { page;
        gauge "router_store_reachable" = u8::from(cluster.trouble.lock().is_none()),
            "1 if the router reaches the coordinator, 0 if it does not or if a resize cannot continue";
        gauge "router_cluster_routers" = view.routers().count(), "Routers of the cluster. A resize waits for all of them";
        gauge "router_change_waiting_routers" = view.unconfirmed(view.published()).count(),
            "Routers that do not use the newest list of servers yet";
        gauge "router_ring_epoch" by "pool" = rings.iter().map(|(pool, ring)| (pool.as_str(), ring.epoch)),
            "Number of the server list that this router uses for a pool. All routers should have the same number";
    }
    if let Some(role) = &shared.role {
        let has_role = role.coordinator().is_some() && role.coordinating_router().is_none();
        metrics! { page;
            gauge "router_coordinator" = u8::from(has_role),
                "1 at the router or member that is the coordinator. Only if the coordinator is one of the routers";
        }
    }
}
