//! A simulated client of one router. All its writes and reads are recorded, to check that it never reads an
//! outdated value.

use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Stream, connect, elapsed};
use placement::transition::FENCE_MAX;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::{sleep, timeout};

use super::history::{Moment, value};
use super::outage_plan::Clients;
use super::plan::{Extra, FaultProfile};
use super::router::PORT;
use super::spike::BACKLOG_MAX;
use super::world::{Broken, World};

/// A running router answers every request within this time. With replicas or several pools it may take twice as
/// long, because a write can meet a server that hangs in each of its steps. With markers it may take four times as
/// long, because a router on a slow link can lose several races for one. During a change of servers, a write may also
/// wait for the end of a fence.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Dalli's `socket_timeout` and `socket_failure_delay`.
pub(super) const DALLI_TIMEOUT: Duration = Duration::from_secs(1);
const DALLI_RESENDS_AFTER: Duration = Duration::from_millis(100);
const DALLI_VALUE_BYTES: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Set,
    Add,
    Replace,
    Cas(u64),
    MetaSet,
    Delete,
    /// `md KEY I`. The item stays, and is marked as stale.
    Invalidate,
}

pub(super) struct Client {
    world: Rc<World>,
    pub router: usize,
    stream: Option<BufReader<Stream>>,
    pub connected_at: Duration,
    kind: Clients,
    /// How many of its requests have got no reply within Dalli's timeout.
    pub timeouts: u64,
    /// How many it has sent again.
    pub resends: u64,
}

struct Exchange<'a> {
    world: &'a World,
    router: usize,
    stream: &'a mut BufReader<Stream>,
    began: Moment,
}

impl Client {
    pub(super) fn new(world: &Rc<World>, router: usize) -> Self {
        Self::of_kind(world, router, Clients::Patient)
    }

    pub(super) fn of_kind(world: &Rc<World>, router: usize, kind: Clients) -> Self {
        Self {
            world: Rc::clone(world),
            router,
            stream: None,
            connected_at: Duration::ZERO,
            kind,
            timeouts: 0,
            resends: 0,
        }
    }

    /// Sends a request and reads its reply. Returns `None` if there is no connection, or it fails or times
    /// out.
    async fn ask<T>(
        &mut self,
        request: impl AsRef<[u8]>,
        read: impl AsyncFnOnce(Exchange<'_>) -> io::Result<T>,
    ) -> Option<T> {
        let world = &*self.world;
        let router = self.router;
        let began = world.history.borrow_mut().now();
        let mut stream = self.stream.take()?;
        let exchange = async {
            stream.write_all(request.as_ref()).await?;
            read(Exchange {
                world,
                router,
                stream: &mut stream,
                began,
            })
            .await
        };
        let answer = if self.kind == Clients::Dalli {
            let Ok(answer) = timeout(DALLI_TIMEOUT, exchange).await else {
                self.timeouts += 1;
                return None;
            };
            Ok(answer)
        } else {
            let mut exchange = pin!(exchange);
            let has_copies = || world.running(router).is_some_and(|running| running.has_copies());
            // While a pool changes to a single copy, writes still reach all former replicas.
            let had_replicas = has_copies() || world.cluster.has_copies();
            let is_changing = || world.running(router).is_some_and(|running| running.is_changing());
            let was_changing = is_changing();
            let mut answer = timeout(ANSWER_MAX, &mut exchange).await;
            if answer.is_err() && (was_changing || is_changing()) {
                answer = timeout(FENCE_MAX, &mut exchange).await;
            }
            // A request waits for as long as its server works off a backlog.
            if answer.is_err() && world.cluster.profile == FaultProfile::Spike {
                answer = timeout(BACKLOG_MAX, &mut exchange).await;
            }
            let has_steps = world.cluster.extra == Extra::Failover || world.cluster.layout.is_some();
            match answer.is_err() && (has_steps || had_replicas || has_copies()) {
                _ if answer.is_err() && world.cluster.has_rows() => timeout(ANSWER_MAX * 3, exchange).await,
                true => timeout(ANSWER_MAX, exchange).await,
                false => answer,
            }
        };
        if answer.is_err() && world.routers[router].frozen_until.get() < began.time {
            let request = String::from_utf8_lossy(request.as_ref());
            let request = request.lines().next().unwrap_or_default().escape_debug();
            world.fail(
                Broken::NoAnswer,
                format!("router {router} has not answered `{request}`"),
            );
        }
        let answer = answer.ok()?.ok()?;
        self.stream = Some(stream);
        Some(answer)
    }

    /// Sends requests, and passes what arrives to `receive`, which returns how many replies are still missing. Each
    /// reply has its own time limit. Returns false if the connection has ended.
    pub(super) async fn pipeline(
        &mut self,
        mut requests: &[u8],
        mut receive: impl FnMut(&[u8]) -> usize,
    ) -> bool {
        while let missing @ 1.. = receive(&[]) {
            let read = async |exchange: Exchange<'_>| loop {
                let bytes = exchange.stream.fill_buf().await?;
                let length = bytes.len();
                let is_answered = receive(bytes) < missing;
                exchange.stream.consume(length);
                match length {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    _ if is_answered => return Ok(()),
                    _ => {}
                }
            };
            if self.ask(std::mem::take(&mut requests), read).await.is_none() {
                return false;
            }
        }
        true
    }

