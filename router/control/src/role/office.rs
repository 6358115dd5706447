//! The role of a member that voters have elected, and how a coordinator gets and dismisses voters.
//!
//! ```text
//!                  appoint: founds a group               an election, or a hand-over
//! with a file ───────────────────────────────▶ elected ◀────────────────────────────▶ follower
//!             ◀───────────────────────────────
//!                  dismiss: two members are left
//! ```

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use consensus::{Health, Node, Office};
use coordination::own::Own;
use coordination::own::proposal::{Proposal, Voters};
use coordination::own::table::Table;
use decisions::role::Group;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::moves::Written;
use super::state::{Role, Seat, unix_ms};

/// How long a member waits for an office that it was promised, or has founded.
const ELECTION_MAX: Duration = Duration::from_secs(3);

/// Has the voters save each change, until one fails.
async fn commit_all(office: Arc<Office>, mut proposals: mpsc::Receiver<Proposal>) {
    while let Some(proposal) = proposals.recv().await {
        if office.commit(proposal.table.to_parts()).await.is_err() {
            return;
        }
        proposal.accept();
    }
}

impl Role {
    /// The office of this member while it has the seat by an election.
    pub(crate) fn office(&self) -> Option<Arc<Office>> {
        self.state.lock().office.clone()
    }

    /// Gives the seat to this member for as long as `node` leads.
    pub(super) async fn hold_offices(&self, node: &Node) -> Infallible {
        let mut offices = node.offices();
        loop {
            let _node_has_the_sender = offices.changed().await;
            self.match_office(&mut *self.turn.lock().await).await;
        }
    }

    /// Takes or leaves the seat, as the node's office demands.
    async fn match_office(&self, written: &mut Written) {
        let elected = self
            .node()
            .and_then(|node| Some((node.offices().borrow().clone()?, node)));
        let term_of = |office: &Arc<Office>| office.term();
        if elected.as_ref().map(|(office, _)| term_of(office)) == self.office().as_ref().map(term_of) {
            return;
        }
        self.leave_office(written).await;
        let me = self.report();
        let (Some((office, node)), Some(former), Some(group)) = (elected, &me.claim, self.group()) else {
            return;
        };
        let claim = former.elected(&me, group, office.term());
        let table = Table::of_parts(&node.records()).filter(|_| claim.term >= former.term);
        let Some(table) = table else { return };
        {
            let mut state = self.state.lock();
            state.saved.claim = Some(claim.clone());
            state.saved.via = None;
            state.has_news = true;
            state.leads_since_unix_ms = Some(unix_ms());
            state.office = Some(Arc::clone(&office));
        }
        let (proposals, proposed) = mpsc::channel(1);
        host::spawn(commit_all(Arc::clone(&office), proposed));
        let is_current = Box::new(move || office.is_current());
        self.sit(
            Own::of_leader(
                table,
                Voters {
                    proposals,
                    is_current,
                },
            ),
            &claim,
        );
    }

    /// The member then follows its own former claim, until it learns of the next one.
    pub(super) async fn leave_office(&self, written: &mut Written) {
        if self.office().is_some() {
            self.follow(self.report().claim, self.setup.address.clone()).await;
            let _reported_by_other_files = self.save(written).await;
            self.wake.notify_one();
        }
    }

    /// Takes the seat once this member's node leads.
    pub(super) async fn await_office(&self, written: &mut Written) -> Result<(), String> {
        let mut offices = self.node().ok_or("this member has no vote")?.offices();
        let _is_late = timeout(ELECTION_MAX, offices.wait_for(Option::is_some))
            .await
            .is_err();
        self.match_office(written).await;
        let office = self.office();
        office
            .map(drop)
            .ok_or_else(|| "the voters have not elected this member: try again".to_owned())
    }

    /// Makes the member at `address` a voter, if it is none, and lets it win an election.
    pub(super) async fn yield_office(&self, office: &Office, address: &str) -> Result<(), String> {
        let _one_change = self.appointing.lock().await;
        let (id, voter) = office.enlist(address).await?;
        let (sitting, _) = office.voters();
        if sitting.iter().all(|one| one.id != id) {
            // The next leader drops the voter that is too many.
            let others = sitting.into_iter().map(|one| (one.id, one.voter));
            office.appoint(others.chain([(id, voter)]).collect()).await?;
        }
        office.transfer(id).await;
        Ok(())
    }

    /// Makes the members at `spares` voters, beside the `kept` ones and this member. Without any, the group ends.
    pub(crate) async fn appoint(&self, kept: &[consensus::NodeId], spares: &[String]) -> Result<(), String> {
        let office = match self.office() {
            None if spares.is_empty() => return Ok(()),
            None => return self.found_group().await,
            Some(office) if kept.is_empty() && spares.is_empty() => {
                return self.dismiss_voters(&office).await;
            }
            Some(office) => office,
        };
        let _one_change = self.appointing.lock().await;
        let (sitting, _) = office.voters();
        let stay = (sitting.into_iter()).filter(|one| one.health == Health::Leader || kept.contains(&one.id));
        let mut voters = BTreeMap::from_iter(stay.map(|one| (one.id, one.voter)));
        for address in spares {
            let (id, voter) = office.enlist(address).await?;
            voters.insert(id, voter);
        }
        office.appoint(voters).await
    }

    /// Moves the records from the file into a new group, whose only voter is this member. Others can join it once they
    /// follow its claim.
    async fn found_group(&self) -> Result<(), String> {
        let mut written = self.turn.lock().await;
        let me = self.report();
        let (Seat::Here(own, _), Some(former), Some(setup), None) =
            (self.seat(), me.claim.clone(), self.setup.for_node(), self.group())
        else {
            return Err("this member is no longer the coordinator".to_owned());
        };
        let group = Group {
            id: host::random::u64(),
            founded_in: former.term.number,
        };
        self.seat.send_replace(Seat::Pending);
        let table = own.close().await;
        let node = match Node::create(setup, group.id, Some(table.to_parts())).await {
            Ok(node) => node,
            Err(error) => {
                self.lead(former, table, &mut written).await;
                return Err(error.to_string());
            }
        };
        {
            let saved = &mut self.state.lock().saved;
            saved.claim = Some(former.elected(&me, group, 1));
            saved.held = None;
        }
        let _reported_by_other_files = self.save(&mut written).await;
        self.node.send_replace(Some(Arc::new(node)));
        self.await_office(&mut written).await
    }

    /// Ends the group, and keeps the role with a file. The voters must agree, or they would elect another coordinator.
    pub(super) async fn dismiss_voters(&self, office: &Office) -> Result<(), String> {
        let _one_change = self.appointing.lock().await;
        let (sitting, _) = office.voters();
        let own = sitting.into_iter().filter(|one| one.health == Health::Leader);
        office
            .appoint(own.map(|one| (one.id, one.voter)).collect())
            .await?;
        let mut written = self.turn.lock().await;
        let me = self.report();
        let (Seat::Here(own, _), Some(claim), true) = (self.seat(), &me.claim, office.is_current()) else {
            return Err("this member is no longer the coordinator".to_owned());
        };
        self.seat.send_replace(Seat::Pending);
        self.lead(claim.promoted(&me), own.close().await, &mut written)
            .await;
        Ok(())
    }
}
