//! The trace of a run: the routers' logs and all traffic, line by line.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::{env, fmt, io};

use host::simulation::{self, Machine, elapsed};
use regex_lite::Regex;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt as _;

/// Gets the lines of a trace.
pub(super) type Sink = fn(&str);

pub(super) const PRINT: Sink = |line| println!("{line}");

/// [`PRINT`], if the variable `TRACE` is set.
pub(super) fn if_asked() -> Option<Sink> {
    env::var_os("TRACE").map(|_| PRINT)
}

/// The logger writes each line in one piece.
struct Lines(Sink);

impl io::Write for Lines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0(String::from_utf8_lossy(line).trim_end());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends the logs of `run` to `sink`.
pub(super) fn with_logs<T>(sink: Sink, run: impl FnOnce() -> T) -> T {
    let clock: fn(&mut Writer<'_>) -> fmt::Result = |line| match simulation::is_running() {
        true => write!(
            line,
            "{:9.3} {}",
            elapsed().as_secs_f64(),
            Machine::current().name()
        ),
        false => Ok(()),
    };
    let logs = tracing_subscriber::fmt()
        .with_timer(clock)
        .with_ansi(false)
        .with_target(false)
        .with_max_level(tracing::Level::DEBUG)
        .with_writer(move || Lines(sink));
    let without_raft = Targets::new()
        .with_default(LevelFilter::DEBUG)
        .with_target("openraft", LevelFilter::OFF);
    tracing::subscriber::with_default(logs.finish().with(without_raft), run)
}

/// Returns the result of `run`, and the lines that it has sent to its sink.
pub(super) fn record<T>(run: impl FnOnce(Sink) -> T) -> (T, Vec<String>) {
    thread_local!(static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) });
    let result = run(|line| LINES.with_borrow_mut(|lines| lines.push(line.to_owned())));
    (result, LINES.take())
}

/// Whether each regular expression matches a line after that of the one before it. `{key}` is the same key in all.
pub(super) fn shows(lines: &[String], steps: &[&str]) -> bool {
    shows_with(None, lines, steps)
}

fn shows_with(key: Option<&str>, lines: &[String], steps: &[&str]) -> bool {
    let Some((step, later)) = steps.split_first() else {
        return true;
    };
    let any_key = key.unwrap_or(r"(?<key>[\w:]+)");
    let step = Regex::new(&step.replace("{key}", &format!(r"\b{any_key}\b"))).unwrap();
    let matches = lines.iter().enumerate().flat_map(|(place, line)| {
        let keys = step
            .captures_iter(line)
            .map(|found| found.name("key").map(|key| key.as_str()));
        keys.map(move |found| (place, found.or(key)))
    });
    // The first match of a key leaves the most lines for the later steps.
    let mut tried = BTreeSet::new();
    let has_choice = step.capture_names().any(|name| name == Some("key"));
    let firsts = matches.filter(|(_, key)| tried.insert(*key));
    (firsts.take(if has_choice { usize::MAX } else { 1 }))
        .any(|(place, key)| shows_with(key, &lines[place + 1..], later))
}

#[test]
fn steps_match_in_their_order_and_with_one_key() {
    let lines = ["set row:1", "set row:12", "down", "get row:12"].map(str::to_owned);
    assert!(shows(&lines, &["set {key}", "down", "get {key}"]));
    assert!(!shows(&lines, &["down", "set"]));
    assert!(!shows(&lines, &["down", "down"]));
    assert!(!shows(&lines, &["set {key}", "set {key}"]));
}
