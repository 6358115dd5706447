//! What the tasks of a running member share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use admin_api::member::Member;
use decisions::membership::{Entry, Survey};
use decisions::role::Presence;
use parking_lot::Mutex;
use placement::transition::ResizeRecord;
use tokio::sync::watch;

use super::identity::{Identity, POOL, addresses_of};
use super::neighbours::Surveyor;
use super::pauses::Pauses;
use crate::Control;
use crate::shared::Shared;
use proxy::upstream::own_server::OwnServer;

/// A running member.
pub struct Membership {
    pub(super) shared: Arc<Shared>,
    pub(super) control: Control,
    pub(super) presence: watch::Sender<Presence>,
    pub(super) surveyor: Surveyor,
    pub own_server: Option<Arc<dyn OwnServer>>,
    written_join: Vec<String>,
    /// The addresses that `--join` had at the last lookup.
    pub(super) join: Mutex<Vec<Entry>>,
    /// The loop takes it.
    pub(super) identity: Mutex<Option<Identity>>,
    /// Held by `hearth init`.
    pub(super) founding: tokio::sync::Mutex<()>,
    pub(super) pauses: Pauses,
    pub(super) is_stopping: AtomicBool,
    /// The servers that answered when an operator let this member serve in a minority.
    pub(super) alone_with: Mutex<Option<BTreeSet<String>>>,
}

impl Membership {
    pub(crate) fn new(identity: Identity, shared: Arc<Shared>, control: Control) -> Arc<Self> {
        Arc::new(Self {
            shared,
            control,
            presence: identity.presence.clone(),
            surveyor: identity.surveyor.clone(),
            own_server: identity.own_server.clone(),
            written_join: identity.wishes.join.clone(),
            join: Mutex::new(identity.join.clone()),
            pauses: Pauses::new(),
            is_stopping: AtomicBool::new(false),
            alone_with: Mutex::new(identity.saved.alone_with.clone()),
            identity: Mutex::new(Some(identity)),
            founding: tokio::sync::Mutex::default(),
        })
    }

    pub fn own(&self) -> Member {
        self.presence.borrow().member.clone()
    }

    pub const fn token(&self) -> Option<&service::admin::Token> {
        self.surveyor.token()
    }

    /// Looks up the names of `--join`, and asks those machines and the `known` ones.
    pub(super) async fn survey(&self, known: BTreeSet<String>) -> Survey {
        let join = self.surveyor.resolve(&self.written_join).await;
        self.shared
            .role
            .iter()
            .for_each(|role| role.note_named(addresses_of(&join)));
        self.join.lock().clone_from(&join);
        self.surveyor.survey(&self.own(), &join, known).await
    }

    /// The servers by which the router places keys, also without its coordinator.
    pub(super) fn ring(&self) -> Option<ResizeRecord> {
        self.shared
            .proxy
            .cluster
            .as_ref()?
            .rings
            .lock()
            .get(POOL)
            .cloned()
    }

    /// Whether the last records had a running router of 0.5.0 or older.
    pub(super) fn has_earlier_release(&self) -> bool {
        let cluster = self.shared.proxy.cluster.as_ref();
        cluster.is_some_and(|cluster| cluster.view.lock().too_old().next().is_some())
    }
}
