//! What has to happen before another list of servers is used, so that no server answers with what it has from before: see
//! [`stale_servers`] for the rules and [`delete`] for the work.

mod delete;
pub(crate) mod own_keys;
mod renamed_servers;
mod shared_servers;
mod stale_servers;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;
use servers::clock;
use servers::key_list::{self, InspectError};
use servers::proxy::{self, ServerKind};
use servers::run_all::run_all;
use servers::server::Server;
use servers::tls::Tls;
use tracing::{info, warn};

use crate::route::pool::hash::ring::KeyRing;
use crate::route::tree::Config;
use crate::server_lists::config_history::ConfigHistory;
use crate::server_lists::other_routers;
pub(crate) use delete::Pace;
pub(crate) use own_keys::OwnKeys;
pub(crate) use renamed_servers::Renames;
use stale_servers::{Cleaning, Ended, Needs, StaleServers};

/// How long a server is left alone that could not be reached, or would not be cleaned, while no change needs it.
const UNREACHED_REST: Duration = Duration::from_secs(10);
const REFUSED_REST: Duration = Duration::from_secs(600);

/// Longer than the second in which memcached may keep an item from a `flush_all`.
const WHOLE_SECOND: Duration = Duration::from_millis(1100);

/// Whether a change may do what looks like a mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Safety {
    /// What a server has that this router has never had may be somebody else's; one that does not answer is not let in; and
    /// many do not go at once.
    Checked,
    /// Somebody has said that all that is meant: `"force": true`.
    Forced,
}

/// Changes of servers: what they have left to do, and what was done.
#[derive(Debug)]
pub(crate) struct OldValues {
    stale: Mutex<StaleServers>,
    /// The names of the servers that are cleaned now.
    cleaning: Mutex<BTreeSet<String>>,
    /// What an operator has to know of the last change.
    notes: Mutex<BTreeSet<String>>,
    /// What was used before, if that outlives the router.
    history: Option<Arc<ConfigHistory>>,
    /// Times a server was cleaned.
    pub cleaned: AtomicU64,
    /// Keys that this router may delete on servers.
    own_keys: OwnKeys,
}

/// How a cleaning went.
enum Cleaned {
    /// So many keys were deleted one by one.
    Deleted(u64),
    /// It is a proxy: what it answers with is other servers'.
    Proxy,
    /// It was left as it is, since another program has so many keys there.
    Shared(u64),
}

/// What an operator has to know of a server with so many items of `others`.
fn shared_server(name: &str, others: u64) -> String {
    format!(
        "{name} has at least {others} items that this router did not store: another program seems to use it too. The router deletes its \
         old values when {name} gets keys back. This may delete items of the other program. To prevent it, list the prefixes of your \
         own keys with --own-keys"
    )
}

/// Has a server forget what it should not have.
async fn clean_one(cleaning: &Cleaning, pace: Pace, tls: &Tls) -> Result<Cleaned, InspectError> {
    if proxy::kind(&cleaning.server, tls).await? == ServerKind::Proxy {
        return Ok(Cleaned::Proxy);
    }
    if cleaning.is_limited() {
        return delete::clean(cleaning, pace, tls).await.map(Cleaned::Deleted);
    }
    match shared_servers::sample(cleaning, tls).await {
        Ok(sample) if sample.is_shared() => {
            if pace == Pace::Leisure && !cleaning.is_awaited() {
                return Ok(Cleaned::Shared(sample.strays));
            }
            warn!(
                server = cleaning.server.name,
                "another program uses this server too: the router deletes only keys that its own hash placed there"
            );
            let by_list = cleaning.clone().by_list();
            delete::clean(&by_list, pace, tls).await.map(Cleaned::Deleted)
        }
        // Whoever does not list its keys can still be emptied.
        Ok(_) | Err(InspectError::Refused(_)) => {
            delete::clean(cleaning, pace, tls).await.map(Cleaned::Deleted)
        }
        Err(error) => Err(error),
    }
}

/// How many items a server has that this router knows nothing about. Behind a proxy there are none that matter.
async fn unknown_items(server: &Server, tls: &Tls) -> io::Result<u64> {
    if proxy::kind(server, tls).await? == ServerKind::Proxy {
        return Ok(0);
    }
    let items = key_list::items(server, tls).await?;
    // What other routers say of themselves is no item of anybody's.
    match items {
        0 => Ok(0),
        items => Ok(items - u64::from(other_routers::has_record(server, tls).await?)),
    }
}

/// The keys of a server that all routers of a cluster use.
#[derive(Debug, Default)]
pub(crate) struct Belongings {
    /// Those that it keeps; none of them without a ring.
    pub owns: Option<Arc<KeyRing>>,
    /// Those that it may have got besides; any, if that is not known.
    pub placed_by: Option<Vec<Arc<KeyRing>>>,
}

