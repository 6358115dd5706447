//! What a pool holds, with each key counted once, as `hearth status` gives it.

use admin_api::change::Change;
use admin_api::checks::{Pool, Server};
use futures_util::future::join_all;

use super::Admin;
use super::change::describe_change;
use super::pool_servers::listed;
use super::probe::probe;
use super::recorder::Recorder;
use proxy::route::pool::checked::PoolView;

/// The size of the pool's items.
pub(super) async fn bytes(admin: &Admin, recorder: &Recorder, view: &PoolView) -> Option<u64> {
    let change = describe_change(admin);
    operator::held_bytes(&pool(admin, recorder, view, &change).await, &change)
}

/// The items of each pool with replicas that has a server in sync.
pub(super) async fn items(admin: &Admin, recorder: &Recorder) -> Vec<(String, u64)> {
    let config = admin.shared.proxy.config.load_full();
    let change = describe_change(admin);
    let views = config
        .pools
        .iter()
        .filter(|view| change.copies.contains_key(&view.pool.name));
    let pools = join_all(Vec::from_iter(
        views.map(|view| pool(admin, recorder, view, &change)),
    ))
    .await;
    let of = |pool: &Pool| Some((pool.name.clone(), operator::held_items(pool, &change)?));
    pools.iter().filter_map(of).collect()
}

/// The servers with their items. The recorder does not visit leaving servers, so a resize asks all servers now.
async fn pool(admin: &Admin, recorder: &Recorder, view: &PoolView, change: &Change) -> Pool {
    let is_resized = change.pools.contains_key(&view.pool.name);
    let servers = listed(view, &admin.shared)
        .into_iter()
        .map(|(server, used)| async move {
            let figures = match used {
                Some(used) if is_resized => {
                    let contents = probe(&admin.shared, &used).await.ok();
                    contents.and_then(|contents| Some((contents.items, contents.memory?.0)))
                }
                _ if server.leaves => None,
                _ => (recorder.memory(&server.name)).map(|memory| (memory.items, memory.item_bytes)),
            };
            let (items, item_bytes) = figures.unzip();
            Server {
                items,
                item_bytes,
                ..server
            }
        });
    Pool {
        name: view.pool.name.clone(),
        copies: view.replicas(),
        servers: join_all(Vec::from_iter(servers)).await,
        ..Pool::default()
    }
}
