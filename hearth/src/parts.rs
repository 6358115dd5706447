//! Turns the options of `hearth serve` into the command lines of its router and its server.

use std::ffi::OsString;
use std::net::IpAddr;
use std::num::NonZero;
use std::path::Path;

use cache_node::embedded::internal as node;
use router::embedded::internal as proxy;

use crate::options::{Options, SERVER_PORT};

/// The most threads that each part has by default, as in memcached. The machine also runs an application.
const THREADS_MAX: usize = 4;

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get)
}

/// Each thread of a router sends its own packets to each server, so fewer threads put more requests into one. The other
/// half of the cores is for the server's threads, which take those packets.
fn router_threads(cores: usize) -> usize {
    cores.div_ceil(2).min(THREADS_MAX)
}

/// A command line that grows.
#[derive(Default, Clone)]
struct Words(Vec<OsString>);

impl Words {
    /// Adds words that blanks separate.
    fn all(mut self, texts: &[impl AsRef<str>]) -> Self {
        let words = texts.iter().flat_map(|text| text.as_ref().split_whitespace());
        self.0.extend(words.map(OsString::from));
        self
    }

    fn with(mut self, option: &str, value: Option<impl Into<OsString>>) -> Self {
        self.0
            .extend(value.into_iter().flat_map(|value| [option.into(), value.into()]));
        self
    }

    /// Adds the options that both parts get.
    fn with_common(self, options: &Options, default_threads: usize) -> Self {
        let threads = options
            .threads
            .clone()
            .unwrap_or_else(|| default_threads.to_string());
        self.with("-t", Some(threads))
            .with("-I", options.max_item_size.as_ref())
    }
}

/// The server's command line, without the default of `--persist`.
pub(crate) fn server(options: &Options, ip: IpAddr) -> Result<node::Line, String> {
    let tls = options.tls_ca.as_ref().and_then(|ca| {
        let cert = options.tls_cert.as_ref()?.display();
        let key = options.tls_key.as_ref()?.display();
        Some(format!(
            "ssl_chain_cert={cert},ssl_key={key},ssl_ca_cert={},ssl_verify_mode=2",
            ca.display()
        ))
    });
    // The drain timeouts of both parts keep a stop within 5 s. Each thread of each router has a connection.
    let words = Words::default()
        .all(&[
            "--drain-timeout 1s -c 4096",
            if tls.is_some() { "-Z" } else { "" },
        ])
        .with_common(options, cores().min(THREADS_MAX))
        .with("-l", Some(ip.to_string()))
        .with("-p", Some(SERVER_PORT.to_string()))
        .with("-m", options.memory_limit.as_ref())
        .with("--ttl-jitter", options.ttl_jitter.as_ref())
        .with(
            "--persist",
            options.persist.as_ref().filter(|path| *path != Path::new("off")),
        )
        .with("-Y", options.auth_file.as_ref())
        .with("-o", tls);
    // This line comes first, so that its errors are not blamed on `--server-args`.
    let mut line = node::Line::read(&words.0)?;
    let has_own_tls = line.config.tls.is_some();
    let own_persist = line.config.persist.clone();
    if !options.server_args.is_empty() {
        let words = words.all(&options.server_args);
        line = node::Line::read(&words.0).map_err(|why| format!("--server-args: {why}"))?;
    }
    let config = &line.config;
    let first = line.config.listen.first();
    let fixed = [
        (
            "-l",
            "use --advertise",
            first.is_none_or(|first| first.address.ip() != ip),
        ),
        (
            "-p 0",
            "name a port",
            first.is_some_and(|first| first.address.port() == 0),
        ),
        ("-Z", "use --tls-ca", config.tls.is_some() != has_own_tls),
        (
            "--persist",
            "give it to `hearth serve` itself",
            config.persist != own_persist,
        ),
        ("--gossip-seed", "use --join", config.gossip.is_some()),
        (
            "-X or -F",
            "routers need these commands to refill and clean a server",
            !config.dump_enabled || !config.flush_enabled,
        ),
    ];
    refuse("--server-args", &fixed).map(|()| line)
}

