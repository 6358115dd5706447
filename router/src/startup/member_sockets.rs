//! Opens the client sockets of a member. It may have several addresses, and keeps its sockets across a restart.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;

use service::listen::or_ipv4;

use super::error::StartError;
use super::sockets::Sockets;
use crate::args::Options;
use crate::net::{inherited, service_manager};
use crate::worker::listener::{self, Listeners, Place};

/// `clients` are the addresses of the plain port. Sockets that a socket unit or `--listen-sock-fd` passes replace them.
pub(super) fn listen(
    options: &Options,
    clients: &[SocketAddr],
    threads: usize,
) -> Result<Sockets, StartError> {
    let at = |addr: String| move |source| StartError::Listen { addr, source };
    let take = |descriptors: Vec<_>| {
        let taken = descriptors.into_iter().map(inherited::take_one);
        taken
            .collect::<io::Result<Vec<_>>>()
            .map_err(at("an inherited socket".to_owned()))
    };
    let (stored, passed) = service_manager::passed();
    let passed = Some(options.inherited_sockets())
        .filter(|it| !it.is_empty())
        .unwrap_or(passed);
    let mut stored = Vec::from_iter(take(stored)?.into_iter().map(TcpListener::from));
    let (unix, passed): (Vec<_>, Vec<_>) =
        (take(passed)?.into_iter()).partition(|it| it.local_addr().is_ok_and(|it| it.is_unix()));
    let mut tcp = Vec::from_iter(passed.into_iter().map(|socket| vec![TcpListener::from(socket)]));
    let passed_count = tcp.len();

    let plain = Vec::from_iter(
        clients
            .iter()
            .copied()
            .filter(|_| options.has_plain_port() && tcp.is_empty()),
    );
    let with_port = |port| {
        clients
            .iter()
            .map(move |address| SocketAddr::new(address.ip(), port))
    };
    let mut secured = Vec::from_iter(options.tls_port.into_iter().flat_map(with_port));
    secured.dedup();
    let is_at =
        |socket: &TcpListener, address: SocketAddr| socket.local_addr().is_ok_and(|own| own == address);
    // The options may have changed. The store's copy of such a socket could keep a new one from binding its port.
    stored.retain(|socket| {
        plain
            .iter()
            .chain(&secured)
            .any(|address| is_at(socket, *address))
    });
    service_manager::store(&stored);
    let mut open = |address: SocketAddr| {
        let kept = Vec::from_iter(stored.extract_if(.., |socket| is_at(socket, address)));
        match kept.is_empty() {
            true => or_ipv4(address, |it| listener::listeners(it, threads, Place::Free))
                .map_err(at(address.to_string())),
            false => Ok(kept),
        }
    };
    tcp.extend(plain.into_iter().map(&mut open).collect::<Result<Vec<_>, _>>()?);
    let tls = secured.into_iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let unix = match &options.unix_socket {
        Some(path) => Some(
            listener::unix(path, options.unix_mode, Place::Free).map_err(at(path.display().to_string()))?,
        ),
        None => unix.into_iter().next().map(UnixListener::from),
    };
    if tcp.is_empty() && tls.is_empty() && unix.is_none() {
        return Err(StartError::NoSocket);
    }
    let share = || -> io::Result<Vec<Listeners>> {
        let own = tcp[passed_count..]
            .iter()
            .chain(&tls)
            .flatten()
            .map(TcpListener::try_clone);
        service_manager::store(&own.collect::<io::Result<Vec<_>>>()?);
        let listeners = (0..threads).map(|worker| {
            Ok(Listeners {
                tcp: share_of(worker, threads, &tcp)?,
                tls: share_of(worker, threads, &tls)?,
                unix: unix.as_ref().map(UnixListener::try_clone).transpose()?,
            })
        });
        listeners.collect()
    };
    let first = |all: &[Vec<TcpListener>]| all.first()?.first()?.local_addr().ok();
    Ok(Sockets {
        listeners: share().map_err(at("a client socket".to_owned()))?,
        addr: first(&tcp),
        tls_addr: first(&tls),
    })
}

/// The sockets of one worker. The former process may have had more or fewer workers, yet each socket needs a worker, and
/// each worker a socket of each address.
fn share_of(worker: usize, threads: usize, by_address: &[Vec<TcpListener>]) -> io::Result<Vec<TcpListener>> {
    let shares =
        (by_address.iter()).flat_map(|sockets| sockets.iter().skip(worker % sockets.len()).step_by(threads));
    shares.map(TcpListener::try_clone).collect()
}
