//! A dry run of a request through the route tree, for `__mcrouter__.route`, `--explain` and the admin API. It
//! runs the handles' real steps and feeds them simulated failures and misses to find the fallback children.

use std::fmt::Write as _;
use std::sync::Arc;

use servers::server::{FailureReply, Server};

use super::Handle;
use super::step::{RouteContext, Step};
use super::task::WorkerContext;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::RequestRef;

/// The handles that a request passes and the servers that it may reach, first choice first.
#[derive(Debug, Default)]
pub struct Explanation {
    text: String,
    depth: usize,
    servers: Vec<Arc<Server>>,
    /// Each server with each key that it may get. Routes can change the key.
    places: Vec<(Arc<Server>, Vec<u8>)>,
    /// The failure domain of the first server that the request may reach.
    domain: Option<FailureDomain>,
    /// The bucket and keyspace, if the key is hashed by bucket.
    bucket: Option<(u32, String)>,
}

/// A name for servers that can fail together, such as those in one rack or on one power supply.
pub(crate) type FailureDomain = Arc<str>;

/// Maximum number of children that an explanation follows for one handle.
const CHILDREN_MAX: usize = 64;

impl Explanation {
    /// Explains the route of `request`, starting at `handle`.
    pub(crate) fn of(handle: &Handle, request: &RequestRef<'_>) -> Self {
        let mut explanation = Self::default();
        explanation.from(handle, request, &WorkerContext::default());
        explanation
    }

    fn from(&mut self, handle: &Handle, request: &RequestRef<'_>, worker: &WorkerContext) {
        let about = handle.about(request, self);
        let has_line = about.map(|about| self.line(about)).is_some();
        self.depth += usize::from(has_line);
        match handle.possible_children(request) {
            Some(children) => children
                .iter()
                .for_each(|child| self.from(child, request, worker)),
            None if has_line => self.steps(handle, request, worker),
            None => {}
        }
        self.depth -= usize::from(has_line);
    }

    /// Runs a handle's steps as if every child that it tries failed or missed.
    fn steps(&mut self, handle: &Handle, request: &RequestRef<'_>, worker: &WorkerContext) {
        let failed = Reply::Failed {
            error: UpstreamError::Timeout,
            gets: FailureReply::Error,
        };
        let missed = ReplyRef::encoded(Kind::Miss, protocol::encode::response::END);
        let mut detached = None;
        let mut memo = 0;
        let mut last = None;
        for tried in 0..CHILDREN_MAX {
            let mut step = |last, memo: &mut u64| {
                let mut cx = RouteContext {
                    request,
                    last,
                    tried,
                    memo: *memo,
                    worker,
                    explains: true,
                    detached: &mut detached,
                };
                let step = handle.step(&mut cx);
                *memo = cx.memo;
                step
            };
            let before = memo;
            let mut next = step(last, &mut memo);
            if last.is_some() && matches!(next, Step::Accept) {
                memo = before;
                next = step(Some(missed), &mut memo);
            }
            match next {
                Step::Try(child) | Step::Watch(child, _) | Step::Attempt(child, _) => {
                    self.from(child, request, worker)
                }
                Step::Forward(child) => {
                    self.from(child, request, worker);
                    break;
                }
                Step::Rewrite(request, child) => {
                    self.from(child, &RequestRef::from(&request), worker);
                    break;
                }
                Step::Send(_) | Step::Reply(_) | Step::Nothing | Step::Accept | Step::Task => break,
            }
            last = Some(failed.as_ref());
        }
        for beside in detached.into_iter().flatten() {
            self.line("in the background:");
            self.depth += 1;
            match &beside.request {
                Some(other) => self.from(&beside.handle, &RequestRef::from(other), worker),
                None => self.from(&beside.handle, request, worker),
            }
            self.depth -= 1;
        }
    }

    /// Adds a server to the explanation, with the key that it gets.
    pub(crate) fn server(&mut self, destination: &Arc<Server>, key: &[u8]) {
        let place = (Arc::clone(destination), key.to_vec());
        if !self.places.contains(&place) {
            self.places.push(place);
        }
        let name = &destination.name;
        let address = destination.address.to_string();
        if *name == address {
            self.line(name);
        } else {
            self.line(format_args!("{name} at {address}"));
        }
        if !self.servers.contains(destination) {
            self.servers.push(Arc::clone(destination));
        }
    }

    /// Records the failure domain of the server that was just added, if it is the first server.
    pub(crate) fn in_domain(&mut self, domain: Option<&FailureDomain>) {
        if self.servers.len() == 1 {
            self.domain = domain.cloned();
        }
    }

    /// Records that the key is hashed by this bucket.
    pub(crate) fn bucket(&mut self, bucket: u32, keyspace: &str) {
        self.bucket.get_or_insert_with(|| (bucket, keyspace.to_owned()));
    }

    /// Returns the failure domain of the first server that the request may reach.
    pub(crate) fn domain(&self) -> Option<&FailureDomain> {
        self.domain.as_ref()
    }

    /// The bucket and keyspace, if the key is hashed by bucket.
    pub(crate) fn bucketed(&self) -> Option<(u32, &str)> {
        self.bucket
            .as_ref()
            .map(|(bucket, keyspace)| (*bucket, &**keyspace))
    }

    fn line(&mut self, what: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{:1$}{what}", "", 2 * self.depth);
    }

    /// The servers that the request may reach, without duplicates.
    pub fn servers(&self) -> &[Arc<Server>] {
        &self.servers
    }

    /// The servers that the request may reach, each with the key as it arrives there.
    pub fn places(&self) -> &[(Arc<Server>, Vec<u8>)] {
        &self.places
    }

    /// The route as an indented tree, with one handle or server per line.
    pub fn text(&self) -> &str {
        &self.text
    }
}
