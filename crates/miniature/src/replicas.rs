//! The router's rules for replicas: which one a get reads, read repair, and keep-alives. The miniatures and the
//! simulations of `loadtest` share them.
//!
//! Full servers evict on their own, so each read and each repair counts: a replica that is read stays in memory, and
//! takes the room of another key.

/// The share of gets that go to another replica than the first, if none is on the client's machine.
const READ_OTHERS: f64 = 0.03;
/// The share of gets of a local replica that also read the others twice, to keep them in memory.
const KEEP_ALIVE: f64 = 0.03;

/// The result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Nothing,
    Hit,
    /// A hit of an item whose read count was 0, which a `cache-node` reports to the routers.
    FirstHit,
}

/// The replicas of one key on the servers that are up. They are numbered from 0, in the order of the key's servers.
pub trait Replicas {
    fn count(&self) -> usize;

    /// Whether the replica's server is so full that routers send keep-alives.
    fn is_on_full_server(&self, replica: usize) -> bool;

    fn read(&mut self, replica: usize) -> Found;

    /// Stores the item that the replica `from` holds as the replica `to`.
    fn copy(&mut self, from: usize, to: usize);
}

/// A `cache-node` protects an item from its second read on. Returns whether the replica is there.
fn read_twice(replicas: &mut impl Replicas, replica: usize) -> bool {
    replicas.read(replica);
    replicas.read(replica) != Found::Nothing
}

fn repair(replicas: &mut impl Replicas, from: usize, to: usize) {
    if replicas.read(from) != Found::Nothing {
        replicas.copy(from, to);
    }
}

/// The keep-alive of a full pool, after a hit of the replica `hit`: reads the others twice, and repairs missing ones.
pub fn protect_others(replicas: &mut impl Replicas, hit: usize) {
    let all = 0..replicas.count();
    if all.len() < 2 || !all.clone().any(|replica| replicas.is_on_full_server(replica)) {
        return;
    }
    for other in all.filter(|replica| *replica != hit) {
        if !read_twice(replicas, other) {
            repair(replicas, hit, other);
            read_twice(replicas, other);
        }
    }
}

/// Reads a key, and returns whether the client gets a hit. `local` is the replica on the client's machine. `draw` returns
/// a random number from 0 to just below 1.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a share of a few replicas"
)]
pub fn get(replicas: &mut impl Replicas, local: Option<usize>, mut draw: impl FnMut() -> f64) -> bool {
    let count = replicas.count();
    let first = match local {
        Some(local) => local,
        None if count == 0 => return false,
        None if count > 1 && draw() < READ_OTHERS => 1 + (draw() * (count - 1) as f64) as usize,
        None => 0,
    };
    let mut others = (0..count).filter(|replica| *replica != first);
    let found = replicas.read(first);
    if found == Found::Nothing {
        // The second miss is final.
        let Some(second) = others.next() else { return false };
        if replicas.read(second) == Found::Nothing {
            return false;
        }
        repair(replicas, second, first);
        protect_others(replicas, second);
        return true;
    }
    if local.is_some() && draw() < KEEP_ALIVE {
        for other in others {
            if !read_twice(replicas, other) {
                repair(replicas, first, other);
            }
        }
    }
    if found == Found::FirstHit {
        protect_others(replicas, first);
    }
    true
}
