//! The command line. This module only reads it. Other modules check the values, and open files and sockets.

mod advertise;
mod command_line;
mod coordinator;
pub(crate) mod hints;
pub(crate) mod log;
mod logins;
mod mcrouter;
mod member;
mod values;
pub(crate) mod warnings;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, CommandFactory as _, Parser};
use coordination::records::OnPartition;
pub use coordinator::Coordinator;
pub use member::{Host, MemberSecrets};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use servers::server::{FailureReply, SetErrors};
use servers::tls::{ClientFiles, MemberLink, ServerFiles, ServerTls, Tls, TlsError, Verification};
use service::admin::{Holder, Token, TokenError};
use service::amount;
pub use values::ClientPort;
use values::{
    admin, bytes, connections, moment, octal, param, port, resolver, route_prefix, threads, timeout,
};

use proxy::route::config::zone::OwnZone;
use proxy::settings::{Advertise, StateSource};

/// The default port of DNS servers.
pub(crate) const DNS_PORT: u16 = 53;
/// The default of `--conn-limit`.
pub(crate) const CLIENTS_BY_DEFAULT: usize = 65_536;

/// The section headings of `--help`, in the order in which they appear.
mod heading {
    pub(super) const CLIENTS: &str = "Addresses and clients";
    pub(super) const SERVERS: &str = "Servers";
    pub(super) const FILE: &str = "Configuration file";
    pub(super) const CHANGES: &str = "Resizing";
    pub(super) const FAILURES: &str = "Failures";
    pub(super) const ROUTERS: &str = "Several routers";
    pub(super) const DATABASE: &str = "Invalidation from the database";
    pub(super) const SECURITY: &str = "Authentication and TLS";
    pub(super) const LIMITS: &str = "Limits";
    pub(super) const PERFORMANCE: &str = "Performance";
    pub(super) const ADMIN: &str = "Admin";
    pub(super) const CHECKS: &str = "Checks";
}

/// Proxy between memcached clients and servers. It also reads mcrouter's configuration files and options.
// The first paragraph of an option's comment is the text of `-h`, which has room for 45 characters with the default. All
// paragraphs are the text of `--help`. `command` adds the defaults that clap knows.
#[derive(Clone, Parser)]
#[command(name = "router", version = service::version(), max_term_width = 80, after_help = EXAMPLES)]
#[command(disable_help_flag = true, disable_version_flag = true)]
// Helm charts and systemd units append the user's flags to their own, so the last occurrence of a flag wins.
#[command(args_override_self = true)]
#[command(group = clap::ArgGroup::new("pool").args(["sharded", "replicated", "embedded", "config"]))]
pub struct Options {
    /// TCP port for clients
    ///
    /// 0 takes any free port. The router prints the port when it is ready. `off` opens none, so that clients must use
    /// --tls-port or --unix-socket.
    ///
    /// Example: -p 11212
    #[arg(short, long, default_value_t = 11211, value_parser = port, value_name = "PORT")]
    #[arg(help_heading = heading::CLIENTS)]
    pub port: u16,
    /// Address to listen on
    ///
    /// 0.0.0.0 accepts clients on all IPv4 addresses, and :: or * on all addresses, also on a machine without IPv6.
    ///
    /// Example: -l 0.0.0.0
    #[arg(short, long, default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST), value_parser = values::listen, value_name = "ADDR")]
    #[arg(help_heading = heading::CLIENTS)]
    pub listen: IpAddr,
    /// Also listen on a Unix socket
    ///
    /// Example: -s /run/hearth/router.sock
    #[arg(short = 's', long = "unix-socket", value_name = "FILE", help_heading = heading::CLIENTS)]
    pub unix_socket: Option<PathBuf>,
    /// Permissions of the Unix socket, in octal
    ///
    /// The option is also called --unix-mask, as in memcached.
    ///
    /// Example: -a 0770
    #[arg(short = 'a', long = "unix-mode", alias = "unix-mask", default_value = "700", value_parser = octal, value_name = "MODE")]
    #[arg(help_heading = heading::CLIENTS, hide_short_help = true)]
    pub unix_mode: u32,
    /// Use listening sockets that are already open [default: those of systemd]
    ///
    /// Give the file descriptor of a TCP socket, of a Unix socket, or of both. The TCP socket replaces --port.
    ///
    /// Example: --listen-sock-fd 3
    #[arg(long, value_name = "FD,...", value_delimiter = ',')]
    #[arg(help_heading = heading::CLIENTS, hide_short_help = true)]
    pub listen_sock_fd: Vec<i32>,
    /// What `flush_all` does [default: deny with --config, otherwise broadcast]
    ///
    /// Example: --flush-all-policy broadcast
    #[arg(long, value_name = "POLICY", help_heading = heading::CLIENTS, hide_short_help = true)]
    pub flush_all_policy: Option<FlushPolicy>,
    /// mcrouter's name for --flush-all-policy broadcast
    ///
    /// Example: --enable-flush-cmd
    #[arg(long, help_heading = heading::CLIENTS, hide_short_help = true)]
    pub enable_flush_cmd: bool,
    /// Let clients stop the router with `shutdown`
    ///
    /// Example: --enable-shutdown
    #[arg(long, help_heading = heading::CLIENTS, hide_short_help = true)]
    pub enable_shutdown: bool,
    /// Version that the router reports to clients
    ///
    /// Some clients turn features on by this version. It must begin with three numbers.
    ///
    /// Example: --version-string 1.5.22
    #[arg(long, default_value = "1.6.40", value_name = "TEXT")]
    #[arg(help_heading = heading::CLIENTS, hide_short_help = true)]
    pub version_string: String,
    /// What discovery clients get from `config get cluster`
    ///
    /// routers: this router, and the others that use its --coordinator. HOST:PORT,…: these addresses, for example that
    /// of a load balancer. servers: the servers, so that clients go around the router and can read deleted values.
    ///
    /// Example: --advertise cache.example.com:11211
    #[arg(long, default_value = "routers", value_parser = advertise::advertise, value_name = "WHAT")]
    #[arg(help_heading = heading::CLIENTS, hide_short_help = true)]
    pub advertise: Advertise,
    /// How long a stopping router waits until clients have their replies
    ///
    /// A client that has just taken a lock with `add` also gets up to 1 s to release it.
    ///
    /// Example: --drain-timeout 30s
    #[arg(long, default_value = "10s", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::CLIENTS, hide_short_help = true)]
    pub drain_timeout: Duration,
    /// Replace the running router that has this admin address
    ///
    /// Use this for an upgrade without refused connections. The new router takes over the port and the state directory.
    /// The old router answers the requests that it has received, and then closes its connections.
    ///
    /// Example: --take-over 127.0.0.1:9311
    #[arg(long, value_name = "HOST:PORT", help_heading = heading::CLIENTS, hide_short_help = true)]
    pub take_over: Option<String>,

