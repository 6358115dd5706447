//! Servers for route tree tests that run the code of `cache-node`, and a way to disturb a request between its steps.

use std::collections::BTreeMap;

use bytes::BytesMut;
use cache_node::simulated::{Connection, Process, Served};

use super::Recording;
use super::stage::Script;
use crate::route::engine::task::unix;

/// What happens when a request reaches its server.
#[derive(Clone, Copy)]
pub(crate) enum Then {
    /// The server executes neither this request nor a later one.
    Dies,
    /// The server executes the request, and then answers no more.
    DiesAfterIt,
    /// Another client first sends these requests to that server.
    Another(&'static str, &'static str),
    /// This one request expires in the router's queue.
    IsBusy,
    /// The router learns of a pending delete of the key `k` at that server.
    Announced(&'static str),
}

#[derive(Default)]
pub(crate) struct Nodes {
    processes: BTreeMap<String, Process>,
    dead: Vec<String>,
    /// The name of a server, the beginning of a request, and the reply that it always gets there.
    fixed: Vec<(String, &'static str, &'static str)>,
    /// Each disturbance happens once, at the first request with this beginning.
    disturbances: Vec<(String, &'static str, Then)>,
}

impl Nodes {
    /// Sends requests straight to a server. `~` ends a line.
    pub(crate) fn ask(&mut self, server: &str, requests: &str) -> String {
        let start = || Process::start(placement::spooky64(server.as_bytes()), unix(), None);
        let process = self.processes.entry(server.to_owned()).or_insert_with(start);
        let mut input = BytesMut::from(&*requests.replace('~', "\r\n"));
        let mut out = BytesMut::new();
        let mut connection = Connection::default();
        while process.serve(&mut connection, unix(), &mut input, &mut out) == Served::More
            && !input.is_empty()
        {}
        String::from_utf8_lossy(&out).replace("\r\n", "~")
    }

    /// What a server holds under the key `k`: its value, `claim`, or `-`.
    pub(crate) fn value(&mut self, server: &str) -> String {
        match self.ask(server, "mg k f v u~").split('~').collect::<Vec<_>>()[..] {
            ["EN", ..] => "-".to_owned(),
            [line, ..] if line.contains("f1213355080") => "claim".to_owned(),
            [_, value, ..] => value.to_owned(),
            _ => "?".to_owned(),
        }
    }

    pub(crate) fn when(&mut self, server: &str, request: &'static str, then: Then) -> &mut Self {
        self.disturbances.push((server.to_owned(), request, then));
        self
    }

    pub(crate) fn always(&mut self, server: &str, request: &'static str, reply: &'static str) -> &mut Self {
        self.fixed.push((server.to_owned(), request, reply));
        self
    }

    /// Runs requests through `tree` at the same time, and returns a transcript as [`Recording::play`] does.
    pub(crate) fn play(&mut self, tree: &Recording, lines: &[&str]) -> String {
        tree.play_with(lines, Script::Nodes(self))
    }

    /// The reply to a router's request, or `timeout`.
    pub(super) fn answer(&mut self, tree: &Recording, server: &str, request: &str) -> String {
        let is_meant = |name: &str, beginning: &str| name == server && request.starts_with(beginning);
        let place = (self.disturbances.iter()).position(|(name, beginning, _)| is_meant(name, beginning));
        match place.map(|place| self.disturbances.remove(place).2) {
            Some(Then::Another(other, requests)) => drop(self.ask(other, requests)),
            Some(Then::IsBusy) => return "late".to_owned(),
            Some(Then::Announced(other)) => tree.add_pending_delete(other, "k"),
            Some(then) => {
                matches!(then, Then::DiesAfterIt).then(|| self.ask(server, request));
                self.dead.push(server.to_owned());
            }
            None => {}
        }
        match self
            .fixed
            .iter()
            .find(|(name, beginning, _)| is_meant(name, beginning))
        {
            _ if self.dead.iter().any(|name| name == server) => "timeout".to_owned(),
            Some((_, _, reply)) => (*reply).to_owned(),
            None => self.ask(server, request),
        }
    }
}
