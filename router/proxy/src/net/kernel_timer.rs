//! A timer that the worker's runtime watches like a socket. Setting or cancelling it takes a system call, and wakes no
//! thread. Only Linux has one.

pub(super) use system::KernelTimer;

#[cfg(target_os = "linux")]
mod system {
    use std::os::fd::OwnedFd;
    use std::task::{Context, Poll, Waker};
    use std::time::Duration;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    pub(crate) struct KernelTimer {
        file: AsyncFd<OwnedFd>,
        waker: Waker,
    }

    impl KernelTimer {
        /// Returns `None` if the system refuses. Call it in the runtime that runs `waker`'s task.
        #[expect(
            deprecated,
            reason = "unsound only with types that may close or change their descriptor; an OwnedFd cannot"
        )]
        pub(crate) fn new(waker: &Waker) -> Option<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let file = timerfd_create(TimerfdClockId::Monotonic, flags).ok()?;
            let timer = Self {
                file: AsyncFd::with_interest(file, Interest::READABLE).ok()?,
                waker: waker.clone(),
            };
            timer.listen();
            Some(timer)
        }

        /// Asks for a wake-up when the timer fires next. The kernel reports each firing, so the file needs no read.
        pub(crate) fn listen(&self) {
            let mut task = Context::from_waker(&self.waker);
            while let Poll::Ready(Ok(mut fired)) = self.file.poll_read_ready(&mut task) {
                fired.clear_ready();
            }
        }

        /// Replaces the timer's setting. `None` cancels it.
        pub(crate) fn set(&self, delay: Option<Duration>) {
            // The kernel takes a delay of 0 for a cancellation.
            let delay = delay.map_or(Duration::ZERO, |delay| delay.max(Duration::from_nanos(1)));
            let setting = Itimerspec {
                it_interval: Timespec::default(),
                it_value: Timespec {
                    tv_sec: i64::try_from(delay.as_secs()).unwrap_or(i64::MAX),
                    tv_nsec: delay.subsec_nanos().into(),
                },
            };
            // This fails only for an invalid file or time.
            let _former = timerfd_settime(&self.file, TimerfdTimerFlags::empty(), &setting);
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::task::Waker;
    use std::time::Duration;

    pub(crate) struct KernelTimer;

    impl KernelTimer {
        pub(crate) const fn new(_waker: &Waker) -> Option<Self> {
            None
        }

        pub(crate) const fn listen(&self) {}

        pub(crate) const fn set(&self, _delay: Option<Duration>) {}
    }
}
