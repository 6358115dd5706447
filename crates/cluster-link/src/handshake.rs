//! Opens and accepts the link. The caller limits the time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::server::{Acceptor, NoServerSessionStorage};
use rustls::{AlertDescription, ClientConfig, Error, ServerConfig};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector, client, server};

use crate::binding::{self, Side};
use crate::key::Key;
use crate::keyring::{Admission, Keyring, Refusal};
use crate::raw_keys;
use crate::wire::Wire;

/// A release that changes what members say to each other raises the number.
const PROTOCOL: &str = "hearth/1";
/// A client offers this too. A peer that reads lines, and knows no link, then answers at once with an error.
const LINE_END: &[u8] = b"\r\n\r\n";
/// The type of a TLS record with a handshake. No request of memcached or HTTP begins with this byte.
const HANDSHAKE_RECORD: u8 = 0x16;

/// What a connection is for. Both ends must agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Of any member or router, also behind a Kubernetes Service. Its answers say whose it is.
    Admin,
    /// Of the server that listens at the address which the client has dialled, so a forwarded connection fails.
    Server,
}

impl Port {
    fn protocol(self, server: SocketAddr, key: &Key) -> Vec<u8> {
        let id = key.id();
        let name = match self {
            Self::Admin => format!("{PROTOCOL} admin {id}"),
            Self::Server => {
                let ip = server.ip().to_canonical();
                format!("{PROTOCOL} server {ip} {} {id}", server.port())
            }
        };
        name.into_bytes()
    }
}

/// How a client shows and verifies certificates.
#[derive(Debug, Clone)]
pub struct Certified {
    pub config: Arc<ClientConfig>,
    pub name: ServerName<'static>,
}

/// Waits for the first byte of a new connection, and leaves it there. Returns whether it begins a TLS handshake.
///
/// # Errors
/// The connection has ended.
pub async fn begins_handshake(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    match socket.peek(&mut first).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(first == [HANDSHAKE_RECORD]),
    }
}

impl Refusal {
    /// The refusal that has failed [`connect`], if any.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Self> {
        let cause = error.get_ref()?;
        match cause.downcast_ref() {
            Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => Some(Self::OtherToken),
            Some(Error::InvalidMessage(_)) => Some(Self::NoLink),
            _ => cause.downcast_ref().copied(),
        }
    }
}

/// Opens the link on a connected socket.
///
/// # Errors
/// The connection has failed, or the peer has answered with a [`Refusal`].
pub async fn connect(
    keyring: &Keyring,
    port: Port,
    socket: TcpStream,
    certified: Option<Certified>,
) -> io::Result<client::TlsStream<Wire>> {
    let peer = socket.peer_addr()?;
    let outcome = open(keyring.keys(), port, socket, certified).await;
    match outcome.as_ref().map_err(Refusal::of) {
        Ok(_) => keyring.note_answer(peer, Ok(())),
        Err(Some(refusal)) => {
            keyring.note_answer(peer, Err(refusal));
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, refusal));
        }
        Err(None) => {}
    }
    outcome
}

async fn open(
    keys: Vec<Arc<Key>>,
    port: Port,
    socket: TcpStream,
    certified: Option<Certified>,
) -> io::Result<client::TlsStream<Wire>> {
    let peer = socket.peer_addr()?;
    socket.set_nodelay(true)?;
    let (mut config, name) = match &certified {
        Some(Certified { config, name }) => (ClientConfig::clone(config), name.clone()),
        None => (
            raw_keys::client(keys.clone()).map_err(io::Error::other)?,
            peer.ip().into(),
        ),
    };
    let offered = keys.iter().map(|key| port.protocol(peer, key));
    config.alpn_protocols = offered.chain([LINE_END.to_vec()]).collect();
    // A resumed session would not show a key.
    config.resumption = Resumption::disabled();
    let connector = TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect(name, Wire::new(socket)).await?;
    let (_, session) = stream.get_ref();
    let chosen = (keys.iter()).find(|key| session.alpn_protocol() == Some(&port.protocol(peer, key)));
    let key = chosen.ok_or_else(|| io::Error::other(Refusal::NoLink))?;
    if certified.is_some() {
        let binding = binding::of(session)?;
        binding::exchange(&mut stream, key, &binding, Side::Client).await?;
    }
    Ok(stream)
}

/// A connection after its handshake.
#[derive(Debug)]
pub struct Accepted {
    pub stream: server::TlsStream<Wire>,
    /// `None` for an ordinary TLS client, which has shown only a certificate.
    pub admission: Option<Admission>,
}

/// Accepts the link. With `certified`, both ends show certificates as that configuration demands.
///
/// # Errors
/// The connection has failed, or the client lacks what it must show.
pub async fn accept(
    keyring: &Arc<Keyring>,
    port: Port,
    socket: TcpStream,
    certified: Option<Arc<ServerConfig>>,
) -> io::Result<Accepted> {
    let own = socket.local_addr()?;
    let peer = socket.peer_addr()?;
    socket.set_nodelay(true)?;
    let start = LazyConfigAcceptor::new(Acceptor::default(), Wire::new(socket)).await?;
    let keys = keyring.keys();
    let offered = Vec::from_iter(
        start
            .client_hello()
            .alpn()
            .into_iter()
            .flatten()
            .map(<[u8]>::to_vec),
    );
    // If the client offers none of them, the handshake fails with an alert that says so.
    let chosen = (keys.iter()).find(|key| offered.contains(&port.protocol(own, key)));
    let key = chosen.unwrap_or(&keys[0]);
    let mut config = match &certified {
        Some(config) => ServerConfig::clone(config),
        None => raw_keys::server(key).map_err(io::Error::other)?,
    };
    config.alpn_protocols = vec![port.protocol(own, key)];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    let mut stream = start.into_stream(Arc::new(config)).await?;
    if chosen.is_some() && certified.is_some() {
        let binding = binding::of(stream.get_ref().1)?;
        binding::exchange(&mut stream, key, &binding, Side::Server).await?;
    }
    let admission = chosen.map(|key| Admission::new(keyring, Arc::clone(key), peer.ip()));
    Ok(Accepted { stream, admission })
}
