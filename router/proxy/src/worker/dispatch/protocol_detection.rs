//! Handles clients outside the normal text protocol state: new clients, clients that must authenticate, and
//! binary protocol clients.

use login::text::{self, Attempt};
use protocol::RequestDecoder;
use protocol::binary::MAGIC;

use super::ReadOutcome;
use crate::wire::ids::ClientId;
use crate::worker::Core;
use crate::worker::sessions::binary::conversation::Conversation;
use crate::worker::sessions::session::ClientProtocol;

impl ReadOutcome {
    /// Adds `before` to this outcome's count of parsed input bytes.
    fn after(self, before: usize) -> Self {
        match self {
            Self::Waiting { used, additional } => Self::Waiting {
                used: before + used,
                additional,
            },
            Self::Paused { used } => Self::Paused { used: before + used },
            Self::Closing => Self::Closing,
        }
    }
}

impl Core {
    /// Parses and dispatches the input of a client that is new, has not logged in, or uses the binary
    /// protocol. [`Core::requests`] handles all other clients.
    pub(super) fn other_requests(&mut self, id: ClientId, input: &[u8]) -> ReadOutcome {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return ReadOutcome::Closing;
        };
        match std::mem::take(&mut client.speaks) {
            ClientProtocol::Binary(mut talk) => {
                let outcome = self.frames(id, &mut talk, input);
                if let Some(client) = self.sessions.clients.get_mut(id) {
                    client.speaks = ClientProtocol::Binary(talk);
                }
                outcome
            }
            ClientProtocol::Unauthenticated => self.log_in_by_text(id, input),
            ClientProtocol::New | ClientProtocol::Text(_) => {
                match input.first().map(|first| self.greet(*first)) {
                    None => ReadOutcome::Waiting {
                        used: 0,
                        additional: 1,
                    },
                    Some(None) => ReadOutcome::Closing,
                    Some(Some(speaks)) => {
                        if let Some(client) = self.sessions.clients.get_mut(id) {
                            client.speaks = speaks;
                        }
                        self.requests(id, input)
                    }
                }
            }
        }
    }

    /// Detects a client's protocol from its first byte. Returns `None` if that protocol is not allowed.
    fn greet(&self, first: u8) -> Option<ClientProtocol> {
        let must_log_in = self.shared.users.is_some();
        let limits = self.settings.limits;
        match first {
            MAGIC => Some(ClientProtocol::Binary(Box::new(Conversation::new(
                limits,
                must_log_in,
            )))),
            _ if self.settings.enable_sasl => None,
            _ if must_log_in => Some(ClientProtocol::Unauthenticated),
            _ => Some(ClientProtocol::Text(RequestDecoder::new(limits))),
        }
    }

    /// Handles a text protocol client that has not authenticated yet.
    fn log_in_by_text(&mut self, id: ClientId, input: &[u8]) -> ReadOutcome {
        let mut used = 0;
        loop {
            let Some(client) = self.sessions.clients.get_mut(id) else {
                return ReadOutcome::Closing;
            };
            client.speaks = ClientProtocol::Unauthenticated;
            if client.is_ahead(self.sessions.meter.allowance().share_bytes()) {
                return ReadOutcome::Paused { used };
            }
            let reply = match text::attempt(&input[used..]) {
                Attempt::NeedMore { additional } => return ReadOutcome::Waiting { used, additional },
                Attempt::HangUp => {
                    self.sessions.counters.protocol_errors.add(1);
                    return ReadOutcome::Closing;
                }
                Attempt::Refused { reply, consumed } => {
                    used += consumed;
                    reply
                }
                Attempt::Token {
                    user,
                    password,
                    consumed,
                } => {
                    used += consumed;
                    let users = self.shared.users.as_ref();
                    if users.is_none_or(|users| users.allow(user, password)) {
                        self.sessions.counters.logins.add(1);
                        client.speaks = ClientProtocol::Text(RequestDecoder::new(self.settings.limits));
                        self.sessions
                            .answer_now(id, |out| out.extend_from_slice(text::STORED));
                        return self.requests(id, &input[used..]).after(used);
                    }
                    self.sessions.counters.logins_refused.add(1);
                    text::FAILED
                }
            };
            self.sessions.answer_now(id, |out| out.extend_from_slice(reply));
        }
    }
}
