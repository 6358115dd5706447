//! What the simulation knows about each machine.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::LocalSet;

use super::dice::Dice;
use super::disk_image::{DiskImage, DiskState};
use super::own_clock::OwnClock;
use super::wakeups::Signal;

/// A machine with an address, a clock, a disk, and at most one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Machine(pub(super) usize);

pub(super) struct MachineState {
    pub(super) name: String,
    pub(super) dice: Dice,
    pub(super) clock_ahead: Duration,
    /// Without one, the machine has the simulation's clock.
    pub(super) own_clock: Option<OwnClock>,
    pub(super) disk: DiskImage,
    pub(super) disk_state: DiskState,
    /// The tasks of the machine's process. The scheduler takes them out while it runs them.
    pub(super) tasks: Option<LocalSet>,
    pub(super) signal: Arc<Signal>,
    /// How many processes the machine has started.
    pub(super) process: u64,
    pub(super) is_alive: bool,
    /// A machine without power does not even refuse connections.
    pub(super) has_power: bool,
    pub(super) is_paused: bool,
    /// The number of network or disk writes that are left until the simulated process crashes.
    pub(super) steps_left: Option<usize>,
    /// The answers of its DNS server, each with its time to live.
    pub(super) names: std::collections::BTreeMap<String, (std::net::IpAddr, Duration)>,
}

impl MachineState {
    pub(super) fn can_run(&self) -> bool {
        self.signal.is_set.load(Ordering::Relaxed) && !self.is_paused && self.tasks.is_some()
    }
}
