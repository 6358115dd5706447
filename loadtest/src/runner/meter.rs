//! Shows the progress of simulations that take a while.

use std::io::IsTerminal as _;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::clock;

/// A terminal gets a bar after this time. Another output gets a line at this interval.
const BAR_AFTER: Duration = Duration::from_secs(1);
const LINE_EVERY: Duration = Duration::from_secs(5);

const STEP: u64 = 100;

/// The progress of all simulations of one run: the run itself, the run without its changes, and each remedy.
#[derive(Debug)]
pub(crate) struct Meter(Mutex<Shown>, Option<Overall>);

/// One bar for several runs and their simulations. Each of these fills `STEP` units of it.
#[derive(Debug)]
struct Overall(ProgressBar);

impl Drop for Overall {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

#[derive(Debug)]
struct Shown {
    simulations: u32,
    /// When the meter was created, or has printed its last line.
    since: Instant,
    bar: Option<ProgressBar>,
}

impl Meter {
    pub(crate) fn new() -> Self {
        Self(
            Mutex::new(Shown {
                simulations: 0,
                since: clock::now(),
                bar: None,
            }),
            None,
        )
    }

    /// A meter that shows all simulations and real runs in `bar`, whose length is their expected number.
    pub(crate) fn overall(bar: ProgressBar) -> Self {
        bar.set_length(bar.length().unwrap_or(1) * STEP);
        Self(Self::new().0, Some(Overall(bar)))
    }

    /// Corrects the expected number by the simulations and real runs that are still to come.
    pub(crate) fn expect_further(&self, steps: u64) {
        if let (Ok(shown), Some(Overall(bar))) = (self.0.lock(), &self.1) {
            bar.set_length((u64::from(shown.simulations) + steps) * STEP);
        }
    }

    pub(crate) fn is_overall(&self) -> bool {
        self.1.is_some()
    }

    pub(super) fn begin(&self) {
        if let Ok(mut shown) = self.0.lock() {
            shown.simulations += 1;
        }
    }

    /// Shows the finished share of a phase, or of the warm start.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "from 0 to 100"
    )]
    pub(super) fn show(&self, what: &str, done: f64) {
        let Ok(mut shown) = self.0.lock() else { return };
        if let Some(Overall(bar)) = &self.1 {
            let position =
                u64::from(shown.simulations.saturating_sub(1)) * STEP + (done * STEP as f64) as u64;
            return bar.set_position(position.max(bar.position()));
        }
        let waited = shown.since.elapsed();
        if waited < BAR_AFTER {
            return;
        }
        let title = format!("simulation {}: {what}", shown.simulations);
        let percent = (done * 100.0) as u64;
        if shown.bar.is_some() || std::io::stderr().is_terminal() {
            let bar = shown.bar.get_or_insert_with(|| {
                let style = ProgressStyle::with_template("{prefix:<30!} {bar:30} {percent:>3} %  {elapsed}");
                ProgressBar::new(100).with_style(style.expect("a valid template"))
            });
            bar.set_prefix(title);
            bar.set_position(percent);
        } else if waited >= LINE_EVERY {
            shown.since = clock::now();
            eprintln!("{title}, {percent} %");
        }
    }

    pub(super) fn clear(&self) {
        if let Some(bar) = self.0.lock().ok().and_then(|mut shown| shown.bar.take()) {
            bar.finish_and_clear();
        }
    }
}
