//! Asks one server for its statistics, and a `cache-node` also for what its sample of keys knows.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::time::Duration;

use miss_reason::internal::{Finding, KeyHash, Note, Tick};
use servers::internal::Process;
use servers::internal::figures::{
    EVICTIONS, FLUSH_DISABLED, IDLE_EVICTION_SECONDS, bytes_in_slabs, has_refused_flushes,
};
use servers::plain::{Connection, connection};
use servers::server::Server;
use servers::tls::Tls;

/// The most hashes in one question. Its line then stays below the 2,048 bytes that servers take.
const HASHES_PER_LINE: usize = 100;
/// The most lines in one reply to `stats`.
const LINES_MAX: usize = 10_000;

/// The part of a server's `stats` that the page uses.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::admin) struct Figures {
    pub process: Process,
    /// The level of the sample of keys, if the server has one.
    pub sample_level: Option<u32>,
    /// Whether that sample has outlasted the server's restart.
    pub is_sample_restored: bool,
    pub gets: u64,
    pub misses: u64,
    pub stores: u64,
    pub deletes: u64,
    /// The `flush_all` commands that it has accepted.
    pub flushes: u64,
    pub evictions: u64,
    /// After how long without use a `cache-node` evicts items that were in use, if it does.
    pub idle_eviction_seconds: Option<u64>,
    /// Whether the server answers `stats first_hits`.
    pub lists_first_hits: bool,
    /// Whether it has stages that no router has ended in time.
    pub has_overdue_stages: bool,
    /// Grows whenever the server comes across an expired item.
    pub expirations: u64,
    pub items: u64,
    pub item_bytes: u64,
    pub used_bytes: u64,
    /// 0 for a proxy.
    pub limit_bytes: u64,
}

/// The lines of `stats` that decide what other lines mean.
#[derive(Default)]
struct Caveats {
    has_extstore: bool,
    is_flush_disabled: bool,
    /// memcached's crawler also counts the items that extstore has evicted as expired (`crawler_expired_eval`).
    crawled: u64,
}

impl Figures {
    /// Takes one line of `stats`.
    fn read(&mut self, name: &str, value: &str, caveats: &mut Caveats) {
        let number = || value.parse().unwrap_or(0_u64);
        match name {
            "hearth_sample_level" => self.sample_level = value.parse().ok(),
            "hearth_sample_restored" => self.is_sample_restored = true,
            "cmd_get" => self.gets = number(),
            "get_misses" => self.misses = number(),
            "cmd_set" => self.stores = number(),
            "delete_hits" => self.deletes = number(),
            "cmd_flush" => self.flushes = number(),
            "get_expired" | "reclaimed" => self.expirations = self.expirations.saturating_add(number()),
            "expired_unfetched" | "crawler_reclaimed" => {
                caveats.crawled = caveats.crawled.saturating_add(number())
            }
            "extstore_limit_maxbytes" => caveats.has_extstore = true,
            FLUSH_DISABLED => caveats.is_flush_disabled = true,
            "curr_items" => self.items = number(),
            IDLE_EVICTION_SECONDS => self.idle_eviction_seconds = value.parse().ok(),
            protocol::internal::stage::STAT_OVERDUE => self.has_overdue_stages = number() > 0,
            "hearth_first_hits" => self.lists_first_hits = true,
            "bytes" => {
                self.item_bytes = number();
                self.used_bytes = self.used_bytes.max(number());
            }
            // A `cache-node` also reports the memory that its own page shows, with the index and free room in segments.
            "total_malloced" => self.used_bytes = self.used_bytes.max(number()),
            "limit_maxbytes" => self.limit_bytes = number(),
            _ if EVICTIONS.contains(&name) => self.evictions = self.evictions.saturating_add(number()),
            _ => {}
        }
    }

    pub(in crate::admin) fn uptime_seconds(&self) -> u64 {
        self.process.uptime_seconds.unwrap_or(0)
    }
}

/// How far a router has read the sample of a node, on the node's clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::admin) struct Bookmark {
    /// The notes from before this time were read.
    since: Tick,
    /// The place at which an unfinished pass goes on, and when that pass began.
    rest: Option<(u64, Tick)>,
}

impl Bookmark {
    /// Whether the whole sample was read once.
    pub(in crate::admin) fn has_read_all(&self) -> bool {
        self.since > Tick(0)
    }

    pub(in crate::admin) const fn has_rest(&self) -> bool {
        self.rest.is_some()
    }
}

/// A connection for these questions.
pub(in crate::admin) struct Line {
    pub(super) connection: Connection,
    /// Whether the server is known to have accepted a `flush_all`. That holds for as long as its process runs.
    has_flushed: bool,
}

