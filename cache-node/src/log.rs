//! Logging to stderr as text or JSON. The `verbosity` command changes the log level at run time.

use std::io::IsTerminal;
use std::sync::OnceLock;

use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use crate::config::LogFormat;

/// The handle that changes the level of the process-wide logger set up by [`to_stderr`]. It is unset in an
/// embedded node.
static LEVEL: OnceLock<reload::Handle<LevelFilter, Registry>> = OnceLock::new();

/// Sets up logging to stderr, unless the process already has a logger.
pub(crate) fn to_stderr(verbosity: u8, format: LogFormat) {
    let (level, handle) = reload::Layer::new(level_of(verbosity));
    let lines = fmt::layer().with_writer(std::io::stderr).with_target(false);
    let lines = match format {
        LogFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_ansi(false).boxed(),
    };
    if tracing_subscriber::registry()
        .with(level)
        .with(lines)
        .try_init()
        .is_ok()
    {
        let _first = LEVEL.set(handle);
    }
}

/// Sets the log level. `verbosity` is the number of `-v` flags.
pub(crate) fn set_verbosity(verbosity: u8) {
    if let Some(handle) = LEVEL.get() {
        // Reloading fails only if the logger has been dropped.
        let _gone = handle.reload(level_of(verbosity));
    }
}

const fn level_of(verbosity: u8) -> LevelFilter {
    match verbosity {
        0 => LevelFilter::WARN,
        1 => LevelFilter::INFO,
        2 => LevelFilter::DEBUG,
        _more => LevelFilter::TRACE,
    }
}
