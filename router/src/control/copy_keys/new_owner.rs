//! A connection to a server that items are copied to.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::Version;
use invalidation::Ledger;
use servers::clock;
use servers::limited::{Lack, learn};
use servers::plain::Connection;
use servers::server::Server;

use super::listed::Listed;

/// How often the server's eviction statistics are read.
const EVICTIONS_LOOK: Duration = Duration::from_secs(1);

/// Whether the server can take copies, which needs meta commands and cas uniques.
pub(crate) async fn holds_claims(connection: &mut Connection, server: &Server) -> io::Result<bool> {
    let has_meta = connection
        .version()
        .await?
        .is_some_and(Version::has_meta_commands);
    learn(server, Lack::MetaCommands, !has_meta);
    if !has_meta {
        return Ok(false);
    }
    let settings = connection.stats_of(b"settings").await.unwrap_or_default();
    let has_cas = settings.get("cas_enabled").is_none_or(|enabled| enabled != "no");
    learn(server, Lack::CasUniques, !has_cas);
    Ok(has_cas)
}

/// A server that keys move to.
pub(super) struct NewOwner {
    pub connection: Connection,
    pub holds_claims: bool,
    /// The server's eviction statistics, by slab class.
    evictions: HashMap<u64, Evictions>,
    looked: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Evictions {
    count: u64,
    /// Idle time in seconds of the items that are being evicted. `None` if there are no evictions.
    idle: Option<u64>,
}

impl NewOwner {
    pub(super) async fn open(
        ledger: &Arc<Ledger>,
        server: &Server,
        epoch: Option<&(String, u64)>,
    ) -> io::Result<Self> {
        let epoch = epoch.map(|(scope, epoch)| (scope.as_str(), *epoch));
        let mut connection = ledger.connect(server, epoch).await?;
        let holds_claims = holds_claims(&mut connection, server).await?;
        Ok(Self {
            connection,
            holds_claims,
            evictions: HashMap::new(),
            looked: None,
        })
    }

    /// Drops items that would evict more recently used ones from a full server.
    pub(super) async fn would_keep(&mut self, mut items: Vec<Listed>) -> io::Result<Vec<Listed>> {
        let now = clock::now();
        if self.looked.is_none_or(|looked| now >= looked + EVICTIONS_LOOK) {
            self.look().await?;
            self.looked = Some(now);
        }
        let is_kept = |item: &Listed| {
            let evictions = item.class.and_then(|class| self.evictions.get(&class));
            let evicted = evictions.and_then(|evictions| evictions.idle);
            item.idle
                .zip(evicted)
                .is_none_or(|(idle, evicted)| idle <= evicted)
        };
        items.retain(is_kept);
        Ok(items)
    }

    async fn look(&mut self) -> io::Result<()> {
        let stats = self.connection.stats_of(b"items").await?;
        let number = |class: u64, name: &str| {
            let said = stats.get(&format!("items:{class}:{name}"))?;
            said.parse::<u64>().ok()
        };
        let classes = stats.keys().filter_map(|name| {
            let class = name.strip_prefix("items:")?.strip_suffix(":evicted")?;
            class.parse().ok()
        });
        self.evictions = classes
            .map(|class| {
                let count = number(class, "evicted").unwrap_or(0);
                let before = self.evictions.get(&class).map_or(count, |before| before.count);
                let idle = number(class, "evicted_time").filter(|_| count > before);
                (class, Evictions { count, idle })
            })
            .collect();
        Ok(())
    }
}
