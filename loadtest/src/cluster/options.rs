//! The options of the servers and routers that a scenario starts. The real cluster and the simulation read the
//! same command lines, with the parsers of the programs themselves.

use std::ffi::OsString;

use cache_node::config::{Invocation, parse_args};
use cache_node::embedded::{Config, Jitter};

use crate::scenario::{ClusterSpec, Mode, RouterSpec, Routers, Scenario};

/// The options of a server that the simulation follows, or that change no hit.
const OF_SERVERS: &str = "-m --memory-limit -I --max-item-size -M --disable-evictions -t --threads --ttl-jitter \
    --ttl-jitter-mode -v --verbose --log-format --admin -R --max-reqs-per-event -b --listen-backlog -k --lock-memory \
    -u --user --version-string --drain-timeout";
/// The options of a router that the simulation follows, or that change no hit.
const OF_ROUTERS: &str = "--migration-timeout --protect-database --get-errors -I --max-item-size -t \
    --threads --state --spool --spool-sync --busy-poll --batch-delay --connections-per-server --version-string \
    --drain-timeout";

/// With this option in `args`, a scenario's jitter only shortens times to live, as that of `cache-node` does.
pub(crate) const EARLY_JITTER: &str = "--ttl-jitter-mode=early";

/// A server's options, without its address and its directory. `jitter` is that of the scenario's times to live.
pub(super) fn of_server(spec: &ClusterSpec, jitter: Option<f64>) -> Vec<String> {
    let node = &spec.node;
    let mebibytes = node.memory.0.div_ceil(1 << 20).max(1);
    let mut args = vec![format!("-m{mebibytes}"), format!("-t{}", node.threads)];
    // Other programs have no jitter, so the client adds it for them.
    if let Some(jitter) = jitter
        && node.program.is_none()
    {
        args.push(format!("--ttl-jitter={:.1}%", jitter * 100.0));
        // A scenario's `jitter` makes TTLs both shorter and longer, but by default a node only shortens them.
        args.push("--ttl-jitter-mode=symmetric".to_owned());
    }
    let is_of_client = |arg: &&String| node.program.is_some() && *arg == EARLY_JITTER;
    args.extend(node.args.iter().filter(|arg| !is_of_client(arg)).cloned());
    args
}

