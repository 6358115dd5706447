//! Sends one region's deletes over one connection at a time. It does not wait for a reply before it sends the next.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use servers::clock;
use servers::health::tko;
use servers::plain;
use servers::server::Server;
use servers::stream::Stream;
use servers::tls::Tls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, sleep_until};
use tracing::{info, warn};

use super::outbox::{Outbox, Region};
use super::spelling::{Heard, Prefixes, Spelling};

/// The shortest time that the other router may be silent. It may itself wait a second for a server.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// How often an idle connection is checked, and how often refused deletes are sent again.
const TICK: Duration = Duration::from_secs(1);
/// No more requests are taken from the queue while this much is unsent.
const UNSENT_MAX_BYTES: usize = 64 * 1024;
/// The size of a read, and the limit of a line.
const READ_BYTES: usize = 16 * 1024;

pub(super) struct Link {
    pub outbox: Arc<Outbox>,
    pub region: Region,
    pub tls: Tls,
}

/// What the other router has answered since the last tick.
#[derive(Default)]
struct Tally {
    confirmed: usize,
    refusal: Option<String>,
}

impl Link {
    /// Uses the region's routers in turn, each until it fails.
    pub(super) async fn run(self) {
        let Region { pool, routers } = &self.region;
        self.ended(routers.is_empty().then(|| "the pool has no servers".to_owned()));
        let first = host::random::below(routers.len());
        let mut failures = 0;
        for router in routers.iter().cycle().skip(first) {
            // The pause and the timeout grow with each round over all routers.
            let rounds = u32::try_from(failures / routers.len()).unwrap_or(u32::MAX);
            let timeout = router.server_timeout.max(TIMEOUT_MIN * (1 + rounds.min(1)));
            let Err(error) = self.serve(router, timeout, &mut failures).await;
            if failures == 0 {
                warn!(pool, server = %router.name, %error, "a router of another region takes no deletes: they wait");
            }
            self.ended(Some(format!("{}: {error}", router.name)));
            failures += 1;
            sleep(tko::pause_after(rounds, host::random::unit())).await;
        }
    }

    fn ended(&self, error: Option<String>) {
        self.outbox.with_lane(&self.region.pool, |lane| {
            lane.queue.broke();
            lane.is_connected = false;
            lane.error = error;
        });
    }

    async fn serve(
        &self,
        router: &Server,
        timeout: Duration,
        failures: &mut usize,
    ) -> io::Result<std::convert::Infallible> {
        let mut stream = plain::stream(router, &self.tls, router.connect_timeout).await?;
        let mut spelling = Spelling::new(greet(&mut stream, timeout).await?);
        let work = self.outbox.with_lane(&self.region.pool, |lane| {
            lane.is_connected = true;
            lane.error = None;
            Arc::clone(&lane.work)
        });
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut input = BytesMut::new();
        let mut tally = Tally::default();
        let mut is_flushed = true;
        let mut heard_at = clock::now();
        let mut tick_at = clock::now() + TICK;
        loop {
            if !spelling.awaits_replies() {
                heard_at = clock::now();
            }
            self.fill(&mut spelling);
            input.reserve(READ_BYTES);
            let has_output = !spelling.out.is_empty() || !is_flushed;
            // TLS may keep the last bytes until it is flushed.
            let write = async {
                match spelling.out.is_empty() {
                    true => writer.flush().await.map(|()| true),
                    false => writer.write_buf(&mut spelling.out).await.map(|_| false),
                }
            };
            tokio::select! {
                read = reader.read_buf(&mut input) => {
                    if read? == 0 {
                        return Err(io::Error::other("it has closed the connection"));
                    }
                    heard_at = clock::now();
                    self.hear(&mut spelling, &mut input, &mut tally)?;
                }
                flushed = write, if has_output => is_flushed = flushed?,
                () = work.notified() => {}
                () = sleep_until(tick_at.min(heard_at + timeout).into()) => {
                    if clock::now() >= heard_at + timeout {
                        return Err(io::Error::new(io::ErrorKind::TimedOut, "it is unreachable"));
                    }
                    tick_at = clock::now() + TICK;
                    self.tick(router, &std::mem::take(&mut tally), failures)?;
                    if !spelling.awaits_replies() {
                        heard_at = clock::now();
                        spelling.ping();
                    }
                }
            }
        }
    }

