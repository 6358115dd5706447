//! Streams the unbounded replies of admin commands: key dumps and `watch`. They use separate server
//! connections, so that they block no other request, and run at the speed at which the client reads.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{join, join_all};
use protocol::encode::{self, response as lines};
use protocol::{Admin, AdminVerb};
use servers::health::ServerState;
use servers::plain::{Connection, connection};
use servers::server::Server;
use servers::tls::Tls;
use tokio::sync::{Barrier, mpsc};
use tokio::time::timeout;

use super::listings::names_own_item;
use super::screening::has_nul;
use crate::wire::ids::ClientId;
use crate::worker::Core;
use crate::worker::sessions::session::Relay;

/// Size of the chunks that are passed to the client, in bytes.
const CHUNK_LEN_BYTES: usize = 16 * 1024;
/// Maximum number of chunks queued for a client.
const CHUNKS_MAX: usize = 4;
/// The router stops reading a key dump or `watch` stream from the servers while the client has this many
/// unsent bytes.
const UNREAD_MAX_BYTES: usize = 64 * 1024;
/// A key dump goes on without a server that has been silent for this long.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Whether the reply to this admin command is streamed from the servers by [`Core::relay`].
pub(super) fn is_relayed(admin: &Admin<'_>) -> bool {
    let is_dump = admin.verb == AdminVerb::LruCrawler && dump_end(admin.args).is_some();
    (admin.verb == AdminVerb::Watch || is_dump) && !has_nul(admin.args)
}

/// Returns the end marker of the dump that `args` requests, or `None` if it is not a dump.
fn dump_end(args: &[u8]) -> Option<&'static [u8]> {
    match args.split(|byte| *byte == b' ').next()? {
        b"metadump" => Some(b"END"),
        b"mgdump" => Some(b"EN"),
        _ => None,
    }
}

/// A server, and the command that it gets first because it may be a router.
struct Target {
    server: Arc<Server>,
    notice: Option<Bytes>,
}

impl Core {
    /// Sends the command to the servers and streams the replies to the client. A server that is missing from the
    /// stream is named in an error.
    pub(super) fn relay(&mut self, id: ClientId, admin: &Admin<'_>) {
        let mut seen = ahash::AHashSet::new();
        let reach = self.reach(id);
        let upstreams = self.servers.iter().map(|(_, upstream)| upstream);
        let (servers, down): (Vec<Arc<Server>>, Vec<_>) = upstreams
            .filter(|upstream| {
                !upstream.retired && reach.includes(upstream) && seen.insert(&upstream.destination.address)
            })
            .map(|upstream| Arc::clone(&upstream.destination))
            .partition(|server| {
                let state = self.shared.registry.state(&server.name);
                admin.verb == AdminVerb::Watch
                    || !matches!(state, ServerState::SoftTko | ServerState::HardTko)
            });
        let servers = servers.into_iter().map(|server| Target {
            notice: (self.shared.invalidations.may_be_router(&server)).then(|| reach.notice().wire),
            server,
        });
        let servers = Vec::from_iter(servers);
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        // The tasks of a simulation share one thread.
        let can_spawn = self.common.background.get().is_some() || host::checks_invariants();
        if !can_spawn || !client.queue.is_empty() {
            return self.sessions.answer_now(id, |out| {
                out.extend_from_slice(b"SERVER_ERROR wait for the replies before\r\n");
            });
        }
        let mut line = BytesMut::new();
        encode::request::admin(&mut line, admin);
        let line = line.freeze();
        let tls = self.settings.tls.clone();
        let (chunks, received) = mpsc::channel(CHUNKS_MAX);
        client.begin_relay(Relay {
            chunks: received,
            is_endless: admin.verb == AdminVerb::Watch,
        });
        client.ready.queue();
        while self.relays.try_join_next().is_some() {}
        match dump_end(admin.args) {
            Some(end) => {
                let failed = down
                    .first()
                    .map(|server| format!("SERVER_ERROR {}: the server is down\r\n", server.name));
                self.spawn_relay(dump(servers, failed, tls, line, end, chunks));
            }
            None => self.spawn_relay(async move {
                until_client_leaves(&chunks, watch(&servers, &tls, &line, &chunks)).await;
            }),
        }
    }

    fn spawn_relay(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        match self.common.background.get() {
            Some(runtime) => self.relays.spawn_on(task, runtime),
            None => self.relays.spawn_local(task),
        };
    }

    /// Moves the chunks of a streamed reply to a client's output buffer, as fast as the client reads.
    pub(crate) fn go_on_relaying(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        client.take_chunks(UNREAD_MAX_BYTES);
        self.sessions.mark(id);
    }
}

