//! The settings of the file and of the command line. Flags override the file, then everything is checked once.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use login::Users;
use service::amount;

use super::container;
use super::flash::FlashFile;
use super::listen::{listen_addresses, resolve};
use super::member::ServerSettings;
use super::tls::RawTls;
use super::{
    Audience, ClientCerts, Config, ConfigError, Gossip, Listen, LogFormat, MEMORY_MAX, OverLimit, Protocol,
    Transport, UnixSocket, bad,
};
use crate::ttl::JitterMode;

/// The minimum of `--flash-writes-per-day`, in bytes. One hour's share of it still fits several of the
/// largest flash records.
const FLASH_WRITES_MIN: u64 = 1 << 30;

/// The headings of `--help`.
pub(super) mod heading {
    pub(in super::super) const NETWORK: &str = "Clients and network";
    pub(in super::super) const MEMORY: &str = "Memory and items";
    pub(in super::super) const SECURITY: &str = "Authentication and TLS";
    pub(in super::super) const CLUSTER: &str = "Cluster";
    pub(in super::super) const MONITORING: &str = "Monitoring and log";
    pub(in super::super) const PROCESS: &str = "Process and configuration";
    pub(in super::super) const COMMANDS: &str = "Commands that clients may use";
    pub(in super::super) const IGNORED: &str = "Accepted from memcached command lines, without effect";
}

