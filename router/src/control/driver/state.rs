//! What the driver knows.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use control::{Job, Mode, Observed, Offer, Outcome, Terms, Timers};
use coordination::records::{View, Want};
use coordination::store::{Revision, Store};
use discovery::table::Query;
use host::disk::Disk;
use invalidation::{Hold, Peers};
use servers::clock;
use servers::health::eject::Ejector;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{error, info, warn};

use crate::control::builder::{Builder, Records};
use crate::control::copy_keys::Copying;
use crate::control::doubts::Doubts;
use crate::control::error::ChangeError;
use crate::control::layout::{Layout, Placement};
use crate::control::order::Answer;
use crate::control::workers::Workers;
use crate::route::config::definition::Definition;
use crate::route::tree::Config;
use crate::server_lists::PublishedList;
use crate::shared::Shared;

/// Where a router keeps its records.
pub(crate) struct Place {
    pub terms: Terms,
    pub store: Arc<dyn Store>,
    pub disk: Disk,
    /// `--state`
    pub folder: Option<PathBuf>,
}

/// The write that the link is making.
pub(super) enum Written {
    Record,
    Want(String, Box<Want>),
}

/// The router's own configuration: its file or command line, with the lists that operators have sent to it.
pub(super) struct Own {
    /// The fingerprint of the file or command line alone.
    pub source: String,
    pub config: Config,
    pub layout: Layout,
}

/// An operator who waits until other servers are in use.
pub(super) struct Waiter {
    pub pool: String,
    /// `None` for a pool without a record.
    pub placement: Option<Placement>,
    pub answer: Answer<bool>,
}

/// What the driver knows of a doubt that a server in use has.
pub(super) struct Watched {
    pub version: u64,
    /// When the last request had ended that could store such keys there.
    pub quiet_since: Option<Instant>,
    /// Set while the doubt is due.
    pub hold: Option<Hold>,
}

pub(super) struct Running {
    pub task: AbortHandle,
    /// A copy is not aborted, because it has to give its claims back.
    pub copying: Option<Arc<Copying>>,
    /// The version of the doubt that the server had when a cleaning began.
    pub version: Option<u64>,
}

pub(crate) struct Driver {
    pub(super) shared: Arc<Shared>,
    pub(super) place: Place,
    pub(super) workers: Workers,
    pub(super) builder: Builder,
    pub(super) own: Own,
    /// The layout in use. It differs from the router's own while that waits for other routers or for servers.
    pub(super) layout: Layout,
    /// What operators have said about that waiting change.
    pub(super) offer: Offer,

    pub(super) view: Arc<View>,
    pub(super) seen: Observed,
    pub(super) timers: Timers,
    pub(super) peers: Peers,
    pub(super) is_reachable: bool,
    pub(super) written: Option<Written>,
    /// After an action has failed, the next one waits until then.
    pub(super) rests_until: Option<Instant>,

    /// The router has followed its cluster's records, in this process or an earlier one.
    pub(super) has_records: bool,
    /// The configuration in use is outdated: names, ejections or the router's own configuration have changed.
    pub(super) is_stale: bool,
    /// Requests of an earlier configuration may still be open.
    pub(super) is_confirming: bool,
    /// The switch of routes for which the router holds its clients' requests.
    pub(super) pausing: Option<Revision>,
    /// Until when the gate is open, and from when it may open again without the coordinator.
    pub(super) open_until: Option<Instant>,
    pub(super) looks_until: Option<Instant>,
    /// The records by which the router served without the coordinator, and whether the cluster has not listed it.
    pub(super) served_blind: Option<Records>,
    pub(super) was_unlisted: bool,

    pub(super) doubts: Doubts,
    pub(super) watched: BTreeMap<String, Watched>,
    /// The addresses of servers that hold old values because the router served by outdated records.
    pub(super) astray: BTreeSet<String>,
    /// The addresses of servers that have left, and whose pending deletes go once old requests have ended.
    pub(super) left: Vec<String>,
    pub(super) is_unsaved: bool,
    pub(super) has_failed_to_save: bool,
    pub(super) saved_list: PublishedList,

    pub(super) work: JoinSet<(Job, Outcome)>,
    pub(super) running: BTreeMap<Job, Running>,
    /// The progress of each copy in the current phase.
    pub(super) copies: BTreeMap<Job, Arc<Copying>>,
    /// The names to resolve for servers that only a waiting change has.
    pub(super) wanted_names: BTreeSet<Query>,

    pub(super) waiters: Vec<Waiter>,
    pub(super) notes: BTreeSet<String>,
    /// The names of servers that were told to leave, and how long discovery must not bring them back.
    pub(super) leaving: BTreeMap<String, Instant>,
    pub(super) ejector: Ejector,
    pub(super) discovered_at: Instant,
}

impl Driver {
    pub(super) fn is_alone(&self) -> bool {
        self.place.terms.mode == Mode::Alone
    }

    /// Until when the other routers wait for this one before they change anything.
    pub(super) fn in_touch_until(&self) -> Option<Instant> {
        let session = self.seen.session.filter(|_| self.seen.heard > 0);
        session.map(|(_, ends)| ends).filter(|ends| clock::now() < *ends)
    }

    /// The configuration whose routes are to be used.
    pub(super) fn base(&self) -> Definition {
        let has_offer = self.layout.shape != self.own.layout.shape;
        let earlier = self
            .builder
            .earlier
            .last()
            .filter(|_| has_offer && self.has_records);
        earlier.unwrap_or(&self.own.config.definition).clone()
    }

    /// The list that a pool has last been asked to have, if that request is still open.
    pub(super) fn open_want(&self, pool: &str) -> Option<&Want> {
        let stored = || self.view.wants.get(pool).map(|want| &want.record);
        self.seen.wants.get(pool).or_else(stored)
    }

    /// Records why the router cannot take part in its cluster, and logs when that begins and ends.
    pub(super) fn set_trouble(&self, trouble: Option<String>) {
        let Some(cluster) = &self.shared.cluster else {
            return;
        };
        let mut known = cluster.trouble.lock();
        match (&*known, &trouble) {
            (None, Some(why)) => warn!(why, "cluster"),
            (Some(_), None) => info!("the coordinator can be reached again"),
            _ => {}
        }
        *known = trouble;
    }

    pub(super) fn add_notes(&mut self, notes: impl IntoIterator<Item = String>) {
        for note in notes {
            if self.notes.insert(note.clone()) {
                warn!(note, "change of servers");
            }
        }
    }

    /// Shows the error in the log and in the status.
    pub(super) fn failed(&self, error: ChangeError) -> ChangeError {
        report_failure(&self.shared, &error);
        error
    }
}

/// Shows in the log and in the status that a configuration is not used.
pub(in crate::control) fn report_failure(shared: &Shared, error: &ChangeError) {
    let why = error.to_string();
    error!(
        why,
        "the configuration has an error: the router keeps using the old one"
    );
    let mut status = shared.status.lock();
    status.failures += 1;
    status.last_attempt_unix = clock::unix().as_secs();
    status.last_error = Some(why);
}
