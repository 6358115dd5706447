//! Runs real client libraries against memcached, cache-node and the router. Their scripts are in `clients/`.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
};

use crate::targets::Against;

/// The exit code of `clients/run` for a client that is not installed.
const NOT_INSTALLED: i32 = 3;

/// Runs one client's script against a freshly started target.
fn holds(client: &str, against: Against) {
    let cluster = match against.start() {
        Ok(cluster) => cluster,
        Err(reason) => return against.skip(client, &reason),
    };
    check(client, cluster.addr(), &[], &format!("{against:?}"));
}

/// Runs one client's script with extra arguments, such as a user and password.
pub(crate) fn check(client: &str, addr: SocketAddr, more: &[&str], against: &str) {
    let run = Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/run");
    // Run under `timeout`, so that a hanging client fails the test.
    let mut command = Command::new("timeout");
    command
        .arg("120")
        .arg(run)
        .arg(client)
        .arg(addr.ip().to_string())
        .arg(addr.port().to_string())
        .args(more);
    let output = command
        .stdin(Stdio::null())
        .output()
        .expect("timeout (coreutils) starts");
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    match output.status.code() {
        Some(0) => {}
        // These Dalli versions are optional, because Debian does not package them and not every machine can
        // reach rubygems.org.
        Some(NOT_INSTALLED) if client.starts_with("dalli-") => crate::say_skipped(client, said.trim()),
        Some(NOT_INSTALLED) => crate::skipped(client, said.trim()),
        code => panic!("{client} against {against}: exit {code:?}\n{said}"),
    }
}

macro_rules! clients {
    ($($module:ident $client:literal),+ $(,)?) => {
        $(mod $module {
            use super::{Against, holds};

            #[test]
            #[ignore = "needs client libraries"]
            fn works_with_debians_memcached() {
                holds($client, Against::DebianMemcached);
            }

            #[test]
            #[ignore = "needs client libraries"]
            fn works_with_a_cache_node() {
                holds($client, Against::CacheNode);
            }

            #[test]
            #[ignore = "needs client libraries"]
            fn works_through_a_sharded_router() {
                holds($client, Against::ShardedRouter);
            }

            #[test]
            #[ignore = "needs client libraries"]
            fn works_through_a_replicated_router() {
                holds($client, Against::ReplicatedRouter);
            }

            #[test]
            #[ignore = "needs client libraries"]
            fn works_through_a_router_over_memcached() {
                holds($client, Against::RouterOverMemcached);
            }

            #[test]
            #[ignore = "needs client libraries"]
            fn works_through_a_replicated_router_over_memcached() {
                holds($client, Against::ReplicatedRouterOverMemcached);
            }
        })+
    };
}

clients!(
    pymemcache "pymemcache",
    pylibmc "pylibmc",
    python_memcached "python-memcached",
    aiomcache "aiomcache",
    emcache "emcache",
    meta_memcache "meta-memcache",
    php_memcached "php-memcached",
    php_memcache "php-memcache",
    gomemcache "gomemcache",
    npm_memcached "npm-memcached",
    npm_memcache "npm-memcache",
    memccapable "memccapable",
    libmemcached_tools "libmemcached-tools",
    memccapable_binary "memccapable-binary",
    pylibmc_binary "pylibmc-binary",
    php_memcached_binary "php-memcached-binary",
    python_binary_memcached "python-binary-memcached",
    memjs "memjs",
    dalli "dalli",
    dalli_4 "dalli-4",
    dalli_5 "dalli-5",
    rails "rails",
    symfony_cache "symfony-cache",
    rust_memcache "rust-memcache",
);

/// The clients whose SASL login is tested. pylibmc is missing because its wheel bundles a SASL library
/// without any mechanisms.
const LOGGING_IN: [&str; 7] = [
    "php-memcached-binary",
    "python-binary-memcached",
    "memjs",
    "dalli",
    "rails",
    "symfony-cache",
    "rust-memcache",
];

#[test]
#[ignore = "needs client libraries"]
fn clients_log_in() {
    let directory = tempfile::tempdir().expect("a folder");
    let users = directory.path().join("users");
    fs::write(&users, "me@web1:secret\n").expect("a file of users");
    let users = users.to_str().expect("a path in UTF-8");
    let node = Process::start(Program::CacheNode, &["-Y", users]);
    let router = Process::start(Program::Router, &["--embedded", "2", "-Y", users]);
    for client in LOGGING_IN {
        check(client, node.addr(), &["me", "secret"], "a node with users");
        check(client, router.addr(), &["me", "secret"], "a router with users");
    }
}

#[test]
#[ignore = "needs client libraries"]
fn clients_with_a_login_work_where_none_is_needed() {
    let node = Process::start(Program::CacheNode, &["--accept-any-login"]);
    let router = Process::start(Program::Router, &["--embedded", "2", "--accept-any-login"]);
    for client in LOGGING_IN {
        for (addr, what) in [(node.addr(), "a node"), (router.addr(), "a router")] {
            check(
                client,
                addr,
                &["who", "ever"],
                &format!("{what} that takes any login"),
            );
        }
    }
}

#[test]
#[ignore = "needs client libraries"]
fn an_unneeded_login_is_logged_with_the_client_address_and_advice() {
    // A SASL AUTH header with a 5-byte key and a 14-byte body.
    let login = [
        &b"\x80\x21\0\x05\0\0\0\0\0\0\0\x0e"[..],
        &[0; 12],
        b"PLAIN\0who\0ever",
    ]
    .concat();
    for (program, args) in [
        (Program::CacheNode, &[][..]),
        (Program::Router, &["--embedded", "1"]),
    ] {
        let process = Process::start(program, args);
        let mut client = Client::connect(process.addr());
        let from = client.stream().local_addr().expect("an address").to_string();
        client.send(&login);
        let reply = client.try_read_exact(24).expect("an answer");
        assert_eq!(reply[6..8], [0, 0x81], "an unknown command");
        eventually(Duration::from_secs(10), "the log names it", || {
            match process.stderr() {
                log if log.contains(&from) && log.contains("--accept-any-login") => Ok(()),
                log => Err(log),
            }
        });
    }
}
