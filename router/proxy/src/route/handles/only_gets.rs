//! `--allow-only-gets`: passes gets, without the parts that change an item. All other commands get a NullRoute's reply.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Breaks, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{Op, ReplyFormat, RequestRef};

pub(crate) fn blueprint(target: Blueprint) -> Blueprint {
    let effect = Effect::to(&target).breaks(
        Breaks::Fresh,
        "drops all deletes, because of --allow-only-gets",
        "send the writes to a router without that option",
    );
    Blueprint::new(effect, move |builder| {
        Rc::new(OnlyGetsRoute(builder.once(&target)))
    })
}

struct OnlyGetsRoute(Handle);

impl Route for OnlyGetsRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match (cx.request.op, cx.request.expect) {
            (op, _) if !op.is_get() => Step::Nothing,
            (Op::Gat | Op::Gats, _) | (_, ReplyFormat::MetaGet) => match cx.request.owned().only_reading() {
                Some(read) => Step::Rewrite(Rc::new(read), &self.0),
                None => Step::Forward(&self.0),
            },
            _ => Step::Forward(&self.0),
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("only gets: {}", request.op.name()).into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::config::defaults::Defaults;
    use crate::route::tree::testing::{POOLS, Recording};

    #[test]
    fn a_get_changes_no_item() {
        let defaults = Defaults {
            only_gets: true,
            ..Defaults::default()
        };
        let tree = Recording::with(&format!(r#"{{{POOLS}, "route": "PoolRoute|A"}}"#), &defaults);
        for (line, says, sent) in [
            ("gat -1 k~", "END~", "a: get k~"),
            ("gats 9 k~", "END~", "a: gets k~"),
            ("mg k v T1 N30 R9 f~", "EN~", "a: mg k v f~"),
            ("mg k v~", "EN~", "a: mg k v~"),
            ("touch k 1~", "", "=> NOT_FOUND~"),
        ] {
            assert_eq!(tree.play(line, &[("a", &[says])]).lines().next(), Some(sent));
        }
    }
}