    /// Store each key on one of these servers
    ///
    /// Each server is HOST:PORT or NAME=HOST:PORT. With a name, a server keeps its keys when its address changes.
    /// @ZONE may follow, for --copies. The servers form the pool `main`.
    ///
    /// Example: --sharded 10.0.0.1:11211,10.0.0.2:11211
    #[arg(long, value_name = "SERVERS", value_delimiter = ',', help_heading = heading::SERVERS)]
    pub sharded: Vec<String>,
    /// Replication factor: how many servers hold each key
    ///
    /// With replicas, a lost server costs no keys. A new or restarted one is refilled from the others. If the
    /// servers of --sharded have zones, the replicas are in different zones.
    ///
    /// Example: --sharded 10.0.1.1:11211@a,10.0.2.1:11211@b --copies 2
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = values::replicas, help_heading = heading::SERVERS)]
    #[arg(conflicts_with_all = ["replicated", "config"])]
    pub copies: usize,
    /// Read the replicas in this zone first
    ///
    /// In Kubernetes, name the routers' own service instead: k8s+NAMESPACE/SERVICE:PORT. The router then takes the zone
    /// of its pod.
    ///
    /// Example: --zone eu-west-1a
    #[arg(long, value_name = "ZONE", hide_short_help = true, help_heading = heading::SERVERS)]
    pub zone: Option<OwnZone>,
    /// Store each key on all of these servers
    ///
    /// Servers are written as for --sharded. They form the pool `main`.
    ///
    /// Example: --replicated 10.0.0.1:11211,10.0.0.2:11211
    #[arg(long, value_name = "SERVERS", value_delimiter = ',', help_heading = heading::SERVERS)]
    pub replicated: Vec<String>,
    /// How --sharded places keys
    ///
    /// Use the name of your client, such as pymemcache, dalli or php-session, to find the keys that it has stored. The
    /// page docs/reference/hashing.md lists all names. The option also applies to --embedded.
    ///
    /// Example: --hash pymemcache
    #[arg(long, default_value = "rendezvous", value_name = "NAME", help_heading = heading::SERVERS)]
    pub hash: String,
    /// Beginning of all keys that your clients do not hash
    ///
    /// Use the value of pymemcache's key_prefix, libmemcached's OPT_PREFIX_KEY or PHP's memcached.sess_prefix.
    ///
    /// Example: --hash pymemcache --hash-skip-prefix app:
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["replicated", "config"])]
    #[arg(help_heading = heading::SERVERS, hide_short_help = true)]
    pub hash_skip_prefix: Option<String>,
    /// Find servers through these cluster members
    ///
    /// Members are cache nodes or routers that were started with --gossip-seed. Name them by host and client port (11211 if you
    /// leave it out). One that runs is enough. If no other option names servers, the router uses all servers of the
    /// cluster as one sharded pool.
    ///
    /// Example: --gossip-seed cache1,cache2:11212
    #[arg(long = "gossip-seed", value_name = "HOST,...", value_delimiter = ',', help_heading = heading::SERVERS)]
    #[arg(hide_short_help = true)]
    pub join: Vec<String>,
    /// Name of the cluster, for --gossip-seed and --coordinator
    ///
    /// Example: --cluster sessions
    #[arg(long, default_value = "default", value_parser = gossip::cluster_name, value_name = "NAME")]
    #[arg(help_heading = heading::SERVERS, hide_short_help = true)]
    pub cluster: String,
    /// File with the secret that all members of the cluster share
    ///
    /// Without a secret, every machine that reaches the members can join the cluster.
    ///
    /// Example: --cluster-key /etc/hearth/cluster.key
    #[arg(long, value_name = "FILE", requires = "join", help_heading = heading::SERVERS, hide_short_help = true)]
    pub cluster_key: Option<PathBuf>,
    /// DNS server that resolves server names [default: those of /etc/resolv.conf]
    ///
    /// The port is 53 if you leave it out.
    ///
    /// Example: --resolver 10.96.0.10
    #[arg(long, value_parser = resolver, value_name = "ADDR[:PORT]")]
    #[arg(help_heading = heading::SERVERS, hide_short_help = true)]
    pub resolver: Option<SocketAddr>,
    /// URL of the Kubernetes API [default: that of the pod's cluster]
    ///
    /// The router needs it for servers that are written as k8s+NAMESPACE/SERVICE:PORT.
    ///
    /// Example: --kubernetes-api http://127.0.0.1:8001
    #[arg(long, value_name = "URL", help_heading = heading::SERVERS, hide_short_help = true)]
    pub kubernetes_api: Option<String>,
    /// Run this many cache nodes inside the router
    ///
    /// They form the sharded pool `main`.
    ///
    /// Example: --embedded 2
    #[arg(long, value_name = "N", help_heading = heading::SERVERS, hide_short_help = true)]
    pub embedded: Option<usize>,
    /// Memory of each embedded cache node, in MiB
    ///
    /// Example: --embedded 2 --embedded-memory 1024
    #[arg(long, default_value_t = 64, value_name = "MIB", help_heading = heading::SERVERS, hide_short_help = true)]
    pub embedded_memory: u64,
    /// Shorten each relative TTL at random by up to this share
    ///
    /// Embedded cache nodes do this for `set` and `ms`. Items that were stored together then expire at different times.
    /// 0 keeps every TTL as the client sent it.
    ///
    /// Example: --embedded 2 --ttl-jitter 0
    #[arg(long = "ttl-jitter", default_value = "10%", value_parser = cache_node::config::jitter_share, requires = "embedded", value_name = "SHARE")]
    #[arg(help_heading = heading::SERVERS, hide_short_help = true)]
    pub ttl_jitter_permille: u32,

    /// Configuration in mcrouter's JSON format
    ///
    /// Give a file, or the JSON text itself. The router reads the file again when its content changes, and on SIGHUP. The
    /// short option -f means the same, as in mcrouter.
    ///
    /// Example: -c /etc/hearth/router.json
    #[arg(short, long, short_alias = 'f', value_name = "FILE", help_heading = heading::FILE)]
    pub config: Option<PathBuf>,
    /// Values for macros of the configuration file
    ///
    /// The router replaces %NAME% in the file with VALUE.
    ///
    /// Example: --config-params region:eu,port:11211
    #[arg(long, value_name = "NAME:VALUE,...", value_delimiter = ',', value_parser = param)]
    #[arg(help_heading = heading::FILE, hide_short_help = true)]
    pub config_params: Vec<(String, String)>,
    /// File with mcrouter's runtime variables, in JSON
    ///
    /// It contains ranges and weights that the configuration file refers to. The router reads it again when it changes.
    ///
    /// Example: --runtime-vars-file /etc/hearth/variables.json
    #[arg(long, value_name = "FILE", help_heading = heading::FILE, hide_short_help = true)]
    pub runtime_vars_file: Option<PathBuf>,
    /// Ignore unknown settings in the configuration file
    ///
    /// mcrouter ignores them too. It also ignores invalid shadows. The log and --check-config list what was ignored.
    ///
    /// Example: -c mcrouter.json --lenient-config
    #[arg(long, help_heading = heading::FILE, hide_short_help = true)]
    pub lenient_config: bool,
    /// How often the router looks for changes of the configuration file
    ///
    /// Example: --config-poll 10s
    #[arg(long, default_value = "1s", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FILE, hide_short_help = true)]
    pub config_poll: Duration,
    /// Do not look for changes of the configuration file
    ///
    /// The router still reads the file again on SIGHUP and on POST /reload.
    ///
    /// Example: --disable-reload-configs
    #[arg(long, help_heading = heading::FILE, hide_short_help = true)]
    pub disable_reload_configs: bool,
    /// Routing prefix of keys that have none
    ///
    /// Example: -R /eu/west/
    #[arg(short = 'R', long, value_parser = route_prefix, value_name = "/REGION/CLUSTER/")]
    #[arg(help_heading = heading::FILE, hide_short_help = true)]
    pub route_prefix: Option<String>,
    /// Send keys with an unknown routing prefix to the default route
    ///
    /// The router removes the prefix from these keys. Without this option the prefix is a part of the key.
    ///
    /// Example: --send-invalid-route-to-default
    #[arg(long, help_heading = heading::FILE, hide_short_help = true)]
    pub send_invalid_route_to_default: bool,
    /// Send only gets to the servers
    ///
    /// The router answers writes as a NullRoute does, and changes no item. `gat` and `mg` only read. It refuses
    /// flush_all, cache_memlimit, and requests to resize or to delete keys.
    ///
    /// Example: --allow-only-gets
    #[arg(long, help_heading = heading::FILE, hide_short_help = true)]
    pub allow_only_gets: bool,
    /// Log all requests and replies, as a LoggingRoute does
    ///
    /// Example: --enable-logging-route
    #[arg(long, help_heading = heading::FILE, hide_short_help = true)]
    pub enable_logging_route: bool,
    /// Store values above this size in pieces [default: 0, off]
    ///
    /// The size is in bytes. The option puts a BigValueRoute in front of all routes.
    ///
    /// Example: --big-value-split-threshold 1000000
    #[arg(long, default_value_t = 0, value_name = "BYTES", help_heading = heading::FILE, hide_short_help = true)]
    pub big_value_split_threshold: usize,
    /// How many pieces of a large value the router requests at once
    ///
    /// Example: --big-value-split-threshold 1000000 --big-value-batch-size 4
    #[arg(long, default_value_t = 10, value_name = "N", help_heading = heading::FILE, hide_short_help = true)]
    pub big_value_batch_size: usize,

    /// Time limit for migrating items to their new servers in a resize
    ///
    /// With `off`, migration continues while it makes progress, and ends after 30 minutes without any. If the limit ends it,
    /// `hearth add`, `remove` and `replace` exit with 1. 0s moves keys without their values. Use 0s if several routers
    /// without --coordinator share a pool.
    ///
    /// Example: --migration-timeout 2h
    #[arg(long = "migration-timeout", default_value = "off", value_parser = values::limit, value_name = "TIME")]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub warm_for: Duration,
    /// How long fewer servers must have been enough before router_pool_servers_needed falls
    ///
    /// Example: --scale-down-after 1h
    #[arg(long, default_value = "10m", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub scale_down_after: Duration,
    /// Limit of items per second that migrate from each server [default: adapts]
    ///
    /// The router migrates at full speed, and slows down while that delays its clients. This option sets an upper limit
    /// for the background migration. Items that clients request migrate at once.
    ///
    /// Example: --migration-rate 5000
    #[arg(long = "migration-rate", value_parser = clap::value_parser!(u32).range(1..), value_name = "N")]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub warm_rate: Option<u32>,
    /// Keys that the router may delete on its own [default: all]
    ///
    /// If other applications use the same servers, list the prefixes of your own keys. The router then never empties a server.
    /// After a resize, and for a client's flush_all, it deletes only these keys.
    ///
    /// Example: --own-keys shop:,cart:
    #[arg(long, value_name = "PREFIX,...", value_delimiter = ',')]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub own_keys: Vec<String>,
    /// How long a missing server keeps its place in the pool
    ///
    /// A server is missing if it does not answer, and DNS, Kubernetes, etcd or gossip no longer list it.
    ///
    /// Example: --absent-server-timeout 2m
    #[arg(long = "absent-server-timeout", default_value = "10m", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub replace_after: Duration,
    /// How long the server lists of several routers may differ
    ///
    /// After this time the router logs the difference and sets the metric router_differing_routers.
    ///
    /// Example: --rollout-time 15m
    #[arg(long, default_value = "5m", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::CHANGES, hide_short_help = true)]
    pub rollout_time: Duration,

    /// The directory for state that outlasts a restart [default: its own]
    ///
    /// It holds the deletes that unreachable servers have missed, and the servers after a resize. It also holds the last
    /// valid configuration, so that the router starts when the file has an error. The default is the directory of the
    /// systemd service, or one below $XDG_STATE_HOME/hearth-router that is named after the router's address. The option is
    /// also called --spool and --async-dir.
    ///
    /// Example: --state /var/lib/hearth/router
    #[arg(long = "state", aliases = ["spool", "async-dir"], value_name = "DIR", help_heading = heading::FAILURES)]
    pub spool: Option<PathBuf>,
    /// Use no state directory, not even that of --state
    ///
    /// Unless a coordinator keeps the pending deletes, a write that misses a replica then fails.
    ///
    /// Example: --asynclog-disable
    #[arg(long, help_heading = heading::FAILURES, hide_short_help = true)]
    pub asynclog_disable: bool,
    /// Has no effect: pending deletes are always synced
    ///
    /// Example: --spool-sync each
    #[arg(long, default_value = "each", value_name = "WHEN", value_parser = ["each", "off"], hide_possible_values = true, help_heading = heading::FAILURES, hide_short_help = true)]
    pub spool_sync: String,
    /// Timeout for server replies [default: 2s, or 1s with replicas or failover]
    ///
    /// A given value holds for all pools. The setting `server_timeout` of a pool overrides this.
    ///
    /// Example: --server-timeout 250ms
    #[arg(long, default_value = "1s", value_parser = timeout, value_name = "TIME", help_heading = heading::FAILURES)]
    pub server_timeout: Duration,
    /// Timeout for opening a connection to a server
    ///
    /// The setting `connect_timeout` of a pool overrides this.
    ///
    /// Example: --connect-timeout 250ms
    #[arg(long, default_value = "1s", value_parser = timeout, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub connect_timeout: Duration,
    /// Timeout for servers of the same region and cluster [default: 0ms, that of the pool]
    ///
    /// This and the next two options apply to pools with the settings `region` and `cluster`. They override the timeout
    /// of the pool. The router takes its own region and cluster from --route-prefix.
    ///
    /// Example: --within-cluster-timeout 100ms
    #[arg(long, default_value = "0ms", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub within_cluster_timeout: Duration,
    /// Timeout for servers of another cluster in the same region [default: 0ms, that of the pool]
    ///
    /// Example: --cross-cluster-timeout 200ms
    #[arg(long, default_value = "0ms", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub cross_cluster_timeout: Duration,
    /// Timeout for servers of another region [default: 0ms, that of the pool]
    ///
    /// Example: --cross-region-timeout 500ms
    #[arg(long, default_value = "0ms", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub cross_region_timeout: Duration,
    /// Timeouts in a row after which a server is marked down
    ///
    /// If you give neither this option nor --server-timeout, a server without replicas or failover is marked down after
    /// 2 s without any reply, which is its first timeout. A server that is down gets only probes until it answers one.
    /// If a server flaps, add --probe-timeout-initial TIME, so that it stays down for at least that time.
    ///
    /// Example: --timeouts-until-tko 10
    #[arg(long, default_value_t = 3, value_name = "N", help_heading = heading::FAILURES, hide_short_help = true)]
    pub timeouts_until_tko: u32,
    /// What a get returns if no server answers
    ///
    /// The setting `get_errors` of a pool overrides this. Do not use `error` with Dalli 5, which can then return the value
    /// of another key.
    ///
    /// Example: --get-errors error
    #[arg(long, default_value = "miss", value_name = "REPLY", help_heading = heading::FAILURES, hide_short_help = true)]
    pub get_errors: GetErrors,
    /// What a write returns if its server has failed
    ///
    /// `not-stored` and `miss` need a state directory. The setting `set_errors` of a pool overrides this.
    ///
    /// Example: --set-errors not-stored
    #[arg(long, default_value = "error", value_name = "REPLY", help_heading = heading::FAILURES, hide_short_help = true)]
    pub set_errors: SetErrors,
    /// Prevent cache stampedes by limiting concurrent database reads
    ///
    /// After a flush or a loss of servers, every read goes to the database. If it becomes slow, the router gives out only
    /// as many misses as it can answer. Other clients wait for up to 200 ms, and get a miss (`miss`) or SERVER_ERROR
    /// (`error`) if the database is still slow. `off` gives every client its miss at once. Do not use `error` with Dalli 5,
    /// which can then return the value of another key.
    ///
    /// Example: --protect-database error
    #[arg(long, default_value = "off", value_name = "REPLY", help_heading = heading::FAILURES, hide_short_help = true)]
    pub protect_database: ProtectDatabase,
    /// Return the last known value while another client fills a missing key [default: 0s, off]
    ///
    /// The router returns a value for up to this time after a server last returned it. Writes and deletes through this
    /// router remove the value. Those through other routers do not. The option turns on --protect-database miss.
    ///
    /// Example: --serve-stale 30s
    #[arg(long, default_value = "0s", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub serve_stale: Duration,
    /// Pending deletes per second that the router sends to a server that is back
    ///
    /// If this would take longer than 30 s, the router empties the server instead, unless that has more than twice
    /// as many items as pending deletes.
    ///
    /// Example: --replay-rate 10000
    #[arg(long, default_value_t = 50_000, value_name = "N", help_heading = heading::FAILURES, hide_short_help = true)]
    pub replay_rate: u32,
    /// How long memcached gets to finish the writes of a broken connection
    ///
    /// Their keys are not read until the server has answered for this time. cache-node does not need it.
    ///
    /// Example: --replay-quiet-period 2s
    #[arg(long, default_value = "500ms", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::FAILURES, hide_short_help = true)]
    pub replay_quiet_period: Duration,

    /// Where routers agree on membership changes
    ///
    /// Use one of these:
    ///
    /// - own: one of the routers. This one founds the cluster if it finds none. `hearth promote` moves the role.
    ///
    /// - http://HOST:PORT,...: one of the routers. These are the admin addresses of any of them.
    ///
    /// - etcd://HOST:PORT,... or etcds://HOST:PORT,...: etcd, without or with TLS.
    ///
    /// - kubernetes: the ConfigMaps hearth-records and hearth-sessions in the pod's namespace.
    ///
    /// - kubernetes://NAMESPACE/NAME: the ConfigMaps NAME-records and NAME-sessions.
    ///
    /// Without a coordinator, each router has its own list of servers.
    ///
    /// Example: --coordinator etcd://10.0.0.5:2379
    #[arg(long, value_parser = coordinator::coordinator, value_name = "URL", help_heading = heading::ROUTERS)]
    pub coordinator: Option<Coordinator>,
    /// Kubernetes Service that lists the routers of this cluster
    ///
    /// A new router waits until all routers that are ready there use its coordinator.
    ///
    /// Example: --expect-routers k8s+caches/cache-router-admin:9311
    #[arg(long, value_parser = coordinator::routers, value_name = "SERVICE", requires = "coordinator")]
    #[arg(help_heading = heading::ROUTERS, hide_short_help = true)]
    pub expect_routers: Option<servers::server::Source>,
    /// File with USER:PASSWORD for etcd
    ///
    /// Example: --coordinator-login /etc/hearth/etcd-login
    #[arg(long, value_name = "FILE", help_heading = heading::ROUTERS, hide_short_help = true)]
    pub coordinator_login: Option<PathBuf>,
    /// CA certificates that verify an etcds:// coordinator, in PEM [default: --tls-ca]
    ///
    /// Example: --coordinator-ca /etc/hearth/etcd-ca.pem
    #[arg(long, value_name = "FILE", help_heading = heading::ROUTERS, hide_short_help = true)]
    pub coordinator_ca: Option<PathBuf>,
    /// What the router does while it cannot reach the coordinator
    ///
    /// Example: --on-partition miss
    #[arg(long, default_value = "serve", value_name = "ACTION")]
    #[arg(help_heading = heading::ROUTERS, hide_short_help = true)]
    pub on_partition: OnPartition,
    /// How long a router that disappeared delays a resize
    ///
    /// Example: --router-dead-after 30s
    #[arg(long = "router-dead-after", default_value = "60s", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::ROUTERS, hide_short_help = true)]
    pub lost_router_after: Duration,
    /// How often routers without a coordinator check each other's pending deletes
    ///
    /// A router reads a replica only if it has checked within this time that no other router has a pending delete for
    /// it. So the first write that misses a replica waits for up to this time, and gets miss while most servers need
    /// longer to answer. Use the same value for all routers of a pool, and 0ms if there is only one router.
    ///
    /// Example: --replica-read-lease 0ms
    #[arg(long = "replica-read-lease", default_value = "300ms", value_parser = amount::time, value_name = "TIME")]
    #[arg(help_heading = heading::ROUTERS, hide_short_help = true)]
    pub read_lease: Duration,

    /// File that names the cache keys of database rows
    ///
    /// When a row changes, the router deletes its keys. It learns of changes from --database, and through POST /changes on
    /// the admin address.
    /// The page docs/operate/database.md describes the file.
    ///
    /// Example: --invalidation-rules /etc/hearth/rules.toml
    #[arg(long, value_name = "FILE", help_heading = heading::DATABASE, hide_short_help = true)]
    pub invalidation_rules: Option<PathBuf>,
    /// Database whose changes the router reads
    ///
    /// PostgreSQL, MySQL or MariaDB. Give all routers the same database. Leave out the password to take it from the
    /// environment variable PGPASSWORD or MYSQL_PWD.
    ///
    /// Example: --database postgres://cache@db.example.com/shop --invalidation-rules rules.toml
    #[arg(long, value_name = "URL", requires = "invalidation_rules")]
    #[arg(help_heading = heading::DATABASE, hide_short_help = true)]
    pub database: Option<String>,

    /// Additional port for TLS clients
    ///
    /// Needs --tls-cert and --tls-key. The option is also called --ssl-port, as in mcrouter.
    ///
    /// Example: --tls-port 11212 --tls-cert router.pem --tls-key router.key
    #[arg(long, alias = "ssl-port", value_name = "PORT", help_heading = heading::SECURITY)]
    pub tls_port: Option<u16>,
    /// Certificate chain of the router, in PEM
    ///
    /// The router presents it to TLS clients, and to servers that ask for a certificate. The option is also called
    /// --pem-cert-path, as in mcrouter.
    ///
    /// Example: --tls-cert /etc/hearth/router.pem
    #[arg(long, alias = "pem-cert-path", value_name = "FILE", help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert, in PEM
    ///
    /// The option is also called --pem-key-path, as in mcrouter.
    ///
    /// Example: --tls-key /etc/hearth/router.key
    #[arg(long, alias = "pem-key-path", value_name = "FILE", help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_key: Option<PathBuf>,
    /// Certificate chain for connections to servers, in PEM [default: --tls-cert]
    ///
    /// Example: --tls-upstream-cert client.pem --tls-upstream-key client.key
    #[arg(long, value_name = "FILE", requires = "tls_upstream_key")]
    #[arg(help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_upstream_cert: Option<PathBuf>,
    /// Private key of --tls-upstream-cert, in PEM [default: --tls-key]
    ///
    /// Example: --tls-upstream-cert client.pem --tls-upstream-key client.key
    #[arg(long, value_name = "FILE", requires = "tls_upstream_cert")]
    #[arg(help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_upstream_key: Option<PathBuf>,
    /// CA certificates that verify servers, in PEM
    ///
    /// Servers use TLS if their pool has `"security_mech": "tls"`, or if they are written as HOST:PORT:ascii:tls. The
    /// option is also called --pem-ca-path, as in mcrouter.
    ///
    /// Example: --tls-ca /etc/hearth/ca.pem
    #[arg(long, alias = "pem-ca-path", value_name = "FILE", help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_ca: Option<PathBuf>,
    /// CA certificates that verify clients of the TLS port, in PEM
    ///
    /// Without this option, clients need no certificate. Add -p off, or clients can use the plain port without one.
    ///
    /// Example: --tls-client-ca /etc/hearth/clients-ca.pem
    #[arg(long, value_name = "FILE", help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_client_ca: Option<PathBuf>,
    /// Name that the certificates of servers must contain [default: the server's host]
    ///
    /// Example: --tls-server-name cache.example.com
    #[arg(long, value_name = "NAME", help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_server_name: Option<String>,
    /// Do not verify the certificates of servers
    ///
    /// An attacker between the router and its servers can then read and change everything.
    ///
    /// Example: --tls-insecure-skip-verify
    #[arg(long, help_heading = heading::SECURITY, hide_short_help = true)]
    pub tls_insecure_skip_verify: bool,
    /// Require authentication, with users from this file
    ///
    /// The file has one user:password on each line. Clients authenticate with SASL (binary protocol) or with a first `set`
    /// whose value is `user password` (text protocol), as with memcached. The router reads the file again on SIGHUP.
    ///
    /// Example: -Y /etc/hearth/users
    #[arg(short = 'Y', long, value_name = "FILE", help_heading = heading::SECURITY)]
    pub auth_file: Option<PathBuf>,
    /// File with USER:PASSWORD for servers that require authentication
    ///
    /// The router tries its users in turn, and reads the file again when it changes. It sends the password only to servers
    /// that ask for credentials, such as `cache-node -Y` and `memcached -Y`.
    ///
    /// Example: --server-login /etc/hearth/server-login
    #[arg(long, value_name = "FILE", help_heading = heading::SECURITY, hide_short_help = true)]
    pub server_login: Option<PathBuf>,
    /// Require SASL authentication and the binary protocol
    ///
    /// Users come from the file of -Y, or from the file that the environment variable MEMCACHED_SASL_PWDB names.
    ///
    /// Example: -S -Y /etc/hearth/users
    #[arg(short = 'S', long, help_heading = heading::SECURITY, hide_short_help = true)]
    pub enable_sasl: bool,
    /// Accept any SASL credentials if authentication is off
    ///
    /// Clients that are configured with a user and a password then work unchanged.
    ///
    /// Example: --accept-any-login
    #[arg(long, help_heading = heading::SECURITY, hide_short_help = true)]
    pub accept_any_login: bool,

    /// Largest value that is accepted
    ///
    /// In bytes with a unit, such as 64KiB or 1m. The servers' own -I applies too, and is 1 MiB by default.
    ///
    /// Example: -I 1MiB
    #[arg(short = 'I', long, default_value = "16MiB", value_parser = bytes, value_name = "SIZE")]
    #[arg(help_heading = heading::LIMITS)]
    pub max_item_size: usize,
    /// Limit of client connections
    ///
    /// The router closes further clients with an error.
    ///
    /// Example: --conn-limit 10000
    #[arg(long, default_value_t = CLIENTS_BY_DEFAULT, value_name = "N", help_heading = heading::LIMITS, hide_short_help = true)]
    pub conn_limit: usize,
    /// Memory limit for client connections
    ///
    /// This memory holds requests that have partly arrived and replies that clients have not read yet. Each thread has an
    /// equal part of it. When it gets short, clients with large values wait, and those that have stalled are closed. In a
    /// container, the default is at most half of its memory limit.
    ///
    /// Example: --client-memory 256MiB
    #[arg(long, default_value = "1GiB", value_parser = bytes, value_name = "SIZE")]
    #[arg(help_heading = heading::LIMITS, hide_short_help = true)]
    pub client_memory: usize,
    /// Requests of each thread that may wait for one server
    ///
    /// Further requests fail.
    ///
    /// Example: --max-inflight 10000
    #[arg(long, default_value_t = 65_536, value_name = "N", help_heading = heading::LIMITS, hide_short_help = true)]
    pub max_inflight: usize,
    /// Requests of each thread that may wait for one shadow
    ///
    /// Further requests are not mirrored to the shadow.
    ///
    /// Example: --max-shadow-requests 100
    #[arg(long, default_value_t = 1000, value_name = "N", help_heading = heading::LIMITS, hide_short_help = true)]
    pub max_shadow_requests: usize,
    /// Size limit for the pending deletes of all servers
    ///
    /// The router empties a server that has missed more, when the server is back. In a container, the default is at
    /// most a quarter of its memory limit.
    ///
    /// Example: --spool-limit 1GiB
    #[arg(long, default_value = "256MiB", value_parser = bytes, value_name = "SIZE")]
    #[arg(help_heading = heading::LIMITS, hide_short_help = true)]
    pub spool_limit: usize,

    /// Worker threads [default: one per core]
    ///
    /// Each thread has its own clients and its own connections to the servers. 0 means one thread per core.
    ///
    /// Example: -t 4
    #[arg(short, long, default_value_t = 0, value_parser = threads, value_name = "N")]
    #[arg(help_heading = heading::PERFORMANCE)]
    pub threads: usize,
    /// Connections of each thread to a server
    ///
    /// With more connections, small replies do not wait behind large ones. Requests for one key keep their order. The
    /// setting `connections_per_server` of a pool overrides this.
    ///
    /// Example: --connections-per-server 4
    #[arg(long, default_value_t = 1, value_parser = connections, value_name = "N")]
    #[arg(help_heading = heading::PERFORMANCE, hide_short_help = true)]
    pub connections_per_server: usize,
    /// How long a busy thread waits for more requests
    ///
    /// Several requests then share a system call, which saves CPU time. A thread waits only if at least 32 clients
    /// keep it busy, and for at most half of the servers' reply time. 0us turns this off.
    ///
    /// Example: --batch-delay 0us
    #[arg(long, default_value = "100us", value_parser = moment, value_name = "TIME")]
    #[arg(help_heading = heading::PERFORMANCE, hide_short_help = true)]
    pub batch_delay: Duration,
    /// How long a thread checks for replies before it sleeps
    ///
    /// This reduces the latency, and uses up to a whole core per thread. 0us turns this off.
    ///
    /// Example: --busy-poll 100us
    #[arg(long, default_value = "0us", value_parser = moment, value_name = "TIME")]
    #[arg(help_heading = heading::PERFORMANCE, hide_short_help = true)]
    pub busy_poll: Duration,

    /// HTTP address of the dashboard, metrics and admin API
    ///
    /// It serves /metrics (Prometheus), /healthz, /readyz and /topology.
    ///
    /// Example: --admin 127.0.0.1:9311
    #[arg(long, value_parser = admin, value_name = "ADDR", help_heading = heading::ADMIN)]
    pub admin: Option<String>,
    /// File with the token that --admin needs for changes, and to show whole keys
    ///
    /// Clients send it as `Authorization: Bearer TOKEN`. Without a token, the router accepts changes only on an address
    /// that other machines cannot reach.
    ///
    /// Example: --admin 10.0.0.7:9311 --admin-token /etc/hearth/admin-token
    #[arg(long, value_name = "FILE", help_heading = heading::ADMIN, hide_short_help = true)]
    pub admin_token: Option<PathBuf>,
    /// Additional host names of the admin address
    ///
    /// The router accepts requests for its addresses, for localhost and for this machine's name. It refuses all other
    /// names, because web pages could use them to reach it.
    ///
    /// Example: --admin-host router.example.com
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = heading::ADMIN, hide_short_help = true)]
    pub admin_host: Vec<String>,
    /// Format of log lines: text or json
    ///
    /// With json, each line is one object. The environment variable ROUTER_LOG sets the level.
    ///
    /// Example: --log-format json
    #[arg(
        long,
        default_value = "text",
        hide_possible_values = true,
        value_name = "FORMAT"
    )]
    #[arg(help_heading = heading::ADMIN, hide_short_help = true)]
    pub log_format: log::Format,

    /// Check the configuration and exit
    ///
    /// The exit code is 0 if the configuration is valid, and 2 if it has an error.
    ///
    /// Example: -c router.json --check-config
    #[arg(long, help_heading = heading::CHECKS)]
    pub check_config: bool,
    /// Print the servers of a key and exit
    ///
    /// OP is a command such as get or set. The output also lists the route handles that choose the servers.
    ///
    /// Example: -c router.json --explain get user:4711
    #[arg(long, num_args = 2, value_names = ["OP", "KEY"], help_heading = heading::CHECKS)]
    pub explain: Option<Vec<String>>,
    /// Check that --hash CLIENT finds the keys that your client has stored, and exit
    ///
    /// Use this before you put a router in front of existing servers. The router asks the servers of --sharded for
    /// each KEY. If these are too few to exclude chance, it also checks keys that the servers list.
    ///
    /// Example: --sharded 10.0.0.1:11211,10.0.0.2:11211 --verify-placement pymemcache
    #[arg(long = "verify-placement", num_args = 1.., value_names = ["CLIENT", "KEY"], requires = "sharded")]
    #[arg(help_heading = heading::CHECKS, hide_short_help = true)]
    pub like: Option<Vec<String>>,
    /// Print the share of keys that a new configuration moves, and exit
    ///
    /// The output has a line for each pool and server.
    ///
    /// Example: --diff old.json new.json
    #[arg(long, num_args = 2, value_names = ["OLD", "NEW"], help_heading = heading::CHECKS, hide_short_help = true)]
    pub diff: Option<Vec<PathBuf>>,
    /// Convert a configuration of twemproxy, print the result and exit
    ///
    /// If the file has several pools, add the name of one.
    ///
    /// Example: --convert nutcracker.yml sessions
    #[arg(long, num_args = 1..=2, value_names = ["FILE", "POOL"], help_heading = heading::CHECKS, hide_short_help = true)]
    pub convert: Option<Vec<String>>,
    /// Print the cache keys of a database row and exit
    ///
    /// Use this to check --invalidation-rules. Write the row as COLUMN=VALUE,... or as a JSON object.
    ///
    /// Example: --invalidation-rules rules.toml --row-keys public.users id=7,mail=ann@example.com
    #[arg(long, num_args = 2, value_names = ["TABLE", "ROW"], requires = "invalidation_rules")]
    #[arg(help_heading = heading::CHECKS, hide_short_help = true)]
    pub row_keys: Option<Vec<String>>,
    /// Print the JSON Schema of configuration files and exit
    ///
    /// Example: --schema > router.schema.json
    #[arg(long, help_heading = heading::CHECKS, hide_short_help = true)]
    pub schema: bool,
    /// Let --check-config fail on stale reads or cold resizes
    ///
    /// The exit code is 1 if the configuration allows either: the check then says `fresh: no` or `warm: no`.
    ///
    /// Example: -c router.json --state /var/lib/hearth --check-config --strict
    #[arg(long, requires = "check_config", help_heading = heading::CHECKS, hide_short_help = true)]
    pub strict: bool,

    /// Notes for the log about mcrouter's options, such as those without an effect.
    #[arg(skip)]
    pub notes: Vec<String>,
    /// Whether `-p off` forbids clients on TCP without TLS.
    #[arg(skip)]
    pub is_port_off: bool,
    /// For how long a server stays marked down at least: mcrouter's `--probe-timeout-initial`.
    #[arg(skip)]
    pub first_probe_after: Duration,
    /// Whether `--server-timeout` was left out.
    #[arg(skip)]
    pub has_default_timeout: bool,
    /// Whether `--timeouts-until-tko` was left out.
    #[arg(skip)]
    pub has_default_tko: bool,
    /// Whether `--on-partition` was left out.
    #[arg(skip)]
    pub has_default_partition: bool,
    #[arg(skip)]
    pub host: Option<Host>,
    #[arg(skip)]
    pub secrets: Option<MemberSecrets>,
    #[arg(skip)]
    pub state_source: StateSource,
    /// Whether the configuration in the state directory may stand in for a file that has an error.
    #[arg(skip = true)]
    pub has_saved_config: bool,
    /// Whether the router has an address that a restart keeps, and is no member.
    #[arg(skip)]
    pub is_installed: bool,
}

