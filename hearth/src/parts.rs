//! Turns the options of `hearth serve` into the settings of its router and its server.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZero;
use std::path::Path;
use std::time::Duration;

use cache_node::config::Config;
use cache_node::embedded::member as node;
use router::FlushPolicy;
use router::embedded::member as proxy;

use crate::options::{Options, SERVER_PORT};

/// The most threads that each part has by default, as in memcached. The machine also runs an application.
const THREADS_MAX: u16 = 4;
/// Each thread of each router has a connection to the server.
const SERVER_CONNECTIONS_MAX: u32 = 4096;
/// The drain timeouts of both parts keep a stop within 5 s.
const SERVER_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const ROUTER_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

fn cores() -> u16 {
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    u16::try_from(cores).unwrap_or(u16::MAX)
}

/// Each thread of a router sends its own packets to each server, so fewer threads put more requests into one. The other
/// half of the cores is for the server's threads, which take those packets.
fn router_threads(cores: u16) -> u16 {
    cores.div_ceil(2).min(THREADS_MAX)
}

/// Splits the values of `--router-args` or `--server-args` at blanks.
fn words(args: &[String]) -> Vec<OsString> {
    let words = args.iter().flat_map(|text| text.split_whitespace());
    words.map(OsString::from).collect()
}

fn server_settings(options: &Options, ip: IpAddr) -> node::ServerSettings {
    let tls = match (&options.tls_cert, &options.tls_key, &options.tls_ca) {
        (Some(chain), Some(key), Some(client_ca)) => Some(node::MutualTls {
            chain: chain.clone(),
            key: key.clone(),
            client_ca: client_ca.clone(),
        }),
        _ => None,
    };
    node::ServerSettings {
        address: SocketAddr::new(ip, SERVER_PORT),
        threads: options.threads.unwrap_or_else(|| cores().min(THREADS_MAX)),
        connections_max: SERVER_CONNECTIONS_MAX,
        drain_timeout: SERVER_DRAIN_TIMEOUT,
        memory_limit_bytes: options.memory_limit,
        item_size_max_bytes: options.max_item_size,
        ttl_jitter_permille: options.ttl_jitter,
        persist: options.persist.clone().filter(|path| path != Path::new("off")),
        auth_file: options.auth_file.clone(),
        tls,
    }
}

/// The router's options without `--router-args`.
fn router_options(options: &Options, name: &str) -> Result<router::Options, String> {
    let mut router = router::Options::default();
    if let Some(port) = options.port {
        router.set_port(port);
    }
    router.tls_port = options.tls_port;
    router.threads = options.threads.unwrap_or_else(|| router_threads(cores())).into();
    router.conn_limit = options.conn_limit.unwrap_or(router.conn_limit);
    router.max_item_size = options
        .max_item_size
        .map_or(router.max_item_size, saturating_usize);
    // A get reads the replica in the router's zone first.
    router.zone = Some(options.zone.as_deref().unwrap_or(name).parse()?);
    router.drain_timeout = ROUTER_DRAIN_TIMEOUT;
    router.flush_all_policy = Some(FlushPolicy::Broadcast);
    router.admin_token = options.admin_token.clone();
    router.auth_file = options.auth_file.clone();
    router.server_login = options.auth_file.clone();
    router.tls_cert = options.tls_cert.clone();
    router.tls_key = options.tls_key.clone();
    router.tls_ca = options.tls_ca.clone();
    Ok(router)
}

fn saturating_usize(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The server's configuration, without the default of `--persist`, and the options in it that have no effect.
pub(crate) fn server(options: &Options, ip: IpAddr) -> Result<(Config, Vec<String>), String> {
    let settings = server_settings(options, ip);
    // The settings are checked alone first, so that their errors are not blamed on `--server-args`.
    let (own, _) = node::config(&settings, &[])?;
    if options.server_args.is_empty() {
        return Ok((own, Vec::new()));
    }
    let (config, ignored) = node::config(&settings, &words(&options.server_args))
        .map_err(|why| format!("--server-args: {why}"))?;
    let first = config.listen.first();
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
        (
            "-Z",
            "use --tls-ca",
            config.tls.is_some() != settings.tls.is_some(),
        ),
        (
            "--persist",
            "give it to `hearth serve` itself",
            config.persist != own.persist,
        ),
        ("--gossip-seed", "use --join", config.gossip.is_some()),
        (
            "-X or -F",
            "routers need these commands to refill and clean a server",
            !config.dump_enabled || !config.flush_enabled,
        ),
    ];
    refuse("--server-args", &fixed).map(|()| (config, ignored))
}

/// The router's options, without what its member's identity sets. `name` is that of the machine.
pub(crate) fn router(options: &Options, name: &str) -> Result<router::Options, String> {
    let all = proxy::overridden(router_options(options, name)?, &words(&options.router_args))
        .map_err(|why| format!("--router-args: {why}"))?;
    let default = router::Options::default();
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
            (&all.hash, &all.hash_skip_prefix) != (&default.hash, &default.hash_skip_prefix),
        ),
        (
            "--coordinator",
            "use --join",
            all.coordinator != default.coordinator,
        ),
        ("--admin", "use --advertise IP:PORT", all.admin != default.admin),
        ("--admin-token", itself, all.admin_token != options.admin_token),
        ("--state", itself, all.spool != default.spool),
        ("--copies", itself, all.copies != default.copies),
        (
            "--ttl-jitter",
            itself,
            all.ttl_jitter_permille != default.ttl_jitter_permille,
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
    refuse("--router-args", &fixed).map(|()| all)
}

