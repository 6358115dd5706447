//! The program `hearth` and its command line. `serve` runs a router and a server as one member of a cluster, and
//! `install` makes a service of it. The other commands come from the crates `operator` and `loadtest`.
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

mod entry;
mod error;
mod exposure;
mod options;

mod directories;
mod own_certificate;
mod parts;
mod ports;
mod token;

mod plan;

mod install;
mod serve;

mod cli;

pub use cli::main;
