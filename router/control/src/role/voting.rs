//! Keeps a member's node in step with its claim: it runs one only in the group of the coordinator that it follows.

use std::convert::Infallible;
use std::sync::Arc;

use consensus::{Node, Request, Voter};
use decisions::role::{Group, Heard};
use tracing::warn;

use super::state::Role;

impl Role {
    /// The voters that elect this member's coordinator, if it is elected.
    pub fn group(&self) -> Option<Group> {
        self.state.lock().saved.claim.as_ref()?.group
    }

    /// Runs each node in turn. The first waits for the first round, which shows whether it is a copy of a running one.
    pub(super) async fn run_nodes(&self) -> Infallible {
        let mut nodes = self.node.subscribe();
        loop {
            let node = nodes.borrow_and_update().clone();
            if let Some(node) = node.filter(|_| !self.is_starting()) {
                tokio::select! {
                    biased;
                    () = node.run() => {}
                    never = self.hold_offices(&node) => match never {},
                }
                self.leave_office(&mut *self.turn.lock().await).await;
                if self.remove_node(|own| own.id() == node.id()).await {
                    warn!(
                        "this member's state is older than the others have seen, as after a restore: it votes again once it has their records"
                    );
                }
            }
            let _role_has_the_sender = nodes.changed().await;
        }
    }

    /// Returns whether there was such a node.
    async fn remove_node(&self, is_meant: impl FnOnce(&Node) -> bool) -> bool {
        let mut removed = None;
        self.node.send_if_modified(|node| {
            removed = node.take_if(|node| is_meant(node));
            removed.is_some()
        });
        if let Some(node) = &removed {
            node.remove().await;
        }
        removed.is_some()
    }

    pub(super) async fn leave_former_group(&self) {
        let group = self.group().map(|group| group.id);
        self.remove_node(|node| Some(node.group()) != group).await;
    }

    /// Takes from a round where the other nodes run. Voters that have all moved could not find each other otherwise.
    pub(super) async fn review_node(&self, heard: &Heard) {
        self.leave_former_group().await;
        let Some(node) = self.node() else { return };
        for answer in &heard.answers {
            let report = &answer.report;
            let (Some(voting), Some(presence)) = (&report.voting, &report.presence) else {
                continue;
            };
            if voting.node != node.id() {
                let voter = Voter {
                    name: presence.voter_name().to_owned(),
                    address: report.address.clone().unwrap_or_else(|| answer.via.clone()),
                };
                node.note_place(voting.node, &voter);
            } else if self.is_starting() {
                self.remove_node(|_| true).await;
            }
        }
    }

    /// The reply to `POST /coordinator/raft`. The caller must not drop the future.
    pub async fn answer_voter(&self, request: Request) -> String {
        if let Some(id) = request.enlists_in() {
            // The turn may be that of a promotion, which waits for this.
            let _one_at_a_time = self.enlisting.lock().await;
            if self.is_starting() || self.group().is_none_or(|own| own.id != id) {
                return Request::refusal();
            }
            if let (None, Some(setup)) = (self.node(), self.setup.for_node())
                && let Ok(node) = Node::create(setup, id, None).await
            {
                self.node.send_replace(Some(Arc::new(node)));
            }
        }
        match self.node() {
            Some(node) => node.answer(request).await,
            None => Request::refusal(),
        }
    }
}
