//! Carries out this router's part in its cluster: the store on one side, the configuration in use on the other. What is to be
//! done, [`Participant`] says.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::transition::ResizeRecord;
use coordination::link::{Cluster, Event};
use coordination::own::{Own, served};
use coordination::reading::{News, Reading, SMALL_MAX};
use coordination::records::{OnPartition, ROOT, Unreadable, View, servers_of_others};
use coordination::store::{MARGIN, Revision, SESSION_TTL, Store, StoreError, Swap, Swapped};
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{sleep, sleep_until, timeout};
use tracing::{info, warn};

use super::participant::{Action, ClusterConfig, Participant};
use super::plan::Cleaning;
use super::{ChangeError, ControlPlane};

/// How often a session is renewed.
const RENEWAL: Duration = Duration::from_secs(2);
/// How long the store is left alone that could not be reached.
const STORE_REST: Duration = Duration::from_millis(500);
/// When a server is tried again that could not be cleaned.
const CLEANING_REST: Duration = Duration::from_secs(5);
/// The same if nothing waits for it. A change that does has it tried at once.
const UNHURRIED_REST: Duration = Duration::from_secs(30);
/// How long requests from before usually take: if they are over by then, one record says it all.
const SOON: Duration = Duration::from_millis(20);
/// How often it is looked whether they are.
const LOOK: Duration = Duration::from_millis(1);
/// How long a router serves nothing before it says why. The first one of a cluster waits for others that may know its servers.
const SILENCE_MAX: Duration = Duration::from_secs(SESSION_TTL.as_secs() + 5);
/// How long a router that ends tries to tell the others.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// Why this router cannot take part.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("invalid record from the coordinator: {0}")]
    Unreadable(#[from] Unreadable),
    #[error(transparent)]
    Configuration(#[from] ChangeError),
    #[error(transparent)]
    Bug(#[from] JoinError),
    #[error("{server} belongs to the running cluster {cluster:?}, not to {own:?}: check --cluster")]
    Taken {
        server: String,
        cluster: String,
        own: String,
    },
}

/// What was done beside everything else.
enum Done {
    Confirmed(Revision),
    Forgot(String, Result<(), String>),
    Copied(String, u64),
    Cleaned(Cleaning, Result<(), String>),
}

pub(crate) struct ClusterLoop {
    store: Arc<dyn Store>,
    terms: ClusterConfig,
    member: Participant,
    reading: Reading,
    control: Arc<ControlPlane>,
    cluster: Arc<Cluster>,
    events: mpsc::UnboundedReceiver<Event>,
    renewed: Instant,
    work: JoinSet<Done>,
    /// Until when the others wait for this router.
    in_touch: watch::Sender<Option<Instant>>,
}

impl ClusterLoop {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        terms: ClusterConfig,
        control: Arc<ControlPlane>,
        cluster: Arc<Cluster>,
        events: mpsc::UnboundedReceiver<Event>,
    ) -> Self {
        Self {
            store,
            member: Participant::new(terms.clone()),
            reading: Reading::new(terms.prefix.clone(), terms.id.clone(), SMALL_MAX),
            terms,
            control,
            cluster,
            events,
            renewed: clock::now(),
            work: JoinSet::new(),
            in_touch: watch::Sender::new(None),
        }
    }

    /// Until when the others wait for this router before they change anything, if they do.
    pub(crate) fn in_touch(&self) -> watch::Receiver<Option<Instant>> {
        self.in_touch.subscribe()
    }

    /// Takes part until the router has `ended`.
    pub(crate) async fn run(mut self, mut ended: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                () = self.step() => {}
                // An error means that the other side is gone: an end as well.
                _ = ended.wait_for(|ended| *ended) => break,
            }
            self.in_touch.send_replace(self.member.in_touch_until());
        }
        let _ = timeout(LEAVE_MAX, self.leave()).await;
    }

    async fn step(&mut self) {
        if let Err(error) = self.act().await {
            if matches!(error, Obstacle::Store(StoreError::SessionEnded)) {
                self.member.session_ended();
                self.reading.note_change(News::Anything);
                return;
            }
            self.reading.note_change(News::Anything);
            self.trouble(Some(error.to_string()));
            sleep(STORE_REST).await;
        }
    }

    /// Takes note of what keeps this router from taking part; told when it begins and when it ends.
    fn trouble(&self, trouble: Option<String>) {
        let mut known = self.cluster.trouble.lock();
        match (&*known, &trouble) {
            (None, Some(why)) => warn!(why, "cluster"),
            (Some(_), None) => info!("the coordinator can be reached again"),
            _ => {}
        }
        *known = trouble;
    }

    /// Looks at the records, and does one thing.
    async fn act(&mut self) -> Result<(), Obstacle> {
        if let Some(session) = self.member.session()
            && self.renewed.elapsed() >= RENEWAL
        {
            let sent = clock::now();
            self.store.renew(session).await?;
            self.renewed = sent;
            self.member.renewed(sent);
            // At once: this step may last until the next renewal.
            self.in_touch.send_replace(self.member.in_touch_until());
            self.reading.note_change(News::Leader);
        }
        let view = self.read().await?;
        self.cluster.see(&view);
        match self.member.next(&view, clock::now()) {
            Action::OpenSession => {
                let sent = clock::now();
                let session = self.store.open_session(SESSION_TTL).await?;
                self.renewed = sent;
                self.member.opened(session, sent);
            }
            Action::Swap(swap) => self.swap(swap).await?,
            Action::Found { ring, swap } => {
                for server in &ring.new {
                    self.expect_free(&server.address).await?;
                }
                self.swap(swap).await?;
            }
            Action::Use => self.go_by(&view).await?,
            Action::Forget { pool, was } => {
                let control = Arc::clone(&self.control);
                warn!(
                    pool,
                    "the coordinator can be reached again, and the servers have changed meanwhile: deleting values that may be old"
                );
                self.work.spawn_blocking(move || {
                    let outcome = control.forget(&pool, &was);
                    Done::Forgot(pool, outcome)
                });
            }
            Action::Copy { pool, epoch } => {
                let control = Arc::clone(&self.control);
                self.work.spawn_blocking(move || {
                    control.copy(&pool, epoch);
                    Done::Copied(pool, epoch)
                });
            }
            Action::Clean(cleaning) => {
                if let Err(taken) = self.expect_free(&cleaning.address).await {
                    let again = clock::now() + CLEANING_REST;
                    self.member.plan.cleaned(cleaning, Err(taken.to_string()), again);
                    return Ok(());
                }
                let control = Arc::clone(&self.control);
                self.work.spawn_blocking(move || {
                    let outcome = control.clean(&cleaning);
                    Done::Cleaned(cleaning, outcome)
                });
            }
            Action::Wait(until) => self.wait(&view, until).await?,
        }
        Ok(())
    }

    /// Reads the records that may have changed.
    async fn read(&mut self) -> Result<Arc<View>, Obstacle> {
        loop {
            let Some((news, key)) = self.reading.next(clock::now()) else {
                return Ok(self.reading.view());
            };
            let found = self.store.read(&key).await?;
            if self.reading.learn(news, &found, clock::now())? {
                return Ok(self.reading.view());
            }
        }
    }

    async fn swap(&mut self, swap: Swap) -> Result<(), StoreError> {
        // What became of it is not known if there is no answer.
        let swapped = self.store.swap(swap.clone()).await;
        match swapped {
            Ok(Swapped::Done(revision)) => {
                self.member.swapped(&swap);
                self.reading.wrote(&swap, revision);
            }
            Ok(Swapped::Refused) | Err(_) => self.reading.note_change(News::Anything),
        }
        swapped.map(drop)
    }

    /// An error if the server with that address is another cluster's: one would delete what the other keeps there.
    async fn expect_free(&self, server: &str) -> Result<(), Obstacle> {
        let found = self.store.read(ROOT).await?;
        match servers_of_others(&self.terms.prefix, &found).remove(server) {
            Some(cluster) => Err(Obstacle::Taken {
                server: server.to_owned(),
                cluster,
                own: self.cluster.name.clone(),
            }),
            None => Ok(()),
        }
    }

    /// Has this router go by the rings as they are, and says so once nothing goes by others any more.
    async fn go_by(&mut self, view: &View) -> Result<(), Obstacle> {
        let rings = view
            .rings
            .iter()
            .map(|(pool, ring)| (pool.clone(), ring.record.clone()));
        let rings: BTreeMap<String, ResizeRecord> = rings.collect();
        let control = Arc::clone(&self.control);
        let followed = spawn_blocking(move || {
            control.follow(&rings)?;
            let began = clock::now();
            while !control.has_followed() {
                if began.elapsed() >= SOON {
                    return Ok(false);
                }
                std::thread::park_timeout(LOOK);
            }
            Ok::<_, ChangeError>(true)
        });
        let is_over = followed.await??;
        self.trouble(None);
        self.member.heard(view);
        if is_over {
            self.member.confirmed(view.revision);
            return Ok(());
        }
        let (control, revision) = (Arc::clone(&self.control), view.revision);
        self.work.spawn_blocking(move || {
            while !control.has_followed() {
                std::thread::park_timeout(LOOK);
            }
            Done::Confirmed(revision)
        });
        Ok(())
    }

    /// Waits until there may be something to do.
    async fn wait(&mut self, view: &View, until: Option<Instant>) -> Result<(), StoreError> {
        let renewal = self.renewed + RENEWAL;
        // Who drives has to know of every record; the others of rings, and of the rest when they renew their session.
        let is_driven = view.leader().is_some_and(|leader| leader != self.terms.id);
        let kind = if is_driven { "ring/" } else { "" };
        let watched = format!("{}{kind}", self.terms.prefix);
        let until = until.map_or(renewal, |until| until.min(renewal));
        tokio::select! {
            changed = self.store.watch(&watched, view.revision) => {
                self.reading.note_change(if is_driven { News::Rings } else { News::Anything });
                changed?;
            }
            () = sleep_until(until.into()) => {}
            Some(done) = self.work.join_next() => match done {
                Ok(Done::Confirmed(revision)) => self.member.confirmed(revision),
                Ok(Done::Forgot(pool, outcome)) => {
                    self.member.forgot(&pool, outcome.is_ok());
                    self.trouble(outcome.err());
                }
                Ok(Done::Copied(pool, epoch)) => self.member.plan.copied(pool, epoch),
                Ok(Done::Cleaned(cleaning, outcome)) => {
                    let rest = match cleaning.is_for_a_change() {
                        true => CLEANING_REST,
                        false => UNHURRIED_REST,
                    };
                    self.member.plan.cleaned(cleaning, outcome, clock::now() + rest);
                }
                Err(error) => warn!(%error, "cluster"),
            },
            Some(event) = self.events.recv() => {
                self.reading.note_change(News::Anything);
                match event {
                    Event::Has(pools) => self.member.has(pools),
                    Event::Wants(pool, want) => self.member.want(pool, want),
                    Event::Asks => {}
                }
            }
        }
        Ok(())
    }

    /// Tells the others that nobody has to wait for this router any more.
    async fn leave(self) {
        let key = format!("{}router/{}", self.terms.prefix, self.terms.id);
        let Ok(found) = self.store.read(&key).await else {
            return;
        };
        for record in found.records {
            let gone = Swap {
                key: record.key,
                expected: record.revision,
                value: None,
                session: None,
            };
            // Should it be lost, the others find out.
            let _ = self.store.swap(gone).await;
        }
    }
}