/// Dumps the keys of each server in turn, as one list. If a server is missing from it, the line `failed` replaces
/// the end marker.
async fn dump(
    servers: Vec<Target>,
    mut failed: Option<String>,
    tls: Tls,
    line: Bytes,
    end: &'static [u8],
    chunks: mpsc::Sender<Bytes>,
) {
    for target @ Target { server, .. } in &servers {
        let listed =
            async { forward(begin(target, &tls, &line, SILENCE_MAX).await?, Some(end), &chunks).await };
        match until_client_leaves(&chunks, listed).await {
            None => return,
            Some(Ok(())) => {}
            Some(Err(error)) => failed = Some(format!("SERVER_ERROR {}: {error}\r\n", server.name)),
        }
    }
    let last = failed.map_or_else(|| [end, encode::CRLF].concat(), String::into_bytes);
    // Ignore a failure to pass a chunk on, here and below. It only means that the client has disconnected.
    let _ = chunks.send(last.into()).await;
}

/// Says `OK` when all servers watch, so that the client sees each later event. A slow server joins when it answers.
async fn watch(servers: &[Target], tls: &Tls, line: &[u8], chunks: &mpsc::Sender<Bytes>) {
    let answered = Barrier::new(servers.len() + 1);
    let told = Barrier::new(servers.len() + 1);
    let watched = servers.iter().map(|target| async {
        // A watched server may be silent for hours.
        let mut begun = pin!(begin(target, tls, line, Duration::MAX));
        let in_time = timeout(target.server.server_timeout, &mut begun).await;
        answered.wait().await;
        told.wait().await;
        let begun = match in_time {
            Ok(begun) => begun,
            Err(_) => begun.await,
        };
        if let Err(error) = async { forward(begun?, None, chunks).await }.await {
            let end = format!("SERVER_ERROR {}: {error}\r\n", target.server.name);
            let _ = chunks.send(end.into()).await;
        }
    });
    let tell = async {
        answered.wait().await;
        let _ = chunks.send(Bytes::from_static(lines::OK)).await;
        told.wait().await;
    };
    join(join_all(watched), tell).await;
}

/// Runs the exchange with the servers until it ends or the client disconnects. Without the second condition,
/// a silent server could keep its connection open for hours.
async fn until_client_leaves<T>(
    chunks: &mpsc::Sender<Bytes>,
    conversation: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = chunks.closed() => None,
        end = conversation => Some(end),
    }
}

/// Sends the command to a server. Returns the connection, and the first line of the reply unless that is `OK`.
async fn begin(
    Target { server, notice }: &Target,
    tls: &Tls,
    line: &[u8],
    timeout: Duration,
) -> io::Result<(Connection, Option<BytesMut>)> {
    let mut connection = connection(server, tls, timeout).await?;
    if let Some(notice) = notice {
        connection.ask_for_lines(notice).await?;
        connection.line().await?;
    }
    connection.ask_for_lines(line).await?;
    let first = connection.line().await?;
    if first[..]
        .split(|byte| *byte == b' ')
        .next()
        .is_some_and(is_refusal)
    {
        return Err(io::Error::other(String::from_utf8_lossy(&first).into_owned()));
    }
    Ok((connection, (first != lines::OK.trim_ascii_end()).then_some(first)))
}

/// Forwards the lines of one server's reply until the marker `end`, or forever if there is none.
async fn forward(
    (mut connection, mut first): (Connection, Option<BytesMut>),
    end: Option<&[u8]>,
    chunks: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    let mut chunk = BytesMut::new();
    loop {
        let received = match first.take() {
            Some(first) => first,
            None => connection.line().await?,
        };
        let over = end.is_some_and(|end| received == end);
        if !over && !names_own_item(&received) {
            chunk.extend_from_slice(&received);
            chunk.extend_from_slice(encode::CRLF);
        }
        // Forward `watch` lines immediately instead of filling a chunk.
        let full = chunk.len() >= CHUNK_LEN_BYTES || end.is_none() || over;
        if full && !chunk.is_empty() && chunks.send(chunk.split().freeze()).await.is_err() || over {
            return Ok(());
        }
    }
}

/// Whether the first word of a reply means that the server refused a key dump or `watch`. `BUSY` means that
/// another dump is running.
fn is_refusal(word: &[u8]) -> bool {
    matches!(
        word,
        b"ERROR" | b"CLIENT_ERROR" | b"SERVER_ERROR" | b"BUSY" | b"BADCLASS"
    )
}
