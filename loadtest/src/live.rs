//! Live views of a run: terminal lines, a web page and `/metrics` for Prometheus. Snapshots are built only
//! while a client polls them.

use std::cell::{Cell, RefCell};
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use indicatif::{ProgressBar, ProgressStyle};
use service::admin::{self, Access};
use service::exposition::Exposition;
use service::number::{count, percent, seconds, short_count, whole};

use crate::clock;
use crate::measure::event::clause;
use crate::measure::metrics::{METRICS, View};
use crate::measure::result::RunResult;
use crate::report::page;
use crate::report::table::wrapped;
use crate::runner::{Observer, Progress};

/// The live page's data is kept up to date for this long after the last HTTP request.
const ATTENTION: Duration = Duration::from_secs(5);
/// Interval between progress lines in plain output.
const PLAIN_EVERY: Duration = Duration::from_secs(1);
/// The width of a line, and that of the time and the gap at its start.
const WIDTH: usize = 80;
const STAMP_WIDTH: usize = 10;
/// Number of samples in the hit rate sparkline.
const LINE_MOMENTS: usize = 30;
const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Show {
    /// A live view on a terminal, and `plain` elsewhere
    Auto,
    /// A progress bar
    Line,
    /// A new line each second
    Plain,
    /// No output until the run ends
    Quiet,
}

/// Shows the progress of a run in the terminal and over HTTP.
pub(crate) struct Live {
    view: Show,
    bar: ProgressBar,
    rates: RefCell<Vec<f64>>,
    told: Cell<Duration>,
    /// The number of failed requests, and when it last rose.
    failed: Cell<(u64, Duration)>,
    page: Option<Arc<Page>>,
}

/// State shared with the HTTP handlers.
#[derive(Default)]
struct Page {
    /// The latest snapshot of the run.
    outcome: Mutex<Option<Arc<RunResult>>>,
    /// Time of the last HTTP request, in Unix milliseconds.
    asked_ms: AtomicU64,
}

impl Live {
    /// Creates the progress display of a run. `title` labels the progress bar.
    #[must_use]
    pub(crate) fn new(view: Show, title: &str) -> Self {
        let on_terminal = std::io::stderr().is_terminal();
        let (view, template) = match view {
            Show::Auto if on_terminal => (Show::Auto, "{prefix}\n{bar:40} {percent:>3} %  {elapsed}\n{msg}"),
            Show::Auto => (Show::Plain, ""),
            Show::Line => (Show::Line, "{prefix:<20} {bar:30} {percent:>3} %  {elapsed}"),
            other => (other, ""),
        };
        let bar = if template.is_empty() {
            ProgressBar::hidden()
        } else {
            ProgressBar::new(1000)
        };
        bar.set_style(
            ProgressStyle::with_template(template).expect("the templates are constants that make sense"),
        );
        bar.set_prefix(title.to_owned());
        Self {
            view,
            bar,
            rates: RefCell::default(),
            told: Cell::default(),
            failed: Cell::default(),
            page: None,
        }
    }

    /// Creates a progress bar that counts the requests of a run.
    pub(crate) fn of_requests(title: &str, requests: u64) -> Self {
        let live = Self::new(Show::Line, title);
        let template = "{prefix:<18} {bar:20} {percent:>3} %  {human_pos:>9} of {human_len} requests";
        live.bar
            .set_style(ProgressStyle::with_template(template).expect("a valid template"));
        live.bar.set_length(requests);
        live
    }

    /// Serves the live page and `/metrics`, and returns the bound addresses (with the real port where 0 was
    /// given). Must be called inside a runtime.
    ///
    /// # Errors
    /// An address cannot be bound.
    pub(crate) fn serve(&mut self, addresses: &[SocketAddr]) -> std::io::Result<Vec<SocketAddr>> {
        let page = self.page.clone().unwrap_or_default();
        let for_page = Arc::clone(&page);
        let for_metrics = Arc::clone(&page);
        let app = Router::new()
            .route(
                "/",
                get(async || ([(CONTENT_TYPE, "text/html; charset=utf-8")], page::live())),
            )
            .route("/run.json", get(async move || json(&for_page)))
            .route("/metrics", get(async move || metrics(&for_metrics)));
        let mut served = Vec::new();
        for address in addresses {
            let listener = std::net::TcpListener::bind(address)?;
            served.push(listener.local_addr()?);
            tokio::spawn(admin::serve(listener, app.clone(), Access::default()));
        }
        self.page = Some(page);
        Ok(served)
    }
}