impl Belongings {
    /// It keeps what `owns` gives it, and may have any other key.
    pub(crate) const fn unknown_but(owns: Option<Arc<KeyRing>>) -> Self {
        let placed_by = None;
        Self { owns, placed_by }
    }
}

/// What became of the old values on a server.
pub(crate) enum Deletion {
    /// They are deleted.
    Done,
    /// The server refuses the commands for it; with a sentence for people.
    Refused(String),
}

impl Deletion {
    /// An error if old values may be left.
    pub(crate) fn done(self) -> Result<(), String> {
        match self {
            Self::Done => Ok(()),
            Self::Refused(why) => Err(why),
        }
    }
}

impl OldValues {
    /// Those of a router that may delete only `own_keys`. It learns from the `history` what servers may have from before its start.
    pub(crate) fn new(history: Option<Arc<ConfigHistory>>, own_keys: OwnKeys) -> Self {
        Self {
            own_keys,
            history,
            stale: Mutex::default(),
            cleaning: Mutex::default(),
            notes: Mutex::default(),
            cleaned: AtomicU64::new(0),
        }
    }

    /// Does what has to be done before a router that starts uses `config`; `check` reads what it used before. Gives back what
    /// was used before the last change: if it was killed, it may have been in the middle of that one.
    pub(crate) fn start(
        &self,
        config: &Config,
        check: impl Fn(Value) -> Option<Config>,
        tls: &Tls,
    ) -> io::Result<Option<Config>> {
        let Some(history) = &self.history else {
            return Ok(None);
        };
        let before: Vec<Config> = history.configurations().into_iter().filter_map(check).collect();
        for pair in before.windows(2) {
            self.take_note(&pair[0], &pair[1]);
        }
        let last = before.last().unwrap_or(config);
        self.prepare(last, config, Safety::Checked, tls)?;
        self.changed(last, config);
        Ok(before.into_iter().nth_back(1))
    }

    /// Does what has to be done before `new` takes the place of `old`; waits for it. Gives back the names of servers that
    /// join a pool and do not answer.
    pub(crate) fn prepare(
        &self,
        old: &Config,
        new: &Config,
        safety: Safety,
        tls: &Tls,
    ) -> io::Result<BTreeSet<String>> {
        let renames = Renames::between(old, new);
        let renamed = renames.applied(old);
        let old: &Config = &renamed;
        let Needs {
            mut cleanings,
            strangers: unknown,
        } = {
            // Only for a look: the change may yet be put off.
            let mut unclean = self.stale.lock().clone();
            unclean.rename(&renames);
            unclean.before(old, new)
        };
        self.notes.lock().clear();
        let joining = old.joining(new);
        let mut absent = BTreeSet::new();
        let looks = unknown.into_iter().map(|server| {
            let tls = tls.clone();
            async move { (unknown_items(&server, &tls).await, server) }
        });
        for (items, server) in run_all(looks)? {
            match (items, safety) {
                (Ok(0), _) => {}
                (Ok(_), Safety::Forced) => cleanings.push(Cleaning::of_everything(server, clock::now())),
                (Ok(items), Safety::Checked) => self.note(format!(
                    "{} has {items} items that this router did not store. They may be old, unless another router has just stored \
                     them. To empty the server, remove it and add it again",
                    server.name
                )),
                (Err(error), _) => {
                    self.note(format!("{} does not answer: {error}", server.name));
                    absent.extend(joining.contains(&server.name).then(|| server.name.clone()));
                }
            }
        }
        let names = cleanings.iter().map(|cleaning| cleaning.server.name.clone());
        *self.cleaning.lock() = names.collect();
        let done = self.clean(cleanings, Pace::Hurry, tls);
        self.cleaning.lock().clear();
        for cleaning in done? {
            self.stale.lock().ended(&cleaning, Ended::Lost);
            let name = &cleaning.server.name;
            absent.extend(joining.contains(name).then(|| name.clone()));
        }
        Ok(absent)
    }

    /// A change to `new` has begun: a router that starts from here on has to know.
    pub(crate) fn begins(&self, new: &Config) {
        if let Some(history) = &self.history {
            history.add(&new.definition.to_json(), true);
        }
    }

    /// Servers are in use that have missed writes: nobody may ask them before they have been emptied.
    pub(crate) fn lose(&self, servers: Vec<Arc<Server>>) {
        let now = clock::now();
        let mut unclean = self.stale.lock();
        for server in servers {
            unclean.ended(&Cleaning::of_everything(server, now), Ended::Lost);
        }
    }