/// Has a router that is to read nothing old ask nobody while the others may change servers without it.
pub(crate) async fn stay_in_touch(
    control: Arc<ControlPlane>,
    mut in_touch: watch::Receiver<Option<Instant>>,
    on_partition: OnPartition,
) {
    if on_partition == OnPartition::Serve {
        return;
    }
    if timeout(SILENCE_MAX, in_touch.wait_for(Option::is_some))
        .await
        .is_err()
    {
        warn!(
            "cannot reach the coordinator since the start: because of --on-partition miss, gets are misses and writes fail until it answers"
        );
    }
    loop {
        let until = in_touch.borrow_and_update().map(|until| until - MARGIN);
        let is_cut_off = until.is_none_or(|until| until <= clock::now());
        let control = Arc::clone(&control);
        let _ = spawn_blocking(move || control.cut_off(is_cut_off)).await;
        let rest = until
            .filter(|_| !is_cut_off)
            .unwrap_or_else(|| clock::now() + Duration::from_secs(3600));
        tokio::select! {
            changed = in_touch.changed() => if changed.is_err() { return },
            () = sleep_until(rest.into()) => {}
        }
    }
}

/// Who keeps what the routers of a cluster agree on.
pub(crate) enum Keeper {
    /// This router.
    Own(Arc<Own>),
    Other(Arc<dyn Store>),
}