/// Settings that the file and the command line both take. The first paragraph of a comment is the text of `-h`, which has
/// room for 46 characters; all paragraphs are the text of `--help`.
#[derive(Debug, Default, Clone, clap::Args)]
pub(super) struct Settings {
    /// TCP port [default: 11211]
    ///
    /// 0 or -1 takes any free port. With -s, 0 turns TCP off.
    ///
    /// Example: -p 11212
    #[arg(short, long, allow_negative_numbers = true, value_parser = whole_number, value_name = "NUM")]
    #[arg(help_heading = heading::NETWORK)]
    pub(super) port: Option<i64>,
    /// Addresses to listen on [default: all, for this machine only]
    ///
    /// Other machines are served only with this option, with -Y, or if clients need certificates.
    ///
    /// Each is HOST or HOST:PORT. Separate several with commas. With -Z, the prefix notls: turns TLS off for one
    /// address, and mtls: requires client certificates there.
    ///
    /// Example: -l 127.0.0.1,10.0.0.5:11212
    #[arg(short, long, value_name = "ADDR", help_heading = heading::NETWORK)]
    pub(super) listen: Option<Vec<String>>,
    /// Listen on a Unix socket [default: none]
    ///
    /// This turns TCP off. Add -l to listen on both.
    ///
    /// Example: -s /run/hearth/node.sock
    #[arg(short = 's', long, value_name = "FILE", help_heading = heading::NETWORK)]
    pub(super) unix_socket: Option<PathBuf>,
    /// Permissions of the Unix socket, in octal [default: 0700]
    ///
    /// The option is also called --unix-mask, as in memcached.
    ///
    /// Example: -a 0770
    #[arg(short = 'a', long, alias = "unix-mask", value_name = "MODE", help_heading = heading::NETWORK)]
    #[arg(hide_short_help = true)]
    unix_mode: Option<String>,
    /// Memory limit in MiB [default: 64]
    ///
    /// The limit covers the items, their index and the eviction history. A unit is allowed.
    ///
    /// Example: -m 1024, or -m 1GiB
    #[arg(short, long, alias = "memory", value_name = "MIB", help_heading = heading::MEMORY)]
    pub(super) memory_limit: Option<String>,
    /// Largest item, with its key [default: 1m]
    ///
    /// In bytes, or with the unit k, m or g. At most half of -m.
    ///
    /// Example: -I 5m
    #[arg(short = 'I', long, value_name = "SIZE", help_heading = heading::MEMORY)]
    pub(super) max_item_size: Option<String>,
    /// Memory limit for client connections [default: 1/4 of -m, at least 64MiB]
    ///
    /// With -m above 2 GiB the default is 512MiB, and from 8 GiB on it is 1/16 of -m. In a container, the default is at
    /// most what fits into its memory limit.
    ///
    /// This memory holds requests that have partly arrived and replies that clients have not read yet. It comes on top
    /// of -m. Long requests wait for room in it. The node closes stalled clients if others need their memory.
    ///
    /// Example: --connection-memory 256MiB
    #[arg(long, value_name = "SIZE", help_heading = heading::MEMORY, hide_short_help = true)]
    pub(super) connection_memory: Option<String>,
    /// Keep items here over restarts [default: none]
    ///
    /// A clean stop saves the items in this directory, and the next start loads them. It may be on tmpfs or on a
    /// disk. If it is missing, the node creates it and logs a warning. The option is also called --memory-file, as
    /// in memcached.
    ///
    /// Example: -e /var/lib/hearth/items
    #[arg(short = 'e', long, alias = "memory-file", value_name = "DIR", help_heading = heading::MEMORY)]
    pub(super) persist: Option<PathBuf>,
    /// Keep more items on an SSD [default: none]
    ///
    /// Items that do not fit into memory go to this directory, up to this size. The index takes about 12 bytes of -m for each item there. With memcached's
    /// -o ext_path=FILE:SIZE you name the file itself. Give the option once for each drive.
    ///
    /// Example: --flash /var/cache/hearth:100g
    #[arg(long, value_name = "DIR:SIZE", help_heading = heading::MEMORY, hide_short_help = true)]
    flash: Option<Vec<String>>,
    /// Limit of the writes to flash [default: none]
    ///
    /// This protects the drives from wear. At the limit, items are evicted as without flash. The unused budget of one
    /// hour is kept for bursts.
    ///
    /// Example: --flash-writes-per-day 2t
    #[arg(long, value_name = "SIZE", help_heading = heading::MEMORY, hide_short_help = true)]
    flash_writes_per_day: Option<String>,
    /// Limit of client connections [default: 1024]
    ///
    /// The node closes further clients with an error. -o no_maxconns_fast lets them wait instead.
    ///
    /// Example: -c 10000
    // `--conn` is cut short as for memcached, whatever else begins like it.
    #[arg(
        short,
        long,
        alias = "conn",
        allow_negative_numbers = true, value_parser = whole_number,
        value_name = "NUM",
        help_heading = heading::NETWORK
    )]
    pub(super) conn_limit: Option<i64>,
    /// Requests that one connection may run before it yields to the others [default: 500]
    ///
    /// Example: -R 20
    #[arg(short = 'R', long, allow_negative_numbers = true, value_parser = whole_number, value_name = "NUM")]
    #[arg(help_heading = heading::NETWORK, hide_short_help = true)]
    max_reqs_per_event: Option<i64>,
    /// Connections that may wait to be accepted [default: 1024]
    ///
    /// Example: -b 4096
    #[arg(short = 'b', long, allow_negative_numbers = true, value_parser = whole_number, value_name = "NUM")]
    #[arg(help_heading = heading::NETWORK, hide_short_help = true)]
    listen_backlog: Option<i64>,
    /// Protocols that clients may use: ascii, binary, or auto for both [default: auto]
    ///
    /// Example: -B ascii
    #[arg(short = 'B', long, value_name = "NAME", help_heading = heading::NETWORK, hide_short_help = true)]
    protocol: Option<String>,
    /// Require authentication, with users from this file [default: none]
    ///
    /// The file has one user:password on each line. Clients authenticate with SASL (binary protocol) or with a first `set`
    /// whose value is `user password` (text protocol), as with memcached.
    ///
    /// Example: -Y /etc/hearth/users
    #[arg(short = 'Y', long, value_name = "FILE", help_heading = heading::SECURITY)]
    pub(super) auth_file: Option<PathBuf>,
    /// Count requests by key prefix for `stats detail` [default: off]
    ///
    /// The prefix of a key ends at this character. Clients can also start the count with `stats detail on`; the character
    /// is then `:`.
    ///
    /// Example: -D :
    #[arg(short = 'D', long, value_name = "CHAR", help_heading = heading::MONITORING, hide_short_help = true)]
    stat_key_prefix: Option<String>,
    /// Close clients that send nothing for this long [default: never]
    ///
    /// A slow upload or download is not idle. A client whose replies wait has at least 5 minutes to read on.
    ///
    /// Example: --idle-timeout 10m
    #[arg(long, value_name = "TIME", help_heading = heading::NETWORK, hide_short_help = true)]
    pub(super) idle_timeout: Option<String>,
    /// Expire items up to this much early [default: 10%]
    ///
    /// The node shortens each relative TTL at random. Items that were stored together then expire at different times, and
    /// the database does not get all their reads at once. At most 50%.
    ///
    /// 0 keeps every TTL as the client sent it. Use 0 where an item must last its whole TTL: deny lists, revoked tokens,
    /// used nonces and rate limits that are written with `set`.
    ///
    /// Example: --ttl-jitter 0
    #[arg(long, value_name = "SHARE", help_heading = heading::MEMORY)]
    pub(super) ttl_jitter: Option<String>,
    /// Direction of --ttl-jitter [default: early]
    ///
    /// `early` only makes TTLs shorter. `symmetric` makes them shorter or longer, so an item can outlive its TTL.
    ///
    /// Example: --ttl-jitter-mode symmetric
    #[arg(long, value_name = "MODE", help_heading = heading::MEMORY, hide_short_help = true)]
    ttl_jitter_mode: Option<String>,
    /// HTTP address of the dashboard and the metrics [default: none]
    ///
    /// It serves /metrics (Prometheus), /healthz and /readyz. Without this option, the node uses the environment variable
    /// HEARTH_NODE_ADMIN, which the container image sets.
    ///
    /// Example: --admin 127.0.0.1:9101
    #[arg(long, value_name = "ADDR", help_heading = heading::MONITORING)]
    admin: Option<String>,
    /// Join the cluster of these nodes [default: none]
    ///
    /// Routers of the cluster then find this node without a change of their configuration. Name one or more members by
    /// host and client port (11211 if you leave it out). One that runs is enough. The list may include this node, so all
    /// nodes can have the same list.
    ///
    /// Example: --gossip-seed cache1,cache2:11212
    #[arg(long = "gossip-seed", value_name = "HOST[:PORT],...", value_delimiter = ',', help_heading = heading::CLUSTER)]
    join: Option<Vec<String>>,
    /// Name of the cluster that --gossip-seed joins [default: default]
    ///
    /// Example: --cluster sessions
    #[arg(long, value_name = "NAME", help_heading = heading::CLUSTER, hide_short_help = true)]
    cluster: Option<String>,
    /// File with the secret that all members of the cluster share [default: none]
    ///
    /// Without a secret, every machine that reaches the nodes can join the cluster.
    ///
    /// Example: --cluster-key /etc/hearth/cluster.key
    #[arg(long, value_name = "FILE", help_heading = heading::CLUSTER, hide_short_help = true)]
    cluster_key: Option<PathBuf>,
    /// Announce another server to the cluster instead of serving [default: none]
    ///
    /// Use this to add a memcached to the cluster. Run this process beside it. Routers see the server as long as it
    /// answers.
    ///
    /// Example: --gossip-seed cache1 --announce 127.0.0.1:11211
    #[arg(long, value_name = "HOST:PORT", help_heading = heading::CLUSTER, hide_short_help = true)]
    announce: Option<String>,
    /// How long a member of a cluster keeps serving after a signal to stop [default: 60s]
    ///
    /// Routers migrate its items to other nodes in this time. The default is 0s with --persist and with --announce, where
    /// no items are lost.
    ///
    /// Example: --leave-timeout 5m
    #[arg(long, value_name = "TIME", help_heading = heading::CLUSTER, hide_short_help = true)]
    leave_timeout: Option<String>,
    /// Format of log lines: text or json [default: text]
    ///
    /// Example: --log-format json
    #[arg(long, value_name = "NAME", help_heading = heading::MONITORING, hide_short_help = true)]
    log_format: Option<String>,
    /// Version that the node reports to clients [default: 1.6.40]
    ///
    /// Some clients turn features on by this version. It must begin with three numbers.
    ///
    /// Example: --version-string 1.5.22
    #[arg(long, value_name = "TEXT", help_heading = heading::NETWORK, hide_short_help = true)]
    version_string: Option<String>,
    /// Worker threads [default: one per core]
    ///
    /// Example: -t 4
    #[arg(short, long, allow_negative_numbers = true, value_parser = whole_number, value_name = "NUM")]
    #[arg(help_heading = heading::PROCESS)]
    pub(super) threads: Option<i64>,
    /// Run as this user [default: no change]
    ///
    /// Only root can change the user. The node does so after it has opened its ports. Takes a name, a number or UID:GID.
    ///
    /// Example: -u memcache
    #[arg(short, long, value_name = "USER", help_heading = heading::PROCESS)]
    user: Option<String>,
    /// Write the process id to this file [default: none]
    ///
    /// Example: -P /run/hearth/node.pid
    #[arg(short = 'P', long, value_name = "FILE", help_heading = heading::PROCESS, hide_short_help = true)]
    pidfile: Option<PathBuf>,
    /// How long a stopping node waits until clients have their replies [default: 5s]
    ///
    /// Example: --drain-timeout 30s
    #[arg(long, value_name = "TIME", help_heading = heading::PROCESS, hide_short_help = true)]
    pub(super) drain_timeout: Option<String>,

    // The following fields are not parsed by clap here. They are set from separate command line switches, or
    // from options of `-o`.
    #[arg(skip)]
    pub(super) verbosity: Option<u8>,
    #[arg(skip)]
    pub(super) evict: Option<bool>,
    #[arg(skip)]
    pub(super) enable_shutdown: Option<bool>,
    #[arg(skip)]
    pub(super) enable_flush_all: Option<bool>,
    #[arg(skip)]
    pub(super) enable_dumping: Option<bool>,
    #[arg(skip)]
    pub(super) enable_watch: Option<bool>,
    #[arg(skip)]
    pub(super) enable_sasl: Option<bool>,
    #[arg(skip)]
    pub(super) accept_any_login: Option<bool>,
    #[arg(skip)]
    pub(super) ttl_jitter_absolute: Option<bool>,
    #[arg(skip)]
    pub(super) lock_memory: Option<bool>,
    #[arg(skip)]
    pub(super) core_dumps: Option<bool>,
    #[arg(skip)]
    pub(super) conn_limit_waits: Option<bool>,
    #[arg(skip)]
    pub(super) watch_buffer: Option<String>,
    #[arg(skip)]
    pub(super) ext_path: Option<Vec<String>>,
    #[arg(skip)]
    pub(super) flash_optional: Option<bool>,
    #[arg(skip)]
    pub(super) crawler: Option<bool>,
    #[arg(skip)]
    pub(super) tls: RawTls,
    /// The memory limit of the process's control group.
    #[arg(skip)]
    pub(super) container_bytes: Option<u64>,
    /// What `hearth serve` has read from its own command line. The text of the same setting overrides each value.
    #[arg(skip)]
    pub(super) member: Option<ServerSettings>,
}

