//! A timer with sub-millisecond resolution. Tokio's timers resolve only milliseconds, but at 5,000 requests
//! per second the mean gap is 200 µs. It uses a timerfd on Linux, and falls back to tokio's timers elsewhere.

#[cfg(target_os = "linux")]
pub(super) use fine::Alarm;

/// Fallback timer with millisecond resolution.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub(super) struct Alarm(std::sync::Mutex<tokio::time::Instant>);

#[cfg(not(target_os = "linux"))]
impl Alarm {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self(std::sync::Mutex::new(tokio::time::Instant::now())))
    }

    pub(super) fn set(&self, delay: std::time::Duration) -> std::io::Result<()> {
        *self.0.lock().expect("no holder panics") = tokio::time::Instant::now() + delay;
        Ok(())
    }

    pub(super) async fn rung(&self) -> std::io::Result<()> {
        let at = *self.0.lock().expect("no holder panics");
        tokio::time::sleep_until(at).await;
        Ok(())
    }
}

#[cfg(target_os = "linux")]
mod fine {
    use std::future::poll_fn;
    use std::io;
    use std::os::fd::OwnedFd;
    use std::task::{Context, Poll, ready};
    use std::time::Duration;

    use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    #[derive(Debug)]
    pub(in crate::drive) struct Alarm(AsyncFd<OwnedFd>);

    impl Alarm {
        #[expect(
            deprecated,
            reason = "unsound only with types that may close or change their descriptor; an OwnedFd cannot"
        )]
        pub(in crate::drive) fn new() -> io::Result<Self> {
            let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
            let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
            Ok(Self(AsyncFd::with_interest(timer, Interest::READABLE)?))
        }

        /// Arms the timer to fire once after `delay`, replacing any earlier setting. A zero delay becomes 1
        /// ns, because zero disarms a timerfd.
        pub(in crate::drive) fn set(&self, delay: Duration) -> io::Result<()> {
            let delay = delay.max(Duration::from_nanos(1));
            let value = Timespec {
                tv_sec: i64::try_from(delay.as_secs()).unwrap_or(i64::MAX),
                tv_nsec: i64::from(delay.subsec_nanos()),
            };
            let once = Itimerspec {
                it_interval: Timespec {
                    tv_sec: 0,
                    tv_nsec: 0,
                },
                it_value: value,
            };
            rustix::time::timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once)?;
            Ok(())
        }

        /// Waits until the timer fires.
        pub(in crate::drive) async fn rung(&self) -> io::Result<()> {
            poll_fn(|cx| self.poll_rung(cx)).await
        }

        fn poll_rung(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            loop {
                let mut ready = ready!(self.0.poll_read_ready(cx))?;
                let mut count = [0_u8; 8];
                match ready.try_io(|timer| Ok(rustix::io::read(timer.get_ref(), &mut count)?)) {
                    Ok(result) => return Poll::Ready(result.map(drop)),
                    Err(_would_block) => {}
                }
            }
        }
    }
}