/// Lets the router accept, and report in `stats settings`, no larger value than the server stores, unless it splits values.
pub(crate) fn limit_item_size(router: &mut router::Options, server: &Config) {
    if router.big_value_split_threshold == 0 {
        let stored = saturating_usize(server.item_size_max_bytes);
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
    use clap::Parser as _;

    use super::*;

    fn lines(args: &[&str]) -> Result<(router::Options, Config), String> {
        let options = Options::try_parse_from([&["serve"], args].concat()).unwrap();
        let admin = SocketAddr::from(([10, 0, 0, 1], 9311));
        let proxy = router(&options, "web1")?;
        Ok((proxy, server(&options, admin.ip())?.0))
    }

    #[test]
    fn the_defaults_keep_both_promises_and_other_options_pass_through() {
        let (router, node) = lines(&[]).unwrap();
        assert_eq!(
            (router.listen.to_string(), router.port),
            ("127.0.0.1".to_owned(), 11211)
        );
        assert_eq!(router.flush_policy(), FlushPolicy::Broadcast);
        assert_eq!(node.listen[0].address.to_string(), "10.0.0.1:11212");
        let (proxy, node) =
            lines(&["--router-args", "-t 9 -p 1", "--server-args", "-p 2", "-m", "1g"]).unwrap();
        assert_eq!((proxy.threads, proxy.port), (9, 1));
        assert_eq!(
            (node.listen[0].address.port(), node.memory_limit_bytes),
            (2, 1 << 30)
        );
    }

    #[test]
    fn the_router_has_a_thread_for_two_cores() {
        assert_eq!([1, 2, 3, 4, 8, 64].map(router_threads), [1, 1, 2, 2, 4, 4]);
        assert_eq!(
            lines(&[]).unwrap().0.threads,
            usize::from(router_threads(cores()))
        );
    }

    #[test]
    fn memcacheds_options_reach_the_part_that_clients_meet() {
        let (router, node) = lines(&["-t", "3", "-c", "70", "-I", "2m", "--zone", "east"]).unwrap();
        assert_eq!(
            (router.threads, router.conn_limit, router.max_item_size),
            (3, 70, 2 << 20)
        );
        assert_eq!(
            (node.threads, &router.zone),
            (3, &Some(router::OwnZone::Named("east".to_owned())))
        );
    }

    #[test]
    fn a_members_options_override_a_file_and_yield_to_the_arguments() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("memcached.conf");
        std::fs::write(&file, "-m 32\n-I 2m\n-p 11211\n-l 127.0.0.1\n-t 9\n").unwrap();
        let with_file = format!("--config {}", file.display());
        for (args, mebibytes) in [
            (&[][..], 32),
            (&["-m", "128"], 128),
            (&["-m", "128", "--server-args", "-m 256"], 256),
        ] {
            let (_, config) = lines(&[&["-t", "3", "--server-args", &with_file], args].concat()).unwrap();
            assert_eq!(config.memory_limit_bytes, mebibytes << 20, "{args:?}");
            assert_eq!(config.item_size_max_bytes, 2 << 20);
            assert_eq!(config.threads, 3);
            assert_eq!(config.drain_timeout, SERVER_DRAIN_TIMEOUT);
            assert_eq!(config.listen, [SocketAddr::from(([10, 0, 0, 1], 11212)).into()]);
        }
    }

    #[test]
    fn further_addresses_follow_that_of_the_member() {
        let (_, node) = lines(&["--server-args", "-l 127.0.0.1"]).unwrap();
        let addresses = Vec::from_iter(node.listen.iter().map(|listen| listen.address.to_string()));
        assert_eq!(addresses, ["10.0.0.1:11212", "127.0.0.1:11212"]);
    }

    #[test]
    fn the_plain_port_is_off_as_with_the_routers_own_option() {
        let off = router::Options::read(["router", "-p", "off"]).unwrap();
        let (proxy, _) = lines(&["-p", "off"]).unwrap();
        assert_eq!(proxy.port, off.port);
        assert!(proxy.is_port_off && off.is_port_off);
        let (proxy, _) = lines(&["-p", "off", "--router-args", "-p 7"]).unwrap();
        assert_eq!(proxy.port, 7);
        assert!(!proxy.is_port_off);
    }

    #[test]
    fn paths_reach_both_parts_unchanged() {
        let path = "certs/O=shop, CN=web1.pem";
        let upstream = "--pem-cert-path up.pem --pem-key-path up.key";
        let tls = ["--tls-cert", path, "--tls-key", path, "--tls-ca", path];
        let (proxy, node) = lines(&[&tls[..], &["--router-args", upstream]].concat()).unwrap();
        let server = node.tls.unwrap();
        assert_eq!(server.chain, Path::new(path));
        assert_eq!(server.client_certs, cache_node::config::ClientCerts::Require);
        assert_eq!(proxy.tls_cert, Some(path.into()));
        assert_eq!(proxy.tls_upstream_cert, Some("up.pem".into()));
    }

    #[test]
    fn a_mistake_in_the_members_options_is_not_blamed_on_the_arguments() {
        let why = lines(&["-m", "2", "-I", "2m", "--server-args", "-v"]).unwrap_err();
        assert!(why.starts_with("max-item-size"), "{why}");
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
