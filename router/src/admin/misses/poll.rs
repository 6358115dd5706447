//! What the reasons of misses need from one server: its statistics, and from a `cache-node` what its sample of keys knows.

use std::fmt::Write as _;
use std::io;

use miss_reason::{Finding, KeyHash, Note, Tick};
use servers::Process;

use crate::admin::visit::{Line, Reading};

/// The most hashes in one question. Its line then stays below the 2,048 bytes that servers take.
const HASHES_PER_LINE: usize = 100;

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

impl Figures {
    pub(super) fn of(reading: &Reading) -> Self {
        let stats = &reading.stats;
        let mut expirations = stats.expired_gets.saturating_add(stats.reclaimed);
        // With extstore, the crawler's counters include evicted items.
        if !stats.is_memcached_with_disk() {
            expirations = expirations
                .saturating_add(stats.expired_unfetched)
                .saturating_add(stats.crawler_reclaimed);
        }
        Self {
            process: stats.process.clone(),
            sample_level: stats.sample_level,
            is_sample_restored: stats.is_sample_restored,
            gets: stats.gets,
            misses: stats.misses,
            stores: stats.stores,
            deletes: stats.delete_hits,
            flushes: stats.flushes,
            evictions: stats.evictions.total().unwrap_or(0),
            idle_eviction_seconds: stats.idle_eviction_seconds,
            lists_first_hits: stats.lists_first_hits,
            has_overdue_stages: stats.overdue_stages > 0,
            expirations,
            items: stats.items.unwrap_or(0),
            item_bytes: stats.item_bytes.unwrap_or(0),
            used_bytes: reading.used_bytes().unwrap_or(0),
            limit_bytes: stats.limit_bytes,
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

fn hexadecimal(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// What a node has found at the last miss of each key.
pub(super) async fn findings(line: &mut Line, hashes: &[KeyHash]) -> io::Result<Vec<Finding>> {
    let mut questions = String::new();
    let mut findings = Vec::new();
    for some in hashes.chunks(HASHES_PER_LINE) {
        questions += "stats findings";
        some.iter()
            .for_each(|hash| _ = write!(questions, " {:x}", hash.bits()));
        questions += "\r\n";
    }
    line.ask(questions.as_bytes()).await?;
    for _ in hashes.chunks(HASHES_PER_LINE) {
        let read = |digit: u8| Finding::from_number(digit.wrapping_sub(b'0').into());
        line.reply(|_, digits| findings.extend(digits.bytes().map(read)))
            .await?;
    }
    Ok(findings)
}

/// Reads the next part of the notes that a node has made since `bookmark`, and passes them to `each` on the clock
/// that shows `now`. Returns their number.
pub(super) async fn notes(
    line: &mut Line,
    bookmark: &mut Bookmark,
    level: u32,
    now: Tick,
    mut each: impl FnMut(KeyHash, Note),
) -> io::Result<usize> {
    let first = bookmark.rest.map_or(0, |(place, _)| place);
    let question = format!("stats sample {:x} {level:x} {first:x}\r\n", bookmark.since.0);
    line.ask(question.as_bytes()).await?;
    let mut theirs = Tick(0);
    let mut next = None;
    let mut count = 0;
    line.reply(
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
