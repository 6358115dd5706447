//! Binds sockets before any thread starts, so that a port conflict is reported at once and only this step
//! needs root.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::sync::Arc;

use rustix::io::Errno;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::{Bound, BoundListener, StartError};
use crate::clock::Clock;
use crate::config::{Config, Listen, OTHER_FILES, UnixSocket};
use crate::node::{Listener, Node, Secrets};
use crate::stats::tcp_name;
use crate::store::Store;

/// Binds all configured addresses, with one TCP listener per worker. Calls `give_up_root` after the last step
/// that may need root, and before the `--persist` directory is opened.
pub(crate) fn bind(
    mut config: Config,
    give_up_root: impl FnOnce() -> Result<(), StartError>,
) -> Result<Bound, StartError> {
    raise_file_limit(&mut config, 1);
    let (tcp, listen) = bind_tcp(&config)?;
    let unix = config
        .unix
        .clone()
        .map(|unix| unix_listener(&unix, config.backlog).map(|listener| (listener, unix)))
        .transpose()?;
    let admin = config.admin.map(|address| {
        service::listen::or_ipv4(address, |address| listener(address, 128, Sharing::Alone))
            .map_err(|error| StartError::listen(address, error))
    });
    let admin = admin.transpose()?;
    let admin_address = admin.as_ref().and_then(|admin| admin.local_addr().ok());
    let listeners = describe(&tcp, &listen, unix.as_ref());
    let addresses = listen.iter().map(|listen| listen.address).collect();
    config.listen = listen;
    config.admin = admin_address;
    let clock = Clock::system();
    let secrets = Secrets::read(&config, clock.now())?;
    give_up_root()?;
    Store::check_memory(&Node::store_config(&config)).map_err(|error| {
        let what = format!(
            "reserve memory for a cache of {} MiB",
            config.memory_limit_bytes >> 20
        );
        let why = format!("{error}; lower -m, or raise the limit of the process (ulimit -v)");
        StartError::system(what, std::io::Error::new(error.kind(), why))
    })?;
    let mut node = Node::new(config, secrets, clock)?;
    node.listeners = listeners;
    node.add_callers(node.config.callers);
    if node.config.is_member {
        node.reuse.begin_with_all_keys();
    }
    let node = Arc::new(node);
    Ok(Bound {
        node,
        addresses,
        admin_address,
        reports: None,
        member_port: None,
        tcp,
        unix,
        admin,
    })
}

/// Binds the TCP addresses. Returns each worker's listeners, and the addresses with their actual ports.
fn bind_tcp(config: &Config) -> Result<(Vec<Vec<BoundListener>>, Vec<Listen>), StartError> {
    let mut tcp: Vec<Vec<BoundListener>> = (0..config.threads).map(|_| Vec::new()).collect();
    let mut listen = Vec::new();
    // Test each address with an exclusive bind first, because `SO_REUSEPORT` would silently share the port with
    // another node. Test all before binding any, because they may overlap.
    for wanted in usable(&config.listen, try_bind)? {
        let Listen {
            mut address,
            transport,
        } = wanted;
        for listeners in &mut tcp {
            let bound = listener(address, config.backlog, Sharing::Workers);
            let bound = bound.map_err(|error| StartError::listen(address, error))?;
            address = bound
                .local_addr()
                .map_err(|error| StartError::listen(address, error))?;
            listeners.push(BoundListener {
                listener: bound,
                transport,
            });
        }
        listen.push(Listen { address, transport });
    }
    Ok((tcp, listen))
}

/// Describes the listening sockets for `stats conns`.
fn describe(
    tcp: &[Vec<BoundListener>],
    listen: &[Listen],
    unix: Option<&(UnixListener, UnixSocket)>,
) -> Vec<Listener> {
    // All workers listen on the same addresses; each is listed once.
    let mut listeners: Vec<Listener> = tcp.first().map_or_else(Vec::new, |listeners| {
        let numbers = listeners.iter().map(|door| door.listener.as_raw_fd());
        numbers
            .zip(listen)
            .map(|(number, listen)| Listener {
                number,
                address: tcp_name(&listen.address),
            })
            .collect()
    });
    listeners.extend(unix.map(|(listener, unix)| Listener {
        number: listener.as_raw_fd(),
        address: format!("unix:{}", unix.path.display()),
    }));
    listeners
}

/// Checks that every address can be bound, ignoring addresses that are in use.
pub(crate) fn probe(config: &Config) -> Result<(), StartError> {
    let unless_used = |address| match try_bind(address) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => Ok(()),
        other => other,
    };
    usable(&config.listen, unless_used)?;
    if let Some(address) = config.admin {
        service::listen::or_ipv4(address, unless_used).map_err(|error| StartError::listen(address, error))?;
    }
    match &config.unix {
        Some(unix)
            if std::fs::symlink_metadata(&unix.path).is_ok_and(|file| !file.file_type().is_socket()) =>
        {
            Err(StartError::NotASocket {
                path: unix.path.clone(),
            })
        }
        _free => Ok(()),
    }
}

