//! The checked configuration of a node. Only this module reads flags and the configuration file. It imports neither
//! sockets nor the store.

pub(crate) mod container;
mod flags;
mod flash;
mod listen;
pub(crate) mod member;
pub(crate) mod settings;
mod tls;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::ttl::{Jitter, JitterMode};

pub(crate) use flags::parse_over;
pub use flags::{Detach, Invocation, parse_args};
pub use flash::FlashFile;
pub use settings::jitter_share;
pub use tls::{ClientCerts, Listen, TlsConfig, TlsVersion, Transport};

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// TCP addresses to listen on (`-l`, `-p`). Default: port 11211 on all addresses, without TLS, as in
    /// memcached.
    pub listen: Vec<Listen>,
    /// Who may connect to them. Default: only this machine, unless `-l`, `-Y` or client certificates are set.
    pub audience: Audience,
    /// TLS settings for the TCP listeners (`-Z`, `-o ssl_…`). Default: no TLS.
    pub tls: Option<TlsConfig>,
    /// Protocols that clients may use (`-B`, `-S`). Default both: the first byte of a connection shows which one it uses.
    pub protocol: Protocol,
    /// File of `user:password` lines (`-Y`). With it, clients must log in. Default none.
    pub auth_file: Option<PathBuf>,
    /// Whether the node accepts any SASL login when it requires no authentication (`--accept-any-login`).
    /// Default false, because memcached without authentication rejects the command.
    pub accept_any_login: bool,
    /// The Unix socket to listen on (`-s`, `-a`). Default none.
    pub unix: Option<UnixSocket>,
    /// HTTP address of `/metrics`, `/healthz` and `/readyz` (`--admin`). Default none.
    pub admin: Option<SocketAddr>,
    /// Memory limit in bytes for the items, their index and the eviction history (`-m`, given in MiB).
    /// Default 64 MiB, as in memcached.
    pub memory_limit_bytes: u64,
    /// Maximum item size in bytes, including the key (`-I`). Default 1 MiB, as in memcached.
    pub item_size_max_bytes: u64,
    /// Memory for partly received requests and unread replies of all connections, bytes (`--connection-memory`). Default a
    /// quarter of `-m`, between 64 and 512 MiB; from 8 GiB on a sixteenth. The command line lowers it to what
    /// fits into the memory limit of the container.
    pub connection_memory_bytes: u64,
    /// Whether the operator has chosen `--connection-memory`.
    pub has_connection_memory: bool,
    /// How the node announces itself to a cluster (`--gossip-seed`). Default none.
    pub gossip: Option<Gossip>,
    /// Directory where the items are saved at a clean shutdown and loaded at the next start (`--persist`, `-e`).
    /// Default none: the cache starts empty.
    pub persist: Option<PathBuf>,
    /// The flash file for items that do not fit in memory (`--flash`, `-o ext_path`). Default none.
    pub flash: Option<FlashFile>,
    /// The flash files on further drives, if the option is given several times.
    pub more_flash: Vec<FlashFile>,
    /// Whether the node starts without its flash tier if it cannot open it (`--flash-optional`). Default false.
    pub flash_optional: bool,
    /// Limit of the bytes written to flash per day (`--flash-writes-per-day`). Default none.
    pub flash_writes_per_day_bytes: Option<u64>,
    /// Whether a full store evicts items. `-M` makes it refuse new items instead. Default true.
    pub evict: bool,
    /// Limit of open client connections (`-c`). Default 1024, as in memcached.
    pub connections_max: usize,
    /// What happens to clients over the connection limit (`-o maxconns_fast`). Default: they get an error and
    /// are disconnected, as in memcached.
    pub over_limit: OverLimit,
    /// Number of worker threads (`-t`). Default: one per core.
    pub threads: usize,
    /// Requests of one connection that are served before the next connection has its turn (`-R`). Default 500: enough for
    /// a deep pipeline, and less than a millisecond of work.
    pub requests_per_turn: usize,
    /// Length of the listen queue of connections that wait to be accepted (`-b`). Default 1024, as in
    /// memcached.
    pub backlog: u32,
    /// The node closes clients that send nothing for this long (`--idle-timeout`). Default none, as in memcached.
    pub idle_timeout: Option<Duration>,
    /// How long a stopping node waits until clients have their replies (`--drain-timeout`). Default 5 s.
    pub drain_timeout: Duration,
    /// Random change of every positive relative TTL (`--ttl-jitter`, `--ttl-jitter-mode`). Default: up to 10 % shorter.
    pub ttl_jitter: Jitter,
    /// Whether jitter also shortens expiries that are Unix times (`--ttl-jitter-absolute`). Default false.
    pub jitters_unix_times: bool,
    /// The version that the `version` command returns (`--version-string`). Default `1.6.40`, because clients
    /// expect three numbers.
    pub version: String,
    /// Whether clients may send `shutdown` (`-A`). Default false.
    pub shutdown_enabled: bool,
    /// Whether clients may send `flush_all`. `-F` forbids it. Default true.
    pub flush_enabled: bool,
    /// Whether clients may list keys. `-X` forbids it. Default true.
    pub dump_enabled: bool,
    /// Whether clients may send `watch`. `-W` forbids it. Default true.
    pub watch_enabled: bool,
    /// Buffer of events for each `watch` client (`-o watcher_logbuf_size`, in KiB). Default 256 KiB, as in memcached. When
    /// it is full, events are dropped and counted.
    pub watch_buffer_bytes: usize,
    /// The character that ends the prefix of a key in `stats detail` (`-D`). Default `:`, as in memcached.
    pub prefix_delimiter: u8,
    /// Whether `stats detail` counts from the start (`-D`). Default false.
    pub detail_enabled: bool,
    /// The log level, as the number of `-v` flags. 0 logs warnings, 1 adds startup and shutdown, 2 adds
    /// connections, 3 adds requests.
    pub verbosity: u8,
    /// How log lines are written (`--log-format`). Default text.
    pub log_format: LogFormat,
    /// User that the node runs as after it has opened its ports (`-u`). Only root can change it. Default none.
    pub user: Option<String>,
    /// File for the process id (`-P`). Default none.
    pub pid_file: Option<PathBuf>,
    /// The value of `lru_crawler` in `stats settings` until a client changes it (`-o no_lru_crawler`). Default true.
    pub crawler_enabled: bool,
    /// Whether memory is kept out of swap (`-k`). Default false.
    pub lock_memory: bool,
    /// Whether core files may be of any size (`-r`). Default false.
    pub core_dumps: bool,
    /// Whether the server is a part of `hearth serve`, so that all its clients are routers.
    pub is_member: bool,
    /// How many threads of the process may call the server without a socket. Default 0.
    pub callers: usize,
}

