//! L1L2SizeSplitRoute stores small values in L1. It stores large values in L2, and marks them with an empty
//! sentinel item in L1.
//!
//! A write changes L2 first, so a reader can find the sentinel of one value and the next value in L2. Value and
//! client flags therefore both come from L2, and the cas unique is [made](unique) of both items' uniques.

use std::borrow::Cow;
use std::rc::Rc;

use bytes::BytesMut;
use protocol::{Exptime, encode};

use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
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
    // A get reads L2 only after the sentinel in L1, and a set stores the sentinel after the value.
    let effect = Effect::to(&settings.l1).beside(Effect::each([&settings.l2]));
    Ok(Blueprint::new(effect, move |builder| {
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
            Some(sentinel) if reply.kind() == Kind::Stored => {
                let stored = cx.ask(&self.l1, &Rc::new(sentinel)).await;
                match stored.meta_flag(b'c').zip(reply.meta_flag(b'c')) {
                    Some((l1, l2)) => stored.with_cas(unique(l1, l2)),
                    None => stored,
                }
            }
            _ => reply,
        }
    }

    /// Continues a get whose reply from L1, `l1`, is probably the marker item of a large value in L2.
    async fn get(self: Rc<Self>, l1: Option<Reply>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let reply = l1.unwrap_or_else(|| Reply::nothing(&request));
        let Some(sentinel) = reply.item().filter(|item| item.flags & SENTINEL != 0) else {
            return reply;
        };
        let (item, l2_cas) = match self.large(&sentinel.data, &request, &cx).await {
            Ok(found) => found,
            Err(reply) => return reply,
        };
        let cas = reply.cas().map(|l1_cas| unique(l1_cas, l2_cas));
        let mut bytes = BytesMut::with_capacity(item.data.len() + request.key.len() + 64);
        encode::response::value(&mut bytes, &request.key, item.flags, &item.data, cas);
        bytes.extend_from_slice(encode::response::END);
        Reply::encoded(Kind::Hit, bytes.freeze())
    }

    /// Handles `mg`. For a large value in L2, the time to live and the marks of leases come from its sentinel.
    async fn meta_get(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let Some((read, added)) = request.also_asking_for(b"fv") else {
            return Reply::nothing(&request);
        };
        let reply = cx.ask(&self.l1, &Rc::new(read)).await;
        let Some(alias) = alias_in(&reply) else {
            return reply.without_added(&added);
        };
        match self.large(alias, &request, &cx).await {
            Ok((item, l2_cas)) => {
                let cas = unique(reply.meta_flag(b'c').unwrap_or(0), l2_cas);
                reply.with_value((item.flags, &item.data), &added).with_cas(cas)
            }
            Err(reply) => reply,
        }
    }

    /// Handles a command that compares a cas unique. It goes to L1, which knows only the unique of the sentinel.
    async fn compare(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let gets = request.gets().map(Rc::new);
        let l1 = match &gets {
            Some(gets) => cx.ask(&self.l1, gets).await,
            None => Reply::nothing(&request),
        };
        let sentinel = l1.item().filter(|item| item.flags & SENTINEL != 0);
        let translated = match (sentinel, l1.cas(), gets) {
            (Some(sentinel), Some(l1_cas), Some(gets)) => {
                let found = self.large(&sentinel.data, &gets, &cx).await.ok();
                let is_current =
                    found.is_some_and(|(_, l2_cas)| request.cas_compared() == Some(unique(l1_cas, l2_cas)));
                if is_current {
                    request.with_cas_compared(l1_cas)
                } else {
                    None
                }
            }
            _ => None,
        };
        cx.ask(&self.l1, &translated.map_or(request, Rc::new)).await
    }

    /// Reads the large value in L2 that a sentinel with the content `alias` points to. Its cas unique is 0 unless
    /// `request` asks for one. On a miss or failure, returns the reply for the client.
    async fn large(
        &self,
        alias: &[u8],
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<(CopiedItem, u64), Reply> {
        let touch = request.read(|single| match single {
            KeyRequest::Get { touch, .. } => touch,
            KeyRequest::MetaGet(get) => get.touch,
            _ => None,
        });
        let get = request.retrieving(matches!(request.op, Op::Gets | Op::Gats), touch.flatten());
        let elsewhere = get.and_then(|get| match alias {
            [] => Some(get),
            alias => get.with_key(&[&request.key[..], ALIAS, alias].concat()),
        });
        let Some(elsewhere) = elsewhere else {
            return Err(Reply::nothing(request));
        };
        let l2 = cx.ask(&self.l2, &Rc::new(elsewhere)).await;
        match l2.item() {
            Some(item) => Ok((item, l2.cas().unwrap_or(0))),
            None if l2.failed() => Err(l2),
            None => Err(Reply::nothing(request)),
        }
    }
}

/// The content of the sentinel, if an `mg` has found one.
fn alias_in(reply: &Reply) -> Option<&[u8]> {
    let is_sentinel = reply.meta_client_flags()? & SENTINEL != 0;
    if !is_sentinel {
        return None;
    }
    reply.as_ref().value()
}

/// The cas unique that clients see for a large value. It has 53 bits, because PHP and JavaScript keep it in a float.
/// Servers without cas uniques report 0, and so does this.
fn unique(l1: u64, l2: u64) -> u64 {
    match l1 {
        0 => 0,
        _ => placement::spooky64([l1.to_le_bytes(), l2.to_le_bytes()].as_flattened()) >> 12 | 1 << 52,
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
            (_, None) if cx.request.has_condition() && !cx.explains => Step::Task,
            (_, None) => Step::Forward(&self.l1),
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        match (request.op, request.expect) {
            (Op::Set, _) => Box::pin(self.set(request, cx)),
            (_, ReplyFormat::MetaGet) => Box::pin(self.meta_get(request, cx)),
            (op, _) if op.is_get() => Box::pin(self.get(tried.last, request, cx)),
            _ => Box::pin(self.compare(request, cx)),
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
        let sentinel = "VALUE k 33 0 7~~END~";
        let value = "VALUE k 1 4 8~abcd~END~";
        let cas = super::unique(7, 8);
        assert_eq!(
            play("gets k~", &[sentinel], &[value]),
            format!("a: gets k~\nb: gets k~\n=> VALUE k 1 4 {cas}~abcd~END~")
        );
        assert_eq!(
            play(&format!("cas k 0 0 1 {cas}~x~"), &[sentinel, "STORED~"], &[value]),
            "a: gets k~\nb: gets k~\na: cas k 0 0 1 7~x~\n=> STORED~"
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
            play("mg k f v s~", &["VA 0 f35 s0~~"], &["VALUE k 1 4~abcd~END~"]),
            "a: mg k f v s~\nb: get k~\n=> VA 4 f1 s4~abcd~"
        );
        assert_eq!(
            play("get k~", &["VALUE k 1 1~x~END~"], &[]),
            "a: get k~\n=> VALUE k 1 1~x~END~"
        );
    }
}
