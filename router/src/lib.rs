//! The router as a program: it reads the options, opens the sockets, and starts the crates `proxy`, `control` and `admin`.
//! Other programs start it through [`embedded`], and the simulation through [`startup::assemble`].
//!
//! Each paragraph of modules below is a layer. A module imports only modules of earlier paragraphs.

pub mod args;

pub mod startup;

mod tools;

pub mod embedded;

pub use args::{ClientPort, FlushPolicy, GetErrors, Options, ProtectDatabase};
pub use proxy::route::config::zone::OwnZone;
