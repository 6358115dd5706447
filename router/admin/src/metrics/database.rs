//! Metrics of the cache invalidation by database changes.

use database_log::log::{LogStatus, Role};
use service::exposition::Exposition;
use service::histogram::Totals;
use service::metrics;

use super::latency::histogram;
use control::shared::Shared;

pub(super) fn database(page: &mut Exposition, shared: &Shared) {
    let database = shared.database.as_ref();
    let log = database
        .filter(|database| database.url.is_some())
        .map(|database| &database.log);
    let positions = database.and_then(|database| database.positions.as_ref());
    let (lost, refused) = {
        let backups = shared.proxy.live.markers.backups.lock();
        (backups.lost, backups.refused)
    };
    // Always export these metrics, because alert rules refer to them.
    metrics! { page;
        gauge "router_database_log_behind_seconds" = log.map_or(0, LogStatus::behind_seconds),
            "Age of the oldest change in the log of the database whose keys are not deleted, or for how long the log has not been read";
        gauge "router_database_rule_warnings" = database.map_or(0, |database| database.rule_problems.lock().len() as u64),
            "Reasons why rules cannot delete some of their keys. GET /changes lists them";
        gauge "router_database_keys_are_misses" = u8::from(positions.is_some_and(|positions| positions.hides_keys())),
            "1 while keys with a rule are misses, because the router is more than max_delay behind the database";
        gauge "router_database_log_backlog_bytes" = log.map_or(0, |log| log.backlog_bytes.get()),
            "Size of the log that the database keeps for the routers";
        counter "router_database_log_gaps_total" = log.map_or(0, |log| log.gaps.get()),
            "Times that the router has missed changes, for example after a restore. Stale values may be in the cache";
        counter "router_markers_lost_total" = lost,
            "Times that a server no longer had the marker of an open miss. The router then drops the store, or deletes the key";
        counter "router_marker_backups_refused_total" = refused,
            "Markers of which the router keeps no backup, because it has too many. If one is lost, a stale set can pass";
    }
    let Some(database) = database else { return };
    let counts = &database.counts;
    metrics! { page;
        counter "router_database_changes_total" = counts.changes.get(), "Changes of database rows that a rule concerns";
        counter "router_database_deletes_total" = database.deletes(),
            "Keys deleted for changes of the database. A key that clients are filling is deleted twice";
        counter "router_database_deletes_failed_total" = counts.failures.get(),
            "Deletes for changes of the database that failed. The router tries them again";
        counter "router_database_rule_problems_total" = counts.problems.get(),
            "Keys that were not deleted because a rule names a column that the change lacks";
        gauge "router_database_deletes_waiting" = counts.waiting.get(), "Deletes for changes of the database that are not finished";
        gauge "router_database_rules_rejected" = u8::from(database.rules_error.lock().is_some()),
            "1 if the rules file has an error and the router uses the last valid rules";
    }
    let Some(log) = log else { return };
    metrics! { page;
        gauge "router_database_log_role" by "role" = Role::ALL.iter().map(|role| (role.name(), u8::from(log.role() == *role))),
            "1 for what this router does with the log of the database. One router reads it, and the others stand by";
        counter "router_database_log_transactions_total" = log.transactions.get(), "Transactions whose keys have been deleted";
        gauge "router_database_columns_missing" = counts.table_problems.get(),
            "Columns that a rule names and that the table or the log lacks";
    }
    if let Some(positions) = &database.positions {
        let mut age = Totals::default();
        let (reads, old) = positions.sampler.with_figures(|reads, old, age_us| {
            age_us.add_to(&mut age);
            (reads, old)
        });
        metrics! { page;
            counter "router_database_sampled_reads_total" = reads, "Hits of sampled keys, which are compared with the log of the database";
            counter "router_database_old_reads_total" = old,
                "Sampled hits between the commit of a change and the deletion of its key. At most so many were older than the database";
        }
        let name = "router_database_old_read_seconds";
        page.metric(
            name,
            "histogram",
            "Time from a commit until a sampled hit that may have returned the value before",
        );
        histogram(page, name, &[], &age);
    }
    let mut delay = Totals::default();
    log.delay_us.add_to(&mut delay);
    let name = "router_database_delay_seconds";
    page.metric(
        name,
        "histogram",
        "Time from a commit until the keys of its rows are deleted",
    );
    histogram(page, name, &[], &delay);
}
