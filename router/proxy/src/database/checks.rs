//! Lets a worker check that the servers still have the markers of open misses. A router that has no backup of a lost
//! marker passes the late store, so the router that has one must remove the value.

use std::io;
use std::time::Duration;

use servers::clock;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::sleep;
use tracing::debug;

use super::deletes::Connect;
use super::markers::Markers;

const TICK: Duration = Duration::from_secs(1);
/// How many requests a tick sends while markers get lost. Otherwise it sends one.
const REQUESTS_MAX: usize = 32;
/// The handle `late_stores` takes a `touch` of the router itself as the request to check some markers.
const REQUEST: &[u8] = b"touch markers 0\r\n";

pub(super) async fn keep_checking(markers: &Markers, open: &Connect) {
    let is_due = || {
        let now = u64::try_from(clock::unix().as_millis()).unwrap_or(u64::MAX);
        markers.backups.lock().has_due(now)
    };
    let check = |lost: u64| async move {
        let mut connection = BufReader::new(open()?);
        for _ in 0..REQUESTS_MAX {
            connection.write_all(REQUEST).await?;
            connection.read_until(b'\n', &mut Vec::new()).await?;
            if !is_due() || markers.backups.lock().lost == lost {
                break;
            }
        }
        io::Result::Ok(())
    };
    loop {
        let lost = markers.backups.lock().lost;
        sleep(TICK).await;
        if is_due()
            && let Err(error) = check(lost).await
        {
            debug!(%error, "cannot check the markers: trying again");
        }
    }
}
