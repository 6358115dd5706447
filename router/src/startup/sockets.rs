//! Opens the listening sockets, and fits the client limit to the open file limit.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;

use service::listen::or_ipv4;
use socket2::{Domain, Socket, Type};
use tracing::{info, warn};

use super::error::StartError;
use crate::args::{CLIENTS_BY_DEFAULT, Options};
use proxy::net::inherited::{self, Inherited};
use proxy::worker::listener::{self, Listeners, Place};

/// File descriptors reserved for logs, listeners, the state directory and the admin server.
const OTHER_FILES: u64 = 128;
/// memcached's default for `-c`. With the default `--conn-limit`, the router warns only if it can accept fewer clients.
const AMPLE_CLIENTS: usize = 1024;

/// The client limit, given the requested limit `asked` and the open file limit `files`. A quarter is reserved
/// for server connections: an extra client only gets an error, but a failed connect marks a server down.
fn clients_max(asked: usize, files: u64) -> usize {
    let clients = files.saturating_sub(OTHER_FILES) / 4 * 3;
    asked.min(usize::try_from(clients.max(1)).unwrap_or(usize::MAX))
}

/// Whether to warn that the open files allow only `clients` connections. `asked` is the value of `--conn-limit`.
fn lacks_clients(asked: usize, clients: usize) -> bool {
    if asked == CLIENTS_BY_DEFAULT {
        clients < AMPLE_CLIENTS
    } else {
        clients < asked
    }
}

/// Raises the open file limit, and lowers the client limit if that is not enough. Returns a closure that logs
/// the warning later, so that it does not precede a startup error. The server of a member needs `other_files`.
pub(crate) fn raise_file_limit(options: &mut Options, other_files: u64) -> impl FnOnce() + use<> {
    let asked = options.conn_limit;
    let files = service::raise_open_files((asked as u64).div_ceil(3) * 4 + OTHER_FILES + other_files);
    let clients = clients_max(asked, files.saturating_sub(other_files));
    options.conn_limit = clients;
    move || {
        if lacks_clients(asked, clients) {
            warn!(
                asked,
                clients,
                files,
                "the limit of open files allows fewer clients than --conn-limit: raise it with `ulimit -n` or LimitNOFILE"
            );
        } else if clients < asked {
            info!(
                clients,
                files, "the limit of open files sets the limit of clients"
            );
        }
    }
}

/// The listening sockets for clients.
pub(super) struct Sockets {
    /// The listening sockets of each worker.
    pub listeners: Vec<Listeners>,
    pub addr: Option<SocketAddr>,
    pub tls_addr: Option<SocketAddr>,
    /// Copies for the service manager, which keeps them open during a restart.
    pub to_store: Vec<Socket>,
}

/// Takes the sockets that were open before the router began.
pub(super) fn inherit(options: &Options) -> Result<Inherited, StartError> {
    inherited::take(&options.listen_sock_fd).map_err(|source| StartError::Listen {
        addr: "an inherited socket".to_owned(),
        source,
    })
}

/// Opens the sockets on which the router accepts clients.
pub(super) fn listen(options: &Options, inherited: Inherited, threads: usize) -> Result<Sockets, StartError> {
    let place = match options.take_over {
        Some(_) => Place::Predecessors,
        None => Place::Free,
    };
    let wanted = SocketAddr::new(options.listen, options.port);
    let at = |addr: String| move |source| StartError::Listen { addr, source };
    let open = |addr| or_ipv4(addr, |addr| listener::listeners(addr, threads, place));
    let tcp = match inherited.tcp {
        _ if options.is_port_off => Ok(Vec::new()),
        // All workers share the inherited socket, because no second one can bind its port.
        Some(tcp) => (0..threads).map(|_| tcp.try_clone()).collect(),
        None => open(wanted),
    };
    let tcp = tcp.map_err(at(wanted.to_string()))?;
    let addr = tcp
        .first()
        .map(|listener| listener.local_addr().unwrap_or(wanted));
    let mut tls = Vec::new();
    if let Some(port) = options.tls_port {
        let wanted = SocketAddr::new(options.listen, port);
        tls = open(wanted).map_err(at(wanted.to_string()))?;
    }
    let unix = match &options.unix_socket {
        None => inherited.unix,
        Some(path) => {
            let what = path.display().to_string();
            let open = listener::unix(path, options.unix_mode, place);
            Some(open.map_err(at(what))?)
        }
    };
    let tls_addr = tls.first().and_then(|listener| listener.local_addr().ok());
    if tcp.is_empty() && tls.is_empty() && unix.is_none() {
        return Err(StartError::NoSocket);
    }
    let mut tcp = tcp.into_iter();
    let mut tls = tls.into_iter();
    let listeners = (0..threads).map(|_| {
        let unix = unix.as_ref().map(UnixListener::try_clone).transpose();
        Ok(Listeners {
            tcp: Vec::from_iter(tcp.next()),
            tls: Vec::from_iter(tls.next()),
            unix: unix.map_err(at("unix socket".to_owned()))?,
            are_from_former_process: false,
        })
    });
    Ok(Sockets {
        listeners: listeners.collect::<Result<_, StartError>>()?,
        addr,
        tls_addr,
        to_store: Vec::new(),
    })
}

pub(super) fn bind_admin(addr: &str) -> Result<TcpListener, StartError> {
    let bound = match addr.parse() {
        Ok(addr) => or_ipv4(addr, admin_listener),
        Err(_a_name) => TcpListener::bind(addr),
    };
    bound.map_err(|source| StartError::Listen {
        addr: addr.to_owned(),
        source,
    })
}

fn admin_listener(addr: SocketAddr) -> std::io::Result<TcpListener> {
    const BACKLOG: i32 = 128;
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    if addr.is_ipv6() {
        // `[::]` includes IPv4, whatever `net.ipv6.bindv6only` says.
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::{CLIENTS_BY_DEFAULT, clients_max, lacks_clients};

    #[test]
    fn a_low_file_limit_leaves_room_for_servers() {
        for (asked, files, clients) in [
            (65_536, u64::MAX, 65_536),
            (65_536, 1_048_576, 65_536),
            (65_536, 1024, 672),
            (100, 1024, 100),
            (65_536, 100, 1),
        ] {
            assert_eq!(clients_max(asked, files), clients, "{asked} of {files}");
        }
    }

    #[test]
    fn the_default_limit_warns_only_if_memcached_would_take_more_clients() {
        for (asked, files, warns) in [
            (CLIENTS_BY_DEFAULT, 20_000, false),
            (CLIENTS_BY_DEFAULT, 1024, true),
            (30_000, 20_000, true),
            (500, 1024, false),
        ] {
            let clients = clients_max(asked, files);
            assert_eq!(lacks_clients(asked, clients), warns, "{asked} with {files} files");
        }
    }
}