/// Parses an integer for clap, allowing underscores.
fn whole_number(text: &str) -> Result<i64, String> {
    let digits = text.trim().replace('_', "");
    digits
        .parse()
        .map_err(|error: std::num::ParseIntError| match error.kind() {
            std::num::IntErrorKind::PosOverflow => "the number is too large".to_owned(),
            _ => "expected a whole number, such as 4".to_owned(),
        })
}

impl Settings {
    /// Validates the settings and builds the node's configuration. An error names the first invalid setting.
    pub(super) fn check(mut self) -> Result<Config, ConfigError> {
        let tls = std::mem::take(&mut self.tls).check()?;
        let has_unix = self.unix_socket.is_some();
        let listen = listen_addresses(self.listen.as_deref(), self.port, has_unix, tls.as_ref())?;
        let mut config = Config {
            listen,
            tls,
            auth_file: self.auth_file.clone(),
            accept_any_login: self.accept_any_login.unwrap_or(false),
            persist: self.persist.clone(),
            evict: self.evict.unwrap_or(true),
            user: self.user.clone(),
            pid_file: self.pidfile.clone(),
            crawler_enabled: self.crawler.unwrap_or(true),
            lock_memory: self.lock_memory.unwrap_or(false),
            core_dumps: self.core_dumps.unwrap_or(false),
            jitters_unix_times: self.ttl_jitter_absolute.unwrap_or(false),
            has_connection_memory: self.connection_memory.is_some(),
            ..Config::default()
        };
        self.check_protocol(&mut config)?;
        let needs_certificate = |listen: &Listen| listen.transport == Transport::Tls(ClientCerts::Require);
        if self.listen.is_some() || config.auth_file.is_some() || config.listen.iter().any(needs_certificate)
        {
            config.audience = Audience::AnyMachine;
        }
        self.check_sockets(&mut config)?;
        self.check_connections(&mut config)?;
        self.check_memory(&mut config)?;
        config.gossip = self.check_gossip(&config)?;
        self.check_flash(&mut config)?;
        self.check_ttl_jitter(&mut config)?;
        self.check_commands(&mut config)?;
        self.check_log(&mut config)?;
        Ok(config)
    }

