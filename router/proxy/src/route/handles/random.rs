//! RandomRoute picks a random child for each request.

use std::borrow::Cow;
use std::rc::Rc;

use super::{Over, null};
use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::RequestRef;

pub(crate) fn build(Over { children }: Over, _: &mut Checker<'_>) -> Built {
    if children.0.is_empty() {
        return Ok(null::blueprint());
    }
    Ok(Blueprint::new(
        Effect::any(&children.0).instead(super::WRITE_TO_ALL),
        move |builder| {
            Rc::new(RandomRoute {
                children: builder.all(&children.0),
            })
        },
    ))
}

struct RandomRoute {
    children: Box<[Handle]>,
}

impl Route for RandomRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(&self.children[host::random::below(self.children.len())])
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("RandomRoute: one of these".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }
}
