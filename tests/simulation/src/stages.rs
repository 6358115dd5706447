//! Whether the servers of a run stage writes and call for keep-alives, and how often they have done so.

use std::cell::Cell;
use std::fmt;

use host::simulation::Dice;
use protocol::stage::Answer;

/// Whether the servers of this seed stage writes. Three in four do. The others stand for nodes with `-M` or `-X`.
pub(super) fn are_in_seed(seed: u64) -> bool {
    !Dice(seed ^ 0x57A6E).one_in(4)
}

/// Whether the servers of this seed claim to be full, so that the routers send keep-alives. They evict nothing.
pub(super) fn seem_full_in(seed: u64) -> bool {
    Dice(seed ^ 0xF011).one_in(3)
}

/// What the servers have answered to the steps of staged writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct StageCounts {
    pub prepared: u64,
    /// The stages that a recovery has adopted.
    pub adopted: u64,
    /// The reads that have met a stage.
    pub awaited: u64,
    /// The requests for first hits, with which a round of keep-alives begins.
    pub keep_alives: u64,
}

/// What all servers of a run share.
#[derive(Debug, Default)]
pub(super) struct StageLog {
    /// Whether nodes show in their `stats` that they stage writes.
    pub is_on: bool,
    pub seem_full: Cell<bool>,
    pub counts: Cell<StageCounts>,
}

impl StageLog {
    pub(super) fn note_keep_alives(&self) {
        self.counts.update(|counts| StageCounts {
            keep_alives: counts.keep_alives + 1,
            ..counts
        });
    }

    /// Notes a server's reply to a request for a key's lease.
    pub(super) fn note(&self, reply: &[u8]) {
        let mut counts = self.counts.get();
        match Answer::decode(reply) {
            Answer::Staged { .. } => counts.prepared += 1,
            Answer::Adopted { .. } => counts.adopted += 1,
            Answer::Hidden { .. } => counts.awaited += 1,
            _ => {}
        }
        self.counts.set(counts);
    }
}

/// How far many runs have got into staged writes.
#[derive(Debug, Default)]
pub(super) struct Reach {
    runs: u64,
    with_stages: u64,
    with_waits: u64,
    with_recoveries: u64,
    with_keep_alives: u64,
    adopted: u64,
}

impl Reach {
    pub(super) fn add(&mut self, counts: StageCounts) {
        self.runs += 1;
        self.with_stages += u64::from(counts.prepared > 0);
        self.with_waits += u64::from(counts.awaited > 0);
        self.with_recoveries += u64::from(counts.adopted > 0);
        self.with_keep_alives += u64::from(counts.keep_alives > 0);
        self.adopted += counts.adopted;
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "of {} seeds, {} staged writes, gets met a stage in {}, and recoveries adopted {} stages in {}. {} sent keep-alives",
            self.runs,
            self.with_stages,
            self.with_waits,
            self.adopted,
            self.with_recoveries,
            self.with_keep_alives
        )
    }
}
