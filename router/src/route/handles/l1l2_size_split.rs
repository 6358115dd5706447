//! L1L2SizeSplitRoute stores small values in L1. It stores large values in L2, and marks them with an empty
//! sentinel item in L1.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::BytesMut;
use protocol::{Exptime, encode};

use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CopiedItem, KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};

/// mcrouter's client flag for the empty marker item in L1 that stands for a large value in L2. The next
/// constant separates the key from the marker's number in the L2 key.
const SENTINEL: u32 = 0x20;
const ALIAS: &[u8] = b"|==|";

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct L1L2SizeSplit {
    l1: Blueprint,
    l2: Blueprint,
    /// Size in bytes from which values go to `l2`. 0 sends no value to `l2`.
    threshold: usize,
    /// Values with a shorter time to live stay in `l1`, in seconds. 0 turns this rule off.
    #[serde(default)]
    ttl_threshold: i64,
    /// Stores large values in `l1` too.
    #[serde(default)]
    both_full_set: bool,
}

pub(crate) fn build(settings: L1L2SizeSplit, _: &mut Checker<'_>) -> Built {
    Ok(Blueprint::new(move |builder| {
        Rc::new(L1L2SizeSplitRoute {
            l1: builder.once(&settings.l1),
            l2: builder.once(&settings.l2),
            threshold: settings.threshold,
            least_ttl: settings.ttl_threshold,
            both: settings.both_full_set,
        })
    }))
}

struct L1L2SizeSplitRoute {
    l1: Handle,
    l2: Handle,
    /// Minimum size of a large value, in bytes. With 0, no value is large.
    threshold: usize,
    /// Values with a shorter TTL stay in L1. 0 disables this rule.
    least_ttl: i64,
    /// Whether large values are stored in both L1 and L2.
    both: bool,
}

impl L1L2SizeSplitRoute {
    fn is_large(&self, data_len: usize, exptime: Exptime) -> bool {
        self.threshold > 0
            && data_len >= self.threshold
            && (self.least_ttl == 0 || exptime.0 >= self.least_ttl || exptime == Exptime::NEVER)
    }