/// What a router joins its cluster with.
pub(crate) struct Joining {
    pub keeper: Keeper,
    pub terms: ClusterConfig,
    pub cluster: Arc<Cluster>,
    pub events: mpsc::UnboundedReceiver<Event>,
}

/// A router that takes part.
pub(crate) struct Joined {
    /// Until when the others wait for it.
    pub in_touch: watch::Receiver<Option<Instant>>,
    /// Ends when the others have been told that it has ended.
    pub part: JoinHandle<()>,
    /// Its store, for others to use.
    pub store: Option<axum::Router>,
}

impl Joining {
    /// Takes part until the router has `ended`.
    pub(crate) fn join(self, control: &Arc<ControlPlane>, ended: watch::Receiver<bool>) -> Joined {
        control.introduce();
        let served = match &self.keeper {
            Keeper::Own(own) => Some(served::routes(Arc::clone(own))),
            Keeper::Other(_) => None,
        };
        let store = self.membership().store;
        Joined {
            store: served,
            ..self.join_by(store, control, ended)
        }
    }

    pub(crate) fn membership(&self) -> invalidation::Membership {
        invalidation::Membership {
            store: match &self.keeper {
                Keeper::Own(own) => Arc::clone(own) as _,
                Keeper::Other(store) => Arc::clone(store),
            },
            prefix: self.terms.prefix.clone(),
            process: self.terms.id.clone(),
            on_partition: self.terms.on_partition,
            lost_router_after: self.terms.lost_router_after,
        }
    }

    fn join_by(
        self,
        store: Arc<dyn Store>,
        control: &Arc<ControlPlane>,
        ended: watch::Receiver<bool>,
    ) -> Joined {
        let on_partition = self.terms.on_partition;
        let control = Arc::clone(control);
        let membership = ClusterLoop::new(store, self.terms, Arc::clone(&control), self.cluster, self.events);
        let in_touch = membership.in_touch();
        tokio::spawn(stay_in_touch(control, in_touch.clone(), on_partition));
        Joined {
            in_touch,
            part: tokio::spawn(membership.run(ended)),
            store: None,
        }
    }
}
