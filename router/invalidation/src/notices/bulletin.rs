//! Carries the item that names the coordinator. Routers that have lost their coordinator still share their servers, so
//! they find its successor there. The router gives the item its meaning, as a [`Bulletin`]. The ledger polls it on the
//! connections that it has for the notices, and replaces it with a `cas`.

use std::fmt::Debug;
use std::io;
use std::time::{Duration, Instant};

use protocol::Exptime;
use servers::clock;
use servers::plain::Connection;

use crate::notices::shared_item::{self, Checked, Checker, Item};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The item vanishes from a server that the cluster has left. On the others, the next look stores it again.
const TTL_SECONDS: i64 = 24 * 3600;

/// The owner of the item.
pub trait Bulletin: Debug + Send + Sync {
    /// `None` while the item does not matter. Another number makes the next poll look at it.
    fn edition(&self) -> Option<u64>;

    /// Takes what `server` holds. Returns the value that should replace it.
    fn exchange(&self, server: &str, found: Option<&str>) -> Option<String>;

    /// Notes that each server has answered or failed once.
    fn note_all_polled(&self);

    /// Notes that the servers show a running router that reaches a coordinator.
    fn note_router_in_touch(&self);
}

/// The item as one connection has seen it.
#[derive(Debug)]
pub(crate) struct BulletinCopy {
    checker: Checker,
    item: Option<Item>,
    /// The edition and the time of the last look.
    looked: Option<(u64, Instant)>,
}

impl BulletinCopy {
    pub(crate) fn new() -> Self {
        Self {
            checker: Checker::new(true),
            item: None,
            looked: None,
        }
    }

    pub(crate) async fn refresh(
        &mut self,
        bulletin: &dyn Bulletin,
        connection: &mut Connection,
        (server, key): (&str, &str),
    ) -> io::Result<()> {
        let now = clock::now();
        let is_due = |edition: &u64| {
            self.looked
                .is_none_or(|(last, at)| last != *edition || at + LOOK_EVERY <= now)
        };
        let Some(edition) = bulletin.edition().filter(is_due) else {
            return Ok(());
        };
        self.looked = Some((edition, now));
        match self.checker.check(connection, key, self.item.as_ref()).await? {
            Checked::Unchanged => {}
            Checked::Missing => self.item = None,
            Checked::Unknown => self.item = shared_item::read(connection, key).await?,
        }
        let found = self.item.as_ref();
        if let Some(value) = bulletin.exchange(server, found.map(|item| item.value.as_str())) {
            // If another router writes first, the next look shows its value.
            shared_item::replace(connection, key, found, &value, Exptime(TTL_SECONDS)).await?;
        }
        Ok(())
    }
}