    /// Routes a set by the size and TTL of its value.
    fn set_step(&self, request: &RequestRef<'_>) -> Step<'_> {
        let value = request.read(|single| match single {
            KeyRequest::Store(store) => Some((store.flags, store.data.len(), store.exptime)),
            KeyRequest::MetaSet(set) => Some((set.client_flags, set.data.len(), set.exptime)),
            _ => None,
        });
        match value.flatten() {
            Some((flags, _, _)) if flags & SENTINEL != 0 => Step::Reply(Reply::server_error(
                "the client flag 32 marks values that are elsewhere",
            )),
            Some((_, data_len, exptime)) if self.is_large(data_len, exptime) => Step::Task,
            _ => Step::Forward(&self.l1),
        }
    }

    /// Stores a large value.
    async fn set(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        if self.both {
            let reply = cx.ask(&self.l1, &request).await;
            if reply.kind() == Kind::Stored {
                cx.detach(&self.l2, &request);
            }
            return reply;
        }
        // Write the large value to L2 first, so that its marker item in L1 never points to a missing value.
        let reply = cx.ask(&self.l2, &request).await;
        let sentinel = request
            .value()
            .and_then(|(flags, _, _)| request.with_value(flags | SENTINEL, b""));
        match sentinel {
            Some(sentinel) if reply.kind() == Kind::Stored => cx.ask(&self.l1, &Rc::new(sentinel)).await,
            _ => reply,
        }
    }

    /// Continues a get whose reply from L1, `l1`, is probably the marker item of a large value in L2.
    async fn get(self: Rc<Self>, l1: Option<Reply>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let reply = l1.unwrap_or_else(|| Reply::nothing(&request));
        let Some(sentinel) = reply.item().filter(|item| item.flags & SENTINEL != 0) else {
            return reply;
        };
        let item = match self.large(&sentinel, &request, &cx).await {
            Ok(item) => item,
            Err(reply) => return reply,
        };
        // Return L1's cas unique, because a later cas goes to L1.
        let mut bytes = BytesMut::with_capacity(item.data.len() + request.key.len() + 64);
        encode::response::value(&mut bytes, &request.key, item.flags, &item.data, reply.cas());
        bytes.extend_from_slice(encode::response::END);
        Reply::Encoded {
            kind: Kind::Hit,
            bytes: bytes.freeze(),
        }
    }

    /// Handles `mg`. For a large value in L2, all returned metadata except size and flags comes from its
    /// marker item in L1.
    async fn meta_get(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let ask = async |asked: Option<OwnedRequest>| match asked {
            Some(asked) => cx.ask(&self.l1, &Rc::new(asked)).await,
            None => Reply::nothing(&request),
        };
        let flags = ask(request.peek()).await.meta_flag(b'f');
        if flags.is_none_or(|flags| flags & u64::from(SENTINEL) == 0) {
            return cx.ask(&self.l1, &request).await;
        }
        let Some(sentinel) = ask(request.get()).await.item() else {
            return Reply::nothing(&request);
        };
        let wants_value =
            request.read(|single| matches!(single, KeyRequest::MetaGet(get) if get.flags.has(b'v')));
        let code = if wants_value == Some(true) { b"VA" } else { b"HD" };
        match self.large(&sentinel, &request, &cx).await {
            Ok(item) => ask(request.without_value())
                .await
                .with_value(&item.data, code, SENTINEL),
            Err(reply) => reply,
        }
    }

    /// Reads the large value in L2 that a marker item in L1 points to. On a miss or failure, returns the
    /// reply for the client.
    async fn large(
        &self,
        sentinel: &CopiedItem,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<CopiedItem, Reply> {
        let touch = request.read(|single| match single {
            KeyRequest::Get { touch, .. } => touch,
            KeyRequest::MetaGet(get) => get.touch,
            _ => None,
        });
        let get = match touch.flatten() {
            Some(exptime) => request.get_and_touch(exptime),
            None => request.get(),
        };
        let elsewhere = get.and_then(|get| {
            if sentinel.data.is_empty() {
                Some(get)
            } else {
                get.with_key(&[&request.key[..], ALIAS, &sentinel.data].concat())
            }
        });
        let Some(elsewhere) = elsewhere else {
            return Err(Reply::nothing(request));
        };
        let l2 = cx.ask(&self.l2, &Rc::new(elsewhere)).await;
        let lost = if l2.failed() {
            l2.clone()
        } else {
            Reply::nothing(request)
        };
        l2.item().ok_or(lost)
    }
}

impl Route for L1L2SizeSplitRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match (cx.request.op, cx.last) {
            (_, None) if cx.request.expect == ReplyFormat::Retrieval => Step::Try(&self.l1),
            (_, None) if cx.request.expect == ReplyFormat::MetaGet => Step::Task,
            (_, Some(l1)) if l1.client_flags().is_some_and(|flags| flags & SENTINEL != 0) => Step::Task,
            (_, Some(_)) => Step::Accept,
            (Op::Set, None) => self.set_step(cx.request),
            (_, None) => Step::Forward(&self.l1),
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        match (request.op, request.expect) {
            (Op::Set, _) => Box::pin(self.set(request, cx)),
            (_, ReplyFormat::MetaGet) => Box::pin(self.meta_get(request, cx)),
            _ => Box::pin(self.get(tried.last, request, cx)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(
            format!(
                "L1L2SizeSplitRoute: L2 for values from {} bytes, otherwise L1",
                self.threshold
            )
            .into(),
        )
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.l1, &self.l2])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn play(line: &str, l1: &[&str], l2: &[&str]) -> String {
        let route =
            r#"{"type": "L1L2SizeSplitRoute", "l1": "PoolRoute|A", "l2": "PoolRoute|B", "threshold": 4}"#;
        tree(route).play(line, &[("a", l1), ("b", l2)])
    }

    #[test]
    fn large_values_are_in_l2_behind_a_sentinel_in_l1() {
        assert_eq!(
            play("set k 1 9 3~abc~", &["STORED~"], &[]),
            "a: set k 1 9 3~abc~\n=> STORED~"
        );
        assert_eq!(
            play("set k 1 9 4~abcd~", &["STORED~"], &["STORED~"]),
            "b: set k 1 9 4~abcd~\na: set k 33 9 0~~\n=> STORED~"
        );
        assert_eq!(
            play("set k 1 9 4~abcd~", &[], &["SERVER_ERROR no~"]),
            "b: set k 1 9 4~abcd~\n=> SERVER_ERROR no~"
        );
        assert_eq!(
            play("gets k~", &["VALUE k 33 0 7~~END~"], &["VALUE k 1 4~abcd~END~"]),
            "a: gets k~\nb: get k~\n=> VALUE k 1 4 7~abcd~END~"
        );
        assert_eq!(
            play("get k~", &["VALUE k 33 0~~END~"], &["END~"]),
            "a: get k~\nb: get k~\n=> END~"
        );
        assert_eq!(
            play("gat 9 k~", &["VALUE k 33 0~~END~"], &["VALUE k 1 4~abcd~END~"]),
            "a: gat 9 k~\nb: gat 9 k~\n=> VALUE k 1 4~abcd~END~"
        );
        assert_eq!(
            play(
                "mg k f v s~",
                &["HD f33~", "VALUE k 33 0~~END~", "HD f33 s0~"],
                &["VALUE k 1 4~abcd~END~"]
            ),
            "a: mg k f~\na: get k~\nb: get k~\na: mg k f s~\n=> VA 4 f1 s4~abcd~"
        );
        assert_eq!(
            play("get k~", &["VALUE k 1 1~x~END~"], &[]),
            "a: get k~\n=> VALUE k 1 1~x~END~"
        );
    }
}
