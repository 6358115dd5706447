//! A router's link to the store of records. It keeps a session alive, reads the records when they change, and makes
//! one write at a time. It runs as a task of its own, so that a store that hangs delays nothing else.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};

use super::reading::{News, Reading, SMALL_MAX};
use super::records::{ROOT, Unreadable, View, servers_of_others};
use super::store::{Record, SESSION_TTL, SessionId, Store, StoreError, Swap, Swapped};
use crate::term::Term;

/// How often the session is renewed.
const RENEWAL: Duration = Duration::from_secs(2);
/// A write may delay a renewal by this much. After that, the two overlap.
const RENEWAL_LATE: Duration = Duration::from_millis(500);
/// How long to wait after the store has failed.
const STORE_REST: Duration = Duration::from_millis(500);
/// How long to wait after the store has refused a request. It is shorter than [`RENEWAL`], so that a refused
/// write does not cost the session.
const REFUSAL_REST: Duration = Duration::from_secs(1);

/// Why a router cannot take part in its cluster.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("invalid record from the coordinator: {0}")]
    Unreadable(#[from] Unreadable),
    #[error("{server} belongs to the running cluster {cluster:?}, not to {own:?}: check --cluster")]
    Taken {
        server: String,
        cluster: String,
        own: String,
    },
}

#[derive(Debug)]
pub enum Request {
    /// Writes a record with compare-and-swap, unless one of the server addresses in `free` belongs to another
    /// cluster.
    Write { swap: Swap, free: Vec<String> },
    /// Reads all records again.
    Read,
}

/// The router's latest session and records, as reported by the task that talks to the coordination store.
#[derive(Debug)]
pub struct Report {
    /// The router's session in the coordination store, and when it expires by this router's clock.
    pub session: Option<(SessionId, Instant)>,
    pub view: Result<Arc<View>, LinkError>,
    /// `Some` if a write to the store has finished since the last report, and true if it certainly succeeded.
    /// `view` was read after that write.
    pub wrote: Option<bool>,
    /// The line to which the records of `view` belong.
    pub line: Option<Term>,
}

pub struct Link {
    store: Arc<dyn Store>,
    prefix: String,
    id: String,
    reading: Reading,
    /// The session, and when its last renewal was sent.
    session: Option<(SessionId, Instant)>,
    wrote: Option<bool>,
    entries: watch::Sender<Option<Arc<Record>>>,
}

impl Link {
    /// Creates the client through which the router `id` reads and writes the coordination records under
    /// `prefix`.
    pub fn new(store: Arc<dyn Store>, prefix: String, id: String) -> Self {
        Self {
            reading: Reading::new(prefix.clone(), id.clone(), SMALL_MAX),
            store,
            prefix,
            id,
            session: None,
            wrote: None,
            entries: watch::Sender::new(None),
        }
    }

    /// The record [`ENTRIES`](crate::records::ENTRIES). It is at least as new as the pools' records in each report.
    pub fn entries(&self) -> watch::Receiver<Option<Arc<Record>>> {
        self.entries.subscribe()
    }

