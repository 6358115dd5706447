//! The breadth-first search through all states of a model.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, Hash, Hasher};

/// What can be wrong with a design.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Fault {
    /// A server that is out of service still has a lease.
    Lease,
    /// No order of the writes explains a read.
    Stale,
    /// No order explains a reply, as for a lock with two holders, or an increment that is lost or counted twice.
    Reply,
    /// All servers are in service, but one can never open.
    Stuck,
}

/// An action, and two small numbers: who takes it, and where.
pub type Label = (&'static str, usize, usize);

/// A state that follows another, the action that leads to it, and what is wrong with it.
pub type Step<State> = (State, Label, Option<Fault>);

pub trait Model {
    type State: Copy + Hash;

    fn start(&mut self) -> Self::State;

    /// Adds all steps that are possible in `state` to `next`.
    fn steps(&mut self, state: &Self::State, next: &mut Vec<Step<Self::State>>);
}

/// States keep their numbers in few bytes.
pub fn narrow<T: TryFrom<usize>>(number: usize) -> T {
    T::try_from(number).ok().expect("a model is small")
}

/// The result of one or more searches.
#[derive(Default)]
pub struct Findings {
    pub states: usize,
    /// The first fault, and the shortest way to it.
    pub fault: Option<(Fault, Vec<Label>)>,
    /// What has failed, or else how far the search has got.
    pub note: String,
}

impl Findings {
    /// Searches one more model. Returns whether it has a fault.
    pub fn explore<M: Model>(&mut self, model: &mut M) -> bool {
        let start = model.start();
        let mut seen = HashSet::<u64, Fast>::default();
        seen.insert(Fast::default().hash_one(start));
        let mut queue = VecDeque::from([(start, 0)]);
        let mut origins = vec![Origin::new(0, ("start", 0, 0))];
        let mut next = Vec::new();
        while let Some((state, number)) = queue.pop_front() {
            model.steps(&state, &mut next);
            for (state, label, fault) in next.drain(..) {
                if let Some(fault) = fault {
                    self.states += seen.len();
                    self.fault = Some((fault, trace(&origins, number, label)));
                    return true;
                }
                if seen.insert(Fast::default().hash_one(state)) {
                    queue.push_back((state, narrow(origins.len())));
                    origins.push(Origin::new(number, label));
                }
            }
        }
        self.states += seen.len();
        false
    }
}

/// The step that has first led to a state. It is packed, because there are millions.
struct Origin {
    parent: u32,
    action: &'static str,
    who: u8,
    place: u8,
}

impl Origin {
    fn new(parent: u32, (action, who, place): Label) -> Self {
        Self {
            parent,
            action,
            who: narrow(who),
            place: narrow(place),
        }
    }
}

fn trace(origins: &[Origin], mut number: u32, last: Label) -> Vec<Label> {
    let mut labels = vec![last];
    while number != 0 {
        let origin = &origins[number as usize];
        labels.push((origin.action, origin.who.into(), origin.place.into()));
        number = origin.parent;
    }
    labels.reverse();
    labels
}

pub type Fast = BuildHasherDefault<Mixer>;

/// States are told apart by 64 bits of this hash.
#[derive(Default)]
pub struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u16(&mut self, word: u16) {
        self.write_u64(word.into());
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn write_u64(&mut self, word: u64) {
        let product = (self.0 ^ word)
            .wrapping_add(1)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ product >> 29;
    }
}
