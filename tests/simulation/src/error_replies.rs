//! Lets a server answer with `ERROR` or `CLIENT_ERROR` for a while. It keeps its items, and executes none of these
//! commands. The events use a separate random generator, so that a seed's other events stay the same.

use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use host::simulation::Dice;

use super::layouts::FIRST_SEED;
use super::plan::{EVENTS_MS, ErrorReply, Event, FaultProfile, Plan, What};

impl Plan {
    pub(super) fn draw_error_replies(&mut self) {
        use ErrorReply::{ClientError, ClientErrorForWrites, Error, ErrorForWrites, Unauthenticated};
        let mut dice = Dice(self.seed.rotate_left(40) ^ 0xE_2202);
        let (server, replies): (_, &[_]) = match self.cluster.profile {
            FaultProfile::Storm => (
                dice.below(self.cluster.servers),
                &[
                    Unauthenticated,
                    Error,
                    ClientError,
                    ErrorForWrites,
                    ClientErrorForWrites,
                ],
            ),
            FaultProfile::ServerAway => (0, &[Unauthenticated, Error, ClientError]),
            _ => return,
        };
        if self.seed >= FIRST_SEED && dice.one_in(3) {
            let lasts_ms = dice.pick(&[50, 500, 3000, 6000]);
            self.events.push(Event {
                at: dice.millis_up_to(EVENTS_MS),
                lasts: Duration::from_millis(lasts_ms / 2) + dice.millis_up_to(lasts_ms),
                what: What::Errors(server, dice.pick(replies)),
                seed: dice.roll(),
            });
        }
    }
}

/// What a server with this fault does with the start of its input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The request is incomplete.
    Waits,
    Answered,
    /// The fault does not concern this command.
    None,
}

impl ErrorReply {
    /// Takes the first request from `input` and answers it, if it is one that the server refuses.
    pub(super) fn refuse(self, input: &mut BytesMut, out: &mut BytesMut) -> Refusal {
        let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
            return Refusal::Waits;
        };
        let line = String::from_utf8_lossy(&input[..end]);
        let words = Vec::from_iter(line.split_whitespace());
        let (data, is_write) = match words[..] {
            [
                "set" | "add" | "replace" | "append" | "prepend" | "cas",
                _,
                _,
                _,
                data,
                ..,
            ]
            | ["ms", _, data, ..] => (data.parse::<usize>().ok(), true),
            [
                "delete" | "md" | "touch" | "incr" | "decr" | "ma" | "flush_all",
                ..,
            ] => (None, true),
            _ => (None, false),
        };
        let (reply, is_refused) = match self {
            Self::Unauthenticated => ("CLIENT_ERROR unauthenticated\r\n", true),
            Self::Error => ("ERROR\r\n", true),
            Self::ClientError => ("CLIENT_ERROR not now\r\n", true),
            Self::ErrorForWrites => ("ERROR\r\n", is_write),
            Self::ClientErrorForWrites => ("CLIENT_ERROR not now\r\n", is_write),
        };
        let len_bytes = end + 1 + data.map_or(0, |data| data + 2);
        if input.len() < len_bytes {
            return Refusal::Waits;
        }
        if !is_refused {
            return Refusal::None;
        }
        input.advance(len_bytes);
        out.extend_from_slice(reply.as_bytes());
        Refusal::Answered
    }
}
