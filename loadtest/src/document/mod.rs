//! A TOML tree that records the source location of every key and value, for error messages. It is independent
//! of the scenario format.

pub(crate) mod diagnostic;
pub(crate) mod tree;

pub(crate) use self::diagnostic::{Diagnostic, Origin, Source};
