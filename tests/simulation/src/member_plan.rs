//! The plan that a seed generates for a cluster of `hearth serve`: its machines, and what happens to them in turn.

use std::time::Duration;

use host::simulation::{Dice, Link};

use super::plan::End;

#[derive(Debug, Clone)]
pub(super) struct MemberPlan {
    pub seed: u64,
    pub members: usize,
    /// Whether the servers stage writes.
    pub stages: bool,
    pub join: Join,
    pub latency_max_ms: u64,
    pub events: Vec<MemberEvent>,
}

/// What `--join` has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Join {
    Addresses,
    Names,
    /// One name with the addresses of all machines.
    OneName,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct MemberEvent {
    pub what: Happening,
    pub victim: Victim,
    pub lasts: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Victim {
    Coordinator,
    /// The place among the running members, modulo their number.
    Other(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Happening {
    /// So many new machines boot at once.
    Join(usize),
    /// `hearth remove`, and the machine is switched off.
    Retire,
    /// The service restarts, and keeps its items.
    Restart,
    RestartAll,
    Reboot(End),
    PowerFailure,
    Reinstall,
    /// A new machine boots with the image of the last retired one, or else of the victim.
    Clone,
    NewAddress,
    /// So many machines restart, each at the address of the next. The last one gets that of the first.
    Exchange(usize),
    /// The same, but the last one gets a new address.
    Shift(usize),
    /// The service restarts while its disk is full.
    FullDisk,
    Pause,
    /// So many machines, but at most half, are cut off from the others: what they send, and what they get.
    Partition(usize, Link, Link),
    /// Only the links between two machines fail.
    BrokenLink(Link, Link),
    /// A machine crashes. While it is away, another one reboots.
    RebootInOutage,
}

impl MemberPlan {
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x3E3_BE2);
        let (members, latency_max_ms) = (dice.pick(&[3, 3, 3, 4, 5]), dice.pick(&[0, 0, 1, 3]));
        let join = dice.pick(&[Join::Addresses, Join::Names, Join::OneName]);
        let events = (0..=dice.below(3)).map(|_| {
            let several = 2 + dice.below(members - 1);
            let other = dice.below(members);
            let (there, back) = dice.pick(&[
                (Link::Holds, Link::Holds),
                (Link::Refuses, Link::Refuses),
                (Link::Holds, Link::Open),
                (Link::Open, Link::Holds),
            ]);
            let kinds = [
                Happening::Join(1 + dice.below(2)),
                Happening::Retire,
                Happening::Restart,
                Happening::RestartAll,
                Happening::Reboot(dice.pick(&[End::Orderly, End::Kill, End::PowerFailure])),
                Happening::PowerFailure,
                Happening::Reinstall,
                Happening::Clone,
                Happening::NewAddress,
                Happening::Exchange(several),
                Happening::Shift(several),
                Happening::FullDisk,
                Happening::Pause,
                Happening::Partition(1, there, back),
                Happening::Partition(1, there, back),
                Happening::Partition(2, there, back),
                Happening::BrokenLink(there, back),
                Happening::RebootInOutage,
            ];
            MemberEvent {
                what: dice.pick(&kinds),
                victim: dice.pick(&[Victim::Coordinator, Victim::Other(other)]),
                lasts: Duration::from_millis(dice.pick(&[100, 1500, 5000, 9000, 11_000, 20_000])),
            }
        });
        Self {
            seed,
            members,
            stages: super::stages::are_in_seed(seed),
            join,
            latency_max_ms,
            events: events.collect(),
        }
    }
}