/// How a node joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// Cluster members that the node contacts first in order to join, as `HOST[:PORT]` (`--gossip-seed`).
    pub seeds: Vec<String>,
    /// Name of the cluster (`--cluster`). Default `default`.
    pub cluster: String,
    /// File with the secret that members share (`--cluster-key`). Default none: every machine that reaches the nodes can
    /// join.
    pub key_file: Option<PathBuf>,
    /// The address of another server that this process announces to the cluster instead of serving clients
    /// itself (`--announce`). Default none.
    pub announce: Option<SocketAddr>,
    /// How long a cluster member keeps serving after a stop signal, so that routers can copy its items
    /// (`--leave-timeout`).
    pub leave_timeout: Duration,
}

/// Protocols that clients may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// Clients may use the text or the binary protocol.
    #[default]
    Auto,
    /// Clients may use only the text protocol.
    Ascii,
    /// Clients may use only the binary protocol.
    Binary,
}

/// What happens to a client over the connection limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OverLimit {
    /// A client over the connection limit gets an error and is disconnected.
    #[default]
    Refuse,
    /// A client over the connection limit waits in the listen queue until another client disconnects
    /// (`-o no_maxconns_fast`).
    Wait,
}

/// The machines whose clients a node serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Other machines get one line that says why not, as in the protected mode of Redis.
    OwnMachine,
    /// All that reach a listener.
    AnyMachine,
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Log lines are plain text.
    #[default]
    Text,
    /// Each log line is one JSON object.
    Json,
}

