//! A simulated machine, and what can happen to its process.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::Wake;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::LocalSet;

use super::dice::Dice;
use super::disk_image::{DiskImage, DiskState};
use super::machine_state::{Machine, MachineState};
use super::own_clock::OwnClock;
use super::wakeups::Signal;
use super::world::{World, with};

impl Machine {
    /// Adds a machine to the simulation.
    pub fn new(name: &str) -> Self {
        with(|world| {
            let signal = Signal {
                is_set: AtomicBool::new(false),
                wakeups: Arc::clone(&world.wakeups),
            };
            let dice = Dice(world.dice.roll());
            world.machines.push(MachineState {
                name: name.to_owned(),
                dice,
                clock_ahead: Duration::ZERO,
                own_clock: None,
                disk: DiskImage::default(),
                disk_state: DiskState::Fine,
                tasks: None,
                signal: Arc::new(signal),
                process: 0,
                is_alive: false,
                has_power: true,
                is_paused: false,
                steps_left: None,
                names: std::collections::BTreeMap::new(),
            });
            Self(world.machines.len() - 1)
        })
    }

    /// The machine of the calling task.
    pub fn current() -> Self {
        with(|world| world.current)
    }

    pub fn name(self) -> String {
        self.state(|state| state.name.clone())
    }

    /// An address from the range that RFC 5737 reserves for examples.
    pub fn address(self) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, u8::try_from(self.0).unwrap_or(u8::MAX)).into()
    }

    fn state<T>(self, work: impl FnOnce(&mut MachineState) -> T) -> T {
        with(|world| work(&mut world.machines[self.0]))
    }

    /// Starts a simulated process that runs `main`. Kills the machine's previous process, and turns on the
    /// power.
    pub fn start(self, main: impl Future<Output = ()> + 'static) {
        self.start_with(|tasks| drop(tasks.spawn_local(main)));
    }

    pub(super) fn start_with(self, spawn: impl FnOnce(&LocalSet)) {
        let tasks = LocalSet::new();
        spawn(&tasks);
        with(|world| {
            world.kill(self);
            let state = &mut world.machines[self.0];
            state.tasks = Some(tasks);
            state.is_alive = true;
            state.has_power = true;
            state.process += 1;
            Arc::clone(&state.signal).wake();
            world.deliver_all();
        });
    }

    /// Adds a task to the machine's process. If the machine runs no process, the task is dropped.
    pub fn spawn(self, task: impl Future<Output = ()> + 'static) {
        if self == Self::current() {
            return drop(tokio::task::spawn_local(task));
        }
        if let Some(tasks) = self.state(|state| state.tasks.take()) {
            tasks.spawn_local(task);
            self.state(|state| {
                state.tasks = Some(tasks);
                Arc::clone(&state.signal).wake();
            });
        }
    }

    pub fn is_alive(self) -> bool {
        self.state(|state| state.is_alive)
    }

    /// Ends the process at once. The operating system closes its connections and keeps its files.
    pub fn kill(self) {
        with(|world| world.kill(self));
    }

    /// Kills the process in the middle of its work: when it has written `steps` more times, to the network or
    /// the disk.
    pub fn kill_after(self, steps: usize) {
        self.state(|state| state.steps_left = Some(steps));
    }

    /// Simulates a power loss: the process ends and its connections are not closed. Data that was not synced to
    /// the disk may be lost.
    pub fn cut_power(self) {
        with(|world| {
            world.machines[self.0].has_power = false;
            world.kill(self);
            let state = &mut world.machines[self.0];
            state.disk.lose_power(&mut state.dice);
        });
    }

    /// Stops the process, as SIGSTOP does. Its connections still receive bytes.
    pub fn pause(self) {
        self.state(|state| state.is_paused = true);
    }

    /// Stops the process and all its clocks, as when a host suspends a virtual machine.
    ///
    /// # Panics
    /// Unless the machine has [its own clocks](Self::use_own_clocks).
    pub fn suspend(self) {
        self.pause();
        self.state(|state| state.own_clock.as_mut().expect("its own clocks").is_stopped = true);
    }

    /// Ends a pause or a suspension.
    pub fn resume(self) {
        self.state(|state| {
            state.is_paused = false;
            if let Some(clock) = &mut state.own_clock {
                clock.is_stopped = false;
            }
        });
    }

    /// Gives the machine clocks that can stop. Call it before a process starts. The simulation then takes a step in
    /// each millisecond, so it is slower.
    pub fn use_own_clocks(self) {
        with(|world| world.machines[self.0].own_clock = Some(OwnClock::new(world.now)));
    }

    pub(super) fn own_clock(self) -> Option<Handle> {
        self.state(|state| state.own_clock.as_ref().map(OwnClock::handle))
    }

    /// Lets another machine's task look at this machine's process. If this machine has its own clocks, `look` reads
    /// those, because the process's times make sense only by them.
    pub fn inspect<T>(self, look: impl FnOnce() -> T) -> T {
        let Some(clock) = self.own_clock() else {
            return look();
        };
        let _entered = clock.enter();
        let caller = with(|world| std::mem::replace(&mut world.current, self));
        let seen = look();
        with(|world| world.current = caller);
        seen
    }

    /// Sets how far the machine's wall clock is ahead of the simulation's time.
    pub fn set_clock_ahead(self, ahead: Duration) {
        self.state(|state| state.clock_ahead = ahead);
    }

    /// Makes this machine's DNS server answer `name` with the address of `target`, for `ttl` at a time.
    pub fn set_name(self, name: &str, target: Self, ttl: Duration) {
        self.state(|state| state.names.insert(name.to_owned(), (target.address(), ttl)));
    }

    pub fn set_disk_state(self, disk_state: DiskState) {
        self.state(|state| state.disk_state = disk_state);
    }

    /// A snapshot of all files on the simulated machine's disk.
    pub fn disk_image(self) -> DiskImage {
        self.state(|state| state.disk.clone())
    }

    /// Replaces all files on the simulated machine's disk.
    pub fn set_disk_image(self, image: DiskImage) {
        self.state(|state| state.disk = image);
    }
}

impl World {
    pub(super) fn kill(&mut self, machine: Machine) {
        let state = &mut self.machines[machine.0];
        state.is_alive = false;
        state.is_paused = false;
        state.steps_left = None;
        self.ended.extend(state.tasks.take());
        self.close_sockets(machine);
    }

    /// Counts a write of the machine's process. Returns whether the process lives to finish it.
    pub(super) fn step(&mut self, machine: Machine) -> bool {
        match &mut self.machines[machine.0].steps_left {
            Some(0) => self.kill(machine),
            Some(left) => *left -= 1,
            None => {}
        }
        self.machines[machine.0].is_alive
    }
}