const EXAMPLES: &str = "\
Examples:
  hearth router --sharded 10.0.0.1:11211,10.0.0.2:11211  shard over two servers
  hearth router -c router.json                           routes from a file
  hearth router -c router.json --check-config            check the file
The environment variable ROUTER_LOG sets the log level [default: info].";

/// Builds the clap command. Each option's first line shows its default, and `--help` prints an option's
/// paragraphs without blank lines.
fn command() -> Command {
    let help = Arg::new("help").short('h').long("help").action(ArgAction::Help);
    let version = Arg::new("version")
        .short('V')
        .long("version")
        .action(ArgAction::Version);
    let printed = [
        help.help("Print help: -h in short, --help in full"),
        version.help("Print the version and exit"),
    ];
    let command = Options::command().args(printed.map(|option| option.help_heading(heading::CHECKS)));
    command.mut_args(|option| {
        let text = |help: Option<&StyledStr>| help.map(ToString::to_string).unwrap_or_default();
        let first = text(option.get_help());
        let all = text(option.get_long_help());
        let rest = all.strip_prefix(&first).unwrap_or_default().replace("\n\n", "\n");
        let value = option.get_default_values().first();
        let value = value.map(|value| format!(" [default: {}]", value.to_string_lossy()));
        let takes_value = option.get_action().takes_values();
        let is_check = option.get_help_heading() == Some(heading::CHECKS);
        let (in_short, in_full) = match value {
            _ if is_check || first.contains("[default: ") => (String::new(), String::new()),
            Some(value) => (value.clone(), value),
            None if takes_value => (String::new(), " [default: none]".to_owned()),
            None => (String::new(), " [default: off]".to_owned()),
        };
        option
            .hide_default_value(takes_value)
            .help(format!("{first}{in_short}"))
            .long_help(format!("{first}{in_full}{rest}"))
    })
}

