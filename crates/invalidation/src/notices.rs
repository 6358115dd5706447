//! Tells the other routers of a cluster which servers have invalidations pending, and heeds what they tell: carries out what
//! [`Marks`] says, with a session of its own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::marks::{MarkConfig, Marks};
use coordination::records::{OnPartition, View};
use coordination::store::{MARGIN, SESSION_TTL, SessionId, Store, StoreError, Swap};
use servers::clock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::pending_deletes::Ledger;

/// How often the session is renewed.
const RENEWAL: Duration = Duration::from_secs(2);
/// How long the store is left alone that could not be reached.
const STORE_REST: Duration = Duration::from_millis(500);
/// How often it is looked whether somebody waits in vain while something is pending, and whether what others told still holds.
const LOOK: Duration = Duration::from_millis(200);
/// How long a client waits until the others have heard, before its delete is an error.
const HEARD_MAX: Duration = Duration::from_secs(1);

struct Announcer {
    store: Arc<dyn Store>,
    prefix: String,
    /// As which it reads servers.
    reader: String,
    marks: Marks,
    invalidations: Arc<Ledger>,
    session: Option<(SessionId, Instant)>,
    on_partition: OnPartition,
}

/// Takes part until the router has `ended`.
pub(crate) async fn announce(
    store: Arc<dyn Store>,
    terms: MarkConfig,
    invalidations: Arc<Ledger>,
    on_partition: OnPartition,
    mut ended: watch::Receiver<bool>,
) {
    let pending = Arc::clone(&invalidations);
    let in_time = async move {
        loop {
            pending.give_up_waiting(HEARD_MAX);
            pending.expire_remote_marks();
            sleep(LOOK).await;
        }
    };
    let mut announcer = Announcer {
        store,
        prefix: terms.prefix.clone(),
        reader: terms.reader.clone(),
        marks: Marks::new(terms),
        invalidations,
        session: None,
        on_partition,
    };
    tokio::select! {
        () = announcer.run() => {}
        () = in_time => {}
        // An error means that the other side is gone: an end as well.
        _ = ended.wait_for(|ended| *ended) => {}
    }
    let _ = timeout(HEARD_MAX, announcer.leave()).await;
}

impl Announcer {
    async fn run(&mut self) {
        loop {
            match self.act().await {
                Ok(()) => {}
                Err(StoreError::SessionEnded) => self.session = None,
                Err(_) => {
                    if self.on_partition == OnPartition::Serve {
                        self.invalidations.assume_no_marks();
                    }
                    sleep(STORE_REST).await;
                }
            }
        }
    }

    /// Looks at the records, and changes one at most.
    async fn act(&mut self) -> Result<(), StoreError> {
        let session = self.session().await?;
        let behind = self.invalidations.to_be_announced();
        let view = self.read(&behind).await?;
        let (told, change) = self.marks.evaluate(&view, &behind, session, clock::now());
        for server in &told.flush_when_back {
            warn!(
                server,
                "a router with pending deletes for this server has disappeared: the server is emptied"
            );
            self.invalidations.flush_when_back(server);
        }
        if let Some(closed) = told.closed {
            self.apply_remote_marks(closed);
        }
        self.invalidations.announced(&told.announced);
        if let Some(change) = change {
            self.store.swap(change).await?;
            return Ok(());
        }
        self.wait(&view, !behind.is_empty()).await
    }

    /// Reads the marks, and of the other readers no more than matters: there may be a thousand.
    async fn read(&self, behind: &BTreeSet<String>) -> Result<View, StoreError> {
        let mut found = self.store.read(&self.key("pending/")).await?;
        let readers = match found.records.is_empty() && behind.is_empty() {
            true => self.key("reader/") + &self.reader,
            false => self.key("reader/"),
        };
        found.records.extend(self.store.read(&readers).await?.records);
        View::read(&self.prefix, &found).map_err(|error| StoreError::Refused(error.to_string()))
    }

    /// Waits until there may be something to do; the others may have to hear of a mark.
    async fn wait(&mut self, view: &View, others_matter: bool) -> Result<(), StoreError> {
        let rest = match self.invalidations.are_pending() {
            true => LOOK,
            false => RENEWAL,
        };
        let (marks, readers) = (self.key("pending/"), self.key("reader/"));
        tokio::select! {
            changed = self.store.watch(&marks, view.revision) => changed,
            changed = self.store.watch(&readers, view.revision), if others_matter => changed,
            () = self.invalidations.to_announce.notified() => Ok(()),
            () = sleep(rest) => Ok(()),
        }
    }

    fn key(&self, kind: &str) -> String {
        self.prefix.clone() + kind
    }

    fn apply_remote_marks(&self, closed: BTreeSet<String>) {
        // When the session is over the others mark more without this router.
        let sessions_end = self.session.map(|(_, renewed)| renewed + SESSION_TTL - MARGIN);
        let until = sessions_end.filter(|_| self.on_partition == OnPartition::Miss);
        for server in self.invalidations.apply_remote_marks(closed, until) {
            info!(
                server,
                "another router has pending deletes for this server: no reads from it until they are applied"
            );
        }
    }

    async fn session(&mut self) -> Result<SessionId, StoreError> {
        let sent = clock::now();
        let session = match self.session {
            Some((session, renewed)) if renewed.elapsed() < RENEWAL => return Ok(session),
            Some((session, _)) => {
                self.store.renew(session).await?;
                session
            }
            None => self.store.open_session(SESSION_TTL).await?,
        };
        self.session = Some((session, sent));
        Ok(session)
    }

    /// Tells the others that nobody has to wait for this router any more.
    async fn leave(self) -> Option<()> {
        let own = self.key("reader/") + &self.reader;
        let found = self.store.read(&own).await.ok()?;
        let gone: Swap = self.marks.leave(&View::read(&self.prefix, &found).ok()?)?;
        // Should it be lost, the others find out.
        self.store.swap(gone).await.ok().map(drop)
    }
}
