//! Holds a request back until memcached has deleted the old values of its keys, while a delete by prefix is pending.
//!
//! The request waits before it enters the routes, so to them it only arrives later. If the clearing fails, the ledger
//! still blocks the keys.

use std::rc::Rc;

use invalidation::Ack;
use protocol::Request;
use protocol::meta::KeyScratch;

use crate::route::engine::explanation::Explanation;
use crate::wire::ids::ClientId;
use crate::wire::request::{KeyRequest, Op, OwnedRequest, RequestRef};
use crate::worker::Core;
use crate::worker::sessions::flow::Hold;
use crate::worker::writes::acks::Waiter;

impl Core {
    /// Like [`Self::awaits_clearing`], for a request of the text protocol.
    #[cold]
    pub(super) fn request_awaits_clearing(&mut self, id: ClientId, request: &Request<'_>) -> bool {
        if let Request::Get(get) = request {
            return self.awaits_clearing(id, get.keys.into_iter().map(|key| key.as_bytes()));
        }
        KeyRequest::of(request)
            .is_some_and(|single| self.awaits_clearing(id, [single.key(&mut KeyScratch::new())]))
    }

    /// Whether the client must pause before its request for `keys`. It waits only once for each request.
    #[cold]
    pub(super) fn awaits_clearing<'k>(
        &mut self,
        id: ClientId,
        keys: impl IntoIterator<Item = &'k [u8]>,
    ) -> bool {
        let client = self.sessions.clients.get_mut(id);
        if client.is_none_or(|client| std::mem::take(&mut client.has_awaited_clearing)) {
            return false;
        }
        let ack = || self.ack_queue.ack_for(Waiter::Clearing(id));
        let clearing: usize = keys.into_iter().map(|key| self.clear(key, ack)).sum();
        if let Some(client) = self.sessions.clients.get_mut(id) {
            (0..clearing).for_each(|_| client.flow.hold(Hold::Clearing));
            client.has_awaited_clearing = clearing > 0;
        }
        clearing > 0
    }

    /// Has `key` cleared on the servers that its requests may reach. Returns how many acks were given out.
    #[cold]
    pub(super) fn clear(&self, key: &[u8], ack: impl Fn() -> Ack) -> usize {
        let ledger = &self.shared.invalidations;
        let may_change = self.config.key_changes.has_rewrite() || key.starts_with(b"/");
        if !may_change && !ledger.may_need_clearing(key) {
            return 0;
        }
        let plans = [Op::Get, Op::Set].map(|op| {
            let sample = Rc::new(OwnedRequest::sample(op, key));
            Explanation::of(&self.root, &RequestRef::from(&sample))
        });
        let [read, written] = plans.each_ref().map(Explanation::places);
        let places = read
            .iter()
            .chain(written.iter().filter(|place| !read.contains(place)));
        places
            .filter(|(server, key)| ledger.clear(server, key, &ack))
            .count()
    }
}