/// A Unix socket and its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSocket {
    /// Path of the socket. The node replaces an unused socket file, and refuses to replace any other file.
    pub path: PathBuf,
    /// Permission bits of the Unix socket (`-a`, octal). Default 0700, as in memcached.
    pub mode: u32,
}

/// The default TCP port, the same as memcached's.
pub(crate) const DEFAULT_PORT: u16 = 11211;

/// File descriptors reserved for uses other than client connections: listeners, each thread's epoll and
/// wake-up descriptors, logs and admin requests.
pub(crate) const OTHER_FILES: u64 = 64;

/// The largest memory limit that the store's arithmetic supports: 1 TiB.
pub(crate) const MEMORY_MAX: u64 = 1 << 40;

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT).into()],
            audience: Audience::OwnMachine,
            tls: None,
            protocol: Protocol::Auto,
            auth_file: None,
            accept_any_login: false,
            unix: None,
            admin: None,
            memory_limit_bytes: 64 << 20,
            item_size_max_bytes: 1 << 20,
            has_connection_memory: false,
            connection_memory_bytes: 64 << 20,
            gossip: None,
            persist: None,
            flash: None,
            more_flash: Vec::new(),
            flash_optional: false,
            flash_writes_per_day_bytes: None,
            evict: true,
            connections_max: 1024,
            over_limit: OverLimit::Refuse,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            requests_per_turn: 500,
            backlog: 1024,
            idle_timeout: None,
            drain_timeout: Duration::from_secs(5),
            jitters_unix_times: false,
            ttl_jitter: Jitter {
                permille: 100,
                mode: JitterMode::Early,
            },
            version: "1.6.40".to_owned(),
            shutdown_enabled: false,
            flush_enabled: true,
            dump_enabled: true,
            watch_enabled: true,
            watch_buffer_bytes: 256 << 10,
            prefix_delimiter: b':',
            detail_enabled: false,
            verbosity: 0,
            log_format: LogFormat::Text,
            user: None,
            pid_file: None,
            crawler_enabled: true,
            lock_memory: false,
            core_dumps: false,
            is_member: false,
            callers: 0,
        }
    }
}

impl Config {
    /// All files of the flash tier.
    pub(crate) fn flash_files(&self) -> Vec<FlashFile> {
        self.flash
            .iter()
            .chain(&self.more_flash)
            .flat_map(FlashFile::pieces)
            .collect()
    }

    /// A node inside another program: one thread, any free port of the loopback, nothing else.
    pub fn embedded() -> Self {
        Self {
            listen: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0).into()],
            threads: 1,
            ..Self::default()
        }
    }
}

/// Why a command line or configuration file is invalid. The text is one line that names the flag or field.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The command line has an unknown or incomplete flag.
    #[error("{0}")]
    Usage(String),
    /// A memcached flag that this server does not support.
    #[error("{flag} is a memcached option that cache-node does not support: {instead}")]
    Unsupported {
        /// The unsupported flag, as memcached names it.
        flag: String,
        /// Advice on what to use instead of the unsupported flag.
        instead: &'static str,
    },
    /// A value has the wrong format or is out of range.
    #[error("{what}: {why}")]
    Value {
        /// The flag or configuration field that has the invalid value.
        what: String,
        /// Why the value is invalid, and which values are allowed.
        why: String,
    },
    /// The configuration file cannot be read or parsed.
    #[error("{path}: {why}")]
    File {
        /// The path of the configuration file, with the position of the error if known.
        path: String,
        /// Why the configuration file was rejected.
        why: String,
    },
}

fn unsupported(flag: &str, instead: &'static str) -> ConfigError {
    ConfigError::Unsupported {
        flag: flag.to_owned(),
        instead,
    }
}

fn bad(what: &str, why: impl Into<String>) -> ConfigError {
    ConfigError::Value {
        what: what.to_owned(),
        why: why.into(),
    }
}