/// Reads a server's options as `cache-node` does.
pub(super) fn server_config(args: &[String]) -> Result<Config, String> {
    let words = std::iter::once("cache-node").chain(args.iter().map(String::as_str));
    match parse_args(words.map(OsString::from)) {
        Ok(Invocation::Run { config, .. }) => Ok(*config),
        Ok(_) => Err("the server would end at once".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// A router's options, without its addresses and its files.
pub(super) fn of_router(spec: &Routers) -> Vec<String> {
    let mut args = vec!["-t".to_owned(), spec.threads.to_string()];
    if !spec.warm {
        args.push("--migration-timeout=0s".to_owned());
    }
    args.extend(spec.args.iter().cloned());
    args
}

/// What a scenario's servers and routers do, according to their options.
#[derive(Debug)]
pub(crate) struct Behaviour {
    pub(crate) server: Config,
    /// `None` unless the run starts routers.
    pub(crate) router: Option<router::Options>,
    /// The options that may change hits, and that the simulation does not follow.
    pub(crate) left_out: Vec<String>,
}

impl Behaviour {
    /// # Errors
    /// A server or a router would refuse its options.
    pub(crate) fn of(scenario: &Scenario) -> Result<Self, String> {
        let spec = &scenario.cluster;
        let jitter = scenario.workload.ttl.as_ref().and_then(|ttl| ttl.jitter);
        let mut left_out = unknown(&spec.node.args, OF_SERVERS);
        let mut server = match server_config(&of_server(spec, jitter)) {
            _ if spec.mode == Mode::Attach => Config::default(),
            Ok(config) => config,
            // Another program may know options that cache-node does not.
            Err(_) if spec.node.program.is_some() => {
                left_out = unknown(&spec.node.args, "");
                Config {
                    memory_limit_bytes: spec.node.memory.0,
                    ..Config::default()
                }
            }
            Err(why) => return Err(format!("the servers refuse their options: {why}")),
        };
        if spec.node.program.is_some() {
            server.ttl_jitter = Jitter::NONE;
            // The model of memcached always evicts.
            left_out.extend((!server.evict).then(|| "-M".to_owned()));
        }
        let Some(RouterSpec::Started(routers)) = &spec.router else {
            return Ok(Self {
                server,
                router: None,
                left_out,
            });
        };
        let start = ["router", "-c", "router.json"].map(str::to_owned);
        let router = router::Options::read(start.into_iter().chain(of_router(routers))).map_err(|error| {
            format!(
                "the routers refuse their options: {}",
                service::mistake::mistake(&error)
            )
        })?;
        left_out.extend(unknown(&routers.args, OF_ROUTERS));
        // In the simulation, copying takes no time.
        if !router.warm_for.is_zero() && router.warm_for < std::time::Duration::from_secs(60) {
            left_out.push("--migration-timeout".to_owned());
        }
        Ok(Self {
            server,
            router: Some(router),
            left_out,
        })
    }

    /// Whether routers copy the items whose keys move to another server.
    pub(crate) fn migrates_items(&self) -> bool {
        self.router
            .as_ref()
            .is_some_and(|router| !router.warm_for.is_zero())
    }
}

/// The names of the options in `args` that are not among the words of `known`.
fn unknown(args: &[String], known: &str) -> Vec<String> {
    let name = |arg: &String| match arg.trim() {
        long if long.starts_with("--") => long.split(['=', ' ']).next().map(str::to_owned),
        short if short.starts_with('-') => Some(short.chars().take(2).collect()),
        _ => None,
    };
    let names = args.iter().filter_map(name);
    names
        .filter(|name| !known.split_whitespace().any(|word| word == name))
        .collect()
}

#[cfg(test)]
mod tests {
    use cache_node::embedded::JitterMode;

    use super::Behaviour;
    use crate::scenario::{Overrides, load};

    fn behaviour(set: &[&str]) -> Result<Behaviour, String> {
        let overrides = Overrides {
            set: set.iter().map(|text| (*text).to_owned()).collect(),
            ..Overrides::default()
        };
        Behaviour::of(&load("builtin:ttl", &overrides).unwrap())
    }

    #[test]
    fn options_in_args_win_over_the_settings() {
        let read = behaviour(&[
            r#"cluster.node.args=["-m", "2", "--ttl-jitter-mode", "early", "-vv"]"#,
            r#"cluster.router.args=["--migration-timeout", "0s"]"#,
        ])
        .unwrap();
        let jitter = read.server.ttl_jitter;
        assert_eq!((jitter.permille, jitter.mode), (100, JitterMode::Early));
        assert_eq!(read.server.memory_limit_bytes, 2 << 20);
        assert!(
            !read.migrates_items() && read.left_out.is_empty(),
            "{:?}",
            read.left_out
        );
    }

    #[test]
    fn an_option_that_the_simulation_does_not_follow_is_named() {
        let read = behaviour(&[
            r#"cluster.node.args=["--idle-timeout=1s", "-c20"]"#,
            r#"cluster.router.args=["--serve-stale 5s"]"#,
        ]);
        assert_eq!(read.unwrap().left_out, ["--idle-timeout", "-c", "--serve-stale"]);
    }

    #[test]
    fn a_wrong_option_is_refused_before_anything_starts() {
        for (set, named) in [
            ("cluster.node.args=--colour", "--colour"),
            ("cluster.router.args=--colour", "--colour"),
            ("workload.ttl.jitter=60%", "50%"),
        ] {
            let why = behaviour(&[set]).unwrap_err();
            assert!(why.contains(named), "{set}: {why}");
        }
    }

    #[test]
    fn another_program_gets_no_option_of_cache_node() {
        let read = behaviour(&["cluster.node.program=memcached"]).unwrap();
        assert_eq!(read.server.ttl_jitter.permille, 0);
    }
}
