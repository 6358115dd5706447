//! Moves the role: steps down, takes it, and hands it over. Each move holds the [turn](Role::turn).

use std::io;
use std::sync::Arc;

use coordination::Origin;
use coordination::own::Own;
use coordination::own::table::Table;
use coordination::store::Store as _;
use decisions::role::{self, Claim, Heard, Holdings, Newest, Obstacle};
use futures_util::future::join_all;
use servers::clock;
use tracing::warn;

use super::file::Saved;
use super::state::{Contact, Role, Seat, digest, unix_ms};
use crate::progress_log::progress;

/// What the file holds, as the guard of the turn has it.
pub(super) type Written = Option<Saved>;

pub(super) fn why_not(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::EarlierRelease(router) => format!(
            "the router {router} is of an earlier release, and could not follow a new coordinator: upgrade or stop it first"
        ),
        Obstacle::OtherCluster(name) => format!(
            "the routers of the cluster {name:?} use the same coordinator, and could not follow a new one: give them a coordinator of their own first"
        ),
    }
}

impl Role {
    pub(super) async fn save(&self, written: &mut Written) -> io::Result<()> {
        let saved = self.state.lock().saved.clone();
        if let Some(directory) = self.setup.directory.as_deref()
            && written.as_ref() != Some(&saved)
        {
            saved.write(&self.setup.disk, directory).await?;
            let had_store = written
                .replace(saved.clone())
                .is_some_and(|before| before.held.is_some());
            if had_store && saved.held.is_none() {
                self.table_file.remove().await;
            }
        }
        Ok(())
    }

    /// Makes `claim` the one that the router follows. If it had the role, returns its final table.
    pub(super) async fn follow(&self, claim: Option<Claim>, via: Option<String>) -> Option<Table> {
        let seat = self.seat();
        let before = {
            let mut state = self.state.lock();
            state.office = None;
            let saved = &mut state.saved;
            saved.held.take_if(|held| Some(&*held) != claim.as_ref());
            saved.via.clone_from(&via);
            std::mem::replace(&mut saved.claim, claim.clone())
        };
        self.send_to(via.as_deref(), claim.as_ref());
        self.leave_former_group().await;
        let coordinator = claim.as_ref().map(|claim| &claim.name);
        let term = claim.as_ref().map(|claim| claim.term.number);
        let Seat::Here(own, _) = seat else {
            if before
                .as_ref()
                .is_some_and(|before| before.router == self.setup.router && before.group.is_none())
            {
                warn!(
                    coordinator,
                    term, "another router has become the coordinator meanwhile: this router follows it"
                );
            } else if via != self.setup.address {
                progress!(
                    before.is_some_and(|before| Some(&before.name) == coordinator) && self.is_new();
                    coordinator,
                    address = via,
                    term,
                    "this router follows the coordinator"
                );
            }
            return None;
        };
        warn!(coordinator, term, "this router is no longer the coordinator");
        self.state.lock().leads_since_unix_ms = None;
        let table = own.close().await;
        let held = &mut self.state.lock().held;
        held.snapshot = table.read(&self.setup.prefix);
        held.read_in = before.map(|claim| claim.term);
        Some(table)
    }

    async fn own_holdings(&self) -> Holdings {
        let seat = self.seat();
        let mut held = self.state.lock().held.clone();
        if let Seat::Here(own, _) = seat {
            held.snapshot = own.read(&self.setup.prefix).await.unwrap_or_default();
            held.read_in = self
                .state
                .lock()
                .saved
                .claim
                .as_ref()
                .map(|claim| claim.term.clone());
        } else if let Some(table) = self.node().and_then(|node| Table::of_parts(&node.records()))
            && table.revision() > held.snapshot.revision
        {
            held.snapshot = table.read(&self.setup.prefix);
            held.read_in = self.own().report.claim.map(|claim| claim.term);
        }
        held
    }

    /// The answer to `POST /coordinator/records`. With a `successor`, this router steps down and sends its whole store.
    pub async fn holdings(&self, successor: Option<Claim>) -> Result<Holdings, String> {
        let Some(successor) = successor else {
            let held = self.own_holdings().await;
            return Ok(Holdings { table: None, ..held });
        };
        if let Some(office) = self.office() {
            if let (Some(_), Some(address)) = (successor.group, &successor.address) {
                return self
                    .yield_office(&office, address)
                    .await
                    .map(|()| Holdings::default());
            }
            // A separate router cannot vote, so the group ends.
            self.dismiss_voters(&office).await?;
        }
        let mut written = self.turn.lock().await;
        let seat = self.seat();
        let claim = self.own().report.claim;
        let is_next = |claim: &Claim| claim.is_of_cluster(&successor) && *claim < successor;
        let (Seat::Here(own, _), true) = (seat, claim.as_ref().is_some_and(is_next)) else {
            return Err(format!(
                "{} is no longer the coordinator: try again",
                self.setup.name
            ));
        };
        let all = own.read("").await.map_err(|error| error.to_string())?;
        if let Some(obstacle) = role::hand_over_obstacle(&all, &self.setup.prefix) {
            return Err(why_not(&obstacle));
        }
        let table = self.follow(Some(successor.clone()), successor.address).await;
        // Without the file, this router still asks the others before it takes the role again.
        let _ = self.save(&mut written).await;
        let held = self.own_holdings().await;
        Ok(Holdings { table, ..held })
    }

