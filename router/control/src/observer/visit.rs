//! A visit to one server. The observer, the health checks, the preview of a change, the forecast and the reasons of misses all read its
//! statistics here, so their figures mean the same. Each asks anew, because an earlier answer would hide a failure.

use std::io;
use std::time::Duration;

use servers::ServerStats;
use servers::figures::{bytes_in_slabs, discount_refused_flushes};
use servers::plain::{Connection, connection};
use servers::server::Server;
use servers::tls::Tls;

/// The most lines in one reply to `stats`.
const LINES_MAX: usize = 10_000;

/// A server's statistics, corrected where memcached's do not mean what their names suggest.
#[derive(Debug, Default)]
pub struct Reading {
    /// `flushes` is 0 if the server has refused them all.
    pub stats: ServerStats,
    /// The memory that holds items. It leaves out the values on the disk of a memcached with extstore.
    pub item_bytes_in_memory: Option<u64>,
}

impl Reading {
    /// The memory that counts against the server's limit, as the dashboard of a `cache-node` shows it.
    pub fn used_bytes(&self) -> Option<u64> {
        self.stats.allocated_bytes.max(self.item_bytes_in_memory)
    }
}

/// The connection of a visit. It may stay open for the next one.
pub struct Line {
    connection: Connection,
    /// Whether the server is known to have accepted a `flush_all`. That holds for as long as its process runs.
    has_flushed: bool,
}

impl Line {
    pub async fn open(server: &Server, tls: &Tls, timeout: Duration) -> io::Result<Self> {
        Ok(Self {
            connection: connection(server, tls, timeout).await?,
            has_flushed: false,
        })
    }

    /// Sends one or more `stats` commands. Call [`Self::reply`] for each.
    pub async fn ask(&mut self, commands: &[u8]) -> io::Result<()> {
        self.connection.ask_for_lines(commands).await
    }

    /// Passes each name and value of one reply to `each`. Fails with `Unsupported` if the server refuses the command.
    pub async fn reply(&mut self, mut each: impl FnMut(&str, &str)) -> io::Result<()> {
        for _ in 0..LINES_MAX {
            let line = match self.connection.buffered_line() {
                Some(line) => line,
                None => self.connection.line().await?,
            };
            if line == "END" {
                return Ok(());
            }
            let Some(stat) = line.strip_prefix(b"STAT ") else {
                break;
            };
            if let Some((name, value)) = str::from_utf8(stat).ok().and_then(|stat| stat.split_once(' ')) {
                each(name, value);
            }
        }
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads the general statistics.
    pub async fn read(&mut self) -> io::Result<Reading> {
        let mut stats = ServerStats::default();
        self.ask(b"stats\r\n").await?;
        self.reply(|name, value| stats.read_line(name, value)).await?;
        let item_bytes_in_memory = match stats.is_memcached_with_disk() {
            true => Some(bytes_in_slabs(&mut self.connection).await?),
            false => stats.item_bytes,
        };
        if !self.has_flushed {
            discount_refused_flushes(&mut self.connection, &mut stats).await;
            self.has_flushed = stats.flushes > 0;
        }
        Ok(Reading {
            stats,
            item_bytes_in_memory,
        })
    }
}
