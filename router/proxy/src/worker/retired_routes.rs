//! Detects whether requests still use a replaced route tree, without counting requests. Waiting handles and
//! tasks keep their part of the tree alive, and requests that were already sent are recognized by their send
//! time.

use std::rc::{Rc, Weak};

use servers::clock::Micros;

use crate::route::engine::{Handle, Route};

#[derive(Default)]
pub(super) struct RetiredRoutes {
    /// The handles of the current route tree, and those of earlier trees that requests may still use.
    current: Vec<Weak<dyn Route>>,
    earlier: Vec<Weak<dyn Route>>,
    /// When the worker first saw that no request uses a handle of an earlier route tree any more.
    left_at: Option<Micros>,
}

impl RetiredRoutes {
    /// Records that a route tree with these handles has replaced the current one.
    pub(super) fn replaced<'h>(&mut self, handles: impl Iterator<Item = &'h Handle>) {
        let before = std::mem::replace(&mut self.current, handles.map(Rc::downgrade).collect());
        self.earlier.extend(before);
        self.earlier.retain(|handle| handle.strong_count() > 0);
        self.left_at = None;
    }

    /// Whether all requests that started in an earlier tree have ended. `oldest` is the send time of the
    /// oldest request that awaits a server's reply.
    pub(super) fn old_requests_ended(&mut self, now: Micros, oldest: Option<Micros>) -> bool {
        self.earlier.retain(|handle| handle.strong_count() > 0);
        if !self.earlier.is_empty() {
            return false;
        }
        let left_at = *self.left_at.get_or_insert(now);
        oldest.is_none_or(|sent_at| sent_at > left_at)
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::{Micros, RetiredRoutes};
    use crate::route::pool::null;

    #[test]
    fn a_tree_is_dropped_when_its_requests_have_ended() {
        let mut trees = RetiredRoutes::default();
        let (first, second) = (null::handle(), null::handle());
        trees.replaced([&first].into_iter());
        let waits = Rc::clone(&first);
        trees.replaced([&second].into_iter());
        drop(first);
        assert!(
            !trees.old_requests_ended(Micros(1), None),
            "a handle waits for a child"
        );
        drop(waits);
        assert!(
            !trees.old_requests_ended(Micros(2), Some(Micros(2))),
            "it may have sent that"
        );
        assert!(!trees.old_requests_ended(Micros(3), Some(Micros(1))));
        assert!(
            trees.old_requests_ended(Micros(4), Some(Micros(3))),
            "sent by the tree in use"
        );
        assert!(trees.old_requests_ended(Micros(5), None));
    }
}
