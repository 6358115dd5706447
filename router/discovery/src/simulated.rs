//! Looks host names up in the simulation, as a task instead of a thread. The schedule of lookups is the shipped one.

use std::sync::Arc;

use servers::clock;
use tokio::sync::mpsc;

use crate::table::{Answer, Query};
use crate::{Command, EMPTY, Inner, LookupError, sleep_until};

/// Starts the task, which ends with the simulated process.
pub(crate) fn start(inner: &Arc<Inner>) -> mpsc::UnboundedSender<Command> {
    let inner = Arc::clone(inner);
    let (sender, mut commands) = mpsc::unbounded_channel();
    host::spawn(async move {
        loop {
            tokio::select! {
                biased;
                Some(command) = commands.recv() => if let Command::Want(queries) = command {
                    inner.want(&queries);
                },
                () = sleep_until(inner.due()) => {}
            }
            look_up_due(&inner);
        }
    });
    sender
}

pub(crate) fn look_up_due(inner: &Inner) {
    for query in inner.take_due() {
        let found = match &query {
            Query::Host(name) => host::simulation::look_up(name),
            Query::Members(_) => None,
        };
        let answer = found.map(|(ip, ttl)| (Answer::addresses(vec![ip]), clock::now() + ttl));
        let answer = answer.ok_or_else(|| LookupError::Unavailable(EMPTY.to_owned()));
        inner.record_answer(&query, answer);
    }
}
