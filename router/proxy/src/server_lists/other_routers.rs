//! Detects routers that share our servers but have a different server list. Without a coordinator, routers
//! change one after the other. While their lists differ, one may read a stale value for a key that another
//! has written elsewhere.
//!
//! Each router writes a line about itself into a small item on the servers, with a TTL of one minute:
//!
//! ```text
//! ROUTER UNIX_SECONDS LIST_VERSION LIST POOL=SERVERS POOL=SERVERS …
//! ```
//!
//! `LIST`, `POOL` and `SERVERS` are hashes of the whole server list, of a pool's name and of that pool's
//! servers. Each router keeps the others' lines when it writes its own.
//!
//! Two entries look like pools, as in the lines of 0.6.0. `0=PROCESS` has a hash of the name under which a
//! coordinator lists the router, or 0 without a coordinator. `1=1` says that the line came through another router.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use invalidation::own_items::{RESERVED, say_hello};
use placement::spooky64;
use servers::key_list::open;
use servers::plain::Connection;
use servers::server::Server;
use servers::tls::Tls;

use super::version;
use crate::route::pool::checked::PoolView;
use crate::route::tree::Config;

/// The key of the item in which routers record their server lists. A change of servers neither copies nor
/// deletes it.
const KEY: &str = "hearth.routers";
/// The TTL of the item `hearth.routers`, in seconds.
const TTL_SECONDS: u64 = 60;
/// Maximum age of a router's line in the item `hearth.routers`, allowing for clock skew between machines.
const LINE_SECONDS_MAX: u64 = 120;
/// The maximum number of router lines in the item `hearth.routers`, and of pools in one line.
const LINES_MAX: usize = 64;
const POOLS_MAX: usize = 32;
/// Maximum number of servers that store the item `hearth.routers`. All routers pick the same ones where their
/// server lists overlap.
const SERVERS_MAX: usize = 32;
/// A router whose differing server list has not been seen for this long is forgotten, because it may have
/// stopped.
const FORGET_AFTER: Duration = Duration::from_secs(180);

/// How often a router writes the item in one round, if other routers write it at the same time.
const TRIES_MAX: usize = 5;

/// The entries of a line that are no pools.
const PROCESS: u64 = 0;
const FORWARDED: u64 = 1;

pub(crate) fn fingerprint(text: &str) -> u64 {
    spooky64(text.as_bytes())
}

/// One router's line in the item `hearth.routers`, which describes the server lists that it uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Line {
    pub router: String,
    pub unix: u64,
    /// `None` if the line lacks that entry.
    pub process: Option<u64>,
    /// Whether the router is a client of another one, and not of the server that has the line.
    pub is_forwarded: bool,
    /// The version and the fingerprint of the list for `config get cluster`.
    pub version: u64,
    pub list: u64,
    /// Maps the fingerprint of each pool to the fingerprint of its server list.
    pools: BTreeMap<u64, u64>,
}

/// A fingerprint of a pool's key placement: its hash function, servers and weights.
fn servers(view: &PoolView) -> u64 {
    view.checksum().unwrap_or_else(|| {
        // In a replicated pool every server has every key, so the order of the servers does not matter.
        let names: BTreeSet<&str> = view
            .pool
            .servers
            .iter()
            .map(|server| server.name.as_str())
            .collect();
        fingerprint(&Vec::from_iter(names).join(" "))
    })
}

impl Line {
    /// Builds the line that the router named `router` writes into the item `hearth.routers`, to describe the
    /// server lists of `config`.
    pub(crate) fn of(config: &Config, (router, process): (&str, u64), version: u64, unix: u64) -> Self {
        let pools = config.pools.iter().take(POOLS_MAX);
        Self {
            router: router.to_owned(),
            unix,
            process: Some(process),
            is_forwarded: false,
            version,
            list: fingerprint(&version::listed(config)),
            pools: pools
                .map(|view| (fingerprint(&view.pool.name), servers(view)))
                .collect(),
        }
    }

    pub(super) fn read(line: &str) -> Option<Self> {
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let mut words = line.split(' ');
        let mut line = Self {
            router: words.next()?.to_owned(),
            unix: words.next()?.parse().ok()?,
            process: None,
            is_forwarded: false,
            version: words.next()?.parse().ok()?,
            list: hex(words.next()?)?,
            pools: words
                .map(|pool| {
                    let (name, servers) = pool.split_once('=')?;
                    Some((hex(name)?, hex(servers)?))
                })
                .collect::<Option<_>>()?,
        };
        line.process = line.pools.remove(&PROCESS);
        line.is_forwarded = line.pools.remove(&FORWARDED).is_some();
        Some(line)
    }

    fn written(&self) -> String {
        let process = self.process.iter().map(|process| (&PROCESS, process));
        let pools = process
            .chain(self.is_forwarded.then_some((&FORWARDED, &1)))
            .chain(&self.pools);
        let pools: String = pools
            .map(|(name, servers)| format!(" {name:x}={servers:x}"))
            .collect();
        format!(
            "{} {} {} {:x}{pools}",
            self.router, self.unix, self.version, self.list
        )
    }
}

