//! The state of the simulation of this thread, and the choice of what runs next.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::{Duration, Instant};

use tokio::task::LocalSet;

use super::Setup;
use super::dice::Dice;
use super::machine_state::{Machine, MachineState};
use super::own_clock::TICK;
use super::sockets::Network;
use super::wakeups::{Deferred, Wakeups};

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread runs a simulation.
#[inline]
pub fn is_running() -> bool {
    IS_RUNNING.get()
}

pub(super) fn with<T>(work: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| work(world.as_mut().expect("a simulation runs on this thread")))
}

pub(super) enum Event {
    Wake(Waker),
    /// Bytes on this connection may have arrived.
    Deliver(usize),
}

pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) now: Instant,
    pub(super) dice: Dice,
    pub(super) machines: Vec<MachineState>,
    pub(super) network: Network,
    /// The machine whose process runs, or ran last.
    pub(super) current: Machine,
    /// The tasks of processes that have ended. The scheduler drops them once the running process has yielded.
    pub(super) ended: Vec<LocalSet>,
    pub(super) wakeups: Arc<Wakeups>,
    began: Instant,
    events: BTreeMap<(Instant, u64), Event>,
    serial: u64,
    polls_at_once: u32,
}

/// Ends the simulation when it is dropped.
pub(super) struct Installed;

impl Drop for Installed {
    fn drop(&mut self) {
        let ended = with(|world| {
            (0..world.machines.len()).for_each(|machine| world.kill(Machine(machine)));
            std::mem::take(&mut world.ended)
        });
        drop(ended);
        IS_RUNNING.set(false);
        drop(WORLD.take());
    }
}

impl World {
    pub(super) fn install(setup: Setup) -> Installed {
        let now = tokio::time::Instant::now().into_std();
        WORLD.set(Some(Self {
            dice: Dice(Dice(setup.seed).roll()),
            setup,
            now,
            machines: Vec::new(),
            network: Network::default(),
            current: Machine(0),
            ended: Vec::new(),
            wakeups: Arc::default(),
            began: now,
            events: BTreeMap::new(),
            serial: 0,
            polls_at_once: 0,
        }));
        IS_RUNNING.set(true);
        Installed
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.now - self.began
    }

    pub(super) fn here(&mut self) -> &mut MachineState {
        &mut self.machines[self.current.0]
    }

    pub(super) const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn schedule(&mut self, at: Instant, event: Event) {
        let serial = self.next_serial();
        self.events.insert((at, serial), event);
    }

    pub(super) fn next_event(&self) -> Option<Instant> {
        let event = self.events.first_key_value().map(|((at, _), _)| *at);
        let has_own_clock = self.machines.iter().any(|state| state.own_clock.is_some());
        let tick = has_own_clock.then(|| self.now + TICK);
        event.into_iter().chain(tick).min()
    }

    pub(super) fn has_lagging_clock(&self) -> bool {
        let mut clocks = self.machines.iter().filter_map(|state| state.own_clock.as_ref());
        clocks.any(|clock| clock.lags(tokio::time::Instant::now().into_std()))
    }

    pub(super) fn advance_own_clocks(&mut self) {
        let now = tokio::time::Instant::now().into_std();
        for clock in self
            .machines
            .iter_mut()
            .filter_map(|state| state.own_clock.as_mut())
        {
            clock.follow(now);
        }
    }

    /// Reads the clock, and carries out the events that are due.
    pub(super) fn begin_round(&mut self, scheduler: &Waker) {
        self.wakeups.lock().scheduler = Some(scheduler.clone());
        self.wakeups.is_awake.store(true, Ordering::Relaxed);
        let now = tokio::time::Instant::now().into_std();
        if now > self.now {
            self.now = now;
            self.polls_at_once = 0;
        }
        while let Some(due) = self.events.first_entry().filter(|first| first.key().0 <= now) {
            match due.remove() {
                Event::Wake(waker) => waker.wake(),
                Event::Deliver(connection) => self.deliver(connection),
            }
        }
    }

    /// Chooses the next simulated process to run, and moves its tasks out of its machine so that they can be
    /// polled.
    pub(super) fn next_poll(&mut self) -> Option<(Machine, LocalSet, Waker)> {
        let mut deferred = std::mem::take(&mut self.wakeups.lock().deferred);
        deferred.sort_by_key(|task| task.serial);
        for task in deferred {
            task.waker.wake_by_ref();
        }
        let ready = || (0..self.machines.len()).filter(|machine| self.machines[*machine].can_run());
        let Some(machine) = (match ready().count() {
            0 | 1 => ready().next(),
            count => ready().nth(self.dice.below(count)),
        }) else {
            self.wakeups.is_awake.store(false, Ordering::Relaxed);
            return None;
        };
        self.current = Machine(machine);
        let state = self.here();
        state.signal.is_set.store(false, Ordering::Relaxed);
        Some((
            Machine(machine),
            state.tasks.take()?,
            Waker::from(Arc::clone(&state.signal)),
        ))
    }

    /// Returns a process's tasks to its machine after they ran. Returns the tasks to drop, and the number of
    /// runs since simulated time last advanced.
    pub(super) fn end_poll(&mut self, machine: Machine, tasks: LocalSet) -> (Vec<LocalSet>, u32) {
        match &mut self.machines[machine.0] {
            state if state.is_alive => state.tasks = Some(tasks),
            _ => self.ended.push(tasks),
        }
        self.polls_at_once += 1;
        (std::mem::take(&mut self.ended), self.polls_at_once)
    }
}

impl Deferred {
    pub(super) fn new(world: &mut World, waker: Waker) -> Self {
        Self {
            serial: world.next_serial(),
            waker,
            wakeups: Arc::downgrade(&world.wakeups),
        }
    }
}
