//! Observes running servers for `record` and `forecast`: their statistics, their `watch` events and the list
//! of their keys. It changes nothing, and reads no cached values.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use futures_util::future::try_join_all;
use indicatif::ProgressBar;
use placement::HashKind;
use servers::ServerStats;
use servers::figures::SlabBytes;
use servers::key_list::{KeyList, listed_key};
use servers::stream::Stream;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

use super::progress;
use super::sightings::Sightings;
use super::topology::target;
use crate::access::{Access, Endpoint};
use crate::record::about::{About, Server};
use crate::record::replicas::{Layout, Replicas};
use crate::record::{Names, Recording, leave_out_replicas, prefix_of};

const TIMEOUT: Duration = Duration::from_secs(5);
/// Upper bound for a `watch` line: a 250-byte key, percent-encoded at up to 3 bytes each, plus twelve fields.
const LINE_LEN_MAX: u64 = 4096;
/// The progress bar is updated each time this many more requests have been recorded.
const TOLD_ROWS: usize = 1_000;
/// Maximum numbers of items and of distinct key prefixes to read when listing a server's keys.
const LISTED_MAX: u32 = 1_000_000;
const PREFIXES_MAX: usize = 1_000;
/// Up to this share of the gets, the routers' own lookups may stay in the servers' counters.
const OWN_LOOKUPS_MAX: f64 = 0.01;
const BEHIND: &str = "Name the servers behind it instead";

/// A server to observe, as named on the command line.
#[derive(Debug, Clone)]
pub(super) struct Observed {
    pub(super) name: String,
    endpoint: Endpoint,
}

/// Resolves a list of `HOST:PORT` or `NAME=HOST:PORT`. Servers may be remote, because they are only read.
pub(super) fn resolve(written: &[String], access: &Access) -> Result<Vec<Observed>, String> {
    let mut servers: Vec<Observed> = Vec::new();
    for written in written.iter().map(|written| written.trim()) {
        let target = target(written, true)?;
        let is_same =
            |other: &Observed| other.name == target.name || other.endpoint.address == target.address;
        if servers.iter().any(is_same) {
            return Err(format!("`{written}` is given twice"));
        }
        servers.push(Observed {
            name: target.name,
            endpoint: access.to(target.address, written),
        });
    }
    Ok(servers)
}

/// Runs a future on a runtime of this thread.
pub(super) fn block_on<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| error.to_string())?.block_on(work)
}

/// A server's reply to `stats`, and to `stats slabs` if it is stock memcached.
pub(super) struct Stats {
    general: ServerStats,
    slabs: SlabBytes,
}

impl Stats {
    /// Summarizes a server's statistics, with its counters as increases since the earlier snapshot `before`.
    pub(super) fn since(&self, before: &Self, name: &str) -> Server {
        let now = &self.general;
        let grown =
            |counter: fn(&ServerStats) -> u64| counter(now).saturating_sub(counter(&before.general)) as f64;
        let evictions = grown(|stats| stats.evictions.from_lru.unwrap_or(0))
            + grown(|stats| stats.evictions.from_disk.unwrap_or(0));
        // Once memcached evicts, it has allocated all its slab chunks, so their total is its usable memory.
        let memory = match self.slabs.total {
            chunk_bytes @ 1.. if evictions > 0.0 => chunk_bytes,
            _ => now.limit_bytes,
        };
        let used_in_memory = match self.slabs.used {
            0 => now.item_bytes.unwrap_or(0),
            chunk_bytes => chunk_bytes,
        };
        let hits = grown(|stats| stats.hits);
        Server {
            name: name.to_owned(),
            is_cache_node: now.counts_ghost_hits,
            is_recorded: false,
            memory: memory as f64,
            used: used_in_memory as f64 + now.disk_used_bytes.unwrap_or(0) as f64,
            flash: now.disk_limit_bytes.unwrap_or(0) as f64,
            items: now.items.unwrap_or(0) as f64,
            gets: hits + grown(|stats| stats.misses),
            hits,
            evictions,
            hidden_deletes: grown(|stats| stats.delete_hits) + grown(|stats| stats.delete_misses),
            lost: grown(|stats| stats.events_dropped) + grown(|stats| stats.events_skipped),
            earlier_gets: Some(before.general.hits as f64 + before.general.misses as f64),
        }
    }
}

impl Observed {
    async fn stats(&self) -> Result<Stats, String> {
        let name = &self.name;
        let connection = self.endpoint.connect(TIMEOUT).await;
        let mut connection = connection.map_err(|error| format!("{name}: {error}"))?;
        let general = ServerStats::ask(&mut connection).await.map_err(|error| match error.to_string() {
            why if why.contains("unauthenticated") => format!("{name} requires authentication. Add --login FILE"),
            why => format!(
                "`stats` failed at {name}: {why}. For a member, add --admin-token FILE. If it uses TLS, add \
                 --tls-ca FILE. If it is a proxy, name the servers behind it instead"
            ),
        })?;
        if general.is_built_in_proxy || general.counts_servers || general.limit_bytes == 0 {
            return Err(format!(
                "{name} is a proxy, and its keys cannot be watched. {BEHIND}"
            ));
        }
        let slabs = match general.counts_ghost_hits {
            true => SlabBytes::default(),
            false => SlabBytes::ask(&mut connection).await.unwrap_or_default(),
        };
        Ok(Stats { general, slabs })
    }