    /// Cleans servers of `config`, which is in use, that no change waits for. While servers `change`, those that still have
    /// keys keep what others may want to copy.
    pub(crate) fn tidy(&self, config: &Config, change: bool, tls: &Tls) -> io::Result<()> {
        let now = clock::now();
        let mut cleanings = self.stale.lock().at_leisure(config, now);
        cleanings.retain(|cleaning| quiet_at(cleaning) <= now && (!change || cleaning.is_of_everything()));
        for cleaning in self.clean(cleanings, Pace::Leisure, tls)? {
            let rest = if cleaning.is_of_everything() {
                Duration::ZERO
            } else {
                UNREACHED_REST
            };
            let rests_until = clock::now() + rest;
            self.stale
                .lock()
                .ended(&cleaning, Ended::Unreached { rests_until });
        }
        Ok(())
    }

    /// Whether [`Self::tidy`] has anything to do.
    pub(crate) fn is_due(&self) -> bool {
        self.stale.lock().is_due(clock::now())
    }

    /// Takes note that `new` has taken the place of `old`.
    pub(crate) fn changed(&self, old: &Config, new: &Config) {
        self.take_note(old, new);
        if let Some(history) = &self.history {
            history.add(&new.definition.to_json(), self.stale.lock().count() > 0);
        }
    }

    fn take_note(&self, old: &Config, new: &Config) {
        let renames = Renames::between(old, new);
        let mut unclean = self.stale.lock();
        unclean.rename(&renames);
        unclean.changed(&renames.applied(old), new, clock::now());
    }

    /// Whether one of `servers` is a proxy: keys are then neither copied nor deleted when servers change.
    pub(crate) fn have_proxies(servers: Vec<Arc<Server>>, tls: &Tls) -> bool {
        let looks = servers.into_iter().map(|server| {
            let tls = tls.clone();
            async move { proxy::is_proxy(&server, &tls).await }
        });
        run_all(looks).is_ok_and(|found| found.contains(&true))
    }

    /// Cleans servers, all at the same time; gives back those that could not be reached.
    fn clean(&self, cleanings: Vec<Cleaning>, pace: Pace, tls: &Tls) -> io::Result<Vec<Cleaning>> {
        let own_keys = &self.own_keys;
        let work = cleanings.into_iter().map(|cleaning| {
            let (cleaning, tls) = (cleaning.limited_to(own_keys), tls.clone());
            async move {
                let rest = quiet_at(&cleaning).saturating_duration_since(clock::now());
                tokio::time::sleep(rest).await;
                (clean_one(&cleaning, pace, &tls).await, cleaning)
            }
        });
        let mut unreached = Vec::new();
        for (outcome, cleaning) in run_all(work)? {
            let name = &cleaning.server.name;
            match outcome {
                Ok(Cleaned::Proxy) => {
                    info!(
                        server = name,
                        "this server is a proxy: the servers behind it are not changed"
                    );
                    self.stale.lock().ended(&cleaning, Ended::Clean);
                }
                Ok(Cleaned::Shared(others)) => {
                    self.note(shared_server(name, others));
                    let rests_until = clock::now() + REFUSED_REST;
                    self.stale.lock().ended(&cleaning, Ended::Refused { rests_until });
                }
                Ok(Cleaned::Deleted(deleted)) => {
                    let emptied = cleaning.is_of_everything();
                    info!(server = name, deleted, emptied, "server cleaned");
                    self.cleaned.fetch_add(1, Ordering::Relaxed);
                    self.stale.lock().ended(&cleaning, Ended::Clean);
                }
                Err(refused @ InspectError::Refused(_)) => {
                    self.note(format!(
                        "cannot delete old values from {name}, so clients may read them when it gets keys back: {refused}"
                    ));
                    let rests_until = clock::now() + REFUSED_REST;
                    self.stale.lock().ended(&cleaning, Ended::Refused { rests_until });
                }
                Err(InspectError::Unreachable(_)) => unreached.push(cleaning),
            }
        }
        Ok(unreached)
    }

