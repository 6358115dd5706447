//! The commands that routers send to a node: `hearth hello`, `hearth fence`, `hearth epoch`, `hearth count`, and
//! those of [`selection`].
//!
//! The shared decoder does not know them. A router therefore answers its own clients with `ERROR`, and the
//! node picks them from the lines that the decoder rejects.

use bytes::BytesMut;
use protocol::encode::response as reply;
use rand::RngExt;

use super::selection;
use crate::clients::CloseReason;
use crate::execute::Context;
use crate::fencing::{Gate, Name, Place, Refusal, Registration, Run};
use crate::session::Next;

/// Maximum length in bytes of one argument of a `hearth` command, such as a router name.
const WORD_BYTES_MAX: usize = 250;

const USAGE: &[u8] = b"usage: hearth hello|fence ROUTER RUN NUMBER, or hearth epoch|count NAME NUMBER; \
    a word has at most 250 bytes";

#[derive(Debug)]
pub(super) enum Command {
    Hello(Name),
    Fence(Name),
    Epoch { scope: Box<[u8]>, number: u64 },
    Count { name: Box<[u8]>, step: u64 },
    OnKeys(selection::Command),
    Malformed,
}

impl Command {
    /// Parses a line that begins with `hearth`. Returns `None` for any other command.
    #[cold]
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let mut words = line.trim_ascii_end().split(|byte| *byte == b' ');
        if words.next()? != b"hearth" {
            return None;
        }
        let words: Vec<&[u8]> = words.filter(|word| !word.is_empty()).collect();
        Some(Self::of(&words).unwrap_or(Self::Malformed))
    }

    fn of(words: &[&[u8]]) -> Option<Self> {
        if let Some(command) = selection::Command::of(words) {
            return Some(Self::OnKeys(command));
        }
        if words.iter().any(|word| word.len() > WORD_BYTES_MAX) {
            return None;
        }
        let (number, words) = words.split_last()?;
        let number = str::from_utf8(number).ok()?.parse().ok()?;
        let name = |router: &[u8], id: &[u8]| Name {
            number,
            run: Run {
                router: router.into(),
                id: id.into(),
            },
        };
        match *words {
            [b"hello", router, run] => Some(Self::Hello(name(router, run))),
            [b"fence", router, run] => Some(Self::Fence(name(router, run))),
            [b"epoch", scope] => Some(Self::Epoch {
                scope: scope.into(),
                number,
            }),
            [b"count", name] => Some(Self::Count {
                name: name.into(),
                step: number,
            }),
            _ => None,
        }
    }

    /// Executes a `hearth` command. The caller must not hold the connection's gate lock. A failure closes the
    /// connection, so that later requests cannot escape fencing.
    #[cold]
    pub(super) fn execute(
        self,
        cx: &mut Context<'_>,
        registration: &mut Option<Box<Registration>>,
        selected: &mut Option<Box<selection::State>>,
        out: &mut BytesMut,
    ) -> Next {
        let node = cx.node;
        let own = registration.get_or_insert_with(|| Box::new(node.routers.register(place(cx))));
        let close = |place: Place| {
            let clients = &node.workers[place.worker].clients;
            clients.end(CloseReason::Normal, |client| client.number() == place.client);
        };
        let done = match self {
            Self::Hello(name) => own.hello(name, close).map(|()| {
                let run = node.routers.own_run(|| cx.rng.random());
                out.extend_from_slice(format!("HELLO {run}\r\n").as_bytes());
            }),
            Self::Fence(name) => {
                own.fence(name, close);
                out.extend_from_slice(reply::OK);
                Ok(())
            }
            Self::Epoch { scope, number } => own
                .epoch(&scope, number, cx.now, close)
                .map(|()| out.extend_from_slice(reply::OK)),
            Self::Count { name, step } => {
                let value = node.router_counters.raise(name, step, || cx.rng.random());
                out.extend_from_slice(format!("{value}\r\n").as_bytes());
                Ok(())
            }
            Self::OnKeys(command) => {
                // The gate stays locked meanwhile, so a fence waits for the command.
                let gate = own.gate();
                return if *gate == Gate::Open {
                    command.execute(node, selected.get_or_insert_default(), out)
                } else {
                    Next::Close
                };
            }
            Self::Malformed => {
                cx.counters.protocol_errors.add(1);
                reply::client_error(out, USAGE);
                return Next::Close;
            }
        };
        match done {
            Ok(()) if *own.gate() == Gate::Open => return Next::Again,
            Ok(()) | Err(Refusal::Fenced) => {}
            Err(Refusal::OldEpoch) => out.extend_from_slice(b"OLD\r\n"),
            Err(Refusal::TooManyScopes) => reply::server_error(out, b"too many scopes of epochs"),
        }
        Next::Close
    }
}

/// Identifies the current connection by worker and file descriptor. The descriptor alone is ambiguous: another
/// worker may reuse it as soon as the socket closes.
fn place(cx: &Context<'_>) -> Place {
    let mut workers = cx.node.workers.iter();
    let worker = workers.position(|worker| std::ptr::eq(&raw const worker.counters, cx.counters));
    Place {
        worker: worker.unwrap_or_default(),
        client: cx.client,
    }
}
