//! Simulated machines in one thread: virtual time, seeded random numbers, disks and a network.
//!
//! A machine runs one process at a time, which is a set of tasks. Time stands still while any task can run, and
//! then jumps to the next timer. The seed chooses which process runs next. Other threads are not affected.

mod dice;
mod disk;
mod disk_image;
mod machine;
mod machine_state;
mod network;
mod own_clock;
mod snapshot;
mod sockets;
mod stream;
mod wakeups;
mod world;

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::sleep;

pub use dice::Dice;
pub(crate) use disk::serve_disk;
pub use disk::without_files;
pub use disk_image::{DiskImage, DiskState};
pub use machine_state::Machine;
pub use network::{Connection, Direction, Trap};
use own_clock::paused_runtime;
pub use snapshot::Snapshot;
pub use sockets::Link;
pub use stream::{Listener, Stream, connect};
use wakeups::Deferred;
pub use world::is_running;
use world::{Event, World, with};

/// The Unix time at which every simulation begins.
const BEGINNING: Duration = Duration::from_secs(1_800_000_000);
/// If the scheduler runs processes more often than this while simulated time stands still, it reports a busy
/// loop.
const POLLS_AT_ONCE_MAX: u32 = 200_000;

/// The fixed settings of one simulation run.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    pub seed: u64,
    /// Bytes take up to this many milliseconds from one machine to another.
    pub latency_max_ms: u64,
    /// The name of the safety rule that is disabled in this run. See [`without`].
    pub without: Option<String>,
    /// Gets a line for all bytes that a machine sends.
    pub trace: Option<fn(&str)>,
}

/// Runs `main` on a machine of its own, and ends all processes when it returns.
///
/// # Panics
/// If `main` panics, or if a process is busy forever while time stands still.
pub fn run<T: 'static>(setup: Setup, main: impl Future<Output = T> + 'static) -> T {
    let runtime = paused_runtime();
    let _entered = runtime.enter();
    let _installed = World::install(setup);
    let task = Rc::new(Cell::new(None));
    Machine::new("main").start_with(|tasks| task.set(Some(tasks.spawn_local(main))));
    let mut task = task.take().expect("the task has started");
    let mut alarm = pin!(sleep(Duration::ZERO));
    // It returns `None` when a machine's own clock must advance, because one runtime cannot run inside another.
    let mut scheduler = |cx: &mut Context<'_>| {
        loop {
            if with(|world| world.has_lagging_clock()) {
                return Poll::Ready(None);
            }
            run_ready_processes(cx.waker());
            if let Poll::Ready(ended) = pin!(&mut task).poll(cx) {
                return Poll::Ready(Some(ended));
            }
            let Some(next) = with(|world| world.next_event()) else {
                return Poll::Pending;
            };
            if alarm.deadline() != next.into() {
                alarm.as_mut().reset(next.into());
            }
            std::task::ready!(alarm.as_mut().poll(cx));
        }
    };
    loop {
        match runtime.block_on(unconstrained(poll_fn(&mut scheduler))) {
            Some(Ok(result)) => return result,
            Some(Err(error)) => std::panic::resume_unwind(error.into_panic()),
            None => with(World::advance_own_clocks),
        }
    }
}

fn run_ready_processes(scheduler: &Waker) {
    with(|world| world.begin_round(scheduler));
    while let Some((machine, mut tasks, waker)) = with(World::next_poll) {
        let own_clock = machine.own_clock();
        let _entered = own_clock.as_ref().map(Handle::enter);
        let _ = pin!(&mut tasks).poll(&mut Context::from_waker(&waker));
        let (ended, polls) = with(|world| world.end_poll(machine, tasks));
        // The tasks' destructors use the simulation's state, so that state must not be borrowed here.
        drop(ended);
        assert!(polls < POLLS_AT_ONCE_MAX, "{} is in a busy loop", machine.name());
    }
}

/// Whether this simulation has disabled the named safety rule, to prove that its checks detect the resulting
/// bug.
pub fn without(rule: &str) -> bool {
    is_running() && with(|world| world.setup.without.as_deref() == Some(rule))
}

pub(crate) fn lacks_a_rule() -> bool {
    is_running() && with(|world| world.setup.without.is_some())
}

/// What DNS answers to the calling task's machine: the address of `name`, and for how long it may be used.
pub fn look_up(name: &str) -> Option<(std::net::IpAddr, Duration)> {
    with(|world| world.here().names.get(name).copied())
}

/// The virtual time since the simulation began.
pub fn elapsed() -> Duration {
    with(|world| world.elapsed())
}

/// A hash of all bytes sent so far, and of their times. Two runs of a seed must agree on it.
pub fn fingerprint() -> u64 {
    with(|world| world.network.fingerprint())
}

/// Wakes `waker` at the time `at` of the calling task's machine.
pub fn wake_at(at: Instant, waker: Waker) {
    with(|world| match &mut world.here().own_clock {
        Some(clock) => clock.alarms.push((at, waker)),
        None => world.schedule(at, Event::Wake(waker)),
    });
}

/// The time since the simulation began, by the clocks of the calling task's machine.
pub(crate) fn elapsed_here() -> Duration {
    with(|world| {
        let behind = world.here().own_clock.as_ref().map(|clock| clock.behind);
        world.elapsed() - behind.unwrap_or_default()
    })
}

pub(crate) fn unix() -> Duration {
    BEGINNING + elapsed_here() + with(|world| world.here().clock_ahead)
}

pub(crate) fn random() -> u64 {
    with(|world| world.here().dice.roll())
}

pub(crate) async fn ordered<T>(task: impl Future<Output = T>) -> T {
    if !is_running() {
        return task.await;
    }
    let mut task = pin!(task);
    let mut deferred = None;
    poll_fn(|cx| {
        let waker = deferred.get_or_insert_with(|| {
            let deferred = with(|world| Deferred::new(world, cx.waker().clone()));
            Waker::from(Arc::new(deferred))
        });
        task.as_mut().poll(&mut Context::from_waker(waker))
    })
    .await
}