    /// Runs until either channel closes. While `reads_all` is set, a router of a large cluster reads every record.
    pub async fn run(
        mut self,
        mut requests: mpsc::UnboundedReceiver<Request>,
        reads_all: watch::Receiver<bool>,
        reports: mpsc::Sender<Report>,
    ) {
        let mut failed = None;
        loop {
            let view = match failed.take() {
                Some(error) => Err(error),
                None => self.look().await,
            };
            if matches!(view, Err(LinkError::Store(StoreError::SessionEnded))) {
                self.session = None;
                self.reading.note_change(News::Anything);
                continue;
            }
            let seen = view.as_ref().ok().cloned();
            let rest = match &view {
                Err(LinkError::Store(error)) if !error.is_retryable() => REFUSAL_REST,
                _ => STORE_REST,
            };
            // Drop queued writes while the store is unreachable. They are based on records that may be outdated
            // when the store is back.
            while seen.is_none()
                && let Ok(request) = requests.try_recv()
            {
                self.wrote = self
                    .wrote
                    .or(matches!(request, Request::Write { .. }).then_some(false));
            }
            let session = self.session.map(|(id, renewed)| (id, renewed + SESSION_TTL));
            let wrote = self.wrote.take();
            if reports
                .send(Report {
                    session,
                    view,
                    wrote,
                    line: self.reading.line(),
                })
                .await
                .is_err()
            {
                return;
            }
            let Some(view) = seen else {
                self.reading.note_change(News::Anything);
                sleep(rest).await;
                continue;
            };
            let is_brief = !*reads_all.borrow()
                && view.routers.len() > SMALL_MAX
                && view.leader().is_some_and(|leader| leader != self.id);
            let (kind, news) = match is_brief {
                true => ("ring/", News::Rings),
                false => ("", News::Anything),
            };
            let watched = format!("{}{kind}", self.prefix);
            let renewal = self
                .session
                .map_or_else(clock::now, |(_, renewed)| renewed + RENEWAL);
            let request = tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(request) => request,
                    None => return,
                },
                changed = self.store.watch(&watched, view.revision) => {
                    self.reading.note_change(news);
                    failed = changed.err().map(LinkError::from);
                    continue;
                }
                () = sleep_until(renewal.into()) => continue,
            };
            match request {
                Request::Write { swap, free } => failed = self.write(swap, &free, &reports).await.err(),
                Request::Read => self.reading.note_change(News::Anything),
            }
        }
    }

    async fn look(&mut self) -> Result<Arc<View>, LinkError> {
        let sent = clock::now();
        match self.session {
            Some((_, renewed)) if sent < renewed + RENEWAL => {}
            Some((session, renewed)) if sent < renewed + SESSION_TTL => {
                self.store.renew(session).await?;
                self.session = Some((session, sent));
                self.reading.note_change(News::Leader);
            }
            _ => {
                let session = self.store.open_session(SESSION_TTL).await?;
                self.session = Some((session, sent));
                self.reading.note_change(News::Anything);
                // A slow store has used up much of the session's time.
                let opened = clock::now();
                if opened >= sent + RENEWAL {
                    self.store.renew(session).await?;
                    self.session = Some((session, opened));
                }
            }
        }
        while let Some((news, key)) = self.reading.next(clock::now()) {
            let found = self.store.read(&key).await?;
            if self.reading.learn(news, &found, clock::now())? {
                if news == News::Rings {
                    let found = self.store.read(&self.reading.entries_key()).await?;
                    self.reading.learn_entries(&found);
                }
                break;
            }
        }
        self.entries.send_replace(self.reading.entries());
        Ok(self.reading.view())
    }

    /// Renews the session and reports that, until it fails. Then it stays pending.
    async fn keep_session(&mut self, reports: &mpsc::Sender<Report>) -> Infallible {
        while let Some((session, renewed)) = self.session {
            sleep_until((renewed + RENEWAL + RENEWAL_LATE).into()).await;
            let sent = clock::now();
            if sent >= renewed + SESSION_TTL || self.store.renew(session).await.is_err() {
                break;
            }
            self.session = Some((session, sent));
            self.reading.note_change(News::Leader);
            let report = Report {
                session: Some((session, sent + SESSION_TTL)),
                view: Ok(self.reading.view()),
                wrote: None,
                line: self.reading.line(),
            };
            if reports.send(report).await.is_err() {
                break;
            }
        }
        std::future::pending().await
    }

    async fn write(
        &mut self,
        swap: Swap,
        free: &[String],
        reports: &mpsc::Sender<Report>,
    ) -> Result<(), LinkError> {
        self.wrote = Some(false);
        let store = Arc::clone(&self.store);
        let prefix = self.prefix.clone();
        let swapped = async {
            expect_free(&*store, &prefix, free).await?;
            Ok::<_, LinkError>(store.swap(swap.clone()).await?)
        };
        let swapped = tokio::select! {
            biased;
            swapped = swapped => swapped?,
            never = self.keep_session(reports) => match never {},
        };
        match swapped {
            Swapped::Done(revision) => {
                self.wrote = Some(true);
                self.reading.wrote(&swap, revision);
            }
            Swapped::Refused => self.reading.note_change(News::Anything),
        }
        Ok(())
    }
}

/// Fails if one of these server addresses belongs to another cluster in the store, because this cluster would
/// delete that cluster's items.
pub async fn expect_free(store: &dyn Store, prefix: &str, addresses: &[String]) -> Result<(), LinkError> {
    if addresses.is_empty() {
        return Ok(());
    }
    let taken = servers_of_others(prefix, &store.read(ROOT).await?);
    match addresses.iter().find_map(|address| taken.get_key_value(address)) {
        Some((server, cluster)) => Err(LinkError::Taken {
            server: server.clone(),
            cluster: cluster.clone(),
            own: prefix.trim_start_matches(ROOT).trim_end_matches('/').to_owned(),
        }),
        None => Ok(()),
    }
}

/// Deregisters the router `id` when it shuts down, so that no server list change waits for it.
pub async fn leave(store: &dyn Store, prefix: &str, id: &str) -> Result<(), StoreError> {
    let key = format!("{prefix}router/{id}");
    // A write that the router has given up on can still arrive between the read and the removal.
    loop {
        let records = store.read(&key).await?.records;
        let Some(record) = records.into_iter().find(|record| record.key == key) else {
            return Ok(());
        };
        let gone = Swap {
            key: record.key,
            expected: record.revision,
            value: None,
            session: None,
        };
        if store.swap(gone).await? != Swapped::Refused {
            return Ok(());
        }
    }
}