/// The router's command line, without what its member's identity sets. `name` is that of the machine.
pub(crate) fn router(options: &Options, name: &str) -> Result<proxy::Line, String> {
    let words = Words::default()
        .all(&["--drain-timeout 3s --spool-sync each --flush-all-policy broadcast"])
        .with_common(options, router_threads(cores()))
        // A get reads the replica in the router's zone first.
        .with("--zone", Some(options.zone.as_deref().unwrap_or(name)))
        .with("--conn-limit", options.conn_limit.as_ref())
        .with("--admin-token", options.admin_token.as_ref())
        .with("-p", options.port.as_ref())
        .with("-Y", options.auth_file.as_ref())
        .with("--server-login", options.auth_file.as_ref())
        .with("--tls-cert", options.tls_cert.as_ref())
        .with("--tls-key", options.tls_key.as_ref())
        .with("--tls-ca", options.tls_ca.as_ref())
        .with("--tls-port", options.tls_port.as_ref());
    let mut line = proxy::Line::read(&words.0)?;
    let own = line.options().clone();
    if !options.router_args.is_empty() {
        let words = words.all(&options.router_args);
        line = proxy::Line::read(&words.0).map_err(|why| format!("--router-args: {why}"))?;
    }
    let all = line.options();
    let itself = "give it to `hearth serve` itself";
    let by_hand =
        "a member has one pool with the servers of all members. For other layouts, run `hearth router`";
    let has_servers = all.config.is_some()
        || all.embedded.is_some()
        || [&all.sharded, &all.replicated, &all.join]
            .iter()
            .any(|list| !list.is_empty());
    let only_prints = all.check_config
        || all.schema
        || all.diff.is_some()
        || [&all.explain, &all.like, &all.convert, &all.row_keys]
            .iter()
            .any(|option| option.is_some());
    let fixed = [
        ("a list of servers", by_hand, has_servers),
        (
            "--hash",
            by_hand,
            (&all.hash, &all.hash_skip_prefix) != (&own.hash, &own.hash_skip_prefix),
        ),
        ("--coordinator", "use --join", all.coordinator != own.coordinator),
        ("--admin", "use --advertise IP:PORT", all.admin != own.admin),
        ("--admin-token", itself, all.admin_token != own.admin_token),
        ("--state", itself, all.spool != own.spool),
        ("--copies", itself, all.copies != own.copies),
        (
            "--ttl-jitter",
            itself,
            all.ttl_jitter_permille != own.ttl_jitter_permille,
        ),
        (
            "--take-over",
            "restart the member instead",
            all.take_over.is_some(),
        ),
        (
            "an option that only prints",
            "run `hearth router` with it",
            only_prints,
        ),
    ];
    refuse("--router-args", &fixed).map(|()| line)
}

/// Lets the router accept, and report in `stats settings`, no larger value than the server stores, unless it splits values.
pub(crate) fn limit_item_size(router: &mut router::Options, server: &node::Line) {
    if router.big_value_split_threshold == 0 {
        let stored = usize::try_from(server.config.item_size_max_bytes).unwrap_or(usize::MAX);
        router.max_item_size = router.max_item_size.min(stored);
    }
}

fn refuse(option: &str, fixed: &[(&str, &str, bool)]) -> Result<(), String> {
    match fixed.iter().find(|(.., is_given)| *is_given) {
        Some((what, instead, _)) => Err(format!("{option} cannot have {what}: {instead}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use clap::Parser as _;
    use router::{FlushPolicy, SyncPolicy};

    use super::*;

    fn lines(args: &[&str]) -> Result<(proxy::Line, node::Line), String> {
        let options = Options::try_parse_from([&["serve"], args].concat()).unwrap();
        let admin = SocketAddr::from(([10, 0, 0, 1], 9311));
        let proxy = router(&options, "web1")?;
        Ok((proxy, server(&options, admin.ip())?))
    }

    #[test]
    fn the_defaults_keep_both_promises_and_other_options_pass_through() {
        let (proxy, node) = lines(&[]).unwrap();
        let router = proxy.options();
        assert_eq!(
            (router.listen.to_string(), router.port),
            ("127.0.0.1".to_owned(), 11211)
        );
        assert_eq!(
            (router.spool_sync, router.flush_policy()),
            (SyncPolicy::Each, FlushPolicy::Broadcast)
        );
        assert_eq!(node.config.listen[0].address.to_string(), "10.0.0.1:11212");
        let (proxy, node) =
            lines(&["--router-args", "-t 9 -p 1", "--server-args", "-p 2", "-m", "1g"]).unwrap();
        assert_eq!((proxy.options().threads, proxy.options().port), (9, 1));
        assert_eq!(
            (
                node.config.listen[0].address.port(),
                node.config.memory_limit_bytes
            ),
            (2, 1 << 30)
        );
    }

    #[test]
    fn the_router_has_a_thread_for_two_cores() {
        assert_eq!([1, 2, 3, 4, 8, 64].map(router_threads), [1, 1, 2, 2, 4, 4]);
        assert_eq!(lines(&[]).unwrap().0.options().threads, router_threads(cores()));
    }

    #[test]
    fn memcacheds_options_reach_the_part_that_clients_meet() {
        let (proxy, node) = lines(&["-t", "3", "-c", "70", "-I", "2m", "--zone", "east"]).unwrap();
        let router = proxy.options();
        assert_eq!(
            (router.threads, router.conn_limit, router.max_item_size),
            (3, 70, 2 << 20)
        );
        assert_eq!(
            (node.config.threads, &router.zone),
            (3, &Some(router::OwnZone::Named("east".to_owned())))
        );
    }

    #[test]
    fn options_that_would_break_the_membership_are_refused() {
        for (option, args, fix) in [
            ("--router-args", "--sharded a:1", "run `hearth router`"),
            ("--router-args", "--coordinator own", "use --join"),
            ("--router-args", "--spool x", "--state"),
            ("--router-args", "--admin 127.0.0.1:1", "--advertise"),
            ("--router-args", "--no-such", "--no-such"),
            ("--server-args", "-e x", "--persist"),
            ("--server-args", "-X", "refill"),
            ("--server-args", "-d", "service manager"),
        ] {
            let why = lines(&[option, args]).unwrap_err();
            assert!(why.starts_with(option) && why.contains(fix), "{args}: {why}");
        }
    }
}
