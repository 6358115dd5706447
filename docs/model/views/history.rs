//! Checks that some order of the writes of one key explains all that clients have seen.
//!
//! A write that fails or stops may take effect once, at any later time.

use std::collections::{BTreeSet, HashMap};

use crate::explorer::{narrow, Fast};
use crate::mask::{bit, members, Mask};

pub const WRITES_MAX: usize = 3;

/// The digits are the writes that have made a value: 9 at the start, and 92 after write 2 has incremented it.
pub type Value = u16;
pub const NO_ITEM: Value = 0;
pub const FIRST_VALUE: Value = 9;

/// The reply to an `incr` is the new value.
pub type Reply = u16;
pub const UNCHANGED: Reply = 0;
const DONE: Reply = 1;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Kind {
    Set,
    Add,
    Incr,
    Delete,
    /// It stands for refills, read repair and the recovery of stages.
    Repair,
}

impl Kind {
    /// What one server would do with the write of this `number`: the new value, and the reply.
    pub fn effect(self, number: usize, base: Value) -> (Value, Reply) {
        let own = narrow::<Value>(number + 1);
        match self {
            Self::Set => (own, DONE),
            Self::Delete => (NO_ITEM, DONE),
            Self::Add if base == NO_ITEM => (own, DONE),
            Self::Incr if base != NO_ITEM => (base * 10 + own, base * 10 + own),
            Self::Add | Self::Incr | Self::Repair => (base, UNCHANGED),
        }
    }
}

/// What a client does or sees.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Event {
    Begin(usize),
    Reply(usize, Reply),
    Read(Value),
}

/// Whether the item may disappear without a write.
#[derive(Clone, Copy, PartialEq)]
pub enum Item {
    Stays,
    MayVanish,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct History {
    /// The possible orders, each as its last value and the replies of its writes.
    orders: BTreeSet<(Value, [Option<Reply>; WRITES_MAX])>,
    begun: Mask,
}

/// Stands for a history in a state. The default is the one in which nothing has happened.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct HistoryId(u32);

/// All histories that a search has met.
pub struct Histories {
    kinds: Vec<Kind>,
    item: Item,
    all: Vec<History>,
    ids: HashMap<History, HistoryId>,
    successors: HashMap<(HistoryId, Event), HistoryId, Fast>,
}

impl Histories {
    pub fn new(kinds: &[Kind], first: Value, item: Item) -> Self {
        let empty = History {
            orders: BTreeSet::from([(first, [None; WRITES_MAX])]),
            begun: 0,
        };
        Self {
            kinds: kinds.to_vec(),
            item,
            all: vec![empty],
            ids: HashMap::new(),
            successors: HashMap::default(),
        }
    }

    /// Adds an event to a history. Returns whether any order explains it.
    pub fn note(&mut self, id: &mut HistoryId, event: Event) -> bool {
        *id = match self.successors.get(&(*id, event)) {
            Some(successor) => *successor,
            None => self.add_successor(*id, event),
        };
        !self.all[id.0 as usize].orders.is_empty()
    }

    fn add_successor(&mut self, id: HistoryId, event: Event) -> HistoryId {
        let mut history = self.all[id.0 as usize].clone();
        match event {
            Event::Begin(write) => history.begun |= bit(write),
            Event::Reply(write, reply) => history
                .orders
                .retain(|(_, replies)| replies[write] == Some(reply)),
            Event::Read(read) => history.orders.retain(|(value, _)| *value == read),
        }
        self.extend_orders(&mut history);
        let successor = *self.ids.entry(history).or_insert_with_key(|history| {
            self.all.push(history.clone());
            HistoryId(narrow(self.all.len() - 1))
        });
        self.successors.insert((id, event), successor);
        successor
    }

    /// Adds the orders in which further writes that have begun take effect.
    fn extend_orders(&self, history: &mut History) {
        let mut work = Vec::from_iter(history.orders.iter().copied());
        while let Some((value, replies)) = work.pop() {
            let mut longer = Vec::new();
            if self.item == Item::MayVanish {
                longer.push((NO_ITEM, replies));
            }
            for write in members(history.begun).filter(|write| replies[*write].is_none()) {
                let (result, reply) = self.kinds[write].effect(write, value);
                let mut replies = replies;
                replies[write] = Some(reply);
                longer.push((result, replies));
            }
            work.extend(longer.into_iter().filter(|order| history.orders.insert(*order)));
        }
    }
}
