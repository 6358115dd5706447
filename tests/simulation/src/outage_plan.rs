//! The plan that a seed generates for short outages of one member, under sessions, locks and counters.

use std::time::Duration;

use host::simulation::{Dice, Link};

use super::member_plan::Victim;
use super::plan::End;

#[derive(Debug, Clone)]
pub(super) struct OutagePlan {
    pub seed: u64,
    pub members: usize,
    /// Whether the servers stage writes.
    pub stages: bool,
    pub latency_max_ms: u64,
    pub victim: Victim,
    pub outage: Outage,
    pub clients: Clients,
    pub standard: Standard,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Clients {
    /// They wait for each reply, and their values are small.
    Patient,
    /// As Ruby's Dalli does by default, they hang up after 1 s, and send the request once more 0.1 s later. Their
    /// sessions have 2 KB.
    Dalli,
}

/// What a run is judged by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standard {
    /// The limits in the manual excuse harms.
    Documented,
    /// A request may fail or miss, but no fault excuses a wrong reply or a lost session.
    Strict,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Outage {
    /// The machine loses its network so many `times`, with a gap in between. The links are those from it and to it.
    Cut {
        links: (Link, Link),
        lasts: Duration,
        gap: Duration,
        times: usize,
    },
    /// As in a live migration, its network returns a little after its processes.
    Pause {
        lasts: Duration,
        network_late: Duration,
    },
    Crash {
        end: End,
        lasts: Duration,
    },
    /// Its service stops a moment after those of all others, and starts again well after them.
    LastToStop,
    /// Only its links to and from one other machine fail.
    BrokenLink {
        links: (Link, Link),
        lasts: Duration,
    },
    /// The links between its half of the machines and the other half fail.
    Halves {
        links: (Link, Link),
        lasts: Duration,
    },
    /// It pauses together with another machine.
    TwoStall {
        lasts: Duration,
    },
    /// Its virtual machine is suspended, so its clocks stop too.
    Suspension {
        lasts: Duration,
    },
    /// Its virtual machine returns to a snapshot with memory, which was taken before the clients began.
    Revert {
        after: Duration,
    },
}

impl OutagePlan {
    pub(super) fn draw(seed: u64) -> Self {
        let mut dice = Dice(seed ^ 0x0007_A6E5);
        let members = dice.pick(&[2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 11]);
        let other = Victim::Other(dice.below(members));
        let lasts = Duration::from_millis(200) + dice.millis_up_to(4800);
        let links = dice.pick(&[
            (Link::Holds, Link::Holds),
            (Link::Holds, Link::Holds),
            (Link::Refuses, Link::Refuses),
            (Link::Holds, Link::Open),
            (Link::Open, Link::Holds),
        ]);
        let gap = Duration::from_millis(100) + dice.millis_up_to(1900);
        let cut = |times| Outage::Cut {
            links,
            lasts,
            gap,
            times,
        };
        let outage = match dice.below(12) {
            0..=3 => cut(1),
            4..=6 => cut(2 + dice.below(3)),
            7 | 8 => Outage::Pause {
                lasts,
                network_late: dice.millis_up_to(500),
            },
            9 | 10 => Outage::Crash {
                end: dice.pick(&[End::Kill, End::PowerFailure]),
                lasts,
            },
            _ => Outage::LastToStop,
        };
        Self {
            seed,
            members,
            stages: super::stages::are_in_seed(seed),
            latency_max_ms: dice.pick(&[1, 3, 3]),
            victim: dice.pick(&[Victim::Coordinator, other]),
            outage,
            clients: Clients::Patient,
            standard: Standard::Documented,
        }
    }
}