    async fn watch(&self) -> Result<Watched, String> {
        let begin = async {
            let mut stream = BufReader::new(self.endpoint.stream().await?);
            let mut answer = String::new();
            for (classes, deletions) in [
                ("fetchers mutations deletions", true),
                ("fetchers mutations", false),
            ] {
                stream
                    .write_all(format!("watch {classes}\r\n").as_bytes())
                    .await?;
                stream.flush().await?;
                answer.clear();
                (&mut stream).take(LINE_LEN_MAX).read_line(&mut answer).await?;
                if answer.trim_end() == "OK" {
                    return Ok(Watched { stream, deletions });
                }
            }
            Err(io::Error::other(format!(
                "it does not let itself be watched: {}. Start memcached without -W. If it is a proxy, name the \
                 servers behind it instead",
                answer.trim_end().escape_debug()
            )))
        };
        match tokio::time::timeout(TIMEOUT, begin).await {
            Ok(watched) => watched.map_err(|error| format!("{}: {error}", self.name)),
            Err(_) => Err(format!("{}: no answer to `watch`", self.name)),
        }
    }

    /// Lists the server's keys and sums the sizes of their items per key prefix.
    pub(super) async fn contents(&self) -> Result<Contents, String> {
        let listed = async {
            let mut list = KeyList::begin(self.endpoint.connect(TIMEOUT).await?).await?;
            let mut contents = Contents::default();
            for _ in 0..LISTED_MAX {
                let Some(line) = list.next().await? else {
                    contents.is_whole = true;
                    break;
                };
                contents.add(&line);
            }
            Ok::<_, servers::key_list::InspectError>(contents)
        };
        match tokio::time::timeout(4 * TIMEOUT, listed).await {
            Ok(listed) => listed.map_err(|error| format!("{} does not list its keys: {error}", self.name)),
            Err(_) => Err(format!("{} does not list its keys in time", self.name)),
        }
    }
}

/// The bytes of a server's items, and of those that were read since they were stored.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// For each key prefix: bytes stored, and bytes read since being stored. The empty prefix covers all
    /// other keys.
    pub(super) prefixes: HashMap<String, (f64, f64)>,
    /// False if the server has more keys than the listing limit, so that only some were counted.
    pub(super) is_whole: bool,
}

impl Contents {
    fn add(&mut self, line: &[u8]) {
        let text = String::from_utf8_lossy(line);
        let size = text
            .split(' ')
            .find_map(|field| field.strip_prefix("size=")?.parse::<u32>().ok());
        let (Some(key), Some(size)) = (listed_key(line), size) else {
            return;
        };
        let mut prefix = prefix_of(&key);
        if self.prefixes.len() >= PREFIXES_MAX && !self.prefixes.contains_key(&prefix) {
            prefix.clear();
        }
        let (bytes, read) = self.prefixes.entry(prefix).or_default();
        *bytes += f64::from(size);
        *read += if text.contains(" fetch=yes") {
            f64::from(size)
        } else {
            0.0
        };
    }
}

pub(super) async fn stats(servers: &[Observed]) -> Result<Vec<Stats>, String> {
    try_join_all(servers.iter().map(Observed::stats)).await
}

/// Reads each server's statistics twice, `length` apart, and returns its state and the counters' increases.
pub(super) async fn look(servers: &[Observed], length: Duration) -> Result<Vec<Server>, String> {
    let before = stats(servers).await?;
    tokio::time::sleep(length).await;
    let both = stats(servers).await?.into_iter().zip(before).zip(servers);
    Ok(both
        .map(|((now, before), server)| now.since(&before, &server.name))
        .collect())
}

/// Limits of a recording: its duration, its number of requests and the fraction of keys that it covers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) length: Duration,
    pub(super) rows: usize,
    /// The fraction of the keys whose requests are recorded.
    pub(super) keep: f64,
}

/// The events and statistics collected from a fleet.
pub(super) struct Capture {
    /// One recording per server, in the order of `about.servers`. It is empty if the server was not watched.
    pub(super) recordings: Vec<Recording>,
    pub(super) about: About,
    pub(super) replicas: Replicas,
    pub(super) layout: Layout,
}