fn hexadecimal(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

impl Line {
    pub(in crate::admin) async fn open(server: &Server, tls: &Tls, timeout: Duration) -> io::Result<Self> {
        Ok(Self {
            connection: connection(server, tls, timeout).await?,
            has_flushed: false,
        })
    }

    /// Passes each name and value of one reply to `each`. Fails with `Unsupported` if the server refuses the command.
    async fn reply(&mut self, mut each: impl FnMut(&str, &str)) -> io::Result<()> {
        for _ in 0..LINES_MAX {
            let line = match self.connection.buffered_line() {
                Some(line) => line,
                None => self.connection.line().await?,
            };
            let Some(stat) = line.strip_prefix(b"STAT ") else {
                return (line == "END")
                    .then_some(())
                    .ok_or(io::ErrorKind::Unsupported.into());
            };
            if let Some((name, value)) = str::from_utf8(stat).ok().and_then(|stat| stat.split_once(' ')) {
                each(name, value);
            }
        }
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(in crate::admin) async fn figures(&mut self) -> io::Result<Figures> {
        let mut figures = Figures::default();
        let mut of_process = BTreeMap::new();
        let mut caveats = Caveats::default();
        self.connection.ask_for_lines(b"stats\r\n").await?;
        self.reply(
            |name, value| match Process::NAMES.iter().find(|known| **known == name) {
                Some(name) => drop(of_process.insert(*name, value.to_owned())),
                None => figures.read(name, value, &mut caveats),
            },
        )
        .await?;
        figures.process = Process::of(|name| of_process.get(name));
        let is_memcached = figures.process.is_memcached;
        match is_memcached && caveats.has_extstore {
            true => figures.used_bytes = bytes_in_slabs(&mut self.connection).await?,
            false => figures.expirations = figures.expirations.saturating_add(caveats.crawled),
        }
        if figures.flushes > 0 && !self.has_flushed {
            let are_refused =
                caveats.is_flush_disabled || is_memcached && has_refused_flushes(&mut self.connection).await;
            match are_refused {
                true => figures.flushes = 0,
                false => self.has_flushed = true,
            }
        }
        Ok(figures)
    }

    /// What a node has found at the last miss of each key.
    pub(in crate::admin) async fn findings(&mut self, hashes: &[KeyHash]) -> io::Result<Vec<Finding>> {
        let mut questions = String::new();
        let mut findings = Vec::new();
        for some in hashes.chunks(HASHES_PER_LINE) {
            questions += "stats findings";
            some.iter()
                .for_each(|hash| _ = write!(questions, " {:x}", hash.bits()));
            questions += "\r\n";
        }
        self.connection.ask_for_lines(questions.as_bytes()).await?;
        for _ in hashes.chunks(HASHES_PER_LINE) {
            let read = |digit: u8| Finding::from_number(digit.wrapping_sub(b'0').into());
            self.reply(|_, digits| findings.extend(digits.bytes().map(read)))
                .await?;
        }
        Ok(findings)
    }

    /// Reads the next part of the notes that a node has made since `bookmark`, and passes them to `each` on the clock
    /// that shows `now`. Returns their number.
    pub(in crate::admin) async fn notes(
        &mut self,
        bookmark: &mut Bookmark,
        (level, now): (u32, Tick),
        mut each: impl FnMut(KeyHash, Note),
    ) -> io::Result<usize> {
        let first = bookmark.rest.map_or(0, |(place, _)| place);
        let question = format!("stats sample {:x} {level:x} {first:x}\r\n", bookmark.since.0);
        self.connection.ask_for_lines(question.as_bytes()).await?;
        let mut theirs = Tick(0);
        let mut next = None;
        let mut count = 0;
        self.reply(
            |name, value| match (name, hexadecimal(name), hexadecimal(value)) {
                ("now", _, Some(tick)) => theirs = Tick(u32::try_from(tick).unwrap_or(u32::MAX)),
                ("next", _, place) => next = place,
                (_, Some(hash), Some(note)) => {
                    count += 1;
                    // The node counts whole seconds. A note must not seem younger than it is.
                    each(
                        KeyHash::from_bits(hash),
                        Note::from_bits(note).shifted(theirs, now.minus(1)),
                    );
                }
                _ => {}
            },
        )
        .await?;
        let began = bookmark.rest.map_or(theirs, |(_, began)| began);
        bookmark.rest = next.map(|place| (place, began));
        if next.is_none() {
            bookmark.since = began;
        }
        Ok(count)
    }
}
