//! A request sink for tests that answers each request with the server's next scripted reply.

use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use protocol::{Response, responses};
use servers::server::FailureReply;

use super::Recording;
use super::nodes::Nodes;
use crate::route::engine::task::PendingWrite;
use crate::route::engine::walk::{
    ReplyTarget, RequestSink, RequestTable, deliver, resume_attempt, run_tasks,
};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, PoolId, ReplyTo, ServerId, TaskId};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{OwnedRequest, ReplyFormat, RequestRef};

/// Where the servers' replies come from.
pub(super) enum Script<'s> {
    /// Each server's replies in order, of which the last repeats.
    Replies(&'s [(&'s str, &'s [&'s str])]),
    Nodes(&'s mut Nodes),
}

/// The state of one run of test requests against mock servers. Replies for the client are addressed to
/// `ReplyTo::Probe`.
pub(super) struct TestCall<'t, 's> {
    tree: &'t Recording,
    calls: std::cell::RefMut<'t, RequestTable>,
    script: Script<'s>,
    replies_given: HashMap<String, usize>,
    sent: VecDeque<Sent>,
    pending_writes: Vec<PendingWrite>,
    tasks: usize,
    pub(super) story: Vec<String>,
}

struct Sent {
    server: String,
    wire: String,
    to: ReplyTo,
    expect: ReplyFormat,
    op: crate::wire::request::Op,
    /// Set for a get that another replica could answer too: the pool whose route continues after a miss, the
    /// server that was asked, and the request.
    attempt: Option<(PoolId, ServerId, Rc<OwnedRequest>)>,
}

impl RequestSink for TestCall<'_, '_> {
    fn calls(&mut self) -> &mut RequestTable {
        &mut self.calls
    }

    fn admits(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
    ) -> Result<(), (UpstreamError, FailureReply)> {
        let name = self.tree.name(server);
        let Script::Replies(says) = self.script else {
            return Ok(());
        };
        let said = says.iter().find(|(known, _)| *known == name);
        let down = match said.map(|(_, says)| *says) {
            Some(["tko"]) => UpstreamError::Tko,
            Some(["pending"]) => UpstreamError::Enqueued,
            // Simulate a pending delete of another key: the server accepts only requests that do not depend
            // on the item.
            Some(["pending", ..]) if !request.op.ignores_item() => UpstreamError::Enqueued,
            _ => return Ok(()),
        };
        self.story.push(format!("{name}: down"));
        Err((down, FailureReply::Miss))
    }

    fn send(
        &mut self,
        server: ServerId,
        request: &RequestRef<'_>,
        to: ReplyTo,
        _quiet: bool,
    ) -> Result<(), (UpstreamError, FailureReply)> {
        if !matches!(to, ReplyTo::Call(_)) {
            self.admits(server, request)?;
        }
        let mut wire = bytes::BytesMut::new();
        request.encode(&mut wire);
        let pool = self.tree.worker.attempt.get().pool;
        self.sent.push_back(Sent {
            server: self.tree.name(server).to_owned(),
            wire: String::from_utf8_lossy(&wire).replace("\r\n", "~"),
            to,
            expect: request.expect,
            op: request.op,
            attempt: (pool != PoolId::NONE).then(|| (pool, server, request.owned())),
        });
        Ok(())
    }

    fn answer(&mut self, target: &ReplyTarget<'_>, reply: ReplyRef<'_>) {
        if matches!(target.to, ReplyTo::Probe) {
            self.story.push(format!("=> {}", tell(reply)));
        }
    }

    fn enqueue(&mut self, pending_writes: PendingWrite) {
        self.pending_writes.push(pending_writes);
    }

    /// In these tests, all requests come from the same client.
    fn client(&self, _to: ReplyTo) -> Option<ClientId> {
        Some(ClientId::dangling())
    }

    fn task_began(&mut self, _id: TaskId, _to: ReplyTo, _request: &Rc<OwnedRequest>) {
        self.tasks += 1;
    }
}

impl<'t, 's> TestCall<'t, 's> {
    pub(super) fn new(tree: &'t Recording, script: Script<'s>) -> Self {
        tree.worker.counters.dev_null.set(0);
        Self {
            tree,
            calls: tree.calls.borrow_mut(),
            script,
            replies_given: HashMap::new(),
            sent: VecDeque::new(),
            pending_writes: Vec::new(),
            tasks: 0,
            story: Vec::new(),
        }
    }

    /// Describes where a request went before any server replied, in the format of [`Recording::goes`].
    pub(super) fn first(&self) -> String {
        if self.tasks > 0 {
            return "task".to_owned();
        }
        if self.tree.worker.counters.dev_null.get() > 0 {
            return "nothing".to_owned();
        }
        if let Some(answer) = self.story.iter().find_map(|story| story.strip_prefix("=> ")) {
            return answer.to_owned();
        }
        let Some(sent) = self.sent.front() else {
            return "nobody".to_owned();
        };
        let waits = if matches!(sent.to, ReplyTo::Call(_)) {
            "?"
        } else {
            ""
        };
        let beside = if self.sent.len() > 1 { "+" } else { "" };
        format!("{}{waits}{beside}", sent.server)
    }

