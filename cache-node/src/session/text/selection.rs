//! The commands with which a router works on a set of keys.
//!
//! ```text
//! hearth select PIECE   adds a piece of a selection: JSON, percent-encoded. It has no reply
//! hearth list           lists the selected keys, and `examined=N` for the keys that were looked at meanwhile
//! hearth forget         makes the selected items misses. The reply is `OK N`, with the number of the order
//! ```
//!
//! A thread of its own prepares a large selection. `list` or `forget` is executed again when it has finished.

use std::sync::Arc;
use std::thread;

use bytes::BytesMut;
use protocol::encode::response as reply;
use tokio::sync::oneshot;

use crate::node::Node;
use crate::selections::{Prepared, Refusal, Text};
use crate::session::Next;
use crate::session::stream::{Handover, StreamRequest};

#[derive(Debug)]
pub(super) enum Command {
    Select(Vec<u8>),
    List,
    Forget,
}

/// The selection of one connection.
#[derive(Debug, Default)]
pub(super) struct State {
    /// `hearth select` has no reply, so the next `list` or `forget` reports a refusal.
    selection: Option<Result<Stage, Refusal>>,
    /// What the streaming reply that begins next needs.
    pub(super) handover: Option<Handover>,
}

#[derive(Debug)]
enum Stage {
    Arriving(Text),
    Preparing(oneshot::Receiver<Result<Prepared, Refusal>>),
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
        self.try_execute(node, state, out).unwrap_or_else(|refusal| {
            match refusal {
                Refusal::Busy => out.extend_from_slice(b"BUSY\r\n"),
                Refusal::Invalid(why) => {
                    reply::client_error(out, why.escape_default().to_string().as_bytes())
                }
            }
            Next::Again
        })
    }

    fn try_execute(self, node: &Node, state: &mut State, out: &mut BytesMut) -> Result<Next, Refusal> {
        let selection = state.selection.take();
        if let Self::Select(piece) = self {
            let text = match selection {
                None | Some(Ok(Stage::Preparing(_))) => node.selections.begin(),
                Some(Ok(Stage::Arriving(text))) => Ok(text),
                Some(Err(refusal)) => Err(refusal),
            };
            state.selection = Some(text.and_then(|text| text.add(&piece)).map(Stage::Arriving));
            return Ok(Next::Again);
        }
        if !node.takes_selections() {
            return Err(Refusal::invalid(
                "-X and -F forbid commands on a selection of keys",
            ));
        }
        let prepared = match selection.ok_or_else(|| Refusal::invalid("send hearth select first"))?? {
            Stage::Arriving(text) if text.is_quick() => text.prepare()?,
            Stage::Arriving(text) => return state.prepare_in_thread(text),
            Stage::Preparing(mut result) => result
                .try_recv()
                .map_err(|_panicked| Refusal::invalid("the selection has met a bug: see the node's log"))??,
        };
        if matches!(self, Self::List) {
            state.handover = Some(Handover::Keys(prepared));
            return Ok(Next::ReplyStream(StreamRequest::Selected));
        }
        let deleted = prepared.explains_misses.then(|| Arc::clone(&prepared.keys));
        let order = node
            .forgetting
            .begin(&node.store, prepared)
            .ok_or(Refusal::Busy)?;
        if let Some(keys) = deleted {
            node.miss_reasons.matched(node.store.seconds(node.now()), keys);
        }
        out.extend_from_slice(format!("OK {order}\r\n").as_bytes());
        Ok(Next::Again)
    }
}

impl State {
    fn prepare_in_thread(&mut self, text: Text) -> Result<Next, Refusal> {
        let (sender, result) = oneshot::channel();
        let (running, ended) = oneshot::channel();
        let prepare = move || {
            let _client_is_gone = sender.send(text.prepare());
            drop(running);
        };
        let thread = thread::Builder::new().name("selection".to_owned());
        thread.spawn(prepare).map_err(|_no_thread| Refusal::Busy)?;
        self.selection = Some(Ok(Stage::Preparing(result)));
        self.handover = Some(Handover::Thread(ended));
        Ok(Next::ReplyStream(StreamRequest::Preparation))
    }
}
