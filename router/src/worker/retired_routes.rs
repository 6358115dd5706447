//! Whether requests still go by a route tree that is not in use any more. Nobody counts requests for it: handles that wait,
//! and tasks, keep their part of the tree alive, and what they sent last is known to be under way.

use std::rc::{Rc, Weak};

use servers::clock::Micros;

use crate::route::engine::{Handle, Route};

#[derive(Default)]
pub(super) struct RetiredRoutes {
    /// The handles in use, and those of earlier trees that requests may wait in.
    current: Vec<Weak<dyn Route>>,
    earlier: Vec<Weak<dyn Route>>,
    /// When it was found that nobody waits in an earlier one.
    left_at: Option<Micros>,
}

impl RetiredRoutes {
    /// Another tree, made of these, has taken the place of the one in use.
    pub(super) fn replaced<'h>(&mut self, handles: impl Iterator<Item = &'h Handle>) {
        let before = std::mem::replace(&mut self.current, handles.map(Rc::downgrade).collect());
        self.earlier.extend(before);
        self.earlier.retain(|handle| handle.strong_count() > 0);
        self.left_at = None;
    }

    /// Whether all requests have ended that began by an earlier tree; `oldest` is when the oldest was sent of those that wait
    /// for a server.
    pub(super) fn are_left(&mut self, now: Micros, oldest: Option<Micros>) -> bool {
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
    fn a_tree_is_left_when_nobody_waits_in_it_or_for_what_it_sent() {
        let mut trees = RetiredRoutes::default();
        let (first, second) = (null::handle(), null::handle());
        trees.replaced([&first].into_iter());
        let waits = Rc::clone(&first);
        trees.replaced([&second].into_iter());
        drop(first);
        assert!(!trees.are_left(Micros(1), None), "a handle waits for a child");
        drop(waits);
        assert!(
            !trees.are_left(Micros(2), Some(Micros(2))),
            "it may have sent that"
        );
        assert!(!trees.are_left(Micros(3), Some(Micros(1))));
        assert!(
            trees.are_left(Micros(4), Some(Micros(3))),
            "sent by the tree in use"
        );
        assert!(trees.are_left(Micros(5), None));
    }
}
