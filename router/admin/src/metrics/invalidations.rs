//! Metrics of pending deletes and of the directory that keeps them (--state).

use invalidation::PendingStatus;
use servers::clock;
use service::exposition::Exposition;
use service::metrics;

use control::shared::Shared;

pub(super) fn invalidations(page: &mut Exposition, shared: &Shared) {
    type Of = fn(&PendingStatus) -> u64;
    #[rustfmt::skip]
    let table: &[(&str, &str, Of)] = &[
        ("router_invalidations_pending", "Deletes that are pending for a server", |s| s.depth),
        ("router_invalidations_pending_bytes", "Size of the deletes that are pending for a server", |s| s.bytes),
        ("router_invalidations_oldest_seconds", "Age of the oldest delete that is pending for a server", |s| {
            s.oldest_unix.map_or(0, |since| clock::unix().as_secs().saturating_sub(since))
        }),
        ("router_invalidations_enqueued_total", "Deletes that were kept because the server did not get them", |s| s.totals.enqueued),
        ("router_invalidations_replayed_total", "Pending deletes that the server has carried out", |s| s.totals.replayed),
        ("router_invalidations_rejected_total",
         "Deletes that failed because they could not be written to the --state directory", |s| s.totals.refused),
        ("router_invalidations_discarded_total", "Pending deletes that an operator discarded", |s| s.totals.discarded),
        ("router_invalidations_unannounced_total",
         "Times a replica missed deletes while most servers of its pool could not store a mark about it", |s| s.totals.unannounced),
        ("router_replica_readable",
         "1 if every key may be read from the server, 0 if a router has deletes pending for it",
         |s| u64::from(s.replica.is_readable())),
        ("router_replica_stale", "1 if another router has deletes pending for the replica",
         |s| u64::from(s.is_stale)),
        ("router_replica_reads_without_quorum_total",
         "Times a replica became readable while most servers of its pool could not be asked for marks",
         |s| s.totals.without_quorum),
        ("router_invalidations_in_doubt", "Keys that are not read because a write without a reply may still arrive", |s| s.in_doubt),
        ("router_invalidations_late_expired_total",
         "Keys whose late writes were taken for lost after 5 minutes, without proof", |s| s.totals.late_expired),
        ("router_server_closed", "1 if no key at all is read from the server, because it may hold a stale value of any key", |s| u64::from(s.is_closed)),
        ("router_server_distrusted_total",
         "Times a server was emptied because it had other contents than before, such as a snapshot", |s| s.totals.distrusted),
    ];
    let statuses = shared.pending();
    for (name, help, of) in table {
        page.metric(
            name,
            if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            },
            help,
        );
        for status in &statuses {
            let labels = [("pool", status.pool.as_str()), ("server", status.server.as_str())];
            page.record(&labels, of(status));
        }
    }
    let (disk_bytes, _) = shared.proxy.invalidations.disk();
    metrics! { page;
        gauge "router_spool_bytes" = disk_bytes, "Size of the files with pending deletes";
        gauge "router_spool_limit_bytes" = shared.proxy.invalidations.limits.limit_bytes,
            "Size limit for the pending deletes of all servers (--spool-limit)";
        gauge "router_spool_failed" = u8::from(shared.state_error().is_some()),
            "1 if the last write to the state directory failed, or the default one cannot be used";
        gauge "router_spool_writes_queued" = shared.proxy.invalidations.waiting(),
            "Requests that wait until their pending deletes are written";
        counter "router_invalidations_overdue_total" = shared.proxy.invalidations.overdue(),
            "Requests that were answered before their pending deletes were saved and known to the other routers";
    }
}
