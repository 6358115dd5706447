//! The checked configuration of a node. Only this module reads flags and the configuration file. It imports neither
//! sockets nor the store.

mod flags;
mod flash;
mod former;
mod listen;
mod settings;
mod tls;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::ttl::{Jitter, JitterMode};

pub use flags::{Detach, Invocation, parse_args};
pub use flash::FlashFile;
#[expect(deprecated, reason = "keeps the former paths")]
pub use former::{KeyFormat, parse_bytes, parse_duration};
pub use settings::jitter_share;
pub use tls::{ClientCerts, Listen, TlsConfig, TlsVersion, Transport};

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// TCP addresses to listen on (`-l`, `-p`). Default: port 11211 on all addresses, without TLS, as in memcached.
    pub listen: Vec<Listen>,
    /// TLS on TCP (`-Z`, `-o ssl_…`). Default none.
    pub tls: Option<TlsConfig>,
    /// Protocols that clients may use (`-B`, `-S`). Default both: the first byte of a connection shows which one it uses.
    pub protocol: Protocol,
    /// File of `user:password` lines (`-Y`). With it, clients must log in. Default none.
    pub auth_file: Option<PathBuf>,
    /// Whether every SASL login succeeds where none is required (`--accept-any-login`). Default false: memcached without
    /// logins rejects the command.
    pub accept_any_login: bool,
    /// Unix socket (`-s`, `-a`). Default none.
    pub unix: Option<UnixSocket>,
    /// HTTP address of `/metrics`, `/healthz` and `/readyz` (`--admin`). Default none.
    pub admin: Option<SocketAddr>,
    /// Memory for items, index and history together, bytes (`-m`, given in MiB). Default 64 MiB, as memcached.
    pub memory_limit_bytes: u64,
    /// Largest item, key included, bytes (`-I`). Default 1 MiB, as memcached.
    pub item_size_max_bytes: u64,
    /// Memory for partly received requests and unread replies of all connections, bytes (`--connection-memory`). Default a
    /// quarter of `-m`, between 64 and 512 MiB; from 8 GiB on a sixteenth. So 250 clients of a node of 1 GiB can get an
    /// item of the largest size at once.
    pub connection_memory_bytes: u64,
    /// How the node announces itself to a cluster (`--gossip-seed`). Default none.
    pub gossip: Option<Gossip>,
    /// Folder that keeps the items from a clean stop to the next start (`--persist`, `-e`). Default none: every start is
    /// cold.
    pub persist: Option<PathBuf>,
    /// File for items that memory has no room for (`--flash`, `-o ext_path`). Default none.
    pub flash: Option<FlashFile>,
    /// Whether a full store evicts items. `-M` makes it refuse new items instead. Default true.
    pub evict: bool,
    /// Limit of open client connections (`-c`). Default 1024, as in memcached.
    pub connections_max: usize,
    /// What happens to clients over that limit (`-o maxconns_fast`). Default: an error and a close, as in memcached.
    pub over_limit: OverLimit,
    /// Worker threads (`-t`). Default: one per core.
    pub threads: usize,
    /// Requests of one connection that are served before the next connection has its turn (`-R`). Default 500: enough for
    /// a deep pipeline, and less than a millisecond of work.
    pub requests_per_turn: usize,
    /// Connections that may wait to be accepted (`-b`). Default 1024, as in memcached.
    pub backlog: u32,
    /// The node closes clients that send nothing for this long (`--idle-timeout`). Default none, as in memcached.
    pub idle_timeout: Option<Duration>,
    /// How long a stopping node waits until clients have their replies (`--drain-timeout`). Default 5 s.
    pub drain_timeout: Duration,
    /// Random change of every positive relative TTL (`--ttl-jitter`, `--ttl-jitter-mode`). Default: up to 10 % shorter.
    pub ttl_jitter: Jitter,
    /// What `version` answers after `VERSION ` (`--version-string`). Default `1.6.40`: clients parse three numbers.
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
    /// Number of `-v` flags. 0 logs warnings, 1 starts and stops, 2 connections, 3 requests.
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
}

/// How a node joins a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gossip {
    /// Members to ask first, `HOST[:PORT]` (`--gossip-seed`).
    pub seeds: Vec<String>,
    /// Name of the cluster (`--cluster`). Default `default`.
    pub cluster: String,
    /// File with the secret that members share (`--cluster-key`). Default none: every machine that reaches the nodes can
    /// join.
    pub key_file: Option<PathBuf>,
    /// Another server that this process announces instead of serving (`--announce`). Default none.
    pub announce: Option<SocketAddr>,
    /// How long the node keeps serving after it was told to stop (`--leave-timeout`).
    pub leave_timeout: Duration,
}

/// Protocols that clients may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Protocol {
    /// Text and binary.
    #[default]
    Auto,
    /// Text only.
    Ascii,
    /// Binary only.
    Binary,
}

/// What happens to a client over the connection limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OverLimit {
    /// It gets an error, and the node closes its connection.
    #[default]
    Refuse,
    /// It waits in the listen queue until another client disconnects (`-o no_maxconns_fast`).
    Wait,
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// A Unix socket and its permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixSocket {
    /// Path of the socket. The node replaces an unused socket file, and refuses to replace any other file.
    pub path: PathBuf,
    /// Permission bits (`-a`, octal). Default 0700, as memcached.
    pub mode: u32,
}

/// memcached's port.
pub const DEFAULT_PORT: u16 = 11211;

/// Files open beside the clients: listeners, epoll and wake-up descriptors per thread, logs, admin requests.
pub(crate) const OTHER_FILES: u64 = 64;

/// One tebibyte: what the store's arithmetic is made for.
pub(crate) const MEMORY_MAX: u64 = 1 << 40;

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT).into()],
            tls: None,
            protocol: Protocol::Auto,
            auth_file: None,
            accept_any_login: false,
            unix: None,
            admin: None,
            memory_limit_bytes: 64 << 20,
            item_size_max_bytes: 1 << 20,
            connection_memory_bytes: 64 << 20,
            gossip: None,
            persist: None,
            flash: None,
            evict: true,
            connections_max: 1024,
            over_limit: OverLimit::Refuse,
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            requests_per_turn: 500,
            backlog: 1024,
            idle_timeout: None,
            drain_timeout: Duration::from_secs(5),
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
        }
    }
}

impl Config {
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
        /// The flag as memcached names it.
        flag: String,
        /// What to do instead.
        instead: &'static str,
    },
    /// A value has the wrong format or is out of range.
    #[error("{what}: {why}")]
    Value {
        /// Flag or field.
        what: String,
        /// What is wrong, and which values are allowed.
        why: String,
    },
    /// The file cannot be read or parsed.
    #[error("{path}: {why}")]
    File {
        /// The file, with line and column where known.
        path: String,
        /// What is wrong.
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
