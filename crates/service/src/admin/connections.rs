//! The open connections of an admin port, and which one is closed to make room for another.
//!
//! A full port does not refuse new connections, because idle strangers could then lock everybody out. It closes the one
//! that has been idle for longest. Connections that have sent the token are counted apart, so strangers never close them.

use std::collections::BTreeMap;

/// The most connections that have not sent the token. Two ports of them leave most of 1,024 open files to clients.
const UNPROVEN_MAX: usize = 128;
/// The most connections that have sent the token. A router keeps about ten to its coordinator.
const PROVEN_MAX: usize = 4096;

/// Whether a connection has sent the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Unproven,
    Proven,
}

/// What a connection does. Idle ones are closed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Activity {
    /// The port waits for the client to send a request, or to read a response.
    Idle,
    /// The client waits for a response.
    Busy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(u64);

#[derive(Debug)]
struct Connection<T> {
    caller: Caller,
    activity: Activity,
    /// The number of the event that began the activity.
    since: u64,
    _handle: T,
}

/// The connections of one listener. It closes one by dropping its handle `T`.
#[derive(Debug)]
pub(super) struct Connections<T> {
    open: BTreeMap<Id, Connection<T>>,
    events: u64,
}

impl<T> Connections<T> {
    pub(super) const fn new() -> Self {
        Self {
            open: BTreeMap::new(),
            events: 0,
        }
    }

    pub(super) fn on_accept(&mut self, handle: T) -> Id {
        self.make_room(Caller::Unproven, UNPROVEN_MAX);
        self.events += 1;
        let id = Id(self.events);
        let connection = Connection {
            caller: Caller::Unproven,
            activity: Activity::Idle,
            since: self.events,
            _handle: handle,
        };
        self.open.insert(id, connection);
        id
    }

    pub(super) fn on_request(&mut self, id: Id, caller: Caller) {
        let is_unproven = |connection: &Connection<T>| connection.caller == Caller::Unproven;
        if caller == Caller::Proven && self.open.get(&id).is_some_and(is_unproven) {
            self.make_room(Caller::Proven, PROVEN_MAX);
            self.open
                .entry(id)
                .and_modify(|connection| connection.caller = caller);
        }
        self.begin(id, Activity::Busy);
    }

    pub(super) fn on_response(&mut self, id: Id) {
        self.begin(id, Activity::Idle);
    }

    pub(super) fn on_close(&mut self, id: Id) {
        self.open.remove(&id);
    }

    fn begin(&mut self, id: Id, activity: Activity) {
        self.events += 1;
        if let Some(connection) = self.open.get_mut(&id) {
            connection.activity = activity;
            connection.since = self.events;
        }
    }

    fn make_room(&mut self, caller: Caller, limit: usize) {
        let rivals = (self.open.iter()).filter(|(_, connection)| connection.caller == caller);
        if rivals.clone().count() >= limit
            && let Some((&id, _)) =
                rivals.min_by_key(|(_, connection)| (connection.activity, connection.since))
        {
            self.open.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Caller, Connections, PROVEN_MAX, UNPROVEN_MAX};

    #[test]
    fn idle_strangers_close_only_each_other() {
        let mut connections = Connections::new();
        let [member, scrape, scraped] = [(); 3].map(|()| connections.on_accept(()));
        connections.on_request(member, Caller::Proven);
        connections.on_response(member);
        connections.on_request(scrape, Caller::Unproven);
        connections.on_request(scraped, Caller::Unproven);
        connections.on_response(scraped);
        let strangers = Vec::from_iter((0..1000).map(|_| connections.on_accept(())));
        let newest = &strangers[strangers.len() - (UNPROVEN_MAX - 1)..];
        let open = Vec::from_iter(connections.open.into_keys());
        assert_eq!(open, [&[member, scrape], newest].concat());
    }

    #[test]
    fn busy_connections_are_limited_too() {
        for (caller, limit) in [(Caller::Unproven, UNPROVEN_MAX), (Caller::Proven, PROVEN_MAX)] {
            let mut connections = Connections::new();
            for _ in 0..=limit {
                let id = connections.on_accept(());
                connections.on_request(id, caller);
            }
            assert_eq!(connections.open.len(), limit);
        }
    }
}
