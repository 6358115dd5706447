//! Keeps the log of a healthy founding short.

/// Logs a step that went well: at the level `info`, or at `debug` if the first argument says that it is routine.
macro_rules! progress {
    ($is_routine:expr; $($line:tt)*) => {
        if $is_routine {
            tracing::debug!($($line)*)
        } else {
            tracing::info!($($line)*)
        }
    };
}

pub(crate) use progress;
