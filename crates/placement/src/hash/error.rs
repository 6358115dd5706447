//! Errors for an invalid topology, with messages that help the operator fix it.

use super::kind::HashKind;
use crate::server::Weight;

/// The reason why a topology is invalid.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum PlacementError {
    /// The server list is empty.
    #[error("no servers")]
    NoServers,
    /// Two servers have the same name. Names must be unique because they identify a key's owner.
    #[error("server name {name:?} is given twice (positions {first} and {second}, counted from 0)")]
    DuplicateName {
        /// The duplicate name.
        name: String,
        /// The list position of the name's first occurrence.
        first: usize,
        /// The list position of the name's second occurrence.
        second: usize,
    },
    /// A server has an empty name.
    #[error("server at position {position} (counted from 0) has an empty name")]
    EmptyName {
        /// The server's position in the list.
        position: usize,
    },
    /// All weights are zero, so no server would own any key.
    #[error("every server has weight 0")]
    NoWeight,
    /// A weight is fractional, but the hash scheme needs integer weights.
    #[error("hash {hash} takes whole weights, and server {name:?} has {weight}")]
    FractionalWeight {
        /// The hash scheme.
        hash: HashKind,
        /// The server's name.
        name: String,
        /// The invalid weight.
        weight: Weight,
    },
    /// A weight is above 1, but the hash scheme uses weights as probabilities.
    #[error("hash {hash} takes weights from 0 to 1, and server {name:?} has {weight}")]
    WeightAboveOne {
        /// The hash scheme.
        hash: HashKind,
        /// The server's name.
        name: String,
        /// The invalid weight.
        weight: Weight,
    },
    /// The topology needs more servers, points or slots than the hash scheme or the memory limit allows.
    #[error("{given} {what} are more than hash {hash} can have ({max})")]
    TooLarge {
        /// The hash scheme.
        hash: HashKind,
        /// How many servers, points or slots the topology needs.
        given: u64,
        /// The maximum allowed number of servers, points or slots.
        max: u64,
        /// The unit of the count: servers, points or slots.
        what: &'static str,
    },
}