    /// Validates the options of the flash tier.
    fn check_flash(&self, config: &mut Config) -> Result<(), ConfigError> {
        let [directories, files] =
            [&self.flash, &self.ext_path].map(|given| given.as_deref().unwrap_or_default());
        let mut all = FlashFile::all(directories, files)?.into_iter();
        config.flash = all.next();
        config.more_flash = all.collect();
        config.flash_optional = self.flash_optional.unwrap_or(false) && config.flash.is_some();
        if let Some(text) = &self.flash_writes_per_day {
            let what = "flash-writes-per-day";
            let bytes = amount::bytes(text).map_err(|why| bad(what, why))?;
            if bytes < FLASH_WRITES_MIN {
                return Err(bad(what, format!("expected at least 1GiB, not `{text}`")));
            }
            config.flash_writes_per_day_bytes = Some(bytes);
        }
        Ok(())
    }

    /// Validates the protocol (`-B`) and SASL (`-S`) options. The login settings must already be in `config`.
    fn check_protocol(&self, config: &mut Config) -> Result<(), ConfigError> {
        config.protocol = match self.protocol.as_deref() {
            None | Some("auto") => Protocol::Auto,
            Some("ascii") => Protocol::Ascii,
            Some("binary") => Protocol::Binary,
            Some(other) => {
                let why = format!("expected auto, ascii or binary, not `{other}`");
                return Err(bad("protocol (-B)", why));
            }
        };
        if self.enable_sasl.unwrap_or(false) {
            if matches!(self.protocol.as_deref(), Some("auto" | "ascii")) {
                let why = "-S needs the binary protocol; remove -B or -S";
                return Err(bad("protocol (-B)", why));
            }
            config.protocol = Protocol::Binary;
            config.auth_file = config.auth_file.take().or_else(Users::memcacheds_file);
            if config.auth_file.is_none() && !config.accept_any_login {
                let why = "no users are configured; add -Y FILE with lines of user:password";
                return Err(bad("enable-sasl (-S)", why));
            }
        }
        Ok(())
    }