    /// Has a server delete what it does not own, whichever router had it put there. Waits.
    pub(crate) fn clean_for_all(
        &self,
        server: Arc<Server>,
        keys: Belongings,
        pace: Pace,
        tls: &Tls,
    ) -> Result<Deletion, String> {
        let (name, tls) = (server.name.clone(), tls.clone());
        let mut cleaning = match keys.owns {
            Some(ring) => Cleaning::of_all_but(server, ring, clock::now()),
            None => Cleaning::of_everything(server, clock::now()),
        };
        let is_known = keys.placed_by.is_some();
        if let Some(rings) = keys.placed_by {
            cleaning = cleaning.placed_by(rings);
        }
        let cleaning = cleaning.limited_to(&self.own_keys);
        let work = async move {
            if cleaning.is_of_everything() {
                // Some memcacheds keep from a `flush_all` what was stored in the second of its arrival.
                tokio::time::sleep(WHOLE_SECOND).await;
            }
            if is_known {
                return clean_one(&cleaning, pace, &tls).await;
            }
            match proxy::kind(&cleaning.server, &tls).await? {
                ServerKind::Proxy => Ok(Cleaned::Proxy),
                ServerKind::Cache => delete::clean(&cleaning, pace, &tls).await.map(Cleaned::Deleted),
            }
        };
        let cleaned = run_all([work].into_iter()).map_err(|error| error.to_string())?;
        for outcome in cleaned {
            let deleted = match outcome {
                Ok(Cleaned::Deleted(deleted)) => deleted,
                Ok(Cleaned::Proxy) => 0,
                Ok(Cleaned::Shared(others)) => {
                    let note = shared_server(&name, others);
                    self.note(note.clone());
                    return Ok(Deletion::Refused(note));
                }
                Err(InspectError::Refused(why)) => {
                    return Ok(Deletion::Refused(format!(
                        "{name} does not list its keys ({why}), so old values cannot be deleted there"
                    )));
                }
                Err(error) => return Err(format!("cannot delete old values from {name}: {error}")),
            };
            info!(server = name, deleted, "server cleaned for the cluster");
            self.cleaned.fetch_add(1, Ordering::Relaxed);
        }
        Ok(Deletion::Done)
    }

    /// Whether most of what a server has is its own by `ring`; an error that says what to do if it is not: then it is hardly
    /// what clients of this cluster put there.
    pub(crate) fn expect_its_own(
        &self,
        server: &Arc<Server>,
        ring: &Arc<KeyRing>,
        tls: &Tls,
    ) -> Result<(), String> {
        let (name, tls) = (server.name.clone(), tls.clone());
        let cleaning = Cleaning::of_all_but(Arc::clone(server), Arc::clone(ring), clock::now());
        let cleaning = cleaning.limited_to(&self.own_keys);
        let look = async move {
            match proxy::kind(&cleaning.server, &tls).await? {
                ServerKind::Proxy => Ok((0, 0)),
                ServerKind::Cache => delete::survey(&cleaning, &tls).await,
            }
        };
        match run_all([look].into_iter()).map(|mut found| found.pop()) {
            Ok(Some(Ok((foreign, all)))) if foreign * 2 > all => Err(format!(
                "{foreign} of {all} items of {name} do not belong there: it may be the server of another cluster. To delete them, \
                 send POST /topology with the same servers and \"force\": true"
            )),
            // What it does not list is not deleted either.
            Ok(Some(Ok(_) | Err(InspectError::Refused(_))) | None) => Ok(()),
            Ok(Some(Err(error))) => Err(format!("cannot delete old values from {name}: {error}")),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Whether a server that the cluster has never had is empty; an error that says what to do if it is not.
    pub(crate) fn expect_empty(&self, server: &Arc<Server>, tls: &Tls) -> Result<(), String> {
        let (name, server, tls) = (server.name.clone(), Arc::clone(server), tls.clone());
        let look = async move { unknown_items(&server, &tls).await };
        match run_all([look].into_iter()).map(|mut items| items.pop()) {
            Ok(Some(Ok(0)) | None) => Ok(()),
            Ok(Some(Ok(items))) => Err(format!(
                "{name} has {items} items that do not belong to this cluster. To empty it, send POST /topology with \"force\": true"
            )),
            Ok(Some(Err(error))) | Err(error) => Err(format!("{name} does not answer: {error}")),
        }
    }

    /// The names of the servers of `config` that nobody may ask until they have been emptied.
    pub(crate) fn lost(&self, config: &Config) -> BTreeSet<String> {
        self.stale.lock().lost(config)
    }

    fn note(&self, note: String) {
        warn!(note, "change of servers");
        self.notes.lock().insert(note);
    }

    /// What an operator has to know of the last change.
    pub(crate) fn notes(&self) -> BTreeSet<String> {
        self.notes.lock().clone()
    }

    /// The servers that a change waits for.
    pub(crate) fn cleaning(&self) -> BTreeSet<String> {
        self.cleaning.lock().clone()
    }

    /// How many servers in use may hold values of keys that they do not own.
    pub(crate) fn unclean(&self) -> usize {
        self.stale.lock().count_in_use()
    }
}

/// When nothing is under way any more to a server that a change took keys from; and a whole second later, as some
/// memcacheds keep from a `flush_all` what was stored in the second of its arrival.
fn quiet_at(cleaning: &Cleaning) -> Instant {
    cleaning.since + cleaning.server.server_timeout.max(Duration::from_secs(1)) + Duration::from_secs(1)
}
