//! A client that sends a test's own requests, and checks nothing.

use std::time::Duration;

use host::simulation::{Stream, connect, elapsed};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::router::PORT;
use super::world::World;

pub(super) struct Talk(BufReader<Stream>);

impl Talk {
    pub(super) async fn with(world: &World, router: usize) -> Self {
        let address = (world.routers[router].machine.address(), PORT);
        Self(BufReader::new(connect(address.into()).await.unwrap()))
    }

    /// Closes the sending side.
    pub(super) async fn shut_down(&mut self) {
        self.0.shutdown().await.unwrap();
    }

    /// Returns the lines of one reply. After `timeout` it returns none, and replaces the connection by one to this router.
    pub(super) async fn ask_within(
        &mut self,
        timeout: Duration,
        request: &str,
        (world, router): (&World, usize),
    ) -> Vec<String> {
        if let Ok((lines, _)) = tokio::time::timeout(timeout, self.ask(request, 1)).await {
            return lines;
        }
        self.shut_down().await;
        *self = Self::with(world, router).await;
        Vec::new()
    }

    /// Returns the lines of `replies` replies, and how long they took. `~` ends a line.
    pub(super) async fn ask(&mut self, requests: &str, mut replies: usize) -> (Vec<String>, Duration) {
        let began = elapsed();
        let mut lines = Vec::<String>::new();
        self.0
            .write_all(requests.replace('~', "\r\n").as_bytes())
            .await
            .unwrap();
        while replies > 0 {
            let mut line = String::new();
            assert!(self.0.read_line(&mut line).await.unwrap() > 0);
            let follows_header = lines.last().is_some_and(|last| last.starts_with("VALUE"));
            replies -= usize::from(!line.starts_with("VALUE") && !follows_header);
            lines.push(line.trim_end().to_owned());
        }
        (lines, elapsed() - began)
    }
}
