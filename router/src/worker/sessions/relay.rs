//! Commands for operators whose answers have no bound: dumps of all keys, and watching. They have connections of their own
//! to the servers, so that nobody else waits behind them, and go on as fast as the client reads.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use protocol::encode::{self, response as lines};
use protocol::{Admin, AdminVerb};
use servers::health::ServerState;
use servers::plain::connection;
use servers::server::Server;
use servers::tls::Tls;
use tokio::sync::mpsc;

use crate::old_values::own_keys::lists_router_state;
use crate::wire::ids::ClientId;
use crate::worker::Core;

/// What is handed on at a time, in bytes.
const CHUNK_LEN_BYTES: usize = 16 * 1024;
/// Chunks that may wait for a client.
const CHUNKS_MAX: usize = 4;
/// Sent to a client and not read by it, in bytes, before it gets more.
const UNREAD_MAX_BYTES: usize = 64 * 1024;

/// What comes for a client. Letting go of it ends the conversations with the servers.
#[derive(Debug)]
pub(crate) struct Relay {
    chunks: mpsc::Receiver<Bytes>,
    /// It goes on until the client closes: what the client sends behind it is never answered.
    pub is_endless: bool,
}

/// Whether this is for [`Core::relay`].
pub(super) fn is_relayed(admin: &Admin<'_>) -> bool {
    admin.verb == AdminVerb::Watch || admin.verb == AdminVerb::LruCrawler && dump_end(admin.args).is_some()
}

/// How a dump ends, if that is what is asked for.
fn dump_end(args: &[u8]) -> Option<&'static [u8]> {
    match args.split(|byte| *byte == b' ').next()? {
        b"metadump" => Some(b"END"),
        b"mgdump" => Some(b"EN"),
        _ => None,
    }
}

impl Core {
    /// Asks every server that is not out of order, and has the client get what they say.
    pub(super) fn relay(&mut self, id: ClientId, admin: &Admin<'_>) {
        let mut seen = ahash::AHashSet::new();
        let upstreams = self.servers.iter().map(|(_, upstream)| upstream);
        let servers: Vec<Arc<Server>> = upstreams
            .filter(|upstream| !upstream.retired && seen.insert(&upstream.destination.address))
            .map(|upstream| Arc::clone(&upstream.destination))
            .filter(|server| {
                let state = self.shared.registry.state(&server.name);
                !matches!(state, ServerState::SoftTko | ServerState::HardTko)
            })
            .collect();
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let runtime = match self.shared.background.get() {
            Some(runtime) if client.queue.is_empty() => runtime,
            _ => {
                return self.sessions.answer_now(id, |out| {
                    out.extend_from_slice(b"SERVER_ERROR wait for the replies before\r\n");
                });
            }
        };
        let mut line = BytesMut::new();
        encode::request::admin(&mut line, admin);
        let (line, tls) = (line.freeze(), self.settings.tls.clone());
        let (tell, told) = mpsc::channel(CHUNKS_MAX);
        client.relay = Some(Relay {
            chunks: told,
            is_endless: admin.verb == AdminVerb::Watch,
        });
        client.ready.queue();
        while self.relays.try_join_next().is_some() {}
        match dump_end(admin.args) {
            Some(end) => {
                self.relays.spawn_on(dump(servers, tls, line, end, tell), runtime);
            }
            None => {
                for server in servers {
                    let watched = watch(server, tls.clone(), line.clone(), tell.clone());
                    self.relays.spawn_on(watched, runtime);
                }
                let _ = tell.try_send(Bytes::from_static(lines::OK));
            }
        }
    }

    /// Gives a client what has come for it, as far as it reads.
    pub(crate) fn go_on_relaying(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let mut cx = Context::from_waker(&client.waker);
        while let Some(relay) = &mut client.relay
            && client.out.len() - client.sent < UNREAD_MAX_BYTES
        {
            match relay.chunks.poll_recv(&mut cx) {
                Poll::Ready(Some(chunk)) => client.out.extend_from_slice(&chunk),
                Poll::Ready(None) => client.relay = None,
                Poll::Pending => break,
            }
        }
        self.sessions.mark(id);
    }
}

/// Lists what every server has, one after the other, as one list.
async fn dump(
    servers: Vec<Arc<Server>>,
    tls: Tls,
    line: Bytes,
    end: &'static [u8],
    tell: mpsc::Sender<Bytes>,
) {
    let mut failed = None;
    for server in &servers {
        match while_heard(&tell, relay(server, &tls, &line, Some(end), &tell)).await {
            None => return,
            Some(Ok(())) => {}
            Some(Err(error)) => failed = Some(format!("SERVER_ERROR {}: {error}\r\n", server.name)),
        }
    }
    let last = failed.map_or_else(|| [end, encode::CRLF].concat(), String::into_bytes);
    // An error here and below: the client is gone.
    let _ = tell.send(last.into()).await;
}

async fn watch(server: Arc<Server>, tls: Tls, line: Bytes, tell: mpsc::Sender<Bytes>) {
    if let Some(Err(error)) = while_heard(&tell, relay(&server, &tls, &line, None, &tell)).await {
        let end = format!("SERVER_ERROR {}: {error}\r\n", server.name);
        let _ = tell.send(end.into()).await;
    }
}

/// Goes on with a conversation until it ends or the client is gone. A server may say nothing for hours, and its connection
/// would stay open as long.
async fn while_heard<T>(tell: &mpsc::Sender<Bytes>, conversation: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = tell.closed() => None,
        end = conversation => Some(end),
    }
}

/// Hands on the lines of one server's answer, up to its `end`, or for ever.
async fn relay(
    server: &Server,
    tls: &Tls,
    line: &[u8],
    end: Option<&[u8]>,
    tell: &mpsc::Sender<Bytes>,
) -> io::Result<()> {
    // Who is watched may have nothing to tell for hours.
    let mut connection = connection(server, tls, Duration::MAX).await?;
    connection.ask_for_lines(line).await?;
    let mut chunk = BytesMut::new();
    let mut begun = false;
    loop {
        let said = connection.line().await?;
        let over = end.is_some_and(|end| said == end);
        let refused = !begun
            && !over
            && said[..]
                .split(|byte| *byte == b' ')
                .next()
                .is_some_and(is_refusal);
        if refused {
            return Err(io::Error::other(String::from_utf8_lossy(&said).into_owned()));
        }
        // Some begin with an OK, which the client has had, or does not expect.
        if !over && !lists_router_state(&said) && (begun || said != lines::OK.trim_ascii_end()) {
            chunk.extend_from_slice(&said);
            chunk.extend_from_slice(encode::CRLF);
        }
        begun = true;
        // Whoever watches wants to see what happens now.
        let full = chunk.len() >= CHUNK_LEN_BYTES || end.is_none() || over;
        if full && !chunk.is_empty() && tell.send(chunk.split().freeze()).await.is_err() || over {
            return Ok(());
        }
    }
}

/// Words by which servers say that they will not: BUSY while another dumps.
fn is_refusal(word: &[u8]) -> bool {
    matches!(
        word,
        b"ERROR" | b"CLIENT_ERROR" | b"SERVER_ERROR" | b"BUSY" | b"BADCLASS"
    )
}