    /// Sends a request, and returns the lines of its reply without judging them. Dropping the future hangs up.
    pub(super) async fn lines(&mut self, request: &str, is_last: fn(&str) -> bool) -> Option<Vec<String>> {
        let read = async |mut exchange: Exchange<'_>| {
            let mut lines = vec![exchange.line().await?];
            while !lines.last().is_some_and(|line| is_last(line)) {
                lines.push(exchange.line().await?);
            }
            Ok(lines)
        };
        self.ask(request, read).await
    }

    /// Connects if needed. As behind a load balancer, only a router that has started gets new clients.
    pub(super) async fn is_connected(&mut self) -> bool {
        let router = &self.world.routers[self.router];
        if self.stream.is_none()
            && router.frozen_until.get() <= elapsed()
            && self.world.running(self.router).is_some()
        {
            self.connected_at = elapsed();
            let stream = timeout(ANSWER_MAX, connect((router.machine.address(), PORT).into())).await;
            self.stream = stream
                .ok()
                .and_then(Result::ok)
                .map(|stream| BufReader::with_capacity(1024, stream));
        }
        self.stream.is_some()
    }

    /// Call this after a request has got no reply. Returns whether the client sends it again, and has connected for that.
    pub(super) async fn reconnects(&mut self) -> bool {
        if self.kind == Clients::Patient {
            return false;
        }
        sleep(DALLI_RESENDS_AFTER).await;
        let is_connected = self.is_connected().await;
        self.resends += u64::from(is_connected);
        is_connected
    }

    /// Sends `get` or `gets`. Returns the keys that were found, and their cas uniques.
    pub(super) async fn get(&mut self, command: &str, keys: &[String]) -> Option<Vec<(String, u64)>> {
        self.is_connected().await;
        let read = async |mut exchange: Exchange<'_>| {
            let mut found = Vec::new();
            loop {
                let line = exchange.line().await?;
                let words: Vec<&str> = line.split(' ').collect();
                let ["VALUE", key, _flags, length, ref cas @ ..] = words[..] else {
                    return Ok(found);
                };
                if !keys.iter().any(|asked| asked == key) {
                    exchange
                        .world
                        .fail(Broken::ForeignValue, format!("nobody asked for {key}"));
                }
                let value = exchange.value(length).await?;
                exchange.judge(key, &value);
                found.push((
                    key.to_owned(),
                    cas.first().and_then(|cas| cas.parse().ok()).unwrap_or(0),
                ));
            }
        };
        let request = format!("{command} {}\r\n", keys.join(" "));
        match self.ask(&request, read).await {
            None if self.reconnects().await => self.ask(&request, read).await,
            found => found,
        }
    }

    /// Sends `mg`, and checks that the value is current. A value with the stale flag `X` is not checked.
    pub(super) async fn meta_get(&mut self, key: &str) {
        self.is_connected().await;
        let read = async |mut exchange: Exchange<'_>| {
            let line = exchange.line().await?;
            if let ["VA", length, ref flags @ ..] = line.split(' ').collect::<Vec<_>>()[..] {
                let value = exchange.value(length).await?;
                if !flags.contains(&"X") {
                    exchange.judge(key, &value);
                }
            }
            Ok(())
        };
        self.ask(&format!("mg {key} v\r\n"), read).await;
    }

    /// Sends a write. Returns whether it was acknowledged, or `None` if the router gave no reply.
    pub(super) async fn write(&mut self, write: Write, key: &str) -> Option<bool> {
        if !self.is_connected().await {
            return None;
        }
        let (command, successes): (_, &[&str]) = match write {
            Write::Set => ("set", &["STORED"]),
            Write::Add => ("add", &["STORED"]),
            Write::Replace => ("replace", &["STORED"]),
            Write::Cas(_) => ("cas", &["STORED"]),
            Write::MetaSet => ("ms", &["HD"]),
            Write::Delete => ("delete", &["DELETED", "NOT_FOUND"]),
            Write::Invalidate => ("md", &["HD", "NF"]),
        };
        let number = self
            .world
            .history
            .borrow_mut()
            .begin_write(key, command, self.router);
        let value = match self.kind {
            Clients::Patient => value(key, number),
            Clients::Dalli => format!("{:DALLI_VALUE_BYTES$}", value(key, number)),
        };
        let length = value.len();
        let request = match write {
            Write::Set | Write::Add | Write::Replace => {
                format!("{command} {key} 0 0 {length}\r\n{value}\r\n")
            }
            Write::Cas(unique) => format!("cas {key} 0 0 {length} {unique}\r\n{value}\r\n"),
            Write::MetaSet => format!("ms {key} {length}\r\n{value}\r\n"),
            Write::Delete => format!("delete {key}\r\n"),
            Write::Invalidate => format!("md {key} I\r\n"),
        };
        let read = async |mut exchange: Exchange<'_>| exchange.line().await;
        let reply = match self.ask(&request, read).await {
            None if self.reconnects().await => {
                self.world.history.borrow_mut().resend(number);
                self.ask(&request, read).await?
            }
            reply => reply?,
        };
        let is_acknowledged = successes.contains(&reply.as_str());
        match is_acknowledged {
            true => self.world.history.borrow_mut().acknowledge(number),
            false => self.world.history.borrow_mut().refuse(number),
        }
        Some(is_acknowledged)
    }
}

impl Exchange<'_> {
    async fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        let length = line
            .strip_suffix("\r\n")
            .ok_or(io::ErrorKind::UnexpectedEof)?
            .len();
        line.truncate(length);
        Ok(line)
    }

    async fn value(&mut self, length: &str) -> io::Result<Vec<u8>> {
        let length: usize = length.parse().expect("a router writes numbers");
        let mut value = vec![0; length + 2];
        self.stream.read_exact(&mut value).await?;
        value.truncate(length);
        Ok(value)
    }

    fn judge(&self, key: &str, value: &[u8]) {
        let judged = self
            .world
            .history
            .borrow_mut()
            .read(key, value, self.router, self.began);
        if let Err(how) = judged {
            self.world.fail(Broken::ForeignValue, how);
        }
    }
}
