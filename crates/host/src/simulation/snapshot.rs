//! A snapshot of a virtual machine, with its memory.
//!
//! Tasks cannot be copied. So the snapshot takes the process itself off the machine, and another process must stand in
//! for it until the revert.

use std::sync::Arc;
use std::task::Wake;

use tokio::task::LocalSet;

use super::disk_image::DiskImage;
use super::machine_state::Machine;
use super::own_clock::OwnClock;
use super::sockets::Backlog;
use super::world::with;

/// A process with its clocks, its ports and its disk.
pub struct Snapshot {
    machine: Machine,
    tasks: LocalSet,
    process: u64,
    clock: OwnClock,
    listeners: Vec<((Machine, u16), Backlog)>,
    disk: DiskImage,
}

impl Machine {
    /// Moves the machine's process into a snapshot, and resets its connections. The disk keeps its files.
    ///
    /// # Panics
    /// Unless the machine has [its own clocks](Self::use_own_clocks), and a process other than the caller.
    pub fn take_snapshot(self) -> Snapshot {
        with(|world| {
            let network = &mut world.network;
            for connection in 0..network.connections.len() {
                let sockets = &network.connections[connection];
                if sockets.iter().any(|socket| socket.machine == self) {
                    network.cut(connection);
                }
            }
            let listeners = network.listeners.extract_if(.., |(own, _), _| *own == self);
            let state = &mut world.machines[self.0];
            state.is_alive = false;
            Snapshot {
                machine: self,
                tasks: state.tasks.take().expect("a process"),
                process: state.process,
                clock: state.own_clock.take().expect("its own clocks"),
                listeners: listeners.collect(),
                disk: state.disk.clone(),
            }
        })
    }
}

impl Snapshot {
    /// Cuts the machine's power, and lets the snapshot's process go on. By its clocks, no time has passed.
    pub fn revert(mut self) {
        self.machine.cut_power();
        with(|world| {
            self.clock.skip(world.now);
            world.network.listeners.extend(self.listeners);
            let state = &mut world.machines[self.machine.0];
            state.tasks = Some(self.tasks);
            state.process = self.process;
            state.own_clock = Some(self.clock);
            state.disk = self.disk;
            state.is_alive = true;
            state.has_power = true;
            Arc::clone(&state.signal).wake();
            world.deliver_all();
        });
    }
}
