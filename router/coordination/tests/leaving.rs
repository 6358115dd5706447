//! A router that stops leaves no record behind, because the others would wait for it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coordination::link::leave;
use coordination::own::Own;
use coordination::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped};

/// A store in which late writes of a router arrive just before its next ones.
struct Slow {
    store: Own,
    late_writes: AtomicUsize,
}

#[async_trait]
impl Store for Slow {
    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        if self.late_writes.load(Ordering::Relaxed) > 0 {
            let value = Some(self.late_writes.fetch_sub(1, Ordering::Relaxed).to_string());
            self.store
                .swap(Swap {
                    value,
                    ..swap.clone()
                })
                .await?;
        }
        self.store.swap(swap).await
    }

    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.store.read(prefix).await
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        self.store.watch(prefix, since).await
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        self.store.open_session(ttl).await
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.store.renew(session).await
    }
}

#[tokio::test]
async fn a_router_removes_its_own_record_in_spite_of_late_writes() {
    for late_writes in 0..3 {
        let slow = Slow {
            store: Own::open(None),
            late_writes: late_writes.into(),
        };
        for id in ["r1", "r10"] {
            let swap = Swap {
                key: format!("c/router/{id}"),
                expected: 0,
                value: Some("{}".to_owned()),
                session: None,
            };
            slow.store.swap(swap).await.unwrap();
        }
        leave(&slow, "c/", "r1").await.unwrap();
        let left = slow.read("c/").await.unwrap().records;
        assert_eq!(
            Vec::from_iter(left.iter().map(|record| &record.key)),
            ["c/router/r10"],
            "{late_writes} late writes"
        );
    }
}