    /// Validates the settings of the Unix socket and the admin address.
    fn check_sockets(&self, config: &mut Config) -> Result<(), ConfigError> {
        if let Some(path) = &self.unix_socket {
            let mode = self.unix_mode.as_deref().unwrap_or("0700");
            let mode = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777);
            let mode = mode.ok_or_else(|| {
                bad(
                    "unix-mode (-a)",
                    "expected octal permissions up to 0777, such as 0700",
                )
            })?;
            config.unix = Some(UnixSocket {
                path: path.clone(),
                mode,
            });
        }
        if let Some(admin) = &self.admin {
            let port = admin.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            let why = || bad("admin", "expected HOST:PORT, for example 127.0.0.1:9101");
            let port: u16 = port.ok_or_else(why)?;
            let host = admin.rsplit_once(':').map_or("", |(host, _)| host);
            let host = if host == "*" { "::" } else { host };
            config.admin = resolve("admin", host, port)?.first().copied();
        }
        Ok(())
    }

    /// Validates the memory limit and the two limits that depend on it: item size and connection memory. The
    /// number of threads must already be in `config`.
    fn check_memory(&self, config: &mut Config) -> Result<(), ConfigError> {
        let memory_limit_bytes = match &self.memory_limit {
            Some(text) => Some(memory_limit(text).map_err(|why| bad("memory-limit (-m)", why))?),
            None => self.member.as_ref().and_then(|member| member.memory_limit_bytes),
        };
        let asked_item_size = match &self.max_item_size {
            Some(text) => Some(item_size(text).map_err(|why| bad("max-item-size (-I)", why))?),
            None => self.member.as_ref().and_then(|member| member.item_size_max_bytes),
        };
        config.memory_limit_bytes = memory_limit_bytes.unwrap_or(config.memory_limit_bytes);
        config.item_size_max_bytes = asked_item_size.unwrap_or(config.item_size_max_bytes);
        let half = config.memory_limit_bytes / 2;
        if config.item_size_max_bytes > half {
            if asked_item_size.is_some() {
                return Err(bad(
                    "max-item-size (-I)",
                    format!(
                        "must be at most half of the memory limit (-m), which is {half} bytes; lower -I or raise -m"
                    ),
                ));
            }
            config.item_size_max_bytes = half;
        }
        // Allow at least one request and one reply of the largest item size.
        let least = 2 * config.item_size_max_bytes;
        config.connection_memory_bytes = match &self.connection_memory {
            Some(text) => {
                let bytes = amount::bytes(text).map_err(|why| bad("connection-memory", why))?;
                within("connection-memory", bytes, least..=MEMORY_MAX)?
            }
            None => connection_memory(config.memory_limit_bytes)
                .max(config.connection_memory_bytes)
                .min(self.container_bytes.map_or(u64::MAX, |bytes| {
                    container::connection_bytes(bytes, config.memory_limit_bytes, config.threads)
                }))
                .max(least),
        };
        Ok(())
    }

    /// Validates the settings for joining a cluster. The listen addresses must already be in `config`.
    fn check_gossip(&self, config: &Config) -> Result<Option<Gossip>, ConfigError> {
        let leave_timeout = match &self.leave_timeout {
            Some(text) => amount::time(text).map_err(|why| bad("leave-timeout", why))?,
            // Shut down without waiting for routers to copy the items. With `--persist` they are reloaded at
            // the next start, and with `--announce` their server keeps running.
            None if self.persist.is_some() || self.announce.is_some() => Duration::ZERO,
            None => LEAVE_TIMEOUT,
        };
        let Some(seeds) = &self.join else {
            let needs_it = [
                ("cluster", self.cluster.is_some()),
                ("cluster-key", self.cluster_key.is_some()),
                ("announce", self.announce.is_some()),
                ("leave-timeout", self.leave_timeout.is_some()),
            ];
            return match needs_it.into_iter().find(|(_, is_given)| *is_given) {
                Some((what, _)) => Err(bad(
                    what,
                    "needs --gossip-seed; add --gossip-seed HOST with another member of the cluster",
                )),
                None => Ok(None),
            };
        };
        if config.listen.is_empty() && self.announce.is_none() {
            return Err(bad(
                "gossip-seed",
                "other members cannot reach a Unix socket; add -l ADDRESS",
            ));
        }
        Ok(Some(Gossip {
            seeds: seeds.clone(),
            cluster: gossip::cluster_name(self.cluster.as_deref().unwrap_or("default"))
                .map_err(|why| bad("cluster", why))?,
            key_file: self.cluster_key.clone(),
            announce: self.announce.as_deref().map(announced).transpose()?,
            leave_timeout,
        }))
    }

    /// Validates the connection limits, the timeouts and the number of worker threads.
    fn check_connections(&self, config: &mut Config) -> Result<(), ConfigError> {
        if let Some(connections) = self.conn_limit {
            config.connections_max = count("conn-limit (-c)", connections, 1..=1_000_000)?;
        }
        if self.conn_limit_waits.unwrap_or(false) {
            config.over_limit = OverLimit::Wait;
        }
        if let Some(threads) = self.threads {
            config.threads = count("threads (-t)", threads, 1..=256)?;
        }
        if let Some(requests) = self.max_reqs_per_event {
            config.requests_per_turn = count("max-reqs-per-event (-R)", requests, 1..=1_000_000)?;
        }
        if let Some(backlog) = self.listen_backlog {
            let backlog = count("listen-backlog (-b)", backlog, 1..=i32::MAX as usize)?;
            config.backlog = u32::try_from(backlog).unwrap_or(u32::MAX);
        }
        if let Some(text) = &self.idle_timeout {
            let timeout = amount::time(text).map_err(|why| bad("idle-timeout (-o idle_timeout)", why))?;
            config.idle_timeout = (timeout > Duration::ZERO).then_some(timeout);
        }
        if let Some(text) = &self.drain_timeout {
            config.drain_timeout = amount::time(text).map_err(|why| bad("drain-timeout", why))?;
        } else if let Some(member) = &self.member {
            config.drain_timeout = member.drain_timeout;
        }
        Ok(())
    }

    /// Validates the size and direction of the TTL jitter.
    fn check_ttl_jitter(&self, config: &mut Config) -> Result<(), ConfigError> {
        if let Some(text) = &self.ttl_jitter {
            config.ttl_jitter.permille = jitter_share(text).map_err(|why| bad("ttl-jitter", why))?;
        } else if let Some(permille) = self.member.as_ref().and_then(|member| member.ttl_jitter_permille) {
            config.ttl_jitter.permille = permille;
        }
        if let Some(text) = &self.ttl_jitter_mode {
            config.ttl_jitter.mode = match text.as_str() {
                "symmetric" => JitterMode::Symmetric,
                "early" => JitterMode::Early,
                other => {
                    return Err(bad(
                        "ttl-jitter-mode",
                        format!("expected symmetric or early, not `{other}`"),
                    ));
                }
            };
        }
        Ok(())
    }

    /// Applies the switches that allow or forbid commands, and validates the settings of `version`, `watch`
    /// and `stats detail`.
    fn check_commands(&self, config: &mut Config) -> Result<(), ConfigError> {
        if let Some(version) = &self.version_string {
            config.version = check_version(version.clone())?;
        }
        config.shutdown_enabled = self.enable_shutdown.unwrap_or(false);
        config.flush_enabled = self.enable_flush_all.unwrap_or(true);
        config.dump_enabled = self.enable_dumping.unwrap_or(true);
        config.watch_enabled = self.enable_watch.unwrap_or(true);
        if let Some(text) = &self.watch_buffer {
            let what = "watch-buffer (-o watcher_logbuf_size)";
            let bytes = amount::bytes(text).map_err(|why| bad(what, why))?;
            let bytes = within(what, bytes, WATCH_BUFFER_MIN..=WATCH_BUFFER_MAX)?;
            config.watch_buffer_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        }
        if let Some(text) = &self.stat_key_prefix {
            let [delimiter] = text.as_bytes() else {
                return Err(bad(
                    "stat-key-prefix (-D)",
                    "expected one ASCII character, such as `:`",
                ));
            };
            config.prefix_delimiter = *delimiter;
            config.detail_enabled = true;
        }
        Ok(())
    }

    /// Applies the log level and validates the log format.
    fn check_log(&self, config: &mut Config) -> Result<(), ConfigError> {
        config.verbosity = self.verbosity.unwrap_or(0);
        config.log_format = match self.log_format.as_deref() {
            None | Some("text") => LogFormat::Text,
            Some("json") => LogFormat::Json,
            Some(other) => return Err(bad("log-format", format!("expected text or json, not `{other}`"))),
        };
        Ok(())
    }
}

