//! Estimates how many different keys a pool with replicas holds. Full servers evict replicas one by one, so their items
//! divided by the replication factor would be too few.

use std::sync::Arc;
use std::time::Duration;

use client::ReplyKind;
use futures_util::future::try_join_all;
use invalidation::own_items::is_own_item;
use protocol::meta::{Debug, Flags, MetaKey};
use protocol::{Key, Request};
use servers::key_list::{self, InspectError, KeyList, listed_key};
use servers::server::Server;
use tokio::time::timeout;

use control::shared::Shared;

/// The keys of one server that are looked up at the others. The estimate is then within about 2 %.
const KEYS: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(3);

/// The different keys for each item of `servers`. `None` if one of them does not answer in time.
#[expect(clippy::cast_precision_loss, reason = "a sample")]
pub(super) async fn per_item(shared: &Shared, servers: &[Arc<Server>]) -> Option<f64> {
    let (first, others) = servers.split_first()?;
    let count = async {
        let keys = some_keys(shared, first).await.ok()?;
        let held = others.iter().map(|server| holds(shared, server, &keys));
        let held = try_join_all(held).await.ok()?;
        let replicas = |key: usize| 1 + held.iter().filter(|server| server[key]).count();
        let sum: f64 = (0..keys.len()).map(|key| 1.0 / replicas(key) as f64).sum();
        (!keys.is_empty()).then(|| sum / keys.len() as f64)
    };
    timeout(TIMEOUT, count).await.ok()?
}

async fn some_keys(shared: &Shared, server: &Server) -> Result<Vec<Vec<u8>>, InspectError> {
    let mut list = KeyList::begin(key_list::open(server, &shared.proxy.settings.tls).await?).await?;
    let mut keys = Vec::new();
    while keys.len() < KEYS
        && let Some(line) = list.next().await?
    {
        keys.extend(listed_key(&line).filter(|key| !is_own_item(key) && text(key).is_some()));
    }
    Ok(keys)
}

fn text(key: &[u8]) -> Option<MetaKey<'_>> {
    MetaKey::text(Key::new(key).ok()?)
}

/// Asks with `me`, which counts as no read.
async fn holds(shared: &Shared, server: &Server, keys: &[Vec<u8>]) -> std::io::Result<Vec<bool>> {
    let mut connection = key_list::open(server, &shared.proxy.settings.tls).await?;
    let mut held = Vec::with_capacity(keys.len());
    // A server stops reading while too many of its replies wait.
    for batch in keys.chunks(100) {
        for key in batch.iter().filter_map(|key| text(key)) {
            let flags = Flags::default();
            connection.queue(&Request::MetaDebug(Debug { key, flags }));
        }
        for _ in batch {
            held.push(connection.reply().await?.kind == ReplyKind::Hit);
        }
    }
    Ok(held)
}
