//! What the other routers learn from one that stops.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coordination::own::Own;
use coordination::records::OnPartition;
use coordination::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped};
use servers::server::Server;
use tempfile::TempDir;
use tokio::runtime::{Builder, LocalOptions};

use super::open_with;
use crate::notices::statement::Statement;
use crate::{Marks, Membership};

/// A store that gets an earlier announcement of a router just before its first one.
struct Overtaken(Own);

#[async_trait]
impl Store for Overtaken {
    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        if swap.key.contains("notice/") && swap.expected == 0 {
            let value = serde_json::to_string(&Statement::default()).ok();
            self.0
                .swap(Swap {
                    value,
                    ..swap.clone()
                })
                .await?;
        }
        self.0.swap(swap).await
    }

    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.0.read(prefix).await
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        self.0.watch(prefix, since).await
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        self.0.open_session(ttl).await
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.0.renew(session).await
    }
}

#[test]
fn the_last_announcement_replaces_one_that_was_still_under_way() {
    let directory = TempDir::new().unwrap();
    let ledger = open_with(directory.path(), Some(Marks::Durable)).unwrap();
    ledger.miss(&Server::for_tests("a:1"), b"newest");
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default());
    let notices = runtime.unwrap().block_on(async {
        let store: Arc<dyn Store> = Arc::new(Overtaken(Own::open(None)));
        let membership = Membership {
            store: Arc::clone(&store),
            prefix: "c/".to_owned(),
            process: "leaving".to_owned(),
            on_partition: OnPartition::Serve,
            lost_router_after: Duration::from_secs(60),
        };
        let (_sender, ended) = tokio::sync::watch::channel(true);
        ledger.run(Some(membership), ended).await;
        store.read("c/notice/").await.unwrap().records
    });
    assert!(notices[0].value.contains("newest"), "{notices:?}");
}