    /// The newest records of this router and of those that have answered.
    async fn newest(&self, claim: Option<&Claim>, heard: &Heard) -> Newest {
        let me = self.own().report;
        let asked =
            role::witnesses(&me, claim, heard).map(|witness| self.setup.network.holdings(&witness.via, None));
        let mut asked = Vec::from_iter(asked);
        if host::without(host::Rule::TakeoversCollectRecords) {
            asked.clear();
        }
        let mut all = Vec::from_iter(join_all(asked).await.into_iter().flatten());
        all.push(self.own_holdings().await);
        Newest::of(&all, claim.map(|claim| &claim.term.origin), &self.setup.prefix)
    }

    /// Takes the role that `claim` gives to this router, to its state directory or to its address.
    pub(super) async fn resume(&self, claim: &Claim, heard: &Heard, written: &mut Written) {
        let newest = self.newest(Some(claim), heard).await;
        let me = self.own().report;
        // The original of a copied directory may still write to the same line.
        let is_same_router = claim.router == me.router;
        let claim = claim.resumed(&me, matches!(newest, Newest::Whole(_)));
        match newest {
            Newest::Whole(table) if is_same_router => self.lead(claim, table, written).await,
            newest => {
                warn!(
                    "this router takes the coordinator's place again, with the newest records that the routers have"
                );
                self.begin_line(claim, newest, written).await;
            }
        }
    }

    /// Takes the role that `claim` gives to this state directory, although no router has confirmed that its former one
    /// has ended.
    pub(super) async fn presume(&self, claim: &Claim, heard: &Heard, written: &mut Written) {
        warn!(
            former = claim.name,
            "no other router answers: this router takes the coordinator's place again, with the records of its state directory"
        );
        let newest = self.newest(Some(claim), heard).await;
        let claim = Claim {
            presumed_unix_ms: Some(unix_ms()),
            ..claim.resumed(&self.own().report, false)
        };
        self.state.lock().presumed = Some(claim.term.clone());
        self.begin_line(claim, newest, written).await;
    }

    /// Keeps the role and all records, although a clone has made the claim `presumed`. The clone then follows.
    pub(super) async fn outbid(&self, presumed: &Claim, written: &mut Written) {
        let seat = self.seat();
        let me = self.own().report;
        let Seat::Here(own, _) = seat else {
            return;
        };
        warn!(
            clone = presumed.name,
            "a copy of this router's state directory has taken the coordinator's role: this router keeps it"
        );
        self.seat.send_replace(Seat::Pending);
        self.lead(presumed.resumed(&me, false), own.close().await, written)
            .await;
    }

    /// Takes the role from a coordinator that does not hand over, or founds a cluster if the router knows none.
    pub(super) async fn take_over(&self, heard: &Heard, written: &mut Written) {
        let me = self.own().report;
        let newest = self.newest(me.claim.as_ref(), heard).await;
        let claim = match &me.claim {
            Some(former) => {
                warn!(
                    former = former.name,
                    "this router takes over from the coordinator"
                );
                self.state.lock().deposed = Some((former.router.clone(), clock::now()));
                former.promoted(&me)
            }
            None => {
                let unix_ms = unix_ms();
                let id = format!("{:016x}", host::random::u64());
                role::founding(&me, Origin { unix_ms, id })
            }
        };
        self.begin_line(claim, newest, written).await;
    }

    /// Gets the role and the whole store from the coordinator at `via`. If the reply is lost, a later round finds that
    /// this router has the role, and [resumes](Self::resume) it.
    pub(super) async fn take_from(&self, via: &str, written: &mut Written) -> Result<(), String> {
        let me = self.own().report;
        let former = me.claim.as_ref().ok_or("the coordinator is unknown")?;
        let claim = Claim {
            group: former.group.filter(|_| self.setup.member.is_some()),
            ..former.promoted(&me)
        };
        let held = self.setup.network.holdings(via, Some(claim.clone())).await?;
        if claim.group.is_some() {
            return self.await_office(written).await;
        }
        let table = held.table.ok_or("the coordinator has sent no records")?;
        self.lead(claim, table, written).await;
        Ok(())
    }

    async fn begin_line(&self, claim: Claim, newest: Newest, written: &mut Written) {
        let first = u64::try_from(clock::unix().as_micros()).unwrap_or_default();
        let table = newest.begin_line(&claim.term, &self.setup.prefix, first, clock::now());
        self.state.lock().saved.routers.doubt(clock::unix().as_secs());
        self.lead(claim, table, written).await;
    }

    pub(super) async fn lead(&self, claim: Claim, table: Table, written: &mut Written) {
        let seat = self.seat();
        if let Seat::Here(own, _) = seat {
            self.seat.send_replace(Seat::Pending);
            own.close().await;
        }
        let is_news = {
            let mut state = self.state.lock();
            let is_news = state.saved.held.as_ref() != Some(&claim);
            state.saved.claim = Some(claim.clone());
            state.saved.held = Some(claim.clone());
            state.saved.via = None;
            state.held.table = None;
            state.office = None;
            state.has_news = is_news;
            state.leads_since_unix_ms.get_or_insert_with(unix_ms);
            is_news
        };
        // A store that cannot be saved refuses all writes, and so reports the fault itself.
        if is_news && self.table_file.save(table.clone()).await.is_ok() {
            let _ = self.save(written).await;
        }
        self.leave_former_group().await;
        self.sit(self.table_file.serve(table), &claim);
    }

    pub(super) fn sit(&self, own: Own, claim: &Claim) {
        self.state.lock().contact = Contact::Untried;
        self.seat.send_replace(Seat::Here(Arc::new(own), digest(claim)));
        progress!(self.is_new(); term = claim.term.number, "this router is the coordinator");
        self.wake.notify_one();
    }
}
