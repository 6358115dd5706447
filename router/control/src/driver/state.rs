//! The state of the control loop, which applies changes of configuration and servers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use coordination::Term;
use coordination::records::{DesiredState, View};
use coordination::store::Store;
use decisions::serving::{self, Event, Serving};
use decisions::{Deployment, Job, Observed, Outcome, Predecessors, Settings, Timers};
use discovery::table::Query;
use host::disk::Disk;
use invalidation::{Hold, Peers};
use servers::clock;
use servers::health::eject::Ejector;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{error, warn};

use crate::admin_requests::AdminRequests;
use crate::builder::Builder;
use crate::copy_keys::Allowance;
use crate::delayed_flush::FlushTimer;
use crate::entries::Entries;
use crate::error::ChangeError;
use crate::job_table::{self, JobTable};
use crate::layout::Layout;
use crate::machines::{Compared, InUse, Inquiry, Narrowed};
use crate::moved_keys::MovedKeys;
use crate::other_routers::OtherRouters;
use crate::progress_log::progress;
use crate::refills::Refills;
use crate::regained::{Bypassed, RouteHistory};
use crate::shared::Shared;
use crate::sources::Sources;
use crate::workers::Workers;
use proxy::route::config::definition::{Definition, WrittenLists};
use proxy::route::tree::Config;
use proxy::server_lists::PublishedList;

/// Where a router stores its pool records (server lists and change phases): the record store and the state
/// directory.
pub struct Place {
    pub settings: Settings,
    pub store: Arc<dyn Store>,
    pub disk: Disk,
    /// The state directory, from `--state`.
    pub directory: Option<PathBuf>,
}

/// The write to the record store that is in progress.
pub(super) enum Written {
    Record,
    /// A requested server list for a pool.
    DesiredState(String, Box<DesiredState>),
    /// A request to refill a server with items from the other replicas. Holds the pool's name and the
    /// server's address.
    Refill(String, String),
}

/// The router's own configuration: its file or command line, plus the server lists set through its admin API.
pub(super) struct Own {
    /// A hash of the configuration file or command line, without changes made through the admin API.
    pub source: String,
    /// The pools as the file or command line lists them.
    pub written: BTreeMap<String, decisions::Pool>,
    /// The text of these lists, which shows whether the next version has edited them.
    pub written_lists: WrittenLists,
    pub config: Config,
    pub layout: Layout,
}

/// What the router knows of the machines behind host names.
#[derive(Default)]
pub(super) struct Hosts {
    pub in_use: InUse,
    pub inquiry: Inquiry,
}

impl Hosts {
    pub(super) fn is_moving(&self) -> bool {
        self.in_use.is_waiting() || self.inquiry.addresses().next().is_some()
    }
}

/// The tasks that the driver has started, by the kind of their results.
#[derive(Default)]
pub(super) struct Tasks {
    pub jobs: JoinSet<(Job, Outcome)>,
    pub comparisons: JoinSet<Compared>,
    pub narrowings: JoinSet<Narrowed>,
    /// Finds the names of the servers that refuse connections.
    pub refusal_check: JoinSet<BTreeSet<String>>,
}

/// The [lines](coordination::LINE) of the records, if the coordinator is one of the routers.
#[derive(Default)]
pub(super) struct Lines {
    /// That of the last view.
    pub stored: Option<Term>,
    /// That of the records in use.
    pub followed: Option<Term>,
}

impl Lines {
    pub(super) fn differ(&self) -> bool {
        self.stored.is_some() && self.followed.is_some() && self.stored != self.followed
    }
}

/// Whether the state file is current.
pub(super) struct StateFile {
    pub is_unsaved: bool,
    /// Why the last write has failed.
    pub error: Option<String>,
    pub list: PublishedList,
}

pub struct Driver {
    pub(super) shared: Arc<Shared>,
    pub(super) place: Place,
    pub(super) deployment: Deployment,
    pub(super) workers: Workers,
    pub(super) builder: Builder,
    pub(super) own: Own,
    /// The key placement in use. It differs from that of the router's own configuration while a switch waits
    /// for other routers or for servers.
    pub(super) layout: Layout,

    pub(super) view: Arc<View>,
    pub(super) lines: Lines,
    pub(super) predecessors: Predecessors,
    pub(super) seen: Observed,
    pub(super) timers: Timers,
    pub(super) peers: Peers,
    pub(super) stranded: Option<super::stranded::Stranded>,
    pub(super) written: Option<Written>,
    /// The earliest time for the next control action after one has failed.
    pub(super) rests_until: Option<Instant>,
    /// Whether the configuration in use must be rebuilt, because DNS results, ejected servers or the router's
    /// own configuration have changed.
    pub(super) is_stale: bool,
    /// Whether requests that began under an earlier configuration may still be in flight.
    pub(super) is_confirming: bool,