impl Page {
    fn latest_snapshot(&self) -> Option<Arc<RunResult>> {
        let now = u64::try_from(clock::unix_now().as_millis()).unwrap_or(u64::MAX);
        self.asked_ms.store(now, Ordering::Relaxed);
        self.outcome.lock().ok()?.clone()
    }
}

fn json(page: &Page) -> ([(axum::http::HeaderName, &'static str); 1], String) {
    let outcome = page.latest_snapshot();
    let text = outcome.map_or_else(|| "null".to_owned(), |outcome| page::live_json(&outcome));
    ([(CONTENT_TYPE, "application/json")], text)
}

/// The first scrape is empty, because no snapshot exists yet.
fn metrics(page: &Page) -> Exposition {
    page.latest_snapshot()
        .map_or_else(Exposition::default, |run| exposition(&run))
}

/// All metrics of the run and its phases as gauges, and the time of each event.
fn exposition(run: &RunResult) -> Exposition {
    let phases = run.measured.phases.iter().map(|phase| phase.name.as_str());
    let phases: Vec<&str> = std::iter::once("").chain(phases).collect();
    let mut page = Exposition::default();
    for metric in METRICS {
        page.metric(
            &format!("loadtest_{}", metric.name.replace('.', "_")),
            "gauge",
            metric.help,
        );
        for (phase, predicted) in phases.iter().flat_map(|phase| [(*phase, false), (*phase, true)]) {
            if let Some(value) = View::of(run, phase, predicted).and_then(|view| metric.value(&view)) {
                page.record(&[("phase", phase), ("predicted", &predicted.to_string())], value);
            }
        }
    }
    page.metric(
        "loadtest_event_timestamp_seconds",
        "gauge",
        "When an event was carried out, Unix time",
    );
    for (event, facts) in run.events() {
        let node = facts.label.servers().first().map_or("", String::as_str);
        let text = clause(&event.action, &facts.label);
        let labels = [
            ("action", event.action.as_str()),
            ("node", node),
            ("event", &event.label),
            ("text", &text),
        ];
        page.record(&labels, run.started_unix_seconds as f64 + event.at_seconds);
    }
    page
}

impl Observer for Live {
    fn progress(&self, progress: &Progress) {
        let hit_rate = progress.hit_rate;
        let mut rates = self.rates.borrow_mut();
        rates.extend(hit_rate);
        let old = rates.len().saturating_sub(LINE_MOMENTS);
        rates.drain(..old);
        if progress.failed > self.failed.get().0 {
            self.failed.set((progress.failed, progress.elapsed));
        }
        let (failed, failed_at) = self.failed.get();
        let state = state(
            progress,
            (failed > 0).then(|| progress.elapsed.saturating_sub(failed_at)),
        );
        match self.view {
            Show::Auto => {
                self.bar.set_prefix(format!("{state}   {}", progress.phase));
                let forecast = progress
                    .predicted
                    .map(|rate| format!(" (forecast {:.0} %)", 100.0 * rate));
                self.bar.set_message(format!(
                    "{} {}{}\n{} database reads/s, {} of {} servers, {} failed requests",
                    line(&rates),
                    hit_rates(progress),
                    forecast.unwrap_or_default(),
                    whole(progress.backend_rate),
                    progress.nodes_up,
                    progress.nodes,
                    count(progress.failed)
                ));
            }
            Show::Plain if progress.elapsed >= self.told.get() + PLAIN_EVERY => {
                self.told.set(progress.elapsed);
                eprintln!("{}", plain(progress, state));
            }
            Show::Plain | Show::Line | Show::Quiet => {}
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a share of the length"
        )]
        self.bar
            .set_position((progress.done * self.bar.length().unwrap_or(0) as f64).round() as u64);
    }

    fn log(&self, elapsed: Duration, text: &str) {
        let told = logged(elapsed, text);
        match self.view {
            Show::Auto => self.bar.println(told),
            Show::Plain => eprintln!("{told}"),
            Show::Line | Show::Quiet => {}
        }
    }

    fn wants_outcome(&self) -> bool {
        let Some(page) = &self.page else { return false };
        let asked = Duration::from_millis(page.asked_ms.load(Ordering::Relaxed));
        clock::unix_now().saturating_sub(asked) < ATTENTION
    }

    fn outcome(&self, so_far: RunResult) {
        if let Some(mut outcome) = self.page.as_ref().and_then(|page| page.outcome.lock().ok()) {
            *outcome = Some(Arc::new(so_far));
        }
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// The phase's hit rate as the report has it, and that of the moment. The latter rests on few reads, so it has no decimals.
fn hit_rates(progress: &Progress) -> String {
    let now = progress
        .hit_rate
        .map(|rate| format!(", now {:.0} %", 100.0 * rate));
    format!(
        "hit rate {}{}",
        percent(progress.phase_hit_rate),
        now.unwrap_or_default()
    )
}

/// Formats a line of plain progress. The name of the phase is cut to the room that the figures leave.
fn plain(progress: &Progress, state: &str) -> String {
    let start = format!("{:>8}  {state}  ", seconds(progress.elapsed.as_secs_f64()));
    let end = format!(
        "  {}, {} failed",
        hit_rates(progress),
        short_count(progress.failed as f64)
    );
    let room = WIDTH.saturating_sub(start.chars().count() + end.chars().count());
    let phase: String = progress.phase.chars().take(room).collect();
    format!("{start}{phase}{end}")
}

/// Formats a notable step of the run, on as many lines as it needs.
fn logged(elapsed: Duration, text: &str) -> String {
    let lines = wrapped(text, WIDTH - STAMP_WIDTH).join(&format!("\n{:STAMP_WIDTH$}", ""));
    format!("{:>8}  {lines}", seconds(elapsed.as_secs_f64()))
}

/// The overall status, shown first in the progress line.
fn state(progress: &Progress, since_failure: Option<Duration>) -> &'static str {
    let fewer = |than: f64| {
        progress
            .hit_rate
            .zip(progress.baseline)
            .is_some_and(|(now, before)| 1.0 - now > than * (1.0 - before) + 0.02)
    };
    match () {
        () if progress.mismatches > 0 => "WRONG VALUES",
        () if progress.nodes_up < progress.nodes => "SERVER DOWN",
        () if since_failure.is_some_and(|since| since <= PLAIN_EVERY) => "FAILING",
        () if fewer(2.0) => "COLD",
        () if fewer(1.1) => "RECOVERING",
        () => "OK",
    }
}

/// Draws recent hit rates as a sparkline, scaled from the lowest to the highest of them.
fn line(rates: &[f64]) -> String {
    let low = rates.iter().copied().fold(1.0, f64::min);
    let high = rates.iter().copied().fold(0.0, f64::max);
    let bar = |rate: &f64| {
        let share = (rate - low) / (high - low).max(0.02);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a share of eight"
        )]
        let step = (share * 7.0).round() as usize;
        BARS[step.min(7)]
    };
    rates.iter().map(bar).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{RunResult, exposition, line, logged, plain, state};
    use crate::measure::label::Label;
    use crate::measure::outcome::EventSummary;
    use crate::runner::Progress;

    #[test]
    fn the_state_comes_first_and_goes_by_misses() {
        let with = |hit_rate| Progress {
            hit_rate: Some(hit_rate),
            baseline: Some(0.95),
            ..Progress::default()
        };
        assert_eq!(
            [0.95, 0.9, 0.6].map(|rate| state(&with(rate), None)),
            ["OK", "RECOVERING", "COLD"]
        );
        assert_eq!(state(&with(0.95), Some(Duration::ZERO)), "FAILING");
        assert_eq!(line(&[0.5, 0.75, 1.0]), "▁▅█");
    }

    #[test]
    fn a_scrape_has_the_figures_of_the_run_and_the_time_of_each_event() {
        let mut run = RunResult::default();
        run.outcome.started_unix_seconds = 1_800_000_000;
        run.outcome.measured.run.totals.misses = 3;
        let event = EventSummary {
            action: "mark".to_owned(),
            at_seconds: 2.5,
            ..EventSummary::default()
        };
        run.add_event(event, Label::Text("deploy".to_owned()), 2.5);
        let text = exposition(&run).text();
        for sample in [
            r#"loadtest_misses{phase="",predicted="false"} 3"#,
            r#"text="deploy"} 1800000002.5"#,
        ] {
            assert!(
                text.lines().any(|line| line.ends_with(sample)),
                "{sample}: {text}"
            );
        }
    }

    #[test]
    fn the_progress_line_has_the_hit_rate_of_the_phase_and_names_that_of_the_moment() {
        let progress = Progress {
            phase_hit_rate: Some(0.801),
            hit_rate: Some(0.733),
            ..Progress::default()
        };
        let text = plain(&progress, "OK");
        assert!(text.contains("hit rate 80.1 %, now 73 %"), "{text}");
    }

    #[test]
    fn progress_fits_a_terminal() {
        let progress = Progress {
            elapsed: Duration::from_secs(40_000),
            phase: "a-phase-with-a-very-long-name".to_owned(),
            hit_rate: Some(1.0),
            phase_hit_rate: Some(1.0),
            failed: 123_456_789,
            ..Progress::default()
        };
        let text =
            plain(&progress, "WRONG VALUES") + "\n" + &logged(progress.elapsed, &"add node10 ".repeat(20));
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
    }
}