/// Returns the new lines of the item `hearth.routers`: the recent lines of other routers, plus `own`.
fn merged(found: &[Line], own: &Line) -> Vec<Line> {
    let is_fresh =
        |line: &&Line| line.unix.abs_diff(own.unix) <= LINE_SECONDS_MAX && line.router != own.router;
    let mut lines: Vec<Line> = found.iter().filter(is_fresh).cloned().collect();
    lines.sort_by_key(|line| std::cmp::Reverse(line.unix));
    lines.truncate(LINES_MAX - 1);
    lines.push(own.clone());
    lines
}

/// Writes this router's line `own` into the item `hearth.routers` on a server, and returns the other routers'
/// lines. In these, `is_forwarded` means that only one of the two routers is a client of a router.
pub(crate) async fn exchange(server: &Server, own: &Line, tls: &Tls) -> io::Result<Vec<Line>> {
    let mut connection = open(server, tls).await?;
    match exchange_over(&mut connection, own).await? {
        Some(lines) => Ok(lines),
        None => {
            say_hello(&mut connection).await?;
            let own = Line {
                is_forwarded: true,
                ..own.clone()
            };
            let mut lines = exchange_over(&mut connection, &own).await?.unwrap_or_default();
            lines.iter_mut().for_each(|line| line.is_forwarded ^= true);
            Ok(lines)
        }
    }
}

/// Returns `None` if the server is a router that hides the item.
async fn exchange_over(connection: &mut Connection, own: &Line) -> io::Result<Option<Vec<Line>>> {
    let mut found = Vec::new();
    for tries_left in (0..TRIES_MAX).rev() {
        let cas;
        (found, cas) = read_item(connection).await?;
        let text: Vec<String> = merged(&found, own).iter().map(Line::written).collect();
        let text = text.join("\n");
        let item = format!("{KEY} 0 {TTL_SECONDS} {}", text.len());
        // Routers that start together must not overwrite each other's first line.
        let command = match cas {
            _ if tries_left == 0 => format!("set {item}"),
            None => format!("add {item}"),
            // The server keeps no cas uniques.
            Some(0) => format!("set {item}"),
            Some(cas) => format!("cas {item} {cas}"),
        };
        let request = format!("{command}\r\n{text}\r\n");
        connection.ask_for_lines(request.as_bytes()).await?;
        let reply = connection.line().await?;
        if reply == RESERVED.trim_end() {
            return Ok(None);
        }
        // If the store fails otherwise, for example on a full server, the next round retries.
        if !matches!(&reply[..], b"NOT_STORED" | b"EXISTS" | b"NOT_FOUND") {
            break;
        }
    }
    found.retain(|line| line.router != own.router && line.unix.abs_diff(own.unix) <= LINE_SECONDS_MAX);
    Ok(Some(found))
}

/// Returns the lines of the item, and its cas unique if it exists.
async fn read_item(connection: &mut Connection) -> io::Result<(Vec<Line>, Option<u64>)> {
    connection
        .ask_for_lines(format!("gets {KEY}\r\n").as_bytes())
        .await?;
    let header = connection.line().await?;
    let header = String::from_utf8_lossy(&header);
    if !header.starts_with("VALUE ") {
        return Ok((Vec::new(), None));
    }
    let cas = header.split(' ').nth(4).and_then(|cas| cas.parse().ok());
    let mut found = Vec::new();
    // An item that no router has written may have any length.
    for _ in 0..=LINES_MAX {
        let line = connection.line().await?;
        if line == "END" {
            return Ok((found, Some(cas.unwrap_or(0))));
        }
        found.extend(Line::read(&String::from_utf8_lossy(&line)));
    }
    Err(io::Error::other("the item has too many lines"))
}

/// Whether a server has the item `hearth.routers`, in which routers record their server lists.
pub async fn has_record(server: &Server, tls: &Tls) -> io::Result<bool> {
    let mut connection = open(server, tls).await?;
    connection
        .ask_for_lines(format!("get {KEY}\r\n").as_bytes())
        .await?;
    Ok(connection.line().await?.starts_with(b"VALUE "))
}

/// Returns the servers of `config` on which this router stores the item `hearth.routers`.
pub(crate) fn places(config: &Config) -> Vec<std::sync::Arc<Server>> {
    let servers = config.servers();
    let by_place: BTreeMap<_, _> = servers
        .map(|(_, server)| (fingerprint(&server.address.to_string()), server))
        .collect();
    by_place.into_values().take(SERVERS_MAX).cloned().collect()
}

/// When another router's differing server list for a pool was first and last seen.
#[derive(Debug, Clone, Copy)]
struct Difference {
    since: Instant,
    seen: Instant,
}

/// The other routers whose server lists differ from this router's.
#[derive(Debug, Default)]
pub(crate) struct Differences(BTreeMap<(String, u64), Difference>);