/// The addresses that `attempt` can bind. A machine without IPv6 skips `::` and `::1`, unless no other address is left.
fn usable(
    wanted: &[Listen],
    attempt: impl Fn(SocketAddr) -> std::io::Result<()>,
) -> Result<Vec<Listen>, StartError> {
    let has_ipv4 = wanted.iter().any(|listen| listen.address.is_ipv4());
    let mut usable = Vec::new();
    for listen in wanted {
        let address = listen.address;
        match attempt(address) {
            Ok(()) => usable.push(*listen),
            Err(error) if has_ipv4 && is_without_ipv6(address, &error) => {
                tracing::info!(%address, "not listening on this address: the machine has no IPv6");
            }
            Err(error) => return Err(StartError::listen(address, error)),
        }
    }
    Ok(usable)
}

/// Binds an address without sharing it, and releases it.
fn try_bind(address: SocketAddr) -> std::io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&SockAddr::from(address))
}

/// Whether the error means that the machine has no IPv6: binding the IPv6 wildcard or loopback address
/// failed.
fn is_without_ipv6(address: SocketAddr, error: &std::io::Error) -> bool {
    let everybodys = address.is_ipv6() && (address.ip().is_unspecified() || address.ip().is_loopback());
    let missing = [Errno::AFNOSUPPORT, Errno::ADDRNOTAVAIL].map(Errno::raw_os_error);
    everybodys && error.raw_os_error().is_some_and(|code| missing.contains(&code))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sharing {
    Alone,
    /// `SO_REUSEPORT`: the kernel distributes connections among the workers.
    Workers,
}

fn listener(address: SocketAddr, backlog: u32, sharing: Sharing) -> std::io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // As in memcached, an IPv6 client listener does not accept IPv4. There is only one admin address, so
        // there `[::]` accepts both.
        socket.set_only_v6(sharing == Sharing::Workers)?;
    }
    socket.set_reuse_address(true)?;
    if sharing == Sharing::Workers {
        socket.set_reuse_port(true)?;
    }
    // Accepted sockets inherit these three options. Replies are not delayed, dead peers are detected, and
    // unread replies stay in the node, where they count against the connection memory limit. Otherwise the
    // kernel would buffer megabytes per client, and running out of TCP memory stalls the whole machine.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(super::socket::UNSENT_BYTES)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::from(address))?;
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    Ok(socket.into())
}

fn unix_listener(unix: &UnixSocket, backlog: u32) -> Result<UnixListener, StartError> {
    let what = unix.path.display();
    let refused = |error| StartError::listen(&what, error);
    match std::fs::symlink_metadata(&unix.path) {
        Ok(file) if file.file_type().is_socket() => {
            // If a connect succeeds, the socket is in use. Otherwise the file is stale.
            if std::os::unix::net::UnixStream::connect(&unix.path).is_ok() {
                return Err(refused(ErrorKind::AddrInUse.into()));
            }
            std::fs::remove_file(&unix.path).map_err(refused)?;
        }
        Ok(_other) => {
            return Err(StartError::NotASocket {
                path: unix.path.clone(),
            });
        }
        Err(_nothing_there) => {}
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(refused)?;
    socket.set_nonblocking(true).map_err(refused)?;
    socket
        .bind(&SockAddr::unix(&unix.path).map_err(refused)?)
        .map_err(refused)?;
    let mode = std::fs::Permissions::from_mode(unix.mode);
    std::fs::set_permissions(&unix.path, mode).map_err(refused)?;
    socket
        .listen(i32::try_from(backlog).unwrap_or(i32::MAX))
        .map_err(refused)?;
    Ok(socket.into())
}

/// Raises the open file limit to fit the connection limit. If the system allows less, lowers the connection
/// limit. The node may use one part in `parts` of the files. Returns how many it needs.
pub(crate) fn raise_file_limit(config: &mut Config, parts: u64) -> u64 {
    let other = OTHER_FILES + 9 * config.threads as u64;
    let wanted = config.connections_max as u64 + other;
    let files = service::raise_open_files(wanted * parts) / parts;
    if files < wanted {
        let clients = usize::try_from(files.saturating_sub(other).max(1)).unwrap_or(usize::MAX);
        tracing::warn!(
            asked = config.connections_max,
            clients,
            files,
            "the limit of open files allows fewer clients than -c; raise it with `ulimit -n` or LimitNOFILE"
        );
        config.connections_max = clients;
    }
    config.connections_max as u64 + other
}
