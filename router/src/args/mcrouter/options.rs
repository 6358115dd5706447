//! mcrouter's options, and what the router does with each.

/// What the router does with an option of mcrouter.
pub(super) enum OptionMapping {
    /// The option maps to the router's option of this name.
    As(&'static str),
    /// The option maps to the router's option of this name. A bare number is in milliseconds.
    Millis(&'static str),
    /// The time for which a server stays marked down at least. A bare number is in milliseconds.
    FirstProbe,
    /// The option's value is a number of worker threads, or `auto`.
    Threads,
    /// A flag without a value, which is replaced by these router options.
    Switch(&'static [&'static str]),
    /// A flag without a value that has no effect in this router. Holds the reason.
    MootSwitch(&'static str),
    /// An option with a value that has no effect in this router. Holds the reason.
    Moot(&'static str),
    /// The option is unsupported. The error names this alternative.
    No(&'static str),
}

use OptionMapping::{As, FirstProbe, Millis, Moot, MootSwitch, No, Switch, Threads};

const THREADS: &str = "each thread has its own clients and connections";
const FIBERS: &str = "there are no fibers here";
const RETRANSMITS: &str = "a server that does not answer is found by its timeouts and reconnected to";
const STATS: &str = "metrics are at --admin, and in `stats`";
const FACEBOOK: &str = "it is only useful inside Facebook";
const PEER: &str = "the router always verifies TLS peers, unless you set --tls-insecure-skip-verify";
const LAST_GOOD: &str = "the state directory keeps the last valid configuration, and the router starts with it if the file has an error";
const LIMIT: &str = "--max-inflight limits the requests that wait for a server";

/// Long options that the router does not have under the same name and meaning. All others are the router's
/// own (`--port`, `--config-params`, `--async-dir`, `--timeouts-until-tko`, `--pem-ca-path`, …).
#[rustfmt::skip]
pub(super) const OPTIONS: &[(&str, OptionMapping)] = &[
    ("acl-checker-enable", MootSwitch(FACEBOOK)),
    ("acl-checker-enforce", No("use --tls-client-ca to allow only some clients")),
    ("additional-config-params", As("config-params")),
    ("additional-ssl-service-identities", No("give each pool its \"tls_server_name\"")),
    ("async", MootSwitch("the router always keeps deletes for unreachable servers")),
    ("asynclog-port-override", Moot("nothing is spooled by port")),
    ("background", MootSwitch("the router runs in the foreground: use systemd, a container or `&`")),
    ("big-value-hide-reply-flag", MootSwitch("clients never see the flag")),
    ("carbon-router-name", Moot(FACEBOOK)),
    ("client-timeout", Moot("the router stops reading from a client that does not read its replies")),
    ("cluster-pools-timeout", No("use --within-cluster-timeout, or \"server_timeout\" of the pools")),
    ("collect-rxmit-stats-every-hz", Moot(RETRANSMITS)),
    ("config-dump-root", Moot(LAST_GOOD)),
    ("config-file", As("config")),
    ("config-str", As("config")),
    ("connect-timeout-extra-ms", Moot("--connect-timeout is a time of its own")),
    ("connect-timeout-retries", Moot("a server is connected to again within half a second")),
    ("connection-limit", As("conn-limit")),
    ("constantly-reload-configs", MootSwitch("the router checks the file at the interval of --config-poll")),
    ("core-multiplier", Moot(THREADS)),
    ("core-multiplier-threshold", Moot(THREADS)),
    ("cpu-cycles", MootSwitch(STATS)),
    ("cross-cluster-timeout-ms", Millis("cross-cluster-timeout")),
    ("cross-region-timeout-ms", Millis("cross-region-timeout")),
    ("debug", MootSwitch("set the environment variable ROUTER_LOG=debug to log more")),
    ("debug-fifo-root", Moot("use LoggingRoute to log requests and replies")),
    ("debug-level", Moot("set the log level with the environment variable ROUTER_LOG")),
    ("default-qos-class", Moot("packets are not marked")),
    ("default-qos-path", Moot("packets are not marked")),
    ("default-route", As("route-prefix")),
    ("delete-carbon-instance-upon-init-failure", MootSwitch(FACEBOOK)),
    ("destination-rate-limiting", MootSwitch("\"rates\" of a PoolRoute always count")),
    ("disable-failure-logging", MootSwitch("failures are counted, not logged")),
    ("disable-fibers-use-guard-pages", MootSwitch(FIBERS)),
    ("disable-miss-on-arith-errors", MootSwitch("an incr or decr that no server answered is always an error")),
    ("disable-miss-on-get-errors", Switch(&["--get-errors", "error"])),
    ("disable-priorities", MootSwitch(THREADS)),
    ("disable-request-deadline-check", MootSwitch("requests carry no deadline of their own")),
    ("disable-send-to-main-shard-split", MootSwitch(FACEBOOK)),
    ("disable-shard-split-route", No("remove \"shard_splits\" from the configuration")),
    ("disable-spin-wait", MootSwitch("a crash ends the process at once")),
    // To disable TKO, set the number of timeouts that marks a server down to `u32::MAX`, which is never
    // reached.
    ("disable-tko-tracking", Switch(&["--timeouts-until-tko", "4294967295"])),
    ("dump-preprocessed-config-enabled", MootSwitch("`GET /config` shows the configuration that is in use")),
    ("enable-axonlog", MootSwitch(FACEBOOK)),
    ("enable-compression", MootSwitch("replies to memcached clients are not compressed")),
    ("enable-lease-pairing", No("set \"enable_lease_pairing\" of each FailoverRoute")),
    ("enable-partial-reconfigure", MootSwitch("a reload costs little")),
    ("enable-pass-through-mode", MootSwitch("requests that no handle changes always pass as they are")),
    ("enable-qos", MootSwitch("packets are not marked")),
    ("enable-route-policy-v2", MootSwitch(FACEBOOK)),
    ("enable-server-compression", MootSwitch("replies to memcached clients are not compressed")),
    ("enable-service-router", No("use server names from DNS: srv+NAME")),
    ("enable-ssl-tfo", MootSwitch("connections are kept, so that opening them costs little")),
    ("external-carbon-connection-log-max-burst", Moot(FACEBOOK)),
    ("external-carbon-connection-log-rate-per-hour", Moot(FACEBOOK)),
    ("external-carbon-connection-log-sample-rate", Moot(FACEBOOK)),
    ("external-carbon-connection-logging-enabled", MootSwitch(FACEBOOK)),
    ("failures-until-tko", As("timeouts-until-tko")),
    ("fibers-debug-record-stack-size", MootSwitch(FIBERS)),
    ("fibers-max-pool-size", Moot(FIBERS)),
    ("fibers-pool-resize-period-ms", Moot(FIBERS)),
    ("fibers-record-stack-size-every", Moot(FIBERS)),
    ("fibers-stack-size", Moot(FIBERS)),
    ("file-observer-poll-period-ms", Moot("the router checks files at the interval of --config-poll")),
    ("file-observer-sleep-before-update-ms", Moot("the router checks files at the interval of --config-poll")),
    ("force-same-thread", MootSwitch(THREADS)),
    ("gets", MootSwitch("gets is always understood")),
    ("global-tko-tracking", MootSwitch("each thread marks servers down by itself")),
    ("group-remote-errors", MootSwitch("a server's own errors are passed on as they are")),
    ("jemalloc-nodump-buffers", MootSwitch("the system's allocator is used")),
    ("keepalive-count", Moot("a server that does not answer is found by its timeouts")),
    ("keepalive-idle", Moot("a server that does not answer is found by its timeouts")),
    ("keepalive-interval", Moot("a server that does not answer is found by its timeouts")),
    ("key-client-binding-enable", No("use --tls-client-ca to allow only some clients")),
    ("key-client-binding-nonlookaside-enable", No("use --tls-client-ca to allow only some clients")),
    ("key-client-binding-nonlookaside-verifier", No("use --tls-client-ca to allow only some clients")),
    ("l1-ncache-exptime", No("set \"ncacheExptime\" of the L1L2CacheRoute")),
    ("l1-ncache-update-period", No("set \"ncacheUpdatePeriod\" of the L1L2CacheRoute")),
    ("latency-threshold-us", Moot(STATS)),
    ("latency-window-size", Moot(STATS)),
    ("listen-addresses", As("listen")),
    ("log-path", Moot("the router logs to stderr: redirect it to a file")),
    ("logging-rtt-outlier-threshold-us", Moot("metrics have the latencies as histograms")),
    ("managed-mode", MootSwitch("let systemd or the container restart the router")),
    ("max-client-outstanding-reqs", Moot("the router stops reading from a client while its replies wait")),
    ("max-conns", As("conn-limit")),
    ("max-dumped-config-age", Moot(LAST_GOOD)),
    ("max-global-outstanding-reqs", Moot(LIMIT)),
    ("max-no-flush-event-loops", Moot("the router sends requests for a server at the end of each iteration")),
    ("max-preprocessed-config-history", Moot(LAST_GOOD)),
    ("max-rxmit-reconnect-threshold", Moot(RETRANSMITS)),
    ("max-shadow-token-map-size", Moot("there are no leases of mcrouter's kind")),
    ("maximum-soft-tkos", Moot("there is no limit for servers that are marked down")),
    ("min-rxmit-reconnect-threshold", Moot(RETRANSMITS)),
    ("new-ascii-parser", MootSwitch("there is one parser")),
    ("no-network", No("use --embedded 1 to try the router without servers")),
    ("no-realtime", MootSwitch("the router never has realtime priority")),
    ("num-listening-sockets", Moot(THREADS)),
    ("num-proxies", Threads),
    ("pid-file", Moot("the router does not write its process id")),
    ("pool-stats-config-file", Moot("every pool has metrics")),
    ("post-reconfiguration-delay-ms", Moot("a reload does not interrupt clients")),
    ("postprocess-logging-route", MootSwitch(FACEBOOK)),
    ("prefix-acl-checker-enable", MootSwitch(FACEBOOK)),
    ("probe-timeout-initial", FirstProbe),
    ("probe-timeout-max", Moot("after the first probe, the next ones come every 400 ms")),
    ("proxy-cpu-interval-ms", Moot(STATS)),
    ("proxy-cpu-interval-s", Moot(STATS)),
    ("proxy-cpu-monitor-ms", Moot(STATS)),
    ("proxy-max-inflight-requests", Moot(LIMIT)),
    ("proxy-max-inflight-shadow-requests", As("max-shadow-requests")),
    ("proxy-max-throttled-requests", Moot(LIMIT)),
    ("proxy-threads", Threads),
    ("reconfiguration-delay-ms", Millis("config-poll")),
    ("reconfiguration-jitter-ms", Moot("a reload costs little")),
    ("regional-pools-timeout", No("use --cross-cluster-timeout, or \"server_timeout\" of the pools")),
    ("remote-thread", MootSwitch(THREADS)),
    ("reqs-per-read", Moot("each iteration reads everything that has arrived")),
    ("reset-inactive-connection-interval", Moot("the router keeps connections open, and opens them again when needed")),
    ("retain-source-ip", MootSwitch("handles that ask for it know the client's address")),
    ("retry-timeout", Moot("probes begin after 20 ms, jittered")),
    ("rss-limit-mb", Moot("limit the memory with systemd or the container, and that of clients with --client-memory")),
    ("rxmit-latency-deviation-us", Moot(RETRANSMITS)),
    ("same-connection-any-timeout", MootSwitch("every pool has connections of its own")),
    ("server-load-interval-ms", Moot("LoadBalancerRoute counts what waits for each server")),
    ("server-pem-ca-path", As("tls-client-ca")),
    ("server-pem-cert-path", As("tls-cert")),
    ("server-pem-key-path", As("tls-key")),
    ("server-ssl-service-identity", As("tls-server-name")),
    ("server-timeout", Millis("server-timeout")),
    ("server-timeout-ms", Millis("server-timeout")),
    ("service-name", Moot("Prometheus labels metrics by the address that it reads")),
    ("skip-sanity-checks", MootSwitch("the router never uses a configuration with an error")),
    ("ssl-connection-cache", MootSwitch("sessions are resumed")),
    ("ssl-handshake-offload", MootSwitch("workers share the handshakes")),
    ("ssl-require-peer-certs", MootSwitch("clients of the TLS port need a certificate when --tls-client-ca is given")),
    ("ssl-service-identity", As("tls-server-name")),
    ("ssl-service-identity-authorization-enforce", MootSwitch(PEER)),
    ("ssl-service-identity-authorization-log", MootSwitch(PEER)),
    ("ssl-use-ktls12", MootSwitch("the router encrypts in its own process")),
    ("ssl-verify-peers", MootSwitch(PEER)),
    ("stats-async-queue-length", Moot(STATS)),
    ("stats-logging-interval", Moot(STATS)),
    ("stats-root", Moot(STATS)),
    ("target-max-inflight-requests", Moot(LIMIT)),
    ("target-max-pending-requests", As("max-inflight")),
    ("target-max-shadow-requests", As("max-shadow-requests")),
    ("tcp-listen-backlog", Moot("the system's limit (net.core.somaxconn) is used")),
    ("tcp-rto-min", Moot(RETRANSMITS)),
    ("tcp-zero-copy-threshold", Moot("values are copied once")),
    ("test-mode", MootSwitch(STATS)),
    ("tfo-queue-size", Moot("connections are kept, so that opening them costs little")),
    ("thread-affinity", MootSwitch(THREADS)),
    ("thrift-compression-threshold", Moot(FACEBOOK)),
    ("thrift-listen-sock-fd", No("the router only supports memcached's protocols")),
    ("thrift-port", No("the router only supports memcached's protocols")),
    ("tls-prefer-ocb-cipher", MootSwitch("TLS peers agree on the cipher")),
    ("tls-ticket-key-seed-path", Moot("sessions are resumed within one process")),
    ("track-open-fds", MootSwitch(STATS)),
    ("unix-domain-sock", As("unix-socket")),
    ("upgrading-l1-exptime", No("set \"upgradingL1Exptime\" of the L1L2CacheRoute")),
    ("use-asynclog-version2", MootSwitch("the --state directory has its own format")),
    ("use-compact-serialization", MootSwitch(FACEBOOK)),
    ("use-mux-io-thread-pool", MootSwitch(THREADS)),
    ("use-server-index-as-pass-through-key", MootSwitch(FACEBOOK)),
    ("use-thrift", No("the router only supports memcached's protocols")),
    ("verbosity", MootSwitch("set the log level with the environment variable ROUTER_LOG")),
    ("waiting-request-timeout-ms", Moot("a request that waits longer than its \"server_timeout\" is never sent")),
    ("within-cluster-timeout-ms", Millis("within-cluster-timeout")),
    ("xdp-tx-truncate-bytes", Moot(FACEBOOK)),
];

/// One-letter options of mcrouter and twemproxy that the router does not use itself, each with its long name.
pub(super) const SHORT: &[(char, &str)] = &[
    ('D', "debug-level"),
    ('K', "keepalive-count"),
    ('L', "log-path"),
    ('P', "pid-file"),
    ('b', "background"),
    ('d', "background"),
    ('i', "keepalive-interval"),
    ('m', "managed-mode"),
    ('n', "connection-limit"),
    ('o', "log-path"),
    ('r', "probe-timeout-initial"),
    ('v', "verbosity"),
];

/// One-letter options that take a number in only some versions of mcrouter and twemproxy.
pub(super) const PERHAPS_A_NUMBER: [char; 3] = ['D', 'm', 'v'];

/// The meaning of an ambiguous one-letter option. Its value shows whether the command line was written for
/// mcrouter or twemproxy.
pub(super) enum Meant {
    /// The option has the router's own meaning.
    Ours(String),
    /// The option stands for this long option of mcrouter or twemproxy.
    Theirs(&'static str),
    /// The option has no effect, for this reason.
    Nothing(&'static str),
    /// The option is refused with this message, which names the correct option.
    Otherwise(String),
}

/// Maximum number of threads that `-t` accepts. `--threads` accepts more.
const SHORT_THREADS_MAX: u64 = 64;
/// The smallest item size limit that memcached's `-I` accepts, in bytes.
const ITEM_SIZE_MIN: u64 = 1024;

/// Decides from its value what `-LETTER VALUE` means, for a letter that both this router and mcrouter or
/// twemproxy use.
pub(super) fn meant(letter: char, value: &str) -> Meant {
    let number: Option<u64> = value.parse().ok();
    match (letter, number) {
        ('t', Some(count)) if count > SHORT_THREADS_MAX => Meant::Otherwise(format!(
            "-t {count} means {count} threads. For mcrouter's timeout, use --server-timeout {count}ms. If you want this many \
             threads, use --threads {count}"
        )),
        ('a', _) if value.contains('/') => Meant::Theirs("async-dir"),
        ('a', None) if value.contains(['.', ':']) => Meant::Otherwise(format!(
            "-a {value}: expected permissions such as 700. For the statistics address that twemproxy's -a and -s set, use \
             --admin {value}:PORT"
        )),
        ('s', Some(port)) => Meant::Otherwise(format!(
            "-s {port}: expected the path of a Unix socket, such as /run/router.sock. For the statistics port that twemproxy's \
             -s sets, use --admin 127.0.0.1:{port}"
        )),
        ('p', None) if value.contains('/') => Meant::Otherwise(format!(
            "-p {value} is not a port. Remove it if it is twemproxy's file for the process id, which the router does not write"
        )),
        ('I', Some(seconds)) if seconds < ITEM_SIZE_MIN => {
            Meant::Nothing("it is mcrouter's keepalive-idle, and the router uses timeouts instead")
        }
        // memcached's `-I` takes bytes without a unit.
        ('I', Some(bytes)) => Meant::Ours(format!("{bytes}B")),
        _ => Meant::Ours(value.to_owned()),
    }
}