/// Records the servers that `is_watched` selects, until the time limit or until one has logged its share of
/// the request limit. The others only report statistics.
pub(super) async fn take(
    servers: &[Observed],
    is_watched: impl Fn(&Observed) -> bool,
    limits: Limits,
) -> Result<Capture, String> {
    let before = stats(servers).await?;
    let watched = servers.iter().map(|server| async {
        match is_watched(server) {
            true => server.watch().await.map(Some),
            false => Ok(None),
        }
    });
    let watched = try_join_all(watched).await?;
    let deletions: Vec<Option<bool>> = watched.iter().map(|one| Some(one.as_ref()?.deletions)).collect();
    let names = Names::keeping(limits.keep);
    let mut recordings: Vec<Recording> = servers.iter().map(|_| Recording::new(names.clone())).collect();
    let rows = (limits.rows / watched.iter().flatten().count().max(1)).max(1);
    let progress = progress("recording, ^C ends it earlier", limits.rows as u64);
    let all = recordings.iter_mut().zip(watched).zip(servers);
    let all = all.filter_map(|((recording, watched), server)| {
        Some(follow(recording, watched?.stream, rows, &progress, &server.name))
    });
    let ended = tokio::select! {
        ended = try_join_all(all) => ended.err(),
        () = tokio::time::sleep(limits.length) => None,
        _ = tokio::signal::ctrl_c() => None,
    };
    progress.finish_and_clear();
    if let Some(End::Closed(name)) = ended {
        return Err(format!("{name} closed the connection while it was watched"));
    }
    let after = stats(servers).await?;
    let described = after.iter().zip(&before).zip(servers).zip(deletions);
    let described = described.map(|(((after, before), server), deletions)| {
        let server = after.since(before, &server.name);
        Server {
            is_recorded: deletions.is_some(),
            hidden_deletes: if deletions == Some(false) {
                server.hidden_deletes
            } else {
                0.0
            },
            ..server
        }
    });
    let mut about = About {
        servers: described.collect(),
        hash: None,
        keep: limits.keep,
    };
    let replicas = leave_out_replicas(
        &mut recordings,
        about.servers.iter().all(|server| server.is_recorded),
    );
    count_only_clients(&mut about, &recordings);
    Ok(Capture {
        recordings,
        about,
        replicas,
        layout: match after.iter().all(|stats| stats.general.is_member) {
            true => Layout::Members,
            false => Layout::Apart,
        },
    })
}

/// Takes the routers' own lookups out of the servers' counters, unless they are too few to matter.
fn count_only_clients(about: &mut About, recordings: &[Recording]) {
    let sum = |of: fn(&Recording) -> u64| recordings.iter().map(of).sum::<u64>() as f64 / about.keep;
    let gets = sum(|one| one.gets);
    let hits = sum(|one| one.hits);
    if sum(|one| one.left_out) <= OWN_LOOKUPS_MAX * gets || gets == 0.0 {
        return;
    }
    let part = gets
        / about
            .sum(|server| if server.is_recorded { server.gets } else { 0.0 })
            .max(1.0);
    for server in &mut about.servers {
        server.gets = (server.gets * part).round();
        server.hits = (server.gets * hits / gets).round();
    }
}

impl Capture {
    pub(super) fn has_requests(&self) -> Result<(), String> {
        match self.recordings.iter().all(Recording::is_empty) {
            true => Err("no server told of a request; is there traffic?".to_owned()),
            false => Ok(()),
        }
    }

    /// Checks that the hash function `client` explains which servers the sampled keys were seen on, or
    /// detects one that does. Returns `None` if it stays unknown.
    pub(super) fn hash(&self, client: Option<HashKind>) -> Result<Option<HashKind>, String> {
        if self.replicas != Replicas::One {
            return Ok(client);
        }
        let names = self.about.servers.iter().map(|server| server.name.as_str());
        let samples = self.recordings.iter().map(|recording| &recording.sample[..]);
        Sightings(names.zip(samples).collect()).hash(client)
    }
}

/// A connection that streams `watch` events.
struct Watched {
    stream: BufReader<Box<dyn Stream>>,
    /// Whether the server supports `watch deletions`. memcached 1.6.18 and older do not.
    deletions: bool,
}

/// Why a recording stops before its time limit: it has enough requests, or a server closed the connection.
enum End<'a> {
    Full,
    Closed(&'a str),
}

/// Reads `watch` events until the connection closes or `rows` requests are recorded.
async fn follow<'a>(
    recording: &mut Recording,
    mut stream: BufReader<Box<dyn Stream>>,
    rows: usize,
    progress: &ProgressBar,
    name: &'a str,
) -> Result<(), End<'a>> {
    let mut line = Vec::new();
    let mut told = 0;
    while recording.len() < rows {
        line.clear();
        let read = (&mut stream)
            .take(LINE_LEN_MAX)
            .read_until(b'\n', &mut line)
            .await;
        if !read.is_ok_and(|len| len > 0) {
            return Err(End::Closed(name));
        }
        recording.hear(String::from_utf8_lossy(&line).trim_end());
        if recording.len() >= told + TOLD_ROWS {
            progress.inc((recording.len() - told) as u64);
            told = recording.len();
        }
    }
    Err(End::Full)
}
