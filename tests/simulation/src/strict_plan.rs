//! The plans of faults that go beyond a short outage of one member of three, or beyond its documented limits.

use std::time::Duration;

use host::simulation::{Dice, Link};

use super::member_plan::Victim;
use super::outage_plan::{Clients, Outage, OutagePlan, Standard};
use super::plan::End;

/// A path with this MTU passes polls, locks and counters, but no session.
const SMALL_MTU: Link = Link::HoldsOver(1400);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The link between two of three members fails in both directions.
    BrokenLink,
    OneWayLink,
    /// One machine's link drops large packets.
    WrongMtu,
    /// The link of a cluster of two fails.
    TwoMembers,
    /// The link between two racks with two members each fails.
    TwoRacks,
    /// Of two stopped members, the one that has stopped first starts first.
    EarlierStartsFirst,
    StoppedClocks,
    RevertedSnapshot,
    /// Two of three members pause.
    TwoStall,
    /// One of three members crashes, and no client of the others may time out.
    Crash,
    /// A network that rejects connections fails several times, before the replicas are refilled.
    RejectingFlaps,
}

impl Fault {
    pub(super) const ALL: [Self; 11] = [
        Self::BrokenLink,
        Self::OneWayLink,
        Self::WrongMtu,
        Self::TwoMembers,
        Self::TwoRacks,
        Self::EarlierStartsFirst,
        Self::StoppedClocks,
        Self::RevertedSnapshot,
        Self::TwoStall,
        Self::Crash,
        Self::RejectingFlaps,
    ];

    pub(super) fn plan(self, seed: u64) -> OutagePlan {
        let mut dice = Dice(seed ^ 0x0057_21C7);
        let members = match self {
            Self::TwoMembers | Self::EarlierStartsFirst => 2,
            Self::TwoRacks => 4,
            _ => 3,
        };
        let other = Victim::Other(dice.below(members));
        OutagePlan {
            seed,
            members,
            stages: super::stages::are_in_seed(seed),
            latency_max_ms: dice.pick(&[1, 3, 3]),
            victim: dice.pick(&[Victim::Coordinator, other]),
            outage: self.outage(&mut dice),
            clients: Clients::Dalli,
            standard: Standard::Strict,
        }
    }

    fn outage(self, dice: &mut Dice) -> Outage {
        let lasts = Duration::from_millis(dice.pick(&[2000, 5000, 13_000])) + dice.millis_up_to(1000);
        let moment = Duration::from_millis(100) + dice.millis_up_to(500);
        let links = dice.pick(&[(Link::Holds, Link::Holds), (Link::Refuses, Link::Refuses)]);
        match self {
            Self::BrokenLink => Outage::BrokenLink { links, lasts },
            Self::OneWayLink => Outage::BrokenLink {
                links: dice.pick(&[(Link::Holds, Link::Open), (Link::Open, Link::Holds)]),
                lasts,
            },
            Self::WrongMtu => Outage::Cut {
                links: dice.pick(&[
                    (SMALL_MTU, SMALL_MTU),
                    (SMALL_MTU, Link::Open),
                    (Link::Open, SMALL_MTU),
                ]),
                lasts,
                gap: Duration::ZERO,
                times: 1,
            },
            Self::TwoMembers | Self::TwoRacks => Outage::Halves { links, lasts },
            Self::EarlierStartsFirst => Outage::LastToStop,
            Self::StoppedClocks => Outage::Suspension { lasts },
            Self::RevertedSnapshot => Outage::Revert { after: lasts },
            Self::TwoStall => Outage::TwoStall {
                lasts: Duration::from_secs(1) + dice.millis_up_to(2000),
            },
            Self::Crash => Outage::Crash {
                end: dice.pick(&[End::Kill, End::PowerFailure]),
                lasts,
            },
            Self::RejectingFlaps => Outage::Cut {
                links: (Link::Refuses, Link::Refuses),
                lasts: moment,
                gap: Duration::from_millis(100) + dice.millis_up_to(300),
                times: 3 + dice.below(2),
            },
        }
    }
}