/// What a get returns if no server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum GetErrors {
    /// A miss. The application reads its database, as after any other miss.
    Miss,
    /// SERVER_ERROR with the reason.
    Error,
}

/// Whether the router limits the misses that clients fill at a time, and what they get beyond the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ProtectDatabase {
    /// There is no limit.
    Off,
    /// A miss, after a wait.
    Miss,
    /// SERVER_ERROR, after a wait.
    Error,
}

/// What `flush_all` does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FlushPolicy {
    /// Return an error that names this option.
    Deny,
    /// Flush all servers of all pools.
    Broadcast,
}

impl Options {
    /// Returns what `flush_all` does. With `--config` it is denied by default, because other programs may use
    /// the same servers.
    #[must_use]
    pub fn flush_policy(&self) -> FlushPolicy {
        match self.flush_all_policy {
            _ if self.allow_only_gets => FlushPolicy::Deny,
            _ if self.enable_flush_cmd => FlushPolicy::Broadcast,
            Some(policy) => policy,
            None if self.config.is_some() => FlushPolicy::Deny,
            None => FlushPolicy::Broadcast,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::parse_from(["router"])
    }
}

impl From<GetErrors> for FailureReply {
    fn from(option: GetErrors) -> Self {
        match option {
            GetErrors::Miss => Self::Miss,
            GetErrors::Error => Self::Error,
        }
    }
}

impl Options {
    /// The token of a member, or that of `--admin-token`.
    pub(crate) fn token(&self) -> Result<Option<Token>, TokenError> {
        match &self.secrets {
            Some(secrets) => Ok(Some(secrets.token.clone())),
            None => (self
                .admin_token
                .as_deref()
                .map(|file| Token::of(Holder::Router, file)))
            .transpose(),
        }
    }