    /// Leaves a router that only refuses, because another one may be ready or reach more servers.
    fn tick(&self, router: &Server, tally: &Tally, failures: &mut usize) -> io::Result<()> {
        if let Some(refusal) = &tally.refusal
            && tally.confirmed == 0
        {
            return Err(io::Error::other(format!("it answers {refusal}")));
        }
        if std::mem::take(failures) > 0 {
            info!(pool = self.region.pool, server = %router.name, "a router of another region takes deletes");
        }
        self.outbox
            .with_lane(&self.region.pool, |lane| lane.queue.retry());
        Ok(())
    }

    /// Moves requests from the queue to the send buffer.
    fn fill(&self, spelling: &mut Spelling) {
        let pool = &self.region.pool;
        let now = clock::now();
        self.outbox.with_lane(pool, |lane| {
            while spelling.out.len() < UNSENT_MAX_BYTES
                && let Some((name, set)) = lane.queue.next(now)
            {
                let [_, prefix, key] = name.parts();
                if !spelling.write(prefix, key, set.as_deref())
                    && let Some(withdrawn) = lane.queue.withdraw()
                {
                    self.outbox.close(withdrawn);
                    let why =
                        "their keys are too long for a router that is mcrouter or of an earlier release";
                    lane.lose(pool, 1, why);
                }
            }
        });
    }

    /// Takes the complete lines from `input`.
    fn hear(&self, spelling: &mut Spelling, input: &mut BytesMut, tally: &mut Tally) -> io::Result<()> {
        self.outbox.with_lane(&self.region.pool, |lane| {
            while let Some(end) = memchr::memchr(b'\n', input) {
                let line = input.split_to(end + 1);
                let line = line.trim_ascii_end();
                match spelling.hear(line) {
                    Heard::Confirmed => {
                        lane.queue
                            .confirmed()
                            .into_iter()
                            .for_each(|done| self.outbox.close(done));
                        lane.delivered += 1;
                        tally.confirmed += 1;
                    }
                    Heard::Refused => {
                        lane.queue.refused();
                        tally.refusal = Some(line.escape_ascii().to_string());
                    }
                    Heard::Nothing => {}
                    Heard::OutOfStep => return Err(unexpected(line)),
                }
            }
            match input.len() > READ_BYTES {
                true => Err(io::Error::other("it sends a line without end")),
                false => Ok(()),
            }
        })
    }
}

fn unexpected(line: &[u8]) -> io::Error {
    io::Error::other(format!(
        "it answers {}",
        line[..line.len().min(200)].escape_ascii()
    ))
}

/// Finds out how the router takes prefixes. Only Hearth is asked directly, because mcrouter may close the connection
/// after an unknown command.
async fn greet(stream: &mut Box<dyn Stream>, timeout: Duration) -> io::Result<Prefixes> {
    let mut connection = client::Connection::over(stream, timeout);
    connection.ask_for_lines(b"get __mcrouter__.version\r\n").await?;
    let mut is_hearth = false;
    let mut last = connection.line().await?;
    if last.starts_with(b"VALUE ") {
        is_hearth = memchr::memmem::find(&connection.line().await?, b"hearth-router/").is_some();
        last = connection.line().await?;
    }
    if last != "END" {
        return Err(unexpected(&last));
    }
    if !is_hearth {
        return Ok(Prefixes::InKeys);
    }
    connection.ask_for_lines(b"config region /././\r\n").await?;
    match &connection.line().await?[..] {
        b"OK" => Ok(Prefixes::Apart),
        b"ERROR" => Ok(Prefixes::InKeys),
        other => Err(unexpected(other)),
    }
}
