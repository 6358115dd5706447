//! `router --explain OPERATION KEY` shows which handles a request passes, which servers it may reach, and
//! why. It sends nothing to the servers.

use std::rc::Rc;

use invalidation::{BacklogConfig, Ledger};

use super::Config;
use crate::route::engine::task::WorkerContext;
use crate::route::engine::{Builder, Explanation, Handle};
use crate::wire::arena::Id;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// Describes the route of a request under `config` as readable text.
pub fn explain(config: &Config, op: &str, key: &str) -> Result<String, String> {
    let names = Op::ALL.map(Op::name);
    let op = Op::named(op).ok_or_else(|| config_file::error::unknown("operation", op, &names))?;
    let plan = plan(config, op, key);
    let mut output = plan.text().to_owned();
    let servers: Vec<&str> = plan.servers().iter().map(|server| server.name.as_str()).collect();
    output.push_str(&match servers.as_slice() {
        [] => "no server\n".to_owned(),
        [only] => format!("server: {only}\n"),
        several => format!("servers, first choice first: {}\n", several.join(", ")),
    });
    Ok(output)
}

/// Works out the route of a request under `config`.
pub fn plan(config: &Config, op: Op, key: impl AsRef<[u8]>) -> Explanation {
    plan_in(&routes(config), op, key.as_ref())
}

/// Works out the route of a request through the result of [`routes`].
pub fn plan_in(root: &Handle, op: Op, key: &[u8]) -> Explanation {
    let request = Rc::new(OwnedRequest::sample(op, key));
    Explanation::of(root, &RequestRef::from(&request))
}

/// Builds the routes of `config`, for explanations only.
pub fn routes(config: &Config) -> Handle {
    // An explanation sends nothing, so its route handles are built without server connections.
    let mut connect = |_: &_, _: usize| Id::dangling();
    let mut builder = Builder {
        connect: &mut connect,
        invalidations: Ledger::in_memory(BacklogConfig {
            limit_bytes: 0,
            replay_rate: 1,
            quiet_period: std::time::Duration::ZERO,
            lease: None,
            marks: None,
        }),
        worker: Rc::new(WorkerContext::default()),
        named: ahash::AHashMap::new(),
    };
    builder.once(&config.root)
}
