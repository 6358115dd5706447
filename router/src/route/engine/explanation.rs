//! Which way a request would take through the tree, told instead of taken: for `__mcrouter__.route`, `--explain` and
//! the admin side. The handles' own steps are asked; where one would go on after a failure or a miss, it is given one.

use std::fmt::Write as _;
use std::sync::Arc;

use servers::server::{FailureReply, Server};

use super::Handle;
use super::step::{RouteContext, Step};
use super::task::WorkerContext;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::RequestRef;

/// The handles a request comes by, and the servers it may reach, first choice first.
#[derive(Debug, Default)]
pub(crate) struct Explanation {
    text: String,
    depth: usize,
    servers: Vec<Arc<Server>>,
    /// The first server's failure domain.
    domain: Option<FailureDomain>,
    /// Where a bucket stands for the key: which, and of which keyspace.
    bucket: Option<(u32, String)>,
}

/// What servers have in common that fail together: a rack, a power supply.
pub(crate) type FailureDomain = Arc<str>;

/// Children after which a handle is no longer asked for more.
const CHILDREN_MAX: usize = 64;

impl Explanation {
    /// The way of `request` from `handle` on.
    pub(crate) fn of(handle: &Handle, request: &RequestRef<'_>) -> Self {
        let mut explanation = Self::default();
        explanation.from(handle, request, &WorkerContext::default());
        explanation
    }

    fn from(&mut self, handle: &Handle, request: &RequestRef<'_>, worker: &WorkerContext) {
        if let Some(about) = handle.about(request, self) {
            self.line(about);
            self.depth += 1;
            match handle.possible_children(request) {
                Some(children) => children
                    .iter()
                    .for_each(|child| self.from(child, request, worker)),
                None => self.steps(handle, request, worker),
            }
            self.depth -= 1;
        }
    }

    /// Takes a handle's steps, as if each child it tries had failed, or had not had the key.
    fn steps(&mut self, handle: &Handle, request: &RequestRef<'_>, worker: &WorkerContext) {
        let failed = Reply::Failed {
            error: UpstreamError::Timeout,
            gets: FailureReply::Error,
        };
        let missed = ReplyRef::Said {
            kind: Kind::Miss,
            bytes: protocol::encode::response::END,
        };
        let mut detached = None;
        let (mut memo, mut last) = (0, None);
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
            let (before, mut next) = (memo, step(last, &mut memo));
            if last.is_some() && matches!(next, Step::Accept) {
                memo = before;
                next = step(Some(missed), &mut memo);
            }
            match next {
                Step::Try(child) | Step::Watch(child, _) => self.from(child, request, worker),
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

    /// A server.
    pub(crate) fn server(&mut self, destination: &Arc<Server>) {
        let (name, address) = (&destination.name, destination.address.to_string());
        if *name == address {
            self.line(name);
        } else {
            self.line(format_args!("{name} at {address}"));
        }
        if !self.servers.contains(destination) {
            self.servers.push(Arc::clone(destination));
        }
    }

    /// The failure domain of the server just told of.
    pub(crate) fn in_domain(&mut self, domain: Option<&FailureDomain>) {
        if self.servers.len() == 1 {
            self.domain = domain.cloned();
        }
    }

    /// The key is hashed by its bucket.
    pub(crate) fn bucket(&mut self, bucket: u32, keyspace: &str) {
        self.bucket.get_or_insert_with(|| (bucket, keyspace.to_owned()));
    }

    /// The failure domain of the first server.
    pub(crate) fn domain(&self) -> Option<&FailureDomain> {
        self.domain.as_ref()
    }

    /// The bucket and the keyspace by which the key is hashed, if it is by one.
    pub(crate) fn bucketed(&self) -> Option<(u32, &str)> {
        self.bucket
            .as_ref()
            .map(|(bucket, keyspace)| (*bucket, &**keyspace))
    }

    fn line(&mut self, what: impl std::fmt::Display) {
        let _ = writeln!(self.text, "{:1$}{what}", "", 2 * self.depth);
    }

    /// Each server once.
    pub(crate) fn servers(&self) -> &[Arc<Server>] {
        &self.servers
    }

    /// The tree, a handle or server a line, indented.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}
