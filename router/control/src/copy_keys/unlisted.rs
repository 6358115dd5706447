//! What stands in for the copy from a server that refuses its key list.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use invalidation::lasting_names;
use servers::key_list::open;
use servers::plain::Connection;
use servers::server::Server;
use servers::{ServerStats, clock};
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::hits::{AllHits, TICK};
use super::on_demand::OnDemand;
use super::progress::Copying;
use crate::shared::Shared;

/// How often a server is counted, and the pause in between. The routers write their own items at any time, and such a
/// write between the steps of a count looks like the item of a client.
const COUNTS_MAX: usize = 5;
const COUNT_PAUSE: Duration = Duration::from_millis(20);

/// Whether the server has no items but the routers' own. There is then nothing to copy.
pub(super) async fn is_empty(shared: &Shared, server: &Server) -> io::Result<bool> {
    let mut connection = open(server, &shared.proxy.settings.tls).await?;
    let mut names = lasting_names(&shared.control_settings.prefix);
    names.push(shared.proxy.invalidations.counter_name());
    for _ in 0..COUNTS_MAX {
        if has_only(&mut connection, &names).await? {
            return Ok(true);
        }
        sleep(COUNT_PAUSE).await;
    }
    Ok(false)
}

/// Whether all items of the server are among `names`.
async fn has_only(connection: &mut Connection, names: &[String]) -> io::Result<bool> {
    // These items come and go, so only those count that are there before and after the server's count.
    let before = present(connection, names).await?;
    let items = ServerStats::ask(connection).await?.items;
    let own = present(connection, &before).await?.len();
    Ok(items == Some(own as u64))
}

async fn present(connection: &mut Connection, names: &[String]) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for name in names {
        // memcached before 1.6.18 refuses an `mg` without a flag.
        connection
            .ask_for_lines(format!("mg {name} s\r\n").as_bytes())
            .await?;
        found.extend(connection.line().await?.starts_with(b"HD").then(|| name.clone()));
    }
    Ok(found)
}

/// Waits while the reads of clients move the keys that are in use.
pub(super) async fn await_reads(shared: &Shared, all_hits: &Mutex<AllHits>, copying: &Copying) {
    let read = async || all_hits.lock().await.read(shared).await;
    *copying.on_demand.lock() = Some(Default::default());
    let follow = async {
        let first = read().await;
        let mut on_demand = OnDemand::new(first, clock::now());
        let mut last = first;
        loop {
            sleep(TICK).await;
            let hits = read().await;
            let verdict = on_demand.on_reading(hits, clock::now());
            *copying.on_demand.lock() = Some(verdict);
            // An item gives about one hit before it has moved. Far more hits come from items that cannot move.
            if hits.old > last.old && hits.since(first).old / 4 <= copying.items.load(Relaxed) {
                copying.advance();
            }
            last = hits;
            if verdict.is_over {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = copying.stopped() => {}
        () = follow => {}
    }
}
