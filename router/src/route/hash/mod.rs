//! HashRoute: one child by the key's hash. A pool is a HashRoute over its servers.

pub(crate) mod bucket;
pub(crate) mod placing;
pub(crate) mod ring;
pub(crate) mod settings;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::{
    Blueprint, Built, Explanation, Handle, Route, RouteContext, Step, error, latest, load_balancer, null,
};
use crate::route::config::check::{Checker, Children, ConfigError};
use crate::wire::ids::ServerId;
use crate::wire::request::RequestRef;
use placing::Placing;
use settings::HashSettings;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct HashOver {
    children: Children,
    /// Returns an error instead of a miss if there are no children.
    error_on_empty: Option<bool>,
    /// Name of the hash, or an object with its settings. Example: `"rendezvous"`
    hash: Option<Value>,
    /// The same settings without an object of their own.
    #[serde(rename = "...")]
    #[schemars(flatten, with = "HashSettings")]
    beside: Map<String, Value>,
}

pub(crate) fn build(settings: HashOver, checker: &mut Checker<'_>) -> Built {
    let children = settings.children.0;
    let beside = Value::Object(settings.beside);
    let (step, hash) = match settings.hash {
        Some(hash) => {
            let null::Nothing {} = checker.settings(&beside, &["children", "error_on_empty", "hash"])?;
            (".hash", hash)
        }
        None => ("", beside),
    };
    if let Some(chosen) = chosen(&children, step, &hash, checker)? {
        return Ok(chosen);
    }
    let on_empty = settings.error_on_empty;
    let settings: HashSettings = checker.read(step, &hash)?;
    if children.is_empty() {
        return Ok(match on_empty {
            Some(false) => null::blueprint(),
            _ => error::blueprint("HashRoute with empty children"),
        });
    }
    if let Some(tags) = &settings.tags
        && tags.len() != children.len()
    {
        let why = format!("{} tags for {} children", tags.len(), children.len());
        return Err(ConfigError::here(why));
    }
    let names = (0..children.len()).map(|index| index.to_string()).collect();
    let placing = Placing::new(&settings, &settings.topology(names, None)).map_err(ConfigError::here)?;
    Ok(blueprint(
        "HashRoute".to_owned(),
        Arc::new(placing),
        children,
        Vec::new(),
    ))
}

/// Over `children` as `hash` says, if it is one of mcrouter's that choose otherwise than by the key's hash.
pub(crate) fn chosen(
    children: &[Blueprint],
    step: &str,
    hash: &Value,
    checker: &mut Checker<'_>,
) -> Result<Option<Blueprint>, ConfigError> {
    let mut settings = hash.clone();
    let name = match &mut settings {
        Value::Object(fields) => fields.shift_remove("hash_func").unwrap_or_default(),
        name => name.take(),
    };
    match name.as_str() {
        Some("Latest") => {
            let latest = checker.read(step, &settings)?;
            latest::over(children.to_vec(), latest, checker).map(Some)
        }
        Some("LoadBalancer") => {
            load_balancer::over(children.to_vec(), checker.read(step, &settings)?).map(Some)
        }
        _ => Ok(None),
    }
}

/// A route to the child that `placing` names; the children are in its order. What is `beside` it is never asked, but
/// there.
pub(crate) fn blueprint(
    what: String,
    placing: Arc<Placing>,
    children: Vec<Blueprint>,
    beside: Vec<Blueprint>,
) -> Blueprint {
    Blueprint::new(move |builder| {
        let children = builder.all(&children);
        Rc::new(HashRoute {
            what: what.clone(),
            placing: Arc::clone(&placing),
            servers: children.iter().map(|child| child.server()).collect(),
            children,
            beside: builder.all(&beside),
        })
    })
}

struct HashRoute {
    /// What it is called when it is explained.
    what: String,
    placing: Arc<Placing>,
    children: Box<[Handle]>,
    /// The same, if they are nothing but servers: as in most pools.
    servers: Option<Box<[ServerId]>>,
    /// Connected to and never asked.
    beside: Box<[Handle]>,
}

impl Route for HashRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let owner = self.placing.owner(cx.request.hashed);
        match &self.servers {
            // What a server may not understand is for its own route to see.
            Some(servers) if !cx.explains && !cx.request.expect.is_meta() => Step::Send(servers[owner]),
            _ => Step::Forward(&self.children[owner]),
        }
    }

    fn chosen(&self, key: &[u8]) -> Option<usize> {
        // Places count among all servers only while all are there.
        self.beside.is_empty().then(|| self.placing.owner(key))
    }

    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>> {
        let key = request.hashed;
        if let Some((bucket, keyspace)) = self.placing.bucket(key).zip(self.placing.keyspace()) {
            into.bucket(bucket, keyspace);
        }
        let (what, hash) = (&self.what, self.placing.hash());
        let (number, of) = (self.placing.owner(key) + 1, self.children.len());
        let part = match self.placing.bucket(key) {
            Some(bucket) => format!("bucket {bucket}"),
            None => format!("{:?}", self.placing.part(key).escape_ascii().to_string()),
        };
        Some(format!("{what}: {hash} of {part} is {number} of {of}").into())
    }
}
