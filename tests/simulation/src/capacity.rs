//! What a simulated server can do in a second. All its connections share that.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use host::simulation::{Stream, elapsed};
use tokio::io::AsyncWriteExt as _;
use tokio::time::sleep;

/// Connections take turns on a link in pieces of this size.
const PACKET_BYTES: usize = 1500;
/// No other request is as long as the store of a page.
const PAGE_MIN_BYTES: usize = 1500;
/// The keys whose values are counted.
pub(super) const PAGE: &str = "page:";

/// What limits a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Limit {
    #[default]
    Nothing,
    /// Each byte of a reply takes this long.
    Link(Duration),
    /// Each page takes this long, and its connection waits meanwhile.
    Processor(Duration),
}

#[derive(Debug, Default)]
pub(super) struct Capacity {
    pub limit: Cell<Limit>,
    /// While there is a limit, each byte of a page that is stored takes this long.
    pub stored_byte: Cell<Duration>,
    busy_until: Cell<Duration>,
    /// How many pages the server has begun to send.
    pub pages: Cell<u64>,
}

impl Capacity {
    /// Does the work for `len_bytes` that the server has just taken from a connection.
    pub(super) async fn receive(&self, len_bytes: usize) {
        if len_bytes >= PAGE_MIN_BYTES && self.limit.get() != Limit::Nothing {
            self.work(self.stored_byte.get() * u32::try_from(len_bytes).unwrap())
                .await;
        }
    }

    /// Sends the reply to one request, if the server has a limit. Returns false if it has none.
    pub(super) async fn send(&self, reply: &[u8], stream: &mut Stream) -> io::Result<bool> {
        let limit = self.limit.get();
        if limit == Limit::Nothing {
            return Ok(false);
        }
        let is_page = |line: &&[u8]| {
            line.starts_with(b"VALUE") && line.windows(PAGE.len()).any(|word| word == PAGE.as_bytes())
        };
        let pages = u32::try_from(reply.split(|byte| *byte == b'\n').filter(is_page).count()).unwrap();
        self.pages.update(|count| count + u64::from(pages));
        if let Limit::Processor(time) = limit
            && pages > 0
        {
            self.work(time * pages).await;
        }
        for packet in reply.chunks(PACKET_BYTES) {
            if let Limit::Link(time) = limit {
                self.work(time * u32::try_from(packet.len()).unwrap()).await;
            }
            stream.write_all(packet).await?;
        }
        Ok(true)
    }

    /// Timers count whole milliseconds, so shorter work is only added to the next.
    async fn work(&self, time: Duration) {
        const TICK: Duration = Duration::from_millis(1);
        let until = self.busy_until.get().max(elapsed().saturating_sub(TICK)) + time;
        self.busy_until.set(until);
        if until > elapsed() + TICK {
            sleep(until - elapsed() - TICK).await;
        }
    }
}
