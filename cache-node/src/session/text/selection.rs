//! The commands with which a router works on a set of keys.
//!
//! ```text
//! hearth select PIECE   adds a piece of a selection: JSON, percent-encoded. It has no reply
//! hearth list           lists the selected keys, and `examined=N` for the keys that were looked at meanwhile
//! hearth forget         makes the selected items misses. The reply is `OK N`, with the number of the order
//! ```

use std::sync::Arc;

use bytes::BytesMut;
use cluster::selection::{Selection, Selector};
use protocol::encode::response as reply;

use crate::node::Node;
use crate::session::Next;
use crate::session::stream::{Selected, StreamRequest};

/// The longest selection. A ring of 1,000 servers takes about 100 KiB.
const BYTES_MAX: usize = 4 << 20;
/// The longest selection that is kept after its order, to explain later misses.
const KEPT_BYTES_MAX: usize = 16 << 10;
/// The most connections that send or use a selection at one time.
const CONNECTIONS_MAX: usize = 32;

#[derive(Debug)]
pub(super) enum Command {
    Select(Vec<u8>),
    List,
    Forget,
}

/// The selection of one connection.
#[derive(Debug, Default)]
pub(super) struct State {
    pieces: Option<Pieces>,
    /// The keys of a `hearth list`, until its reply begins.
    pub(super) to_list: Option<Selected>,
}

/// The pieces of a selection that a connection has sent so far.
#[derive(Debug)]
struct Pieces {
    json: Vec<u8>,
    ticket: Arc<()>,
    /// Why the node has dropped the pieces. `hearth select` has no reply, so the next `list` or `forget` reports it.
    refusal: Option<Refusal>,
}

#[derive(Debug)]
enum Refusal {
    Busy,
    Invalid(String),
}

impl Command {
    pub(super) fn of(words: &[&[u8]]) -> Option<Self> {
        match words {
            [b"select", piece] => Some(Self::Select(percent_encoding::percent_decode(piece).collect())),
            [b"list"] => Some(Self::List),
            [b"forget"] => Some(Self::Forget),
            _ => None,
        }
    }

    pub(super) fn execute(self, node: &Node, state: &mut State, out: &mut BytesMut) -> Next {
        let is_short = state
            .pieces
            .as_ref()
            .is_some_and(|pieces| pieces.json.len() <= KEPT_BYTES_MAX);
        let done = match self {
            Self::List | Self::Forget if !node.takes_selections() => {
                state.pieces = None;
                Err(Refusal::Invalid(
                    "-X and -F forbid commands on a selection of keys".to_owned(),
                ))
            }
            Self::Select(piece) => {
                state.pieces.get_or_insert_with(|| Pieces::new(node)).add(&piece);
                Ok(Next::Again)
            }
            Self::List => selector(state.pieces.take()).map(|(keys, ticket)| {
                state.to_list = Some(Selected::new(keys, ticket));
                Next::ReplyStream(StreamRequest::Selected)
            }),
            Self::Forget => selection(state.pieces.take()).and_then(|(keys, _ticket)| {
                let is_delete = is_short && is_by_patterns(&keys);
                let keys = Arc::new(keys.selector().map_err(|why| invalid(&why))?);
                let order = node.forgetting.begin(&node.store, &keys).ok_or(Refusal::Busy)?;
                if is_delete {
                    node.miss_reasons.matched(node.store.seconds(node.now()), keys);
                }
                out.extend_from_slice(format!("OK {order}\r\n").as_bytes());
                Ok(Next::Again)
            }),
        };
        done.unwrap_or_else(|refusal| {
            match refusal {
                Refusal::Busy => out.extend_from_slice(b"BUSY\r\n"),
                Refusal::Invalid(why) => {
                    reply::client_error(out, why.escape_default().to_string().as_bytes())
                }
            }
            Next::Again
        })
    }
}

impl Pieces {
    fn new(node: &Node) -> Self {
        let is_busy = Arc::strong_count(&node.selections) > CONNECTIONS_MAX;
        Self {
            json: Vec::new(),
            ticket: if is_busy {
                Arc::default()
            } else {
                Arc::clone(&node.selections)
            },
            refusal: is_busy.then_some(Refusal::Busy),
        }
    }

    fn add(&mut self, piece: &[u8]) {
        if self.json.len() + piece.len() > BYTES_MAX {
            self.refusal = Some(Refusal::Invalid(format!(
                "a selection has at most {BYTES_MAX} bytes"
            )));
        }
        if self.refusal.is_none() {
            self.json.extend_from_slice(piece);
        }
    }
}

fn invalid(why: &dyn ToString) -> Refusal {
    Refusal::Invalid(why.to_string().chars().take(200).collect())
}

fn selection(pieces: Option<Pieces>) -> Result<(Selection, Arc<()>), Refusal> {
    let pieces = pieces.ok_or_else(|| invalid(&"send hearth select first"))?;
    if let Some(refusal) = pieces.refusal {
        return Err(refusal);
    }
    let selection = serde_json::from_slice(&pieces.json).map_err(|why| invalid(&why))?;
    Ok((selection, pieces.ticket))
}

fn selector(pieces: Option<Pieces>) -> Result<(Selector, Arc<()>), Refusal> {
    let (selection, ticket) = selection(pieces)?;
    Ok((selection.selector().map_err(|why| invalid(&why))?, ticket))
}

/// Whether a selection has only patterns, as that of a delete by prefix. One with a ring removes keys that have moved.
fn is_by_patterns(selection: &Selection) -> bool {
    match selection {
        Selection::All(sets) | Selection::Any(sets) => sets.iter().all(is_by_patterns),
        Selection::Not(set) => is_by_patterns(set),
        Selection::Matching(_) => true,
        _ => false,
    }
}
