//! Keeps the watches at another router open between two waits. A router stops waiting for each renewal of its session, and
//! HTTP can cancel a request only by closing its connection.

use std::fmt;
use std::pin::Pin;

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};

use super::store::{Revision, StoreError};

/// A router waits for fewer at once. The oldest is closed first.
const KEPT_MAX: usize = 8;

pub(super) type Request = Pin<Box<dyn Future<Output = Result<(), StoreError>> + Send>>;

/// What a watch waits for, and when it began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Subject {
    pub prefix: String,
    pub since: Revision,
    /// How often the router had failed by then. After a further failure, the connection may be dead too.
    pub failures: u64,
}

struct Kept {
    subject: Subject,
    /// The runtime that owns the socket.
    owner: runtime::Id,
    request: Request,
}

#[derive(Default)]
pub(super) struct Watches(Mutex<Vec<Kept>>);

impl fmt::Debug for Watches {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Watches({})", self.0.lock().len())
    }
}

/// Hands an unanswered watch back when its caller stops waiting.
struct Waiting<'w> {
    watches: &'w Watches,
    watch: Option<Kept>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(watch) = self.watch.take() {
            let mut kept = self.watches.0.lock();
            kept.insert(0, watch);
            kept.truncate(KEPT_MAX);
        }
    }
}

impl Watches {
    /// Goes on with a kept watch of `subject`, or else with the one that `begin` makes.
    pub(super) async fn wait(
        &self,
        subject: Subject,
        begin: impl FnOnce() -> Request,
    ) -> Result<(), StoreError> {
        let owner = Handle::current().id();
        let is_former = |kept: &mut Kept| kept.owner == owner && kept.subject.prefix == subject.prefix;
        let former = self.0.lock().extract_if(.., is_former).next();
        if let Some(former) = former
            && former.subject == subject
            && self.finish(former).await.is_ok()
        {
            return Ok(());
        }
        // A kept watch may have failed long ago, so only a new one shows whether the router answers.
        let request = begin();
        self.finish(Kept {
            subject,
            owner,
            request,
        })
        .await
    }

    async fn finish(&self, watch: Kept) -> Result<(), StoreError> {
        let mut waiting = Waiting {
            watches: self,
            watch: None,
        };
        let outcome = (&mut waiting.watch.insert(watch).request).await;
        waiting.watch = None;
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};

    use tokio::sync::oneshot;

    use super::{Request, StoreError, Subject, Watches};

    fn subject(since: u64, failures: u64) -> Subject {
        Subject {
            prefix: "/a/".to_owned(),
            since,
            failures,
        }
    }

    /// Polls a wait once, and then cancels it.
    async fn glance(
        watches: &Watches,
        subject: Subject,
        begin: impl FnOnce() -> Request,
    ) -> Option<Result<(), StoreError>> {
        tokio::select! {
            biased;
            outcome = watches.wait(subject, begin) => Some(outcome),
            () = ready(()) => None,
        }
    }

    #[tokio::test]
    async fn a_watch_is_sent_again_only_for_another_revision_or_after_a_failure() {
        let watches = Watches::default();
        let sent = Cell::new(0);
        for (since, failures, expected) in [(1, 0, 1), (1, 0, 1), (2, 0, 2), (2, 0, 2), (2, 1, 3)] {
            let begin = || -> Request {
                sent.set(sent.get() + 1);
                Box::pin(pending())
            };
            assert!(glance(&watches, subject(since, failures), begin).await.is_none());
            assert_eq!(sent.get(), expected);
        }
    }

    #[tokio::test]
    async fn a_change_between_two_waits_counts_and_a_failure_does_not() {
        for (outcome, is_reported) in [
            (Ok(()), true),
            (Err(StoreError::Unreachable(String::new())), false),
        ] {
            let watches = Watches::default();
            let (answer, answered) = oneshot::channel();
            let first = || -> Request { Box::pin(async { answered.await.unwrap() }) };
            assert!(glance(&watches, subject(1, 0), first).await.is_none());
            answer.send(outcome).unwrap();
            let second = glance(&watches, subject(1, 0), || Box::pin(pending())).await;
            assert_eq!(second.map(|outcome| outcome.is_ok()), is_reported.then_some(true));
        }
    }
}
