//! Runs several futures concurrently from a thread that has no runtime.

use std::io;

use tokio::runtime::{Builder, LocalOptions};
use tokio::task::JoinSet;

/// Runs all futures concurrently and blocks until it has all results.
pub fn run_all<T: 'static>(
    work: impl Iterator<Item = impl Future<Output = T> + 'static>,
) -> io::Result<Vec<T>> {
    let mut work = work.peekable();
    if work.peek().is_none() {
        return Ok(Vec::new());
    }
    let runtime = Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?;
    Ok(runtime.block_on(async {
        let mut tasks = JoinSet::new();
        for task in work {
            tasks.spawn_local(task);
        }
        tasks.join_all().await
    }))
}
