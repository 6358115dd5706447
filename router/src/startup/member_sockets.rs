//! Opens the client sockets of a member. It may have several addresses, and keeps its sockets across a restart.

use std::fs::{self, Permissions};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::RawFd;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::path::Path;

use service::listen::or_ipv4;
use socket2::{Domain, SockRef, Socket, Type};

use super::error::StartError;
use super::sockets::Sockets;
use crate::args::Options;
use proxy::net::inherited;
use proxy::net::service_manager::{self, KeptSockets};
use proxy::worker::listener::{self, Listeners, Place};

/// The sockets of `--listen-sock-fd` or of a socket unit. They replace the plain port.
fn passed(options: &Options) -> Vec<RawFd> {
    if options.listen_sock_fd.is_empty() {
        service_manager::of_socket_unit()
    } else {
        options.listen_sock_fd.clone()
    }
}

fn plain_addresses<'c>(options: &Options, clients: &'c [SocketAddr]) -> &'c [SocketAddr] {
    if options.is_port_off { &[] } else { clients }
}

fn tls_addresses(options: &Options, clients: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for client in clients {
        let address = options.tls_port.map(|port| SocketAddr::new(client.ip(), port));
        addresses.extend(address.filter(|address| !addresses.contains(address)));
    }
    addresses
}

fn is_at(socket: &Socket, address: SocketAddr) -> bool {
    // Without IPv6, `::` is bound as `0.0.0.0`.
    let if_supported =
        |address| Socket::new(Domain::for_address(address), Type::STREAM, None).map(|_| address);
    let own = socket.local_addr().ok().and_then(|own| own.as_socket());
    own == Some(or_ipv4(address, if_supported).unwrap_or(address))
}

/// Whether clients reach `socket` by `path`. Its file may have been deleted while the member was down.
fn is_at_path(socket: &Socket, path: &Path) -> bool {
    socket
        .local_addr()
        .is_ok_and(|own| own.as_pathname() == Some(path))
        && fs::metadata(path).is_ok_and(|file| file.file_type().is_socket())
}

/// Closes the kept sockets that the options no longer name, because they could keep a new one from its port. Returns the
/// addresses for clients that still need a socket, and must therefore be free.
pub(crate) fn close_unused(
    kept: &mut KeptSockets,
    options: &Options,
    clients: &[SocketAddr],
) -> Vec<SocketAddr> {
    let mut addresses = [
        plain_addresses(options, clients),
        &tls_addresses(options, clients),
    ]
    .concat();
    kept.0.retain(|socket| {
        addresses.iter().any(|address| is_at(socket, *address))
            || (options.unix_socket.as_ref()).is_some_and(|path| is_at_path(socket, path))
    });
    addresses.retain(|address| !kept.0.iter().any(|socket| is_at(socket, *address)));
    if passed(options).is_empty() {
        addresses
    } else {
        Vec::new()
    }
}

/// `clients` are the addresses of the plain port.
pub(super) fn listen(
    options: &Options,
    clients: &[SocketAddr],
    KeptSockets(mut kept): KeptSockets,
    threads: usize,
) -> Result<Sockets, StartError> {
    let at = |addr: String| move |source| StartError::Listen { addr, source };
    let are_from_former_process = !kept.is_empty();
    let passed = passed(options).into_iter().map(inherited::take_one);
    let passed = (passed.collect::<io::Result<Vec<_>>>()).map_err(at("an inherited socket".to_owned()))?;
    let (passed_unix, passed_tcp): (Vec<_>, Vec<_>) =
        (passed.into_iter()).partition(|socket| socket.local_addr().is_ok_and(|address| address.is_unix()));

    let mut own = Vec::new();
    let mut open = |address: SocketAddr| -> io::Result<Vec<TcpListener>> {
        let found = kept.extract_if(.., |socket| is_at(socket, address));
        let mut sockets = Vec::from_iter(found.map(TcpListener::from));
        if sockets.is_empty() {
            sockets = or_ipv4(address, |address| {
                listener::listeners(address, threads, Place::Free)
            })?;
        }
        for socket in &sockets {
            own.push(SockRef::from(socket).try_clone()?);
        }
        Ok(sockets)
    };
    let mut open_all = |addresses: &[SocketAddr]| -> Result<Vec<_>, _> {
        let each = addresses.iter();
        each.map(|address| open(*address).map_err(at(address.to_string())))
            .collect()
    };
    let tcp = if passed_tcp.is_empty() {
        open_all(plain_addresses(options, clients))?
    } else {
        Vec::from_iter(
            passed_tcp
                .into_iter()
                .map(|socket| vec![TcpListener::from(socket)]),
        )
    };
    let tls = open_all(&tls_addresses(options, clients))?;
    let unix = match &options.unix_socket {
        Some(path) if !passed_unix.iter().any(|socket| is_at_path(socket, path)) => {
            let opened = open_unix(path, options.unix_mode, kept).and_then(|socket| {
                own.push(SockRef::from(&socket).try_clone()?);
                Ok(socket)
            });
            Some(opened.map_err(at(path.display().to_string()))?)
        }
        _ => passed_unix.into_iter().next().map(UnixListener::from),
    };
    if tcp.is_empty() && tls.is_empty() && unix.is_none() {
        return Err(StartError::NoSocket);
    }
    let listeners = (0..threads).map(|worker| {
        Ok(Listeners {
            tcp: share_of(worker, threads, &tcp)?,
            tls: share_of(worker, threads, &tls)?,
            unix: unix.as_ref().map(UnixListener::try_clone).transpose()?,
            are_from_former_process,
        })
    });
    let first = |all: &[Vec<TcpListener>]| all.first()?.first()?.local_addr().ok();
    Ok(Sockets {
        listeners: (listeners.collect::<io::Result<_>>()).map_err(at("a client socket".to_owned()))?,
        addr: first(&tcp),
        tls_addr: first(&tls),
        to_store: own,
    })
}

fn open_unix(path: &Path, mode: u32, kept: Vec<Socket>) -> io::Result<UnixListener> {
    match kept.into_iter().find(|socket| is_at_path(socket, path)) {
        Some(socket) => fs::set_permissions(path, Permissions::from_mode(mode)).map(|()| socket.into()),
        None => listener::unix(path, mode, Place::Free),
    }
}

/// The sockets of one worker. The former process may have had more or fewer workers, yet each socket needs a worker, and
/// each worker a socket of each address.
fn share_of(worker: usize, threads: usize, by_address: &[Vec<TcpListener>]) -> io::Result<Vec<TcpListener>> {
    let shares =
        (by_address.iter()).flat_map(|sockets| sockets.iter().skip(worker % sockets.len()).step_by(threads));
    shares.map(TcpListener::try_clone).collect()
}
