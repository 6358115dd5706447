//! The requests that wait for room in a server's [window](super::window). This module does no I/O.
//!
//! - Clients take turns, and each client's requests keep their order.
//! - Writes and the router's own reads go before the gets of clients. A get that fails costs one miss. A write that fails costs
//!   its item, and a step that fails wastes the earlier ones.
//! - A write of an unknown client overtakes nothing, and nothing overtakes it.

use std::collections::VecDeque;

use ahash::AHashMap;
use servers::clock::Micros;

use crate::wire::ids::ClientId;

/// How many bytes of urgent requests go before one byte of the others.
const URGENT_WEIGHT: isize = 16;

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
}

#[derive(Debug)]
pub(super) struct Queue<T> {
    lanes: AHashMap<Sender, Lane<T>>,
    /// The senders in the order in which they are served: those whose next request is a plain read, and the others.
    rotation: [VecDeque<Sender>; 2],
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
        let lanes = self
            .rotation
            .iter()
            .flatten()
            .filter_map(|sender| self.lanes.get(sender));
        lanes
            .flat_map(|lane| &lane.requests)
            .map(|(_, waiting)| &waiting.request)
    }

    pub(super) fn oldest(&self) -> Option<Micros> {
        let senders = self.rotation.iter().flatten();
        senders.filter_map(|sender| Some(self.of(*sender)?.2)).min()
    }

    pub(super) fn push(&mut self, sender: Sender, waiting: Waiting<T>) {
        if sender.is_none() && waiting.class == Class::Write {
            self.merge_lanes();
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
            }
        });
        self.barriers += usize::from(sender.is_none() && waiting.class == Class::Write);
        self.len += 1;
        self.len_bytes += waiting.len_bytes;
        lane.len_bytes += waiting.len_bytes;
        lane.requests.push_back((place, waiting));
    }

    /// Moves all requests to the lane without a client.
    fn merge_lanes(&mut self) {
        let mut all = Vec::new();
        for class in 0..self.rotation.len() {
            for sender in std::mem::take(&mut self.rotation[class]) {
                if sender.is_none() {
                    self.rotation[class].push_back(sender);
                } else if let Some(lane) = self.lanes.remove(&sender) {
                    self.len -= lane.requests.len();
                    self.len_bytes -= lane.len_bytes;
                    all.extend(lane.requests);
                }
            }
        }
        all.sort_unstable_by_key(|(place, _)| *place);
        all.into_iter().for_each(|request| self.append(None, request));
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
        let (class, place) = self.next_sender()?;
        let sender = self.rotation[class][place];
        let cost = cost_if_it_fits(&self.lanes.get(&sender)?.requests.front()?.1)?.cast_signed();
        self.read_credit = match (self.rotation[1 - class].is_empty(), class) {
            (true, _) => -cost,
            (false, 0) => self.read_credit - cost * URGENT_WEIGHT,
            (false, _) => self.read_credit + cost,
        };
        self.rotation[class].remove(place);
        let first = self.take_first(sender);
        self.requeue(sender);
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

    /// Removes the requests at the front of each lane for which `is_over` holds.
    pub(super) fn expire(&mut self, is_over: impl Fn(&Waiting<T>) -> bool) -> Vec<Waiting<T>> {
        let mut expired = Vec::new();
        for sender in std::mem::take(&mut self.rotation).into_iter().flatten() {
            while (self.lanes.get(&sender).and_then(|lane| lane.requests.front()))
                .is_some_and(|(_, first)| is_over(first))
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

    /// A word is a sender (`-` for none), `r` or `w`, and anything. A word's place is its time.
    fn queue(words: &'static str) -> Queue<&'static str> {
        let mut clients: Arena<(), ClientTag> = Arena::new();
        let ids = [(); 26].map(|()| clients.insert_with(|_| ()));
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
            );
        }
        queue
    }

    fn order(mut queue: Queue<&'static str>) -> String {
        let order = Vec::from_iter(std::iter::from_fn(|| {
            queue.pop(|_| Some(100)).map(|waiting| waiting.request)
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
        ] {
            assert_eq!(order(queue(arrivals)), expected);
        }
    }

    #[test]
    fn a_flood_of_writes_leaves_gets_a_share() {
        let arrivals = format!("{}br1 br2", "aw ".repeat(40)).leak();
        let order = order(queue(arrivals));
        assert!(order.ends_with("aw") && order.starts_with("aw"), "{order}");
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
