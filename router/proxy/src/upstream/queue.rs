//! The requests that wait for room in a server's [window](super::window). This module does no I/O.
//!
//! - Clients take turns, and each client's requests keep their order. A turn has room for the gets of a usual page.
//! - Writes and the router's own reads go before the gets of clients, because a write can hide its item while it lasts, and
//!   other writes of the key wait for it.
//! - A write of an unknown client overtakes nothing that its client may have sent before, and nothing overtakes it.
//! - Gets whose clients will [probably leave](super::client_timeout) go last.

use std::collections::VecDeque;
use std::ops::Range;

use ahash::AHashMap;
use servers::clock::Micros;

use crate::wire::ids::ClientId;

/// How many bytes of urgent requests go before one byte of the others.
const URGENT_WEIGHT: isize = 16;
/// A client's gets follow each other until they have cost this much. With a turn for each, a small multiget would wait for
/// the whole queue several times, and its client would time out after the server has done most of the work.
pub(crate) const TURN_BYTES: usize = 16 << 10;

/// Whose request waits. Background work of the router has no client.
pub(crate) type Sender = Option<ClientId>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    Read,
    /// A read of the router's own or a request for a turn, as a step of a request.
    Step,
    Write,
}

#[derive(Debug)]
pub(super) struct Waiting<T> {
    pub request: T,
    pub class: Class,
    pub len_bytes: usize,
    pub since: Micros,
}

#[derive(Debug)]
struct Lane<T> {
    /// Each request has its place in the order of arrival.
    requests: VecDeque<(u64, Waiting<T>)>,
    len_bytes: usize,
    /// The cost of the gets that were sent in its current turn.
    turn_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    lanes: AHashMap<Sender, Lane<T>>,
    /// The senders in the order in which they are served: those whose next request is a plain read, and the others.
    rotation: [VecDeque<Sender>; 2],
    /// The senders of plain reads that are served only while no other sender waits, the last one first.
    deferred: VecDeque<Sender>,
    /// While it is positive, plain reads go first.
    read_credit: isize,
    /// The writes in the lane without a client. That lane goes first while it has any.
    barriers: usize,
    arrivals: u64,
    len: usize,
    len_bytes: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            lanes: AHashMap::new(),
            rotation: Default::default(),
            deferred: VecDeque::new(),
            read_credit: 0,
            barriers: 0,
            arrivals: 0,
            len: 0,
            len_bytes: 0,
        }
    }
}

impl<T> Queue<T> {
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// How many requests of `sender` wait, their bytes, and since when.
    pub(super) fn of(&self, sender: Sender) -> Option<(usize, usize, Micros)> {
        let lane = self.lanes.get(&sender)?;
        Some((
            lane.requests.len(),
            lane.len_bytes,
            lane.requests.front()?.1.since,
        ))
    }