/// The default of `--leave-timeout`. Routers can copy a few gigabytes in this time, and systemd waits longer
/// before it kills a service.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// Parses `--announce`. A loopback server is later announced under the address that other members can reach.
fn announced(text: &str) -> Result<SocketAddr, ConfigError> {
    let expected = || bad("announce", "expected HOST:PORT, for example 127.0.0.1:11211");
    let (host, port) = text.rsplit_once(':').ok_or_else(expected)?;
    let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(expected)?;
    resolve("announce", host, port)?
        .first()
        .copied()
        .ok_or_else(expected)
}

/// Bounds of a watcher's buffer. The minimum holds a few of the longest event lines.
const WATCH_BUFFER_MIN: u64 = 4 << 10;
const WATCH_BUFFER_MAX: u64 = 64 << 20;
/// The default connection memory limit for a store of `memory` bytes: a quarter, up to 512 MiB, and a
/// sixteenth from 8 GiB on.
fn connection_memory(memory: u64) -> u64 {
    (memory / 4).min(512 << 20).max(memory / 16)
}

/// Jitter is limited to 50 %, so that a TTL cannot shrink to nothing.
const JITTER_MAX_PERMILLE: u32 = 500;
/// The smallest memory limit at which the store has enough segments to rotate.
const MEMORY_MIN: u64 = 1 << 20;
/// Bounds of the maximum item size (`-I`) in bytes, the same as in memcached.
const ITEM_MIN: u64 = 1 << 10;
const ITEM_MAX: u64 = 1 << 30;

