//! The `pending/` records that a store can still have from 0.6.0 or older.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordination::own::Own;
use coordination::records::OnPartition;
use coordination::store::{Store, Swap};
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::time::timeout;

use super::open_with;
use crate::notices::statement::{Notice, Statement};
use crate::tasks::at_coordinator::Announcer;
use crate::tasks::cluster::Cluster;
use crate::{Marks, Membership};

/// Starts a router on a store with this mark. Returns whether it announces a flush, and whether the mark stays.
fn start_with(router: &str, mark: &str) -> (bool, bool) {
    let directory = TempDir::new().unwrap();
    let ledger = open_with(directory.path(), Some(Marks::Durable)).unwrap();
    let key = format!("pending/{}/a:1", router.replace("OWN", &ledger.router_id));
    let store: Arc<dyn Store> = Arc::new(Own::open(None));
    let membership = Membership {
        store: Arc::clone(&store),
        prefix: String::new(),
        process: "new".to_owned(),
        on_partition: OnPartition::Serve,
        lost_router_after: Duration::from_secs(60),
    };
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(async {
        for (key, value) in [(key.as_str(), mark), ("reader/running", r#"{"heard": 0}"#)] {
            let swap = Swap {
                key: key.to_owned(),
                expected: 0,
                value: Some(value.to_owned()),
                session: None,
            };
            store.swap(swap).await.unwrap();
        }
        let mut announcer = Announcer::new(Rc::new(Cluster::new(ledger, membership)));
        timeout(Duration::from_secs(1), announcer.run())
            .await
            .unwrap_err();
        let announced = store.read("notice/new").await.unwrap().records;
        let is_emptied = announced.iter().any(|record| {
            let statement: Statement = serde_json::from_str(&record.value).unwrap();
            statement.notices.get("a:1").is_some_and(Notice::is_of_all)
        });
        (is_emptied, !store.read(&key).await.unwrap().records.is_empty())
    })
}

#[test]
fn a_mark_without_a_notice_empties_its_server_and_stays_only_while_its_router_runs() {
    for (router, mark, is_emptied, stays) in [
        ("other", r#"{"by": "ended"}"#, true, false),
        ("other", r#"{"by": "running"}"#, true, true),
        ("other", r#"{"by": "ended", "notice": true}"#, false, false),
        ("other", r#"{"by": "running", "notice": true}"#, false, true),
        ("OWN", r#"{"by": "ended"}"#, false, false),
    ] {
        assert_eq!(start_with(router, mark), (is_emptied, stays), "{router} {mark}");
    }
}
