//! mcrouter's admin commands, `get __mcrouter__.COMMAND`. The reply is always a value, even for an error.

use std::rc::Rc;
use std::sync::Arc;

use protocol::encode::response as lines;
use serde_json::{Map, Value, json};
use servers::clock;
use servers::server::Server;

use crate::route::engine::Explanation;
use crate::stats;
use crate::wire::request::{Op, OwnedRequest, RequestRef};
use crate::worker::Core;

/// The key prefix of mcrouter's admin commands, such as `get __mcrouter__.version`.
const PREFIX: &[u8] = b"__mcrouter__.";

/// The commands that the router answers in `get __mcrouter__.COMMAND`.
const QUESTIONS: [&str; 17] = [
    "version",
    "config_age",
    "config_file",
    "config_last_error",
    "config_md5_digest",
    "config_sources_info",
    "preprocessed_config",
    "options",
    "route",
    "route_handles",
    "hostid",
    "verbosity",
    "pools",
    "failure_domains",
    "global_params",
    "get_bucket",
    "commands",
];

/// Whether a get of `key` is an admin command. This runs for every get, so the comparison is inlined.
#[inline]
pub(crate) fn is_question(key: &[u8]) -> bool {
    key.get(..PREFIX.len()) == Some(PREFIX)
}

/// Builds the VALUE block that answers a get of a `__mcrouter__.` admin key. If the client wants a cas
/// unique, it is 0.
pub(crate) fn block(core: &Core, key: &[u8], with_cas: bool) -> Vec<u8> {
    let question = String::from_utf8_lossy(key.strip_prefix(PREFIX).unwrap_or_default()).into_owned();
    let reply = answer(core, &question).unwrap_or_else(|why| format!("ERROR: {why}"));
    let mut block = bytes::BytesMut::new();
    lines::value(&mut block, key, 0, reply.as_bytes(), with_cas.then_some(0));
    block.to_vec()
}

fn answer(core: &Core, question: &str) -> Result<String, String> {
    let (name, arguments) = match question.split_once('(') {
        Some((name, rest)) => (name, Some(rest.strip_suffix(')').ok_or("the '(' is not closed")?)),
        None => (question, None),
    };
    let one = |what: &str| {
        arguments
            .filter(|given| !given.is_empty())
            .ok_or(format!("expected {name}({what})"))
    };
    Ok(match name {
        "version" => format!(
            "{} hearth-router/{}",
            core.settings.version_string,
            service::version()
        ),
        // A number derived from the host, as in mcrouter. Routers on the same host return the same number.
        "hostid" => (placement::spooky64(core.settings.defaults.host_id.as_bytes()) >> 32).to_string(),
        "commands" => QUESTIONS.join("\n"),
        // mcrouter returns its log level. This router returns the log filter that was set at startup.
        "verbosity" => match arguments {
            None | Some("") => std::env::var("ROUTER_LOG").unwrap_or_else(|_| "info".to_owned()),
            Some(_) => {
                return Err(
                    "set the log level with the environment variable ROUTER_LOG, and restart the router"
                        .to_owned(),
                );
            }
        },
        "options" => options(core, arguments)?,
        "global_params" => pretty(&json!(core.settings.outside.params)),
        "pools" => pools(core),
        "failure_domains" => failure_domains(core, one("POOL")?)?,
        "route" | "route_handles" => {
            let (op, key) = one("OPERATION,KEY")?
                .split_once(',')
                .ok_or(format!("expected {name}(OPERATION,KEY)"))?;
            let op = Op::named(op).ok_or_else(|| format!("no operation {op:?}"))?;
            let plan = plan(core, op, key.as_bytes());
            if name == "route_handles" {
                plan.text().trim_end().to_owned()
            } else {
                let servers = plan.servers().iter().map(|server| server.name.as_str());
                servers.collect::<Vec<_>>().join("\r\n")
            }
        }
        // The admin command `get_bucket` returns the key, its bucket, its keyspace and its tenant. The value
        // is empty if the key is not hashed by bucket.
        "get_bucket" => {
            let key = one("KEY")?;
            let plan = plan(core, Op::Get, key.as_bytes());
            plan.bucketed().map_or_else(String::new, |(bucket, keyspace)| {
                format!("{key}\t{bucket}\t{keyspace}\tnull")
            })
        }
        name if name.starts_with("config_") || name == "preprocessed_config" => {
            configuration(core, name).ok_or_else(|| unknown(name))?
        }
        name => return Err(unknown(name)),
    })
}