    /// The TLS to servers, unless their pool says otherwise.
    pub(crate) fn server_tls(&self, tls: &Tls) -> ServerTls {
        ServerTls {
            name: self.tls_server_name.clone(),
            verify: if self.tls_insecure_skip_verify {
                Verification::Nothing
            } else {
                Verification::Identity
            },
            files: tls.server_files(),
        }
    }

    /// Reads the certificates, the keys and the login that the options name.
    pub(crate) fn load_tls(&self) -> Result<Tls, TlsError> {
        let clients = ClientFiles {
            is_enabled: self.tls_port.is_some(),
            cert: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            ca: self.tls_client_ca.clone(),
        };
        let servers = ServerFiles {
            ca: self.tls_ca.clone(),
            cert: self.tls_upstream_cert.clone().or_else(|| self.tls_cert.clone()),
            key: self.tls_upstream_key.clone().or_else(|| self.tls_key.clone()),
        };
        let tls = Tls::new(clients, servers)?;
        if let Some(secrets) = &self.secrets {
            tls.use_link(MemberLink {
                token: secrets.token.clone(),
                certificates: secrets.uses_certificates.then(|| self.server_tls(&tls)),
            });
        }
        if let Some(file) = &self.server_login {
            let login = servers::login::Login::read(file);
            tls.use_login(login.map_err(|error| TlsError::Login(file.clone(), error))?);
        }
        Ok(tls)
    }
}

#[cfg(test)]
mod tests {
    use super::{Options, command, heading};

