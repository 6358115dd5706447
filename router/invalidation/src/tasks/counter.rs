//! Raises [the counter](crate::pending::counter) on each server once a second, and saves what the servers confirm.
//!
//! A revert breaks each connection that was used since the snapshot. So this task also makes sure that the router opens
//! a new one soon, whose handshake shows the revert.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use host::disk::Disk;
use servers::plain::Connection;
use servers::server::Server;
use servers::{clock, next_beat};
use tokio::time::{sleep, sleep_until, timeout};
use tracing::debug;

use crate::disk::counters::CountersFile;
use crate::ledger::Ledger;
use crate::pending::contents::Identity;
use crate::pending::counter::{Keeping, series_of};
use crate::tasks::connections::SILENCE_MAX;
use crate::tasks::contents::note_count;

const RAISE_EVERY: Duration = Duration::from_secs(1);
/// A connection to a server that has been prompt is replaced if a reply takes this long.
const STUCK_AFTER: Duration = Duration::from_millis(500);
const SAVE_EVERY: Duration = Duration::from_secs(2);
/// A slow disk rests for this many times the duration of a save, because pending deletes wait for the same thread.
const DISK_REST_FACTOR: u32 = 20;
const DISK_REST_MAX: Duration = Duration::from_secs(10);

/// A connection, and the process at its other end.
struct Link {
    server: Arc<Server>,
    connection: Connection,
    process: Identity,
}

impl Ledger {
    /// The task of one server. Those of all servers run on a common beat, which counts from `origin`.
    pub(crate) async fn raise_counter(self: Arc<Self>, number: usize, origin: Instant) {
        let server = || {
            let account = &self.state.lock().accounts[number];
            if account.has_counter() {
                account.server.clone()
            } else {
                None
            }
        };
        let mut link = None;
        let mut was_prompt = false;
        while let Some(server) = server() {
            let began = clock::now();
            link.take_if(|link: &mut Link| link.server != server);
            let was_connected = link.is_some();
            let time_limit = if was_connected && was_prompt {
                STUCK_AFTER
            } else {
                2 * SILENCE_MAX
            };
            let raised = timeout(time_limit, self.raise(number, &server, &mut link)).await;
            was_prompt = clock::now() < began + STUCK_AFTER / 2;
            if let Err(error) = raised.map_err(io::Error::from).flatten() {
                debug!(server = %server.name, %error, "cannot raise the counter");
                if was_connected {
                    continue;
                }
            }
            sleep_until(next_beat(origin, RAISE_EVERY, clock::now()).into()).await;
        }
    }

    /// After an error, `kept` holds no connection.
    async fn raise(
        self: &Arc<Self>,
        number: usize,
        server: &Arc<Server>,
        kept: &mut Option<Link>,
    ) -> io::Result<()> {
        // A member that was reverted together with its server must not let the counter catch up while it is alone.
        if self.state.lock().lacks_majority(clock::now()) {
            return Ok(());
        }
        let mut link = match kept.take() {
            Some(link) => link,
            None => self.link_to(number, server).await?,
        };
        let (asked, keeping, starts_series) = {
            let account = &self.state.lock().accounts[number];
            let starts_series = account.counter.needs_new_series && !account.backlog.is_everything();
            (account.counter.ask(), account.counter.keeping, starts_series)
        };
        let step = match starts_series {
            true => series_of(host::random::u64()) + 1,
            false => 1,
        };
        let value = add_to(&mut link.connection, keeping, &self.own_keys.counter_name(), step).await?;
        let mut state = self.state.lock();
        state.accounts[number].counter.needs_new_series &= !starts_series;
        if let Some(value) = value {
            note_count(&mut state, number, &asked, (value, &link.process));
        }
        *kept = Some(link);
        Ok(())
    }

    async fn link_to(self: &Arc<Self>, number: usize, server: &Arc<Server>) -> io::Result<Link> {
        self.expect_own_contents(&server.address)?;
        let (connection, kind) = self.open_connection(server, SILENCE_MAX).await?;
        match self.state.lock().accounts[number].process.clone() {
            Some(process) if kind.is_greeted() => Ok(Link {
                server: Arc::clone(server),
                connection,
                process,
            }),
            _ => Err(io::Error::other("the server may be a proxy")),
        }
    }

    /// Saves the confirmed values from time to time, for the next process of this router.
    pub(crate) async fn keep_saving_counters(&self, file: &mut CountersFile, disk: &Disk) {
        loop {
            let began = clock::now();
            self.save_counters(file, disk).await;
            sleep(((clock::now() - began) * DISK_REST_FACTOR).clamp(SAVE_EVERY, DISK_REST_MAX)).await;
        }
    }

    pub(crate) async fn save_counters(&self, file: &mut CountersFile, disk: &Disk) {
        let contents = file.contents(&self.state.lock());
        file.save(disk, contents).await;
    }
}

/// Adds `step` to the counter, and returns its value. A missing counter is created, unless the server refuses that.
async fn add_to(
    connection: &mut Connection,
    keeping: Keeping,
    name: &str,
    step: u64,
) -> io::Result<Option<u64>> {
    let mut request = keeping.request(name, step);
    if keeping == Keeping::Item {
        // For memcached, an `incr` does not make an item active, so a full server would evict it.
        request += &format!("touch {name} 0\r\n");
    }
    connection.ask_for_lines(request.as_bytes()).await?;
    let reply = connection.line().await?;
    if keeping == Keeping::Item {
        connection.line().await?;
    }
    if reply[..] != *b"NOT_FOUND" {
        return Ok(String::from_utf8_lossy(&reply).trim().parse().ok());
    }
    // Each attempt has its own series, so one that arrives late cannot bring an earlier value back.
    let first = series_of(host::random::u64());
    let data = first.to_string();
    let request = format!("add {name} 0 0 {}\r\n{data}\r\n", data.len());
    connection.ask_for_lines(request.as_bytes()).await?;
    match &connection.line().await?[..] {
        b"STORED" => Ok(Some(first)),
        b"NOT_STORED" | [b'S', b'E', ..] => Ok(None),
        // The server may also answer the data as a command, and later replies would be out of step.
        refusal => Err(io::Error::other(String::from_utf8_lossy(refusal))),
    }
}