/// libmemcached and other clients require a version of three numbers. Any text may follow after a space.
fn check_version(version: String) -> Result<String, ConfigError> {
    let numbers = version.split(' ').next().unwrap_or_default();
    let mut parts = numbers.split('.').map(|part| part.parse::<u8>().ok());
    let major = parts.next().flatten().filter(|major| *major > 0);
    let rest = [parts.next().flatten(), parts.next().flatten()];
    let is_plain = version.bytes().all(|byte| (0x20..0x7f).contains(&byte)) && version.len() <= 100;
    if major.is_none() || rest.contains(&None) || parts.next().is_some() || !is_plain {
        let why = "expected three numbers up to 255, the first above 0, such as `1.6.40`";
        return Err(bad("version-string", why));
    }
    Ok(version)
}

fn count(what: &str, given: i64, allowed: std::ops::RangeInclusive<usize>) -> Result<usize, ConfigError> {
    let low = *allowed.start();
    let high = *allowed.end();
    let number = usize::try_from(given).ok();
    let number = number.filter(|number| allowed.contains(number));
    number.ok_or_else(|| {
        bad(
            what,
            format!("expected a number from {low} to {high}, not {given}"),
        )
    })
}

fn within(what: &str, given: u64, allowed: std::ops::RangeInclusive<u64>) -> Result<u64, ConfigError> {
    bytes_in_range(given, allowed).map_err(|why| bad(what, why))
}

