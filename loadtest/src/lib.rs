//! Changes a cache cluster under load, measures cold against warm hit rate, and compares both with a
//! prediction.
//!
//! A run loads a `scenario` (TOML). `runner` executes it on a simulated cluster, then on a real one
//! (`fleet`, `cluster`, `drive`). `measure` produces an `Outcome`, and `report` writes the report and
//! verdict. `live` shows progress.

mod access;
mod clock;
mod exit;
mod program;
mod quantity;
mod text;

mod workload;

mod measure;
mod record;

mod forecast;

mod document;

mod scenario;

mod fleet;

mod cluster;
mod drive;
mod report;

mod model;

mod runner;

mod live;

mod command;

mod subcommands;

mod cli;

pub use self::cli::main;
pub use self::cluster::process::end_with_owner;
pub use self::subcommands::{add_commands, parse, run};