    fn options(help: &str) -> usize {
        let is_option = |line: &&str| line.starts_with("  -") || line.starts_with("      --");
        help.lines().filter(is_option).count()
    }

    #[test]
    fn short_help_has_twenty_options_and_full_help_has_all_in_80_columns() {
        let short = command().render_help().to_string();
        let full = command().render_long_help().to_string();
        assert_eq!(options(&short), 20, "{short}");
        assert_eq!(options(&full), command().get_arguments().count(), "{full}");
        for line in short.lines().chain(full.lines()) {
            assert!(line.chars().count() <= 80, "{line}");
        }
    }

    #[test]
    fn every_option_has_a_heading_a_default_and_an_example() {
        for option in command().get_arguments() {
            let name = option.get_id();
            let text = option.get_long_help().expect("a text").to_string();
            assert!(option.get_help_heading().is_some(), "{name}");
            assert!(
                text.contains("Example: ") || ["help", "version"].contains(&name.as_str()),
                "{name}: {text}"
            );
            let is_check = option.get_help_heading() == Some(heading::CHECKS);
            assert!(is_check || text.contains("[default: "), "{name}: {text}");
        }
    }

    #[test]
    fn two_ways_to_name_the_servers_are_one_too_many() {
        assert!(Options::read(["router", "--sharded", "a:1", "--embedded", "2"]).is_err());
    }

