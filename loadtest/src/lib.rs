//! Changes a cache cluster under load, measures cold against warm hit rate, and compares both with a
//! prediction.
//!
//! A run loads a `scenario` (TOML). `runner` executes it on a simulated cluster, then on a real one
//! (`fleet`, `cluster`, `drive`). `measure` produces an `Outcome`, and `report` writes the report and
//! verdict. `live` shows progress.

pub mod access;
pub mod clock;
pub mod exit;
pub mod number;
pub mod program;
mod quantity;
pub mod table;
pub mod text;

pub mod workload;

pub mod measure;
pub mod record;

pub mod forecast;

pub mod document;

pub mod scenario;

pub mod fleet;

pub mod cluster;
pub mod drive;
pub mod report;

mod model;

pub mod runner;

pub mod live;

pub mod command;

mod subcommands;

mod cli;

pub use self::cli::main;
pub use self::cluster::process::end_with_owner;
pub use self::report::table::wrapped;
pub use self::subcommands::{add_commands, parse, run};