fn unknown(name: &str) -> String {
    config_file::error::unknown("command", name, &QUESTIONS)
}

/// Answers the admin commands about the configuration and its source.
fn configuration(core: &Core, question: &str) -> Option<String> {
    let status = core.shared.status.lock().clone();
    let age = || clock::unix().as_secs().saturating_sub(status.last_success_unix);
    Some(match question {
        "config_md5_digest" => stats::config_digest(&core.config),
        "config_file" => status.origin,
        "config_age" => age().to_string(),
        "config_last_error" => status.last_error.unwrap_or_default(),
        "config_sources_info" => {
            let sources = status.sources.into_iter();
            let sources: Map<String, Value> = sources.map(|(file, digest)| (file, json!(digest))).collect();
            pretty(&Value::Object(sources))
        }
        "preprocessed_config" => pretty(&core.config.definition.to_json()),
        _ => return None,
    })
}

fn options(core: &Core, wanted: Option<&str>) -> Result<String, String> {
    let options = &core.settings.options;
    match wanted.filter(|wanted| !wanted.is_empty()) {
        None => {
            let lines = options.iter().map(|(name, value)| format!("{name} {value}"));
            Ok(lines.collect::<Vec<_>>().join("\n"))
        }
        Some(wanted) => {
            let found = options.iter().find(|(name, _)| name == wanted);
            let found = found.map(|(_, value)| value.clone());
            found.ok_or_else(|| format!("options: option {wanted} not found"))
        }
    }
}

/// Formats the servers of each pool as JSON.
fn pools(core: &Core) -> String {
    let servers = |view: &crate::route::pool::checked::PoolView| {
        let servers = view.pool.servers.iter();
        let described = servers.map(|server| match (&server.name, server.address.to_string()) {
            (name, address) if *name == address => address,
            (name, address) => format!("{name} at {address}"),
        });
        json!(described.collect::<Vec<_>>())
    };
    let pools = core.config.pools.iter();
    let pools: Map<String, Value> = pools
        .map(|view| (view.pool.name.clone(), servers(view)))
        .collect();
    pretty(&Value::Object(pools))
}

fn failure_domains(core: &Core, pool: &str) -> Result<String, String> {
    let known: Vec<&str> = core
        .config
        .pools
        .iter()
        .map(|view| view.pool.name.as_str())
        .collect();
    let found = core.config.pools.iter().find(|view| view.pool.name == pool);
    let found = &found
        .ok_or_else(|| config_file::error::unknown("pool", pool, &known))?
        .pool;
    let servers = found.servers.iter().zip(&found.domains);
    let described: Map<String, Value> = servers
        .map(|(server, domain)| (server.name.clone(), json!(domain.as_deref().unwrap_or("0"))))
        .collect();
    Ok(pretty(&Value::Object(described)))
}

fn pretty(value: &Value) -> String {
    format!("{value:#}")
}

/// Returns the servers that a request may reach, in order of preference and without duplicates.
pub(crate) fn destinations(core: &Core, op: Op, key: &[u8]) -> Vec<Arc<Server>> {
    plan(core, op, key).servers().to_vec()
}

/// Explains the route of a request through the tree.
fn plan(core: &Core, op: Op, key: &[u8]) -> Explanation {
    let request = Rc::new(OwnedRequest::sample(op, key));
    // A request that waits for the start or for a pause will take the latest routes.
    let routes = core.closed.routes.borrow();
    let root = if core.shared.gate.takes_requests() {
        &*routes
    } else {
        &core.root
    };
    Explanation::of(root, &RequestRef::from(&request))
}