    /// Polls the tasks and answers the sent requests. Returns false if nothing is left to do.
    pub(super) fn iterate(&mut self) -> bool {
        run_tasks(self);
        let mut busy = false;
        for pending_writes in std::mem::take(&mut self.pending_writes) {
            busy = true;
            let key = String::from_utf8_lossy(&pending_writes.key).into_owned();
            let server = self.tree.name_at(&pending_writes.replica.address);
            self.story.push(format!("{server} is owed {key}"));
            let kept = Reply::said(Kind::Ok, protocol::encode::response::OK);
            self.calls
                .reply_to_task(pending_writes.task, pending_writes.place, kept);
        }
        for _ in 0..self.sent.len() {
            let Some(sent) = self.sent.pop_front() else { break };
            busy = true;
            let said = self.says(&sent);
            if let Some((pool, server, request)) = sent.attempt
                && !said.is_hit()
            {
                let route = self.tree.worker.pool(pool).expect("the route of the pool");
                let memo = route.after_attempt(&self.tree.account(server));
                let request = RequestRef::from(&request);
                resume_attempt(self, (&route, memo), said.as_ref(), &request, (sent.to, false));
                continue;
            }
            let target = ReplyTarget {
                to: sent.to,
                op: sent.op,
                expect: sent.expect,
                quiet: false,
                note: &[],
            };
            deliver(self, &target, said.as_ref());
        }
        busy |= !self.calls.is_idle();
        if !busy && let Some(at) = self.tree.worker.next_timer() {
            busy = true;
            self.tree.worker.now.set(at);
            self.tree.worker.on_time();
            self.story.push("(time passes)".to_owned());
        }
        busy && (self.story.len() < 100 || matches!(self.script, Script::Nodes(_)))
    }

    fn says(&mut self, sent: &Sent) -> Reply {
        let name = &sent.server;
        let wire = &sent.wire;
        self.story.push(format!("{name}: {wire}"));
        let says = match &mut self.script {
            Script::Replies(says) => *says,
            Script::Nodes(nodes) => {
                return without_placeholders(
                    reply(&nodes.answer(self.tree, name, wire), sent.expect),
                    sent.expect,
                );
            }
        };
        let given = self.replies_given.entry(name.clone()).or_insert(0);
        let (_, lines) = says
            .iter()
            .find(|(server, _)| server == name)
            .unwrap_or_else(|| panic!("{name} was asked {wire} and has nothing to say"));
        let lines = lines.strip_prefix(&["pending"]).unwrap_or(lines);
        let said = lines.get(*given).or(lines.last()).expect("a reply");
        *given += 1;
        reply(said, sent.expect)
    }
}

/// Hides claims, as the connection to a server does.
fn without_placeholders(reply: Reply, expect: ReplyFormat) -> Reply {
    match reply.bytes() {
        Some(bytes) if reply.is_hit() && matches!(expect, ReplyFormat::Retrieval | ReplyFormat::MetaGet) => {
            let (kind, bytes) = client::without_placeholders(bytes, expect);
            ReplyRef::read(kind, &bytes, kind == Kind::Miss).to_reply()
        }
        _ => reply,
    }
}

fn reply(said: &str, expect: ReplyFormat) -> Reply {
    let gets = FailureReply::Miss;
    for error in [UpstreamError::Timeout, UpstreamError::Tko, UpstreamError::Late] {
        if said == error.name() {
            return Reply::Failed { error, gets };
        }
    }
    // The scripted reply `store or delete` answers either command. Routes that pick servers at random need
    // this, because the test cannot know which server gets which command.
    let said = match (said, expect) {
        ("store or delete", ReplyFormat::Store) => "STORED~",
        ("store or delete", _) => "DELETED~",
        (said, _) => said,
    };
    let bytes = said.replace('~', "\r\n");
    let response = responses(bytes.as_bytes()).next().expect("a reply");
    let kind = match (&response, expect) {
        (Response::Value { .. }, ReplyFormat::Retrieval) => Kind::Hit,
        (Response::End, ReplyFormat::Retrieval) => Kind::Miss,
        (response, expect) => Kind::of(response, expect).expect("a reply to the request"),
    };
    Reply::encoded(kind, bytes.into())
}

fn tell(reply: ReplyRef<'_>) -> String {
    match reply {
        ReplyRef::Encoded { bytes, .. } => String::from_utf8_lossy(bytes).replace("\r\n", "~"),
        ReplyRef::Failed { error, .. } => error.name().to_owned(),
    }
}
