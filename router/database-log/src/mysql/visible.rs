//! Waits until other sessions can see a transaction that is in the log.
//!
//! A server sends a transaction to its replicas before it commits it in the storage engine. If it waits for a
//! semi-synchronous replica, that can take any time. A key that is deleted meanwhile is filled with the old row.
//!
//! | server | a transaction is visible when |
//! |---|---|
//! | MariaDB | `Binlog_snapshot_position` has passed it |
//! | MySQL with GTIDs | `gtid_executed` contains it |
//! | MySQL without GTIDs | no commit waits for a replica, or the commits that were under way have ended |

use std::io;
use std::time::{Duration, Instant};

use changes::binlog::{Executed, Gtid};
use servers::clock;
use tokio::time::sleep;
use tracing::warn;

use super::connection::Flavor;
use super::queries::Queries;
use super::start::Server;

/// The shortest time between the waits for two transactions. One answer covers all that were committed meanwhile.
const SPACING: Duration = Duration::from_millis(10);
/// The first and the longest pause between the queries for one transaction.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The longest wait for a commit that does not wait for a replica. After `RESET MASTER`, it is never shown.
const COMMIT_MAX: Duration = Duration::from_secs(20);
/// For how long the answer counts that MySQL has no semi-synchronous replication.
const ASYNCHRONOUS_FOR: Duration = Duration::from_secs(1);
/// MySQL commits in groups. One can wait for a replica, and the next can be in the log already.
const GROUPS_UNDER_WAY: u64 = 2;

/// The start of a transaction in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Begun {
    pub gtid: Option<Gtid>,
    pub offset: u64,
    /// How many bytes of the log's connection the router has decoded, and how many it has received.
    pub decoded_bytes: u64,
    pub received_bytes: u64,
}

/// What is known to be visible.
#[derive(Debug, Default)]
pub(super) struct Visible {
    offset: u64,
    gtids: Executed,
    received_bytes: u64,
    asynchronous_until: Option<Instant>,
    next_wait: Option<Instant>,
}

impl Visible {
    fn includes(&self, begun: &Begun, flavor: Flavor) -> bool {
        match (flavor, begun.gtid) {
            (Flavor::MariaDb, _) => begun.offset <= self.offset,
            (Flavor::MySql, Some(gtid)) => self.gtids.contains(gtid),
            (Flavor::MySql, None) => {
                begun.decoded_bytes <= self.received_bytes
                    || self.asynchronous_until.is_some_and(|until| clock::now() < until)
            }
        }
    }

    /// Returns when the transaction is visible. Until then, it calls `waits_for_replica` while the server does so.
    pub(super) async fn wait(
        &mut self,
        begun: Begun,
        server: &Server,
        queries: &Queries,
        mut waits_for_replica: impl FnMut(),
    ) -> io::Result<()> {
        if self.includes(&begun, server.flavor) {
            return Ok(());
        }
        if let Some(pause) = self
            .next_wait
            .and_then(|next| next.checked_duration_since(clock::now()))
        {
            sleep(pause).await;
        }
        self.next_wait = Some(clock::now() + SPACING);
        let mut pause = PAUSE_MIN;
        let mut first_waits = None;
        let mut give_up = clock::now() + COMMIT_MAX;
        loop {
            match (server.flavor, begun.gtid) {
                (Flavor::MariaDb, _) => self.offset = server.committed_offset(queries).await?,
                (Flavor::MySql, Some(_)) => {
                    let executed = Executed::parse(&queries.one("SELECT @@global.gtid_executed").await?);
                    self.gtids =
                        executed.ok_or_else(|| io::Error::other("gtid_executed is not understood"))?;
                }
                (Flavor::MySql, None) => match Waits::read(queries).await? {
                    None => self.asynchronous_until = Some(clock::now() + ASYNCHRONOUS_FOR),
                    Some(Waits { sessions, ended }) => {
                        if sessions == 0
                            || ended.abs_diff(*first_waits.get_or_insert(ended)) > GROUPS_UNDER_WAY
                        {
                            self.received_bytes = begun.received_bytes;
                        }
                    }
                },
            }
            if self.includes(&begun, server.flavor) {
                return Ok(());
            }
            if pause == PAUSE_MAX
                && Waits::read(queries)
                    .await?
                    .is_some_and(|waits| waits.sessions > 0)
            {
                give_up = clock::now() + COMMIT_MAX;
                waits_for_replica();
            }
            if clock::now() >= give_up {
                warn!("the database does not show a logged transaction as committed: deleting its keys now");
                return Ok(());
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

/// The server's waits for semi-synchronous replicas.
struct Waits {
    /// The number of sessions that wait now.
    sessions: u64,
    /// The number of waits that have ended.
    ended: u64,
}

impl Waits {
    /// Returns `None` if the server has no semi-synchronous replication.
    async fn read(queries: &Queries) -> io::Result<Option<Self>> {
        let status = queries.texts::<2>("SHOW STATUS LIKE 'Rpl_semi_sync_%'").await?;
        let number = |name: &str| {
            let names = ["source", "master"].map(|role| format!("Rpl_semi_sync_{role}_{name}"));
            status.iter().find(|[name, _]| names.contains(name))?[1]
                .parse()
                .ok()
        };
        let numbers = number("wait_sessions").zip(number("tx_waits"));
        Ok(numbers.map(|(sessions, ended)| Self { sessions, ended }))
    }
}
