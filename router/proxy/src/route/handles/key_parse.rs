//! KeyParseRoute makes the handles below it hash only the first parts of the key. Servers still receive the
//! whole key.

use std::borrow::Cow;
use std::num::NonZeroUsize;
use std::rc::Rc;

use crate::route::config::check::Checker;
use crate::route::engine::effect::Parts;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{OwnedRequest, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct KeyParse {
    target: Blueprint,
    /// Number of parts that are hashed, from the beginning of the key.
    num_routing_parts: NonZeroUsize,
    /// Character between two parts. Example: `":"`
    delimiter: String,
}

pub(crate) fn build(settings: KeyParse, checker: &mut Checker<'_>) -> Built {
    checker.failovers.add_hidden_way();
    let &[delimiter] = settings.delimiter.as_bytes() else {
        return Err(checker.error_in("delimiter", "expected one character, such as \":\""));
    };
    let parts = Parts {
        delimiter,
        count: settings.num_routing_parts,
    };
    let effect = Effect::HashesParts(parts, Box::new(Effect::to(&settings.target)));
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(KeyParseRoute {
            target: builder.once(&settings.target),
            parts,
        })
    }))
}

struct KeyParseRoute {
    target: Handle,
    parts: Parts,
}

impl Route for KeyParseRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let request = cx.request.owned();
        let hashed = request.hashed.slice(..self.parts.of(&request.hashed).len());
        let request = OwnedRequest {
            hashed,
            ..(*request).clone()
        };
        Step::Rewrite(Rc::new(request), &self.target)
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let hashed = self.parts.of(request.hashed);
        Some(format!("KeyParseRoute: by {}", hashed.escape_ascii()).into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn keys_of_the_same_first_parts_go_together_and_whole() {
        let route = r#"{"type": "KeyParseRoute", "target": "PoolRoute|AB", "num_routing_parts": 2, "delimiter": ":"}"#;
        let parsed = tree(route);
        let plain = tree(r#""PoolRoute|AB""#);
        let says: [(&str, &[&str]); 2] = [("a", &["END~"]), ("b", &["END~"])];
        let mut apart = 0;
        for part in 0..30 {
            let home = plain.goes(&format!("get user:{part}:~"));
            for rest in 0..5 {
                let line = format!("get user:{part}:{rest}~");
                assert_eq!(parsed.play(&line, &says), format!("{home}: {line}\n=> END~"));
                assert!(
                    parsed.plan(&line).contains(&format!("{home} at")),
                    "{}",
                    parsed.plan(&line)
                );
                apart += usize::from(plain.goes(&line) != home);
            }
        }
        assert!(apart > 20, "without it they go apart: {apart}");
        let home = plain.goes("get short~");
        assert!(parsed.play("get short~", &says).starts_with(&home));
    }
}