    #[test]
    fn arguments_are_read_as_charts_and_variables_write_them() {
        let options =
            Options::read(["router", "-p 25101", "--sharded \"a:1, b:1\"", "-t 2\r", ""]).expect("all of it");
        assert_eq!((options.port, options.threads), (25101, 2));
        assert_eq!(options.sharded, ["a:1", "b:1"]);
    }

    #[test]
    fn the_last_value_of_a_repeated_flag_wins() {
        let options = Options::read([
            "router",
            "-p",
            "1",
            "--sharded",
            "a:1",
            "--sharded",
            "b:1",
            "-p",
            "2",
        ]);
        let options = options.expect("as memcached has it");
        assert_eq!(options.port, 2);
        assert_eq!(options.sharded, ["a:1", "b:1"], "a list goes on");
    }

    #[test]
    fn a_unit_file_of_mcrouters_starts_the_router() {
        let options = Options::read([
            "router",
            "-p",
            "5000",
            "-f",
            "/etc/mcrouter.json",
            "--proxy-threads=8",
            "-R",
            "/eu/west/",
            "--server-timeout=250",
            "--async-dir=/var/spool/mcrouter",
            "--asynclog-disable",
            "--stats-root=/var/mcrouter/stats",
            "--send-invalid-route-to-default",
            "--big-value-split-threshold=900000",
            "--disable-reload-configs",
        ])
        .expect("all of it");
        assert_eq!((options.port, options.threads), (5000, 8));
        assert_eq!(
            options.config.as_deref(),
            Some(std::path::Path::new("/etc/mcrouter.json"))
        );
        assert_eq!(options.server_timeout, std::time::Duration::from_millis(250));
        assert_eq!(options.spool, None, "it was taken back");
        assert_eq!(options.route_prefix.as_deref(), Some("/eu/west/"));
        assert_eq!(options.notes.len(), 1, "{:?}", options.notes);
    }
}