    /// All requests, those of each sender in their order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        let lanes = self.senders().filter_map(|sender| self.lanes.get(&sender));
        lanes
            .flat_map(|lane| &lane.requests)
            .map(|(_, waiting)| &waiting.request)
    }

    fn senders(&self) -> impl Iterator<Item = Sender> {
        self.rotation.iter().flatten().chain(&self.deferred).copied()
    }

    pub(super) fn oldest(&self) -> Option<Micros> {
        self.senders().filter_map(|sender| Some(self.of(sender)?.2)).min()
    }

    /// `may_write` says whether a client may have sent a write behind its reads.
    pub(super) fn push(&mut self, sender: Sender, waiting: Waiting<T>, may_write: impl Fn(ClientId) -> bool) {
        if sender.is_none() && waiting.class == Class::Write {
            self.merge_lanes(may_write);
        }
        self.arrivals += 1;
        self.append(sender, (self.arrivals, waiting));
    }

    fn append(&mut self, sender: Sender, (place, waiting): (u64, Waiting<T>)) {
        let lane = self.lanes.entry(sender).or_insert_with(|| {
            self.rotation[usize::from(waiting.class != Class::Read)].push_back(sender);
            Lane {
                requests: VecDeque::with_capacity(1),
                len_bytes: 0,
                turn_bytes: 0,
            }
        });
        self.barriers += usize::from(sender.is_none() && waiting.class == Class::Write);
        self.len += 1;
        self.len_bytes += waiting.len_bytes;
        lane.len_bytes += waiting.len_bytes;
        lane.requests.push_back((place, waiting));
    }

    /// Moves the requests that a write of an unknown client must follow to the lane without a client.
    fn merge_lanes(&mut self, may_write: impl Fn(ClientId) -> bool) {
        let mut all = Vec::new();
        let [reads, others] = &mut self.rotation;
        for senders in [reads, others, &mut self.deferred] {
            senders.retain(|sender| {
                let (Some(client), Some(lane)) = (sender, self.lanes.get(sender)) else {
                    return true;
                };
                let only_reads = lane
                    .requests
                    .iter()
                    .all(|(_, waiting)| waiting.class == Class::Read);
                if only_reads && !may_write(*client) {
                    return true;
                }
                self.len -= lane.requests.len();
                self.len_bytes -= lane.len_bytes;
                all.extend(
                    self.lanes
                        .remove(sender)
                        .into_iter()
                        .flat_map(|lane| lane.requests),
                );
                false
            });
        }
        all.sort_unstable_by_key(|(place, _)| *place);
        all.into_iter().for_each(|request| self.append(None, request));
    }

    /// Lets the clients go last whose next request is a plain read that has arrived in the time `hopeless`. Those that no
    /// longer are such clients go first.
    pub(super) fn defer(&mut self, hopeless: &Range<Micros>) {
        let mut readers = std::mem::take(&mut self.deferred);
        readers.append(&mut self.rotation[0]);
        for sender in readers {
            if sender.is_some()
                && self
                    .of(sender)
                    .is_some_and(|(.., since)| hopeless.contains(&since))
            {
                self.deferred.push_back(sender);
            } else {
                self.rotation[0].push_back(sender);
            }
        }
    }

    /// The class and the place of the sender who is next.
    fn next_sender(&self) -> Option<(usize, usize)> {
        if self.barriers > 0 {
            let place = |class: usize| Some((class, self.rotation[class].iter().position(Option::is_none)?));
            return place(1).or_else(|| place(0));
        }
        let is_urgent =
            !self.rotation[1].is_empty() && (self.read_credit <= 0 || self.rotation[0].is_empty());
        (self.len > 0).then_some((usize::from(is_urgent), 0))
    }

    /// Removes the next request if `cost_if_it_fits` returns its cost.
    pub(super) fn pop(
        &mut self,
        cost_if_it_fits: impl FnOnce(&Waiting<T>) -> Option<usize>,
    ) -> Option<Waiting<T>> {
        if self.rotation.iter().all(VecDeque::is_empty) {
            self.rotation[0].extend(self.deferred.pop_back());
        }
        let (class, place) = self.next_sender()?;
        let sender = self.rotation[class][place];
        let lane = self.lanes.get_mut(&sender)?;
        let cost = cost_if_it_fits(&lane.requests.front()?.1)?;
        lane.turn_bytes += cost;
        let reads_on = (lane.requests.get(1)).is_some_and(|(_, next)| next.class == Class::Read);
        let keeps_turn = class == 0 && reads_on && lane.turn_bytes < TURN_BYTES;
        if !keeps_turn {
            lane.turn_bytes = 0;
        }
        let cost = cost.cast_signed();
        self.read_credit = match (self.rotation[1 - class].is_empty(), class) {
            (true, _) => -cost,
            (false, 0) => self.read_credit - cost * URGENT_WEIGHT,
            (false, _) => self.read_credit + cost,
        };
        let first = self.take_first(sender);
        if !keeps_turn {
            self.rotation[class].remove(place);
            self.requeue(sender);
        }
        first
    }

    fn take_first(&mut self, sender: Sender) -> Option<Waiting<T>> {
        let lane = self.lanes.get_mut(&sender)?;
        let (_, waiting) = lane.requests.pop_front()?;
        lane.len_bytes -= waiting.len_bytes;
        self.len -= 1;
        self.len_bytes -= waiting.len_bytes;
        self.barriers -= usize::from(sender.is_none() && waiting.class == Class::Write);
        Some(waiting)
    }

    /// Puts a sender back into the rotation.
    fn requeue(&mut self, sender: Sender) {
        match self.lanes.get(&sender).and_then(|lane| lane.requests.front()) {
            Some((_, next)) => self.rotation[usize::from(next.class != Class::Read)].push_back(sender),
            None => drop(self.lanes.remove(&sender)),
        }
    }

    /// Removes those requests of a client that has left for which `is_needless` holds.
    pub(super) fn abandon(&mut self, client: ClientId, is_needless: impl Fn(&T) -> bool) -> Vec<Waiting<T>> {
        let sender = Some(client);
        let Some(lane) = self.lanes.get_mut(&sender) else {
            return Vec::new();
        };
        let mut removed = Vec::new();
        for (place, waiting) in std::mem::take(&mut lane.requests) {
            if is_needless(&waiting.request) {
                lane.len_bytes -= waiting.len_bytes;
                self.len_bytes -= waiting.len_bytes;
                self.len -= 1;
                removed.push(waiting);
            } else {
                lane.requests.push_back((place, waiting));
            }
        }
        if !removed.is_empty() {
            let [reads, others] = &mut self.rotation;
            for senders in [&mut self.deferred, others, reads] {
                if let Some(place) = senders.iter().position(|other| *other == sender) {
                    senders.remove(place);
                    break;
                }
            }
            self.requeue(sender);
        }
        removed
    }

    /// Removes the requests at the front of each lane for which `is_over` holds. No client is deferred afterwards.
    pub(super) fn expire(&mut self, is_over: impl Fn(&Waiting<T>) -> bool) -> Vec<Waiting<T>> {
        let mut expired = Vec::new();
        let deferred = std::mem::take(&mut self.deferred);
        for sender in deferred
            .into_iter()
            .chain(std::mem::take(&mut self.rotation).into_iter().flatten())
        {
            while let Some(lane) = self.lanes.get(&sender)
                && let Some((_, first)) = lane.requests.front()
                && is_over(first)
            {
                expired.extend(self.take_first(sender));
            }
            self.requeue(sender);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::arena::Arena;
    use crate::wire::ids::ClientTag;

    fn ids() -> [ClientId; 26] {
        let mut clients: Arena<(), ClientTag> = Arena::new();
        [(); 26].map(|()| clients.insert_with(|_| ()))
    }

    /// A word is a sender (`-` for none), `r` or `w`, and anything. A word's place is its time. The sender `z` never writes.
    fn queue(words: &'static str) -> Queue<&'static str> {
        let ids = ids();
        let mut queue = Queue::default();
        for (time, word) in (0..).zip(words.split(' ')) {
            let sender = word.as_bytes()[0]
                .checked_sub(b'a')
                .map(|place| ids[usize::from(place)]);
            let class = if &word[1..2] == "r" {
                Class::Read
            } else {
                Class::Write
            };
            queue.push(
                sender,
                Waiting {
                    request: word,
                    class,
                    len_bytes: 10,
                    since: Micros(time),
                },
                |client| client != ids[25],
            );
        }
        queue
    }

    fn order(queue: Queue<&'static str>) -> String {
        order_at_cost(queue, TURN_BYTES)
    }

    fn order_at_cost(mut queue: Queue<&'static str>, cost: usize) -> String {
        let order = Vec::from_iter(std::iter::from_fn(|| {
            queue.pop(|_| Some(cost)).map(|waiting| waiting.request)
        }));
        assert_eq!((queue.len(), queue.len_bytes(), queue.oldest()), (0, 0, None));
        order.join(" ")
    }

    #[test]
    fn clients_take_turns_and_keep_their_own_order() {
        for (arrivals, expected) in [
            ("ar1 ar2 ar3 br1 cr1 br2", "ar1 br1 cr1 ar2 br2 ar3"),
            ("ar1 aw2 br1 cr1", "ar1 aw2 br1 cr1"),
            ("ar1 br1 cw1", "cw1 ar1 br1"),
            ("ar1 ar2 br1 -w1 cw1 ar3", "ar1 ar2 br1 -w1 cw1 ar3"),
            ("zr1 ar1 -w1", "ar1 -w1 zr1"),
        ] {
            assert_eq!(order(queue(arrivals)), expected);
        }
    }

    #[test]
    fn small_gets_of_one_client_share_a_turn() {
        let arrivals = "ar1 ar2 ar3 ar4 br1 br2 cr1";
        assert_eq!(
            order_at_cost(queue(arrivals), TURN_BYTES.div_ceil(3)),
            "ar1 ar2 ar3 br1 br2 cr1 ar4"
        );
    }

    #[test]
    fn a_flood_of_writes_leaves_gets_a_share() {
        let arrivals = format!("{}br1 br2", "aw ".repeat(40)).leak();
        let order = order(queue(arrivals));
        assert!(order.ends_with("aw") && order.starts_with("aw"), "{order}");
    }

    #[test]
    fn hopeless_gets_go_last_until_their_clients_have_outstayed_the_others() {
        let arrivals = "ar1 br1 cr1 dr1 ew1";
        let mut deferred = queue(arrivals);
        deferred.defer(&(Micros(0)..Micros(2)));
        assert_eq!(order(deferred), "ew1 cr1 dr1 br1 ar1");
        let mut later = queue(arrivals);
        later.defer(&(Micros(0)..Micros(2)));
        later.defer(&(Micros(1)..Micros(3)));
        assert_eq!(order(later), "ew1 ar1 dr1 cr1 br1");
    }

    #[test]
    fn a_client_that_has_left_keeps_only_its_writes() {
        let mut queue = queue("ar1 br1 aw2 ar3 cr1");
        queue.defer(&(Micros(0)..Micros(2)));
        let removed = [0, 1].map(|client| queue.abandon(ids()[client], |word| &word[1..2] == "r").len());
        assert_eq!((removed, queue.len()), ([2, 1], 2));
        assert_eq!(
            queue.expire(|waiting| waiting.class == Class::Write)[0].request,
            "aw2"
        );
        assert_eq!(order(queue), "cr1");
    }

    #[test]
    fn old_requests_expire_and_the_others_keep_their_turns() {
        let mut queue = queue("ar1 br1 ar2 cr1 br2");
        let expired = queue.expire(|waiting| waiting.since < Micros(3));
        assert_eq!(
            Vec::from_iter(expired.iter().map(|waiting| waiting.request)),
            ["ar1", "ar2", "br1"]
        );
        assert_eq!(queue.oldest(), Some(Micros(3)));
        assert_eq!(order(queue), "br2 cr1");
    }
}