impl Differences {
    /// Compares the server lists that other routers have recorded with this router's, and remembers the
    /// differences.
    pub(crate) fn record(&mut self, own: &Line, others: &[Line], now: Instant) {
        for other in others {
            for (pool, servers) in &own.pools {
                let place = (other.router.clone(), *pool);
                match other.pools.get(pool) {
                    Some(theirs) if theirs != servers => {
                        let known = self.0.entry(place).or_insert(Difference {
                            since: now,
                            seen: now,
                        });
                        known.seen = now;
                    }
                    Some(_) | None => {
                        self.0.remove(&place);
                    }
                }
            }
        }
        self.0
            .retain(|(_, pool), known| own.pools.contains_key(pool) && now < known.seen + FORGET_AFTER);
    }

    /// Returns the fingerprints of the pools whose server lists have differed for longer than `rollout`, each
    /// with the routers that differ.
    fn lasting(&self, rollout: Duration, now: Instant) -> BTreeMap<u64, BTreeSet<&str>> {
        let mut lasting: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
        for ((router, pool), known) in &self.0 {
            if now >= known.since + rollout {
                lasting.entry(*pool).or_default().insert(router);
            }
        }
        lasting
    }

    /// Returns how many other routers have had a different server list for longer than `rollout`.
    pub(crate) fn routers(&self, rollout: Duration, now: Instant) -> usize {
        let lasting = self.lasting(rollout, now);
        lasting.values().flatten().collect::<BTreeSet<_>>().len()
    }

    /// A warning for each pool of `config` whose list has differed for longer than `rollout`.
    pub(crate) fn describe(&self, config: &Config, rollout: Duration, now: Instant) -> Vec<String> {
        let lasting = self.lasting(rollout, now);
        let pools = config.pools.iter().filter_map(|view| {
            let routers = lasting.get(&fingerprint(&view.pool.name))?;
            let routers: Vec<&str> = routers.iter().copied().collect();
            Some(format!(
                "pool {}: another list of servers is in use at {}. As long as the lists differ, clients may read stale values. Give all \
                 routers the same list. With --coordinator they change together",
                view.pool.name,
                routers.join(", ")
            ))
        });
        pools.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::slice::from_ref;
    use std::time::Duration;

    use servers::clock;

    use super::{Differences, FORGET_AFTER, LINES_MAX, Line, merged};

    fn line(router: &str, unix: u64, servers: u64) -> Line {
        Line {
            router: router.to_owned(),
            unix,
            process: Some(12),
            is_forwarded: false,
            version: 7,
            list: 0xab,
            pools: BTreeMap::from([(3, servers), (4, 20)]),
        }
    }

    #[test]
    fn a_line_is_read_as_it_was_written() {
        let line = line("web-1/5f", 1_800_000_000, 10);
        assert_eq!(line.written(), "web-1/5f 1800000000 7 ab 0=c 3=a 4=14");
        assert_eq!(Line::read(&line.written()), Some(line));
        for text in ["", "END", "a b c d", "a 1 1 zz", "a 1 1 1 x"] {
            assert_eq!(Line::read(text), None, "{text:?}");
        }
    }

    #[test]
    fn an_item_keeps_the_lines_of_routers_that_are_there() {
        let found = [line("old", 100, 1), line("other", 1000, 1), line("own", 1000, 1)];
        let told: Vec<String> = merged(&found, &line("own", 1010, 2))
            .iter()
            .map(|line| format!("{}@{}", line.router, line.unix))
            .collect();
        assert_eq!(told, ["other@1000", "own@1010"]);
        let many: Vec<Line> = (0..200)
            .map(|number| line(&format!("r{number}"), 1000, 1))
            .collect();
        assert_eq!(merged(&many, &line("own", 1000, 1)).len(), LINES_MAX);
    }

    #[test]
    fn lists_that_differ_for_longer_than_a_rollout_are_told() {
        let own = line("own", 1, 10);
        let rollout = Duration::from_secs(300);
        let mut differences = Differences::default();
        let began = clock::now();
        let mut record = |other: &[Line], seconds: u64| {
            let now = began + Duration::from_secs(seconds);
            differences.record(&own, other, now);
            differences.routers(rollout, now)
        };
        let same = line("a", 1, 10);
        let differs = line("b", 1, 11);
        assert_eq!(record(&[same.clone(), differs.clone()], 0), 0, "a rollout");
        assert_eq!(record(from_ref(&differs), 150), 0);
        assert_eq!(record(from_ref(&differs), 300), 1, "it takes too long");
        assert_eq!(record(&[line("b", 1, 10)], 310), 0, "it has caught up");
        assert_eq!(record(from_ref(&differs), 320), 0, "it counts anew");
        assert_eq!(record(&[], 320 + FORGET_AFTER.as_secs()), 0, "the router is gone");
        assert_eq!(record(&[differs], 700), 0);
    }
}
