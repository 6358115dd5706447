//! Users with a session. Each user has one request at a time, so the client knows what the session must hold.
//!
//! ```text
//! no session ── set ──▶ session ── get hits ──▶ set, touch or nothing ──▶ session, or the user leaves
//!     ▲                    │
//!     └── get misses or fails: a logout, unless the session may have expired
//! ```
//!
//! A new session is read at once, as after the redirect that follows a login form. That matters in a full cache, which
//! first evicts the items that nobody has read.

use std::collections::VecDeque;

use client::ReplyKind;
use rand::RngExt as _;

use super::{Client, Pattern, Reply, Ticket, Verb};
use crate::scenario::NamedWorkload;
use crate::workload::arrival::Nanos;

pub(super) struct Sessions {
    users: Vec<User>,
}

#[derive(Default)]
struct User {
    /// The number of sessions that the user has tried to create. Each has another key.
    sessions: u64,
    session: Option<Session>,
    is_busy: bool,
    /// The requests that wait for the current one. `load.max_in_flight` limits them.
    waiting: VecDeque<Ticket>,
}

struct Session {
    key: u64,
    /// What follows each read. `None` if the visit only reads.
    refresh: Option<Verb>,
    /// The last version that was sent, and the last that was acknowledged.
    latest: u32,
    acknowledged: u32,
    expiry: Nanos,
}

/// How a request goes on after a reply.
enum Next {
    Send(Verb, Ticket),
    End,
    Fail,
}

impl Sessions {
    pub(super) fn new(spec: &NamedWorkload) -> Self {
        Self {
            users: (0..spec.keys).map(|_| User::default()).collect(),
        }
    }

    /// The key of a session is that of its user, plus a multiple of the number of users.
    fn user_of(&mut self, client: &Client, ticket: &Ticket) -> &mut User {
        let number = usize::try_from(ticket.key % client.spec.keys).expect("at most a million users");
        &mut self.users[number]
    }
}

impl User {
    fn start(&mut self, client: &mut Client, mut ticket: Ticket) {
        self.is_busy = true;
        match &self.session {
            Some(session) => {
                ticket.key = session.key;
                client.send(Verb::Get, ticket);
            }
            None => {
                let ticket = self.with_new_key(client, ticket);
                client.send(Verb::Set, ticket);
            }
        }
    }

    fn with_new_key(&mut self, client: &Client, mut ticket: Ticket) -> Ticket {
        let users = client.spec.keys;
        ticket.key = ticket.key % users + self.sessions * users;
        ticket.creations += 1;
        self.sessions += 1;
        ticket
    }

    fn on_read(&mut self, client: &mut Client, mut ticket: Ticket, reply: Reply<'_>) -> Next {
        let session = self
            .session
            .as_mut()
            .expect("only a user with a session reads it");
        client.tally.check(|checks| checks.session_reads += 1);
        let Some(version) = client.read(&ticket, reply, session.latest) else {
            let is_logout = client.now < session.expiry;
            client
                .tally
                .check(|checks| checks.logouts += u64::from(is_logout));
            self.end_visit(client);
            return match reply {
                // A request creates at most one session, so it ends even if the cache keeps nothing.
                Reply::Miss | Reply::Value { .. } if ticket.creations > 0 => Next::End,
                Reply::Miss | Reply::Value { .. } => Next::Send(Verb::Set, self.with_new_key(client, ticket)),
                _ => Next::Fail,
            };
        };
        if version < session.acknowledged {
            client.tally.count(|totals| totals.stale_reads += 1);
            let what = format!(
                "stale: version {version}, when {} had been acknowledged",
                session.acknowledged
            );
            client.example(&ticket, &what);
        }
        if client.random.random_bool(1.0 / client.spec.visit) {
            self.end_visit(client);
            return Next::End;
        }
        let Some(verb) = session.refresh else {
            return Next::End;
        };
        session.latest += u32::from(verb == Verb::Set);
        ticket.version = session.latest;
        Next::Send(verb, ticket)
    }

    fn end_visit(&mut self, client: &mut Client) {
        client.tally.check(|checks| checks.visits += 1);
        self.session = None;
    }

    fn on_written(&mut self, client: &mut Client, ticket: &Ticket, reply: Reply<'_>) -> Next {
        match (reply, &mut self.session) {
            (Reply::Done(ReplyKind::Stored), None) => {
                let drawn: f64 = client.random.random();
                let refresh = if drawn < client.spec.touch {
                    Some(Verb::Touch)
                } else if drawn < client.spec.touch + client.spec.read_only {
                    None
                } else {
                    Some(Verb::Set)
                };
                self.session = Some(Session {
                    key: ticket.key,
                    refresh,
                    latest: 0,
                    acknowledged: 0,
                    expiry: client.expiry(ticket),
                });
                return Next::Send(Verb::Get, *ticket);
            }
            (Reply::Done(ReplyKind::Stored | ReplyKind::Touched), Some(session)) => {
                session.acknowledged = ticket.version;
                session.expiry = client.expiry(ticket);
            }
            // The user's next request finds out that the session is gone.
            (Reply::Done(ReplyKind::NotFound), Some(_)) => {}
            _ => return Next::Fail,
        }
        Next::End
    }
}

impl Pattern for Sessions {
    fn begin(&mut self, client: &mut Client, mut ticket: Ticket) {
        ticket.key = client.random.random_range(0..client.spec.keys);
        let user = self.user_of(client, &ticket);
        if user.is_busy {
            user.waiting.push_back(ticket);
        } else {
            user.start(client, ticket);
        }
    }

    fn on_reply(&mut self, client: &mut Client, ticket: Ticket, reply: Reply<'_>) {
        let user = self.user_of(client, &ticket);
        let next = match ticket.verb {
            Verb::Get => user.on_read(client, ticket, reply),
            _ => user.on_written(client, &ticket, reply),
        };
        match next {
            Next::Send(verb, ticket) => return client.send(verb, ticket),
            Next::End => client.end(&ticket),
            Next::Fail => client.fail(&ticket, reply),
        }
        user.is_busy = false;
        if let Some(waiting) = user.waiting.pop_front() {
            user.start(client, waiting);
        }
    }
}