fn bytes_in_range(given: u64, allowed: std::ops::RangeInclusive<u64>) -> Result<u64, String> {
    if allowed.contains(&given) {
        return Ok(given);
    }
    let low = allowed.start();
    let high = allowed.end();
    Err(format!("expected {low} to {high} bytes, not {given}"))
}

/// Parses the value of `-m` into bytes. Without a unit it counts mebibytes, as in memcached.
pub fn memory_limit(text: &str) -> Result<u64, String> {
    let bytes = match text.parse::<u64>() {
        Ok(mebibytes) => amount::bytes(&format!("{mebibytes}MiB"))?,
        Err(_has_a_unit) => amount::bytes(text)?,
    };
    bytes_in_range(bytes, MEMORY_MIN..=MEMORY_MAX)
}

/// Parses the value of `-I`. Without a unit it counts bytes, as in memcached.
pub fn item_size(text: &str) -> Result<u64, String> {
    let bytes = text.parse().or_else(|_has_a_unit| amount::bytes(text))?;
    bytes_in_range(bytes, ITEM_MIN..=ITEM_MAX)
}

/// Parses a TTL jitter such as `10%`, or `0` for none, into thousandths.
pub fn jitter_share(text: &str) -> Result<u32, String> {
    let permille = if text == "0" { 0 } else { amount::share(text)? };
    u32::try_from(permille)
        .ok()
        .filter(|permille| *permille <= JITTER_MAX_PERMILLE)
        .ok_or_else(|| format!("expected 0% to 50%, not `{text}`"))
}

pub(super) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