    pub(super) serving: Serving,
    pub(super) started: Instant,
    /// Since when the servers have shown newer records than the coordinator.
    pub(super) lacks_records_since: Option<Instant>,
    /// Whether the gate has been open in this process, and whether a request to the store has failed in it.
    pub(super) has_served: bool,
    pub(super) has_store_failed: bool,
    pub(super) moved: MovedKeys<Hold>,
    pub(super) history: RouteHistory,
    /// What the other routers knew of earlier routes when this one joined them.
    pub(super) bypassed_by_others: Vec<Bypassed>,
    pub(super) flush: FlushTimer,
    pub(super) requests: AdminRequests,
    pub(super) sources: Sources,
    pub(super) ejector: Ejector,
    pub(super) hosts: Hosts,
    pub(super) entries: Entries,
    pub(super) jobs: JobTable<AbortHandle>,
    pub(super) refills: Refills,

    pub(super) tasks: Tasks,
    /// The connections and the rate that all jobs share when they copy.
    pub(super) allowance: Arc<Allowance>,
    /// The DNS names of servers that appear only in a change that has not begun.
    pub(super) names_of_next_change: BTreeSet<Query>,
    pub(super) file: StateFile,
}

impl Driver {
    /// When this router's coordinator session expires. Until then, other routers wait for it before they change
    /// servers. `None` without a valid session.
    pub(super) fn in_touch_until(&self) -> Option<Instant> {
        serving::in_touch_until(&self.seen, clock::now())
    }

    pub(super) fn set_has_records(&mut self, has_records: bool) {
        let event = if has_records {
            Event::GotRecords
        } else {
            Event::LostRecords
        };
        self.serving.on(event, clock::now());
    }

    /// The configuration that supplies the routes: the router's own, or the previous one while a switch of
    /// routes is waiting.
    pub(super) fn base(&self) -> Definition {
        let has_offer = !self.layout.places_like(&self.own.layout);
        match self.builder.earlier.last() {
            Some(earlier) if has_offer && self.serving.has_records() => earlier.clone(),
            _ => self.own.config.definition.clone(),
        }
    }

    pub(super) fn other_routers(&self) -> OtherRouters<'_> {
        OtherRouters::new(&self.view, &self.peers)
    }

    pub(super) fn has_failed(&self, job: &Job) -> bool {
        job_table::has_failed(&self.seen, job)
    }

    /// The latest requested server list for `pool`, if that request is still outstanding.
    pub(super) fn open_request(&self, pool: &str) -> Option<&DesiredState> {
        decisions::requests::open_request(&self.view, &self.seen, pool)
    }

    /// Whether names stay at their machines. A single router that migrates no items follows DNS at once.
    pub(super) fn keeps_names(&self) -> bool {
        (self.deployment.has_peers || !self.shared.proxy.settings.warm_for.is_zero())
            && !host::without(host::Rule::RoutersAgreeOnMachines)
    }

    /// Records why the router cannot take part in its cluster, and logs when that begins and ends.
    pub(super) fn set_trouble(&self, trouble: Option<String>) {
        let Some(cluster) = &self.shared.proxy.cluster else {
            return;
        };
        let role = self.shared.role.as_ref();
        let is_founding = *cluster.trouble.lock() != trouble && self.shared.is_founding();
        let mut known = cluster.trouble.lock();
        match (&*known, &trouble) {
            // A member without a cluster logs that in its own words.
            (None, Some(_)) if is_founding && role.is_some_and(|role| role.coordinator().is_none()) => {}
            (None, Some(why)) => warn!(why, "this router cannot take part in its cluster"),
            (Some(_), None) => progress!(is_founding; "the coordinator can be reached again"),
            _ => {}
        }
        *known = trouble;
    }

    pub(super) fn add_notes(&mut self, notes: impl IntoIterator<Item = String>) {
        for note in notes {
            if self.requests.add_note(&note) {
                warn!(note, "resize");
            }
        }
    }

    /// Records why the router cannot use its configuration. The next one that it uses ends this.
    pub(super) fn cannot_apply(&self, error: &ChangeError) {
        let why = error.to_string();
        if self
            .shared
            .proxy
            .status
            .lock()
            .apply_error
            .replace(why.clone())
            .as_ref()
            != Some(&why)
        {
            error!(why, "the router cannot use its configuration now");
        }
    }
}

/// Logs that the configuration file was rejected, and records the error in the configuration status.
pub(crate) fn report_failure(shared: &Shared, error: &ChangeError) {
    let why = error.to_string();
    error!(
        why,
        "the configuration has an error: the router keeps using the old one"
    );
    let mut status = shared.proxy.status.lock();
    status.failures += 1;
    status.last_attempt_unix = clock::unix().as_secs();
    status.last_error = Some(why);
}

/// Records that the configuration file was accepted.
pub(super) fn report_success(shared: &Shared) {
    let mut status = shared.proxy.status.lock();
    let now = clock::unix().as_secs();
    status.last_attempt_unix = now;
    status.last_success_unix = now;
    status.last_error = None;
}
