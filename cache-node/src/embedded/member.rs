//! The server as a part of `hearth serve`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;

use cluster_link::Keyring;
use tokio::sync::oneshot;

pub use crate::admin::Reports;
pub use crate::config::member::{MutualTls, ServerSettings};
pub use crate::config::settings::{item_size, memory_limit};
use crate::config::{Config, Detach, Invocation, container, parse_over};
pub use crate::net::Link;
use crate::net::{self, MemberPort, StartError};
use crate::store::{Item, Seconds, Store};

/// The use of an item that a refill or a migration passes on to its copy. `None` if it is not in use.
#[must_use]
pub fn turns_left(item: &Item<'_>) -> Option<u8> {
    item.turns_left()
}

/// Gives a copy the [`turns_left`] of its original.
pub fn take_over_use(store: &Store, key: &[u8], turns: u8, now: Seconds) {
    store.take_over_use(store.lookup(key), turns, None, now);
}

/// Whether the hit that has found `item` is one for which routers protect the key's other replicas.
#[must_use]
pub fn is_first_hit(item: &Item<'_>) -> bool {
    item.reads() == 0
}

/// The server gets at most one part in this many of the open files. A router keeps the same part for its connections to
/// servers.
const FILES_PART: u64 = 4;

/// A memory limit that leaves this much beside the items has room for the gaps in the heap.
const AMPLE_BYTES: u64 = 256 << 20;

/// What a full server with all its connections needs.
#[derive(Debug, Clone, Copy, Default)]
pub struct Share {
    pub bytes: u64,
    pub files: u64,
}

/// What a start does with the items of `--persist` and `--flash`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedItems {
    Serve,
    Flush,
}

/// Returns the configuration of a member's server, and the options of memcached in it that have no effect. `args` are the
/// words of `--server-args`. Options that act on the whole process are refused.
pub fn config(settings: &ServerSettings, args: &[OsString]) -> Result<(Config, Vec<String>), String> {
    let args = std::iter::once("cache-node".into()).chain(args.iter().cloned());
    let invocation = parse_over(Some(settings), args).map_err(|error| error.to_string())?;
    let Invocation::Run {
        config,
        detach,
        ignored,
    } = invocation
    else {
        return Err("an option prints an answer, and starts no server".to_owned());
    };
    let of_process = [
        ("-d", detach != Detach::No),
        ("-u", config.user.is_some()),
        ("-P", config.pid_file.is_some()),
        ("-k", config.lock_memory),
        ("-r", config.core_dumps),
    ];
    match of_process.into_iter().find(|(_, is_given)| *is_given) {
        Some((option, _)) => Err(format!(
            "{option} would act on the whole process: leave it to the service manager"
        )),
        None => Ok((
            Config {
                is_member: true,
                ..*config
            },
            ignored,
        )),
    }
}

/// Takes the server's part of the memory limit and of the open files of the process, and leaves the rest to the router.
pub fn take_share(config: &mut Config) -> Share {
    let limit = service::cgroup::memory_limit_bytes();
    if limit.is_some_and(|limit| limit.saturating_sub(config.memory_limit_bytes) < AMPLE_BYTES) {
        mapped::map_large_allocations();
    }
    if let Some(limit) = limit
        && !config.has_connection_memory
    {
        let share = container::members_connection_bytes(limit, config.memory_limit_bytes, config.threads);
        let share = share.max(2 * config.item_size_max_bytes);
        config.connection_memory_bytes = config.connection_memory_bytes.min(share);
    }
    Share {
        bytes: container::needed_bytes(
            config.memory_limit_bytes,
            config.connection_memory_bytes,
            config.threads,
        ),
        files: net::raise_file_limit(config, FILES_PART),
    }
}

/// Starts the server, which leaves the signals to its caller. Clients can connect when this returns. Only holders of a key of
/// `keyring` may change items.
pub fn start(config: Config, saved: SavedItems, keyring: Arc<Keyring>) -> Result<Started, StartError> {
    let mut bound = net::bind(config, || Ok(()))?;
    let node = Arc::clone(&bound.node);
    bound.member_port = Some(MemberPort::new(keyring, node.config.connections_max));
    if saved == SavedItems::Flush {
        let now = node.store.seconds(node.now());
        node.store.flush(now, now);
    }
    let reports = bound.reports.insert(Reports::new(&node)).clone();
    let address = bound.addresses.first().copied();
    let (stop, stopped) = oneshot::channel::<()>();
    let serve = move || {
        let stop = || async { drop(stopped.await) };
        Ok(net::serve(bound, |_| {}, stop, std::future::pending)?.save()?)
    };
    let thread = std::thread::Builder::new().name("cache-node".to_owned());
    let thread = (thread.spawn(serve)).map_err(|error| StartError::system("start a thread", error))?;
    Ok(Started {
        address,
        reports,
        stop,
        thread,
    })
}

/// A running server.
pub struct Started {
    address: Option<SocketAddr>,
    reports: Reports,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), StartError>>,
}

impl Started {
    /// Reads the certificates and the users again.
    pub fn reload(&self) -> Result<(), String> {
        self.reports.node.reload().map_err(|error| error.to_string())
    }

    pub fn reports(&self) -> Reports {
        self.reports.clone()
    }

    /// Connects the thread with the number `caller`, if `address` is this server's and it still serves. Only that thread
    /// may use the link.
    pub fn connect(&self, address: SocketAddr, caller: usize) -> Option<Link> {
        if self.address != Some(address) {
            return None;
        }
        Link::open(&self.reports.node, caller)
    }

    /// Whether the server has stopped by itself.
    pub fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Answers the open requests, and saves the items.
    pub fn stop(self) -> Result<(), String> {
        drop(self.stop);
        match self.thread.join() {
            Ok(ended) => ended.map_err(|error| error.to_string()),
            Err(_panic) => Err("the server stopped because of an internal error".to_owned()),
        }
    }
}
