//! Waits for the items that memcached's key list leaves out: those in replies that it is sending, and those that were
//! just read.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::time::Duration;

use tokio::time::sleep;
use tracing::warn;

use crate::plain::Connection;
use crate::stats::ServerStats;

/// The pauses between the looks at a server's connections, in milliseconds. After the last one, the wait fails.
const PAUSES_MS: [u64; 12] = [5, 10, 20, 40, 80, 150, 300, 500, 1000, 1000, 1000, 1000];

/// memcached's thread for its queues sleeps for at most a second.
const READ_ITEMS_MOVE_WITHIN: Duration = Duration::from_millis(1200);
/// How often that thread is looked at, and how many times before the wait fails.
const MAINTAINER_TICK: Duration = Duration::from_millis(50);
const MAINTAINER_LOOKS_MAX: usize = 200;

/// Returns when the items that clients have read so far can be listed again. After its second read, an item waits for
/// memcached to move it to another queue, and no list has it meanwhile.
pub async fn wait_for_read_items() {
    // The simulated memcached has no such thread.
    #[cfg(feature = "simulation")]
    if host::simulation::is_running() {
        return;
    }
    sleep(READ_ITEMS_MOVE_WITHIN).await;
}

/// Like [`wait_for_read_items`], but certain. It returns when that thread has begun two rounds, and so has ended one.
pub async fn wait_for_maintainer(connection: &mut Connection) -> io::Result<()> {
    let mut begun = 0;
    let mut last = None;
    for _ in 0..MAINTAINER_LOOKS_MAX {
        let stats = ServerStats::ask(connection).await?;
        // A memcached without the thread hides no item.
        let Some(rounds) = stats.maintainer_rounds else {
            return Ok(());
        };
        // `stats reset` sets the count back.
        begun += last.replace(rounds).map_or(0, |last| rounds.saturating_sub(last));
        if begun >= 2 {
            return Ok(());
        }
        sleep(MAINTAINER_TICK).await;
    }
    Err(io::Error::other(
        "its key list leaves out items, because its LRU maintainer does not run",
    ))
}

/// Returns when each connection that is in the middle of a reply has been seen without one. Connections that begin a
/// reply later do not count, so the wait also ends on a busy server.
pub async fn wait_for_unsent_replies(connection: &mut Connection) -> io::Result<()> {
    #[cfg(feature = "simulation")]
    if host::simulation::is_running() {
        return Ok(());
    }
    let mut clients = receivers(connection).await?;
    let mut pauses = PAUSES_MS.into_iter();
    while let Some((_, client)) = clients.first() {
        let Some(pause) = pauses.next() else {
            warn!(
                client,
                "memcached does not list the items that a client is slow to read, so they cannot be deleted: stop that client"
            );
            return Err(io::Error::other(format!(
                "its key list leaves out the items that the client {client} is slow to read: stop that client"
            )));
        };
        sleep(Duration::from_millis(pause)).await;
        clients = &clients & &receivers(connection).await?;
    }
    Ok(())
}

/// The number and the address of each connection whose reply is not sent yet.
async fn receivers(connection: &mut Connection) -> io::Result<BTreeSet<(String, String)>> {
    let stats = match connection.stats_of(b"conns").await {
        // A server that refuses the command offers no other way to know.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => HashMap::new(),
        stats => stats?,
    };
    let sending = stats.iter().filter(|(_, state)| *state == "conn_mwrite");
    let numbers = sending.filter_map(|(name, _)| name.strip_suffix(":state"));
    let address = |number: &str| stats.get(&format!("{number}:addr")).cloned().unwrap_or_default();
    Ok(numbers
        .map(|number| (number.to_owned(), address(number)))
        .collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::{Connection, wait_for_maintainer};

    /// How many of these counts are read until the wait ends. The last one repeats.
    async fn looks(counts: &'static [u64]) -> Option<usize> {
        let (near, far) = tokio::io::duplex(1024);
        let server = tokio::spawn(async move {
            let mut far = BufReader::new(far);
            let mut looks = 0;
            while far.read_line(&mut String::new()).await.unwrap() > 0 {
                let count = counts.get(looks).or(counts.last());
                let stat = count.map(|count| format!("STAT lru_maintainer_juggles {count}\r\n"));
                far.write_all((stat.unwrap_or_default() + "END\r\n").as_bytes())
                    .await
                    .unwrap();
                looks += 1;
            }
            looks
        });
        let waited = wait_for_maintainer(&mut Connection::over(Box::new(near), Duration::from_secs(5))).await;
        waited.ok().and(server.await.ok())
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_ends_when_the_maintainer_has_begun_two_rounds() {
        assert_eq!(looks(&[7, 7, 8, 8, 9]).await, Some(5));
        assert_eq!(looks(&[7, 0, 1, 2]).await, Some(4));
        assert_eq!(looks(&[]).await, Some(1));
        assert_eq!(looks(&[7, 8]).await, None);
    }
}
