//! The messages between nodes. They are JSON, and the caller carries them.

use std::time::Duration;

use async_trait::async_trait;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::types::{GroupId, LogId, NodeId, Records, SnapshotMeta, Types, Vote, Voter};

/// The largest request is a snapshot of all records.
pub const REQUEST_BYTES_MAX: usize = 64 << 20;

/// A connection to another member, for one request at a time.
#[async_trait]
pub trait Line: Send + Sync {
    async fn send(&self, request: String, timeout: Duration) -> Result<String, String>;
}

/// Returns a line to the member with this address. It connects at its first request.
pub type Dial = Box<dyn Fn(&str) -> Box<dyn Line> + Send + Sync>;

/// What each message says of its sender. `openraft` checks neither the group nor the receiver.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Sender {
    pub id: NodeId,
    pub voter: Voter,
    pub is_stopping: bool,
    /// Its own count of saves, and the highest that it has seen of the receiver.
    pub saves: u64,
    pub your_saves: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub(crate) group: GroupId,
    /// `None` asks the member for its node, which it may have to create.
    pub(crate) to: Option<NodeId>,
    pub(crate) from: Sender,
    pub(crate) call: Call,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Call {
    Enlist,
    Append(AppendEntriesRequest<Types>),
    PreVote(VoteRequest<Types>),
    Vote(VoteRequest<Types>),
    Snapshot(Vote, SnapshotMeta, Records),
    Transfer(TransferLeaderRequest<Types>),
}

/// `None` if the member does not have the node that was asked.
pub(crate) type Reply = Option<(Sender, Outcome)>;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Enlisted,
    /// The node does not run at the moment, or a later request has overtaken this one.
    Ignored,
    Appended(Option<LogId>),
    Conflict(LogId),
    HigherVote(Vote),
    Voted(VoteResponse<Types>),
    Installed(SnapshotResponse<Types>),
    Transferred(TransferLeaderResponse<Types>),
}

impl From<AppendResult<Types>> for Outcome {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(matched) => Self::Appended(matched),
            Err(AppendError::Conflict { log_id, .. }) => Self::Conflict(log_id),
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

pub(crate) fn encode(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("messages have nothing that JSON has not")
}

impl Request {
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(bytes).map_err(|error| format!("this is no request of a voter: {error}"))
    }

    /// The group for which a leader asks this member to keep a node.
    pub fn enlists_in(&self) -> Option<GroupId> {
        self.to.is_none().then_some(self.group)
    }

    /// The reply of a member that has no node.
    pub fn refusal() -> String {
        encode(&Reply::None)
    }
}
