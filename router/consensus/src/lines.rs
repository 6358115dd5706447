//! Sends the requests of `openraft` to the other nodes.

use std::io;
use std::sync::Arc;

use host::clock;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};

use crate::peers::Peers;
use crate::types::{COMMIT_MAX, NodeId, REQUEST_MAX, Records, Snapshot, Types, Vote, Voter};
use crate::wire::{Call, Line, Outcome, Reply, Request, encode};

pub(crate) struct Lines(pub Arc<Peers>);

impl RaftNetworkFactory<Types> for Lines {
    type Network = Client;

    async fn new_client(&mut self, to: NodeId, logged: &Voter) -> Client {
        Client {
            peers: Arc::clone(&self.0),
            to,
            logged: logged.clone(),
            open: None,
        }
    }
}

pub(crate) struct Client {
    peers: Arc<Peers>,
    to: NodeId,
    logged: Voter,
    /// The line of the last request that got its reply, and its address.
    open: Option<(String, Box<dyn Line>)>,
}

pub(crate) async fn exchange(
    peers: &Peers,
    line: &dyn Line,
    to: Option<NodeId>,
    call: Call,
) -> Result<Reply, String> {
    let timeout = match call {
        Call::Snapshot(..) => COMMIT_MAX,
        _ => REQUEST_MAX,
    };
    let request = Request {
        group: peers.group,
        to,
        from: peers.introduce(to),
        call,
    };
    serde_json::from_str(&line.send(encode(&request), timeout).await?).map_err(|error| error.to_string())
}

fn unreachable(why: impl Into<String>) -> Unreachable<Types> {
    Unreachable::new(&io::Error::other(why.into()))
}

impl Client {
    /// `expected` picks the outcome that the call should have.
    async fn call<T>(
        &mut self,
        call: Call,
        expected: fn(Outcome) -> Option<T>,
    ) -> Result<T, Unreachable<Types>> {
        let peers = &*self.peers;
        let voter = peers.voter(self.to, &self.logged);
        let open = self.open.take().filter(|(address, _)| *address == voter.address);
        let line = open.map_or_else(|| (peers.dial)(&voter.address), |(_, line)| line);
        let reply = exchange(peers, &*line, Some(self.to), call)
            .await
            .map_err(unreachable)?;
        self.open = Some((voter.address.clone(), line));
        let Some((sender, outcome)) = reply else {
            peers.note(self.to, &voter, |heard| heard.is_gone = true);
            return Err(unreachable("the member does not have that node"));
        };
        peers.admit(&sender);
        let is_intact = peers.check_own_saves(sender.your_saves);
        let outcome = expected(outcome).filter(|_| is_intact);
        peers.note(self.to, &voter, |heard| {
            heard.name = Some(sender.voter.name);
            heard.is_gone = sender.is_stopping;
            heard.answered_at = outcome.is_some().then(clock::now).or(heard.answered_at);
        });
        outcome.ok_or_else(|| unreachable("the node has ignored the request"))
    }
}

const fn voted(outcome: &Outcome) -> Option<&VoteResponse<Types>> {
    match outcome {
        Outcome::Voted(response) => Some(response),
        _ => None,
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Records;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let result = |outcome| match outcome {
            Outcome::Appended(matched) => Some(Ok(matched)),
            Outcome::Conflict(log_id) => Some(Err(AppendError::Conflict { log_id, hint: None })),
            Outcome::HigherVote(vote) => Some(Err(AppendError::HigherVote(vote))),
            _ => None,
        };
        Ok(self.call(Call::Append(request), result).await?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self
            .call(Call::Vote(request), |outcome| voted(&outcome).cloned())
            .await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self
            .call(Call::PreVote(request), |outcome| voted(&outcome).cloned())
            .await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        Snapshot { meta, snapshot }: Snapshot,
        _cancelled: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let response = |outcome| match outcome {
            Outcome::Installed(response) => Some(response),
            _ => None,
        };
        Ok(self.call(Call::Snapshot(vote, meta, snapshot), response).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let response = |outcome| match outcome {
            Outcome::Transferred(response) => Some(response),
            _ => None,
        };
        Ok(self.call(Call::Transfer(request), response).await?)
    }
}
